//! Authentication and authorization of requests. An open node has no [`Guard`].
//!
//! Invariants:
//! - A request is authorized before its body is read, by its row in a route table.
//! - Each refusal is counted, and names no object but those of the request.
//! - No token is logged, and none is repeated in an error.

mod audit;
pub(crate) mod bearer;
mod caller;
pub(crate) mod lease;
pub(crate) mod need;
mod rate;
#[cfg(test)]
pub(crate) mod tests;
mod throttle;

use std::{
    net::Ipv4Addr,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use http::HeaderMap;

pub(crate) use self::{audit::REFUSAL_REASONS, caller::Caller};
use self::{
    audit::{Reason, Refusals},
    bearer::Fallback,
    caller::Identity,
    lease::Leases,
    need::Need,
    rate::RateLimiter,
    throttle::Throttle,
};
use crate::{
    error::{ApiError, ErrorCode},
    server::transport::Transport,
};
use nomad_config::{SecurityConfig, SecurityMode};
use nomad_ports::Clock;
use nomad_security::{
    NodeSecurity,
    token::{Credential, TokenError, TokenVerifier},
};
use nomad_service::{NodeService, ServiceError};

/// The interval at which open streams and the provider's key files are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Decides which requests a node with security serves.
pub struct Guard {
    pub(crate) security: Arc<NodeSecurity>,
    pub(crate) service: Arc<NodeService>,
    pub(crate) verifier: Arc<TokenVerifier>,
    is_enforced: bool,
    /// `security.clients.tls`.
    has_client_tls: bool,
    rates: RateLimiter,
    throttle: Throttle,
    leases: Leases,
    pub(crate) refusals: Refusals,
    anonymous_requests: AtomicU64,
}

/// What is known of a request before its body.
pub(crate) struct RequestHead<'a> {
    /// `METHOD path`, or the path of an RPC.
    pub call: &'static str,
    pub need: Need,
    pub headers: &'a HeaderMap,
    pub transport: Option<&'a Transport>,
    pub fallback: Fallback,
    pub is_peer_listener: bool,
    /// The demo checks only the tokens of its game. It ignores other credentials, as an open node does.
    pub is_demo: bool,
}

impl Guard {
    /// Creates the guard, and starts its tasks, which end when it is dropped.
    ///
    /// # Errors
    /// A key file of the provider cannot be used.
    pub fn start(
        security: Arc<NodeSecurity>,
        service: Arc<NodeService>,
        config: &SecurityConfig,
    ) -> Result<Arc<Self>, TokenError> {
        let verifier = TokenVerifier::new(Arc::clone(&security), config, service.revocations())?;
        let guard = Arc::new(Self {
            is_enforced: security.mode() == SecurityMode::Enforced,
            security,
            service,
            verifier: Arc::new(verifier),
            has_client_tls: config.clients.tls,
            rates: RateLimiter::new(config.rate_limit),
            throttle: Throttle::new(),
            leases: Leases::default(),
            refusals: Refusals::default(),
            anonymous_requests: AtomicU64::new(0),
        });
        tokio::spawn(repeat(Arc::downgrade(&guard), |guard| guard.leases.check()));
        if !config.tokens.keys.is_empty() {
            tokio::spawn(repeat(Arc::downgrade(&guard.verifier), TokenVerifier::reload));
        }
        Ok(guard)
    }

    /// Verifies a token, unless the cache has its credential.
    fn credential(&self, token: &str) -> Result<Arc<Credential>, TokenError> {
        self.verifier.cached(token)?.map_or_else(|| self.verifier.verify(token), Ok)
    }

    fn clock(&self) -> &dyn Clock {
        &*self.service.system.clock
    }

    /// Returns the number of requests that were served without the credential that they will need.
    pub(crate) fn anonymous_requests(&self) -> u64 {
        self.anonymous_requests.load(Relaxed)
    }

