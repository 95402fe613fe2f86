//! Execution of the membership state machine's effects.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use super::{MembershipActor, MembershipCx, PendingAdmin};
use crate::{
    messages::{
        group_table::{GroupTableMsg, LogTask},
        membership::MembershipMsg,
    },
    rpc::{codec, handler::PeerMessage as _},
};
use nomad_core::{
    group::{advert::FoundGroups, view::Liveness},
    membership::{
        AskFailure, MembershipEffect, MembershipEvent, MembershipHardState, MembershipReport,
        MembershipRequest, MembershipResponse, ProposeFailure, RequestId, decide::to_control_error,
    },
    model::node_id::NodeId,
    state_machine::{NoResponse, Ticket},
};
use nomad_ports::{MembershipStore, peer_transport::LinkError};
use nomad_runtime::{RequestContext, driver::CompletionGuard};

/// Maximum hard states queued for persisting. The state machine waits for each one, so exceeding
/// this is a bug.
const PERSIST_QUEUE_MAX: usize = 64;

/// Logs a report. Changes of role, members and epoch are logged and counted where the view is
/// published.
fn log_report(report: &MembershipReport) {
    match report {
        MembershipReport::Liveness { node, liveness: Liveness::Alive } => {
            info!(member = %node, "a member is reachable");
        }
        MembershipReport::Liveness { node, liveness: Liveness::Suspect } => {
            // Not a warning: it may have been stopped, or not be up yet.
            info!(member = %node, state = "suspect", "a member is unreachable");
        }
        MembershipReport::Liveness { node, liveness: Liveness::Dead } => {
            warn!(member = %node, state = "dead", "a member is unreachable");
        }
        MembershipReport::PairFault { from, to, is_active: true } => {
            warn!(%from, %to, "one member cannot reach another, although the super-peer can");
        }
        MembershipReport::PairFault { from, to, is_active: false } => {
            info!(%from, %to, "one member reaches another again");
        }
        MembershipReport::OldRelease { node } => {
            warn!(%node, "a node cannot join, because the group runs a newer release; upgrade that node");
        }
        MembershipReport::Dissolved { group, into } => {
            info!(group, into, "the group was dissolved");
        }
        MembershipReport::Removed { group, incarnation } => {
            warn!(group, claim = incarnation, "this node was removed from its group");
        }
        MembershipReport::GaveUp { group } => {
            warn!(group, "the group did not regain its majority in time; leaving it");
        }
        MembershipReport::DeclaredLost { group } => {
            warn!(
                group,
                "the group was declared lost while it was unreachable; leaving it and salvaging its objects to their current homes"
            );
        }
        MembershipReport::ChangeBlocked { epoch, waits_for, is_long: false } => {
            info!(epoch, waits_for = %format_nodes(waits_for), "a membership change is blocked");
        }
        MembershipReport::ChangeBlocked { epoch, waits_for, is_long: true } => {
            warn!(epoch, waits_for = %format_nodes(waits_for), "a membership change has been blocked for a long time");
        }
        MembershipReport::Forced { epoch, lost, loses_majorities } => {
            warn!(
                epoch,
                lost = %format_nodes(lost),
                objects_lose_majorities = loses_majorities,
                "forced a membership change without the lost members"
            );
        }
        MembershipReport::MergeCandidate { group, other } => {
            warn!(
                group,
                other, "another group has capacity for all members of this one; merging into it"
            );
        }
        MembershipReport::WorldMismatch { group, node } => {
            warn!(
                %group, %node,
                "`node.world` differs from the group's world, which takes precedence; correct it"
            );
        }
        MembershipReport::LabelMismatch { group, node } => {
            warn!(
                group,
                node,
                "`node.group.name` differs from the group's label; restart the other members with it, or run `nomad leave` and restart this node"
            );
        }
        MembershipReport::NeighborWorldMismatch { group, theirs, own } => {
            warn!(
                group, %theirs, %own,
                "another group in this network has a different world; give both the same `node.world`, or use another `network.name`"
            );
        }
        MembershipReport::Migrated { group } => {
            info!(group, "the node has migrated to the group of its cell");
        }
        MembershipReport::Discovering { wait: None } => {
            info!("discovering groups; if none is found, this node founds its own");
        }
        MembershipReport::Discovering { wait: Some(wait) } => info!("discovering groups; {wait}"),
        MembershipReport::RecoveredWithout { group } => {
            warn!(group, "an operator has recovered the group without this node");
        }
        MembershipReport::WaitingToJoin(wait) => info!("{wait}"),
        MembershipReport::JoinRefused { group, reason } => {
            info!(group, reason, "a group refused this node");
        }
    }
}

