//! Length-prefixed raw packets, one per direction of a stream. They are decoded elsewhere, so that
//! the swarm never waits for it.

use std::io;

use futures::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use libp2p::{StreamProtocol, request_response};

/// Maximum packet size: longer holder messages travel in chunks.
pub const PACKET_BYTES_MAX: usize = (1 << 20) + (64 << 10);

#[derive(Debug, Clone, Copy, Default)]
pub struct PacketCodec;

impl request_response::Codec for PacketCodec {
    type Protocol = StreamProtocol;
    type Request = Vec<u8>;
    type Response = Vec<u8>;

    async fn read_request<T>(&mut self, _: &StreamProtocol, io: &mut T) -> io::Result<Vec<u8>>
    where
        T: AsyncRead + Unpin + Send,
    {
        read(io).await
    }

    async fn read_response<T>(&mut self, _: &StreamProtocol, io: &mut T) -> io::Result<Vec<u8>>
    where
        T: AsyncRead + Unpin + Send,
    {
        read(io).await
    }

    async fn write_request<T>(
        &mut self,
        _: &StreamProtocol,
        io: &mut T,
        packet: Vec<u8>,
    ) -> io::Result<()>
    where
        T: AsyncWrite + Unpin + Send,
    {
        write(io, &packet).await
    }

    async fn write_response<T>(
        &mut self,
        _: &StreamProtocol,
        io: &mut T,
        packet: Vec<u8>,
    ) -> io::Result<()>
    where
        T: AsyncWrite + Unpin + Send,
    {
        write(io, &packet).await
    }
}

async fn write(io: &mut (impl AsyncWrite + Unpin + Send), packet: &[u8]) -> io::Result<()> {
    let len = u32::try_from(packet.len()).map_err(io::Error::other)?;
    io.write_all(&len.to_be_bytes()).await?;
    io.write_all(packet).await
}

/// Reads a packet. Truncation is a stream error and is not held against the peer, which may have
/// been killed. An oversized packet is read to one byte over the limit, so that the decoder reports
/// it: an error here would go unreported.
async fn read(io: &mut (impl AsyncRead + Unpin + Send)) -> io::Result<Vec<u8>> {
    let mut len = [0; 4];
    io.read_exact(&mut len).await?;
    let len = u64::from(u32::from_be_bytes(len)).min(PACKET_BYTES_MAX as u64 + 1);
    let mut packet = Vec::new();
    io.take(len).read_to_end(&mut packet).await?;
    if (packet.len() as u64) < len { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(packet) }
}

#[cfg(test)]
mod tests {
    use futures::io::Cursor;

    use super::*;

    #[tokio::test]
    async fn truncated_packet_is_an_error() {
        let mut sent = Vec::new();
        write(&mut sent, b"a message").await.unwrap();
        assert_eq!(read(&mut Cursor::new(&sent)).await.unwrap(), b"a message");
        for len in 0..sent.len() {
            let error = read(&mut Cursor::new(&sent[..len])).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof, "{len}");
        }
        let (mut sent, long) = (Vec::new(), vec![1; 2 * PACKET_BYTES_MAX]);
        write(&mut sent, &long).await.unwrap();
        assert_eq!(read(&mut Cursor::new(&sent)).await.unwrap().len(), PACKET_BYTES_MAX + 1);
    }
}
