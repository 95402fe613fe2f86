//! A PostgreSQL server with PostGIS, and a low-overhead client that runs prepared statements.

use std::{
    fs,
    os::unix::{fs::PermissionsExt as _, process::CommandExt as _},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, bail, ensure};
use rustix::process::{Signal, geteuid};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::Query;
use crate::{
    peers::{Programs, free_port, retry_until_ok, start, subdir},
    support::process::Process,
};

/// The server refuses to run as root.
const NOBODY: u32 = 65_534;
/// All data stays in memory, and no query is planned or compiled twice.
const SETTINGS: [&str; 7] = [
    "shared_buffers=1GB",
    "jit=off",
    "plan_cache_mode=force_generic_plan",
    "shared_preload_libraries=postgis-3",
    "autovacuum=off",
    "fsync=off",
    "unix_socket_directories=",
];
const SCHEMA: &str = "CREATE EXTENSION postgis;
    CREATE TABLE points (id text PRIMARY KEY, geom geometry NOT NULL, value jsonb);
    CREATE TABLE shapes (LIKE points INCLUDING ALL)";
const STATEMENTS: [(&str, &str); 2] = [
    (
        "matching",
        "SELECT id, geom, geom <-> ST_MakePoint($1, $2) AS distance FROM points \
         WHERE value -> 'grade' < $3::jsonb ORDER BY distance LIMIT 10",
    ),
    (
        "containing",
        "SELECT id FROM shapes WHERE ST_Intersects(geom, ST_MakePoint($1, $2)) ORDER BY id",
    ),
];

pub struct Postgis {
    process: Option<Process>,
    pub address: String,
}

impl Postgis {
    /// Starts a server with the empty tables `points` and `shapes`.
    pub async fn start(programs: &Programs, parent: &Path) -> Result<Self> {
        let dir = Self::create(programs, parent, "postgis")?;
        let this = Self::run(programs, &dir, &SETTINGS)?;
        this.first_client().await?.execute(SCHEMA).await?;
        Ok(this)
    }

    /// Creates a server's directory with an empty database in `data`.
    pub fn create(programs: &Programs, parent: &Path, name: &str) -> Result<PathBuf> {
        let dir = subdir(parent, name)?;
        if geteuid().is_root() {
            fs::set_permissions(parent, fs::Permissions::from_mode(0o755))?;
            std::os::unix::fs::chown(&dir, Some(NOBODY), Some(NOBODY))?;
        }
        let created = command(programs, "initdb", &dir)?
            .args(["--auth=trust", "--username=postgres", "--no-sync"])
            .output()?;
        ensure!(created.status.success(), "initdb: {}", String::from_utf8_lossy(&created.stderr));
        Ok(dir)
    }

    /// Starts a server in a directory of [`create`](Self::create).
    pub fn run(programs: &Programs, dir: &Path, settings: &[&str]) -> Result<Self> {
        let port = free_port()?.to_string();
        let mut server = command(programs, "postgres", dir)?;
        server
            .args(["-h", "127.0.0.1", "-p", &port])
            .args(settings.iter().flat_map(|it| ["-c", it]));
        Ok(Self {
            process: Some(start("postgres", server, dir)?),
            address: format!("127.0.0.1:{port}"),
        })
    }

    /// Connects once the server has started.
    pub async fn first_client(&self) -> Result<PostgresClient> {
        retry_until_ok("postgres", async || PostgresClient::open(&self.address).await).await
    }

    /// Returns the id of the process whose children are the server's other processes.
    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Process::pid)
    }

    /// Inserts rows of an id, a geometry as WKT and a JSON value, and indexes the geometries.
    pub async fn fill(&self, table: &str, rows: impl Iterator<Item = [String; 3]>) -> Result<()> {
        let mut client = PostgresClient::open(&self.address).await?;
        client.push(b'Q', &[format!("COPY {table} FROM STDIN\0").as_bytes()]);
        rows.for_each(|row| client.push(b'd', &[row.join("\t").as_bytes(), b"\n"]));
        client.push(b'c', &[]);
        client.exchange().await?;
        // Clustering puts neighbours on one page.
        let index = format!(
            "CREATE INDEX {table}_gist ON {table} USING gist (geom); CLUSTER {table} USING {table}_gist"
        );
        client.execute(&index).await?;
        client.execute(&format!("VACUUM (FREEZE, ANALYZE) {table}")).await?;
        client.execute("CHECKPOINT").await
    }
}

fn command(programs: &Programs, program: &str, dir: &Path) -> Result<Command> {
    let missing = || format!("{program} is missing: run benches/peers/install.sh");
    let mut command = programs.command(program).with_context(missing)?;
    if geteuid().is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    command.current_dir(dir).args(["-D", "data"]);
    Ok(command)
}

