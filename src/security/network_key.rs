//! The network key: the authority that signs certificates and tokens, and its rotation.

use std::{fmt, path::Path, time::Duration};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::{
    CHAIN_BYTES_MAX, NODE_DNS_NAME, SecurityError,
    certificate::{self, base_params, now, parse_x509},
    hostnames,
    pem::{self, Pem},
    trust::{Trust, key_id, p256_point},
};
use nomad_config::KeySource;
use nomad_core::model::time::UnixMs;

/// The lifetime of an authority. Rotation replaces it, not expiry.
const AUTHORITY_LIFETIME: Duration = Duration::from_secs(30 * 365 * 24 * 3600);

/// The private keys and certificates of a network's authorities. The first key signs, and every
/// certificate is trusted.
pub struct NetworkKey {
    signer: Authority,
    /// The other authority, during a rotation.
    standby: Option<Authority>,
    /// Trusted certificates whose keys are elsewhere.
    others: Vec<CertificateDer<'static>>,
}

/// A P-256 key with its certificate.
struct Authority {
    key: KeyPair,
    certificate: CertificateDer<'static>,
}

/// A new certificate with its private key.
#[derive(Clone)]
pub struct Issued {
    pub certificate_pem: String,
    pub key_pem: String,
}

/// A step in replacing the authority. Every node must have the result of a step before the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RotationStep {
    /// Creates a new authority, which is trusted but does not sign.
    Add,
    /// Signs with the new authority. The old one is still trusted.
    Switch,
    /// Drops the old authority, which invalidates all that it has signed.
    Finish,
}

impl NetworkKey {
    /// Creates the authority of the network `name`.
    pub fn generate(name: &str) -> Result<Self, SecurityError> {
        Ok(Self { signer: Authority::generate(name, now())?, standby: None, others: Vec::new() })
    }

    /// Reads a network key from a file, or from the PEM text itself.
    pub fn load(path_or_pem: &str) -> Result<Self, SecurityError> {
        const WHAT: &str = "the network key";
        Self::from_pem(&match KeySource::from(path_or_pem).is_inline() {
            true => Pem::parse(WHAT, path_or_pem.as_bytes())?,
            false => Pem::read(WHAT, Path::new(path_or_pem))?,
        })
    }

    pub(crate) fn from_pem(pem: &Pem) -> Result<Self, SecurityError> {
        let mut others = pem.certificates.clone();
        let mut authorities = pem.keys.iter().map(|key| Authority::take(key, &mut others));
        let mut next = || authorities.next().transpose().map_err(|reason| pem.error(reason));
        let (Some(signer), standby, None) = (next()?, next()?, next()?) else {
            return Err(pem.error(
                "it needs one private key, or two during a rotation; use the network.key that \
                 `nomad network init` writes",
            ));
        };
        Trust::new(&[pem])?;
        Ok(Self { signer, standby, others })
    }

    /// Returns the contents of a network key file. They are secret.
    pub fn to_pem(&self) -> String {
        let keys = self.authorities().map(|authority| authority.key.serialized_der());
        // Certificates first: a file that is cut short then never trusts fewer authorities.
        self.certificates_pem() + &keys.map(pem::encode_key).collect::<String>()
    }

    /// Returns the trusted certificates, which are public.
    pub fn certificates_pem(&self) -> String {
        let own = self.authorities().map(|authority| &authority.certificate);
        own.chain(&self.others).map(|der| pem::encode_certificate(der)).collect()
    }

    /// Returns the id and the PKCS #8 form of the key that signs.
    pub fn signing_key(&self) -> (String, &[u8]) {
        (key_id(self.signer.key.public_key_raw()), self.signer.key.serialized_der())
    }

    /// Issues a node certificate, which clients accept for `hostnames`: DNS names or IP addresses.
    pub fn issue_node(
        &self,
        name: &str,
        hostnames: &[String],
        lifetime: Duration,
    ) -> Result<Issued, SecurityError> {
        let mut params = base_params(name, now(), lifetime)?;
        for hostname in [NODE_DNS_NAME].into_iter().chain(hostnames.iter().map(String::as_str)) {
            let name = hostnames::alternative_name(hostname)?;
            if !params.subject_alt_names.contains(&name) {
                params.subject_alt_names.push(name);
            }
        }
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.issue(params)
    }

    /// Issues a client certificate. Each of `roles` is the name of a role, or a grant.
    pub fn issue_client(
        &self,
        subject: &str,
        roles: &[String],
        lifetime: Duration,
    ) -> Result<Issued, SecurityError> {
        let mut params = base_params(subject, now(), lifetime)?;
        if !roles.is_empty() {
            params.distinguished_name.push(DnType::OrganizationalUnitName, roles.join(" "));
        }
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.issue(params)
    }

