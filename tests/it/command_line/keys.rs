//! The commands that need no node: `nomad network init`, `issue` and `rotate`, and `nomad token
//! create` and `inspect`.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::Path,
};

use serde_json::json;
use tempfile::TempDir;

use crate::support::{
    assert_mentions,
    cli::{Invocation, nomad},
};

/// A working directory with a network key in `secrets`.
struct Workspace(TempDir);

impl Workspace {
    async fn new() -> Self {
        let workspace = Self(TempDir::new().unwrap());
        workspace.run("network init secrets").ok().await;
        workspace
    }

    /// Prepares a command whose arguments have no spaces.
    fn run(&self, line: &str) -> Invocation {
        nomad(line.split(' ')).cwd(self.0.path())
    }

    fn with_key(&self, line: &str) -> Invocation {
        self.run(line).env("SECURITY_NETWORKKEY", "secrets/network.key")
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.0.path().join(file)).unwrap()
    }

    fn mode(&self, file: impl AsRef<Path>) -> u32 {
        self.0.path().join(file).metadata().unwrap().permissions().mode() & 0o777
    }

    async fn token(&self) -> String {
        self.with_key("token create ada --grant read:*").ok().await.text()
    }

    async fn is_valid(&self, token: &str) -> bool {
        self.run("token inspect --ca secrets/ca.crt").stdin(token).run().await.code == 0
    }
}

#[tokio::test]
async fn init_writes_a_private_key_and_never_replaces_it() {
    let dir = Workspace::new().await;
    let modes = ["secrets", "secrets/network.key", "secrets/ca.crt"].map(|file| dir.mode(file));
    assert_eq!(modes, [0o700, 0o600, 0o644]);
    let key = dir.read("secrets/network.key");
    assert!(key.contains("PRIVATE KEY") && !dir.read("secrets/ca.crt").contains("PRIVATE KEY"));
    assert_mentions(&dir.run("network init secrets").fails(1).await, "nomad network rotate");
    assert_eq!(dir.read("secrets/network.key"), key);
}

#[tokio::test]
async fn created_token_is_the_only_output_and_inspect_verifies_it() {
    let (dir, other) = (Workspace::new().await, Workspace::new().await);
    let line =
        ["token", "create", "ada", "--grant", "read:a* move:b", "--role", "player", "--ttl=1h"];
    let key = dir.read("secrets/network.key");
    let created = nomad(line).env("SECURITY_NETWORKKEY", &key).ok().await;
    let token = created.text();
    assert_eq!((token.lines().count(), token.split('.').count(), &*created.stderr), (1, 3, ""));

    let shown = dir.with_key("token inspect --output json").stdin(&*token).ok().await.json();
    let claims = &shown["claims"];
    assert_eq!(
        (&claims["grants"], &claims["roles"]),
        (&json!(["read:a*", "move:b"]), &json!(["player"]))
    );
    let lifetime = claims["exp"].as_f64().unwrap() - claims["iat"].as_f64().unwrap();
    assert!((3600.0..3602.0).contains(&lifetime), "{claims}");
    assert_eq!(shown["signatureVerified"], true);

    let unverified = dir.run(&format!("token inspect {}", token.trim())).ok().await.text();
    assert!(unverified.contains("subject    ada\n") && unverified.contains("NOT verified"));
    let foreign = other.run("token inspect --ca secrets/ca.crt").stdin(&*token).fails(1).await;
    assert!(foreign.contains("NOT verified") && foreign.contains("another network"), "{foreign}");
    assert_mentions(&dir.run("token inspect").stdin("nonsense").fails(1).await, "JSON Web Token");
}

#[tokio::test]
async fn bad_request_for_a_credential_is_refused_with_the_way_out() {
    let dir = Workspace::new().await;
    for (line, way_out) in [
        ("token create ada", "--grant"),
        ("token create ada --grant raed:*", "read, write, move, delete or hold"),
        ("token create ada --grant read:player:{sub}*", "separator"),
        ("token create ada --role read:*", "--grant"),
        ("token create ada --grant admin --ttl 0s", "above 0"),
        ("token create ada --grant admin --network-key secrets/ca.crt", "nomad network init"),
        ("network issue ada out --client", "--grant"),
        ("network issue node out --grant admin", "--client"),
        ("network issue node out --hostname https://a", "https://a"),
        ("network rotate finish secrets", "`add`"),
    ] {
        let refused = dir.with_key(line).run().await;
        assert_eq!((refused.code, &*refused.text()), (2, ""), "{line}: {}", refused.stderr);
        assert_mentions(&refused.stderr, way_out);
    }
    assert_mentions(&dir.run("token create ada --grant admin").fails(2).await, "--network-key");
    assert!(!dir.0.path().join("out").exists());
}

