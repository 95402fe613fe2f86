//! The rules over several keys of the section `security`. A setting that would leave a node more
//! open than its operator expects is an error.

use nomad_core::access::Roles;
use serde_yaml_ng::Value;

use super::{
    Config, SecurityMode,
    error::{ConfigErrors, ConfigProblem, Origin, Origins},
    keys,
    secret::redact,
    validate::Validator,
};

const MODE: &str = "security.mode";
const NETWORK_KEY: &str = "security.networkKey";
const CERTIFICATE: &str = "security.certificate";

const IDENTITY: &str = "security.networkKey (see `nomad network init`), or security.certificate";

/// The keys that ask for a secure node.
const SECURING: [&str; 6] = [
    NETWORK_KEY,
    CERTIFICATE,
    "security.authority",
    "security.clients.certificate",
    "security.tokens.keys",
    "security.roles",
];

/// Keys, each with another that it needs.
const REQUIREMENTS: [(&str, &str); 9] = [
    (CERTIFICATE, "security.key"),
    (CERTIFICATE, "security.authority"),
    ("security.key", CERTIFICATE),
    ("security.clients.certificate", "security.clients.key"),
    ("security.clients.key", "security.clients.certificate"),
    ("security.tokens.keys", "security.tokens.issuer"),
    ("security.tokens.keys", "security.tokens.audience"),
    ("security.tokens.issuer", "security.tokens.keys"),
    ("security.tokens.audience", "security.tokens.keys"),
];

impl Config {
    /// Checks the rules over the keys of the section `security`.
    ///
    /// # Errors
    /// Returns all problems at once.
    pub fn validate_security(&self) -> Result<(), ConfigErrors> {
        let origins = Origins::default();
        let mut check = Validator::new(self, &origins, Default::default());
        check.security();
        ConfigErrors::check(check.findings.problems)
    }
}

impl Validator<'_> {
    pub(super) fn security(&mut self) {
        // A refused key looks unset, which would cause misleading reports about the others.
        if self.refused.iter().any(|path| path.starts_with("security.")) {
            return;
        }
        self.mode_fits_keys();
        if self.is_set(NETWORK_KEY) && self.is_set(CERTIFICATE) {
            let reason = format!(
                "a node either issues its own certificate or is given one, {}; remove one of them",
                self.setting(CERTIFICATE)
            );
            self.report(NETWORK_KEY, reason);
        }
        for (path, needed) in REQUIREMENTS {
            if self.is_set(path) && !self.is_set(needed) {
                self.report(path, format!("it needs {needed}; set that too"));
            }
        }
        if self.is_set(CERTIFICATE) && self.is_set("security.hostnames") {
            let setting = self.setting("security.hostnames");
            self.findings.warnings.push(format!("{setting}: ignored with {CERTIFICATE}"));
        }
        if let Err(error) = Roles::parse(&self.config.security.roles) {
            self.report("security.roles", redact(&error.to_string()).to_owned());
        }
    }

    fn mode_fits_keys(&mut self) {
        let security = &self.config.security;
        let securing = SECURING.into_iter().find(|path| self.is_set(path));
        match (security.mode, securing) {
            // An overlay that adds a key to an open deployment must not stay open.
            (Some(SecurityMode::Open), Some(path)) if self.config.is_exposed() => {
                let reason = format!(
                    "it would be ignored because {}; remove one of them",
                    self.setting(MODE)
                );
                self.report(path, reason);
            }
            (Some(SecurityMode::Open), Some(path)) => {
                let text =
                    format!("{}: ignored because {}", self.setting(path), self.setting(MODE));
                self.findings.warnings.push(text);
            }
            (Some(SecurityMode::Open), None) => {}
            _ if security.has_identity() => {}
            (Some(_), _) => self.report(MODE, format!("it needs {IDENTITY}")),
            (None, Some(path)) => self.report(path, format!("it needs {IDENTITY}")),
            // As from `SECURITY_NETWORKKEY=$KEY` where `KEY` is not set.
            (None, None) if matches!(self.origins.of(NETWORK_KEY), Origin::Env { .. }) => {
                let reason = format!("empty; give it the key, or set {MODE} to open");
                self.report(NETWORK_KEY, reason);
            }
            (None, None) if self.config.is_exposed() => {
                let reason = format!(
                    "anyone who reaches this address could read, change and delete everything; set {IDENTITY}, or set {MODE} to open"
                );
                self.report("node.listen", reason);
            }
            (None, None) => {}
        }
    }

    fn is_set(&self, path: &str) -> bool {
        match keys::leaf(&self.tree, path) {
            Some(Value::String(text)) => !text.is_empty(),
            Some(Value::Sequence(items)) => !items.is_empty(),
            _ => false,
        }
    }

    fn report(&mut self, path: &str, reason: String) {
        let setting = self.setting(path);
        self.findings.problems.push(ConfigProblem::Security { setting, reason });
    }
}
