//! Bytes as they are, one message for each half of a stream, with its length in front. What they mean is looked at elsewhere, so that the
//! swarm never waits for it.

use std::io;

use futures::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use libp2p::{StreamProtocol, request_response};

/// The most bytes of a message: the largest value that a holder keeps, and what is around it.
pub const PACKET_BYTES_MAX: usize = (1 << 20) + (64 << 10);

/// Reads and writes them.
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

/// Reads a message. One that is cut off is an error of the stream, which says nothing against the node: it may have been killed. Of one that is
/// too long so much is read that whoever looks at it sees that: an error here would be told to nobody.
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
