//! Closed-loop load of moves on one connection. The batches are encoded in advance, so the load
//! generator only copies bytes.

use std::time::Duration;

use anyhow::{Result, ensure};
use nomad::proto::{
    models::Position,
    spatial::{Move, PositionAck, PositionBatch},
};
use prost::Message as _;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use super::{
    FIELD, Point,
    redis_player::geoadd,
    report::Sample,
    socket::Socket,
    start_position,
    stream::{MessageStream, Transport},
};
use crate::{peers::now, positions::name, support::processor::Meter};

/// Moves per batch, and batches in flight.
pub const BATCH_SIZE: usize = 1_000;
const DEPTH: usize = 4;
/// Each object takes this many steps, retraces them, and starts again.
const STEPS: usize = 8;
/// The largest change of a coordinate in one step.
const STEP_MAX: f64 = 0.009;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    StreamPositions,
    /// One `GEOADD` per move.
    GeoaddEach,
    /// One `GEOADD` per batch.
    GeoaddAll,
}

/// An endless sequence of batches.
pub struct Flood {
    protocol: Protocol,
    objects: u64,
    batches: Vec<Vec<u8>>,
}

impl Flood {
    /// `objects` is a multiple of [`BATCH_SIZE`].
    pub fn new(protocol: Protocol, objects: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(0);
        let mut step = |at: f64| (at + rng.random_range(-STEP_MAX..STEP_MAX)).clamp(0.0, FIELD);
        let ids: Vec<_> = (0..objects).map(name).collect();
        let mut moves: Vec<_> =
            ids.iter().map(String::as_str).zip((0..).map(start_position)).collect();
        let passes: Vec<Vec<_>> = (0..=STEPS)
            .map(|_| {
                moves.iter_mut().for_each(|(_, at)| *at = (step(at.0), step(at.1)));
                moves.chunks(BATCH_SIZE).map(|batch| protocol.encode(batch)).collect()
            })
            .collect();
        let back = passes.iter().rev().take(STEPS).skip(1);
        Self { protocol, objects, batches: passes.iter().chain(back).flatten().cloned().collect() }
    }

    /// Measures the acknowledged moves of a server, after a warm-up in which each object moves.
    pub async fn measure(&self, address: &str, pid: u32, duration: Duration) -> Result<Sample> {
        let socket = Socket::connect(address).await?;
        let mut connection = match self.protocol {
            Protocol::StreamPositions => {
                Connection::Node(MessageStream::call(socket, address, "StreamPositions").await?)
            }
            Protocol::GeoaddEach => Connection::Redis { socket, moves_per_reply: 1 },
            Protocol::GeoaddAll => Connection::Redis { socket, moves_per_reply: BATCH_SIZE },
        };
        let (mut batches, mut in_flight) = (self.batches.iter().cycle(), 0);
        let mut run = async |duration: Duration, moves_min: usize| {
            let (begin, mut acknowledged) = (now(), 0);
            while begin.elapsed() < duration || acknowledged < moves_min {
                for batch in batches.by_ref().take((DEPTH * BATCH_SIZE - in_flight) / BATCH_SIZE) {
                    connection.socket().output.extend_from_slice(batch);
                    in_flight += BATCH_SIZE;
                }
                let count = connection.exchange().await?;
                in_flight -= count;
                acknowledged += count;
            }
            anyhow::Ok((acknowledged, begin.elapsed().as_secs_f64()))
        };
        run(duration / 10, self.objects as usize).await?;
        let meter = Meter::begin(vec![pid])?;
        let (moves, seconds) = run(duration, 1).await?;
        Ok(Sample { moves_per_second: moves as f64 / seconds, ..Sample::of_cpu(meter, seconds)? })
    }
}

impl Protocol {
    fn encode(self, moves: &[(&str, Point)]) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Self::StreamPositions => {
                let moves = moves.iter().map(|&(id, (x, y))| Move {
                    id: id.to_owned(),
                    position: Some(Position { x, y, z: None }),
                    ..Move::default()
                });
                Transport::Grpc.encode(
                    &mut out,
                    &PositionBatch { seq: 1, moves: moves.collect(), ..Default::default() },
                );
            }
            Self::GeoaddEach => moves.chunks(1).for_each(|one| geoadd(&mut out, one)),
            Self::GeoaddAll => geoadd(&mut out, moves),
        }
        out
    }
}

enum Connection {
    Node(MessageStream),
    Redis { socket: Socket, moves_per_reply: usize },
}

impl Connection {
    fn socket(&mut self) -> &mut Socket {
        match self {
            Self::Node(stream) => &mut stream.socket,
            Self::Redis { socket, .. } => socket,
        }
    }

    /// Sends the output, reads once, and returns the number of moves that were acknowledged.
    async fn exchange(&mut self) -> Result<usize> {
        self.socket().flush().await?;
        self.socket().read().await?;
        match self {
            Self::Node(stream) => {
                let mut moves = 0;
                stream.receive(|ack| {
                    let refusal = PositionAck::decode(ack)?.refused.pop();
                    ensure!(refusal.is_none(), "a move was refused: {refusal:?}");
                    moves += BATCH_SIZE;
                    Ok(())
                })?;
                Ok(moves)
            }
            Self::Redis { socket, moves_per_reply } => {
                // A reply is a line with a count, or an error that starts with a minus sign.
                let input = &socket.input;
                ensure!(!input.contains(&b'-'), "redis: {}", String::from_utf8_lossy(input));
                let replies = input.iter().filter(|byte| **byte == b'\n').count();
                socket.input.clear();
                Ok(replies * *moves_per_reply)
            }
        }
    }
}
