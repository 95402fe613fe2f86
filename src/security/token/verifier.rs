//! A node's verification of credentials, with a cache, so that a request needs no signature check.
//!
//! The cache holds only what cannot change: that a key has signed these claims. Expiry, revocation
//! and trust in the key are checked on each use, by [`TokenVerifier::check`].

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use quick_cache::{Weighter, sync::Cache};
use rustls::pki_types::CertificateDer;
use tokio::sync::watch;

use super::{
    ISSUER, ROLE_CLAIM, SUBJECT_CLAIM, TokenError,
    claims::{Token, TokenContents, Validity, check_size},
    keys::{Fingerprint, VerificationKey, fingerprint},
    provider::{ClaimRules, Provider},
};
use crate::NodeSecurity;
use nomad_config::SecurityConfig;
use nomad_core::{
    access::{Access, Grant, Roles},
    model::time::UnixMs,
};
use nomad_ports::RevocationList;

/// Approximate size of the cache, which holds about 30,000 typical credentials.
const CACHE_BYTES: u64 = 32 << 20;

/// Approximate size of a credential without its grants and certificates.
const CREDENTIAL_BYTES: usize = 512;

const BACKDATE_HINT: &str = ", and if that is refused too, set security.tokens.backdate";

/// A token or a client certificate whose signature is valid.
pub struct Credential {
    access: Arc<Access>,
    grants: Vec<String>,
    validity: Validity,
    signer: Signer,
}

enum Signer {
    /// An authority, by its public key.
    Authority(Vec<u8>),
    Provider(Fingerprint),
    /// The issuer of a client certificate. The chain was last verified when
    /// [`NodeSecurity::changes`] had the value `generation`.
    Chain {
        chain: Arc<[CertificateDer<'static>]>,
        generation: AtomicU64,
    },
}

impl Credential {
    pub fn access(&self) -> &Arc<Access> {
        &self.access
    }

    /// Returns its own grants and those of its roles.
    pub fn grants(&self) -> &[String] {
        &self.grants
    }

    pub fn expires_at(&self) -> UnixMs {
        self.validity.expires_at
    }

    /// Returns `token` or `certificate`.
    pub fn kind(&self) -> &'static str {
        if matches!(self.signer, Signer::Chain { .. }) { "certificate" } else { "token" }
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {:?}", self.kind(), self.access.subject())
    }
}

/// The hash of a token, or of a certificate.
#[derive(Clone, PartialEq, Eq, Hash)]
enum CacheKey {
    Token(Fingerprint),
    Certificate(Fingerprint),
}

#[derive(Clone)]
struct BySize;

impl Weighter<CacheKey, Arc<Credential>> for BySize {
    fn weight(&self, _: &CacheKey, credential: &Arc<Credential>) -> u64 {
        // A grant is held as text and in the access, there with the subject filled in.
        let grant_bytes = |grant: &String| 2 * grant.len() + credential.access.subject().len() + 96;
        let chain_bytes = match &credential.signer {
            Signer::Chain { chain, .. } => chain.iter().map(|der| der.len()).sum(),
            _ => 0,
        };
        let role_bytes: usize = credential.access.unknown_roles().iter().map(String::len).sum();
        let grant_bytes: usize = credential.grants.iter().map(grant_bytes).sum();
        (CREDENTIAL_BYTES + chain_bytes + role_bytes + grant_bytes) as u64
    }
}

/// Verifies the tokens and certificates of a node's clients.
pub struct TokenVerifier {
    security: Arc<NodeSecurity>,
    changes: watch::Receiver<u64>,
    revocations: RevocationList,
    provider: Option<Provider>,
    /// For the tokens that the network key signs.
    own_rules: ClaimRules,
    roles: Roles,
    cache: Cache<CacheKey, Arc<Credential>, BySize>,
}

impl fmt::Debug for TokenVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenVerifier").finish_non_exhaustive()
    }
}

