//! What is logged, changed while the process runs.
//!
//! There is one log in a process, and so one level. A program that embeds a node and keeps a log of its own has none here.

use std::sync::OnceLock;

use parking_lot::Mutex;
use tracing::{Subscriber, info};
use tracing_subscriber::{layer::Filter, registry::LookupSpan, reload};

use super::{TelemetryError, log_filter};
use nomad_config::Syntax;

/// Set once the log of this process is.
static SWITCH: OnceLock<LevelSwitch> = OnceLock::new();

/// Why the level of the log is not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LogLevelError {
    /// The text is no level.
    #[error("the level {0:?} is none; write {allowed}", allowed = Syntax::LogFilter.allowed())]
    Unknown(String),
    /// The log is not nomad's.
    #[error("the program that this node is a part of keeps the log; set the level there")]
    Foreign,
}

/// Changes a filter that is in force.
pub(super) struct LevelSwitch {
    /// What is logged, as `log.level` says it.
    level: Mutex<String>,
    change: Box<dyn Fn(&str) -> bool + Send + Sync>,
}

impl LevelSwitch {
    /// Makes the filter of a level, and what changes it.
    pub(super) fn new<S>(level: &str) -> Result<(impl Filter<S> + use<S>, Self), TelemetryError>
    where
        S: Subscriber + for<'a> LookupSpan<'a>,
    {
        let (filter, handle) = reload::Layer::new(log_filter::<S>(level)?);
        let change = move |level: &str| {
            log_filter::<S>(level).is_ok_and(|wanted| handle.reload(wanted).is_ok())
        };
        Ok((filter, Self { level: Mutex::new(level.to_owned()), change: Box::new(change) }))
    }

    /// From here on it is this process's.
    pub(super) fn install(self) {
        let _ = SWITCH.set(self);
    }

    pub(super) fn set(&self, level: &str) -> Result<(), LogLevelError> {
        let mut current = self.level.lock();
        if !Syntax::LogFilter.matches(level) || !(self.change)(level) {
            return Err(LogLevelError::Unknown(level.to_owned()));
        }
        let from = std::mem::replace(&mut *current, level.to_owned());
        if from != level {
            info!(from, to = level, "the log level has changed");
        }
        Ok(())
    }
}

/// Returns what is logged, as `log.level` says it.
///
/// # Errors
/// When the log of this process is not nomad's.
pub fn log_level() -> Result<String, LogLevelError> {
    let switch = SWITCH.get().ok_or(LogLevelError::Foreign)?;
    Ok(switch.level.lock().clone())
}

/// Changes what is logged, until it is changed again or the process ends.
///
/// # Errors
/// When the level is none, or the log of this process is not nomad's. Nothing changes then.
pub fn set_log_level(level: &str) -> Result<(), LogLevelError> {
    SWITCH.get().ok_or(LogLevelError::Foreign)?.set(level)
}
