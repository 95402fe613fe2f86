//! `nomad token`: creates and inspects tokens without a node, and revokes them through one.

use std::{
    fmt::Write as _,
    io::{IsTerminal as _, stdin},
    path::PathBuf,
    time::Duration,
};

use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use serde_json::{Value, json};

use super::{KeyArg, PermissionArgs, SecurityCommandError, files, revocation};
use crate::{
    args::{ConnectionArgs, Output, ShowArgs, duration},
    client::credentials::{Secret, load_network_key, read_token, variable},
    commands::run_and_print,
    error::CliError,
    objects::pretty,
    output::{self, format::one_line},
};
use nomad_security::token::{self, TokenContents, TokenError, TokenSpec, rfc3339};

pub(crate) const TOKEN_HELP: &str = "\
Examples:
  export SECURITY_NETWORKKEY=secrets/network.key
  nomad token create ada --grant 'read,move:player:{sub}' > ada.token
  nomad token inspect < ada.token
  nomad token revoke ada";

const CREATE: &str = "\
Examples:
  export SECURITY_NETWORKKEY=secrets/network.key
  nomad token create ada --grant 'write,move:player:{sub} read:* within:2:player:{sub}'
  nomad token create ada --role player --ttl 15m
  nomad token create prometheus --grant metrics --ttl 365d > metrics.token
  export NOMAD_TOKEN=$(nomad token create ops --grant admin)

It needs no node, and prints only the token. The verbs are read, write, move, delete and hold. {sub} stands for
the subject. Whatever is not granted is denied.";

const INSPECT: &str = "\
Examples:
  nomad token inspect < ada.token
  nomad token inspect \"$NOMAD_TOKEN\" --ca secrets/ca.crt --output json

With --ca or the network key, it verifies the signature and the expiry, and the exit code is 1 if the token is
not valid. Only a node knows about revocations, and the keys of an identity provider.";

const REVOKE: &str = "\
Example:
  nomad token revoke ada --network-key secrets/network.key

Within seconds, every node refuses the subject's tokens and client certificates that were issued until now, and
ends its streams. Those that are issued later are valid.";

const REVOCATIONS: &str = "\
Example:
  nomad token revocations --network-key secrets/network.key";

/// `nomad token ..`.
#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Sign a token with the network key
    #[command(after_help = CREATE)]
    Create(CreateArgs),
    /// Show what a token says, and whether it is valid
    #[command(after_help = INSPECT)]
    Inspect(InspectArgs),
    /// Refuse a subject's present tokens and client certificates on all nodes
    #[command(after_help = REVOKE)]
    Revoke {
        /// The subject, as given to nomad token create
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        subject: String,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
    /// List the revoked subjects and nodes
    #[command(after_help = REVOCATIONS)]
    Revocations(ShowArgs),
}

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// Who the token is for: a player, a service or a person
    subject: String,
    #[command(flatten)]
    permissions: PermissionArgs,
    /// How long the token is valid
    #[arg(long, default_value = "24h", value_parser = duration, value_name = "DURATION")]
    ttl: Duration,
    #[command(flatten)]
    key: KeyArg,
}

#[derive(Debug, Args)]
pub(crate) struct InspectArgs {
    /// The token; read from standard input if - or omitted
    token: Option<Secret>,
    /// The network's ca.crt, to verify the token with [env: NOMAD_CA]
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    #[command(flatten)]
    key: KeyArg,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    output: Output,
}

pub(crate) fn run(command: TokenCommand) -> Result<(), CliError> {
    match command {
        TokenCommand::Create(args) => output::write(format!("{}\n", create(args)?).as_bytes()),
        TokenCommand::Inspect(args) => {
            let (contents, verdict) = inspect(&args)?;
            output::write(&render(&contents, verdict.as_ref(), args.output))?;
            Ok(verdict.unwrap_or(Ok(())).map_err(SecurityCommandError::from)?)
        }
        TokenCommand::Revoke { subject, connection } => {
            run_and_print(&connection, async |client| {
                revocation::revoke(&client, "subject", &subject).await
            })
        }
        TokenCommand::Revocations(args) => run_and_print(&args.connection, async |client| {
            revocation::list(&client, args.output).await
        }),
    }
}

fn create(args: CreateArgs) -> Result<String, SecurityCommandError> {
    let (grants, roles) = args.permissions.check(&args.subject)?;
    let spec = TokenSpec { subject: args.subject, grants, roles, lifetime: args.ttl };
    Ok(token::create(&args.key.load()?, &spec)?)
}

/// The result of a verification.
type Verdict = Result<(), TokenError>;

/// Decodes the token, and verifies it if there is an authority.
fn inspect(args: &InspectArgs) -> Result<(TokenContents, Option<Verdict>), SecurityCommandError> {
    let text = match args.token.as_ref().filter(|token| token.0 != "-") {
        Some(token) => read_token("the argument", token.0.as_bytes())?,
        None if args.token.is_none() && stdin().is_terminal() => {
            return Err(SecurityCommandError::NoToken);
        }
        None => read_token("standard input", stdin().lock())?,
    };
    let contents = token::inspect(&text)?;
    let from_variable = variable("NOMAD_CA").filter(|_| args.key.network_key.is_none());
    let authority = match args.ca.clone().or(from_variable.map(PathBuf::from)) {
        Some(path) => Some(files::read(&path)?),
        None => load_network_key(args.key.network_key.as_ref())?.map(|key| key.certificates_pem()),
    };
    Ok((contents, authority.map(|pem| token::verify_with_authority(&text, &pem).map(drop))))
}

fn render(contents: &TokenContents, verdict: Option<&Verdict>, output: Output) -> Vec<u8> {
    // The times are checked after the signature.
    let is_verified = verdict.is_some_and(|verdict| {
        matches!(verdict, Ok(()) | Err(TokenError::Expired { .. } | TokenError::NotYetValid { .. }))
    });
    let TokenContents { header, claims } = contents;
    if output == Output::Json {
        let is_valid = verdict.map(Result::is_ok);
        return pretty(&json!({
            "header": header, "claims": claims, "signatureVerified": is_verified, "valid": is_valid
        }));
    }
    let signature = match verdict {
        _ if is_verified => "verified",
        Some(_) => "NOT verified",
        None => "NOT verified: add --ca or --network-key",
    };
    let rows = [
        ("subject", words(claims.get("sub"))),
        ("grants", words(claims.get("grants"))),
        ("roles", words(claims.get("roles"))),
        ("issued", contents.issued_at().map(rfc3339).unwrap_or_default()),
        ("expires", contents.expires_at().map(rfc3339).unwrap_or_default()),
        ("issuer", words(claims.get("iss"))),
        ("audience", words(claims.get("aud"))),
        ("algorithm", words(header.get("alg"))),
        ("key", words(header.get("kid"))),
        ("signature", signature.to_owned()),
    ];
    let mut page = String::new();
    for (name, text) in rows.iter().filter(|(_, text)| !text.is_empty()) {
        let _ = writeln!(page, "{name:<10} {}", one_line(text));
    }
    page.into_bytes()
}

/// Formats a claim that is a text or a list of texts.
fn words(claim: Option<&Value>) -> String {
    match claim {
        None => String::new(),
        Some(Value::String(text)) => text.clone(),
        Some(Value::Array(items)) => {
            items.iter().map(|item| words(Some(item))).collect::<Vec<_>>().join(" ")
        }
        Some(other) => other.to_string(),
    }
}
