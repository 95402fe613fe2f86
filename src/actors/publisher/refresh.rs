//! Refreshes the copies of the unchanged objects of a sweep or a handoff (home rule 15). No value is read.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;

use super::{
    PublisherArgs,
    batch::Results,
    requests::{HOLDER_TIMEOUT, Recipients, SIGNATURE_BYTES, Sender},
};
use crate::{messages::repair_sweeper::RepairSweeperMsg, rpc::handler};
use nomad_core::{
    group::view::{Liveness, View},
    home::{
        holder::is_rival,
        holder_message::{CopyOutcome, HolderRequest, HolderResponse, HomeClaim},
        publisher::{OverlayMode, PublishCause, PublishOutcome, PublishTask},
        refresh::{CopyName, RefreshBatch, RefreshOutcome, is_confirmed},
    },
    model::{node_id::NodeId, object::ObjectId, time::UnixMs, trace::TraceContext},
    register::{Ballot, ReplicaSet},
    repair::{HEADS_MAX, RepairRequest, RepairResponse},
};
use nomad_ports::{LocationStore, spawn_blocking};

const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);

/// An object as this node's replica has it.
struct Candidate {
    name: CopyName,
    accepted: Ballot,
}

#[derive(Default)]
pub(super) struct Refreshed {
    /// Those of the objects that need no publication.
    pub results: Results,
    /// For some of the others, the holders that need none.
    pub partial: BTreeMap<ObjectId, PartialRefresh>,
    pub bytes: u64,
}

pub(super) struct PartialRefresh {
    pub name: CopyName,
    pub up_to_date: Vec<NodeId>,
}

impl PublisherArgs {
    pub(super) async fn refresh(&self, sender: Sender<'_>, tasks: &[PublishTask]) -> Refreshed {
        // After a restart, a holder counts as new although it has its copies.
        let unchanged = tasks
            .iter()
            .filter(|task| matches!(task.cause, PublishCause::Sweep | PublishCause::Handoff(_)));
        let ids = Vec::from_iter(unchanged.map(|task| task.id.clone()));
        let view = self.own.view.load_full();
        if ids.is_empty() || !self.may_refresh(&view) {
            return Refreshed::default();
        }
        let at = sender.clock.wall();
        let store = Arc::clone(&self.store);
        let group = sender.credentials.group();
        let mode = self.mode;
        let read = move || {
            Vec::from_iter(ids.iter().filter_map(|id| candidate(&*store, &group, mode, id)))
        };
        let names = self.confirmed(&view, spawn_blocking(read).await.unwrap_or_default()).await;
        self.send_refreshes(sender, &view, names, at).await
    }

    /// No holder has a copy before the group's first sweep.
    fn may_refresh(&self, view: &View) -> bool {
        view.group().is_some_and(|own| own.is_published) && self.tables.status().table.is_some()
    }

    /// Returns the candidates whose ballots a quorum has. The members refuse during a change of members.
    async fn confirmed(&self, view: &View, candidates: Vec<Candidate>) -> Vec<CopyName> {
        let Some(table) = view.group() else { return Vec::new() };
        let replicas =
            |candidate: &Candidate| ReplicaSet::of(&candidate.name.id, table.configuration());
        let is_asked = |node: &NodeId| {
            *node != view.this.node && view.observation(node).liveness == Liveness::Alive
        };
        let mut by_member = BTreeMap::<_, Vec<_>>::new();
        for candidate in &candidates {
            for node in replicas(candidate).nodes().map(|(_, node)| node).filter(is_asked) {
                by_member.entry(node).or_default().push(candidate.name.id.clone());
            }
        }
        let asks = by_member.into_iter().map(async |(node, ids)| {
            let mut ballots = BTreeMap::new();
            for ids in ids.chunks(HEADS_MAX) {
                let group = table.name.clone();
                let request =
                    RepairRequest::Ballots { group, epoch: table.epoch(), ids: ids.to_vec() };
                let trace = TraceContext::default();
                let asked = handler::ask::<RepairSweeperMsg>(
                    &self.transport,
                    node,
                    trace,
                    &request,
                    MEMBER_TIMEOUT,
                );
                let Ok(RepairResponse::Ballots(found)) = asked.await else { break };
                ballots.extend(ids.iter().cloned().zip(found));
            }
            (node, ballots)
        });
        let reports = join_all(asks).await;
        let has_quorum = |candidate: &Candidate| {
            let agreeing = reports.iter().filter(|(_, ballots)| {
                ballots.get(&candidate.name.id) == Some(&candidate.accepted)
            });
            is_confirmed(
                &replicas(candidate),
                agreeing.map(|(node, _)| *node).chain([view.this.node]),
            )
        };
        candidates.into_iter().filter(has_quorum).map(|candidate| candidate.name).collect()
    }

