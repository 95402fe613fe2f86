//! Parses an import's input on a thread of its own, which an open pipe may block until the exit, and distributes the rows among
//! the lanes. The rows of tracks are sorted first, on a further thread, where the rows that may turn out to be tracks wait too.

use std::{
    io::Read,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    },
    thread,
    time::Duration,
};

use futures::executor::block_on;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use super::{
    FileError,
    args::{ReadOptions, TargetOptions},
    batch::OPERATIONS_MAX,
    input::Input,
    put::{Put, patch_of},
    record::{self, Record},
    rows::Rows,
    spool::Spool,
    tally::Outcome,
    tracks::sorter::{Sorter, TrackRow},
};
use crate::{bench::clock::now, error::CliError};
use nomad_core::{model::hlc::Skew, world::World};
use nomad_ports::{Clock as _, SystemClock};

/// The total size of the rows that are parsed but not yet written. A larger row is alone.
const QUEUED_BYTES_MAX: u32 = 16 * 1024 * 1024;
/// The same for the rows that wait for the sorter. The lanes may wait for the sorter, so they share no memory with it.
const UNSORTED_BYTES_MAX: u32 = 4 * 1024 * 1024;
/// A pipe that gives fewer rows than this in a period may never end, so the rows so far are sent.
const FEED_ROWS_MAX: u64 = 5_000;
const FEED_PERIOD: Duration = Duration::from_secs(5);

/// The queues of the lanes, with the memory for their rows.
#[derive(Clone)]
pub(super) struct Lanes {
    queues: Vec<mpsc::Sender<Put>>,
    memory: Arc<Semaphore>,
    unsorted_memory: Arc<Semaphore>,
}

pub(super) struct Distributor {
    /// `None` in a dry run.
    pub lanes: Option<Lanes>,
    pub world: Option<World>,
    pub target: TargetOptions,
    /// The number of rows that have gone to the sorter.
    pub sorted_rows: Arc<AtomicU64>,
}

pub(super) struct Ended {
    pub warnings: Vec<String>,
    /// The number of points that were not usable.
    pub skipped: u64,
    /// Whether the reader has reached the end of the input.
    pub result: Result<(), CliError>,
}

enum HeldRow {
    Move(Box<TrackRow>),
    Object(Put),
}

enum SorterInput {
    Row {
        row: HeldRow,
        _permit: Option<OwnedSemaphorePermit>,
    },
    /// Send the rows. Without this, they are dropped.
    End,
}

/// The rows that wait for the end of the input.
#[derive(Default)]
struct HeldRows {
    moves: Sorter,
    objects: Spool,
}

impl HeldRows {
    fn add(&mut self, row: HeldRow) -> Result<(), FileError> {
        let added = match row {
            HeldRow::Move(row) => self.moves.add(*row),
            HeldRow::Object(put) => self.objects.add(&put),
        };
        added.map_err(FileError::Spool)
    }
}

impl Lanes {
    pub fn new(queues: Vec<mpsc::Sender<Put>>) -> Self {
        let [memory, unsorted_memory] = [QUEUED_BYTES_MAX, UNSORTED_BYTES_MAX]
            .map(|bytes| Arc::new(Semaphore::new(bytes as usize)));
        Self { queues, memory, unsorted_memory }
    }

    /// Blocks while the row's lane is full.
    fn send(&self, mut put: Put) -> Result<(), CliError> {
        let size_bytes = put.size_bytes().min(QUEUED_BYTES_MAX as usize) as u32;
        put.permit = block_on(self.memory.clone().acquire_many_owned(size_bytes)).ok();
        let lane = self.queues.get((put.id_hash % self.queues.len() as u64) as usize);
        let sent = lane.and_then(|lane| lane.blocking_send(put).ok());
        sent.ok_or_else(|| CliError::setup("import a row")("a lane has ended"))
    }

    fn send_sorted(&self, held: HeldRows, replaces: bool) -> Result<(), CliError> {
        for put in held.objects.into_rows().map_err(FileError::Spool)? {
            self.send(put.map_err(FileError::Spool)?)?;
        }
        let mut previous = None::<(String, u64)>;
        for row in held.moves.into_sorted().map_err(FileError::Spool)? {
            let row = row.map_err(FileError::Spool)?;
            let previous_time = previous
                .replace((row.id.clone(), row.time))
                .filter(|(id, _)| *id == row.id)
                .map(|(_, time)| time);
            self.send(Put::of_move(row, replaces, previous_time)?)?;
        }
        Ok(())
    }

    /// Sorts and sends the rows of tracks. `may_be_feed` if the input is a pipe whose rows may be sent before its end.
    fn sort(
        &self,
        rows: &Receiver<SorterInput>,
        replaces: bool,
        may_be_feed: bool,
    ) -> Result<(), CliError> {
        let mut held = HeldRows::default();
        let (mut period_start, mut period_rows) = (now(), 0);
        loop {
            match rows.recv_timeout(FEED_PERIOD.saturating_sub(now() - period_start)) {
                Ok(SorterInput::Row { row, .. }) => {
                    period_rows += 1;
                    held.add(row)?;
                }
                Ok(SorterInput::End) => return self.send_sorted(held, replaces),
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
                Err(RecvTimeoutError::Timeout) => {}
            }
            if now() - period_start >= FEED_PERIOD {
                if may_be_feed && period_rows < FEED_ROWS_MAX {
                    self.send_sorted(std::mem::take(&mut held), replaces)?;
                }
                (period_start, period_rows) = (now(), 0);
            }
        }
    }
}

