//! The `fencing` actor: ends a node's participation in its group once it is superseded, that is,
//! once the other members know a later state of it (rule 16), or once its store is
//! corrupt. A fenced node reports its status and
//! refuses everything else.

use std::sync::Arc;

use futures::FutureExt as _;
use tokio::sync::watch;
use tracing::error;

use crate::{boot::RefusalFile, resources::Resources, tree};
use nomad_actors::{group_view::GroupView, handles::boot_registry::SharedBootRegistry};
use nomad_api::{backend::NodePhase, server::admission::Admission};
use nomad_consensus::RaftConsensus;
use nomad_core::group::view::View;
use nomad_network::Links;
use nomad_runtime::{
    ActorContext, HandlerResult, Outcome, TaskScope, Worker, actor_message,
    supervisor::stop_sibling,
};

#[derive(Debug)]
pub enum FencingMsg {
    Superseded { reason: Arc<str> },
}

actor_message!(FencingMsg, kind: |_| "Superseded");

#[derive(Clone)]
pub struct FencingArgs {
    superseded: watch::Receiver<Option<Arc<str>>>,
    /// The cause and its remedy, once a table of the store is corrupt.
    corruption: watch::Receiver<Option<String>>,
    boots: Arc<SharedBootRegistry>,
    view: GroupView,
    links: Arc<Links>,
    log: RaftConsensus,
    phase: watch::Sender<NodePhase>,
    admission: Arc<Admission>,
    refusal_file: RefusalFile,
}

impl FencingArgs {
    pub fn new(node: &Resources, phase: watch::Sender<NodePhase>) -> Self {
        let (report, corruption) = watch::channel(None);
        node.store.on_corruption(Box::new(move |reason| drop(report.send_replace(Some(reason)))));
        Self {
            superseded: node.boots.superseded(),
            corruption,
            boots: Arc::clone(&node.boots),
            view: Arc::clone(&node.view),
            links: Arc::clone(&node.links),
            log: node.log.clone(),
            phase,
            admission: Arc::clone(&node.limits.clients.admission),
            refusal_file: node.boot.refusal.clone(),
        }
    }

    /// Supersedes the node once its store is corrupt, so that `--rejoin-as-new` rebuilds it. A node
    /// that has the only replicas goes on serving what it can read.
    async fn supersede_if_corrupt(mut self) -> Option<()> {
        let reason = self.corruption.wait_for(Option::is_some).await.ok()?.clone()?;
        let has_other_replicas =
            |view: &View| !view.is_single_member() && view.settings().replication_factor > 1;
        let mut changed = self.view.watch();
        while !has_other_replicas(&self.view.load()) {
            changed.changed().await.ok()?;
        }
        self.boots.supersede(&reason);
        Some(())
    }

    /// Every step is idempotent: a restarted actor runs all of them again.
    async fn fence(self, tasks: TaskScope, reason: Arc<str>) {
        // First stop what other nodes and clients could rely on.
        self.links.stop();
        self.admission.close(&reason);
        let (refusal_file, text) = (self.refusal_file, Arc::clone(&reason));
        let _ = nomad_ports::spawn_blocking(move || refusal_file.write(&text)).await;
        self.phase.send_replace(NodePhase::Superseded);
        error!(%reason, "this node is superseded and no longer participates");
        for supervisor in tree::FENCED {
            stop_sibling(&tasks, supervisor);
        }
        self.log.close().await;
        self.links.close().await;
    }
}

pub struct Fencing(FencingArgs);

impl Worker for Fencing {
    type Msg = FencingMsg;
    type Args = FencingArgs;

    fn start(args: &FencingArgs, cx: &ActorContext<'_, FencingMsg>) -> Result<Self, String> {
        let mut superseded = args.superseded.clone();
        cx.pipe_to_self(cx.request, async move {
            let reason =
                superseded.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
            match reason {
                Some(reason) => FencingMsg::Superseded { reason },
                // The boot registry is gone: the node is stopping.
                None => std::future::pending().await,
            }
        });
        cx.tasks.spawn(args.clone().supersede_if_corrupt().map(drop));
        Ok(Self(args.clone()))
    }

    fn handle(&mut self, cx: &ActorContext<'_, FencingMsg>, message: FencingMsg) -> HandlerResult {
        let FencingMsg::Superseded { reason } = message;
        // Closing the log is not cancel-safe.
        cx.tasks.spawn_to_completion(self.0.clone().fence(cx.tasks.clone(), reason));
        Ok(Outcome::Done("fencing"))
    }
}
