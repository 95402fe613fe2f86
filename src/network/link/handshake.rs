//! The link handshake: both sides state their identity and network, and prove possession of their
//! keys.
//!
//! Each side signs a transcript of both hellos, a domain separator and its role. The nonces prevent
//! replay, and the role prevents reflection. The handshake authenticates but does not encrypt: an
//! attacker who can modify packets can take over an open link.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use libp2p_identity::{Keypair, ed25519::PublicKey};

use nomad_core::{
    boot::{BootRecord, BootRejection},
    model::{
        node_id::NodeId,
        wire::{UPGRADE_REMEDY, WireVersions},
    },
};
use nomad_ports::Entropy;
use nomad_proto::link::{Frames, Hello, Proof, Refusal, Start, refusal::Reason};

/// Part of the text with which releases that negotiate no version refuse this one.
const OLD_VERSION_REFUSAL: &str = "of the link protocol";

/// Domain separator of handshake signatures.
const DOMAIN: &[u8] = b"nomad link handshake, version 1\0";

/// Maximum length of peer-supplied text in messages, in characters.
const PEER_TEXT_MAX: usize = 200;

/// The signer's role in the handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HandshakeSide {
    Opener = 1,
    Acceptor = 2,
}

/// The signer's role and the boot that it announces.
pub(super) type Signer<'a> = (HandshakeSide, Option<&'a Start>);

/// Signers that announce no boot.
#[cfg(test)]
pub(super) const OPENER: Signer<'static> = (HandshakeSide::Opener, None);
#[cfg(test)]
pub(super) const ACCEPTOR: Signer<'static> = (HandshakeSide::Acceptor, None);

/// A failed handshake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum HandshakeError {
    /// Wrong network, version or node, or an invalid proof.
    UnknownPeer(String),
    /// Another link to this node is open.
    Crossed(NodeId),
    /// One side accepts no link at the moment.
    Refused(String),
    /// The peer's state has been superseded: it is rolled back or a clone.
    Superseded {
        /// The boot on record for the peer.
        known: BootRecord,
        why: BootRejection,
    },
    /// The stream broke, or carried something other than a handshake.
    Broken(String),
}

/// This node's identity in handshakes.
pub(super) struct LinkIdentity {
    pub(super) node: NodeId,
    pub(super) key: Keypair,
    pub(super) network: String,
    pub(super) name: String,
    pub(super) process_nonce: u64,
    /// The wire version that all nodes of the network are known to speak.
    pub(super) required_version: AtomicU32,
}

impl LinkIdentity {
    pub(super) fn hello(
        &self,
        entropy: &dyn Entropy,
        expected: Option<NodeId>,
        opened: u64,
    ) -> Hello {
        let nonce: Vec<u8> = (0..4).flat_map(|_| entropy.next_u64().to_be_bytes()).collect();
        Hello {
            version: WireVersions::SPOKEN.max,
            version_min: WireVersions::SPOKEN.min,
            network: self.network.clone(),
            node: self.node.key().to_vec(),
            nonce,
            expected: expected.map(|node| node.key().to_vec()).unwrap_or_default(),
            incarnation: self.process_nonce,
            opened,
            name: self.name.clone(),
        }
    }

    /// Validates a peer's hello and returns its node id.
    pub(super) fn check(
        &self,
        hello: &Hello,
        expected: Option<NodeId>,
    ) -> Result<NodeId, HandshakeError> {
        let unknown_peer = |text: String| Err(HandshakeError::UnknownPeer(text));
        let (theirs, required) = (wire_version(hello)?, self.required_version.load(Relaxed));
        if theirs < required {
            return unknown_peer(format!(
                "it speaks wire version {theirs}, and the network has been upgraded to version \
                 {required}; upgrade that node"
            ));
        }
        if hello.network != self.network {
            let (theirs, ours) = (sanitize(&hello.network), &self.network);
            return unknown_peer(format!(
                "it belongs to the network {theirs:?}, this node to {ours:?}"
            ));
        }
        let key = <[u8; 32]>::try_from(hello.node.as_slice());
        let (Ok(key), 32) = (key, hello.nonce.len()) else {
            return unknown_peer("its hello has no key or no nonce of 32 bytes".to_owned());
        };
        let node = NodeId::from_key(key);
        if let Some(expected) = expected.filter(|&expected| expected != node) {
            return unknown_peer(format!("it is {node}, where {expected} was expected"));
        }
        // With a different process nonce it is a clone, which the boot check handles.
        if node == self.node && hello.incarnation == self.process_nonce {
            return unknown_peer(format!("it is this node itself, {node}"));
        }
        Ok(node)
    }

