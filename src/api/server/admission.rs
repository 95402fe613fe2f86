//! Admission control: one permit per request, limited in count and in bytes. Over a limit, requests
//! are rejected at once.
//!
//! Mailboxes are unbounded, so this is what bounds the node's memory: nothing enters without a
//! permit, and the permit is held until the response is sent.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr},
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak,
        atomic::{
            AtomicBool, AtomicU64,
            Ordering::{Relaxed, SeqCst},
        },
    },
};

use tokio::sync::Notify;

use crate::error::{ApiError, ErrorCode};

/// A client's share never falls below these amounts, however little is free.
const GUARANTEED_REQUESTS: u64 = 16;
const GUARANTEED_BYTES: u64 = 8 << 20;

/// Limits on the requests in flight. Uses counters rather than a semaphore, because nothing waits
/// for a permit and a release must not take a lock.
#[derive(Debug)]
pub struct Admission {
    requests: AtomicU64,
    bytes: AtomicU64,
    sessions: AtomicU64,
    requests_max: u64,
    bytes_max: u64,
    refused: AtomicU64,
    closed: AtomicBool,
    /// The reason for closing, once closed.
    reason: OnceLock<Arc<str>>,
    empty: Notify,
    clients: Mutex<BTreeMap<IpAddr, Weak<ClientShare>>>, // invariant: at most one for each open connection or forwarded request
}

/// The requests in flight from one client address, over all its connections.
///
/// A client may hold as much as is still free, so a single client gets half and a newcomer always
/// finds capacity (Choudhury and Hahne, "Dynamic queue length thresholds", 1998).
#[derive(Debug)]
pub struct ClientShare {
    admission: Arc<Admission>,
    address: IpAddr,
    requests: AtomicU64,
    bytes: AtomicU64,
    sessions: AtomicU64,
}

/// Admission of one request or session. Released on drop.
#[derive(Debug)]
pub struct Permit {
    client: Arc<ClientShare>,
    bytes: AtomicU64,
    is_session: bool,
}

impl Admission {
    /// Admits at most `requests_max` requests that hold at most `bytes_max` bytes together.
    pub fn new(requests_max: usize, bytes_max: u64) -> Self {
        Self {
            requests: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            sessions: AtomicU64::new(0),
            requests_max: requests_max as u64,
            bytes_max,
            refused: AtomicU64::new(0),
            closed: AtomicBool::new(false),
            reason: OnceLock::new(),
            empty: Notify::new(),
            clients: Mutex::default(),
        }
    }

    /// Returns the share of the client at `address`, creating it if needed.
    pub fn client(self: &Arc<Self>, address: IpAddr) -> Arc<ClientShare> {
        let address = client_address(address);
        let mut clients = self.clients();
        if let Some(client) = clients.get(&address).and_then(Weak::upgrade) {
            return client;
        }
        let (admission, (requests, bytes, sessions)) = (Arc::clone(self), Default::default());
        let client = Arc::new(ClientShare { admission, address, requests, bytes, sessions });
        clients.insert(address, Arc::downgrade(&client));
        client
    }

    fn clients(&self) -> MutexGuard<'_, BTreeMap<IpAddr, Weak<ClientShare>>> {
        self.clients.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn bytes_exhausted_error(&self) -> ApiError {
        self.refuse(format!(
            "the requests in flight hold as many bytes as limits.requestBytes ({}) allows",
            self.bytes_max
        ))
    }

    fn refuse(&self, detail: String) -> ApiError {
        self.refused.fetch_add(1, Relaxed);
        ApiError::new(ErrorCode::ResourceExhausted, detail)
    }

    /// Stops admitting requests. The first reason given is the one reported.
    pub fn close(&self, reason: &str) {
        let _ = self.reason.set(reason.into());
        self.closed.store(true, SeqCst);
    }

    /// Waits until no request is in flight. Call [`close`](Self::close) first.
    pub async fn drained(&self) {
        loop {
            let empty = self.empty.notified();
            if self.in_flight() == 0 {
                return;
            }
            empty.await;
        }
    }

    pub fn in_flight(&self) -> u64 {
        self.requests.load(SeqCst)
    }

    pub fn refused(&self) -> u64 {
        self.refused.load(Relaxed)
    }
}

/// Returns the key that identifies a client: its IPv4 address, or its IPv6 /64, which one household
/// or machine owns entirely.
pub(crate) fn client_address(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(ip) => IpAddr::V6(Ipv6Addr::from_bits(ip.to_bits() & (u128::MAX << 64))),
        ip => ip,
    }
}

