//! A player at a node: live moves and a watch around its own object, on one stream.

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use prost::Message as _;

use super::{
    Point,
    crowd::Player,
    socket::Socket,
    stream::{Field, MessageStream, Transport, next_field},
};
use crate::positions::name;
use nomad::proto::{
    models::Position,
    spatial::{
        Area, Around, Event, Hold, HoldStatus, Move, PositionAck, PositionBatch, Start,
        WatchRequest, area::Shape, event::Kind, watch_request::Request,
    },
};

/// Field numbers in `WatchResponse`, `Event` and `GameObjectGrpc`.
const EVENTS: u64 = 1;
const ACKS: u64 = 3;
const HOLDS: u64 = 4;
const KIND: u64 = 1;
const OBJECT: u64 = 3;
const POSITION_DETAIL: u64 = 10;

pub struct NodePlayer {
    stream: MessageStream,
    id: String,
}

impl NodePlayer {
    pub async fn connect(
        address: &str,
        transport: Transport,
        number: u64,
        radius: f64,
    ) -> Result<Self> {
        let socket = Socket::connect(address).await?;
        let mut stream = MessageStream::watch(socket, address, transport).await?;
        let around = Shape::Around(Around { object_id: name(number), radius });
        stream.queue(&start_request(0, around));
        Ok(Self { stream, id: name(number) })
    }

    /// Holds the player's object, which then expires with the stream.
    pub fn hold(&mut self) {
        let hold = Hold { id: self.id.clone(), grace_ms: Some(0), number: 0 };
        self.stream.queue(&WatchRequest { request: Some(Request::Hold(hold)) });
    }
}

/// Returns the request for a watch on an area.
pub fn start_request(watch: u32, shape: Shape) -> WatchRequest {
    let start = Start { watch, area: Some(Area { shape: Some(shape) }), ..Start::default() };
    WatchRequest { request: Some(Request::Start(start)) }
}

impl Player for NodePlayer {
    fn socket(&mut self) -> &mut Socket {
        &mut self.stream.socket
    }

    fn queue_move(&mut self, (x, y): Point, sent_us: u64) {
        let position = Some(Position { x, y, z: None });
        let detail = Bytes::copy_from_slice(&sent_us.to_le_bytes());
        let moves = vec![Move { recorded_at: 0, id: self.id.clone(), position, detail }];
        let request =
            Some(Request::Positions(PositionBatch { seq: 0, moves, ..Default::default() }));
        self.stream.queue(&WatchRequest { request });
    }

    fn receive(&mut self, mut on_move: impl FnMut(u64)) -> Result<()> {
        self.stream.receive(|mut response| {
            while let Some(field) = next_field(&mut response)? {
                match field {
                    (EVENTS, Field::Bytes(event)) => move_time(event)?.map_or((), &mut on_move),
                    (ACKS, Field::Bytes(ack)) => bail!("{:?}", PositionAck::decode(ack)?),
                    (HOLDS, Field::Bytes(status)) => {
                        let status = HoldStatus::decode(status)?;
                        ensure!(status.code.is_empty(), "{status:?}");
                    }
                    _ => {}
                }
            }
            Ok(())
        })
    }
}

/// Returns the time in a move event's detail; `None` for any other event.
fn move_time(event: &[u8]) -> Result<Option<u64>> {
    let (mut rest, mut kind, mut object) = (event, 0, [].as_slice());
    while let Some(field) = next_field(&mut rest)? {
        match field {
            (KIND, Field::Varint(value)) => kind = value,
            (OBJECT, Field::Bytes(bytes)) => object = bytes,
            _ => {}
        }
    }
    if kind == Kind::Error as u64 {
        bail!("the watch failed: {}", Event::decode(event)?.message);
    }
    if kind != Kind::Move as u64 {
        return Ok(None);
    }
    loop {
        let field = next_field(&mut object)?.context("a move event has no detail")?;
        if let (POSITION_DETAIL, Field::Bytes(detail)) = field {
            return Ok(Some(u64::from_le_bytes(detail.try_into()?)));
        }
    }
}
