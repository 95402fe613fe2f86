//! Delivers the outbox's fast writes to their homes (home rule 17).

use super::{HomePath, HomePathError, Provenance, Source};
use nomad_core::{
    home::{
        GroupName,
        group_message::{HomeError, ObjectOp},
    },
    model::{change::Change, moves::Moves, object::ObjectId},
    outbox::MergeOutcome,
    register::{RegisterOutcome, ReplacedWrites, Value},
};
use nomad_runtime::RequestContext;

/// A value that would create its object, and is too old to tell whether that was deleted since.
pub(crate) struct Outdated(pub Box<Value>);

impl HomePath {
    /// Merges a put or a delete, last writer wins.
    pub(crate) async fn merge_value(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        value: Value,
        replaced: ReplacedWrites,
    ) -> Result<MergeOutcome, Outdated> {
        let retained = self.federated_group(id).map(|_| value.clone());
        let operation = match replaced != ReplacedWrites::default() {
            true => ObjectOp::MergeAfter(value, Box::new(replaced)),
            false => ObjectOp::Merge(value),
        };
        match (self.run(&"outbox".into(), cx, id, operation).await, retained) {
            (Ok((ended, provenance)), retained) => {
                let home = remote_home(provenance);
                let end = merge_outcome(ended, home.clone());
                if let (MergeOutcome::Done, Some(Value::Live(object)), Some(home)) =
                    (&end, retained, home)
                {
                    self.remember(&object, &home);
                }
                Ok(end)
            }
            (Err(HomePathError::Home(HomeError::Outdated)), Some(value)) => {
                Err(Outdated(value.into()))
            }
            (Err(error), _) => Ok(postponed(id, &error)),
        }
    }

    /// Applies the moves of a stored entry. Without `may_create`, the object's group may have purged a later delete.
    pub(crate) async fn merge_moves(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        mut moves: Moves,
        may_create: bool,
    ) -> Result<MergeOutcome, Outdated> {
        let creation = moves.created_object(id);
        moves.list.iter_mut().for_each(|moved| moved.creates &= may_create);
        let ended =
            self.run(&"outbox".into(), cx, id, ObjectOp::Change(Change::Moves(moves))).await;
        let is_outdated = ended == Err(HomePathError::Home(HomeError::Outdated));
        let end = match ended {
            Ok((ended, provenance)) => merge_outcome(ended, remote_home(provenance)),
            Err(error) => postponed(id, &error),
        };
        let is_withheld = end == MergeOutcome::Missing && !may_create;
        match creation.filter(|_| is_outdated || is_withheld) {
            Some(object) => Err(Outdated(Value::Live(object).into())),
            None => Ok(end),
        }
    }
}

fn postponed(id: &ObjectId, error: &HomePathError) -> MergeOutcome {
    tracing::debug!(%id, %error, "merge of a fast write postponed: the request to the object's home failed");
    failed_merge(error)
}

/// Returns the home that has responded, if it is another group.
pub(crate) fn remote_home(provenance: Option<Provenance>) -> Option<GroupName> {
    provenance.filter(|provenance| provenance.source == Source::Home)?.home
}

/// Returns the outcome of a merge that has reached a home. Another group's failure is its own.
pub(crate) fn merge_outcome(ended: RegisterOutcome, remote: Option<GroupName>) -> MergeOutcome {
    match (MergeOutcome::from(ended), remote) {
        (MergeOutcome::NoQuorum | MergeOutcome::Busy | MergeOutcome::NotReady, Some(group)) => {
            MergeOutcome::Stalled(group)
        }
        (end, _) => end,
    }
}

/// Returns the outcome of a merge that has reached none.
pub(crate) fn failed_merge(error: &HomePathError) -> MergeOutcome {
    let group = match error {
        HomePathError::Home(
            HomeError::GroupUnreachable { group } | HomeError::DirectoryUnreachable { group },
        ) => Some(group),
        HomePathError::Home(HomeError::Rebuilding { waits_for }) => waits_for.first(),
        _ => None,
    };
    group.cloned().map_or(MergeOutcome::NoQuorum, MergeOutcome::Stalled)
}
