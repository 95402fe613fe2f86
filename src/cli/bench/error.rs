//! Errors that abort a load run. Errors of single requests are counted in the report instead.

use std::io;

use super::{client::error_chain, plan_error::PlanError};
use crate::{
    CredentialError,
    client::connector::{handshake_hint, tls_problem},
};

/// A load run failed to start or to finish.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    /// The plan is inconsistent or out of range; nothing was sent.
    #[error("this load cannot run: {}", join(.0))]
    InvalidPlan(Vec<PlanError>),
    /// No address was given and no running node was found.
    #[error("no target: {0}")]
    NoTarget(String),
    /// The target did not accept the first connections.
    #[error("cannot connect to {address}: {reason}; check that the node runs and serves there")]
    Connect {
        /// Host and port.
        address: String,
        reason: String,
    },
    /// The TLS handshake with the target failed.
    #[error("no secure connection to {address}: {reason}")]
    Tls {
        /// Host and port.
        address: String,
        reason: String,
    },
    /// The credentials cannot be used with the target.
    #[error(transparent)]
    Credentials(#[from] CredentialError),
    /// A key of the key space could not be written.
    #[error("filling the key space stopped at key {key:?}: {code}: {detail}")]
    Preload {
        /// The first key that failed.
        key: String,
        /// The error code, as it would appear in a report.
        code: String,
        detail: String,
    },
    /// A worker ended without a result: a bug in the load generator.
    #[error("a load worker died: {0}")]
    WorkerDied(String),
    /// The report could not be written.
    #[error("cannot write the report: {0}")]
    Output(#[from] io::Error),
}

impl BenchError {
    /// Returns the error for a first connection that has failed.
    pub(super) fn connect(address: &str, error: &(dyn std::error::Error + 'static)) -> Self {
        let address = address.to_owned();
        match tls_problem(error) {
            Some(reason) => Self::Tls { address, reason },
            None => Self::Connect { address, reason: error_chain(error) + &handshake_hint(error) },
        }
    }

    /// The process exit code: 2 for an invalid plan or credentials, 4 if no node is reachable, else
    /// 1.
    pub fn exit_code(&self) -> u8 {
        match self {
            BenchError::InvalidPlan(_) | BenchError::Credentials(_) => 2,
            BenchError::NoTarget(_) | BenchError::Connect { .. } => 4,
            _ => 1,
        }
    }
}

fn join(problems: &[PlanError]) -> String {
    problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}