impl TokenVerifier {
    /// Reads the provider's keys.
    ///
    /// # Errors
    /// A key file or a role is invalid.
    pub fn new(
        security: Arc<NodeSecurity>,
        config: &SecurityConfig,
        revocations: RevocationList,
    ) -> Result<Self, TokenError> {
        let (provider, roles) = (Provider::load(config)?, Roles::parse(&config.roles)?);
        let cache = Cache::with_weighter(CACHE_BYTES as usize >> 10, CACHE_BYTES, BySize);
        let own_rules = ClaimRules {
            audience: ISSUER.to_owned(),
            subject_claim: SUBJECT_CLAIM.to_owned(),
            role_claim: ROLE_CLAIM.to_owned(),
            backdate: Duration::ZERO,
        };
        let changes = security.changes();
        Ok(Self { changes, security, revocations, provider, own_rules, roles, cache })
    }

    /// Reads the provider's key files again. Blocks.
    pub fn reload(&self) {
        self.provider.iter().for_each(Provider::reload);
    }

    /// Returns how often one of those files has become unusable.
    pub fn reload_failures(&self) -> u64 {
        self.provider.as_ref().map_or(0, |provider| provider.failures.load(Relaxed))
    }

    /// Returns the credential of a token that has been [verified](Self::verify) recently.
    ///
    /// # Errors
    /// The token is too large.
    pub fn cached(&self, token: &str) -> Result<Option<Arc<Credential>>, TokenError> {
        check_size(token)?;
        Ok(self.cache.get(&CacheKey::Token(fingerprint(token.as_bytes()))))
    }

    /// Checks a token's signature, issuer, audience and grants. The caller must also
    /// [`check`](Self::check) the credential.
    pub fn verify(&self, token: &str) -> Result<Arc<Credential>, TokenError> {
        let parsed = Token::parse(token)?;
        let (signer, rules) = self.find_signer(&parsed)?;
        parsed.contents.check_audience(&rules.audience)?;
        let credential = self.read_claims(&parsed.contents, rules, signer)?;
        self.cache.insert(CacheKey::Token(fingerprint(token.as_bytes())), Arc::clone(&credential));
        Ok(credential)
    }

    /// Returns the signer of a token, and how to read its claims.
    fn find_signer(&self, token: &Token<'_>) -> Result<(Signer, &ClaimRules), TokenError> {
        token.contents.algorithm()?;
        let issuer = token.contents.issuer()?;
        let own = if issuer == ISSUER {
            self.find_authority(token)
        } else {
            Err(token.contents.unknown_issuer())
        };
        match self.provider.as_ref().filter(|provider| own.is_err() && provider.issuer == issuer) {
            None => Ok((own?, &self.own_rules)),
            Some(provider) => {
                let signer =
                    Signer::Provider(token.verify(provider.keys.load().iter())?.fingerprint);
                Ok((signer, &provider.rules))
            }
        }
    }

    fn find_authority(&self, token: &Token<'_>) -> Result<Signer, TokenError> {
        let trusted = self.security.token_keys();
        let keys: Vec<_> =
            trusted.iter().map(|(kid, point)| VerificationKey::authority(kid, point)).collect();
        let signer = token.verify(&keys)?.fingerprint;
        let point = trusted.iter().map(|(_, point)| point).find(|it| fingerprint(it) == signer);
        point.cloned().map(Signer::Authority).ok_or(TokenError::Signature)
    }

    fn read_claims(
        &self,
        contents: &TokenContents,
        rules: &ClaimRules,
        signer: Signer,
    ) -> Result<Arc<Credential>, TokenError> {
        let own = contents.words("grants")?.into_iter().map(str::parse);
        let mut grants = own.collect::<Result<Vec<Grant>, _>>()?;
        let mut unknown_roles = Vec::new();
        for name in contents.words(&rules.role_claim)? {
            match self.roles.get(name) {
                Some(role) => grants.extend_from_slice(role),
                None => unknown_roles.push(name),
            }
        }
        let mut validity = contents.validity()?;
        validity.issued_at.0 += rules.backdate.as_millis() as u64;
        let subject = contents.text(&rules.subject_claim)?;
        credential(subject, (grants, &unknown_roles), validity, signer)
    }

