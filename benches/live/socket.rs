//! A TCP connection with buffers for both directions.

use anyhow::{Result, ensure};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

/// The minimum free space for one read.
const READ_BYTES: usize = 16 << 10;

pub struct Socket {
    stream: TcpStream,
    /// Received and not yet consumed.
    pub input: Vec<u8>,
    /// Not yet sent.
    pub output: Vec<u8>,
}

impl Socket {
    /// Connects to `host:port`.
    pub async fn connect(address: &str) -> Result<Self> {
        Self::new(TcpStream::connect(address).await?)
    }

    pub fn new(stream: TcpStream) -> Result<Self> {
        stream.set_nodelay(true)?;
        Ok(Self { stream, input: Vec::new(), output: Vec::new() })
    }

    /// Appends what one read returns to the input. Cancel safe.
    pub async fn read(&mut self) -> Result<()> {
        self.input.reserve(READ_BYTES);
        let count = self.stream.read_buf(&mut self.input).await?;
        ensure!(count > 0, "the server closed the connection");
        Ok(())
    }

    /// Removes all of the input but its last `remaining` bytes.
    pub fn consume_until(&mut self, remaining: usize) {
        self.input.drain(..self.input.len() - remaining);
    }

    pub async fn flush(&mut self) -> Result<()> {
        self.stream.write_all(&self.output).await?;
        self.output.clear();
        Ok(())
    }
}
