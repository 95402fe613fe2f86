//! Secrets and signatures of webhooks, as in Standard Webhooks 1.0.

use std::ops::RangeInclusive;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use ring::hmac;

const SECRET_PREFIX: &str = "whsec_";
const SECRET_BYTES: RangeInclusive<usize> = 24..=64;

/// Describes a valid secret, as a phrase that follows "must be".
pub const SECRET_FORM: &str = "whsec_ and 24 to 64 bytes in standard base64";

pub fn format_secret(key: &[u8]) -> String {
    format!("{SECRET_PREFIX}{}", STANDARD.encode(key))
}

pub fn parse_secret(text: &str) -> Option<Vec<u8>> {
    let key = STANDARD.decode(text.trim().strip_prefix(SECRET_PREFIX)?).ok()?;
    SECRET_BYTES.contains(&key.len()).then_some(key)
}

/// Returns the value of the header `webhook-signature`.
pub fn sign(key: &[u8], id: &str, unix_secs: u64, body: &[u8]) -> String {
    let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
    context.update(format!("{id}.{unix_secs}.").as_bytes());
    context.update(body);
    format!("v1,{}", STANDARD.encode(context.sign()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_round_trip_within_their_sizes() {
        for size in [0, 23, 24, 32, 64, 65] {
            let key = vec![7; size];
            let expected = (24..=64).contains(&size).then(|| key.clone());
            assert_eq!(parse_secret(&format_secret(&key)), expected);
        }
        assert_eq!(parse_secret(&STANDARD.encode([7; 32])), None);
    }
}
