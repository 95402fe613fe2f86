//! Places over all groups: asks those that may have something there, and makes one page of what they say.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{
    FutureExt as _,
    future::{BoxFuture, join_all},
};

use super::{Reach, ReadPath, ServiceCall, ServiceError};
use nomad_actors::{
    Context,
    neighbours::{NeighbourService, NoReply},
};
use nomad_core::{
    group::{RetrievalMode, replication},
    home::GroupName,
    model::{time::MonotonicUs, trace::TraceContext},
    spatial::{
        Density, FoundInGroups, GroupSearch, GroupState, PLACED_MAX, PlacedObject, PlacesQuestion,
        PlacesReply, PlacesWord, Rank, SpatialQuery,
    },
};

/// The longest that another group is waited for.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// The same in the mode fast for a group that was silent a moment ago, or offers itself no more.
const GONE_LIMIT: Duration = Duration::from_millis(250);
/// The most other groups whose objects are counted.
const COUNTED_GROUPS_MAX: usize = 64;

/// Objects found by their places.
#[derive(Debug, Clone, PartialEq)]
pub struct PlacesAnswer {
    /// The objects in their order, each with the group in which it lives.
    pub items: Vec<(Arc<str>, PlacedObject)>,
    /// Behind which one the next page begins; `None` on the last one.
    pub next: Option<Rank>,
    /// Whether everything that was asked for could be found.
    pub is_complete: bool,
    /// The groups that were asked, and how they have answered.
    pub groups: Vec<(Arc<str>, &'static str)>,
    /// How long ago the group was heard of that has been silent for longest. Who is asked is chosen by what the groups have said of
    /// themselves.
    pub directory_age_ms: u64,
}

/// How many objects of each group stand where.
pub type Densities = BTreeMap<GroupName, Density>;

/// Where other groups' questions about places come in.
pub struct PlacesDoor {
    reads: ReadPath,
    from: Arc<str>,
}

impl PlacesDoor {
    /// Opens the door to what this group has.
    pub fn new(reads: ReadPath) -> Self {
        Self { reads, from: "link".into() }
    }
}

impl NeighbourService for PlacesDoor {
    type Question = PlacesQuestion;
    type Answer = PlacesReply;

    fn serve(
        &self,
        _: GroupName,
        trace: TraceContext,
        question: PlacesQuestion,
    ) -> BoxFuture<'static, Result<PlacesReply, String>> {
        let (reads, from) = (self.reads.clone(), Arc::clone(&self.from));
        async move {
            let deadline = Some(reads.until_us(ANSWER_LIMIT.as_micros() as u64));
            let cx = Context { trace, deadline };
            let (query, is_safe) = match question {
                PlacesQuestion::Find { query, is_safe } => (query, is_safe),
                PlacesQuestion::Count => {
                    let counted = reads.density(&from, cx).await;
                    return counted.map(PlacesReply::Counted).map_err(|error| error.to_string());
                }
            };
            let query = SpatialQuery { limit: query.limit.min(PLACED_MAX), ..query };
            let mode = if is_safe { RetrievalMode::Safe } else { RetrievalMode::Fast };
            let found = reads.places(&from, cx, query, mode).await;
            let found = found.map_err(|error| error.to_string())?;
            let is_complete = found.missing.is_none();
            Ok(PlacesReply::Found(PlacesWord { page: found.page, is_complete }))
        }
        .boxed()
    }
}

