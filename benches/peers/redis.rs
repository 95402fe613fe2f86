//! A Redis primary with two replicas, all with `appendfsync always`, and a client that waits for
//! one replica.
//!
//! A write is acknowledged when the primary has it on disk and one replica has received it.
//! Replication is still asynchronous: neither reads nor elections consult a quorum, so a failover
//! can lose the write.

use std::{path::Path, time::Duration};

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
};

use super::{
    Programs, expect_prefix, free_ports,
    load::{Client, Kind, Request},
    retry_until_ok, start, subdir,
};
use crate::support::process::Process;

/// How long a write waits for a replica.
const WAIT: Duration = Duration::from_secs(5);

/// A primary and its replicas.
pub struct Redis {
    servers: Vec<Process>,
    first: u16,
}

impl Redis {
    /// Starts the servers with their data under `dir`; `None` if Redis is not installed.
    pub async fn start(programs: &Programs, dir: &Path) -> Result<Option<Self>> {
        let ports = free_ports::<3>()?;
        let [first, ..] = ports;
        let mut servers = Vec::new();
        for (number, port) in ports.iter().enumerate() {
            let name = format!("redis-{number}");
            let Some(mut command) = programs.command("redis-server") else { return Ok(None) };
            command.args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--save", ""]);
            command.args(["--appendonly", "yes", "--appendfsync", "always", "--daemonize", "no"]);
            command.args(["--logfile", "redis.log", "--dir", "."]);
            if number > 0 {
                command.args(["--replicaof", "127.0.0.1", &first.to_string()]);
            }
            servers.push(start(&name, command, &subdir(dir, &name)?)?);
        }
        retry_until_ok("two replicas of redis", async || {
            let mut client = RedisClient::connect(first).await?;
            client.send(&[b"SET", b"ready", b"yes"]).await?;
            client.send(&[b"WAIT", b"2", b"1000"]).await?;
            client.flush().await?;
            expect_prefix(&client.line().await?, "+OK")?;
            expect_prefix(&client.line().await?, ":2")
        })
        .await?;
        Ok(Some(Self { servers, first }))
    }

    pub fn pids(&self) -> Vec<u32> {
        self.servers.iter().map(Process::pid).collect()
    }

    /// Returns `count` clients of the primary, with one connection each as is usual for Redis.
    pub async fn clients(&self, count: usize) -> Result<Vec<RedisClient>> {
        let mut clients = Vec::new();
        for _ in 0..count {
            clients.push(RedisClient::connect(self.first).await?);
        }
        Ok(clients)
    }
}

/// One worker's client.
pub struct RedisClient {
    stream: BufReader<TcpStream>,
    out: Vec<u8>,
}

impl RedisClient {
    async fn connect(port: u16) -> Result<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.set_nodelay(true)?;
        Ok(Self { stream: BufReader::new(stream), out: Vec::new() })
    }

    /// Appends a command to the output buffer.
    async fn send(&mut self, args: &[&[u8]]) -> Result<()> {
        self.out.extend_from_slice(format!("*{}\r\n", args.len()).as_bytes());
        for arg in args {
            self.out.extend_from_slice(format!("${}\r\n", arg.len()).as_bytes());
            self.out.extend_from_slice(arg);
            self.out.extend_from_slice(b"\r\n");
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<()> {
        self.stream.get_mut().write_all(&self.out).await?;
        self.out.clear();
        Ok(())
    }

    async fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        if self.stream.read_line(&mut line).await? == 0 {
            bail!("redis closed the connection");
        }
        Ok(line)
    }

    async fn bulk(&mut self) -> Result<Option<Bytes>> {
        let head = self.line().await?;
        let length = head.trim().strip_prefix('$').and_then(|text| text.parse::<i64>().ok());
        let length = length.with_context(|| format!("{head:?} is not a bulk string header"))?;
        let Ok(length) = usize::try_from(length) else { return Ok(None) };
        let mut bytes = vec![0; length + 2];
        self.stream.read_exact(&mut bytes).await?;
        bytes.truncate(length);
        Ok(Some(bytes.into()))
    }
}

impl Client for RedisClient {
    async fn call(&mut self, request: Request) -> Result<()> {
        if request.kind == Kind::Get {
            self.send(&[b"GET", request.key.as_bytes()]).await?;
            self.flush().await?;
            return match self.bulk().await? {
                Some(_) => Ok(()),
                None => bail!("key not found"),
            };
        }
        let wait = WAIT.as_millis().to_string();
        self.send(&[b"SET", request.key.as_bytes(), &request.value]).await?;
        self.send(&[b"WAIT", b"1", wait.as_bytes()]).await?;
        self.flush().await?;
        expect_prefix(&self.line().await?, "+OK")?;
        match self.line().await?.as_str() {
            ":1\r\n" | ":2\r\n" => Ok(()),
            other => bail!("no replica within {WAIT:?}: {other:?}"),
        }
    }
}
