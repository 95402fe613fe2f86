//! `nomad network`: creates and rotates the network key, and issues and revokes certificates.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{Args, Subcommand, ValueEnum, builder::NonEmptyStringValueParser};

use super::{
    KeyArg, PermissionArgs, SecurityCommandError,
    files::{self, PRIVATE, PUBLIC},
    revocation,
};
use crate::{
    args::{ConnectionArgs, duration},
    commands::run_and_print,
    error::CliError,
    output::{self, format::one_line},
};
use nomad_core::access::check_subject;
use nomad_security::{NetworkKey, RotationStep};

pub(crate) const NETWORK_HELP: &str = "\
Examples:
  nomad network init secrets
  SECURITY_NETWORKKEY=secrets/network.key nomad start
  nomad status --network-key secrets/network.key

A node that has the network key needs nothing else. To keep the key off the nodes, see nomad network issue.";

const NETWORK_KEY: &str = "network.key";
const CA: &str = "ca.crt";
/// The names that a Kubernetes Secret of type TLS uses.
const CERTIFICATE: &str = "tls.crt";
const KEY: &str = "tls.key";

/// In every node's certificate, so that commands on its machine can reach it.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

const INIT: &str = "\
Example:
  nomad network init secrets

network.key is the secret: whoever has it can join the network and sign any token. ca.crt is public: clients
verify the nodes with it. An existing key is never overwritten.";

const ISSUE: &str = "\
Examples:
  export SECURITY_NETWORKKEY=secrets/network.key
  nomad network issue node-1 node-1 --hostname node-1.example.org --hostname 10.0.0.1
  nomad network issue node-1 node-1 --hostname node-1.example.org --overwrite       renew it
  nomad network issue backup backup --client --grant 'read:* events:* history:* metrics' --ttl 90d

Writes tls.crt, tls.key and ca.crt. A node that has these files needs no network key, and reloads them when
they change.";

const ROTATE: &str = "\
Examples:
  nomad network rotate add secrets
  nomad network rotate switch secrets
  nomad network rotate finish secrets

Each step rewrites network.key and ca.crt, and says what to do next. Every node must have the result of a step
before you take the next one. Nodes reload the files without a restart.";

const REVOKE: &str = "\
Example:
  nomad network revoke node-1 --network-key secrets/network.key

Within seconds, every node refuses the node certificates with this name that were issued until now. A node that
has the network key can issue itself another one, so then rotate the key instead. For a client certificate, see
nomad token revoke.";

