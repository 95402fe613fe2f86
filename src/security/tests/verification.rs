use std::sync::LazyLock;

use futures::FutureExt as _;
use proptest::prelude::*;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType,
    ExtendedKeyUsagePurpose::{self, ClientAuth, ServerAuth},
    IsCa, KeyPair,
};

use super::*;
use crate::{
    NODE_DNS_NAME, PROOF_BYTES_MAX, SecurityMode,
    certificate::now,
    pem::{encode_certificate, encode_key},
    trust::Trust,
};

/// An operator's own authority, with an intermediate.
struct OwnAuthority {
    root_pem: String,
    intermediate: CertifiedIssuer<'static, KeyPair>,
}

impl OwnAuthority {
    fn new() -> Self {
        let params = |name: &str| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.not_after = rcgen::date_time_ymd(2200, 1, 1);
            params
        };
        let key = || KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap();
        let root = CertifiedIssuer::self_signed(params("root"), key()).unwrap();
        let intermediate = CertifiedIssuer::signed_by(params("middle"), key(), &root).unwrap();
        Self { root_pem: encode_certificate(root.der()), intermediate }
    }

    fn issue(&self, dns_name: &str, usages: &[ExtendedKeyUsagePurpose], key: &KeyPair) -> Issued {
        let mut params = CertificateParams::new([dns_name.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, "own");
        params.distinguished_name.push(DnType::OrganizationalUnitName, "admin staff");
        params.extended_key_usages = usages.to_vec();
        let leaf = params.signed_by(key, &self.intermediate).unwrap();
        let chain = [leaf.der(), self.intermediate.der()].map(|der| encode_certificate(der));
        Issued { certificate_pem: chain.concat(), key_pem: encode_key(key.serialized_der()) }
    }
}

#[test]
fn node_and_client_certificates_are_not_interchangeable() {
    let key = new_key();
    let security = Setup::with_key(&key).open();
    let node = node_chain(&key, "a");
    let client = chain(&key.issue_client(NODE_DNS_NAME, &[], DAY).unwrap());
    assert_eq!(security.verify_node(&node).unwrap().name, "a");
    assert!(!security.verify_client(&client).unwrap().is_node);
    assert!(matches!(security.verify_node(&client), Err(SecurityError::NotNode { .. })));
    assert!(matches!(security.verify_client(&node), Err(SecurityError::NotClient { .. })));
}

