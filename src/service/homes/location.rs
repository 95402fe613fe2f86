//! Where an object lives, and who knows: for people.

use std::{sync::Arc, time::Duration};

use futures::{
    FutureExt as _,
    future::{BoxFuture, join_all},
};

use super::{Beyond, HomePath};
use crate::{ReadPath, ServiceCall, ServiceError};
use nomad_actors::{Context, neighbours::NeighbourService};
use nomad_core::{
    group::{
        Settings,
        replication::{self, NotDone},
    },
    home::{
        GroupName, HomeEpoch, HomeStep, Stance, Tenure,
        message::{Entry, HolderAnswer, HolderRequest, Record},
        neighbour::ReplicaPlace,
        request::{GroupAnswer, GroupRequest, HomeOrder, HomeRefusal},
    },
    model::{
        node_id::NodeId,
        object::{ObjectId, Version},
        time::{Expiry, UnixMs},
        trace::TraceContext,
    },
    register::{RegisterOrder, RegisterOutcome, Value},
};

/// How long a holder has to answer.
const HOLDER_LIMIT: Duration = Duration::from_secs(1);
/// The most groups that are asked whether they are the home.
const GROUPS_MAX: usize = 8;

/// Where an object lives, and who knows.
#[derive(Debug, Default)]
pub struct Location {
    /// The group that is its home, and under which number; `None` = there is no such object, or it is on its way.
    pub home: Option<Entry>,
    /// From which group to which it is on its way.
    pub on_its_way: Option<(GroupName, GroupName)>,
    /// The version of its last change, as far as is known.
    pub version: Option<Version>,
    /// When it expires.
    pub expires_at: Option<Expiry>,
    /// The members of its home that keep it, as that group tells it.
    pub replicas: Vec<ReplicaPlace>,
    /// The nodes that know where it lives; none where there is one group alone.
    pub holders: Vec<HolderPlace>,
}

/// A node that knows where an object lives.
#[derive(Debug)]
pub struct HolderPlace {
    /// The node.
    pub node: NodeId,
    /// What it knows; `None` = it does not answer.
    pub known: Option<HolderWord>,
}

/// What such a node knows.
#[derive(Debug)]
pub struct HolderWord {
    /// Which groups may be the home, highest number first.
    pub entries: Vec<Entry>,
    /// What the home has published last. Without the value.
    pub record: Option<Record>,
}

impl ServiceCall {
    /// Finds out where an object lives, and who knows.
    ///
    /// # Errors
    /// When the group does not answer.
    pub async fn locate(&mut self, id: &ObjectId) -> Result<Location, ServiceError> {
        self.about(id);
        let view = self.service.view.load_full();
        replication::serves(&view)?;
        let (from, cx) = (Arc::clone(self.from), self.cx);
        let now = self.service.kit.clock.wall();
        let mut location = self.service.writes.homes.locate(&from, cx, id, now).await?;
        let Some(home) = location.home.as_ref().map(|home| &home.group) else {
            return Ok(location);
        };
        location.replicas = match view.group().is_some_and(|table| *table.name == **home) {
            true => self.service.reads.replicas(cx, id).await,
            false => self.service.writes.homes.replicas(cx, home, id).await,
        };
        Ok(location)
    }

    /// Has an object live in a group from now on. Answered when it does.
    ///
    /// # Errors
    /// When there is no such object, or it is not known whether it is there.
    pub async fn move_home(&mut self, id: &ObjectId, to: GroupName) -> Result<(), ServiceError> {
        self.about(id);
        replication::serves(&self.service.view.load())?;
        let homes = &self.service.writes.homes;
        homes.check_target(self.cx, id, &to).await?;
        let order = HomeOrder::Move { to };
        let (ended, whence) = homes.run(self.from, self.cx, id, order).await?;
        self.whence = whence;
        match ended {
            RegisterOutcome::Refused(refusal) => Err(refusal.into()),
            ended => Ok(ended.done()?),
        }
    }
}

/// Where other groups ask which members keep an object.
pub struct LocationDoor {
    reads: ReadPath,
}

impl LocationDoor {
    /// Opens the door to what this group has.
    pub fn new(reads: ReadPath) -> Self {
        Self { reads }
    }
}

impl NeighbourService for LocationDoor {
    type Question = ObjectId;
    type Answer = Vec<ReplicaPlace>;

    fn serve(
        &self,
        _: GroupName,
        trace: TraceContext,
        id: ObjectId,
    ) -> BoxFuture<'static, Result<Vec<ReplicaPlace>, String>> {
        let reads = self.reads.clone();
        async move {
            if id.is_hidden() {
                return Err("the object belongs to one group alone".to_owned());
            }
            Ok(reads.replicas(Context { trace, deadline: None }, &id).await)
        }
        .boxed()
    }
}

impl HomePath {
    /// Asks an object's home which of its members keep it. None: it does not answer.
    async fn replicas(&self, cx: Context, home: &GroupName, id: &ObjectId) -> Vec<ReplicaPlace> {
        let Some(beyond) = self.beyond.get() else { return Vec::new() };
        let told = beyond.locations.ask::<_, Vec<ReplicaPlace>>(cx, home, id).await;
        let mut replicas = told.unwrap_or_default();
        // A group that lies can say anything, but not more than there can be.
        replicas.truncate(Settings::REPLICATION_FACTOR_MAX as usize);
        replicas
    }

