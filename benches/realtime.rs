//! `cargo bench --bench realtime`: live moves and watches, next to Redis with its geo commands and
//! channels. `benches/peers/install.sh` installs Redis. benches/methods.md explains the rows.

mod live;
#[allow(dead_code, reason = "each bench uses its own part")]
mod peers;
#[allow(dead_code, reason = "each bench uses its own part")]
mod positions;
#[allow(dead_code, reason = "each bench uses its own part")]
mod support;

use std::{path::Path, process::ExitCode, time::Duration};

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use live::{
    bystanders::{IdleWatches, StalledWatchers},
    crowd::{Crowd, measure_at_rest},
    flood::{BATCH_SIZE, Flood, Protocol},
    node_player::NodePlayer,
    redis_player::RedisPlayer,
    report::{Case, Report, Sample},
    start_position,
    stream::Transport,
    view_radius,
};
use peers::{Programs, START_TIMEOUT, nodes::Nodes, subdir};
use positions::{fill::fill, redis::RedisGeo};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use support::{
    args::{RowArgs, record_failure},
    resident::resident,
    server::{self, Server},
};
use tokio::time::{sleep, timeout};

/// The default of `spatial.persistEvery`, so that a measurement has one persist of every object.
const DURATION: Duration = Duration::from_secs(5);
/// How long players run before a measurement, after any change of the load. In this time, the
/// events of a stalled watcher also exceed what a node buffers for it.
const WARM_UP: Duration = Duration::from_secs(2);
/// The pause after live moves, in which a node persists the objects that have come to rest.
const COOLDOWN: Duration = Duration::from_secs(2);

/// The rows, and the measurements that each needs.
const ROWS: [(&str, &[Case]); 6] = [
    ("moves", &[Case::NodeStream, Case::RedisPipeline, Case::RedisBatches]),
    ("players", &[Case::GroupPlayers, Case::RedisPlayers]),
    (
        "held",
        &[Case::GroupPlayers, Case::GroupPlayersHeld, Case::GroupResting, Case::GroupRestingHeld],
    ),
    ("idle-stream", &[Case::NodeStream, Case::NodeStreamIdle]),
    ("idle-group", &[Case::GroupPlayers, Case::GroupPlayersIdle]),
    ("stalled", &[Case::GroupPlayers, Case::GroupPlayersStalled]),
];

/// Prints the speed table of live moves and watches.
#[derive(Debug, Clone, Parser)]
#[command(name = "realtime")]
struct Flags {
    #[command(flatten)]
    common: RowArgs,
    /// Number of players. The report shows the value used.
    #[arg(long, value_parser = clap::value_parser!(u64).range(50..=10_000))]
    players: Option<u64>,
    /// How players and watchers connect to a node.
    #[arg(long, value_enum, default_value_t)]
    transport: Transport,
}

fn main() -> ExitCode {
    let flags = Flags::parse();
    if !flags.common.should_run() {
        return ExitCode::SUCCESS;
    }
    // All clients share one thread, which leaves the most to the servers.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    support::run_on(runtime.context("cannot start a tokio runtime"), bench(flags))
}

async fn bench(Flags { common, players, transport }: Flags) -> Result<()> {
    let rows = ROWS.iter().filter(|(name, _)| common.only.matches(name));
    let cases: Vec<_> = rows.flat_map(|(_, cases)| *cases).copied().collect();
    ensure!(!cases.is_empty(), common.only.no_match());
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;
    let duration = common.duration(DURATION);
    let report = Report {
        rounds: common.rounds(3),
        duration_ms: duration.as_millis(),
        cores: std::thread::available_parallelism().map_or(0, usize::from),
        transport,
        objects: common.objects(10_000, 1_000).max(1).next_multiple_of(BATCH_SIZE as u64),
        players: players.unwrap_or(if common.quick { 100 } else { 1_000 }),
        idle_watches: if common.quick { 1_500 } else { 20_000 },
        stalled_watchers: if common.quick { 6 } else { 100 },
        ..Report::default()
    };
    let mut bench = Bench { programs: Programs::in_dir(&common.peers), cases, duration, report };
    let dir = common.make_dir()?;
    if bench.cases.contains(&Case::NodeStream)
        && let Err(error) = bench.measure_streams(&subdir(dir.path(), "stream")?).await
    {
        record_failure(&mut bench.report.failures, "one stream", &error);
    }
    if bench.cases.contains(&Case::GroupPlayers)
        && let Err(error) = bench.measure_players(&subdir(dir.path(), "players")?).await
    {
        record_failure(&mut bench.report.failures, "players", &error);
    }
    bench.report.judge();
    common.print(&bench.report, Report::text, &bench.report.failures)
}