#[test]
fn foreign_oversized_and_authority_certificates_are_refused() {
    let key = new_key();
    let security = Setup::with_key(&key).open();
    let authority = Pem::parse("ca", key.certificates_pem().as_bytes()).unwrap().certificates;
    let good = node_chain(&key, "a").remove(0);
    for (chain, expected) in [
        (node_chain(&new_key(), "a"), "not signed by a trusted authority"),
        (authority, "it is an authority's"),
        (vec![], "empty"),
        (vec![vec![0x30; 100].into()], "not a valid X.509"),
        (vec![good.clone(); 6], "at most"),
        (vec![good, vec![0; 17_000].into()], "at most"),
    ] {
        let error = security.verify(&chain).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn validity_starts_an_hour_before_issue_and_ends_at_expiry() {
    let key = new_key();
    let authority = Pem::parse("ca", key.certificates_pem().as_bytes()).unwrap();
    let (trust, chain) = (Trust::new(&[&authority]).unwrap(), node_chain(&key, "a"));
    let peer = trust.verify(&chain, now()).unwrap();
    let verify = |at: u64| trust.verify(&chain, UnixMs(at));
    verify(peer.issued_at.0 - 3_600_000).unwrap();
    verify(peer.expires_at.0).unwrap();
    let early = verify(peer.issued_at.0 - 3_601_000);
    assert!(matches!(early, Err(SecurityError::NotYetValid { .. })));
    assert!(matches!(verify(peer.expires_at.0 + 1), Err(SecurityError::Expired { .. })));
}

#[tokio::test]
async fn revocation_separates_certificates_issued_a_millisecond_apart() {
    let key = new_key();
    let setup = Setup::with_key(&key);
    let security = setup.open();
    let issue = || (node_chain(&key, "a"), chain(&key.issue_client("a", &[], DAY).unwrap()));
    let (old_node, old_client) = issue();
    wait_past(now()).await;
    let at = now();
    wait_past(at).await;
    let (new_node, new_client) = issue();

    setup.revoke(Revoked::Node("a".into()), at);
    assert!(matches!(security.verify_node(&old_node), Err(SecurityError::Revoked { .. })));
    let client = security.verify_client(&old_client).expect("a subject is not a node");
    setup.revoke(Revoked::Subject("a".into()), at);
    assert!(security.is_revoked(&client));
    assert!(matches!(security.verify_client(&old_client), Err(SecurityError::Revoked { .. })));
    security.verify_node(&new_node).unwrap();
    security.verify_client(&new_client).unwrap();
}

#[tokio::test]
async fn open_connection_learns_of_revocation_and_of_expiry_if_enforced() {
    let key = new_key();
    let mut setup = Setup::with_key(&key);
    let enforced = setup.open();
    setup.config.security.mode = Some(SecurityMode::Permissive);
    let permissive = setup.open();
    let _task = permissive.spawn_reload();
    let chain = chain(&key.issue_node("a", &[], Duration::from_secs(1)).unwrap());
    let mut tolerated = Box::pin(permissive.wait_until_invalid(&chain));
    assert!((&mut tolerated).now_or_never().is_none());

    assert!(matches!(enforced.wait_until_invalid(&chain).await, SecurityError::Expired { .. }));
    setup.revoke(Revoked::Node("a".into()), now());
    assert!(matches!(tolerated.await, SecurityError::Revoked { .. }));
}

#[test]
fn own_authority_makes_a_node_only_with_the_name_and_both_usages() {
    let (authority, key) = (OwnAuthority::new(), KeyPair::generate().unwrap());
    let node = authority.issue(NODE_DNS_NAME, &[ServerAuth, ClientAuth], &key);
    let security = Setup::with_certificate(&authority.root_pem, &node).open();
    let own = security.certificate();
    assert_eq!((&*own.name, own.units), ("own", vec!["admin staff".to_owned()]));
    assert_eq!(own.expires_at.secs().0, 7_258_118_400, "the intermediate expires first");
    assert!(security.token_keys().is_empty(), "a P-384 key signs no tokens");
    for (dns_name, usages) in [
        ("*.nomad.internal", &[ServerAuth, ClientAuth][..]),
        (NODE_DNS_NAME, &[ClientAuth]),
        (NODE_DNS_NAME, &[ServerAuth]),
        (NODE_DNS_NAME, &[]),
    ] {
        let other = authority.issue(dns_name, usages, &key);
        assert!(security.verify_node(&chain(&other)).is_err(), "{dns_name} {usages:?}");
        assert!(Setup::with_certificate(&authority.root_pem, &other).try_open().is_err());
    }
}

#[test]
fn proof_holds_only_for_its_message_with_every_type_of_key() {
    let authority = OwnAuthority::new();
    let foreign = Setup::with_key(&new_key()).open();
    for algorithm in
        [&rcgen::PKCS_ECDSA_P256_SHA256, &rcgen::PKCS_ECDSA_P384_SHA384, &rcgen::PKCS_ED25519]
    {
        let key = KeyPair::generate_for(algorithm).unwrap();
        let node = authority.issue(NODE_DNS_NAME, &[ServerAuth, ClientAuth], &key);
        let security = Setup::with_certificate(&authority.root_pem, &node).open();
        let proof = security.prove(b"peer 1");
        assert_eq!(security.verify_proof(b"peer 1", &proof).unwrap().1, chain(&node));
        assert!(security.verify_proof(b"peer 2", &proof).is_err());
        assert!(security.verify_proof(b"peer 1", &vec![0; PROOF_BYTES_MAX + 1]).is_err());
        let untrusted = foreign.verify_proof(b"peer 1", &proof);
        assert!(matches!(untrusted, Err(SecurityError::Untrusted { .. })));
    }
}

static NODE: LazyLock<Arc<NodeSecurity>> = LazyLock::new(|| Setup::with_key(&new_key()).open());

proptest! {
    #[test]
    fn changed_proof_is_refused(index: prop::sample::Index, mask in 1..=255_u8, is_cut: bool) {
        let mut proof = NODE.prove(b"peer");
        let index = index.index(proof.len());
        if is_cut { proof.truncate(index) } else { proof[index] ^= mask }
        prop_assert!(NODE.verify_proof(b"peer", &proof).is_err());
    }
}
