//! Tests of the load loops against a timer-based fake server, in virtual time.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;
use crate::bench::{
    client::{OpFailure, OpReply},
    mix::Mix,
    report::OpenLoopReport,
    target::BenchTarget,
    workload::BenchOperation,
};

const MILLI: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// Responds after `delay`, but not between `stall.0` and `stall.1` after its start.
#[derive(Clone)]
struct TimerServer {
    begin: Instant,
    delay: Duration,
    stall: Option<(Duration, Duration)>,
    is_gone: bool,
    calls: Arc<AtomicUsize>,
}

impl TimerServer {
    fn new(delay: Duration) -> TimerServer {
        let calls = Arc::new(AtomicUsize::new(0));
        TimerServer { begin: clock::now(), delay, stall: None, is_gone: false, calls }
    }

    fn call_count(&self) -> usize {
        self.calls.load(Ordering::Relaxed)
    }
}

impl Client for TimerServer {
    async fn call(&mut self, _: &BenchOperation) -> Result<OpReply, OpFailure> {
        self.calls.fetch_add(1, Ordering::Relaxed);
        if self.is_gone {
            return Err(OpFailure::connection("gone"));
        }
        if let Some((from, to)) = self.stall {
            let elapsed = clock::now() - self.begin;
            if elapsed >= from && elapsed < to {
                tokio::time::sleep(to - elapsed).await;
            }
        }
        tokio::time::sleep(self.delay).await;
        Ok(OpReply { value_bytes: 100 })
    }
}

fn plan(concurrency: usize, rate: Option<f64>) -> BenchPlan {
    let target = BenchTarget::Grpc { storage: "127.0.0.1:1".parse().unwrap() };
    let (warmup, duration) = (2 * SECOND, 10 * SECOND);
    BenchPlan { concurrency, rate, warmup, duration, mix: Mix::GETS, ..BenchPlan::new(target) }
}

/// A pacer that has released everything already: the workers then wait for each intended start on the virtual clock.
fn release_all(
    timetable: Timetable,
    begin: Instant,
    permits: Arc<Semaphore>,
    more: usize,
) -> Pacer {
    permits.add_permits(timetable.total as usize);
    let nothing_left = Timetable { total: 0, ..timetable };
    Pacer::start(nothing_left, begin, permits, more)
}