struct Bench {
    programs: Programs,
    /// The cases that are wanted and have not failed.
    cases: Vec<Case>,
    duration: Duration,
    report: Report,
}

impl Bench {
    /// Returns the wanted ones of `cases`, reversed in every other round.
    fn turn(&self, round: u32, cases: &[Case]) -> Vec<Case> {
        let mut turn: Vec<_> = cases.iter().copied().filter(|it| self.cases.contains(it)).collect();
        if round % 2 == 1 {
            turn.reverse();
        }
        turn
    }

    /// The longest time for one measurement, with its preparation.
    fn limit(&self) -> Duration {
        2 * (START_TIMEOUT + self.duration)
    }

    fn record(&mut self, case: Case, result: Result<Sample>) {
        match result {
            Ok(sample) => {
                eprintln!("{}: {sample:.2?}", case.label());
                self.report.samples.entry(case).or_default().push(sample);
            }
            Err(error) => {
                record_failure(&mut self.report.failures, case.label(), &error);
                self.cases.retain(|wanted| *wanted != case);
            }
        }
    }

    /// Measures the moves on one connection to a standalone node and to Redis.
    async fn measure_streams(&mut self, dir: &Path) -> Result<()> {
        use Case::{NodeStream, NodeStreamIdle, RedisBatches, RedisPipeline};
        let Report { objects, idle_watches, transport, .. } = self.report;
        let redis = RedisGeo::start_empty(&self.programs, dir, &[]).await?;
        let node = Server::start(server::Kind::Node, dir)?;
        fill(node.storage()?, objects, start_position).await?;
        let [stream, pipeline, batches] =
            [Protocol::StreamPositions, Protocol::GeoaddEach, Protocol::GeoaddAll]
                .map(|protocol| Flood::new(protocol, objects));
        let (storage, duration) = (node.storage()?, self.duration);
        let watched = if transport == Transport::Grpc { storage } else { node.rest()? };
        let measure = async |case| match case {
            RedisPipeline => pipeline.measure(redis.address(), redis.pid(), duration).await,
            RedisBatches => batches.measure(redis.address(), redis.pid(), duration).await,
            _ => {
                let count = if case == NodeStreamIdle { idle_watches } else { 0 };
                let idle = IdleWatches::open(&[watched], transport, count).await?;
                let sample = stream.measure(storage, node.pid(), duration).await?;
                idle.close()?;
                sleep(COOLDOWN).await;
                Ok(sample)
            }
        };
        for round in 0..self.report.rounds {
            for case in self.turn(round, &[NodeStream, NodeStreamIdle, RedisPipeline, RedisBatches])
            {
                let result = timeout(self.limit(), measure(case)).await;
                self.record(case, result.context("no result in time").flatten());
            }
        }
        Ok(())
    }

    /// Measures the players in a group of three and in Redis.
    async fn measure_players(&mut self, dir: &Path) -> Result<()> {
        let redis = RedisGeo::start_empty(&self.programs, dir, &[]).await?;
        let group = Nodes::start(3, dir).await?;
        let first = group.nodes.first().context("no node")?;
        fill(&first.storage, self.report.players, start_position).await?;
        group.wait_until_drained().await?;
        for round in 0..self.report.rounds {
            let cases = [
                Case::GroupPlayers,
                Case::GroupPlayersHeld,
                Case::GroupResting,
                Case::GroupRestingHeld,
                Case::RedisPlayers,
            ];
            for case in self.turn(round, &cases) {
                if case == Case::GroupPlayers {
                    self.measure_group(round, &group).await?;
                    sleep(COOLDOWN).await;
                } else if case == Case::RedisPlayers {
                    let result = timeout(self.limit(), self.measure_redis(&redis)).await;
                    self.record(case, result.context("no result in time").flatten());
                } else {
                    let result = timeout(self.limit(), self.measure_holds(case, &group)).await;
                    self.record(case, result.context("no result in time").flatten());
                    sleep(COOLDOWN).await;
                    if case != Case::GroupResting {
                        // The players have expired with their streams.
                        fill(&first.storage, self.report.players, start_position).await?;
                        group.wait_until_drained().await?;
                    }
                }
            }
        }
        Ok(())
    }

