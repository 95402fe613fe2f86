//! Runtime changes of the log filter.
//!
//! The filter is process-wide. It is unavailable if an embedding program has installed its own
//! subscriber.

use std::sync::OnceLock;

use parking_lot::Mutex;
use tracing::{Subscriber, info};
use tracing_subscriber::{layer::Filter, registry::LookupSpan, reload};

use super::{TelemetryError, log_filter};
use nomad_config::Syntax;

/// Set when nomad installs its subscriber.
static SWITCH: OnceLock<LevelSwitch> = OnceLock::new();

/// The reason why the log level cannot be read or changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LogLevelError {
    /// The text is not a valid log filter.
    #[error("the level {0:?} is invalid; write {allowed}", allowed = Syntax::LogFilter.allowed())]
    Unknown(String),
    /// The process's subscriber is not nomad's.
    #[error("the program that embeds this node manages the log; set the level there")]
    Foreign,
}

/// Reloads the active log filter.
pub(super) struct LevelSwitch {
    /// The current filter, in the syntax of `log.level`.
    level: Mutex<String>,
    change: Box<dyn Fn(&str) -> bool + Send + Sync>,
}

impl LevelSwitch {
    /// Returns the filter for `level` and its switch.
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

    /// Makes this the process-wide switch.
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

/// Returns the current log filter, in the syntax of `log.level`.
///
/// # Errors
/// The process's subscriber is not nomad's.
pub fn log_level() -> Result<String, LogLevelError> {
    let switch = SWITCH.get().ok_or(LogLevelError::Foreign)?;
    Ok(switch.level.lock().clone())
}

/// Sets the log filter until it is set again or the process exits.
///
/// # Errors
/// The filter is invalid, or the process's subscriber is not nomad's. Nothing changes in that case.
pub fn set_log_level(level: &str) -> Result<(), LogLevelError> {
    SWITCH.get().ok_or(LogLevelError::Foreign)?.set(level)
}
