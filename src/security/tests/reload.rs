use std::os::unix::fs::symlink;

use super::*;
use crate::{RotationStep, SecurityMode, certificate::now};

#[test]
fn node_without_key_is_open_unless_its_mode_needs_one() {
    let mut setup = Setup::empty();
    let open = |setup: &Setup| {
        NodeSecurity::open(&setup.config, NodeId::from_key([7; 32]), setup.revocations.subscribe())
    };
    assert!(open(&setup).unwrap().is_none());
    setup.config.security.mode = Some(SecurityMode::Enforced);
    assert!(matches!(open(&setup), Err(SecurityError::Config(_))));
}

#[test]
fn rotation_changes_trust_first_and_the_certificate_second() {
    let mut key = new_key();
    let setup = Setup::with_key(&key);
    let (security, old) = (setup.open(), node_chain(&key, "old"));
    let mut step = |step| {
        let (before, changes) = (security.certificate(), security.changes());
        let proof = security.prove(b"");
        key.rotate(step).unwrap();
        setup.write("network.key", &key.to_pem());
        security.refresh();
        assert!(!changes.has_changed().unwrap(), "the file may still be incomplete");
        security.refresh();
        assert!(changes.has_changed().unwrap());
        let own = |proof: &[u8]| crate::proof::signer_chain(b"", proof).unwrap();
        assert_eq!(before.name, security.certificate().name);
        let is_reissued = own(&proof) != own(&security.prove(b""));
        (security.token_keys().len(), is_reissued, security.verify_node(&old).is_ok())
    };
    assert_eq!(step(RotationStep::Add), (2, false, true));
    assert_eq!(step(RotationStep::Switch), (2, true, true));
    assert_eq!(step(RotationStep::Finish), (1, false, false));
    security.verify_proof(b"", &security.prove(b"")).unwrap();
}

#[test]
fn failed_reload_keeps_the_old_certificate() {
    let key = new_key();
    let [old, new] = ["old", "new"].map(|name| key.issue_node(name, &[], DAY).unwrap());
    let foreign = new_key().issue_node("foreign", &[], DAY).unwrap();
    let client = key.issue_client("client", &[], DAY).unwrap();
    let setup = Setup::with_certificate(&key.certificates_pem(), &old);
    let security = setup.open();
    for (certificate, private, expected) in [
        (&new.certificate_pem[..200], &*new.key_pem, "incomplete"),
        ("", &new.key_pem, "not PEM"),
        (&new.certificate_pem, &old.key_pem, "it is not the key of"),
        (&new.key_pem, &new.certificate_pem, "holds no certificate"),
        (&foreign.certificate_pem, &foreign.key_pem, "not signed by a trusted authority"),
        (&client.certificate_pem, &client.key_pem, "not a node's"),
    ] {
        setup.write("tls.crt", certificate);
        setup.write("tls.key", private);
        let failures = security.stats().reload_failures;
        reload(&security);
        assert_eq!(security.stats().reload_failures, failures + 1);
        assert_eq!(security.certificate().name, "old");
        let error = setup.try_open().unwrap_err().to_string();
        assert!(error.contains(expected) && error.contains("tls."), "{error}");
    }
    fs::remove_file(setup.dir.path().join("tls.crt")).unwrap();
    reload(&security);
    assert_eq!(security.certificate().name, "old");
    setup.write("tls.crt", &new.certificate_pem);
    setup.write("tls.key", &new.key_pem);
    reload(&security);
    assert_eq!(security.certificate().name, "new");
}

#[test]
fn swapped_symbolic_link_is_reloaded() {
    let [old, new] = [new_key(), new_key()];
    let mut setup = Setup::empty();
    let dir = setup.dir.path().to_owned();
    // The layout of a Kubernetes secret volume.
    let mount = |version: &str, key: &NetworkKey| {
        fs::create_dir(dir.join(version)).unwrap();
        fs::write(dir.join(version).join("network.key"), key.to_pem()).unwrap();
        symlink(version, dir.join("..next")).unwrap();
        fs::rename(dir.join("..next"), dir.join("..data")).unwrap();
    };
    mount("..1", &old);
    symlink("..data/network.key", dir.join("network.key")).unwrap();
    setup.config.security.network_key = Some(dir.join("network.key").into());
    let security = setup.open();
    mount("..2", &new);
    reload(&security);
    assert_eq!(security.token_keys()[0].0, new.signing_key().0);
}

#[tokio::test]
async fn certificate_is_renewed_at_half_its_lifetime_unless_revoked() {
    let mut setup = Setup::with_key(&new_key());
    let lasting = setup.open();
    setup.config.security.certificate_lifetime = Duration::from_secs(1);
    let (renewing, changes) = (setup.open(), lasting.changes());
    let first = renewing.certificate();
    // A broken file must not prevent it.
    setup.write("network.key", "");
    wait_past(UnixMs(first.issued_at.0 + 500)).await;
    reload(&lasting);
    reload(&renewing);
    assert!(!changes.has_changed().unwrap());
    let second = renewing.certificate();
    assert!(second.issued_at > first.issued_at);

    wait_past(UnixMs(second.issued_at.0 + 500)).await;
    setup.revoke(Revoked::Node(second.name.clone()), now());
    reload(&renewing);
    assert_eq!(renewing.certificate(), second);
}