    /// Returns the only step that [`Self::rotate`] accepts now.
    pub fn next_rotation_step(&self) -> RotationStep {
        match &self.standby {
            None => RotationStep::Add,
            Some(standby) if standby.created_at() > self.signer.created_at() => {
                RotationStep::Switch
            }
            Some(_) => RotationStep::Finish,
        }
    }

    /// Takes one step of a rotation. A step that is out of order changes nothing.
    pub fn rotate(&mut self, step: RotationStep) -> Result<(), SecurityError> {
        let next = self.next_rotation_step();
        match (step, &mut self.standby) {
            _ if step != next => return Err(SecurityError::RotationOrder { step, next }),
            (RotationStep::Add, standby) => {
                // The times of issue tell the two apart, so they must differ.
                let at = now().max(UnixMs(self.signer.created_at().0 + 1));
                *standby = Some(Authority::generate(&self.signer.network_name(), at)?);
            }
            (RotationStep::Switch, Some(standby)) => std::mem::swap(&mut self.signer, standby),
            (_, standby) => *standby = None,
        }
        Ok(())
    }

    fn authorities(&self) -> impl Iterator<Item = &Authority> {
        [&self.signer].into_iter().chain(&self.standby)
    }

    fn issue(&self, mut params: CertificateParams) -> Result<Issued, SecurityError> {
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        let issuer = Issuer::from_ca_cert_der(&self.signer.certificate, &self.signer.key)
            .map_err(not_issued)?;
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(not_issued)?;
        let certificate = params.signed_by(&key, &issuer).map_err(not_issued)?;
        if certificate.der().len() > CHAIN_BYTES_MAX {
            let reason = format!("over {CHAIN_BYTES_MAX} bytes; give it fewer host names or roles");
            return Err(not_issued(reason));
        }
        Ok(Issued {
            certificate_pem: pem::encode_certificate(certificate.der()),
            key_pem: pem::encode_key(key.serialized_der()),
        })
    }
}

impl Authority {
    fn generate(network: &str, at: UnixMs) -> Result<Self, SecurityError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(not_issued)?;
        let mut params = base_params(network, at, AUTHORITY_LIFETIME)?;
        // Some TLS libraries look an issuer up by its name alone, so that must be unique.
        let name = format!("nomad authority {}", key_id(key.public_key_raw()));
        params.distinguished_name.push(DnType::CommonName, name);
        params.distinguished_name.push(DnType::OrganizationName, network);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
        let certificate = params.self_signed(&key).map_err(not_issued)?.into();
        Ok(Self { key, certificate })
    }

    /// Pairs a key with its certificate, which it removes from `certificates`.
    fn take(
        key: &PrivateKeyDer<'_>,
        certificates: &mut Vec<CertificateDer<'static>>,
    ) -> Result<Self, &'static str> {
        const UNSUPPORTED: &str = "its private key is damaged, or not ECDSA P-256 in PKCS #8; \
                                   create one with `nomad network init`";
        let PrivateKeyDer::Pkcs8(key) = key else { return Err(UNSUPPORTED) };
        let key = KeyPair::from_pkcs8_der_and_sign_algo(key, &PKCS_ECDSA_P256_SHA256)
            .map_err(|_| UNSUPPORTED)?;
        let is_for_key = |der: &CertificateDer<'_>| {
            parse_x509(der).is_some_and(|parsed| p256_point(&parsed) == Some(key.public_key_raw()))
        };
        let index = certificates.iter().position(is_for_key).ok_or(
            "it lacks the certificate of its private key; use the whole network.key that `nomad \
             network init` writes",
        )?;
        Ok(Self { key, certificate: certificates.remove(index) })
    }

    fn created_at(&self) -> UnixMs {
        parse_x509(&self.certificate).map_or(UnixMs(0), |parsed| certificate::issued_at(&parsed))
    }

    fn network_name(&self) -> String {
        let name = parse_x509(&self.certificate).and_then(|parsed| {
            Some(parsed.subject().iter_organization().next()?.as_str().ok()?.to_owned())
        });
        name.unwrap_or_else(|| "nomad".to_owned())
    }
}

fn not_issued(reason: impl fmt::Display) -> SecurityError {
    SecurityError::invalid("the certificate cannot be issued", reason)
}

impl fmt::Debug for NetworkKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NetworkKey({})", self.signing_key().0)
    }
}

impl fmt::Debug for Issued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Issued").finish_non_exhaustive()
    }
}

impl fmt::Display for RotationStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Add => "add",
            Self::Switch => "switch",
            Self::Finish => "finish",
        })
    }
}
