//! A low-overhead HTTP/1.1 client for a node: one connection, with one request at a time. It costs the
//! shared cores no more than the client for PostgreSQL does.

use std::{fmt::Display, io::Write as _};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

pub struct HttpClient {
    stream: TcpStream,
    address: String,
    buffer: Vec<u8>,
}

pub struct Response<'a> {
    status: u16,
    body: &'a [u8],
}

/// What the head of a response says.
struct Head {
    status: u16,
    body_start: usize,
    body_bytes: usize,
}

impl HttpClient {
    pub async fn connect(address: &str) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, address: address.to_owned(), buffer: Vec::with_capacity(1_024) })
    }

    pub async fn get(&mut self, path: impl Display) -> Result<Response<'_>> {
        self.buffer.clear();
        write!(self.buffer, "GET {path} HTTP/1.1\r\nhost: {}\r\n\r\n", self.address)?;
        self.exchange().await
    }

    pub async fn send(&mut self, method: &str, path: &str, json: &str) -> Result<Response<'_>> {
        self.buffer.clear();
        write!(
            self.buffer,
            "{method} {path} HTTP/1.1\r\nhost: {}\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n{json}",
            self.address,
            json.len(),
        )?;
        self.exchange().await
    }

    async fn exchange(&mut self) -> Result<Response<'_>> {
        self.stream.write_all(&self.buffer).await?;
        self.buffer.clear();
        let head = loop {
            let read = self.stream.read_buf(&mut self.buffer).await?;
            ensure!(read > 0, "{} has closed the connection", self.address);
            if let Some(head) = Head::parse(&self.buffer)?
                && self.buffer.len() >= head.body_start + head.body_bytes
            {
                break head;
            }
        };
        Ok(Response { status: head.status, body: self.buffer.split_at(head.body_start).1 })
    }
}

impl Head {
    /// Returns `None` until the head is complete.
    fn parse(input: &[u8]) -> Result<Option<Self>> {
        let Some(end) = input.windows(4).position(|it| it == b"\r\n\r\n") else { return Ok(None) };
        let text = str::from_utf8(input.split_at(end).0)?;
        let status = text.split(' ').nth(1).context("a response has no status")?.parse()?;
        let length = text.lines().find_map(|line| line.strip_prefix("content-length: "));
        ensure!(length.is_some() || status == 204, "a response has no length: {text}");
        Ok(Some(Self {
            status,
            body_start: end + 4,
            body_bytes: length.map_or(Ok(0), str::parse)?,
        }))
    }
}

impl<'a> Response<'a> {
    /// Returns the body of a success.
    pub fn success(self) -> Result<&'a [u8]> {
        ensure!(self.status < 300, "{}: {}", self.status, String::from_utf8_lossy(self.body));
        Ok(self.body)
    }

    pub fn json(self) -> Result<Value> {
        Ok(serde_json::from_slice(self.success()?)?)
    }
}