fn format_nodes(nodes: &BTreeSet<NodeId>) -> String {
    nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" ")
}

/// Persists hard states one at a time, in order.
pub(super) struct Persister {
    queue: mpsc::Sender<(MembershipHardState, CompletionGuard<MembershipMsg>, Ticket)>,
}

impl Persister {
    pub(super) fn start(to: Arc<dyn MembershipStore>, cx: &MembershipCx<'_>) -> Self {
        let actor = cx.me.clone();
        let (queue, mut waiting) =
            mpsc::channel::<(MembershipHardState, CompletionGuard<MembershipMsg>, Ticket)>(
                PERSIST_QUEUE_MAX,
            );
        let persist_loop = async move {
            while let Some((hard_state, guard, ticket)) = waiting.recv().await {
                let to = Arc::clone(&to);
                let saved = nomad_ports::spawn_blocking(move || to.save(&hard_state)).await;
                match saved.map_err(std::io::Error::other).and_then(|saved| saved) {
                    Ok(()) => guard.complete(MembershipEvent::Persisted(ticket)),
                    Err(error) => {
                        let reason = format!("cannot persist the membership state: {error}");
                        let from = Arc::clone(actor.name());
                        actor.tell(
                            &from,
                            RequestContext::default(),
                            MembershipMsg::PersistFailed { reason },
                        );
                    }
                }
            }
        };
        cx.tasks.spawn(persist_loop);
        Self { queue }
    }
}

impl MembershipActor {
    pub(super) fn execute(&mut self, cx: &MembershipCx<'_>, effect: MembershipEffect) {
        match effect {
            MembershipEffect::Persist { ticket, hard_state } => {
                self.persist(cx, ticket, hard_state)
            }
            MembershipEffect::Find { ticket, near, window_us, goal } => {
                let window = Duration::from_micros(window_us);
                let is_enough = Box::new(move |found: &FoundGroups| goal.is_met(found));
                let found = self.args.overlay.find(near, window, is_enough);
                let event = move |found: Result<FoundGroups, NoResponse>| MembershipEvent::Found {
                    ticket,
                    found: found.unwrap_or_default(),
                };
                self.driver.spawn(cx, async move { Ok(found.await) }, event);
            }
            MembershipEffect::AskAddress { ticket, address, request } => {
                self.ask(cx, ticket, &request, Target::Address(address));
            }
            MembershipEffect::AskNode { ticket, node, request } => {
                self.ask(cx, ticket, &request, Target::Node(node));
            }
            MembershipEffect::Reply { request_id, response } => self.reply(request_id, response),
            MembershipEffect::Done { request_id, result } => {
                if let Some(PendingAdmin { subject, reply }) =
                    self.pending_admin.remove(&request_id)
                {
                    let view = self.args.view.load();
                    let known = self.args.overlay.known(view.this.position);
                    let result = result.map(|()| true);
                    reply
                        .send(result.map_err(|why| to_control_error(why, &subject, &view, &known)));
                }
            }
            MembershipEffect::Propose { ticket, command } => {
                let outcome = Err(ProposeFailure::Unknown);
                let task = LogTask::Propose { ticket, command };
                self.log_task(cx, task, MembershipEvent::Proposed { ticket, outcome });
            }
            MembershipEffect::ChangeMembership { ticket, voters, learners } => {
                let task = LogTask::ChangeMembership { ticket, voters, learners };
                self.log_task(cx, task, MembershipEvent::MembershipChanged { ticket, done: false });
            }
            MembershipEffect::FoundLog { ticket, table } => {
                let task = LogTask::Found { ticket, table };
                self.log_task(cx, task, MembershipEvent::LogReady { ticket, done: false });
            }
            MembershipEffect::FollowLog { ticket, group, incarnation, credentials } => {
                let task = LogTask::Follow { ticket, group, incarnation, credentials };
                self.log_task(cx, task, MembershipEvent::LogReady { ticket, done: false });
            }
            MembershipEffect::RecoverLog { ticket, entries } => {
                warn!(term = entries.term, "continuing the group's log without its lost majority");
                let task = LogTask::Recover { ticket, entries };
                self.log_task(cx, task, MembershipEvent::LogReady { ticket, done: false });
            }
            MembershipEffect::WaiveBootAcks(members) => self.args.boots.waive_acks(&members),
            MembershipEffect::LeaveLog { ticket } => {
                let task = LogTask::Leave { ticket };
                self.log_task(cx, task, MembershipEvent::LogReady { ticket, done: false });
            }
            MembershipEffect::Campaign => {
                cx.tell(&self.args.group_table, GroupTableMsg::Campaign);
            }
            MembershipEffect::PauseHeartbeats(transfer_target) => {
                cx.tell(&self.args.group_table, GroupTableMsg::PauseHeartbeats(transfer_target));
            }
            MembershipEffect::Announce(advert) => {
                self.args.overlay.announce(advert, self.log.credentials.as_deref());
            }
            MembershipEffect::Seek(seeker) => self.args.overlay.seek(seeker),
            MembershipEffect::AnnounceWhereabouts(whereabouts) => {
                self.args.overlay.announce_whereabouts(whereabouts)
            }
            MembershipEffect::MaintainLinks(peers) => self.args.peer_links.maintain(peers),
            MembershipEffect::Rescan { epoch } => self.rescan(cx, epoch),
            MembershipEffect::Report(report) => {
                match &report {
                    MembershipReport::GaveUp { group }
                    | MembershipReport::DeclaredLost { group }
                    | MembershipReport::Dissolved { group, .. } => {
                        self.args.tables.on_dissolved(group);
                    }
                    MembershipReport::Migrated { .. } => self.args.view.count_migration(),
                    _ => {}
                }
                log_report(&report);
            }
        }
    }