    /// Checks that a hello is addressed to this node.
    pub(super) fn check_expected(&self, hello: &Hello) -> Result<(), HandshakeError> {
        let expected = hello.expected.as_slice();
        if expected.is_empty() || expected == self.node.key() {
            return Ok(());
        }
        let expected_text = <[u8; 32]>::try_from(expected)
            .map_or_else(|_| "no node".to_owned(), |key| NodeId::from_key(key).to_string());
        let here = self.node;
        // Not an unknown peer: a new node often reuses the address of a lost one.
        Err(HandshakeError::Refused(format!("it expected {expected_text} here, where {here} is")))
    }

    /// Proves that this node holds its key.
    pub(super) fn prove(
        &self,
        signer: Signer<'_>,
        opener: &Hello,
        acceptor: &Hello,
    ) -> Result<Proof, HandshakeError> {
        let signature = self.key.sign(&transcript(signer, opener, acceptor));
        let broken =
            |error| HandshakeError::Broken(format!("this node's key does not sign: {error}"));
        signature.map(|signature| Proof { signature }).map_err(broken)
    }
}

/// Returns the highest wire version that this node and the sender of `hello` both speak.
pub(super) fn wire_version(hello: &Hello) -> Result<u32, HandshakeError> {
    let min = if hello.version_min == 0 { hello.version } else { hello.version_min };
    let negotiated = WireVersions::SPOKEN.negotiate(WireVersions { min, max: hello.version });
    negotiated.map_err(|mismatch| HandshakeError::UnknownPeer(mismatch.to_string()))
}

/// Verifies that `node` made the proof for this handshake.
pub(super) fn verify(
    node: NodeId,
    proof: &Proof,
    signer: Signer<'_>,
    opener: &Hello,
    acceptor: &Hello,
) -> Result<(), HandshakeError> {
    let signed = transcript(signer, opener, acceptor);
    let holds = PublicKey::try_from_bytes(node.key())
        .is_ok_and(|key| key.verify(&signed, &proof.signature));
    let bad = || {
        HandshakeError::UnknownPeer(format!(
            "it says that it is {node}, but its proof is not valid"
        ))
    };
    holds.then_some(()).ok_or_else(bad)
}

/// The signed bytes: the fields of both hellos, length-prefixed if variable in size, and the
/// signer's boot.
pub(super) fn transcript((part, boot): Signer<'_>, opener: &Hello, acceptor: &Hello) -> Vec<u8> {
    let mut bytes = DOMAIN.to_vec();
    bytes.push(part as u8);
    for hello in [opener, acceptor] {
        bytes.extend(hello.version.to_be_bytes());
        bytes.extend(hello.version_min.to_be_bytes());
        for field in [hello.network.as_bytes(), &hello.node, &hello.nonce, &hello.expected] {
            bytes.extend((field.len() as u64).to_be_bytes());
            bytes.extend(field);
        }
        bytes.extend(hello.incarnation.to_be_bytes());
        bytes.extend(hello.opened.to_be_bytes());
    }
    if let Some(&Start {
        claim: incarnation,
        start: boot,
        count,
        kept: store_seq,
        logged: log_seq,
        past: ref history,
    }) = boot
    {
        bytes.extend([incarnation, boot, count, store_seq, log_seq].map(u64::to_be_bytes).concat());
        for ended in history {
            bytes.extend([ended.start, ended.kept, ended.logged].map(u64::to_be_bytes).concat());
        }
    }
    bytes
}

pub(super) fn refusal(reason: Reason, detail: impl Into<String>) -> Frames {
    let refusal = Refusal { reason: reason.into(), detail: detail.into(), ..Refusal::default() };
    Frames { refusal: Some(refusal), ..Frames::default() }
}

/// Maps a peer's refusal to an error. `node` is the peer, if known.
pub(super) fn refusal_error(refusal: &Refusal, node: Option<NodeId>) -> HandshakeError {
    let detail = sanitize(&refusal.detail);
    match (refusal.reason(), node) {
        (Reason::Stranger, _) if detail.contains(OLD_VERSION_REFUSAL) => {
            HandshakeError::UnknownPeer(format!("it refused this node: {detail}; {UPGRADE_REMEDY}"))
        }
        (Reason::Stranger, _) => {
            HandshakeError::UnknownPeer(format!("it refused this node: {detail}"))
        }
        (Reason::Crossed, Some(node)) => HandshakeError::Crossed(node),
        _ => HandshakeError::Refused(format!("it refused the link: {detail}")),
    }
}