    async fn send_refreshes(
        &self,
        sender: Sender<'_>,
        view: &View,
        names: Vec<CopyName>,
        at: UnixMs,
    ) -> Refreshed {
        let at_risk = self.nodes_at_risk(view);
        let mut by_holder = BTreeMap::<_, Vec<_>>::new();
        let mut sent = Vec::new();
        for name in names {
            let recipients = self.recipients(&name.id, view, &[], &at_risk).await;
            if !recipients.is_guess && !recipients.holders.is_empty() {
                recipients
                    .all()
                    .for_each(|node| by_holder.entry(node).or_default().push(name.clone()));
                sent.push((name, recipients));
            }
        }
        let mut refreshed = Refreshed::default();
        let sizes = by_holder.values().flatten().map(CopyName::size_bytes);
        refreshed.bytes = (SIGNATURE_BYTES * by_holder.len() + sizes.sum::<usize>()) as u64;
        let asks = by_holder
            .into_iter()
            .map(async |(node, names)| (node, self.ask_to_refresh(sender, node, names, at).await));
        let outcomes = BTreeMap::from_iter(join_all(asks).await);
        for (name, recipients) in sent {
            let claim = HomeClaim { epoch: name.epoch, group: sender.credentials.group().into() };
            let id = name.id.clone();
            let outcome_at = |node: &NodeId| outcomes.get(node)?.get(&id).copied();
            let tally = tally(claim, &recipients, outcome_at);
            if tally.is_done()
                && recipients.all().all(|it| outcome_at(&it) != Some(RefreshOutcome::Missing))
            {
                refreshed.results.push((name.id, tally.result()));
            } else {
                let up_to_date = recipients
                    .all()
                    .filter(|it| outcome_at(it) == Some(RefreshOutcome::Refreshed))
                    .collect();
                refreshed.partial.insert(id, PartialRefresh { name, up_to_date });
            }
        }
        refreshed
    }

    /// Returns no outcomes if the holder does not respond.
    async fn ask_to_refresh(
        &self,
        sender: Sender<'_>,
        node: NodeId,
        names: Vec<CopyName>,
        at: UnixMs,
    ) -> BTreeMap<ObjectId, RefreshOutcome> {
        let ids = Vec::from_iter(names.iter().map(|name| name.id.clone()));
        let batch =
            RefreshBatch::new(names, at, self.mode == OverlayMode::Full, sender.credentials);
        let Some(request) = batch.map(Box::new).map(HolderRequest::Refresh) else {
            return BTreeMap::new();
        };
        match self.holders.ask(node, request, HOLDER_TIMEOUT).await {
            Ok(HolderResponse::Refreshed(outcomes)) => ids.into_iter().zip(outcomes).collect(),
            _ => BTreeMap::new(),
        }
    }
}

/// Counts the holders' outcomes as those of a publication.
fn tally(
    claim: HomeClaim,
    Recipients { holders, .. }: &Recipients,
    outcome_at: impl Fn(&NodeId) -> Option<RefreshOutcome>,
) -> PublishOutcome {
    let mut tally = PublishOutcome::new(claim, holders.len());
    for outcome in holders.iter().filter_map(outcome_at) {
        tally.add(&match outcome {
            RefreshOutcome::Refreshed => CopyOutcome::Stored,
            RefreshOutcome::Full => CopyOutcome::Full,
            RefreshOutcome::Missing => CopyOutcome::Unavailable,
        });
    }
    tally
}

/// Returns `None` if the object needs a publication in any case.
fn candidate(
    store: &dyn LocationStore,
    group: &str,
    mode: OverlayMode,
    id: &ObjectId,
) -> Option<Candidate> {
    // Objects stored without a register all share one ballot, which identifies no value.
    let head =
        store.register_head(id).ok()?.filter(|it| !it.is_damaged && it.accepted.epoch > 0)?;
    let claim = HomeClaim { epoch: head.copy_epoch?, group: group.into() };
    // The publication starts the check for a fork.
    let other_copy = store.location_record(id).ok()?.and_then(|location| location.record);
    if other_copy.is_some_and(|copy| is_rival(&copy.payload.claim, &claim)) {
        return None;
    }
    let name = CopyName {
        id: head.id,
        epoch: claim.epoch,
        version: head.version?,
        // A pointer has no position.
        position_version: head
            .position_version
            .filter(|_| mode == OverlayMode::Full)
            .unwrap_or_default(),
    };
    Some(Candidate { name, accepted: head.accepted })
}