#[tokio::test]
async fn issue_replaces_files_only_on_request() {
    let dir = Workspace::new().await;
    dir.with_key("network issue node-1 out").ok().await;
    assert_eq!([dir.mode("out/tls.key"), dir.mode("out/tls.crt")], [0o600, 0o644]);
    assert_eq!(dir.read("out/ca.crt"), dir.read("secrets/ca.crt"));
    let first = dir.read("out/tls.crt");
    assert_mentions(&dir.with_key("network issue node-2 out").fails(1).await, "--overwrite");
    assert_eq!(dir.read("out/tls.crt"), first);
    dir.with_key("network issue node-1 out --overwrite").ok().await;
    assert_ne!(dir.read("out/tls.crt"), first);
}

#[tokio::test]
async fn rotation_trusts_both_keys_until_its_last_step() {
    let dir = Workspace::new().await;
    let key = dir.0.path().join("secrets/network.key");
    fs::set_permissions(key, Permissions::from_mode(0o640)).unwrap();
    let step = async |name| dir.run(&format!("network rotate {name} secrets")).ok().await.text();

    assert_mentions(&step("add").await, "nomad network rotate switch secrets");
    let old = dir.token().await;
    assert_mentions(&dir.run("network rotate add secrets").fails(2).await, "`switch`");
    assert_mentions(&step("switch").await, "nomad network rotate finish secrets");
    let new = dir.token().await;
    assert_eq!([dir.is_valid(&old).await, dir.is_valid(&new).await], [true, true]);
    step("finish").await;
    assert_eq!([dir.is_valid(&old).await, dir.is_valid(&new).await], [false, true]);
    assert_eq!(dir.mode("secrets/network.key"), 0o640);
}

#[tokio::test]
async fn config_check_warns_of_key_files_that_cannot_be_used() {
    let dir = Workspace::new().await;
    assert_eq!(dir.with_key("config check").ok().await.stderr, "");
    let check = dir
        .run("config check")
        .env("SECURITY_NETWORKKEY", "absent.key")
        .env("SECURITY_TOKENS_KEYS", "absent.json")
        .env("SECURITY_TOKENS_ISSUER", "https://login.example.org")
        .env("SECURITY_TOKENS_AUDIENCE", "nomad");
    let warnings = check.ok().await.stderr;
    assert!(warnings.contains("absent.key") && warnings.contains("absent.json"), "{warnings}");
}

#[tokio::test]
async fn help_and_errors_show_no_secret() {
    let dir = Workspace::new().await;
    let (token, key) = (dir.token().await, dir.read("secrets/network.key"));
    let (token, key_line) = (token.trim(), key.lines().nth_back(2).unwrap());
    let with_secrets =
        |line| dir.run(line).env("NOMAD_TOKEN", token).env("SECURITY_NETWORKKEY", &key);
    let mut texts = Vec::new();
    for line in ["get --help", "bench --help", "token create --help", "token inspect -h"] {
        texts.push(with_secrets(line).ok().await.text());
    }
    assert_mentions(&texts[0], "NOMAD_TOKEN");
    let truncated = &key[..key.len() - 40];
    for (flag, value) in [("--token-file", token), ("--ca", token), ("--network-key", truncated)] {
        texts.push(nomad(["list", "--url", "https://127.0.0.1:1", flag, value]).fails(2).await);
    }
    for misplaced in [&key, token] {
        texts.push(nomad(["list", misplaced]).fails(2).await);
        texts.push(nomad(["list", &format!("--limit={misplaced}")]).fails(2).await);
    }
    texts.push(nomad(["config", "check", "--config", &key]).fails(2).await);
    for text in texts {
        assert!(!text.contains(token) && !text.contains(key_line), "{text}");
    }
}
