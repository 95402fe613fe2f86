//! Entry point of `nomad bench`: finds the node, runs the load, and fails if no request succeeded.

use std::{io::stdout, path::PathBuf};

use clap::Args;
use tokio::runtime::Builder;

use crate::{
    Connector,
    args::ConnectionArgs,
    bench::{self, BenchArgs, BenchProtocol, Scheme, grpc},
    client::{ApiClient, credentials::CredentialArgs, node_address},
    cwd,
    error::CliError,
    node::status,
    output, runtime,
};
use nomad_client::operator::Status;

/// `nomad bench`.
#[derive(Debug, Args)]
pub(crate) struct BenchCommand {
    #[command(flatten)]
    pub load: BenchArgs,
    /// Data directory of a node on this machine [default: the lowest running nomad-data/node-N]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    #[command(flatten)]
    pub credentials: CredentialArgs,
}

/// Runs the load that the flags describe, or deletes what earlier ones have left.
pub(crate) fn run(args: BenchCommand) -> Result<(), CliError> {
    runtime(Builder::new_multi_thread())?.block_on(async {
        let BenchCommand { load: mut args, data_dir, credentials } = args;
        args.load.credentials = credentials.load()?;
        if data_dir.is_some() {
            // `--data-dir` takes precedence over `NOMAD_URL`.
            args.url = None;
        }
        let url = args.url.as_deref().filter(|url| !url.is_empty());
        let connection = || {
            let url = url.map(str::parse).transpose().map_err(CliError::BadUrl)?;
            Ok::<_, CliError>(ConnectionArgs {
                url,
                data_dir,
                timeout: args.load.timeout,
                credentials,
            })
        };
        if args.clean {
            let base = node_address::find(&connection()?, None, &cwd()?)?;
            let client = ApiClient::new(base, args.load.credentials.clone(), args.load.timeout)?;
            return output::write(&bench::clean::run(&client, &args).await?);
        }
        let named = match args.protocol() {
            // REST may have been selected by `--protocol`, without a URL.
            BenchProtocol::Rest => url.is_some(),
            BenchProtocol::Grpc => args.storage.is_some(),
        };
        let found = if named { String::new() } else { find(&args, connection()?).await? };
        let stop = async {
            // If the handler cannot be installed, Ctrl-C terminates the process by default.
            if tokio::signal::ctrl_c().await.is_err() {
                std::future::pending().await
            }
        };
        let report = bench::execute(&args, |_| Ok(found), stop, &mut stdout().lock()).await?;
        if report.overall.count == 0 { Err(CliError::BenchAllFailed) } else { Ok(()) }
    })
}

/// Finds the target: a REST base URL, or the storage listener of the node at that URL.
async fn find(args: &BenchArgs, connection: ConnectionArgs) -> Result<String, CliError> {
    let (protocol, credentials, cwd) = (args.protocol(), &args.load.credentials, cwd()?);
    let base = match (&connection.url, protocol) {
        // A local node's `addresses.json` names the storage listener directly.
        (None, BenchProtocol::Grpc) => {
            let (_, addresses) = node_address::running(connection.data_dir.as_deref(), &cwd)?;
            return Ok(addresses.storage);
        }
        _ => node_address::find(&connection, None, &cwd)?,
    };
    if protocol == BenchProtocol::Rest {
        return Ok(Connector::new(&base, credentials)?.base().to_string());
    }
    // The storage listener has TLS if the REST listener has. Without credentials, plain is the default.
    let scheme = base.scheme.filter(|scheme| *scheme == Scheme::Https || !credentials.is_empty());
    let scheme = scheme.map(|scheme| format!("{scheme}://")).unwrap_or_default();
    let client = ApiClient::new(base, credentials.clone(), connection.timeout)?;
    let status: Status = client.send(status::status_request()).await?.json()?;
    let this = status.members.into_iter().find(|member| member.node_id == status.node_id);
    let found = this.map(|member| scheme + &member.storage).unwrap_or_default();
    // The plan reports an address that is not valid.
    if let Ok(storage) = found.parse() {
        grpc::check_node(&storage, &status.node_id, credentials, connection.timeout).await?;
    }
    Ok(found)
}