    async fn measure_redis(&self, redis: &RedisGeo) -> Result<Sample> {
        let (mut players, radius) = (Vec::new(), view_radius(self.report.players));
        for number in 0..self.report.players {
            players.push(RedisPlayer::connect(redis.address(), number, radius).await?);
        }
        let mut crowd = Crowd::start(players, vec![redis.pid()]).await?;
        crowd.run_for(WARM_UP).await?;
        crowd.measure(self.duration).await
    }

    async fn connect(&self, group: &Nodes) -> Result<Vec<NodePlayer>> {
        let Report { players: count, transport, .. } = self.report;
        let (mut players, radius) = (Vec::new(), view_radius(count));
        for (number, node) in (0..count).zip(group.nodes.iter().cycle()) {
            players.push(
                NodePlayer::connect(transport.address(node), transport, number, radius).await?,
            );
        }
        Ok(players)
    }

    /// By default, it measures for 10 s, in which each hold is renewed once.
    async fn measure_holds(&self, case: Case, group: &Nodes) -> Result<Sample> {
        let mut players = self.connect(group).await?;
        if case != Case::GroupResting {
            players.iter_mut().for_each(NodePlayer::hold);
        }
        if case != Case::GroupPlayersHeld {
            return measure_at_rest(players, group.pids(), 2 * WARM_UP, 2 * self.duration).await;
        }
        let mut crowd = Crowd::start(players, group.pids()).await?;
        crowd.run_for(WARM_UP).await?;
        crowd.measure(2 * self.duration).await
    }

    /// Measures one crowd alone, and beside each kind of bystander.
    async fn measure_group(&mut self, round: u32, group: &Nodes) -> Result<()> {
        let addresses: Vec<_> =
            group.nodes.iter().map(|node| self.report.transport.address(node)).collect();
        let players =
            timeout(self.limit(), self.connect(group)).await.context("the connections")??;
        let mut crowd = Crowd::start(players, group.pids()).await?;
        // Stalled watchers come before any idle watch, whose freed memory they could reuse.
        let cases = [Case::GroupPlayers, Case::GroupPlayersStalled, Case::GroupPlayersIdle];
        for case in self.turn(round, &cases) {
            let measured = self.measure_beside(case, &mut crowd, &addresses, group.pids());
            let result = timeout(self.limit(), measured).await;
            self.record(case, result.context("no result in time").flatten());
        }
        Ok(())
    }

    async fn measure_beside(
        &self,
        case: Case,
        crowd: &mut Crowd,
        addresses: &[&str],
        pids: Vec<u32>,
    ) -> Result<Sample> {
        let Report { idle_watches, stalled_watchers, transport, .. } = self.report;
        let mut measure = async || {
            crowd.run_for(WARM_UP).await?;
            crowd.measure(self.duration).await
        };
        match case {
            Case::GroupPlayersIdle => {
                let idle = IdleWatches::open(addresses, transport, idle_watches).await?;
                let sample = measure().await?;
                idle.close().map(|()| sample)
            }
            Case::GroupPlayersStalled => {
                let mib = || pids.iter().map(|pid| Ok(resident(*pid)?.total)).sum::<Result<f64>>();
                let before = mib()?;
                let stalled = StalledWatchers::open(addresses, transport, stalled_watchers).await?;
                let sample = measure().await?;
                let added_mib = mib()? - before;
                stalled.close().map(|()| Sample { added_mib, ..sample })
            }
            _ => measure().await,
        }
    }
}
