//! The section `security`: its mode, its rules, and that no secret is printed.

use nomad_config::SecurityMode;

use super::*;

/// Random base64 in the form of a key.
const BODY: &str = "q7ZxT0bWn4Kc+Jd9RmA1/uYhE5sLgP2oVf8NiB3wXe6MtCyD0kHrUa4SjQ7zGpFl";

fn pem() -> String {
    format!("-----BEGIN PRIVATE KEY-----\n{BODY}\n-----END PRIVATE KEY-----\n")
}

#[test]
fn mode_follows_from_the_keys_unless_set() {
    let load = |yaml: &str| load_all(&format!("security: {{ {yaml} }}"), &[], &[]).unwrap();
    for (yaml, mode) in [
        ("", SecurityMode::Open),
        ("networkKey: k", SecurityMode::Enforced),
        ("certificate: c, key: k, authority: a", SecurityMode::Enforced),
        ("networkKey: k, mode: permissive", SecurityMode::Permissive),
    ] {
        let loaded = load(yaml);
        assert_eq!((loaded.config.security.mode(), loaded.warnings), (mode, vec![]), "{yaml}");
    }
    let disabled = load("networkKey: k, mode: open");
    assert_eq!(disabled.config.security.mode(), SecurityMode::Open);
    assert!(disabled.warnings[0].contains("ignored because security.mode = open"));
}

#[test]
fn node_is_exposed_if_others_reach_it_without_credentials() {
    let is_exposed = |listen, mode| {
        let key = if mode == "open" { "" } else { "k" };
        let env = [("NODE_LISTEN", listen), ("SECURITY_MODE", mode), ("SECURITY_NETWORKKEY", key)];
        load_env(&env).unwrap().config.is_exposed()
    };
    assert!(is_exposed("0.0.0.0", "open") && is_exposed("10.0.0.1", "permissive"));
    assert!(!is_exposed("0.0.0.0", "enforced") && !is_exposed("::1", "open"));
}

#[test]
fn missing_and_contradictory_keys_are_errors() {
    for (yaml, expected) in [
        ("mode: enforced", "security.mode = enforced (my.yaml:1): it needs security.networkKey"),
        ("mode: permissive", "it needs security.networkKey"),
        ("authority: a", "security.authority = a (my.yaml:1): it needs security.networkKey"),
        ("roles: [ops=admin]", "it needs security.networkKey"),
        ("certificate: c, key: k", "it needs security.authority"),
        ("certificate: c, authority: a", "it needs security.key"),
        ("networkKey: n, key: k", "it needs security.certificate"),
        ("networkKey: n, certificate: c, key: k, authority: a", "remove one of them"),
        ("networkKey: n, clients: { key: k }", "it needs security.clients.certificate"),
        ("networkKey: n, tokens: { keys: [k], issuer: i }", "it needs security.tokens.audience"),
        ("networkKey: n, tokens: { issuer: i }", "it needs security.tokens.keys"),
        ("networkKey: n, roles: ['a=fly:x']", "fly"),
        ("networkKey: n, roles: [admin]", "NAME=GRANT"),
        ("networkKey: n, hostnames: ['a:80']", "a DNS name"),
    ] {
        let problems = file_problems(&format!("security: {{ {yaml} }}"));
        assert!(matches!(&problems[..], [only] if only.contains(expected)), "{yaml}: {problems:?}");
    }
}

#[test]
fn empty_key_variable_does_not_open_the_node() {
    let empty = ("SECURITY_NETWORKKEY", "");
    assert!(load_env(&[empty]).unwrap_err().to_string().contains("empty; give it the key"));
    load_env(&[empty, ("SECURITY_MODE", "open")]).unwrap();
}

#[test]
fn variable_splits_roles_but_not_verbs_at_commas() {
    let roles = ("SECURITY_ROLES", "a=read,write:x=* read,move:y, b=admin");
    let loaded = load_env(&[("SECURITY_NETWORKKEY", "k"), roles]).unwrap();
    assert_eq!(loaded.config.security.roles, ["a=read,write:x=* read,move:y", "b=admin"]);
}

/// Returns all that a program could print of a result.
fn printed(result: &Result<Loaded, ConfigErrors>) -> String {
    match result {
        Ok(loaded) => loaded.to_yaml() + &loaded.warnings.concat(),
        Err(errors) => format!("{errors} {errors:?}"),
    }
}

#[test]
fn inline_key_is_used_but_not_printed() {
    let loaded = load_env(&[("SECURITY_NETWORKKEY", &pem())]).unwrap();
    assert_eq!(loaded.config.security.network_key.as_ref().unwrap().expose(), pem());
    let shown = format!("{loaded:?} {}", loaded.to_yaml());
    assert!(shown.contains("networkKey: (hidden) # from") && !shown.contains(&BODY[..12]));
}

#[test]
fn key_in_any_setting_is_not_printed() {
    let forms = [pem(), pem().replace('\n', "\\n"), pem().replace('\n', " ")];
    for key in Config::keys() {
        let bare = key.path.starts_with("security.").then_some(BODY);
        for form in forms.iter().map(String::as_str).chain(bare) {
            let env = [("SECURITY_MODE", "open"), (&key.env_name(), form)];
            let shown = printed(&load_env(&env));
            assert!(!shown.contains(&BODY[..12]), "{}: {shown}", key.path);
        }
    }
}

#[test]
fn key_in_a_malformed_file_is_not_printed() {
    let indented = pem().replace('\n', "\n    ");
    for yaml in [
        pem(),
        format!("security: |\n    {indented}"),
        format!("security:\n  networkkey: |\n    {indented}"),
        format!("security:\n  networkKey: {}", pem()),
        format!("security:\n  networkKey:\n  - |\n    {indented}"),
        format!("security:\n  networkKey: {{ {BODY} }}"),
    ] {
        let result = load_all(&yaml, &[], &[]);
        assert!(result.is_err() && !printed(&result).contains(&BODY[..12]), "{}", printed(&result));
    }
}
