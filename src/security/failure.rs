//! Explains a failed TLS handshake in a node's log.

use std::io;

use rustls::{AlertDescription as Alert, CertificateError as Invalid, Error};

use crate::NODE_DNS_NAME;

/// Says why a TLS connection failed. `None` if TLS was not the cause.
pub fn explain_tls_failure(error: &io::Error) -> Option<String> {
    let text = match error.get_ref()?.downcast_ref::<Error>()? {
        Error::NoCertificatesPresented => "it has shown no certificate",
        Error::InvalidCertificate(Invalid::UnknownIssuer) => {
            "its certificate is not signed by a trusted authority; do both sides have the same \
             network key?"
        }
        Error::InvalidCertificate(Invalid::Expired) => "its certificate has expired",
        Error::InvalidCertificate(Invalid::NotValidYet) => {
            "its certificate is not valid yet; check the clocks"
        }
        Error::InvalidCertificate(Invalid::Revoked) => "its certificate is revoked",
        Error::InvalidCertificate(Invalid::InvalidPurpose) => {
            return Some(format!(
                "its certificate is not a node's: that needs the DNS name {NODE_DNS_NAME}, and \
                 both server and client usage"
            ));
        }
        Error::InvalidCertificate(Invalid::Other(other)) => return Some(other.0.to_string()),
        Error::AlertReceived(Alert::UnknownCA) => {
            "it does not trust the authority of this node's certificate"
        }
        Error::AlertReceived(Alert::CertificateExpired) => {
            "it considers this node's certificate expired or not valid yet"
        }
        Error::AlertReceived(Alert::CertificateRevoked) => "this node's certificate is revoked",
        Error::AlertReceived(Alert::BadCertificate | Alert::CertificateUnknown) => {
            "it does not accept this node's certificate; check its authority and security.hostnames"
        }
        other => return Some(other.to_string()),
    };
    Some(text.to_owned())
}
