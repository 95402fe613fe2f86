//! The plan of a load run: target, operations and duration. Value types and validation only; no IO.

use std::time::Duration;

use clap::{Args, Command, FromArgMatches as _, ValueEnum};
use serde::Serialize;

use super::{
    BenchError,
    mix::{Mix, OpKind},
    plan_error::PlanError,
    target::{BenchTarget, RestBase, StorageAddress},
};
use crate::Credentials;
use nomad_config::UnitError;

const MAX_VALUE_BYTES: usize = 64 * 1024 * 1024;
const MAX_KEYS: u64 = 1_000_000_000;
const MAX_CONCURRENCY: usize = 10_000;
const MAX_RATE: f64 = 10_000_000.0;
const MAX_PREFIX_BYTES: usize = 512;
const HOUR: Duration = Duration::from_secs(3600);

/// The mode of each request; the node's default if absent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// One replica, lowest latency.
    Fast,
    /// A quorum of the replicas.
    Safe,
    /// All replicas at once for get; writes have no such mode and use safe.
    Parallel,
}

impl Mode {
    /// The mode's name on the wire for one operation.
    pub(super) fn for_operation(self, kind: OpKind) -> &'static str {
        match (self, kind) {
            (Mode::Fast, _) => "fast",
            (Mode::Parallel, OpKind::Get | OpKind::Nearby | OpKind::Within) => "parallel",
            (Mode::Safe | Mode::Parallel, _) => "safe",
        }
    }
}

/// The parameters of a load run, also used as flags. [`BenchPlan::new`] gives the defaults of
/// `nomad bench`.
#[derive(Debug, Clone, Args)]
pub struct BenchPlan {
    /// The node under load.
    // The flags that set it depend on the protocol: see `BenchArgs::plan`.
    #[arg(skip = BenchTarget::Grpc { storage: StorageAddress(RestBase::at("")) })]
    pub target: BenchTarget,
    /// What the connections trust and present.
    #[arg(skip)]
    pub credentials: Credentials,
    /// Weights of get, put, update, delete, move, nearby and within.
    #[arg(long, default_value = "get=90,put=10", value_name = "OP=WEIGHT,..")]
    pub mix: Mix,
    /// Size of the node's world, used for the positions of moves and spatial queries.
    #[arg(long, default_value = "10x10", value_parser = world_sides, value_name = "WIDTHxHEIGHT")]
    pub world: (f64, f64),
    /// The least x and y of these positions; on Earth, with --world in degrees.
    #[arg(long, default_value = "0,0", value_parser = origin, value_name = "X,Y", allow_hyphen_values = true)]
    pub origin: (f64, f64),
    /// Size of each written value: bytes, or with a unit KiB, MiB or GiB.
    #[arg(long = "value-size", default_value = "100B", value_parser = value_size, value_name = "SIZE")]
    pub value_size_bytes: usize,
    /// Number of keys that get and update choose from.
    #[arg(long = "keys", default_value_t = 10_000, value_name = "KEYS")]
    pub key_count: u64,
    /// Write all keys before measuring. Otherwise they must exist from an earlier run with the same
    /// --key-prefix.
    #[arg(long)]
    pub preload: bool,
    /// Maximum number of requests in flight.
    #[arg(long, default_value_t = 64)]
    pub concurrency: usize,
    /// Number of connections [default: 1 for grpc, the concurrency for rest].
    #[arg(long)]
    pub connections: Option<usize>,
    /// How long to measure, such as 10s or 2m.
    #[arg(long, default_value = "10s", value_parser = humantime::parse_duration)]
    pub duration: Duration,
    /// How long to load before measuring.
    #[arg(long, default_value = "2s", value_parser = humantime::parse_duration)]
    pub warmup: Duration,
    /// Total requests per second (open loop) [default: unlimited, closed loop].
    #[arg(long)]
    pub rate: Option<f64>,
    /// Time after which a request without a response counts as an error.
    #[arg(long, default_value = "10s", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
    /// Request mode [default: the node's setting]. With parallel, writes use safe.
    #[arg(long, value_enum)]
    pub mode: Option<Mode>,
    /// Prefix of all keys.
    #[arg(long, default_value = "bench")]
    pub key_prefix: String,
    /// Random seed for keys, values and the order of operations.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
}

fn world_sides(text: &str) -> Result<(f64, f64), String> {
    let side =
        |text: &str| text.trim().parse::<f64>().ok().filter(|side| *side > 0.0 && *side <= 1e9);
    let sides = text.split_once('x').and_then(|(width, height)| side(width).zip(side(height)));
    sides.ok_or_else(|| "it is not WIDTHxHEIGHT, such as 10x10".to_owned())
}

fn origin(text: &str) -> Result<(f64, f64), String> {
    let number = |text: &str| text.trim().parse::<f64>().ok().filter(|it| it.abs() <= 1e9);
    let point = text.split_once(',').and_then(|(x, y)| number(x).zip(number(y)));
    point.ok_or_else(|| "it is not X,Y, such as -180,-90".to_owned())
}

fn value_size(text: &str) -> Result<usize, UnitError> {
    nomad_config::parse_size(text).map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX))
}

impl BenchPlan {
    /// The default load for `target`.
    pub fn new(target: BenchTarget) -> BenchPlan {
        let flags = BenchPlan::augment_args(Command::new("bench")).get_matches_from(["bench"]);
        let defaults = BenchPlan::from_arg_matches(&flags).expect("each flag has a default");
        BenchPlan { target, ..defaults }
    }