impl ClientShare {
    /// Admits a request or rejects it at once.
    ///
    /// # Errors
    /// [`ErrorCode::ResourceExhausted`] with a retry hint; [`ErrorCode::Unavailable`] once closed.
    pub fn admit(self: &Arc<Self>) -> Result<Permit, ApiError> {
        let admission = &self.admission;
        // Count before checking `closed`, so that a close that this request misses waits for it.
        let Some(requests) = try_reserve(&admission.requests, 1, admission.requests_max) else {
            return Err(admission.refuse(format!(
                "the node has {} requests in flight, as many as limits.requests allows",
                admission.requests_max
            )));
        };
        let own = self.requests.fetch_add(1, Relaxed);
        let permit = Permit::new(self, false);
        let free = admission.requests_max - requests;
        if own >= GUARANTEED_REQUESTS && own >= free {
            return Err(self.over_share_error(&format!("{own} requests"), "limits.requests"));
        }
        let bytes = admission.bytes.load(Relaxed);
        if bytes >= admission.bytes_max {
            return Err(admission.bytes_exhausted_error());
        }
        self.check_bytes(0, bytes)?;
        if admission.closed.load(SeqCst) {
            let reason =
                admission.reason.get().map_or("the node accepts no requests", |why| &**why);
            return Err(ApiError::new(ErrorCode::Unavailable, reason));
        }
        Ok(permit)
    }

    /// Admits a session, which is no request in flight. As with requests, a client may hold as many
    /// as are still free: at most `connections_max`, and all clients together twice that.
    ///
    /// # Errors
    /// [`ErrorCode::ResourceExhausted`] with a retry hint.
    pub(super) fn admit_session(
        self: &Arc<Self>,
        connections_max: usize,
    ) -> Result<Permit, ApiError> {
        let all = self.admission.sessions.fetch_add(1, Relaxed);
        let own = self.sessions.fetch_add(1, Relaxed);
        let permit = Permit::new(self, true);
        if own >= (2 * connections_max as u64).saturating_sub(all) {
            return Err(self.over_share_error(&format!("{own} streams"), "limits.connections"));
        }
        Ok(permit)
    }

    /// Checks this client's byte share, given `all` bytes in flight. A client whose bytes all
    /// belong to one request, `request_bytes`, always passes.
    fn check_bytes(&self, request_bytes: u64, all: u64) -> Result<(), ApiError> {
        let own = self.bytes.load(Relaxed);
        let free = self.admission.bytes_max.saturating_sub(all);
        if own <= GUARANTEED_BYTES || own <= free || own <= request_bytes {
            return Ok(());
        }
        Err(self.over_share_error(&format!("{own} bytes in its requests"), "limits.requestBytes"))
    }

    fn over_share_error(&self, what: &str, limit: &str) -> ApiError {
        self.admission.refuse(format!(
            "{} has {what} in flight: no client may have more than is left for others ({limit})",
            self.address
        ))
    }
}

impl Drop for ClientShare {
    fn drop(&mut self) {
        let mut clients = self.admission.clients();
        // A new share may already have replaced this one.
        if clients.get(&self.address).is_some_and(|client| client.strong_count() == 0) {
            clients.remove(&self.address);
        }
    }
}

impl Permit {
    fn new(client: &Arc<ClientShare>, is_session: bool) -> Self {
        Self { client: Arc::clone(client), bytes: AtomicU64::new(0), is_session }
    }

    pub(super) fn client(&self) -> &Arc<ClientShare> {
        &self.client
    }

    /// Reserves more bytes for the request.
    ///
    /// # Errors
    /// [`ErrorCode::ResourceExhausted`] if the total or the client's share would be exceeded.
    pub fn grow(&self, bytes: u64) -> Result<(), ApiError> {
        let admission = &self.client.admission;
        let Some(before) = try_reserve(&admission.bytes, bytes, admission.bytes_max) else {
            return Err(admission.bytes_exhausted_error());
        };
        self.client.bytes.fetch_add(bytes, Relaxed);
        // The bytes are released with the permit, even if the check fails.
        let own = self.bytes.fetch_add(bytes, Relaxed) + bytes;
        self.client.check_bytes(own, before + bytes)
    }

    /// Accounts for bytes that the response already holds. New requests are rejected while the
    /// total is over the limit.
    pub fn hold(&self, bytes: u64) {
        self.client.admission.bytes.fetch_add(bytes, Relaxed);
        self.client.bytes.fetch_add(bytes, Relaxed);
        self.bytes.fetch_add(bytes, Relaxed);
    }

