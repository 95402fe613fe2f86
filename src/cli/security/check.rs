//! The files of the section `security`, for `nomad config check`.

use tokio::sync::watch;

use nomad_config::{Config, SecurityMode};
use nomad_core::model::node_id::NodeId;
use nomad_security::{NodeSecurity, token::check_provider_keys};

/// Returns why a node could not start with the key and certificate files. These are warnings, since
/// a configuration is often checked on a machine that does not have the secrets.
pub(crate) fn file_warnings(config: &Config) -> Vec<String> {
    if config.security.mode() == SecurityMode::Open {
        return Vec::new();
    }
    let (_, revocations) = watch::channel(Default::default());
    let own = NodeSecurity::open(config, NodeId::from_key([0; 32]), revocations).err();
    let provider = check_provider_keys(&config.security).err();
    let problems = [own.map(|error| error.to_string()), provider.map(|error| error.to_string())];
    problems.iter().flatten().map(|text| format!("a node would not start here: {text}")).collect()
}
