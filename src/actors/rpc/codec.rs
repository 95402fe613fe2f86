//! Wire format of messages between nodes: a version byte, then postcard.

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

pub use nomad_core::model::wire::ENCODING;

/// Encodes a message. Fails only if its type has a serialization bug.
pub fn encode(version: u8, message: &impl Serialize) -> Result<Bytes, String> {
    let bytes = postcard::to_vec(&(version, message));
    bytes.map(Bytes::from).map_err(|error| error.to_string())
}

/// Decodes an untrusted message. Fails if it has another version or is malformed.
pub fn decode<M: DeserializeOwned>(version: u8, bytes: &[u8]) -> Result<M, String> {
    match bytes.split_first() {
        Some((first, rest)) if *first == version => {
            postcard::from_bytes(rest).map_err(|error| format!("the message is malformed: {error}"))
        }
        Some((other, _)) => Err(format!(
            "the message has encoding {other}, but this node reads {version}; run the same version on all nodes"
        )),
        None => Err("the message is empty".into()),
    }
}