    /// Looks whether a group is there, so that nothing is sent to one that is not.
    async fn check_target(
        &self,
        cx: Context,
        id: &ObjectId,
        to: &GroupName,
    ) -> Result<(), HomeRefusal> {
        let (Some(own), Some(beyond)) = (self.open_group(id), self.beyond.get()) else {
            return Err(HomeRefusal::NoSuchGroup { group: Arc::clone(to) });
        };
        if own == *to {
            return Ok(());
        }
        let question = GroupRequest::Stand { id: id.clone(), refuse: HomeEpoch::NONE };
        let answer = beyond.groups.ask::<_, GroupAnswer>(cx, to, &question).await;
        answer.map(|_| ()).map_err(|_| match beyond.groups.knows(to) {
            true => HomeRefusal::Silent { group: Arc::clone(to) },
            false => HomeRefusal::NoSuchGroup { group: Arc::clone(to) },
        })
    }

    async fn locate(
        &self,
        from: &Arc<str>,
        cx: Context,
        id: &ObjectId,
        now: UnixMs,
    ) -> Result<Location, ServiceError> {
        // A step that is never taken, and tells how the register stands.
        let look = RegisterOrder::Home(HomeStep::Refuse { epoch: HomeEpoch::NONE });
        let standing = match self.writers.run(from, cx, id, look).await? {
            RegisterOutcome::Stands(standing) => standing,
            other => return Err(other.done().err().unwrap_or(NotDone::Unknown).into()),
        };
        let mut location = Location {
            version: standing.value.version(),
            expires_at: standing.value.object().and_then(|object| object.expires_at),
            ..Location::default()
        };
        let own: GroupName =
            self.view.load().group().map_or("", |table| table.name.as_str()).into();
        if let (Some(_), Some(beyond)) = (self.open_group(id), self.beyond.get()) {
            location.holders = holders(beyond, id, now).await;
        }
        if standing.tenure.is_home(&standing.value) {
            if matches!(standing.value, Value::Live(_)) {
                location.home = Some(Entry { epoch: standing.tenure.epoch, group: own });
            }
            return Ok(location);
        }
        self.follow(cx, id, (&own, &standing.tenure), &mut location).await;
        Ok(location)
    }

    /// Asks the groups that may be the home, the likeliest first.
    async fn follow(
        &self,
        cx: Context,
        id: &ObjectId,
        (own, tenure): (&GroupName, &Tenure),
        location: &mut Location,
    ) {
        let Some(beyond) = self.beyond.get() else { return };
        let words = location.holders.iter().filter_map(|holder| holder.known.as_ref());
        let entries = words.flat_map(|word| {
            word.entries.iter().chain(word.record.as_ref().map(|record| &record.entry))
        });
        let mut may_be: Vec<Entry> = entries.cloned().collect();
        may_be.extend(next_home(tenure));
        note_way(own, tenure, location);
        may_be.sort_unstable_by(|a, b| b.cmp(a));
        may_be.dedup_by(|a, b| a.group == b.group);
        let others = may_be.into_iter().filter(|entry| entry.group != *own);
        for Entry { group, .. } in others.take(GROUPS_MAX) {
            let question = GroupRequest::Stand { id: id.clone(), refuse: HomeEpoch::NONE };
            let answer = beyond.groups.ask::<_, GroupAnswer>(cx, &group, &question).await;
            let Ok(GroupAnswer::Stands(standing)) = answer else { continue };
            note_way(&group, &standing.tenure, location);
            if standing.is_home {
                location.home = Some(Entry { epoch: standing.tenure.epoch, group });
                break;
            }
        }
        let words = location.holders.iter().filter_map(|holder| holder.known.as_ref());
        let records = words.filter_map(|word| word.record.as_ref());
        location.version = records.map(|record| record.version).max().or(location.version);
    }
}

/// Returns where an object has gone, or is on its way to.
fn next_home(tenure: &Tenure) -> Option<Entry> {
    match &tenure.stance {
        Stance::Open => None,
        Stance::Sealed { to, next, .. } | Stance::Moved { to, next } => {
            Some(Entry { epoch: *next, group: Arc::clone(to) })
        }
    }
}

fn note_way(group: &GroupName, tenure: &Tenure, location: &mut Location) {
    if let Stance::Sealed { to, .. } = &tenure.stance {
        location.on_its_way = Some((Arc::clone(group), Arc::clone(to)));
    }
}

/// Asks all holders of an object what they know.
async fn holders(beyond: &Beyond, id: &ObjectId, now: UnixMs) -> Vec<HolderPlace> {
    let nodes = beyond.holders.closest(id).await;
    let asked = nodes.into_iter().map(async |node| {
        // Without the values, records would be missing that say no more than the entries.
        let request = HolderRequest::Look { id: id.clone(), with_value: true };
        let answer = beyond.holders.ask(node, request, HOLDER_LIMIT).await;
        let checked = answer.ok().filter(|answer| {
            let fault = answer.check(id, now).err();
            fault.iter().for_each(|fault| beyond.holders.doubt(node, *fault));
            fault.is_none()
        });
        let known = match checked {
            Some(HolderAnswer::Known { entries, record, implied }) => {
                let entries = entries.into_iter().map(|signed| signed.word.entry).chain(implied);
                let record = record.map(|record| record.word);
                Some(HolderWord { entries: entries.collect(), record })
            }
            _ => None,
        };
        HolderPlace { node, known }
    });
    join_all(asked).await
}
