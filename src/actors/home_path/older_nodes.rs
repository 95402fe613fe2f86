//! Runs moves one by one, as the changes that [`split`] returns, while nodes of an older release are members.

use std::sync::Arc;

use super::{HomeOutcome, HomePath, HomePathError};
use nomad_core::{
    home::group_message::ObjectOp,
    model::{
        change::{Applied, Change, WriteRefusal, Written},
        moves::{Move, Moves},
        object::ObjectId,
    },
    register::{RegisterOutcome, error::ReplicationError},
    write::{SplitMove, known_result, split},
};
use nomad_runtime::RequestContext;

/// The attempts for an object that others create and delete meanwhile.
const ATTEMPTS_MAX: usize = 4;

impl HomePath {
    pub(super) async fn run_split(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        moves: &Moves,
    ) -> Result<HomeOutcome, HomePathError> {
        let (mut all, mut provenance) = (Applied { results: Vec::new(), value: None }, None);
        for (index, moved) in moves.list.iter().enumerate() {
            if let Some(result) = known_result(moved, all.results.last().copied()) {
                all.results.push(result);
                continue;
            }
            // A register executes only one change for each key.
            let mut cx = cx;
            cx.trace.idempotency_key.take_if(|_| index + 1 < moves.list.len());
            match self.run_split_move(from, cx, id, moved).await {
                Ok((RegisterOutcome::Moved(applied), found)) => {
                    all.results.extend(applied.results);
                    (all.value, provenance) = (applied.value.or(all.value), found);
                }
                failed if index == 0 || moves.are_accepted() => return failed,
                _ => return Err(ReplicationError::Unknown.into()),
            }
        }
        Ok((RegisterOutcome::Moved(all), provenance))
    }

    async fn run_split_move(
        &self,
        from: &Arc<str>,
        cx: RequestContext,
        id: &ObjectId,
        moved: &Move,
    ) -> Result<HomeOutcome, HomePathError> {
        let SplitMove { position, creation, edit } = split(moved);
        let run = async |cx, change: &Change| {
            self.run_whole(from, cx, id, &ObjectOp::Change(change.clone())).await
        };
        let mut without_key = cx;
        without_key.trace.idempotency_key = None;
        for _ in 0..ATTEMPTS_MAX {
            let (mut outcome, mut provenance) = run(cx, &position).await?;
            if let (RegisterOutcome::Refused(WriteRefusal::Missing), Some(creation)) =
                (&outcome, &creation)
            {
                (outcome, provenance) = run(cx, creation).await?;
            }
            let (version, created) = match outcome {
                RegisterOutcome::Written { version: Some(version), created } => (version, created),
                RegisterOutcome::Refused(WriteRefusal::Exists { .. }) => continue,
                other => return Ok((other, provenance)),
            };
            let own = moved.given_version().unwrap_or(version);
            let is_late = !created && version != own;
            let mut value = created.then_some(Written::Stored { version, created });
            if let Some(edit) = edit.as_ref().filter(|_| !created && !is_late) {
                let edited =
                    run(without_key, edit).await.ok().and_then(|(it, _)| it.written().ok());
                // If the object is gone, it was deleted after the move.
                value = edited.ok_or(ReplicationError::Unknown)?.ok();
            }
            let result = match is_late {
                true => Written::Late(version),
                false => Written::Stored { version: own, created },
            };
            return Ok((
                RegisterOutcome::Moved(Applied { results: vec![result], value }),
                provenance,
            ));
        }
        Err(ReplicationError::NoAgreement.into())
    }
}
