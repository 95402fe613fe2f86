//! `nomad import`: runs the reader and the lanes, and shows their progress.

use std::{
    cell::RefCell,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::future::try_join_all;
use tokio::{runtime::Builder, sync::mpsc, time::timeout};

use super::{
    Format,
    args::{ImportArgs, ReadOptions},
    bar::Bar,
    batch::{BATCHES_MAX, Batches, OPERATIONS_MAX},
    distributor::{Distributor, Ended, Lanes},
    input::Input,
    lane,
    tally::{Outcome, Tally},
    tracks::history::Histories,
};
use crate::{
    client::ApiClient, commands::find_client, error::CliError, network::world::WorldJson,
    output::format::print_status, runtime,
};

/// How often the progress of sorting is examined.
const SORTING_POLL: Duration = Duration::from_millis(100);

pub(crate) fn import(args: ImportArgs) -> Result<(), CliError> {
    let args = &args;
    let input = Input::open(args.file.as_deref())?;
    let client = match find_client(&args.connection) {
        Err(CliError::NoNode { .. } | CliError::NoNodeIn { .. })
            if args.dry_run && args.connection.data_dir.is_none() =>
        {
            print_status(
                "warning: no node runs here, so positions are not checked against its world",
            );
            None
        }
        client => Some(client?),
    };
    runtime(Builder::new_current_thread())?.block_on(run(client.as_ref(), args, input))
}

/// The counts so far, and their display. The rows of tracks are all read before the first is written.
struct Progress {
    tally: Tally,
    reading: Bar,
    writing: Bar,
    size_bytes: Option<u64>,
    read_bytes: Arc<AtomicU64>,
    sorted_rows: Arc<AtomicU64>,
}

impl Progress {
    fn read_fraction(&self) -> Option<f64> {
        self.size_bytes.map(|size| self.read_bytes.load(Relaxed) as f64 / size as f64)
    }

    fn show_reading(&mut self) {
        let added = self.sorted_rows.load(Relaxed) as usize - self.reading.count();
        if added > 0 {
            self.reading.add(added, self.read_fraction());
        }
    }

    fn add(&mut self, outcomes: Vec<Outcome>) {
        let count = outcomes
            .iter()
            .filter(|it| !matches!(it, Outcome::Bad { .. } | Outcome::Expired))
            .count();
        outcomes.into_iter().for_each(|outcome| self.tally.add(outcome));
        let written_part = match self.sorted_rows.load(Relaxed) {
            0 => 1.0,
            sorted => (self.writing.count() + count) as f64 / sorted as f64,
        };
        self.writing.add(count, self.read_fraction().map(|read| read * written_part));
    }
}

async fn run(client: Option<&ApiClient>, args: &ImportArgs, input: Input) -> Result<(), CliError> {
    let (lanes, queues): (Vec<_>, Vec<_>) =
        (0..BATCHES_MAX).map(|_| mpsc::channel(OPERATIONS_MAX)).unzip();
    let world = match client {
        Some(client) => Some(WorldJson::fetch(client).await?.to_world()),
        None => None,
    };
    let client = client.filter(|_| !args.dry_run);
    let verb = if args.dry_run { "checked" } else { "imported" };
    let sorted_rows = Arc::<AtomicU64>::default();
    let progress = RefCell::new(Progress {
        tally: Tally::default(),
        reading: Bar::of_rows("read"),
        writing: Bar::of_rows(verb),
        size_bytes: input.size_bytes,
        read_bytes: input.read_bytes.clone(),
        sorted_rows: sorted_rows.clone(),
    });
    let distributor = Distributor {
        lanes: client.map(|_| Lanes::new(lanes)),
        world,
        target: args.target,
        sorted_rows,
    };
    // The formats of tracks are recognized by their content.
    let format = args.read.format.or_else(|| Some(Format::of_name(args.file.as_ref()?)?.into()));
    let (mut outcomes, ended) =
        distributor.start(input, ReadOptions { format, ..args.read.clone() })?;

    let histories = client.map(Histories::new);
    let report = |outcomes| progress.borrow_mut().add(outcomes);
    let write = async {
        let Some((client, histories)) = client.zip(histories.as_ref()) else { return Ok(()) };
        let batches = Batches::new(client, "import the rows");
        let lanes = queues.into_iter().map(|queue| async {
            match args.target.history_only {
                true => lane::run_history(histories, args.target.replace, queue, &report).await,
                false => lane::run(&batches, histories, args.mode, queue, &report).await,
            }
        });
        try_join_all(lanes).await.map(drop)
    };
    let read = async {
        let mut received = Vec::new();
        while timeout(SORTING_POLL, outcomes.recv_many(&mut received, OPERATIONS_MAX)).await
            != Ok(0)
        {
            progress.borrow_mut().show_reading();
            if !received.is_empty() {
                report(std::mem::take(&mut received));
            }
        }
        ended.await.map_err(CliError::setup("read the input"))
    };
    let Ended { mut warnings, skipped, result } =
        tokio::try_join!(write, read).map_or_else(Ended::failed, |((), ended)| ended);
    let Progress { mut tally, reading, writing, .. } = progress.into_inner();
    tally.skipped = skipped;
    drop([reading, writing]);
    warnings.extend(histories.iter().flat_map(Histories::warnings));
    warnings.iter().for_each(|warning| print_status(&format!("warning: {warning}")));
    if let Some(histories) = histories.filter(|_| args.target.replace) {
        print_status(&histories.replaced_text());
    }
    tally.conclude(verb, result)
}
