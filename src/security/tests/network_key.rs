use proptest::prelude::*;

use super::*;
use crate::{PeerCertificate, RotationStep, token_keys_of};

#[test]
fn key_loads_however_its_line_ends_were_changed() {
    let key = new_key();
    let clean = key.to_pem();
    for text in [
        clean.clone(),
        format!("\u{feff}{}", clean.replace('\n', "\r\n")),
        clean.replace('\n', "\r"),
        clean.replace('\n', "\\n"),
        clean.replace('\n', "\\r\\n"),
        clean.replace('\n', " "),
        clean.replace('\n', ""),
        format!("\"{}\"", clean.trim().replace('\n', "\n    ")),
    ] {
        assert_eq!(NetworkKey::load(&text).unwrap().to_pem(), clean);
        let setup = Setup::empty();
        let path = setup.write("network.key", &text);
        assert_eq!(NetworkKey::load(path.to_str().unwrap()).unwrap().to_pem(), clean);
    }
}

#[test]
fn unusable_key_is_refused_without_being_quoted() {
    let (key, other) = (new_key(), new_key());
    let whole = key.to_pem();
    let private = whole.strip_prefix(&key.certificates_pem()).unwrap();
    let body: Vec<_> = private.lines().filter(|line| !line.starts_with('-')).collect();
    let leaf = key.issue_node("a", &[], DAY).unwrap();
    for (text, expected) in [
        (whole[..whole.len() - 40].to_owned(), "incomplete"),
        (whole.replace(body[2], "*"), "damaged"),
        (whole.replace("BEGIN PRIVATE KEY-----\n", "BEGIN PRIVATE KEY--"), "damaged"),
        (whole.replace("PRIVATE", "ENCRYPTED PRIVATE"), "passphrase"),
        (whole.replace("PRIVATE", "EC PRIVATE"), "PKCS #8"),
        (key.certificates_pem(), "needs one private key"),
        (other.certificates_pem() + private, "lacks the certificate"),
        (leaf.certificate_pem + &leaf.key_pem, "not an authority's"),
        (body.join(""), "\"(hidden)\" cannot be read"),
        (body.join("\n"), "\"(hidden)\" cannot be read"),
        ("/no/such/network.key".to_owned(), "\"/no/such/network.key\" cannot be read"),
    ] {
        let error = NetworkKey::load(&text).unwrap_err();
        assert!(error.to_string().contains(expected), "{error} lacks {expected}");
        let shown = format!("{error} {error:?}");
        assert!(body.iter().all(|line| !shown.contains(&line[..16])), "{shown}");
    }
    assert_eq!(format!("{key:?}"), format!("NetworkKey({})", key.signing_key().0));
    assert_eq!(format!("{:?}", key.issue_client("a", &[], DAY).unwrap()), "Issued { .. }");
}

#[test]
fn rotation_takes_its_steps_in_order_across_saves() {
    let mut key = new_key();
    let ids = |key: &NetworkKey| -> Vec<String> {
        token_keys_of(&key.certificates_pem()).unwrap().into_iter().map(|(id, _)| id).collect()
    };
    let steps = [RotationStep::Add, RotationStep::Switch, RotationStep::Finish];
    for _ in 0..2 {
        let (old, mut history) = (key.signing_key().0, Vec::new());
        for step in steps {
            let before = key.to_pem();
            for wrong in steps.into_iter().filter(|other| *other != step) {
                let error = key.rotate(wrong).unwrap_err();
                assert!(matches!(error, SecurityError::RotationOrder { next, .. } if next == step));
                assert_eq!(key.to_pem(), before);
            }
            key.rotate(step).unwrap();
            key = NetworkKey::load(&key.to_pem()).unwrap();
            assert_eq!(ids(&key)[0], key.signing_key().0);
            history.push(ids(&key));
        }
        let new = key.signing_key().0;
        assert_ne!(old, new);
        assert_eq!(history, [vec![&*old, &*new], vec![&*new, &*old], vec![&*new]]);
    }
}

#[test]
fn issued_certificate_names_its_holder() {
    let key = new_key();
    let before = crate::certificate::now();
    let roles = ["player".to_owned(), "read,write:item:*".to_owned()];
    let issued = key.issue_client("zoë", &roles, DAY).unwrap();
    let client = PeerCertificate::parse(&chain(&issued)[0]).unwrap();
    assert_eq!((&*client.name, &*client.units, client.is_node), ("zoë", &roles[..], false));
    assert!((before..=crate::certificate::now()).contains(&client.issued_at));
    assert!((86_400_000..86_401_000).contains(&(client.expires_at.0 - client.issued_at.0)));
}

#[test]
fn bad_names_and_lifetimes_are_refused() {
    let key = new_key();
    let node = |name: &str, hostname: &str, lifetime| {
        key.issue_node(name, &[hostname.to_owned()], lifetime).map_err(|error| error.to_string())
    };
    for hostname in ["*.game.example", "Node.Example.", "10.0.0.1", "::1"] {
        node("a", hostname, DAY).unwrap();
    }
    for hostname in ["", "a b", "host:80", "https://host", "*", "café"] {
        assert!(node("a", hostname, DAY).unwrap_err().contains(&format!("{hostname:?}")));
    }
    for name in ["", "a\nb", &"a".repeat(257)] {
        assert!(node(name, "host", DAY).unwrap_err().contains("1 to 256 bytes"));
    }
    for lifetime in [Duration::ZERO, Duration::MAX] {
        assert!(node("a", "host", lifetime).unwrap_err().contains("the lifetime"));
    }
    let error = key.issue_client("a", &["r".repeat(20_000)], DAY).unwrap_err();
    assert!(error.to_string().contains("fewer host names or roles"), "{error}");
}

proptest! {
    #[test]
    fn cut_file_never_trusts_fewer_authorities(fraction in 0.0..1.0) {
        let mut key = new_key();
        key.rotate(RotationStep::Add).unwrap();
        let whole = key.to_pem();
        let cut = &whole[..(whole.len() as f64 * fraction) as usize];
        if let Ok(loaded) = Pem::parse("key", cut.as_bytes()).and_then(|pem| NetworkKey::from_pem(&pem)) {
            prop_assert_eq!(loaded.certificates_pem(), key.certificates_pem());
        }
    }
}
