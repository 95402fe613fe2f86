//! Creates the `revocations` actor.

use std::sync::Arc;

use tokio::sync::watch;

use nomad_actors::{
    handles::peer_client::PeerClient,
    messages::revocations::RevocationsMsg,
    replicated_set::SetActor,
    revocations::{RevocationHost, RevocationStore},
};
use nomad_ports::RevocationList;
use nomad_runtime::{Address, supervisor::ChildSpec, worker};

#[derive(Clone)]
pub struct RevocationsHandle {
    pub actor: Address<RevocationsMsg>,
    pub(crate) list: RevocationList,
    pub(crate) is_current: watch::Receiver<bool>,
}

impl RevocationsHandle {
    /// Creates the actor. Returns its handle, and its spec for `supervisor`.
    pub fn new(
        supervisor: &str,
        client: PeerClient,
        store: Arc<RevocationStore>,
        is_enabled: bool,
    ) -> (Self, ChildSpec) {
        let (system, list) = (client.system.clone(), store.list.subscribe());
        let (sender, is_current) = watch::channel(false);
        let host = RevocationHost { client, store, is_enabled, is_current: sender };
        let (actor, spec) =
            worker::<SetActor<RevocationHost>>(&system, "revocations", supervisor, host);
        (Self { actor, list, is_current }, spec)
    }
}