async fn measured(
    plan: BenchPlan,
    server: &TimerServer,
    stop: impl Future<Output = ()>,
) -> BenchReport {
    let clients = vec![server.clone(); plan.concurrency];
    let crew = WorkerPool::new(plan, clients);
    let window = Arc::new(Window::new(clock::now(), &crew.plan));
    measure(crew, window, pin!(stop), |_| {}, release_all).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn closed_loop_counts_only_measured_window() {
    let server = TimerServer::new(10 * MILLI);
    let report = measured(plan(4, None), &server, pending()).await;
    // Four workers, 100 requests per second each, ten of twelve seconds.
    assert_eq!((report.overall.count, report.overall.throughput), (4000, 400.0));
    assert_eq!(server.call_count(), 4800);
    assert!((report.overall.latency_us.p50 - 10_000.0).abs() < 20.0);
    assert_eq!(report.overall.value_bytes_received, 400_000);
    assert_eq!(report.overall.service_us, None);
}

#[tokio::test(start_paused = true)]
async fn open_loop_charges_stall_to_delayed_requests() {
    let mut server = TimerServer::new(MILLI);
    server.stall = Some((5 * SECOND, 6 * SECOND));
    let closed = measured(plan(2, None), &server, pending()).await;
    // The closed loop sent only two requests into the stall, so its p99 hides it.
    assert!(closed.overall.latency_us.p99 < 2000.0, "{:?}", closed.overall.latency_us);

    server.begin = clock::now();
    let open = measured(plan(2, Some(100.0)), &server, pending()).await;
    assert_eq!(open.open_loop, Some(OpenLoopReport { scheduled: 1000, unsent: 0 }));
    assert_eq!(open.overall.count, 1000);
    // A tenth of the requests were due during the stall, and waited half of it on average.
    assert!(open.overall.latency_us.p99 > 850_000.0, "{:?}", open.overall.latency_us);
    let mean_us = open.overall.latency_us.mean;
    assert!((45_000.0..60_000.0).contains(&mean_us), "mean {mean_us}");
    let service = open.overall.service_us.unwrap();
    assert!(service.p99 < 2000.0 && service.max > 990_000.0, "{service:?}");
}

#[tokio::test(start_paused = true)]
async fn open_loop_over_capacity_reports_unsent_requests() {
    let server = TimerServer::new(20 * MILLI);
    // One worker can send 50 of the 100 requests per second. The warm-up backlog is dropped.
    let report = measured(plan(1, Some(100.0)), &server, pending()).await;
    let open = report.open_loop.unwrap();
    assert_eq!(open.scheduled, 1000);
    assert!((498..=502).contains(&open.unsent), "{open:?}");
    assert!((report.overall.throughput - 50.0).abs() < 1.0, "{}", report.overall.throughput);
    // The last request that was sent had waited for half of the window.
    let longest_us = report.overall.latency_us.max;
    assert!((longest_us - 5_000_000.0).abs() < 50_000.0, "{longest_us}");
}

#[tokio::test(start_paused = true)]
async fn worker_backs_off_when_server_is_down() {
    let mut server = TimerServer::new(MILLI);
    server.is_gone = true;
    let report = measured(plan(3, None), &server, pending()).await;
    assert_eq!(server.call_count(), 3 * 120);
    assert_eq!((report.overall.count, report.overall.errors), (0, 300));
    assert_eq!(report.errors["CONNECTION"], 300);
    assert_eq!(report.error_examples["CONNECTION"], "gone");
}

#[tokio::test(start_paused = true)]
async fn request_timeout_is_counted_and_run_ends() {
    let mut server = TimerServer::new(MILLI);
    server.stall = Some((11 * SECOND, 1000 * SECOND));
    let begin = clock::now();
    let plan = BenchPlan { timeout: 3 * SECOND, ..plan(2, None) };
    let report = measured(plan, &server, pending()).await;
    assert_eq!(report.errors["TIMEOUT"], 2);
    assert!(clock::now() - begin <= 15 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn stopped_run_reports_measured_time() {
    for rate in [None, Some(100.0)] {
        let server = TimerServer::new(10 * MILLI);
        let stop = tokio::time::sleep(5 * SECOND);
        let report = measured(plan(1, rate), &server, stop).await;
        assert_eq!(report.measured_ms, 3000);
        assert!((report.overall.throughput - 100.0).abs() < 1.0, "{}", report.overall.throughput);
        assert!((299..=301).contains(&report.overall.count), "{}", report.overall.count);
    }
}

#[tokio::test(start_paused = true)]
async fn fill_writes_every_key_once() {
    let server = TimerServer::new(MILLI);
    let plan = BenchPlan { key_count: 1000, ..plan(7, None) };
    let mut samples = Vec::new();
    fill(plan, vec![server.clone(); 7], |progress| samples.push(progress)).await.unwrap();
    assert_eq!(server.call_count(), 1000);
    assert!(samples.iter().all(|sample| sample.phase == BenchPhase::Fill));
}

#[tokio::test(start_paused = true)]
async fn fill_error_names_failed_key() {
    let mut server = TimerServer::new(MILLI);
    server.is_gone = true;
    let error = fill(plan(1, None), vec![server], |_| {}).await.unwrap_err();
    let expected = "filling the key space stopped at key \"bench:k000000000\": CONNECTION: gone";
    assert_eq!(error.to_string(), expected);
}

#[tokio::test(start_paused = true)]
async fn progress_is_reported_each_second_with_phase() {
    let server = TimerServer::new(10 * MILLI);
    let crew = WorkerPool::new(plan(1, None), vec![server]);
    let window = Arc::new(Window::new(clock::now(), &crew.plan));
    let mut samples = Vec::new();
    let record = |progress: Progress| samples.push((progress.phase, progress.per_second.round()));
    measure(crew, window, pin!(pending()), record, release_all).await.unwrap();
    let warm = samples.iter().filter(|(phase, _)| *phase == BenchPhase::Warmup).count();
    assert!((1..=2).contains(&warm) && (10..=12).contains(&samples.len()), "{samples:?}");
    assert!(
        samples.iter().all(|(_, per_second)| (98.0..=101.0).contains(per_second)),
        "{samples:?}"
    );
}
