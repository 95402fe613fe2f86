//! The commands of a secure network: `nomad network` and `nomad token`.

mod check;
mod files;
pub(super) mod network;
mod revocation;
mod status;
pub(super) mod token;

use std::{io, path::PathBuf};

use clap::Args;

pub(super) use self::{
    check::file_warnings,
    network::NetworkCommand,
    status::{summary, warning},
    token::TokenCommand,
};
use crate::{
    client::credentials::{CredentialError, Secret, load_network_key},
    output::format::{one_line, print_status},
};
use nomad_config::redact;
use nomad_core::access::{Access, Grant, GrantError};
use nomad_security::{NetworkKey, SecurityError, token::TokenError};

#[derive(Debug, thiserror::Error)]
pub(super) enum SecurityCommandError {
    #[error(
        "no network key: name its file with --network-key or SECURITY_NETWORKKEY; nomad network init makes one"
    )]
    NoKey,
    #[error("this would allow nothing: add --grant, as in --grant 'read:item:*', or --role")]
    NoGrants,
    #[error("the role {0:?} must be one name from security.roles; a grant goes after --grant")]
    BadRole(String),
    #[error(
        "a node may do everything, so it takes no --grant or --role; for a client, add --client"
    )]
    NodeWithGrants,
    #[error(transparent)]
    Grant(#[from] GrantError),
    #[error("{} exists, and was left unchanged; {advice}", .path.display())]
    Exists { path: PathBuf, advice: &'static str },
    #[error("cannot {action} {}: {source}", redact(&.path.to_string_lossy()))]
    File { action: &'static str, path: PathBuf, source: io::Error },
    #[error("no token: give it as an argument, or on standard input")]
    NoToken,
    #[error(transparent)]
    Credentials(#[from] CredentialError),
    #[error(transparent)]
    Key(#[from] SecurityError),
    #[error("{}", crate::output::format::one_line(&.0.to_string()))]
    Token(#[from] TokenError),
}

impl SecurityCommandError {
    /// Whether the command line is at fault.
    pub(super) fn is_usage(&self) -> bool {
        !matches!(self, Self::Exists { .. } | Self::File { .. } | Self::Token(_))
    }
}

/// The flag of the commands that sign.
#[derive(Debug, Args)]
pub(super) struct KeyArg {
    /// The network's key [env: SECURITY_NETWORKKEY]
    #[arg(long, value_name = "FILE", allow_hyphen_values = true)]
    network_key: Option<Secret>,
}

impl KeyArg {
    fn load(&self) -> Result<NetworkKey, SecurityCommandError> {
        load_network_key(self.network_key.as_ref())?.ok_or(SecurityCommandError::NoKey)
    }
}

/// What a token or a client certificate allows.
#[derive(Debug, Args)]
pub(super) struct PermissionArgs {
    /// What to allow: VERBS:ID, VERBS:PREFIX*, position:ID, report:ID, history:ID, events:TRIGGER, within:RADIUS:ID,
    /// reach:DISTANCE:IDS@ID, speed:N, rate:N, metrics or admin; repeatable, or several with spaces between them
    #[arg(long = "grant", value_name = "GRANT")]
    grants: Vec<String>,
    /// A role from the nodes' security.roles; repeatable
    #[arg(long = "role", value_name = "NAME")]
    roles: Vec<String>,
}

impl PermissionArgs {
    /// Validates the permissions of `subject`, and returns the grants and the roles.
    fn check(&self, subject: &str) -> Result<(Vec<String>, Vec<String>), SecurityCommandError> {
        let grants = self.grants.iter().flat_map(|text| text.split_whitespace());
        let grants: Vec<_> = grants.map(str::to_owned).collect();
        let parsed = grants.iter().map(|grant| grant.parse()).collect::<Result<Vec<Grant>, _>>()?;
        Access::new(subject, &parsed)?;
        for grant in grants.iter().filter(|grant| grant.replace("{sub}", "").contains('{')) {
            print_status(&one_line(&format!(
                "warning: the only placeholder is {{sub}}, so {grant} grants only ids that have those braces"
            )));
        }
        let is_bad = |role: &&String| {
            role.is_empty() || role.contains(char::is_whitespace) || role.contains(':')
        };
        match self.roles.iter().find(is_bad) {
            Some(role) => Err(SecurityCommandError::BadRole(role.clone())),
            None if grants.is_empty() && self.roles.is_empty() => {
                Err(SecurityCommandError::NoGrants)
            }
            None => Ok((grants, self.roles.clone())),
        }
    }
}