/// Truncates peer-supplied text and replaces its control characters.
pub(super) fn sanitize(text: &str) -> String {
    text.chars().take(PEER_TEXT_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use nomad_ports::OsEntropy;

    fn own() -> LinkIdentity {
        let key = Keypair::generate_ed25519();
        let public = key.public().try_into_ed25519().unwrap().to_bytes();
        let (network, name) = ("n".into(), String::new());
        LinkIdentity {
            node: NodeId::from_key(public),
            key,
            network,
            name,
            process_nonce: 7,
            required_version: 0.into(),
        }
    }

    #[test]
    fn proof_is_bound_to_transcript_and_side() {
        let (a, b) = (own(), own());
        let hellos = || (a.hello(&OsEntropy, Some(b.node), 1), b.hello(&OsEntropy, None, 0));
        let (to_b, to_a) = hellos();
        let proof = a.prove(OPENER, &to_b, &to_a).unwrap();
        assert_eq!(verify(a.node, &proof, OPENER, &to_b, &to_a), Ok(()));
        let unknown_peer =
            |verified| assert!(matches!(verified, Err(HandshakeError::UnknownPeer(_))));
        unknown_peer(verify(a.node, &proof, ACCEPTOR, &to_b, &to_a));
        unknown_peer(verify(b.node, &proof, OPENER, &to_b, &to_a));
        unknown_peer(verify(a.node, &proof, OPENER, &to_a, &to_b));
        let (again_b, again_a) = hellos();
        unknown_peer(verify(a.node, &proof, OPENER, &again_b, &again_a));
        let changes: [fn(&mut Hello); 7] = [
            |hello| hello.network.push('x'),
            |hello| hello.nonce[0] ^= 1,
            |hello| hello.opened += 1,
            |hello| hello.incarnation += 1,
            |hello| hello.expected.clear(),
            |hello| hello.version += 1,
            |hello| hello.version_min -= 1,
        ];
        for change in changes {
            let mut changed = to_b.clone();
            change(&mut changed);
            unknown_peer(verify(a.node, &proof, OPENER, &changed, &to_a));
        }
    }

    #[test]
    fn release_without_negotiation_is_refused_with_remedy_in_both_directions() {
        let old = Hello { version: 2, version_min: 0, ..own().hello(&OsEntropy, None, 1) };
        let detail = "it speaks version 8 of the link protocol, this node version 2";
        let by_old = refusal(Reason::Stranger, detail).refusal.unwrap();
        for error in [own().check(&old, None).unwrap_err(), refusal_error(&by_old, None)] {
            let HandshakeError::UnknownPeer(text) = error else { panic!("{error:?}") };
            assert!(text.contains("version 2") && text.contains("stop all, start all"), "{text}");
        }
    }

    #[test]
    fn hello_mismatch_error_names_both_values() {
        let (a, b) = (own(), own());
        let hello = a.hello(&OsEntropy, Some(b.node), 1);
        assert_eq!(b.check(&hello, Some(a.node)), Ok(a.node));
        assert_eq!(b.check_expected(&hello), Ok(()));
        let error_text = |hello: &Hello, expected| match b.check(hello, expected).unwrap_err() {
            HandshakeError::UnknownPeer(text) => text,
            other => panic!("{other:?}"),
        };
        let other = Hello { network: "m\n".repeat(900), ..hello.clone() };
        let text = error_text(&other, None);
        assert!(text.contains("\"m ") && text.contains("\"n\"") && text.len() < 400, "{text}");
        let text = error_text(&Hello { version: 99, version_min: 98, ..hello.clone() }, None);
        let ours = format!("version {}", WireVersions::SPOKEN);
        assert!(text.contains("version 98-99") && text.contains(&ours), "{text}");
        let text = error_text(&hello, Some(b.node));
        assert!(text.contains(&a.node.to_string()) && text.contains(&b.node.to_string()), "{text}");
        error_text(&b.hello(&OsEntropy, None, 1), None);
        error_text(&Hello { node: vec![1; 31], ..hello.clone() }, None);
        error_text(&Hello { nonce: vec![1; 31], ..hello.clone() }, None);
        let unknown_peer =
            |expected| b.check_expected(&Hello { expected, ..hello.clone() }).is_err();
        assert!(
            unknown_peer(a.node.key().to_vec()) && unknown_peer(vec![1]) && !unknown_peer(vec![])
        );
    }
}