impl Drop for Postgis {
    /// A killed server would leave its shared memory behind.
    fn drop(&mut self) {
        drop(self.process.take().map(|process| process.end(Some(Signal::QUIT))));
    }
}

pub struct PostgresClient {
    stream: TcpStream,
    out: Vec<u8>,
    input: Vec<u8>,
}

impl PostgresClient {
    async fn open(address: &str) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        // Protocol 3.0. Only this message has no type.
        let startup = b"\0\x03\0\0user\0postgres\0\0";
        let out = [&(startup.len() as u32 + 4).to_be_bytes()[..], startup].concat();
        let mut client = Self { stream, out, input: Vec::with_capacity(4_096) };
        client.exchange().await?;
        Ok(client)
    }

    /// Connects, and prepares statements, each of which has a name and a text.
    pub async fn prepared(address: &str, statements: &[(&str, &str)]) -> Result<Self> {
        let mut client = Self::open(address).await?;
        for (name, text) in statements {
            client.push(b'P', &[name.as_bytes(), b"\0", text.as_bytes(), b"\0\0\0"]);
        }
        client.push(b'S', &[]);
        client.exchange().await?;
        Ok(client)
    }

    /// Connects for [`ask`](Self::ask).
    pub async fn connect(address: &str) -> Result<Self> {
        let mut client = Self::prepared(address, &STATEMENTS).await?;
        // The first execution makes the plan.
        client.ask(Query::Matching((0.0, 0.0), 100)).await?;
        client.ask(Query::Containing((0.0, 0.0))).await?;
        Ok(client)
    }

    /// Runs a query and returns the number of rows.
    pub async fn ask(&mut self, query: Query) -> Result<usize> {
        let (name, parameters) = match query {
            Query::Matching((x, y), percent) => ("matching", &[x, y, percent.into()][..]),
            Query::Containing((x, y)) => ("containing", &[x, y][..]),
            _ => bail!("no row sends {query:?} to PostGIS"),
        };
        self.call(name, parameters).await
    }

    /// Runs a prepared statement and returns the number of rows.
    pub async fn call(&mut self, name: &str, parameters: &[impl ToString]) -> Result<usize> {
        let mut values = (parameters.len() as u16).to_be_bytes().to_vec();
        for text in parameters.iter().map(ToString::to_string) {
            values.extend((text.len() as u32).to_be_bytes());
            values.extend(text.bytes());
        }
        // The unnamed portal, parameters as text, and binary results.
        self.push(b'B', &[b"\0", name.as_bytes(), b"\0\0\0", &values, b"\0\x01\0\x01"]);
        self.push(b'E', &[&[0; 5]]);
        self.push(b'S', &[]);
        self.exchange().await
    }

    pub async fn execute(&mut self, statements: &str) -> Result<()> {
        self.count_rows(statements).await.map(drop)
    }

    pub async fn count_rows(&mut self, statements: &str) -> Result<usize> {
        self.push(b'Q', &[statements.as_bytes(), b"\0"]);
        self.exchange().await
    }

    fn push(&mut self, kind: u8, parts: &[&[u8]]) {
        let length = parts.iter().map(|part| part.len() as u32).sum::<u32>() + 4;
        self.out.push(kind);
        self.out.extend(length.to_be_bytes());
        parts.iter().for_each(|part| self.out.extend_from_slice(part));
    }

    /// Sends the pushed messages, and returns the number of rows before the server is ready again.
    async fn exchange(&mut self) -> Result<usize> {
        self.stream.write_all(&self.out).await?;
        self.out.clear();
        self.input.clear();
        let (mut rows, mut at) = (0, 0);
        loop {
            let Some((kind, body)) = self.input.get(at..).and_then(next_message) else {
                ensure!(
                    self.stream.read_buf(&mut self.input).await? > 0,
                    "postgres closed the connection"
                );
                continue;
            };
            at += 5 + body.len();
            match kind {
                b'D' => rows += 1,
                b'E' => bail!("postgres: {}", String::from_utf8_lossy(body).replace('\0', " ")),
                b'Z' => return Ok(rows),
                _ => {}
            }
        }
    }
}

/// Returns the type and the body of the first message, if it is complete.
fn next_message(input: &[u8]) -> Option<(u8, &[u8])> {
    let (&[kind, length @ ..], rest) = input.split_first_chunk::<5>()?;
    Some((kind, rest.get(..(u32::from_be_bytes(length) as usize).checked_sub(4)?)?))
}
