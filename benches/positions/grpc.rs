//! A low-overhead `SpatialService` client: one HTTP/2 connection, one call at a time, frames
//! encoded directly. Servers and load share two cores, so the overhead of a full client would be
//! attributed to the server.

use anyhow::{Result, bail, ensure};
use nomad::proto::{
    models::Position,
    spatial::{
        Area, Circle, Filter, NearbyRequest, SetPositionRequest, WithinRequest, area::Shape,
    },
};
use prost::Message;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::{
    Query, ZONE_PREFIX,
    http2::{self, DATA, END_HEADERS, END_STREAM, Frame, GRANT, HEADERS, WINDOW_UPDATE, frame},
    name,
};

pub struct GrpcClient {
    stream: TcpStream,
    next_id: u32,
    /// Pre-encoded headers of the calls.
    nearby: Vec<u8>,
    intersects: Vec<u8>,
    set_position: Vec<u8>,
    out: Vec<u8>,
    input: Vec<u8>,
    message: Vec<u8>,
    /// Bytes received since the last `WINDOW_UPDATE`.
    received: u32,
}

impl GrpcClient {
    /// Connects to `host:port`.
    pub async fn connect(address: &str) -> Result<Self> {
        let mut stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        stream.write_all(&http2::preface()).await?;
        let head = |method| http2::headers(address, method, &[("nomad-mode", "fast")]);
        let [nearby, intersects, set_position] = ["Nearby", "Intersects", "SetPosition"].map(head);
        let (out, input, message) = (Vec::new(), Vec::new(), Vec::new());
        Ok(Self {
            stream,
            next_id: 1,
            nearby,
            intersects,
            set_position,
            out,
            input,
            message,
            received: 0,
        })
    }

    /// Runs a query and returns the number of objects in the response.
    pub async fn ask(&mut self, query: Query) -> Result<usize> {
        match query {
            Query::Near { at: (x, y), radius, limit } => {
                // Nearest-neighbour queries need no radius; only Redis requires one.
                let radius = (limit == 0).then_some(radius);
                let limit = if limit == 0 { 1_000 } else { limit };
                let request = NearbyRequest { x, y, radius, limit, ..Default::default() };
                self.find(query, &request).await
            }
            Query::Matching((x, y), percent) => {
                let filter =
                    Some(Filter { r#where: format!("grade < {percent}"), ..Filter::default() });
                self.find(query, &NearbyRequest { x, y, limit: 10, filter, ..Default::default() })
                    .await
            }
            Query::Containing((x, y)) | Query::Zones((x, y)) => {
                let area = Some(Area { shape: Some(Shape::Circle(Circle { x, y, radius: 0.0 })) });
                let filter = matches!(query, Query::Zones(_))
                    .then(|| Filter { prefix: ZONE_PREFIX.into(), ..Filter::default() });
                self.find(query, &WithinRequest { area, filter, ..Default::default() }).await
            }
            Query::Move(number, (x, y)) => {
                let position = Some(Position { x, y, z: None });
                let request =
                    SetPositionRequest { id: name(number), position, ..Default::default() };
                self.call(query, &request).await?;
                // Field 1, `result`, is true.
                ensure!(self.message.starts_with(&[8, 1]), "there is no {}", name(number));
                Ok(1)
            }
        }
    }

    async fn find(&mut self, query: Query, request: &impl Message) -> Result<usize> {
        self.call(query, request).await?;
        let (items, is_complete) = count(&self.message)?;
        ensure!(is_complete, "the response is incomplete");
        Ok(items)
    }

    /// Sends a request and leaves the response in `self.message`.
    async fn call(&mut self, query: Query, request: &impl Message) -> Result<()> {
        let id = self.next_id;
        self.next_id += 2;
        let head = match query {
            Query::Near { .. } | Query::Matching(..) => &self.nearby,
            Query::Containing(_) | Query::Zones(_) => &self.intersects,
            Query::Move(..) => &self.set_position,
        };
        frame(&mut self.out, (HEADERS, END_HEADERS), id, head);
        frame(&mut self.out, (DATA, END_STREAM), id, &http2::prefixed(request));
        if self.received >= GRANT {
            frame(&mut self.out, (WINDOW_UPDATE, 0), 0, &self.received.to_be_bytes());
            self.received = 0;
        }
        self.stream.write_all(&self.out).await?;
        self.out.clear();
        self.message.clear();
        while !self.take_frames(id)? {
            ensure!(
                self.stream.read_buf(&mut self.input).await? > 0,
                "the node closed the connection"
            );
        }
        ensure!(self.message.len() >= 5, "the call failed: the response has no message");
        self.message.drain(..5);
        Ok(())
    }

    /// Consumes the buffered frames. Returns whether the response has ended.
    fn take_frames(&mut self, id: u32) -> Result<bool> {
        let (mut rest, mut has_ended) = (self.input.as_slice(), false);
        while let Some(Frame { kind, flags, stream, payload }) = http2::next_frame(&mut rest) {
            match kind {
                DATA => {
                    self.received += payload.len() as u32;
                    self.message.extend_from_slice(payload);
                }
                _ => http2::handle_control(&mut self.out, (kind, flags), payload)?,
            }
            has_ended |= stream == id && matches!(kind, DATA | HEADERS) && flags & END_STREAM != 0;
        }
        self.input.drain(..self.input.len() - rest.len());
        Ok(has_ended)
    }
}

/// Returns the item count and the `complete` flag of an encoded `QueryResponse`.
fn count(mut message: &[u8]) -> Result<(usize, bool)> {
    let (mut items, mut is_complete) = (0, false);
    while !message.is_empty() {
        let tag = prost::encoding::decode_varint(&mut message)?;
        let value = prost::encoding::decode_varint(&mut message)?;
        match tag {
            // Field 1 is length-delimited; field 3 is a varint.
            10 => items += 1,
            24 => is_complete = value == 1,
            _ => {}
        }
        if tag & 7 == 2 {
            let rest = message.get(value as usize..);
            let Some(rest) = rest else { bail!("the response is truncated") };
            message = rest;
        }
    }
    Ok((items, is_complete))
}