impl Distributor {
    /// Returns the outcomes of the rows that take no lane, and the end.
    pub fn start(
        self,
        input: Input,
        options: ReadOptions,
    ) -> Result<(mpsc::Receiver<Outcome>, oneshot::Receiver<Ended>), CliError> {
        let (report, outcomes) = mpsc::channel(OPERATIONS_MAX);
        let (end, ended) = oneshot::channel();
        let (sorter, rows) = sync_channel(OPERATIONS_MAX);
        let (lanes, replaces) = (self.lanes.clone(), self.target.replace);
        let may_be_feed = input.size_bytes.is_none() && !replaces;
        let sort = move || lanes.map_or(Ok(()), |lanes| lanes.sort(&rows, replaces, may_be_feed));
        let sorting =
            thread::Builder::new().spawn(sort).map_err(CliError::setup("sort the rows"))?;
        let read = move || {
            let read = input.read_with(|from| self.read(from, options, &sorter, &report));
            let Ended { warnings, skipped, result } = read.unwrap_or_else(Ended::failed);
            let is_ambiguous = matches!(result, Err(CliError::File(FileError::Ambiguous(_))));
            // The rows that were not read could lie anywhere in the replaced range.
            if result.is_ok() || !(replaces || is_ambiguous) {
                let _ = sorter.send(SorterInput::End);
            }
            drop(sorter);
            let sorted = sorting
                .join()
                .unwrap_or_else(|_| Err(CliError::setup("sort the rows")("the thread has failed")));
            let _ = end.send(Ended { warnings, skipped, result: sorted.and(result) });
        };
        thread::Builder::new().spawn(read).map_err(CliError::setup("read the input"))?;
        Ok((outcomes, ended))
    }

    fn read(
        &self,
        from: &mut dyn Read,
        options: ReadOptions,
        sorter: &SyncSender<SorterInput>,
        report: &mpsc::Sender<Outcome>,
    ) -> Ended {
        let mut rows = match Rows::open(from, options, self.world.map(|world| world.geometry)) {
            Ok(rows) => rows,
            Err(error) => return Ended::failed(error),
        };
        let mut distribute = || {
            while let Some((line, parsed)) = rows.next()? {
                let outcome = match parsed {
                    Ok(record) => self.accept(line, record, rows.may_be_tracks(), sorter)?,
                    Err(reason) => Some(Outcome::Bad { line, reason }),
                };
                if let Some(outcome) = outcome {
                    report.blocking_send(outcome).map_err(CliError::setup("report a row"))?;
                }
            }
            Ok(())
        };
        let result = distribute();
        Ended { warnings: rows.warnings(), skipped: rows.skipped(), result }
    }

    /// Returns the row's outcome, unless a lane will report it.
    fn accept(
        &self,
        line: u64,
        record: Record,
        may_be_track: bool,
        sorter: &SyncSender<SorterInput>,
    ) -> Result<Option<Outcome>, CliError> {
        let TargetOptions { replace, history_only, merge } = self.target;
        if (replace || history_only) && record.recorded_at.is_none() {
            let flag = if replace { "--replace" } else { "--history-only" };
            let reason = format!(
                "{flag} needs tracks, but line {line} is no point of one; give --object or --recorded-at"
            );
            return Err(FileError::Ambiguous(reason).into());
        }
        if record::has_expired(record.expires) {
            return Ok(Some(Outcome::Expired));
        }
        if let Err(reason) = self.check(&record) {
            return Ok(Some(Outcome::Bad { line, reason }));
        }
        let Some(lanes) = &self.lanes else { return Ok(Some(Outcome::Imported)) };
        let (size_bytes, row) = match TrackRow::of(line, record) {
            Ok(row) => (row.size_bytes(), HeldRow::Move(Box::new(row))),
            Err(record) => {
                let put = match merge.then(|| patch_of(&record)).flatten() {
                    Some(patch) => Put::of_merge(line, &record, patch)?,
                    None => Put::of(line, &record)?,
                };
                if !may_be_track {
                    return lanes.send(put).map(|()| None);
                }
                (put.size_bytes(), HeldRow::Object(put))
            }
        };
        self.sorted_rows.fetch_add(1, Relaxed);
        let size_bytes = size_bytes.min(UNSORTED_BYTES_MAX as usize) as u32;
        let _permit = block_on(lanes.unsorted_memory.clone().acquire_many_owned(size_bytes)).ok();
        let sent = sorter.send(SorterInput::Row { row, _permit });
        sent.map_err(|_| CliError::setup("sort the rows")("the sorter has ended"))?;
        Ok(None)
    }

    /// Finds the faults that no result of a batch would report.
    fn check(&self, record: &Record) -> Result<(), String> {
        let TargetOptions { replace, history_only, merge } = self.target;
        if merge && patch_of(record).is_none() {
            return Err("the row is a shape or a whole value, but --merge needs fields; import it without that flag".to_owned());
        }
        // One position outside the world, or in the future, would make a node refuse a whole request to the history.
        if let Some((world, spot)) = self.world.zip(record.spot.as_ref())
            && (self.lanes.is_none() || replace || history_only)
        {
            world.position(spot.at.x, spot.at.y).map_err(|error| error.to_string())?;
        }
        match record.recorded_at {
            Some(time)
                if history_only && time > Skew::default().after(SystemClock::new().wall(), 1) =>
            {
                Err(format!(
                    "the time is {time}, which is in the future; check the device's clock and --time-zone"
                ))
            }
            _ => Ok(()),
        }
    }
}

impl Ended {
    pub fn failed(error: impl Into<CliError>) -> Self {
        Self { warnings: Vec::new(), skipped: 0, result: Err(error.into()) }
    }
}
