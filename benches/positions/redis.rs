//! One Redis server with an fsync before each answer to a write, and a client that costs next to nothing.

use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::{Query, initial_position, name};
use crate::{
    peers::{Programs, free_port, retry_until_ok, start, subdir},
    support::process::Process,
};

/// The key of all places.
const KEY: &str = "world";
/// Kilometres in a degree, by the radius that Redis gives the earth.
const DEGREE_KM: f64 = 6372.797560856 * std::f64::consts::PI / 180.0;
/// How many places are written with one command.
const BATCH_SIZE: u64 = 1_000;

/// A server.
pub struct RedisGeo {
    process: Process,
    address: String,
}

impl RedisGeo {
    /// Starts it, and gives it so many objects.
    pub async fn start(programs: &Programs, dir: &Path, objects: u64) -> Result<Self> {
        let missing = "redis-server is missing: run benches/peers/install.sh";
        let mut command = programs.command("redis-server").context(missing)?;
        let port = free_port()?.to_string();
        command.args(["--port", &port, "--bind", "127.0.0.1", "--save", "", "--daemonize", "no"]);
        command.args(["--appendonly", "yes", "--appendfsync", "always"]);
        // It would write its file anew in the middle of a row.
        command.args(["--auto-aof-rewrite-percentage", "0", "--logfile", "redis.log"]);
        let process = start("redis", command, &subdir(dir, "redis")?)?;
        let address = format!("127.0.0.1:{port}");
        let connect = async || RedisClient::connect(&address).await;
        let mut client = retry_until_ok("redis", connect).await?;
        for first in (0..objects).step_by(BATCH_SIZE as usize) {
            let mut args = vec!["GEOADD".to_owned(), KEY.to_owned()];
            for number in first..(first + BATCH_SIZE).min(objects) {
                let (x, y) = initial_position(number);
                args.extend([x.to_string(), y.to_string(), name(number)]);
            }
            client.call(&args.iter().map(String::as_str).collect::<Vec<_>>()).await?;
        }
        Ok(Self { process, address })
    }

    /// Its process id.
    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }
}

/// A connection.
pub struct RedisClient {
    stream: TcpStream,
    out: Vec<u8>,
    input: Vec<u8>,
}

impl RedisClient {
    /// Connects to `host:port`.
    pub async fn connect(address: &str) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, out: Vec::new(), input: Vec::new() })
    }

    /// Asks, and returns how many objects the answer has.
    pub async fn ask(&mut self, query: Query) -> Result<usize> {
        match query {
            Query::Near { at: (x, y), radius, limit } => {
                let (x, y, radius) =
                    (x.to_string(), y.to_string(), (radius * DEGREE_KM).to_string());
                let limit = limit.to_string();
                let mut args =
                    vec!["GEOSEARCH", KEY, "FROMLONLAT", &x, &y, "BYRADIUS", &radius, "km"];
                args.push("ASC");
                if limit != "0" {
                    args.extend(["COUNT", &limit]);
                }
                // A node tells both too.
                args.extend(["WITHCOORD", "WITHDIST"]);
                self.call(&args).await
            }
            Query::Move(number, (x, y)) => {
                self.call(&["GEOADD", KEY, &x.to_string(), &y.to_string(), &name(number)]).await
            }
        }
    }

    /// Sends a command. Returns how many parts the answer has.
    async fn call(&mut self, args: &[&str]) -> Result<usize> {
        self.out.clear();
        self.out.extend_from_slice(format!("*{}\r\n", args.len()).as_bytes());
        for arg in args {
            self.out.extend_from_slice(format!("${}\r\n{arg}\r\n", arg.len()).as_bytes());
        }
        self.stream.write_all(&self.out).await?;
        self.input.clear();
        loop {
            ensure!(self.stream.read_buf(&mut self.input).await? > 0, "redis hung up");
            if let Some((parts, _)) = parse_reply(&self.input)? {
                return Ok(parts);
            }
        }
    }
}

/// Reads an answer: how many parts it has, and what is behind it. `None` = it has not all arrived.
fn parse_reply(input: &[u8]) -> Result<Option<(usize, &[u8])>> {
    let Some(end) = input.iter().position(|byte| *byte == b'\n') else { return Ok(None) };
    let (line, mut rest) = input.split_at(end + 1);
    let line = std::str::from_utf8(line)?.trim_end();
    let number = || line.get(1..).unwrap_or_default().parse::<usize>();
    match line.as_bytes().first() {
        Some(b':' | b'+') => Ok(Some((1, rest))),
        Some(b'$') => Ok(rest.get(number()? + 2..).map(|rest| (1, rest))),
        Some(b'*') => {
            let parts = number()?;
            for _ in 0..parts {
                let Some((_, behind)) = parse_reply(rest)? else { return Ok(None) };
                rest = behind;
            }
            Ok(Some((parts, rest)))
        }
        _ => bail!("redis says {line:?}"),
    }
}
