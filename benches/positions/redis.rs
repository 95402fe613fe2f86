//! A single Redis server with a geo set, and a low-overhead client.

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

/// The key of the geo set.
pub const KEY: &str = "world";
/// The radius that Redis assumes.
pub const EARTH_RADIUS_M: f64 = 6_372_797.560_856;
/// Kilometres per degree.
const DEGREE_KM: f64 = EARTH_RADIUS_M / 1_000.0 * std::f64::consts::PI / 180.0;
/// Positions per `GEOADD` while filling.
const BATCH_SIZE: u64 = 1_000;

pub struct RedisGeo {
    process: Process,
    address: String,
}

impl RedisGeo {
    /// Starts an empty server with these further arguments. By default it persists nothing.
    pub async fn start_empty(programs: &Programs, dir: &Path, args: &[&str]) -> Result<Self> {
        let missing = "redis-server is missing: run benches/peers/install.sh";
        let mut command = programs.command("redis-server").context(missing)?;
        let port = free_port()?.to_string();
        command.args(["--port", &port, "--bind", "127.0.0.1", "--save", "", "--daemonize", "no"]);
        command.args(["--logfile", "redis.log"]).args(args);
        let process = start("redis", command, &subdir(dir, "redis")?)?;
        let address = format!("127.0.0.1:{port}");
        retry_until_ok("redis", async || RedisClient::connect(&address).await).await?;
        Ok(Self { process, address })
    }

    /// Starts a server that fsyncs before it acknowledges a write, and fills it with `objects`
    /// points.
    pub async fn start(programs: &Programs, dir: &Path, objects: u64) -> Result<Self> {
        let durable = [
            ["--appendonly", "yes"],
            ["--appendfsync", "always"],
            // Prevent an AOF rewrite in the middle of a row.
            ["--auto-aof-rewrite-percentage", "0"],
        ];
        let server = Self::start_empty(programs, dir, durable.as_flattened()).await?;
        RedisClient::connect(&server.address).await?.fill(objects, initial_position).await?;
        Ok(server)
    }

    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }
}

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

    /// Adds the objects to the geo set.
    pub async fn fill(&mut self, objects: u64, position: fn(u64) -> (f64, f64)) -> Result<()> {
        for first in (0..objects).step_by(BATCH_SIZE as usize) {
            let mut args = vec!["GEOADD".to_owned(), KEY.to_owned()];
            for number in first..(first + BATCH_SIZE).min(objects) {
                let (x, y) = position(number);
                args.extend([x.to_string(), y.to_string(), name(number)]);
            }
            self.call(&args.iter().map(String::as_str).collect::<Vec<_>>()).await?;
        }
        Ok(())
    }

    /// Returns the ids in a circle, with their distances in metres.
    pub async fn search(&mut self, (x, y): (f64, f64), metres: f64) -> Result<Vec<(String, f64)>> {
        let command = format!("GEOSEARCH {KEY} FROMLONLAT {x} {y} BYRADIUS {metres} m WITHDIST");
        let count = self.call(&command.split(' ').collect::<Vec<_>>()).await?;
        let mut texts =
            std::str::from_utf8(&self.input)?.lines().filter(|line| !line.starts_with(['*', '$']));
        let mut next = || texts.next().context("the reply of redis is too short");
        (0..count).map(|_| Ok((next()?.to_owned(), next()?.parse()?))).collect()
    }

    /// Runs a query and returns the number of objects in the response.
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
                // A node returns both, too.
                args.extend(["WITHCOORD", "WITHDIST"]);
                self.call(&args).await
            }
            Query::Move(number, (x, y)) => {
                self.call(&["GEOADD", KEY, &x.to_string(), &y.to_string(), &name(number)]).await
            }
            Query::Matching(..) | Query::Containing(_) | Query::Zones(_) => {
                bail!("no row sends {query:?} to Redis")
            }
        }
    }

    /// Sends a command and returns the number of elements in the reply.
    async fn call(&mut self, args: &[&str]) -> Result<usize> {
        self.out.clear();
        self.out.extend_from_slice(format!("*{}\r\n", args.len()).as_bytes());
        for arg in args {
            self.out.extend_from_slice(format!("${}\r\n{arg}\r\n", arg.len()).as_bytes());
        }
        self.stream.write_all(&self.out).await?;
        self.input.clear();
        loop {
            ensure!(
                self.stream.read_buf(&mut self.input).await? > 0,
                "redis closed the connection"
            );
            if let Some((parts, _)) = parse_reply(&self.input)? {
                return Ok(parts);
            }
        }
    }
}

/// Parses a reply into its element count and the remaining input; `None` if it is incomplete.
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
        _ => bail!("unexpected line from redis: {line:?}"),
    }
}
