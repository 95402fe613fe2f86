//! Open streams, which last only as long as their credentials.
//!
//! A stream whose client does not read is not polled, so the guard's task checks all leases.

use std::{
    collections::HashMap,
    sync::{Arc, OnceLock, Weak},
};

use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use super::{
    audit::Reason,
    caller::{Caller, Identity},
};
use crate::error::{ApiError, ErrorCode};

/// Maximum streams on one node of a subject that has a rate limit. It may have as many pipelines.
pub const STREAMS_MAX: usize = 16;

/// Maximum watches on all those streams together.
pub const WATCHES_MAX: usize = 512;

/// The kind of the streams that have watches.
const STREAMS: &str = "streams";

/// The leases by subject and kind of stream. Those of closed streams remain until the next check.
#[derive(Default)]
pub struct Leases(Mutex<HashMap<LeaseKey, Vec<Weak<Lease>>>>);

type LeaseKey = (String, &'static str);

impl Leases {
    /// Ends the leases whose credentials are no longer valid.
    pub fn check(&self) {
        let mut open = Vec::new();
        self.0.lock().retain(|_, leases| {
            leases.retain(Lease::is_open);
            open.extend(leases.iter().filter_map(Weak::upgrade));
            !leases.is_empty()
        });
        for lease in open {
            // A failure ends the lease, and its stream reports it.
            let _ = lease.check();
        }
    }
}

#[cfg(test)]
impl super::Guard {
    pub(crate) fn lease_count(&self) -> usize {
        self.leases.0.lock().values().flatten().filter(|lease| Lease::is_open(lease)).count()
    }
}

/// The right of a stream to stay open.
pub struct Lease {
    /// Replaced by a renewal.
    caller: Mutex<Caller>,
    reason: OnceLock<ApiError>,
    ended: CancellationToken,
    on_end: Box<dyn Fn() + Send + Sync>,
    /// The number of the stream's watches.
    watches: Box<dyn Fn() -> usize + Send + Sync>,
}

impl Caller {
    /// Registers a stream; `None` if the caller has no credential. `on_end` runs if that expires or
    /// is revoked. `watches` counts the stream's watches.
    ///
    /// # Errors
    /// The subject has too many streams.
    pub fn open_lease(
        &self,
        on_end: impl Fn() + Send + Sync + 'static,
        watches: impl Fn() -> usize + Send + Sync + 'static,
    ) -> Result<Option<Arc<Lease>>, ApiError> {
        self.open_lease_among(STREAMS, Box::new(on_end), Box::new(watches))
    }

    /// The same for a pipeline. Clients open these unasked, so they do not count against watches.
    pub fn open_pipeline_lease(&self) -> Result<Option<Arc<Lease>>, ApiError> {
        self.open_lease_among("pipelines", Box::new(|| {}), Box::new(|| 0))
    }

    fn open_lease_among(
        &self,
        kind: &'static str,
        on_end: Box<dyn Fn() + Send + Sync>,
        watches: Box<dyn Fn() -> usize + Send + Sync>,
    ) -> Result<Option<Arc<Lease>>, ApiError> {
        let Some(access) = self.access() else { return Ok(None) };
        let mut all = self.guard.leases.0.lock();
        let own = all.entry((access.subject().to_owned(), kind)).or_default();
        if self.is_limited() {
            own.retain(Lease::is_open);
            if own.len() >= STREAMS_MAX {
                let what = format!("{STREAMS_MAX} {kind} on this node");
                return Err(self.refuse_over_limit(&what));
            }
        }
        let lease = Arc::new(Lease {
            caller: Mutex::new(self.clone()),
            reason: OnceLock::new(),
            ended: CancellationToken::new(),
            on_end,
            watches,
        });
        own.push(Arc::downgrade(&lease));
        Ok(Some(lease))
    }

    /// Checks that the subject may start another watch.
    pub fn check_watch_count(&self) -> Result<(), ApiError> {
        let Some(access) = self.access().filter(|_| self.is_limited()) else { return Ok(()) };
        let own = self.guard.leases.0.lock().get(&(access.subject().to_owned(), STREAMS)).cloned();
        let leases = own.iter().flatten().filter_map(Weak::upgrade);
        if leases.map(|lease| (lease.watches)()).sum::<usize>() >= WATCHES_MAX {
            return Err(self.refuse_over_limit(&format!("{WATCHES_MAX} watches on this node")));
        }
        Ok(())
    }

    fn is_limited(&self) -> bool {
        self.access().is_some_and(|access| self.guard.rates.rate(access).is_some())
    }

    fn refuse_over_limit(&self, what: &str) -> ApiError {
        let detail = format!(
            "the subject {:?} has {what}, which is the limit; close one, or grant it rate:unlimited",
            self.labels().1
        );
        self.refuse(Reason::StreamLimit, ApiError::new(ErrorCode::ResourceExhausted, detail))
    }
}

impl Lease {
    fn is_open(lease: &Weak<Self>) -> bool {
        lease.upgrade().is_some_and(|lease| lease.reason().is_none())
    }

    /// Returns why the lease has ended, if it has.
    pub fn reason(&self) -> Option<&ApiError> {
        self.reason.get()
    }

    /// Completes when the lease ends.
    pub fn cancelled(&self) -> WaitForCancellationFutureOwned {
        self.ended.clone().cancelled_owned()
    }

    /// Waits until the lease ends, and returns why. Without a lease, it waits for ever.
    pub async fn ended(lease: Option<&Self>) -> ApiError {
        if let Some(lease) = lease {
            lease.ended.cancelled().await;
            if let Some(reason) = lease.reason() {
                return reason.clone();
            }
        }
        std::future::pending().await
    }

    /// Returns the caller if its credential is still valid, and otherwise ends the lease.
    pub fn check(&self) -> Result<Caller, ApiError> {
        if let Some(reason) = self.reason() {
            return Err(reason.clone());
        }
        // Locked throughout, so that a credential that a renewal has replaced cannot end the lease.
        let caller = self.caller.lock();
        caller.check_credential().inspect_err(|error| {
            if self.reason.set(error.clone()).is_ok() {
                self.ended.cancel();
                (self.on_end)();
            }
        })?;
        Ok(caller.clone())
    }

    /// Admits one request on the stream.
    pub fn admit(&self) -> Result<Caller, ApiError> {
        let caller = self.check()?;
        caller.count_request()?;
        Ok(caller)
    }

    /// Replaces the credential with a token of the same subject.
    ///
    /// # Errors
    /// The token is refused, and the previous credential stays.
    pub async fn renew(&self, token: &str, has_watches: bool) -> Result<(), ApiError> {
        let current = self.check()?;
        let identity = Identity::Client(current.verify_token(token).await?);
        let renewed = Caller { identity, ..current.clone() };
        renewed.check_credential()?;
        let Some((old, new)) = current.access().zip(renewed.access()) else { return Ok(()) };
        let problem = if old.subject() != new.subject() {
            format!("is for the subject {:?}, not {:?}; open", new.subject(), old.subject())
        } else if has_watches && !new.covers(old) {
            "may read less than the stream's watches; cancel them first, or open".to_owned()
        } else {
            *self.caller.lock() = renewed;
            return Ok(());
        };
        let detail = format!("the new token {problem} another stream");
        Err(current.refuse(Reason::Permission, ApiError::new(ErrorCode::PermissionDenied, detail)))
    }
}
