//! What a certificate says about its holder, and the fields that all of nomad's own have.
//!
//! X.509 has no time of issue, and `notBefore` is in whole seconds and backdated against clock skew.
//! A revocation needs the exact time, so nomad's own certificates have it in their serial number.

use std::time::Duration;

use rcgen::{CertificateParams, DistinguishedName, DnType, SerialNumber};
use ring::rand::{SystemRandom, generate};
use rustls::pki_types::{CertificateDer, ServerName};
use time::OffsetDateTime;
use x509_parser::{certificate::X509Certificate, extensions::GeneralName, time::ASN1Time};

use crate::SecurityError;
use nomad_core::model::time::UnixMs;
use nomad_ports::{Clock as _, SystemClock};

/// The DNS name that every node certificate has, and no other.
pub const NODE_DNS_NAME: &str = "node.nomad.internal";

/// How long before its issue a certificate is valid: the largest `clock.maxSkew`.
const BACKDATE_SECS: u64 = 3600;

/// Maximum lifetime of a certificate.
pub(crate) const LIFETIME_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// Maximum size of a certificate's common name.
pub(crate) const NAME_BYTES_MAX: usize = nomad_core::access::SUBJECT_BYTES_MAX;

/// Starts nomad's serial numbers. The time of issue and 7 random bytes follow.
const SERIAL_PREFIX: &[u8] = b"nomad";

/// The holder of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerCertificate {
    /// The common name: a node's name, or a client's subject.
    pub name: String,
    /// The organizational units: a client's roles and grants.
    pub units: Vec<String>,
    /// Whether it has [`NODE_DNS_NAME`], and both server and client usage.
    pub is_node: bool,
    /// The time of issue; `notBefore` if nomad has not issued it.
    pub issued_at: UnixMs,
    /// The earliest `notAfter` of its chain.
    pub expires_at: UnixMs,
}

impl PeerCertificate {
    /// Reads a certificate without verifying it.
    pub(crate) fn parse(der: &CertificateDer<'_>) -> Result<Self, SecurityError> {
        let certificate = parse_x509(der).ok_or_else(malformed)?;
        let mut names = certificate.subject().iter_common_name();
        let name = match (names.next().and_then(|name| name.as_str().ok()), names.next()) {
            (Some(name), None) if is_name(name) => name.to_owned(),
            _ => {
                let reason = format!("it needs one common name, of 1 to {NAME_BYTES_MAX} bytes");
                return Err(SecurityError::invalid("the certificate", reason));
            }
        };
        let units = certificate.subject().iter_organizational_unit();
        let units = units.filter_map(|unit| unit.as_str().ok());
        // rcgen writes one unit only, so nomad's own list is separated by spaces. Another
        // authority's unit stays whole: `admin staff` must not grant `admin`.
        let units = match serial_time(&certificate) {
            Some(_) => units.flat_map(str::split_whitespace).map(str::to_owned).collect(),
            None => units.map(str::to_owned).collect(),
        };
        Ok(Self {
            name,
            units,
            is_node: is_node(&certificate),
            issued_at: issued_at(&certificate),
            expires_at: expires_at(&certificate),
        })
    }
}

/// Returns the name to ask for when connecting to a node.
pub fn node_server_name() -> ServerName<'static> {
    ServerName::try_from(NODE_DNS_NAME).expect("the constant is a DNS name")
}

pub(crate) fn now() -> UnixMs {
    SystemClock::new().wall()
}

pub(crate) fn malformed() -> SecurityError {
    SecurityError::invalid("the certificate", "not a valid X.509 certificate")
}

pub(crate) fn is_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.chars().any(char::is_control)
}

pub(crate) fn parse_x509(der: &[u8]) -> Option<X509Certificate<'_>> {
    let (rest, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    rest.is_empty().then_some(certificate)
}

pub(crate) fn issued_at(certificate: &X509Certificate<'_>) -> UnixMs {
    serial_time(certificate).unwrap_or_else(|| unix_ms(certificate.validity().not_before))
}

pub(crate) fn expires_at(certificate: &X509Certificate<'_>) -> UnixMs {
    unix_ms(certificate.validity().not_after)
}

fn unix_ms(time: ASN1Time) -> UnixMs {
    UnixMs(u64::try_from(time.timestamp()).unwrap_or(0).saturating_mul(1000))
}

/// Returns the time of issue of a certificate that nomad has issued.
fn serial_time(certificate: &X509Certificate<'_>) -> Option<UnixMs> {
    let bytes = certificate.raw_serial().strip_prefix(SERIAL_PREFIX)?.first_chunk()?;
    let at = UnixMs(u64::from_be_bytes(*bytes));
    let not_before = unix_ms(certificate.validity().not_before);
    (at.secs().0 == not_before.secs().0 + BACKDATE_SECS).then_some(at)
}

/// A wildcard does not count: `*.nomad.internal` does not make a node.
fn is_node(certificate: &X509Certificate<'_>) -> bool {
    let is_node_name = |name: &GeneralName<'_>| matches!(name, GeneralName::DNSName(name) if name.eq_ignore_ascii_case(NODE_DNS_NAME));
    let names = certificate.subject_alternative_name().ok().flatten();
    let usage = certificate.extended_key_usage().ok().flatten();
    names.is_some_and(|names| names.value.general_names.iter().any(is_node_name))
        && usage.is_some_and(|usage| usage.value.server_auth && usage.value.client_auth)
}

/// Returns the name, serial number and validity of a certificate that is issued at `at`.
pub(crate) fn base_params(
    name: &str,
    at: UnixMs,
    lifetime: Duration,
) -> Result<CertificateParams, SecurityError> {
    if !is_name(name) {
        let reason = format!("write 1 to {NAME_BYTES_MAX} bytes without control characters");
        let name = nomad_core::model::truncate::truncate(nomad_config::redact(name), 80);
        return Err(SecurityError::invalid(format!("the name {name:?}"), reason));
    }
    if lifetime.is_zero() || lifetime > LIFETIME_MAX {
        let what = format!("the lifetime {}", humantime::format_duration(lifetime));
        return Err(SecurityError::invalid(what, "write one above 0 and up to 36500d"));
    }
    let time = |secs: u64| {
        OffsetDateTime::from_unix_timestamp(secs as i64)
            .map_err(|error| SecurityError::invalid("the system clock", error))
    };
    let random: [u8; 7] = generate(&SystemRandom::new())
        .map_err(|_| SecurityError::invalid("the system", "it supplies no random numbers"))?
        .expose();
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number =
        Some(SerialNumber::from([SERIAL_PREFIX, &at.0.to_be_bytes(), &random].concat()));
    params.not_before = time(at.secs().0.saturating_sub(BACKDATE_SECS))?;
    params.not_after = time((at.0 + lifetime.as_millis() as u64).div_ceil(1000))?;
    Ok(params)
}
