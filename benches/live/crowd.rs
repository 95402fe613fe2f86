//! Open-loop load of players. Each has a connection on which it moves at a fixed rate and receives
//! the moves of the players near it.

use std::{
    f64::consts::TAU,
    sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use anyhow::{Result, bail, ensure};
use futures::future::try_join_all;
use hdrhistogram::Histogram;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use tokio::{
    task::JoinSet,
    time::{MissedTickBehavior, interval_at, sleep},
};

use super::{FIELD, MOVE_HZ, Point, report::Sample, socket::Socket, start_position};
use crate::{
    peers::{START_TIMEOUT, now},
    support::processor::Meter,
};

/// The length of a player's step. With 1,000 players, a tenth of the view radius per second.
const STEP: f64 = 0.009;
/// The largest change of a player's heading per step, in radians.
const TURN_MAX: f64 = 0.3;

/// The origin of the times in moves.
static EPOCH: LazyLock<Instant> = LazyLock::new(now);

/// A player's protocol.
pub trait Player: Send + 'static {
    fn socket(&mut self) -> &mut Socket;

    /// Appends a move to the socket's output.
    fn queue_move(&mut self, to: Point, sent_us: u64);

    /// Consumes the socket's input, and passes on the time of each move of a player nearby.
    fn receive(&mut self, on_move: impl FnMut(u64)) -> Result<()>;
}

struct Tally {
    /// The time from each move to each event about it.
    latencies_us: Histogram<u64>,
    moves: u64,
    /// The number of players that have received a move.
    ready: usize,
}

/// Players who move until this is dropped.
pub struct Crowd {
    tasks: JoinSet<Result<()>>,
    tally: Arc<Mutex<Tally>>,
    /// The server processes.
    pids: Vec<u32>,
}

impl Crowd {
    /// Starts the players, evenly spread in phase, and waits until each has received a move.
    pub async fn start<P: Player>(players: Vec<P>, pids: Vec<u32>) -> Result<Self> {
        let latencies_us = Histogram::new_with_bounds(1, 600_000_000, 3)?;
        let tally = Arc::new(Mutex::new(Tally { latencies_us, moves: 0, ready: 0 }));
        let mut crowd = Self { tasks: JoinSet::new(), tally, pids };
        let (begin, count) = (now(), players.len());
        for (number, player) in (0..).zip(players) {
            let phase = Duration::from_secs_f64(number as f64 / count as f64 / MOVE_HZ);
            crowd.tasks.spawn(play(player, number, begin + phase, Arc::clone(&crowd.tally)));
        }
        loop {
            crowd.run_for(Duration::from_millis(100)).await?;
            let ready = lock(&crowd.tally).ready;
            if ready == count {
                return Ok(crowd);
            }
            ensure!(begin.elapsed() < START_TIMEOUT, "only {ready} players have received a move");
        }
    }

    /// Lets the players go on. Fails as soon as one of them does.
    pub async fn run_for(&mut self, duration: Duration) -> Result<()> {
        tokio::select! {
            () = sleep(duration) => Ok(()),
            Some(ended) = self.tasks.join_next() => {
                ended??;
                bail!("a player has ended")
            }
        }
    }

    pub async fn measure(&mut self, duration: Duration) -> Result<Sample> {
        let (meter, begin) = (Meter::begin(self.pids.clone())?, now());
        let moves_before = lock(&self.tally).moves;
        lock(&self.tally).latencies_us.reset();
        self.run_for(duration).await?;
        let (tally, seconds) = (lock(&self.tally), begin.elapsed().as_secs_f64());
        let ms = |quantile| tally.latencies_us.value_at_quantile(quantile) as f64 / 1e3;
        ensure!(!tally.latencies_us.is_empty(), "no event has arrived in {duration:?}");
        Ok(Sample {
            moves_per_second: (tally.moves - moves_before) as f64 / seconds,
            events_per_second: tally.latencies_us.len() as f64 / seconds,
            p50_ms: ms(0.5),
            p99_ms: ms(0.99),
            ..Sample::of_cpu(meter, seconds)?
        })
    }
}

/// Measures the CPU time of the servers while the players only receive.
pub async fn measure_at_rest<P: Player>(
    players: Vec<P>,
    pids: Vec<u32>,
    warm_up: Duration,
    duration: Duration,
) -> Result<Sample> {
    let receiving = try_join_all(players.into_iter().map(receive));
    let measuring = async {
        sleep(warm_up).await;
        let (meter, begin) = (Meter::begin(pids)?, now());
        sleep(duration).await;
        Sample::of_cpu(meter, begin.elapsed().as_secs_f64())
    };
    tokio::select! {
        sample = measuring => sample,
        ended = receiving => ended.and_then(|_| bail!("there are no players")),
    }
}

async fn receive(mut player: impl Player) -> Result<()> {
    loop {
        player.socket().flush().await?;
        player.socket().read().await?;
        player.receive(|_| ())?;
    }
}

fn lock(tally: &Mutex<Tally>) -> MutexGuard<'_, Tally> {
    tally.lock().unwrap_or_else(PoisonError::into_inner)
}

fn now_us() -> u64 {
    EPOCH.elapsed().as_micros() as u64
}

async fn play(
    mut player: impl Player,
    number: u64,
    first_move: Instant,
    tally: Arc<Mutex<Tally>>,
) -> Result<()> {
    let mut ticks = interval_at(first_move.into(), Duration::from_secs_f64(1.0 / MOVE_HZ));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let (mut walk, mut is_ready) = (Walk::new(number), false);
    loop {
        player.socket().flush().await?;
        tokio::select! {
            biased;
            _ = ticks.tick() => {
                player.queue_move(walk.step(), now_us());
                lock(&tally).moves += 1;
            }
            read = player.socket().read() => {
                read?;
                let (received_us, mut tally) = (now_us(), lock(&tally));
                player.receive(|sent_us| {
                    tally.latencies_us.saturating_record(received_us.saturating_sub(sent_us));
                    tally.ready += usize::from(!std::mem::replace(&mut is_ready, true));
                })?;
            }
        }
    }
}

/// A random walk that turns around at the border. It is the same in every system.
struct Walk {
    at: Point,
    heading: f64,
    rng: SmallRng,
}

impl Walk {
    fn new(number: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(!number);
        Self { at: start_position(number), heading: rng.random_range(0.0..TAU), rng }
    }

    fn step(&mut self) -> Point {
        self.heading += self.rng.random_range(-TURN_MAX..TURN_MAX);
        let (dy, dx) = self.heading.sin_cos();
        let to = (self.at.0 + STEP * dx, self.at.1 + STEP * dy);
        self.at = (to.0.clamp(0.0, FIELD), to.1.clamp(0.0, FIELD));
        if self.at != to {
            self.heading += TAU / 2.0;
        }
        self.at
    }
}