    /// The number of connections that the plan opens.
    pub fn connection_count(&self) -> usize {
        self.connections.unwrap_or(match self.target {
            BenchTarget::Rest { .. } => self.concurrency,
            BenchTarget::Grpc { .. } => 1,
        })
    }

    /// The lifetime of a token that is signed for this run, with a day for filling the key space.
    pub(super) fn token_lifetime(&self) -> Duration {
        self.warmup + self.duration + 24 * HOUR
    }

    /// Checks the plan as a whole.
    ///
    /// # Errors
    ///
    /// [`BenchError::InvalidPlan`] with every problem, not only the first.
    pub fn validate(&self) -> Result<(), BenchError> {
        let mut problems: Vec<PlanError> = self.mix.problem().into_iter().collect();
        problems.extend(self.number_problems());
        problems.extend(self.span_problems());
        if let Some(rate) = self.rate.filter(|rate| !(*rate > 0.0 && *rate <= MAX_RATE)) {
            problems.push(PlanError::Rate(rate));
        }
        let prefix = &self.key_prefix;
        if prefix.is_empty()
            || prefix.len() > MAX_PREFIX_BYTES
            || prefix.chars().any(char::is_control)
        {
            problems.push(PlanError::KeyPrefix(prefix.clone()));
        }
        if problems.is_empty() { Ok(()) } else { Err(BenchError::InvalidPlan(problems)) }
    }

    fn number_problems(&self) -> Vec<PlanError> {
        let mut problems = Vec::new();
        let mut check = |name, value: u64, max: u64| {
            if value < 1 || value > max {
                problems.push(PlanError::OutOfRange { name, value, min: 1, max });
            }
        };
        check("keys", self.key_count, MAX_KEYS);
        check("concurrency", self.concurrency as u64, MAX_CONCURRENCY as u64);
        let (connections, concurrency) = (self.connection_count(), self.concurrency);
        match self.target {
            BenchTarget::Grpc { .. } => {
                check("connections", connections as u64, concurrency as u64)
            }
            BenchTarget::Rest { .. } if connections != concurrency => {
                problems.push(PlanError::RestConnections { connections, concurrency });
            }
            BenchTarget::Rest { .. } => {}
        }
        if self.value_size_bytes > MAX_VALUE_BYTES {
            let (size_bytes, size_bytes_max) = (self.value_size_bytes, MAX_VALUE_BYTES);
            problems.push(PlanError::ValueTooLarge { size_bytes, size_bytes_max });
        }
        problems
    }

    fn span_problems(&self) -> Vec<PlanError> {
        let millisecond = Duration::from_millis(1);
        let limits = [
            ("duration", self.duration, millisecond, 7 * 24 * HOUR),
            ("warmup", self.warmup, Duration::ZERO, HOUR),
            ("timeout", self.timeout, millisecond, HOUR),
        ];
        limits
            .into_iter()
            .filter(|(_, value, min, max)| value < min || value > max)
            .map(|(name, value, min, max)| PlanError::SpanOutOfRange { name, value, min, max })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::target::BenchApi;

    fn grpc_plan() -> BenchPlan {
        BenchPlan::new(BenchTarget::Grpc { storage: "127.0.0.1:6735".parse().unwrap() })
    }

    fn rest_plan() -> BenchPlan {
        let base = "http://127.0.0.1:8080".parse().unwrap();
        BenchPlan::new(BenchTarget::Rest { base, api: BenchApi::Objects })
    }

    fn problems(plan: &BenchPlan) -> Vec<PlanError> {
        match plan.validate() {
            Err(BenchError::InvalidPlan(problems)) => problems,
            other => panic!("expected problems, got {other:?}"),
        }
    }

    #[test]
    fn default_plans_are_valid() {
        grpc_plan().validate().unwrap();
        rest_plan().validate().unwrap();
        assert_eq!(grpc_plan().connection_count(), 1);
        assert_eq!(rest_plan().connection_count(), 64);
    }

    #[test]
    fn all_plan_errors_are_reported_together() {
        let plan = BenchPlan {
            key_count: 0,
            concurrency: 0,
            connections: Some(0),
            value_size_bytes: MAX_VALUE_BYTES + 1,
            duration: Duration::ZERO,
            warmup: 2 * HOUR,
            timeout: Duration::ZERO,
            rate: Some(f64::NAN),
            key_prefix: "a\nb".to_owned(),
            mix: Mix::NONE,
            ..grpc_plan()
        };
        assert_eq!(problems(&plan).len(), 10, "{:?}", problems(&plan));
    }

    #[test]
    fn rest_connections_must_equal_concurrency() {
        let plan = BenchPlan { connections: Some(4), ..rest_plan() };
        let expected = PlanError::RestConnections { connections: 4, concurrency: 64 };
        assert_eq!(problems(&plan), [expected]);
        BenchPlan { connections: Some(4), ..grpc_plan() }.validate().unwrap();
    }

    #[test]
    fn parallel_mode_uses_safe_for_writes() {
        assert_eq!(Mode::Parallel.for_operation(OpKind::Get), "parallel");
        assert_eq!(Mode::Parallel.for_operation(OpKind::Put), "safe");
        assert_eq!(Mode::Fast.for_operation(OpKind::Get), "fast");
    }
}