    /// Returns bytes that were [held](Self::hold), before the permit is dropped.
    pub fn release(&self, bytes: u64) {
        self.client.admission.bytes.fetch_sub(bytes, Relaxed);
        self.client.bytes.fetch_sub(bytes, Relaxed);
        self.bytes.fetch_sub(bytes, Relaxed);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let (client, bytes) = (&self.client, *self.bytes.get_mut());
        let admission = &client.admission;
        client.bytes.fetch_sub(bytes, Relaxed);
        admission.bytes.fetch_sub(bytes, Relaxed);
        if self.is_session {
            client.sessions.fetch_sub(1, Relaxed);
            admission.sessions.fetch_sub(1, Relaxed);
            return;
        }
        client.requests.fetch_sub(1, Relaxed);
        let before = admission.requests.fetch_sub(1, SeqCst);
        if before == 1 && admission.closed.load(SeqCst) {
            admission.empty.notify_waiters();
        }
    }
}

/// Adds `more` to `counter` unless that would exceed `max`. Returns the previous value.
fn try_reserve(counter: &AtomicU64, more: u64, max: u64) -> Option<u64> {
    let add_within_max = |now: u64| now.checked_add(more).filter(|&then| then <= max);
    counter.try_update(SeqCst, Relaxed, add_within_max).ok()
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn client(admission: &Arc<Admission>, host: u8) -> Arc<ClientShare> {
        admission.client(Ipv4Addr::new(10, 0, 0, host).into())
    }

    #[test]
    fn request_over_limit_is_refused_until_permit_released() {
        let admission = Arc::new(Admission::new(2, 1_000));
        let client = client(&admission, 1);
        let (first, second) = (client.admit().unwrap(), client.admit().unwrap());
        let refused = client.admit().unwrap_err();
        assert_eq!(refused.code, ErrorCode::ResourceExhausted);
        assert!(refused.retry_after.is_some() && refused.detail.contains('2'), "{refused}");
        first.grow(900).unwrap();
        second.grow(100).unwrap();
        assert!(second.grow(1).is_err());
        drop(first);
        second.grow(900).unwrap();
        assert_eq!((admission.in_flight(), admission.refused()), (1, 2));
    }

    #[test]
    fn one_client_gets_half_of_free_requests() {
        let admission = Arc::new(Admission::new(300, 1_000));
        let admit_all = |host| {
            let client = client(&admission, host);
            std::iter::from_fn(|| client.admit().ok()).collect::<Vec<_>>()
        };
        let first = admit_all(1);
        assert_eq!(first.len(), 150);
        let refused = client(&admission, 1).admit().unwrap_err();
        assert!(refused.detail.starts_with("10.0.0.1 has 150 requests"), "{refused}");
        let others = [admit_all(2), admit_all(3)].map(|permits| permits.len());
        assert_eq!(others, [75, 38], "a newcomer always finds capacity");
        drop(first);
        assert_eq!(admit_all(1).len(), 150);
        assert!(admission.clients().is_empty(), "departed clients are removed");
    }

    #[test]
    fn client_byte_share_is_capped_except_for_single_request() {
        const MIB: u64 = 1 << 20;
        let admission = Arc::new(Admission::new(100, 64 * MIB));
        let (greedy, other) = (client(&admission, 1), client(&admission, 2));
        let large = greedy.admit().unwrap();
        large.grow(60 * MIB).unwrap();
        assert!(greedy.admit().is_err());
        other.admit().unwrap().grow(4 * MIB).unwrap();
        drop(large);
        let bodies: Vec<_> = (0..9).map(|_| greedy.admit().unwrap()).collect();
        let taken = bodies.iter().filter(|body| body.grow(4 * MIB).is_ok()).count();
        assert_eq!(taken, 8);
        other.admit().unwrap().grow(4 * MIB).unwrap();
    }

    #[test]
    fn sessions_are_shared_fairly_and_are_no_requests() {
        let admission = Arc::new(Admission::new(1, 1_000));
        let open_all = |host| {
            let client = client(&admission, host);
            std::iter::from_fn(|| client.admit_session(8).ok()).collect::<Vec<_>>()
        };
        let (first, second) = (open_all(1), open_all(2));
        assert_eq!((first.len(), second.len(), admission.in_flight()), (8, 4, 0));
        let refused = client(&admission, 1).admit_session(8).unwrap_err();
        assert!(refused.detail.starts_with("10.0.0.1 has 8 streams"), "{refused}");
        first[0].grow(1_000).unwrap();
        assert!(client(&admission, 3).admit().is_err(), "their buffers count");
        drop((first, second));
        assert!(client(&admission, 3).admit().is_ok());
        assert_eq!(open_all(1).len(), 8);
    }

    #[test]
    fn ipv6_clients_are_grouped_by_64_bit_prefix() {
        let of = |text: &str| client_address(text.parse().unwrap()).to_string();
        assert_eq!(of("2001:db8:1:2:3:4:5:6"), "2001:db8:1:2::");
        assert_eq!((of("::ffff:10.0.0.1"), of("10.0.0.1")), ("10.0.0.1".into(), "10.0.0.1".into()));
    }
}
