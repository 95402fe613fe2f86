//! Tests of tokens and client certificates. `openssl` generates the provider's keys in the long set, since
//! ring cannot generate RSA keys.

use std::{fs, path::Path, process::Command, sync::Arc};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::{
    hmac,
    rand::SystemRandom,
    signature::{self as schemes, EcdsaKeyPair, Ed25519KeyPair, RsaKeyPair},
};
use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use serde_json::Value;
use tempfile::TempDir;
use x509_parser::{
    prelude::{FromDer as _, SubjectPublicKeyInfo},
    public_key::PublicKey,
};

use super::{signature::Algorithm, *};
use crate::NodeSecurity;
use nomad_config::{Config, TokensConfig};
use nomad_core::{
    access::Verb,
    model::{node_id::NodeId, object::ObjectId},
    revocation::{Revocations, Revoked},
};
use nomad_ports::RevocationSender;

const HOUR: Duration = Duration::from_secs(3_600);
const PROVIDER: &str = "https://login.example";

fn now() -> UnixMs {
    SystemClock::new().wall()
}

fn spec(subject: &str, grants: &[&str]) -> TokenSpec {
    let grants = grants.iter().map(|grant| (*grant).to_owned()).collect();
    TokenSpec { subject: subject.into(), grants, roles: Vec::new(), lifetime: HOUR }
}

struct Fixture {
    key: NetworkKey,
    verifier: TokenVerifier,
    revocations: RevocationSender,
}

fn config(key: &NetworkKey, provider_files: &[&Path]) -> Config {
    let mut config = Config::default();
    let security = &mut config.security;
    security.network_key = Some(key.to_pem().into());
    security.roles = vec!["player=move:player:{sub} read:item:*".into()];
    if !provider_files.is_empty() {
        security.tokens.keys = provider_files.iter().map(|it| it.display().to_string()).collect();
        security.tokens.issuer = Some(PROVIDER.into());
        security.tokens.audience = Some("game".into());
        security.tokens.role_claim = "realm_access.roles".into();
    }
    config
}

impl Fixture {
    fn new(provider_files: &[&Path]) -> Self {
        Self::with(provider_files, |_| {})
    }

    fn with(provider_files: &[&Path], configure: impl FnOnce(&mut TokensConfig)) -> Self {
        let (key, revocations) =
            (NetworkKey::generate("test").unwrap(), RevocationSender::default());
        let mut config = config(&key, provider_files);
        configure(&mut config.security.tokens);
        let security =
            NodeSecurity::open(&config, NodeId::from_key([7; 32]), revocations.subscribe());
        let security = security.unwrap().unwrap();
        let verifier = TokenVerifier::new(security, &config.security, revocations.subscribe());
        Self { key, verifier: verifier.unwrap(), revocations }
    }

    fn accept(&self, token: &str) -> Result<Arc<Credential>, TokenError> {
        let credential = self.verifier.verify(token)?;
        self.verifier.check(&credential, now()).map(|()| credential)
    }

    /// Returns why a token is refused, and asserts that the reason has no part of it.
    #[track_caller]
    fn refusal(&self, token: &str) -> String {
        let text = self.accept(token).unwrap_err().to_string();
        assert!(token.split('.').all(|part| part.len() < 12 || !text.contains(part)), "{text}");
        text
    }

    /// Signs valid claims, after `change`, with the network key.
    fn sign(&self, change: impl FnOnce(&mut Value)) -> String {
        let mut claims = claims(ISSUER, ISSUER);
        change(&mut claims);
        signature::sign(&json!({"alg": "ES256"}), &claims, self.key.signing_key().1).unwrap()
    }

    fn revoke(&self, subject: &str, at: UnixMs) {
        let mut list = Revocations::default();
        list.merge(vec![(Revoked::Subject(subject.into()), at)]);
        self.revocations.send_replace(Arc::new(list));
    }
}

fn claims(issuer: &str, audience: &str) -> Value {
    json!({"iss": issuer, "aud": audience, "sub": "1", "exp": now().0 / 1000 + 3_600})
}

fn may(credential: &Credential, verb: Verb, id: &str) -> bool {
    credential.access().check(verb, &ObjectId::parse(id).unwrap()).is_ok()
}

