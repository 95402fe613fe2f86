//! Keeps keys and tokens out of messages, also when they are malformed or in the wrong setting.

use std::{
    fmt,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize, Serializer};

/// Is printed instead of a secret.
const HIDDEN: &str = "(hidden)";

/// The shortest run of base64 that may be part of a key.
const BASE64_RUN_MIN: usize = 40;

/// The network key: the path of its file, or its PEM text. `Debug` and `Serialize` hide the text.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct KeySource(String);

impl KeySource {
    /// Returns whether this is the key itself and not a path.
    pub fn is_inline(&self) -> bool {
        is_pem(&self.0)
    }

    /// Returns the path or the secret text.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(redact(&self.0), f)
    }
}

impl Serialize for KeySource {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(redact(&self.0))
    }
}

impl From<String> for KeySource {
    fn from(path_or_pem: String) -> Self {
        Self(path_or_pem)
    }
}

impl From<&str> for KeySource {
    fn from(path_or_pem: &str) -> Self {
        Self(path_or_pem.to_owned())
    }
}

impl From<&Path> for KeySource {
    fn from(path: &Path) -> Self {
        Self(path.to_string_lossy().into_owned())
    }
}

impl From<PathBuf> for KeySource {
    fn from(path: PathBuf) -> Self {
        path.as_path().into()
    }
}

/// Returns `text`, or a placeholder if it looks like a key, a part of one, or a token.
pub fn redact(text: &str) -> &str {
    let is_base64 = |letter: char| letter.is_ascii_alphanumeric() || "+/=".contains(letter);
    // Two in five letters of base64 are upper case, and few of a path. A peer id is public.
    let is_random = |run: &str| {
        run.len() >= BASE64_RUN_MIN
            && run.bytes().filter(u8::is_ascii_uppercase).count() * 5 >= run.len()
            && !run.contains("/p2p/")
    };
    let is_token = text.contains(".eyJ");
    let is_secret = is_pem(text) || is_token || text.split(|c| !is_base64(c)).any(is_random);
    if is_secret { HIDDEN } else { text }
}

/// Returns whether `text` has a marker of a PEM block.
pub(super) fn is_pem(text: &str) -> bool {
    ["-----BEGIN", "-----END", "PRIVATE KEY-"].iter().any(|marker| text.contains(marker))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Random base64, not a key.
    const LINE: &str = "q7ZxT0bWn4Kc+Jd9RmA1/uYhE5sLgP2oVf8NiB3wXe6MtCyD0kHrUa4SjQ7zGpFl";

    #[test]
    fn keys_their_parts_and_tokens_are_hidden() {
        let block = format!("-----BEGIN PRIVATE KEY-----\\n{LINE}");
        for text in [&block, LINE, &format!("a {LINE}\n"), "eyJhbGci.eyJzdWIi.c2ln"] {
            assert_eq!(redact(text), HIDDEN, "{text}");
            assert_eq!(format!("{:?}", KeySource::from(text)), "\"(hidden)\"");
        }
        assert!(KeySource::from(block).is_inline() && !KeySource::from(LINE).is_inline());
    }

    #[test]
    fn paths_and_addresses_are_shown() {
        for text in [
            "/run/secrets/network.key",
            "/Users/JohnDoe/Library/Application/Support/Nomad/keys/network.key",
            "/ip4/10.0.0.1/tcp/4001/p2p/12D3KooWEyoppNCUx8Yx66oV9fJnriXwCcXwDDUA2kj6vnc6iDEp",
        ] {
            assert_eq!(redact(text), text);
        }
    }
}