    /// Waits until all shards have finished the rescan, replacing any earlier wait.
    fn rescan(&mut self, cx: &MembershipCx<'_>, epoch: u64) {
        let group = self.log.table.as_ref().map(|table| table.name.clone()).unwrap_or_default();
        let (rescans, guard) = (Arc::clone(&self.args.rescans), self.driver.optional_guard(cx));
        let done = async move {
            rescans.wait_all_done(&group, epoch).await;
            guard.complete(MembershipEvent::Rescanned { epoch });
        };
        self.rescan = Some(AbortOnDropHandle::new(cx.tasks.spawn(done)));
    }

    fn persist(&mut self, cx: &MembershipCx<'_>, ticket: Ticket, hard_state: MembershipHardState) {
        self.args.hard_state.set(hard_state.clone());
        // No failure completion is needed: a failure ends this generation of the actor.
        let guard = self.driver.optional_guard(cx);
        if self.persister.queue.try_send((hard_state, guard, ticket)).is_err() {
            let reason = "too many membership states are waiting to be persisted".to_owned();
            cx.tell(cx.me, MembershipMsg::PersistFailed { reason });
        }
    }

    fn log_task(&self, cx: &MembershipCx<'_>, task: LogTask, failure: MembershipEvent) {
        let guard = self.driver.completion_guard(cx, failure);
        cx.tell(
            &self.args.group_table,
            GroupTableMsg::Log { task: Box::new(task), guard: Box::new(guard) },
        );
    }

    fn reply(&mut self, request_id: RequestId, response: MembershipResponse) {
        if let Some(reply) = self.pending_requests.remove(&request_id) {
            reply.send(response);
        }
    }

    fn ask(&self, cx: &MembershipCx<'_>, ticket: Ticket, request: &MembershipRequest, to: Target) {
        let by = match &to {
            Target::Node(node) => Some(*node),
            Target::Address(_) => None,
        };
        let failed = |response| MembershipEvent::Response { ticket, by, response: Err(response) };
        let guard = self.driver.completion_guard(cx, failed(AskFailure::Unknown));
        let Ok(body) = codec::encode(codec::ENCODING, request) else {
            return guard.complete(failed(AskFailure::Unreachable));
        };
        let (transport, timeout) =
            (Arc::clone(&self.args.transport), MembershipMsg::timeout(request));
        let trace = cx.request.trace;
        cx.tasks.spawn_to_completion(async move {
            let service = MembershipMsg::SERVICE;
            let responded = match to {
                Target::Node(node) => {
                    let response = transport.ask(node, service, trace, body, timeout).await;
                    response.map(|response| (node, response))
                }
                Target::Address(address) => {
                    transport.ask_address(address, service, trace, body, timeout).await
                }
            };
            let (by, response) = match responded {
                Ok((node, bytes)) => {
                    let response = codec::decode(codec::ENCODING, &bytes);
                    (Some(node), response.map_err(|_| AskFailure::Refused))
                }
                Err(error) => (by, Err(ask_failure(&error))),
            };
            guard.complete(MembershipEvent::Response { ticket, by, response });
        });
    }
}

enum Target {
    Node(NodeId),
    Address(String),
}

fn ask_failure(error: &LinkError) -> AskFailure {
    match error {
        LinkError::Unreachable { .. } | LinkError::Full { .. } => AskFailure::Unreachable,
        LinkError::Broken { .. } | LinkError::TimedOut { .. } => AskFailure::Unknown,
        LinkError::Refused { .. } | LinkError::ForeignPeer { .. } => AskFailure::Refused,
    }
}
