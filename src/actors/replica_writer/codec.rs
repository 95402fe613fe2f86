//! Wire format of register messages: a version byte, the shard, then the message. Appending a
//! message variant needs no new version: members that do not know it drop it.

use bytes::Bytes;

use nomad_core::{
    model::wire::ENCODING,
    register::{RegisterMessage, SHARDS, shard_of},
};

/// Typical size of a message without its value. Preallocated, because growing the buffer would cost
/// more than the encoding itself.
const OVERHEAD_BYTES: usize = 256;

/// Encodes a message of a shard. Fails only if its type has a serialization bug.
pub fn encode(shard: u8, message: &RegisterMessage) -> Result<Bytes, String> {
    let mut bytes = Vec::with_capacity(OVERHEAD_BYTES + message.body.value_bytes());
    bytes.extend_from_slice(&[ENCODING, shard]);
    let bytes = postcard::to_extend(message, bytes);
    bytes.map(Bytes::from).map_err(|error| error.to_string())
}

/// Decodes an untrusted message, and checks that its objects belong to the shard that it names.
pub fn decode(bytes: &[u8]) -> Result<(u8, RegisterMessage), String> {
    let (shard, rest) = match bytes {
        [ENCODING, shard, rest @ ..] if *shard < SHARDS => (*shard, rest),
        [ENCODING, shard, ..] => return Err(format!("there is no shard {shard}")),
        [version, ..] => {
            return Err(format!("unsupported encoding {version}; this node reads {ENCODING}"));
        }
        [] => return Err("the message is empty".into()),
    };
    let message: RegisterMessage = postcard::from_bytes(rest).map_err(|error| error.to_string())?;
    if let Some(id) = message.body.objects().find(|id| shard_of(id) != shard) {
        return Err(format!("{id} does not belong to shard {shard}"));
    }
    Ok((shard, message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use nomad_core::{
        model::object::ObjectId,
        register::{Ballot, PaxosMessage},
    };

    #[test]
    fn decode_round_trips_and_rejects_corrupt_message() {
        let id = ObjectId::parse("a").unwrap();
        let shard = shard_of(&id);
        let body = PaxosMessage::Prepare {
            id,
            ballot: Ballot { epoch: 3, counter: 9, node: 7 },
            held: Ballot::NONE,
        };
        let message = RegisterMessage { group: "group-x".into(), epoch: 3, body };
        let bytes = encode(shard, &message).unwrap();
        assert_eq!(decode(&bytes), Ok((shard, message)));
        for cut in 0..bytes.len() {
            assert!(decode(&bytes[..cut]).is_err(), "{cut}");
        }
        let mut other = bytes.to_vec();
        other[1] = (shard + 1) % SHARDS;
        assert!(decode(&other).unwrap_err().contains("does not belong"));
        other[1] = SHARDS;
        assert!(decode(&other).unwrap_err().contains("no shard"));
    }
}
