//! `nomad import`: a thread parses the input and distributes its rows among the lanes.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    fs::File,
    io::{self, BufRead as _, BufReader, IsTerminal as _, Read, stdin},
    os::fd::AsFd as _,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    thread,
};

use flate2::bufread::MultiGzDecoder;
use futures::{executor::block_on, future::try_join_all};
use tokio::{
    runtime::Builder,
    sync::{Semaphore, mpsc, oneshot},
};

use super::{
    FileError, Format,
    args::{ImportArgs, ReadOptions},
    bar::Bar,
    batch::{BATCHES_MAX, Batches, OPERATIONS_MAX},
    lane::{self, Outcome, Put},
    record::{self, Record},
    rows::Rows,
};
use crate::{
    client::ApiClient,
    commands::find_client,
    error::CliError,
    format::{one_line, pluralize, print_status},
    output, runtime,
    snapshot::GZIP_MAGIC,
    world::WorldJson,
};
use nomad_core::{model::truncate::truncate, world::World};

/// The total size of the rows that are parsed but not yet written. A larger row is alone.
const QUEUED_BYTES_MAX: u32 = 16 * 1024 * 1024;
/// The number of bad rows that are printed: those with the lowest lines.
const BAD_ROWS_SHOWN_MAX: usize = 100;
const REASON_CHARS_MAX: usize = 300;

pub(crate) fn import(args: ImportArgs) -> Result<(), CliError> {
    let args = &args;
    let input = Input::open(args)?;
    let client = match find_client(&args.connection) {
        Err(CliError::NoNode { .. }) if args.dry_run => {
            print_status(
                "warning: no node runs here, so positions are not checked against its world",
            );
            None
        }
        client => Some(client?),
    };
    runtime(Builder::new_current_thread())?.block_on(run(client.as_ref(), args, input))
}

async fn run(client: Option<&ApiClient>, args: &ImportArgs, input: Input) -> Result<(), CliError> {
    let (size_bytes, read_bytes) = (input.size_bytes, input.read_bytes.clone());
    let (lanes, queues): (Vec<_>, Vec<_>) =
        (0..BATCHES_MAX).map(|_| mpsc::channel(OPERATIONS_MAX)).unzip();
    let world = match client {
        Some(client) => Some(WorldJson::fetch(client).await?.to_world()),
        None => None,
    };
    let destination = match client {
        Some(_) if !args.dry_run => {
            Destination::Lanes(lanes, Arc::new(Semaphore::new(QUEUED_BYTES_MAX as usize)))
        }
        _ => Destination::Check(world),
    };
    let format = args.read.format.or_else(|| Format::of_name(args.file.as_ref()?));
    let options = ReadOptions { format, ..args.read.clone() };
    let (mut outcomes, ended) = start_reader(input, (options, world), destination)?;

    let verb = if args.dry_run { "checked" } else { "imported" };
    let state = RefCell::new((Tally::default(), Bar::new(verb)));
    let report = |outcomes: Vec<Outcome>| {
        let (tally, bar) = &mut *state.borrow_mut();
        let before = tally.imported;
        outcomes.into_iter().for_each(|outcome| tally.add(outcome));
        let fraction = size_bytes.map(|size| read_bytes.load(Relaxed) as f64 / size as f64);
        bar.add((tally.imported - before) as usize, fraction);
    };
    let write = async {
        let Some(client) = client.filter(|_| !args.dry_run) else { return Ok(()) };
        let batches = Batches::new(client, "import the rows");
        let lanes = queues.into_iter().map(|queue| lane::run(&batches, args.mode, queue, &report));
        try_join_all(lanes).await.map(drop)
    };
    let read = async {
        let mut received = Vec::new();
        while outcomes.recv_many(&mut received, OPERATIONS_MAX).await > 0 {
            report(std::mem::take(&mut received));
        }
        ended.await.map_err(CliError::setup("read the input"))
    };
    let (warnings, result) = match tokio::try_join!(write, read) {
        Ok(((), ended)) => ended,
        Err(error) => (Vec::new(), Err(error)),
    };
    let (tally, bar) = state.into_inner();
    drop(bar);
    warnings.iter().for_each(|warning| print_status(&format!("warning: {warning}")));
    tally.conclude(verb, result)
}

/// A file or standard input, which counts the bytes read from it.
struct Input {
    file: File,
    /// `None` for a pipe.
    size_bytes: Option<u64>,
    read_bytes: Arc<AtomicU64>,
}

impl Input {
    fn open(args: &ImportArgs) -> Result<Self, FileError> {
        let (path, file) = match &args.file {
            Some(path) if path.as_os_str() != "-" => (path.display().to_string(), File::open(path)),
            None if stdin().is_terminal() => {
                ("-".to_owned(), Err(io::Error::other("name a file, or pipe one into the command")))
            }
            _ => ("-".to_owned(), stdin().as_fd().try_clone_to_owned().map(File::from)),
        };
        let file = file.map_err(|source| FileError::Open { path, source })?;
        let size_bytes = file.metadata().ok().filter(|it| it.is_file()).map(|it| it.len());
        Ok(Self { file, size_bytes, read_bytes: Arc::default() })
    }