#[test]
fn token_has_its_grants_and_those_of_known_roles() {
    let fixture = Fixture::new(&[]);
    let roles = vec!["player".into(), "unknown".into()];
    let spec = TokenSpec { roles, ..spec("1", &["write:note:{sub}", "read:item:*"]) };
    let at = now();
    let token = create_at(&fixture.key, &spec, at).unwrap();
    assert!(fixture.verifier.cached(&token).unwrap().is_none());
    let credential = fixture.accept(&token).unwrap();
    assert_eq!(credential.grants(), ["write:note:{sub}", "read:item:*", "move:player:{sub}"]);
    assert!(may(&credential, Verb::Move, "player:1") && !may(&credential, Verb::Move, "player:10"));
    let denied = credential.access().check_admin().unwrap_err().to_string();
    assert!(denied.ends_with(r#"its roles ["unknown"] are not in security.roles"#), "{denied}");
    assert!(Arc::ptr_eq(&fixture.verifier.cached(&token).unwrap().unwrap(), &credential));
    assert_eq!(format!("{credential:?}"), r#"token of "1""#);

    let contents = verify_with_authority(&token, &fixture.key.certificates_pem()).unwrap();
    assert_eq!((contents.subject(), contents.issued_at()), (Some("1"), Some(at)));
    assert_eq!(inspect(&token).unwrap(), contents);
    let other = NetworkKey::generate("other").unwrap().certificates_pem();
    assert!(matches!(verify_with_authority(&token, &other), Err(TokenError::UnknownKey { .. })));
}

#[test]
fn invalid_specification_makes_no_token() {
    let key = NetworkKey::generate("test").unwrap();
    let long = format!("read:{}", "x".repeat(900));
    for (spec, reason) in [
        (spec("", &[]), "subject"),
        (spec("1", &["reed:a"]), "reed:a"),
        (spec("1", &["read:player:{sub}*"]), "separator"),
        (spec("1", &[&*long; 20]), "at most 15360"),
    ] {
        let error = create(&key, &spec).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    let endless = create(&key, &TokenSpec { lifetime: Duration::MAX, ..spec("1", &[]) }).unwrap();
    let expires_at = inspect(&endless).unwrap().expires_at().unwrap();
    assert_eq!(rfc3339(expires_at), "9999-12-31T23:59:59.999Z");
}

#[test]
fn cached_token_expires_and_is_revoked_to_the_millisecond() {
    let (fixture, at) = (Fixture::new(&[]), now());
    let [earlier, later] = [at, UnixMs(at.0 + 1)]
        .map(|at| fixture.accept(&create_at(&fixture.key, &spec("1", &[]), at).unwrap()).unwrap());
    let undated = fixture.accept(&fixture.sign(|_| {})).unwrap();
    let check = |credential, at| fixture.verifier.check(credential, at);
    assert!(check(&later, UnixMs(later.expires_at().0 - 1)).is_ok());
    assert!(matches!(check(&later, later.expires_at()), Err(TokenError::Expired { .. })));
    fixture.revoke("1", at);
    assert!(matches!(check(&earlier, at), Err(TokenError::Revoked { .. })));
    assert!(matches!(check(&undated, at), Err(TokenError::Revoked { .. })));
    assert!(check(&later, at).is_ok());
}

#[test]
fn missing_or_mistyped_claim_is_refused() {
    let (fixture, soon) = (Fixture::new(&[]), now().0 / 1000 + 600);
    for (name, value, reason) in [
        ("exp", None, "claim exp"),
        ("exp", Some(json!(soon.to_string())), "claim exp"),
        ("exp", Some(Value::Null), "claim exp"),
        ("exp", Some(json!(-1)), "claim exp"),
        ("exp", Some(json!(1)), "expired at 1970-01-01T00:00:01"),
        ("nbf", Some(json!(soon)), "not valid before"),
        ("nbf", Some(json!(soon.to_string())), "claim nbf"),
        ("iat", Some(json!(soon)), "not valid before"),
        ("iat", Some(json!(1e300)), "not valid before 9999"),
        ("sub", None, "claim sub"),
        ("sub", Some(json!(1)), "claim sub"),
        ("sub", Some(json!("a\nb")), "control characters"),
        ("iss", None, "claim iss"),
        ("iss", Some(json!(PROVIDER)), "not trusted"),
        ("aud", None, "audience"),
        ("aud", Some(json!(["game"])), "audience"),
        ("grants", Some(json!([1])), "claim grants"),
        ("grants", Some(json!("admin root")), "\"root\""),
    ] {
        let token = fixture.sign(|claims| match value {
            Some(value) => claims[name] = value,
            None => drop(claims.as_object_mut().unwrap().remove(name)),
        });
        let refusal = fixture.refusal(&token);
        assert!(refusal.contains(reason), "{name}: {refusal}");
    }
    let lenient = fixture.sign(|claims| {
        (claims["aud"], claims["nbf"]) = (json!(["game", ISSUER]), json!(soon - 590));
        claims["grants"] = json!("metrics read:a");
    });
    assert_eq!(fixture.accept(&lenient).unwrap().grants(), ["metrics", "read:a"]);
}

#[test]
fn token_without_the_right_signature_is_refused() {
    let fixture = Fixture::new(&[]);
    let encode = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
    let mut admin = claims(ISSUER, ISSUER);
    admin["grants"] = json!(["admin"]);
    let valid = fixture.sign(|_| {});
    let (message, signature) = valid.rsplit_once('.').unwrap();
    let with_header =
        |header: Value, end: &str| format!("{}.{}.{end}", encode(&header), encode(&admin));
    // The public key as the secret of an HMAC.
    let (_, point) = token_keys_of(&fixture.key.certificates_pem()).unwrap().remove(0);
    let unsigned = signature::message(&json!({"alg": "HS256"}), &admin);
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &point), unsigned.as_bytes());
    let confused = format!("{unsigned}.{}", URL_SAFE_NO_PAD.encode(tag));
    let foreign = Fixture::new(&[]);
    for (token, reason) in [
        (with_header(json!({"alg": "none"}), ""), "algorithm is \"none\""),
        (with_header(json!({}), ""), "algorithm is \"\""),
        (with_header(json!({"alg": "ES256"}), signature), "signature is wrong"),
        (with_header(json!({"alg": "RS256"}), signature), "no trusted key"),
        (with_header(json!({"alg": "ES256", "crit": ["b64"]}), signature), "crit"),
        (confused, "algorithm is \"HS256\""),
        (format!("{message}."), "signature is wrong"),
        (format!("{message}.{}", URL_SAFE_NO_PAD.encode([0; 64])), "signature is wrong"),
        (format!("{valid}.x"), "three parts"),
        (message.to_owned(), "three parts"),
        ("..".to_owned(), "header is not"),
        (
            format!("{}.{}.", encode(&json!({})), URL_SAFE_NO_PAD.encode("[".repeat(5_000))),
            "claims",
        ),
        ("x".repeat(TOKEN_BYTES_MAX + 1), "15361 bytes"),
        (foreign.sign(|_| {}), "signature is wrong"),
        (create(&foreign.key, &spec("1", &["admin"])).unwrap(), "no trusted key"),
    ] {
        let refusal = fixture.refusal(&token);
        assert!(refusal.contains(reason), "{reason}: {refusal}");
        assert!(!matches!(fixture.verifier.cached(&token), Ok(Some(_))));
    }
}

#[test]
fn client_certificate_has_roles_and_grants_until_revoked() {
    let fixture = Fixture::new(&[]);
    let verify = |pem: &str| {
        let chain = CertificateDer::pem_slice_iter(pem.as_bytes()).map(Result::unwrap).collect();
        fixture.verifier.verify_certificate(&chain)
    };
    let misspelt = fixture.key.issue_client("1", &["speed:7,5".to_owned()], HOUR).unwrap();
    assert!(verify(&misspelt.certificate_pem).is_err());
    let units = ["player".to_owned(), "metrics".to_owned()];
    let issued = fixture.key.issue_client("1", &units, HOUR).unwrap();
    let credential = verify(&issued.certificate_pem).unwrap();
    assert_eq!(credential.grants(), ["move:player:{sub}", "read:item:*", "metrics"]);
    assert!(fixture.verifier.check(&credential, now()).is_ok());
    let expired = fixture.verifier.check(&credential, credential.expires_at());
    assert!(matches!(expired, Err(TokenError::Expired { kind: "certificate", .. })));
    fixture.revoke("1", UnixMs(now().0 + 1_000));
    assert!(matches!(fixture.verifier.check(&credential, now()), Err(TokenError::Revoked { .. })));

    let foreign = NetworkKey::generate("other").unwrap().issue_client("2", &units, HOUR).unwrap();
    assert!(verify(&foreign.certificate_pem).is_err());
    assert!(verify(&fixture.key.issue_node("2", &[], HOUR).unwrap().certificate_pem).is_err());
}

/// A key pair of the identity provider.
struct ProviderKey {
    algorithm: Algorithm,
    /// In PKCS #8.
    private: Vec<u8>,
    public_pem: Vec<u8>,
    web_key: Value,
}

fn openssl(dir: &Path, arguments: &str) -> Vec<u8> {
    let output = Command::new("openssl").args(arguments.split(' ')).current_dir(dir).output();
    let output = output.expect("this test needs openssl");
    assert!(output.status.success(), "{arguments}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

impl ProviderKey {
    fn ed25519() -> Self {
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
        let public_der = rcgen::PublicKeyData::subject_public_key_info(&pair);
        let x = URL_SAFE_NO_PAD.encode(pair.public_key_raw());
        Self {
            algorithm: Algorithm::EdDSA,
            private: pair.serialize_der(),
            public_pem: ::pem::encode(&::pem::Pem::new("PUBLIC KEY", public_der)).into(),
            web_key: json!({"kty": "OKP", "crv": "Ed25519", "x": x, "kid": "EdDSA"}),
        }
    }

    /// Generates a key with `openssl`, and leaves it in the file `key`.
    fn generate(dir: &Path, algorithm: Algorithm) -> Self {
        let (kind, curve) = match algorithm {
            Algorithm::ES256 => ("EC -pkeyopt ec_paramgen_curve:P-256", "P-256"),
            Algorithm::ES384 => ("EC -pkeyopt ec_paramgen_curve:P-384", "P-384"),
            Algorithm::EdDSA => ("ED25519", "Ed25519"),
            _ => ("RSA", ""),
        };
        openssl(dir, &format!("genpkey -out key -algorithm {kind}"));
        let private = openssl(dir, "pkcs8 -topk8 -nocrypt -in key -outform DER");
        let public_der = openssl(dir, "pkey -in key -pubout -outform DER");
        let (_, info) = SubjectPublicKeyInfo::from_der(&public_der).unwrap();
        let text = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let mut web_key = match info.parsed().unwrap() {
            PublicKey::RSA(key) => {
                json!({"kty": "RSA", "n": text(&key.modulus[1..]), "e": text(key.exponent)})
            }
            PublicKey::EC(point) => {
                let (x, y) = point.data()[1..].split_at(point.data().len() / 2);
                json!({"kty": "EC", "crv": curve, "x": text(x), "y": text(y)})
            }
            _ => json!({"kty": "OKP", "crv": curve, "x": text(&info.subject_public_key.data)}),
        };
        web_key["kid"] = json!(format!("{algorithm:?}"));
        Self { algorithm, private, public_pem: openssl(dir, "pkey -in key -pubout"), web_key }
    }

    fn sign_as(&self, algorithm: Algorithm, mut claims: Value) -> String {
        claims["realm_access"] = json!({"roles": ["offline_access", "player"]});
        let header = json!({"alg": format!("{algorithm:?}"), "kid": self.web_key["kid"]});
        self.sign_message(algorithm, &signature::message(&header, &claims))
    }

    fn sign_message(&self, algorithm: Algorithm, message: &str) -> String {
        let (private, bytes, random) = (&self.private, message.as_bytes(), SystemRandom::new());
        let ecdsa = |scheme| {
            let pair = EcdsaKeyPair::from_pkcs8(scheme, private, &random).unwrap();
            pair.sign(&random, bytes).unwrap().as_ref().to_vec()
        };
        let rsa = |scheme| {
            let pair = RsaKeyPair::from_pkcs8(private).unwrap();
            let mut signature = vec![0; pair.public().modulus_len()];
            pair.sign(scheme, &random, bytes, &mut signature).unwrap();
            signature
        };
        let signature = match algorithm {
            Algorithm::ES256 => ecdsa(&schemes::ECDSA_P256_SHA256_FIXED_SIGNING),
            Algorithm::ES384 => ecdsa(&schemes::ECDSA_P384_SHA384_FIXED_SIGNING),
            Algorithm::EdDSA => {
                let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(private).unwrap();
                pair.sign(bytes).as_ref().to_vec()
            }
            Algorithm::RS256 => rsa(&schemes::RSA_PKCS1_SHA256),
            Algorithm::RS384 => rsa(&schemes::RSA_PKCS1_SHA384),
            Algorithm::RS512 => rsa(&schemes::RSA_PKCS1_SHA512),
            Algorithm::PS256 => rsa(&schemes::RSA_PSS_SHA256),
            Algorithm::PS384 => rsa(&schemes::RSA_PSS_SHA384),
            Algorithm::PS512 => rsa(&schemes::RSA_PSS_SHA512),
        };
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
    }

    fn sign(&self) -> String {
        self.sign_as(self.algorithm, claims(PROVIDER, "game"))
    }
}

#[test]
fn long_provider_keys_of_each_type_verify_from_pem_and_key_set() {
    use Algorithm::{ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512};
    if nomad_doubles::skip_long() {
        return;
    }
    let dir = TempDir::new().unwrap();
    let [pem, set, other] = ["pem", "set", "other"].map(|name| dir.path().join(name));
    let keys = [ES256, ES384, EdDSA, RS256].map(|it| ProviderKey::generate(dir.path(), it));
    fs::write(&pem, keys.each_ref().map(|key| &key.public_pem[..]).concat()).unwrap();
    let mut listed = keys.each_ref().map(|key| key.web_key.clone()).to_vec();
    listed[3]["alg"] = json!("RS256");
    listed.extend([json!({"kty": "oct", "k": "c2VjcmV0"}), json!({"kty": "future"})]);
    fs::write(&set, json!({"keys": listed}).to_string()).unwrap();
    for (file, allows_other_algorithms) in [(&pem, true), (&set, false)] {
        let fixture = Fixture::new(&[file]);
        for key in &keys {
            assert!(may(&fixture.accept(&key.sign()).unwrap(), Verb::Move, "player:1"));
            let refusal = |claims| fixture.refusal(&key.sign_as(key.algorithm, claims));
            assert!(refusal(claims(PROVIDER, "shop")).contains("audience"));
            assert!(refusal(claims("https://other.example", "game")).contains("issuer"));
            assert!(refusal(claims(ISSUER, ISSUER)).contains("no trusted key"));
        }
        for algorithm in [RS384, RS512, PS256, PS384, PS512] {
            let accepted = fixture.accept(&keys[3].sign_as(algorithm, claims(PROVIDER, "game")));
            assert_eq!(accepted.is_ok(), allows_other_algorithms, "{algorithm:?}");
        }
        assert!(fixture.accept(&fixture.sign(|_| {})).is_ok());
    }
    for form in ["rsa -in key -RSAPublicKey_out", "req -x509 -key key -subj /CN=login"] {
        fs::write(&other, openssl(dir.path(), form)).unwrap();
        assert!(Fixture::new(&[&other]).accept(&keys[3].sign()).is_ok(), "{form}");
    }
}

#[test]
fn reload_adds_and_removes_keys_and_ignores_broken_file() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("keys");
    let [old, new] = [(); 2].map(|()| ProviderKey::ed25519());
    fs::write(&file, &old.public_pem).unwrap();
    let fixture = Fixture::new(&[&file]);
    let cached = fixture.accept(&old.sign()).unwrap();
    let reload = |contents: &[u8]| {
        fs::write(&file, contents).unwrap();
        fixture.verifier.reload();
        (fixture.verifier.check(&cached, now()).is_ok(), fixture.accept(&new.sign()).is_ok())
    };
    assert_eq!([reload(b"{\"ke"), reload(b"{\"ke")], [(true, false); 2]);
    assert_eq!(fixture.verifier.reload_failures(), 1);
    assert_eq!(reload(&[&old.public_pem[..], &new.public_pem].concat()), (true, true));
    assert_eq!(reload(&new.public_pem), (false, true));
    assert_eq!(reload(br#"{"keys": []}"#), (false, false));
}

#[test]
fn long_unusable_key_file_is_named_with_the_reason() {
    if nomad_doubles::skip_long() {
        return;
    }
    let (dir, key) = (TempDir::new().unwrap(), NetworkKey::generate("test").unwrap());
    let file = dir.path().join("keys");
    let error = || check_provider_keys(&config(&key, &[&file]).security).unwrap_err().to_string();
    assert!(error().contains("No such file"), "{}", error());
    openssl(dir.path(), "genpkey -out weak -algorithm RSA -pkeyopt rsa_keygen_bits:1024");
    let mut for_encryption = ProviderKey::generate(dir.path(), Algorithm::ES256).web_key;
    let too_many = json!({"keys": vec![&for_encryption; 33]}).to_string();
    for_encryption["use"] = json!("enc");
    for (contents, reason) in [
        (Vec::new(), "no public key"),
        (key.to_pem().into(), "neither a public key nor a certificate"),
        (openssl(dir.path(), "pkey -in weak -pubout"), "2048 to 8192 bits"),
        (b"{}".into(), "no list `keys`"),
        (json!({"keys": [for_encryption]}).to_string().into(), "none of its keys"),
        (too_many.into(), "33 keys"),
        (vec![b' '; 2 << 20], "more than 1048576 bytes"),
    ] {
        fs::write(&file, contents).unwrap();
        assert!(
            error().contains(reason) && error().contains(file.to_str().unwrap()),
            "{}",
            error()
        );
    }
}

/// Returns a provider's key, and a node that trusts it.
fn provider(configure: impl FnOnce(&mut TokensConfig)) -> (ProviderKey, Fixture) {
    let dir = TempDir::new().unwrap();
    let (file, mut key) = (dir.path().join("set"), ProviderKey::ed25519());
    key.web_key["alg"] = json!("Ed25519");
    fs::write(&file, json!({"keys": [key.web_key]}).to_string()).unwrap();
    (key, Fixture::with(&[&file], configure))
}

/// Signs valid claims after `change`.
fn signed(key: &ProviderKey, change: impl FnOnce(&mut Value)) -> String {
    let mut claims = claims(PROVIDER, "game");
    change(&mut claims);
    key.sign_as(key.algorithm, claims)
}

#[test]
fn algorithm_may_be_named_after_its_curve() {
    let (key, fixture) = provider(|_| {});
    let message = signature::message(&json!({"alg": "Ed25519"}), &claims(PROVIDER, "game"));
    assert!(fixture.accept(&key.sign_message(key.algorithm, &message)).is_ok());
}

#[test]
fn client_id_counts_only_without_an_audience() {
    let (key, fixture) = provider(|_| {});
    for (audience, client, is_valid) in
        [(None, "game", true), (None, "shop", false), (Some("shop"), "game", false)]
    {
        let token = signed(&key, |claims| {
            claims["client_id"] = json!(client);
            match audience {
                Some(audience) => claims["aud"] = json!(audience),
                None => drop(claims.as_object_mut().unwrap().remove("aud")),
            }
        });
        assert_eq!(fixture.accept(&token).is_ok(), is_valid, "{audience:?} {client}");
    }
}

#[test]
fn token_may_list_two_hundred_groups() {
    let (key, fixture) = provider(|tokens| tokens.role_claim = "groups".into());
    let groups: Vec<_> = (0..200).map(|group| format!("{group:036}")).collect();
    let token = signed(&key, |claims| {
        (claims["groups"], claims["others"]) = (json!(groups), json!("x".repeat(2_000)));
    });
    assert!(token.len() > 13_000);
    assert_eq!(fixture.accept(&token).unwrap().access().unknown_roles(), &groups[..8]);
}

#[test]
fn backdated_token_is_revoked_only_if_it_was_issued_before() {
    let issued = |key, ago_secs: u64| {
        signed(key, |claims| claims["iat"] = json!(now().0 / 1000 - ago_secs - 300))
    };
    let revoked_at = UnixMs(now().0 - 60_000);
    let (key, fixture) = provider(|_| {});
    fixture.revoke("1", revoked_at);
    assert!(fixture.refusal(&issued(&key, 0)).contains("security.tokens.backdate"));
    let (other, fixture) = provider(|tokens| tokens.backdate = Duration::from_secs(300));
    fixture.revoke("1", revoked_at);
    assert!(fixture.accept(&issued(&other, 0)).is_ok());
    assert!(fixture.refusal(&issued(&other, 120)).contains("revoked"));
}

#[test]
fn subject_with_a_separator_needs_another_claim() {
    let federated = |claims: &mut Value| {
        (claims["sub"], claims["user"]) = (json!("f:7:ada"), json!({"name": "ada"}));
        claims["grants"] = json!("write:bag:{sub}:*");
    };
    let (key, fixture) = provider(|_| {});
    let refusal = fixture.refusal(&signed(&key, federated));
    assert!(refusal.contains("f:7:ada") && refusal.contains("subjectClaim"), "{refusal}");
    let (key, fixture) = provider(|tokens| tokens.subject_claim = "user.name".into());
    assert!(may(&fixture.accept(&signed(&key, federated)).unwrap(), Verb::Write, "bag:ada:1"));
    assert_eq!(fixture.accept(&fixture.sign(|_| {})).unwrap().access().subject(), "1");
}
