//! The authorized sender of a request.

use std::{net::IpAddr, sync::Arc};

use super::{Guard, audit::Reason};
use crate::error::{ApiError, ErrorCode};
use nomad_core::access::Access;
use nomad_security::token::Credential;

/// Who a caller is.
#[derive(Clone)]
pub enum Identity {
    /// A client without a credential, in permissive mode. It has full access.
    Anonymous,
    Client(Arc<Credential>),
    /// A node on the peer listener, by the name in its certificate. It has full access.
    Node(Arc<str>),
}

#[derive(Clone)]
pub struct Caller {
    pub(super) guard: Arc<Guard>,
    pub(super) identity: Identity,
    pub(super) address: IpAddr,
    /// The call's name in the table.
    pub(super) call: &'static str,
    /// Whether the call leaves an audit line.
    pub(super) is_audited: bool,
}

impl Caller {
    pub fn credential(&self) -> Option<&Arc<Credential>> {
        match &self.identity {
            Identity::Client(credential) => Some(credential),
            Identity::Anonymous | Identity::Node(_) => None,
        }
    }

    /// Returns its grants; `None` if it has full access.
    pub fn access(&self) -> Option<&Arc<Access>> {
        self.credential().map(|credential| credential.access())
    }

    pub fn is_audited(&self) -> bool {
        self.is_audited
    }

    pub(crate) fn omit_audit(&mut self) {
        self.is_audited = false;
    }

    /// Returns the kind of its credential, and its subject.
    pub(super) fn labels(&self) -> (&'static str, &str) {
        match &self.identity {
            Identity::Anonymous => ("none", ""),
            Identity::Client(credential) => (credential.kind(), credential.access().subject()),
            Identity::Node(name) => ("node", name),
        }
    }

    /// Admits another request on a stream: checks the credential again, and counts one operation.
    pub fn readmit(&self) -> Result<(), ApiError> {
        self.check_credential()?;
        self.count_request()
    }

    /// Checks that the credential has not expired and is not revoked.
    pub(super) fn check_credential(&self) -> Result<(), ApiError> {
        let Some(credential) = self.credential() else { return Ok(()) };
        let checked = self.guard.verifier.check(credential, self.guard.clock().wall());
        checked.map_err(|error| self.refuse_token(&error))
    }

    pub(super) fn count_request(&self) -> Result<(), ApiError> {
        let Some(access) = self.access() else { return Ok(()) };
        let taken = self.guard.rates.take_one(access, self.guard.clock().monotonic());
        taken.map_err(|error| self.refuse(Reason::RateLimit, error))
    }

    /// Counts a request that has `count` items. Its admission has counted the first.
    pub fn count_items(&self, count: usize) -> Result<(), ApiError> {
        let Some(access) = self.access().filter(|_| count > 1) else { return Ok(()) };
        let taken = self.guard.rates.take_more(access, count - 1, self.guard.clock().monotonic());
        taken.map_err(|error| self.refuse(Reason::RateLimit, error))
    }

    /// Records the first of `errors` with which the service has denied an operation.
    pub fn record_denial<'a>(&self, errors: impl IntoIterator<Item = &'a ApiError>) {
        if let Some(error) = errors.into_iter().find(|it| it.code == ErrorCode::PermissionDenied) {
            self.refuse(Reason::Permission, error.clone());
        }
    }
}