    /// Blocks until the first byte arrives. An error recurs at the next read.
    fn decompressed(self) -> Box<dyn Read> {
        let mut input = BufReader::new(self);
        match input.fill_buf().is_ok_and(|bytes| bytes.first() == Some(&GZIP_MAGIC)) {
            true => Box::new(MultiGzDecoder::new(input)),
            false => Box::new(input),
        }
    }
}

impl Read for Input {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(into)?;
        self.read_bytes.fetch_add(count as u64, Relaxed);
        Ok(count)
    }
}

enum Destination {
    /// With the memory for their rows.
    Lanes(Vec<mpsc::Sender<Put>>, Arc<Semaphore>),
    /// A dry run.
    Check(Option<World>),
}

impl Destination {
    /// Returns the row's outcome, unless a lane will report it. Blocks while the lane is full.
    fn accept(&self, line: u64, record: &Record) -> Result<Option<Outcome>, CliError> {
        match self {
            _ if record::has_expired(record.expires) => Ok(Some(Outcome::Expired)),
            Self::Check(world) => {
                let point = world.zip(record.spot.as_ref());
                Ok(Some(match point.map(|(world, spot)| world.position(spot.at.x, spot.at.y)) {
                    Some(Err(error)) => Outcome::Bad { line, reason: error.to_string() },
                    _ => Outcome::Imported,
                }))
            }
            Self::Lanes(lanes, memory) => {
                let mut put = Put::of(line, record)?;
                let size_bytes = put.operation.len().min(QUEUED_BYTES_MAX as usize) as u32;
                put.permit = block_on(memory.clone().acquire_many_owned(size_bytes)).ok();
                let lane = lanes.get((put.id_hash % lanes.len() as u64) as usize);
                let sent = lane.and_then(|lane| lane.blocking_send(put).ok());
                sent.map(|()| None)
                    .ok_or_else(|| CliError::setup("import a row")("a lane has ended"))
            }
        }
    }
}

/// The reader's warnings, and whether it reached the end of the input.
type Ended = (Vec<String>, Result<(), CliError>);

/// Parses the input on a thread of its own, which an open pipe may block until the exit. Returns
/// the outcomes of the rows that take no lane.
fn start_reader(
    input: Input,
    (options, world): (ReadOptions, Option<World>),
    destination: Destination,
) -> Result<(mpsc::Receiver<Outcome>, oneshot::Receiver<Ended>), CliError> {
    let (report, outcomes) = mpsc::channel(OPERATIONS_MAX);
    let (end, ended) = oneshot::channel();
    let distribute = move |rows: &mut Rows<Box<dyn Read>>| {
        while let Some((line, parsed)) = rows.next()? {
            let outcome = match parsed {
                Ok(record) => destination.accept(line, &record)?,
                Err(reason) => Some(Outcome::Bad { line, reason }),
            };
            if let Some(outcome) = outcome {
                report.blocking_send(outcome).map_err(CliError::setup("report a row"))?;
            }
        }
        Ok(())
    };
    let read = move || {
        let _ = end.send(
            match Rows::open(input.decompressed(), options, world.map(|world| world.geometry)) {
                Ok(mut rows) => {
                    let result = distribute(&mut rows);
                    (rows.warnings(), result)
                }
                Err(error) => (Vec::new(), Err(error.into())),
            },
        );
    };
    thread::Builder::new().spawn(read).map_err(CliError::setup("read the input"))?;
    Ok((outcomes, ended))
}

#[derive(Default)]
struct Tally {
    imported: u64,
    expired: u64,
    late: u64,
    bad: u64,
    first_bad: BTreeSet<(u64, u64, String)>,
}

impl Tally {
    fn add(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Imported => self.imported += 1,
            Outcome::Late => self.late += 1,
            Outcome::Expired => self.expired += 1,
            Outcome::Bad { line, reason } => {
                self.bad += 1;
                // The count tells apart equal faults on one line, as in minified JSON.
                let reason = one_line(&truncate(&reason, REASON_CHARS_MAX));
                self.first_bad.insert((line, self.bad, reason));
                if self.first_bad.len() > BAD_ROWS_SHOWN_MAX {
                    self.first_bad.pop_last();
                }
            }
        }
    }

    /// Prints the bad rows and the counts.
    fn conclude(self, verb: &str, result: Result<(), CliError>) -> Result<(), CliError> {
        for (line, _, reason) in &self.first_bad {
            print_status(&format!("line {line}: {reason}"));
        }
        let hidden = self.bad - self.first_bad.len() as u64;
        if hidden > 0 {
            print_status(&format!("and {}", pluralize(hidden, "more bad row")));
        }
        if self.late > 0 {
            print_status(
                "warning: a late row is older than its object's position, and has changed nothing",
            );
        }
        let mut counts = format!("{} {verb}", pluralize(self.imported, "row"));
        for (count, what) in [(self.expired, "expired"), (self.late, "late"), (self.bad, "bad")] {
            if count > 0 {
                counts.push_str(&format!(", {count} {what}"));
            }
        }
        if result.is_err() {
            print_status(&format!("stopped: {counts}; the input can be imported again"));
            return result;
        }
        let written = output::write(format!("{counts}\n").as_bytes());
        if self.bad > 0 { Err(FileError::BadRows(self.bad).into()) } else { written }
    }
}