    /// Authenticates a request, checks its need, and counts it towards its rate limit.
    pub(crate) async fn authorize(
        self: &Arc<Self>,
        head: RequestHead<'_>,
    ) -> Result<Caller, ApiError> {
        let RequestHead { call, need, transport, is_peer_listener, .. } = head;
        let mut caller = Caller {
            guard: Arc::clone(self),
            identity: Identity::Anonymous,
            address: transport.map_or(Ipv4Addr::UNSPECIFIED.into(), |it| it.address),
            call,
            is_audited: need == Need::AdminChange,
        };
        let needs_tls = self.is_enforced && (self.has_client_tls || is_peer_listener);
        if needs_tls && need != Need::Probe && !transport.is_some_and(|it| it.is_tls) {
            let detail = "this node accepts only TLS; use https, and treat a token that was sent \
                          with this request as exposed";
            return Err(caller.deny(Reason::Plaintext, detail));
        }
        if matches!(need, Need::Probe | Need::Public) {
            return Ok(caller);
        }
        if is_peer_listener {
            caller.identity = caller.identify_node(transport)?;
            // In permissive mode, the listener counts the plain links.
            if matches!(caller.identity, Identity::Node(_)) || need == Need::Node {
                return Ok(caller);
            }
        }
        caller.identity = caller.identify_client(&head).await?;
        if let Some(access) = caller.access() {
            if !self.service.has_revocations() && !Box::pin(self.service.await_revocations()).await
            {
                let detail = "the node has just started, and has not yet learned from its group \
                              which credentials are revoked; retry";
                let error = ApiError::new(ErrorCode::Unavailable, detail);
                return Err(caller.refuse(Reason::Starting, error));
            }
            caller.readmit()?;
            need.check(access).map_err(|denied| {
                caller.refuse(Reason::Permission, ServiceError::Denied(denied).into())
            })?;
        }
        Ok(caller)
    }
}

impl Caller {
    fn identify_node(&self, transport: Option<&Transport>) -> Result<Identity, ApiError> {
        // Again, because the certificate may have been revoked since the handshake.
        let chain = transport.and_then(|transport| transport.chain.as_ref());
        let problem = match chain.map(|chain| self.guard.security.verify_node(chain)) {
            Some(Ok(node)) => return Ok(Identity::Node(node.name.into())),
            None if !self.guard.is_enforced => return Ok(Identity::Anonymous),
            None => "there is none".to_owned(),
            Some(Err(error)) => error.to_string(),
        };
        let detail = format!("the peer listener needs a node certificate: {problem}");
        Err(self.refuse(Reason::Invalid, ApiError::new(ErrorCode::Unauthenticated, detail)))
    }

    /// Identifies a client by its token, or else by its certificate.
    async fn identify_client(&self, head: &RequestHead<'_>) -> Result<Identity, ApiError> {
        let guard = &self.guard;
        let mut token = bearer::find(head.headers, head.fallback);
        if head.is_demo {
            token = Ok(token.ok().flatten().filter(|token| guard.credential(token).is_ok()));
        }
        if let Some(token) = token.map_err(|error| self.refuse(Reason::Invalid, error))? {
            return self.verify_token(token).await.map(Identity::Client);
        }
        if let Some(chain) = head.transport.and_then(|transport| transport.chain.as_ref()) {
            let verified = guard.verifier.verify_certificate(chain);
            return verified.map(Identity::Client).map_err(|error| self.refuse_token(&error));
        }
        if guard.is_enforced {
            let detail = "the request has no credential; send `Authorization: Bearer TOKEN` with a \
                          token from `nomad token create`, or a client certificate";
            let error = ApiError::new(ErrorCode::Unauthenticated, detail);
            return Err(self.refuse(Reason::Missing, error));
        }
        guard.anonymous_requests.fetch_add(1, Relaxed);
        Ok(Identity::Anonymous)
    }

    /// Returns the credential of a token that this caller has sent. It may have expired.
    async fn verify_token(&self, token: &str) -> Result<Arc<Credential>, ApiError> {
        let Guard { verifier, throttle, .. } = &*self.guard;
        let verified = match verifier.cached(token).transpose() {
            Some(known) => known,
            None => {
                // A request further ahead in the queue may have had the same token.
                let verify = || self.guard.credential(token);
                let turn = Box::pin(throttle.run(self.address, verify)).await;
                turn.map_err(|error| self.refuse(Reason::RateLimit, error))?
            }
        };
        verified.map_err(|error| self.refuse_token(&error))
    }
}

/// Runs `work`, which may block, every [`CHECK_INTERVAL`] until `target` is dropped.
async fn repeat<T: Send + Sync + 'static>(target: Weak<T>, work: fn(&T)) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Some(target) = target.upgrade() else { return };
        // A panic has been logged, and must not end the checks.
        let _ = tokio::task::spawn_blocking(move || work(&target)).await;
    }
}