    /// Returns the credential of a client certificate whose key the client has proved to hold. The
    /// caller must also [`check`](Self::check) it.
    pub fn verify_certificate(
        &self,
        chain: &Arc<[CertificateDer<'static>]>,
    ) -> Result<Arc<Credential>, TokenError> {
        let key = CacheKey::Certificate(fingerprint(chain.first().map_or(&[], |leaf| leaf)));
        if let Some(credential) = self.cache.get(&key) {
            return Ok(credential);
        }
        let generation = AtomicU64::new(*self.changes.borrow());
        let peer = self.security.verify_client(chain).map_err(certificate_error)?;
        let (mut grants, mut unknown_roles) = (Vec::new(), Vec::new());
        for unit in &peer.units {
            // An authority may use the field for other purposes too.
            match (self.roles.get(unit), unit.parse::<Grant>()) {
                (Some(role), _) => grants.extend_from_slice(role),
                (None, Ok(grant)) => grants.push(grant),
                // Ignoring it would lift the limit.
                (None, Err(error)) if unit.starts_with("speed:") => return Err(error.into()),
                (None, Err(_)) => unknown_roles.push(unit.as_str()),
            }
        }
        let (issued_at, expires_at) = (peer.issued_at, peer.expires_at);
        let validity = Validity { issued_at, not_before: UnixMs(0), expires_at };
        let signer = Signer::Chain { chain: Arc::clone(chain), generation };
        let credential = credential(&peer.name, (grants, &unknown_roles), validity, signer)?;
        self.cache.insert(key, Arc::clone(&credential));
        Ok(credential)
    }

    /// Checks that a credential is valid at `now`, is not revoked, and has a trusted signer.
    pub fn check(&self, credential: &Credential, now: UnixMs) -> Result<(), TokenError> {
        let (kind, subject) = (credential.kind(), credential.access.subject());
        credential.validity.check(kind, now)?;
        if self.revocations.borrow().is_revoked_subject(subject, credential.validity.issued_at) {
            let hint = match credential.signer {
                Signer::Provider(_) => BACKDATE_HINT,
                _ => "",
            };
            return Err(TokenError::Revoked { kind, subject: subject.to_owned(), hint });
        }
        let is_trusted = match &credential.signer {
            Signer::Authority(point) => {
                self.security.token_keys().iter().any(|(_, trusted)| trusted == point)
            }
            Signer::Provider(signer) => self.provider.as_ref().is_some_and(|provider| {
                provider.keys.load().iter().any(|key| key.fingerprint == *signer)
            }),
            Signer::Chain { chain, generation } => {
                let current = *self.changes.borrow();
                if generation.load(Relaxed) != current {
                    self.security.verify_client(chain).map_err(certificate_error)?;
                    generation.store(current, Relaxed);
                }
                true
            }
        };
        if is_trusted { Ok(()) } else { Err(TokenError::KeyRemoved) }
    }
}

fn credential(
    subject: &str,
    (all, unknown_roles): (Vec<Grant>, &[&str]),
    validity: Validity,
    signer: Signer,
) -> Result<Arc<Credential>, TokenError> {
    // Roles overlap, and a repeated grant must not count towards the limit.
    let mut grants = Vec::new();
    for grant in all {
        if !grants.contains(&grant) {
            grants.push(grant);
        }
    }
    let access = Arc::new(Access::new(subject, &grants)?.with_unknown_roles(unknown_roles));
    let grants = grants.iter().map(Grant::to_string).collect();
    Ok(Arc::new(Credential { access, grants, validity, signer }))
}

fn certificate_error(reason: impl ToString) -> TokenError {
    TokenError::Certificate(reason.to_string())
}
