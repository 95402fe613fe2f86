//! A player at Redis. Each move is a `GEOADD`, and a `PUBLISH` to the channel of the player's grid
//! cell. The player subscribes to the nine cells around it, and drops what is too far away.

use std::io::Write as _;

use anyhow::{Result, ensure};

use super::{FIELD, Point, crowd::Player, socket::Socket};
use crate::positions::{name, redis::KEY};

/// Every published message has the same length: this, a channel, [`PAYLOAD_HEAD`], the payload and
/// a line end.
const MESSAGE_HEAD: &[u8] = b">3\r\n$7\r\nmessage\r\n$5\r\n";
const CHANNEL_BYTES: usize = 5;
const PAYLOAD_HEAD: &[u8] = b"\r\n$32\r\n";
const PAYLOAD_AT: usize = MESSAGE_HEAD.len() + CHANNEL_BYTES + PAYLOAD_HEAD.len();
/// The sender's number, x, y and the time, of eight bytes each.
const PAYLOAD_BYTES: usize = 32;

type Cell = (u8, u8);

pub struct RedisPlayer {
    socket: Socket,
    number: u64,
    id: String,
    radius: f64,
    at: Point,
    cell: Option<Cell>,
}

impl RedisPlayer {
    pub async fn connect(address: &str, number: u64, radius: f64) -> Result<Self> {
        let mut socket = Socket::connect(address).await?;
        // With RESP3, a connection that has subscribed can still send commands.
        command(&mut socket.output, &[b"HELLO", b"3"]);
        Ok(Self { socket, number, id: name(number), radius, at: (0.0, 0.0), cell: None })
    }

    /// Returns the cells that a player in `cell` subscribes to.
    fn block(&self, cell: Option<Cell>) -> Vec<Cell> {
        let Some((column, row)) = cell else { return Vec::new() };
        let near = |at: u8| at.saturating_sub(1)..=(at + 1).min((FIELD / self.radius) as u8);
        near(column).flat_map(|column| near(row).map(move |row| (column, row))).collect()
    }

    fn enter(&mut self, cell: Cell) {
        let (old, new) = (self.block(self.cell), self.block(Some(cell)));
        for (verb, cells, except) in [("SUBSCRIBE", &new, &old), ("UNSUBSCRIBE", &old, &new)] {
            for cell in cells.iter().filter(|cell| !except.contains(cell)) {
                command(&mut self.socket.output, &[verb.as_bytes(), &channel(*cell)]);
            }
        }
        self.cell = Some(cell);
    }
}

impl Player for RedisPlayer {
    fn socket(&mut self) -> &mut Socket {
        &mut self.socket
    }

    fn queue_move(&mut self, (x, y): Point, sent_us: u64) {
        self.at = (x, y);
        let cell = ((x / self.radius) as u8, (y / self.radius) as u8);
        if self.cell != Some(cell) {
            self.enter(cell);
        }
        let payload = [self.number, x.to_bits(), y.to_bits(), sent_us].map(u64::to_le_bytes);
        geoadd(&mut self.socket.output, &[(&self.id, self.at)]);
        command(&mut self.socket.output, &[b"PUBLISH", &channel(cell), payload.as_flattened()]);
    }

    fn receive(&mut self, mut on_move: impl FnMut(u64)) -> Result<()> {
        let mut rest = self.socket.input.as_slice();
        loop {
            if rest.starts_with(MESSAGE_HEAD) || MESSAGE_HEAD.starts_with(rest) {
                let Some((message, next)) = rest.split_at_checked(PAYLOAD_AT + PAYLOAD_BYTES + 2)
                else {
                    break;
                };
                if let ([sender, x, y, sent_us], _) = message.split_at(PAYLOAD_AT).1.as_chunks() {
                    let dx = f64::from_le_bytes(*x) - self.at.0;
                    let dy = f64::from_le_bytes(*y) - self.at.1;
                    let is_near = dx * dx + dy * dy <= self.radius * self.radius;
                    if is_near && u64::from_le_bytes(*sender) != self.number {
                        on_move(u64::from_le_bytes(*sent_us));
                    }
                }
                rest = next;
            } else {
                // All other replies consist of lines of text.
                let Some(end) = rest.iter().position(|byte| *byte == b'\n') else { break };
                let (line, next) = rest.split_at(end + 1);
                ensure!(!line.starts_with(b"-"), "redis: {}", String::from_utf8_lossy(line));
                rest = next;
            }
        }
        self.socket.consume_until(rest.len());
        Ok(())
    }
}

fn channel((column, row): Cell) -> [u8; CHANNEL_BYTES] {
    [b'0' + column / 10, b'0' + column % 10, b':', b'0' + row / 10, b'0' + row % 10]
}

/// Appends one `GEOADD` for these members. Six decimals are finer than Redis's geohash.
pub fn geoadd(out: &mut Vec<u8>, members: &[(&str, Point)]) {
    let texts = |(id, (x, y)): &(&str, Point)| [format!("{x:.6}"), format!("{y:.6}"), (*id).into()];
    let texts: Vec<String> = members.iter().flat_map(texts).collect();
    let args = ["GEOADD", KEY].into_iter().chain(texts.iter().map(String::as_str));
    command(out, &args.map(str::as_bytes).collect::<Vec<_>>());
}

fn command(out: &mut Vec<u8>, args: &[&[u8]]) {
    // Writing to a vector cannot fail.
    let _ = write!(out, "*{}\r\n", args.len());
    for arg in args {
        let _ = write!(out, "${}\r\n", arg.len());
        out.extend_from_slice(arg);
        out.extend_from_slice(b"\r\n");
    }
}