/// `nomad network ..`.
#[derive(Debug, Subcommand)]
pub(crate) enum NetworkCommand {
    /// Create the key of a new network
    #[command(after_help = INIT)]
    Init {
        /// Directory for network.key and ca.crt
        dir: PathBuf,
        /// A label for the authority's certificate
        #[arg(long, default_value = "nomad", value_parser = NonEmptyStringValueParser::new())]
        name: String,
    },
    /// Issue a certificate to a node that is not to have the network key, or to a client
    #[command(after_help = ISSUE)]
    Issue(IssueArgs),
    /// Replace the network key, in three steps
    #[command(after_help = ROTATE)]
    Rotate {
        /// The step to take
        step: Step,
        /// Directory with network.key and ca.crt
        dir: PathBuf,
    },
    /// Refuse a node's present certificates on all nodes
    #[command(after_help = REVOKE)]
    Revoke {
        /// The name given to nomad network issue; for a node with the network key, its id
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
}

#[derive(Debug, Args)]
pub(crate) struct IssueArgs {
    /// The node's name, or the client's subject
    name: String,
    /// Directory for the files
    dir: PathBuf,
    /// A DNS name or IP address under which clients reach the node, besides localhost; repeatable
    #[arg(long = "hostname", value_name = "HOST", conflicts_with = "client")]
    hostnames: Vec<String>,
    /// Issue a client certificate, which allows what --grant and --role say
    #[arg(long)]
    client: bool,
    #[command(flatten)]
    permissions: PermissionArgs,
    /// How long the certificate is valid
    #[arg(long, default_value = "365d", value_parser = duration, value_name = "DURATION")]
    ttl: Duration,
    /// Replace the files if they exist
    #[arg(long)]
    overwrite: bool,
    #[command(flatten)]
    key: KeyArg,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Step {
    /// Create a new key, which is trusted but does not sign yet
    Add,
    /// Sign with the new key; the old one is still trusted
    Switch,
    /// Drop the old key, which invalidates all that it has signed
    Finish,
}

pub(crate) fn run(command: NetworkCommand) -> Result<(), CliError> {
    let text = match command {
        NetworkCommand::Init { dir, name } => init(&dir, &name)?,
        NetworkCommand::Issue(args) => issue(&args)?,
        NetworkCommand::Rotate { step, dir } => rotate(step, &dir)?,
        NetworkCommand::Revoke { name, connection } => {
            return run_and_print(&connection, async |client| {
                revocation::revoke(&client, "node", &name).await
            });
        }
    };
    output::write(text.as_bytes())
}

fn init(dir: &Path, name: &str) -> Result<String, SecurityCommandError> {
    let (key_path, ca_path) = (dir.join(NETWORK_KEY), dir.join(CA));
    files::check_absent(&key_path, "nomad network rotate replaces the key of a network")?;
    files::check_absent(&ca_path, "name another directory")?;
    let key = NetworkKey::generate(name)?;
    files::create_dir(dir)?;
    files::create(&key_path, &key.to_pem(), PRIVATE)?;
    files::create(&ca_path, &key.certificates_pem(), PUBLIC)?;
    let (key, ca) = (shown(&key_path), shown(&ca_path));
    Ok(format!(
        "created {key}, the secret for the nodes, and {ca}, which is public. Next:\n\
         \x20 export SECURITY_NETWORKKEY={key}\n\
         \x20 nomad start\n\
         \x20 nomad token create SUBJECT --grant 'read:*'\n"
    ))
}

fn issue(args: &IssueArgs) -> Result<String, SecurityCommandError> {
    let IssueArgs { name, dir, permissions, .. } = args;
    let key = args.key.load()?;
    let issued = if args.client {
        let (grants, roles) = permissions.check(name)?;
        key.issue_client(name, &[roles, grants].concat(), args.ttl)?
    } else if permissions.grants.is_empty() && permissions.roles.is_empty() {
        check_subject(name)?;
        let hostnames = [&LOOPBACK.map(str::to_owned)[..], &args.hostnames].concat();
        key.issue_node(name, &hostnames, args.ttl)?
    } else {
        return Err(SecurityCommandError::NodeWithGrants);
    };
    let paths = [CA, KEY, CERTIFICATE].map(|file| dir.join(file));
    let [ca_path, key_path, certificate_path] = &paths;
    let authorities = key.certificates_pem();
    if !args.overwrite {
        let is_current = files::read(ca_path).is_ok_and(|text| text == authorities);
        for path in paths.iter().filter(|path| *path != ca_path || !is_current) {
            files::check_absent(path, "--overwrite replaces it")?;
        }
    }
    files::create_dir(dir)?;
    files::replace(ca_path, &authorities, PUBLIC)?;
    files::replace(key_path, &issued.key_pem, PRIVATE)?;
    files::replace(certificate_path, &issued.certificate_pem, PUBLIC)?;
    let [ca, key, certificate] = paths.map(|path| shown(&path));
    let (kind, usage) = match args.client {
        true => ("client", format!("nomad list --ca {ca} --cert {certificate} --key {key}")),
        false => (
            "node",
            format!(
                "SECURITY_AUTHORITY={ca} SECURITY_CERTIFICATE={certificate} SECURITY_KEY={key} \
                 nomad start"
            ),
        ),
    };
    Ok(format!("issued a {kind} certificate to {name}. To use it:\n  {usage}\n"))
}

fn rotate(step: Step, dir: &Path) -> Result<String, SecurityCommandError> {
    let (key_path, ca_path) = (dir.join(NETWORK_KEY), dir.join(CA));
    let mut key = NetworkKey::load(&key_path.to_string_lossy())?;
    key.rotate(match step {
        Step::Add => RotationStep::Add,
        Step::Switch => RotationStep::Switch,
        Step::Finish => RotationStep::Finish,
    })?;
    // The key comes last, so that a step that fails can be taken again.
    files::replace(&ca_path, &key.certificates_pem(), PUBLIC)?;
    files::replace(&key_path, &key.to_pem(), PRIVATE)?;
    let (key, ca, dir) = (shown(&key_path), shown(&ca_path), shown(dir));
    let distribute = format!("Give {key} to every node that has the key, and {ca} to the others");
    Ok(match step {
        Step::Add => format!(
            "step 1 of 3: a new key is trusted, but does not sign yet. Next:\n\
             \x20 1. {distribute} and to every client.\n\
             \x20 2. nomad network rotate switch {dir}\n"
        ),
        Step::Switch => format!(
            "step 2 of 3: the new key signs, and the old one is still trusted. Next:\n\
             \x20 1. Give {key} to every node that has the key.\n\
             \x20 2. Replace all tokens, and all certificates from nomad network issue.\n\
             \x20 3. nomad network rotate finish {dir}\n"
        ),
        Step::Finish => format!(
            "step 3 of 3: the old key is dropped. Next:\n\
             \x20 {distribute} and to every client.\n\
             From then on, they refuse whatever the old key has signed.\n"
        ),
    })
}

fn shown(path: &Path) -> String {
    one_line(&path.to_string_lossy())
}