impl ServiceCall {
    /// Finds objects by their places, in whichever groups they live: at most `limit` of the question, which the node caps at
    /// `limits.pageSize`. `partial`: whether a part is better than nothing; `None` = when the mode is not `safe`.
    ///
    /// # Errors
    /// When somebody does not answer, and a part is not wanted.
    pub async fn find_places(
        &mut self,
        mut query: SpatialQuery,
        mode: Option<RetrievalMode>,
        partial: Option<bool>,
    ) -> Result<PlacesAnswer, ServiceError> {
        let service = Arc::clone(&self.service);
        query.limit = query.limit.min(service.limits.page_size).min(PLACED_MAX);
        let (mode, home, is_open, world): (_, GroupName, _, _) = {
            let view = service.view.load();
            replication::serves(&view)?;
            let home = view.group().map_or("", |table| &*table.name).into();
            let mode = mode.unwrap_or(view.settings.retrieval_mode);
            (mode, home, view.is_open(), view.world)
        };
        let is_safe = mode == RetrievalMode::Safe;
        let known = if is_open { service.map.known() } else { Arc::default() };
        let others: Vec<_> =
            known.groups.iter().filter(|(group, _)| !self.has_ended(group)).collect();
        let reaches = others.iter().map(|(group, known)| (Arc::clone(group), known.reach));
        let mut search = GroupSearch::new(query.clone(), world, reaches, is_safe);
        let question = PlacesQuestion::Find { query: query.clone(), is_safe };
        let now = service.kit.clock.monotonic();
        let until = now.plus_us(ANSWER_LIMIT.as_micros() as u64);
        let until = self.cx.deadline.map_or(until, |deadline| deadline.min(until));
        let ask = async |groups: Vec<GroupName>| {
            let asked = groups.into_iter().map(async |group| {
                let is_lost = known.groups.get(&group).is_some_and(|known| !known.is_offered);
                let is_gone = !is_safe && (is_lost || service.map.was_silent(&group));
                let soon = service.reads.until_us(GONE_LIMIT.as_micros() as u64);
                let until = if is_gone { until.min(soon) } else { until };
                let said = match self.ask_group(&group, &question, until).await {
                    Ok(PlacesReply::Found(word)) => Ok(word),
                    Ok(PlacesReply::Counted(_)) => Err(GroupState::Unreachable),
                    Err(_) if is_lost => Err(GroupState::Lost),
                    Err(state) => Err(state),
                };
                service.map.note_silence(&group, said.is_err());
                (group, said)
            });
            join_all(asked).await
        };
        let first = search.next_groups();
        let near = service.reads.places(self.from, self.cx, query, mode);
        let (near, mut said) = futures::join!(near, ask(first));
        let near = near?;
        let mut missing = near.missing;
        let word = PlacesWord { page: near.page, is_complete: missing.is_none() };
        search.take(home, Ok(word));
        loop {
            said.into_iter().for_each(|(group, word)| search.take(group, word));
            let next = search.next_groups();
            if next.is_empty() {
                break;
            }
            said = ask(next).await;
        }
        let silent = search.silent().map(|group| &**group).collect::<Vec<_>>().join(", ");
        if !silent.is_empty() {
            missing.get_or_insert(ServiceError::SilentGroups(silent));
        } else if search.is_crowded() {
            missing.get_or_insert(ServiceError::ManyGroups);
        }
        if let Some(missing) = missing.filter(|_| !partial.unwrap_or(!is_safe)) {
            return Err(missing);
        }
        let FoundInGroups { items, next, is_complete, groups } = search.end();
        self.reach = if is_safe && is_complete { Reach::Quorum } else { Reach::Local };
        let groups = groups.into_iter().map(|(group, state)| (group, state.as_str())).collect();
        let ages = others.iter().map(|(_, known)| now.since(known.heard_at));
        let directory_age_ms = ages.max().unwrap_or(0) / 1_000;
        Ok(PlacesAnswer { items, next, is_complete, groups, directory_age_ms })
    }

    /// Counts the objects of each group by where they stand: about, as long as they move. Groups that do not answer are left out.
    ///
    /// # Errors
    /// When not even this node can answer.
    pub async fn densities(&mut self) -> Result<Arc<Densities>, ServiceError> {
        let service = Arc::clone(&self.service);
        let (home, is_open): (GroupName, _) = {
            let view = service.view.load();
            replication::serves(&view)?;
            (view.group().map_or("", |table| &*table.name).into(), view.is_open())
        };
        if let Some(counted) = service.map.counted() {
            return Ok(counted);
        }
        let known = if is_open { service.map.known() } else { Arc::default() };
        let until = service.reads.until_us(ANSWER_LIMIT.as_micros() as u64);
        let asked = known.groups.keys().take(COUNTED_GROUPS_MAX).map(async |group| {
            match self.ask_group(group, &PlacesQuestion::Count, until).await {
                Ok(PlacesReply::Counted(density)) => Some((Arc::clone(group), density)),
                _ => None,
            }
        });
        let near = service.reads.density(self.from, self.cx);
        let (near, far) = futures::join!(near, join_all(asked));
        let own = (home, near?);
        let all = Arc::new(far.into_iter().flatten().chain([own]).collect());
        service.map.note_counted(&all);
        Ok(all)
    }

    /// Tells whether a group has ended, and has nothing any more.
    fn has_ended(&self, group: &str) -> bool {
        self.service.writes.homes.has_ended(group)
    }

    /// Asks another group.
    async fn ask_group(
        &self,
        group: &GroupName,
        question: &PlacesQuestion,
        until: MonotonicUs,
    ) -> Result<PlacesReply, GroupState> {
        let asker = self.service.writes.homes.other_places().ok_or(GroupState::Unreachable)?;
        let cx = Context { deadline: Some(until), ..self.cx };
        asker.ask(cx, group, question).await.map_err(|silence| match silence {
            NoReply::Unheard(_) => GroupState::Unreachable,
            NoReply::Unanswered(_) => GroupState::Timeout,
        })
    }
}
