//! The end of a node's part in its group, when others have gone on from the state that it has (rule 16). What is left answers
//! who asks for the node's status, and refuses everything else.

use std::sync::Arc;

use tokio::sync::watch;
use tracing::error;

use super::boot::RefusalFile;
use nomad_api::{backend::NodePhase, server::admission::Admission};
use nomad_consensus::RaftConsensus;
use nomad_network::Links;
use nomad_runtime::supervisor::ChildStopper;

/// What takes part in the group.
pub struct Fencing {
    pub superseded: watch::Receiver<Option<Arc<str>>>,
    pub links: Arc<Links>,
    pub log: RaftConsensus,
    pub tree: ChildStopper,
    pub phase: watch::Sender<NodePhase>,
    pub admission: Arc<Admission>,
    pub refusal_file: RefusalFile,
}

impl Fencing {
    /// Waits until the node is superseded, and ends its part then.
    pub async fn wait(mut self) {
        let reason = match self.superseded.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or_default(),
            Err(_) => return,
        };
        // First what others could count on.
        self.links.stop();
        self.admission.close(&reason);
        let (refusal_file, text) = (self.refusal_file, Arc::clone(&reason));
        let _ = tokio::task::spawn_blocking(move || refusal_file.write(&text)).await;
        self.phase.send_replace(NodePhase::Superseded);
        error!(%reason, "this node takes no part any more");
        for part in ["group", "network", "storage"] {
            self.tree.stop(part);
        }
        self.log.close().await;
        self.links.close().await;
    }
}
