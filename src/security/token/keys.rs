//! Public keys that verify tokens, from PEM and from JSON Web Key Sets (RFC 7517).

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::{
    digest::{SHA256, digest},
    signature::RsaPublicKeyComponents,
};
use serde_json::Value;
use x509_parser::{
    oid_registry::{
        OID_EC_P256, OID_KEY_TYPE_EC_PUBLIC_KEY, OID_NIST_EC_P384, OID_PKCS1_RSAENCRYPTION,
        OID_SIG_ED25519,
    },
    pem::Pem,
    prelude::{FromDer as _, SubjectPublicKeyInfo},
    public_key::RSAPublicKey,
};

use super::signature::{
    Algorithm::{self, ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512},
    PublicKey,
};

/// The sizes of an RSA modulus that ring accepts: 2048 to 8192 bits.
const MODULUS_BYTES: std::ops::RangeInclusive<usize> = 256..=1024;

const SUPPORTED: &str = "use RSA with 2048 to 8192 bits, P-256, P-384 or Ed25519";

/// A SHA-256 hash.
pub(super) type Fingerprint = [u8; 32];

pub(super) fn fingerprint(bytes: &[u8]) -> Fingerprint {
    let mut hash = Fingerprint::default();
    hash.copy_from_slice(digest(&SHA256, bytes).as_ref());
    hash
}

/// A public key with the algorithms that it may verify.
#[derive(Clone)]
pub(super) struct VerificationKey {
    kid: Option<String>,
    algorithms: Vec<Algorithm>,
    pub key: PublicKey,
    pub fingerprint: Fingerprint,
}

impl VerificationKey {
    /// Returns the key of an authority.
    pub fn authority(kid: &str, point: &[u8]) -> Self {
        let (key, fingerprint) = (PublicKey::Point(point.to_vec()), fingerprint(point));
        Self { kid: Some(kid.to_owned()), algorithms: vec![ES256], key, fingerprint }
    }

    /// Returns whether the key may have signed a token with this header. A key id decides only if
    /// both have one.
    pub fn fits(&self, kid: Option<&str>, algorithm: Algorithm) -> bool {
        self.algorithms.contains(&algorithm)
            && self.kid.as_deref().zip(kid).is_none_or(|(own, named)| own == named)
    }

    /// Parses a key set, or PEM with public keys or certificates.
    pub fn from_file(text: &[u8]) -> Result<Vec<Self>, String> {
        if text.trim_ascii_start().starts_with(b"{") {
            return Self::from_key_set(text);
        }
        let mut keys = Vec::new();
        for block in Pem::iter_from_buffer(text) {
            keys.push(Self::from_block(&block.map_err(|_| "it is not valid PEM")?)?);
        }
        if keys.is_empty() {
            return Err("it has no public key; give PEM or a JSON Web Key Set".into());
        }
        Ok(keys)
    }

    fn from_block(block: &Pem) -> Result<Self, String> {
        let key = match block.label.as_str() {
            "PUBLIC KEY" => SubjectPublicKeyInfo::from_der(&block.contents)
                .ok()
                .and_then(|(_, info)| Self::from_key_info(&info)),
            "RSA PUBLIC KEY" => Self::from_pkcs1(&block.contents),
            "CERTIFICATE" => {
                block.parse_x509().ok().and_then(|it| Self::from_key_info(it.public_key()))
            }
            _ => {
                return Err("it has a block that is neither a public key nor a certificate; \
                            `openssl pkey -pubout` extracts the public key"
                    .into());
            }
        };
        key.ok_or_else(|| {
            format!("a {} in it is damaged or not supported; {SUPPORTED}", block.label)
        })
    }

    fn from_key_info(info: &SubjectPublicKeyInfo<'_>) -> Option<Self> {
        let (kind, bytes) = (&info.algorithm.algorithm, &*info.subject_public_key.data);
        if *kind == OID_PKCS1_RSAENCRYPTION {
            return Self::from_pkcs1(bytes);
        }
        if *kind == OID_SIG_ED25519 {
            return Self::curve(EdDSA, bytes);
        }
        let curve = info.algorithm.parameters.as_ref()?.as_oid().ok()?;
        let (_, algorithm) = [(OID_EC_P256, ES256), (OID_NIST_EC_P384, ES384)]
            .into_iter()
            .find(|(known, _)| *kind == OID_KEY_TYPE_EC_PUBLIC_KEY && *known == curve)?;
        Self::curve(algorithm, bytes)
    }

    fn from_pkcs1(der: &[u8]) -> Option<Self> {
        let (_, key) = RSAPublicKey::from_der(der).ok()?;
        Self::rsa(key.modulus, key.exponent)
    }

    fn rsa(modulus: &[u8], exponent: &[u8]) -> Option<Self> {
        let [modulus, exponent] = [modulus, exponent].map(|number| {
            let zeros = number.iter().take_while(|byte| **byte == 0).count();
            number.get(zeros..).unwrap_or_default()
        });
        MODULUS_BYTES.contains(&modulus.len()).then(|| Self {
            kid: None,
            algorithms: vec![RS256, RS384, RS512, PS256, PS384, PS512],
            key: PublicKey::Rsa(RsaPublicKeyComponents {
                n: modulus.to_vec(),
                e: exponent.to_vec(),
            }),
            fingerprint: fingerprint(&[modulus, exponent].concat()),
        })
    }

    /// Returns a key that is an uncompressed point.
    fn curve(algorithm: Algorithm, point: &[u8]) -> Option<Self> {
        matches!((algorithm, point.len()), (ES256, 65) | (ES384, 97) | (EdDSA, 32)).then(|| Self {
            kid: None,
            algorithms: vec![algorithm],
            key: PublicKey::Point(point.to_vec()),
            fingerprint: fingerprint(point),
        })
    }

    /// Parses a key set. Keys for encryption and of unknown types are skipped (RFC 7517, section 5).
    fn from_key_set(text: &[u8]) -> Result<Vec<Self>, String> {
        let set: Value =
            serde_json::from_slice(text).map_err(|error| format!("it is not JSON: {error}"))?;
        let listed = set.get("keys").and_then(Value::as_array);
        let listed = listed.ok_or("it has no list `keys`; give a JSON Web Key Set")?;
        let keys: Vec<_> = listed.iter().filter_map(Self::from_web_key).collect();
        if keys.is_empty() && !listed.is_empty() {
            return Err(format!("none of its keys is a supported signing key; {SUPPORTED}"));
        }
        Ok(keys)
    }

    fn from_web_key(members: &Value) -> Option<Self> {
        let text = |name: &str| members.get(name).and_then(Value::as_str);
        let bytes = |name: &str| URL_SAFE_NO_PAD.decode(text(name)?.trim_end_matches('=')).ok();
        let point = || Some([vec![4], bytes("x")?, bytes("y")?].concat());
        if text("use").is_some_and(|usage| usage != "sig") {
            return None;
        }
        let mut key = match (text("kty")?, text("crv")) {
            ("RSA", _) => Self::rsa(&bytes("n")?, &bytes("e")?),
            ("EC", Some("P-256")) => Self::curve(ES256, &point()?),
            ("EC", Some("P-384")) => Self::curve(ES384, &point()?),
            ("OKP", Some("Ed25519")) => Self::curve(EdDSA, &bytes("x")?),
            _ => None,
        }?;
        if let Some(name) = text("alg") {
            let named: Algorithm = name.parse().ok()?;
            key.algorithms.retain(|algorithm| *algorithm == named);
        }
        key.kid = text("kid").map(str::to_owned);
        (!key.algorithms.is_empty()).then_some(key)
    }
}
