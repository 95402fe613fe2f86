//! Chooses the node for a call's first attempt. clients/README.md has the rules.

use std::{
    hash::{BuildHasher as _, RandomState},
    sync::Arc,
    time::Duration,
};

use hashlink::LruCache;
use http::Method;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{
    Position,
    attempts::Attempt,
    clock::{after, now},
    nodes::Node,
    transport::{Request, encode},
    wire::GroupSummary,
};

/// The calls that a client makes before it routes any, so that a short program opens one connection.
const UNROUTED_CALLS: u32 = 100;
const HOMES_MAX: usize = 100_000;
/// The least time from a node's failure or probe to its next probe.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// What a call is about.
#[derive(Debug, Clone)]
pub(crate) enum Subject {
    Object(String),
    Point(Position),
}

/// Whether calls may be routed to a node.
#[derive(Debug, Default)]
pub(crate) struct Reachability(Mutex<(bool, Option<Instant>)>);

#[derive(Debug)]
struct Group {
    name: Arc<str>,
    site: (f64, f64),
    members: Vec<Arc<Node>>,
}

pub(crate) struct Router {
    hasher: RandomState,
    state: Mutex<State>,
}

struct State {
    /// That of the node which listed them comes first.
    groups: Vec<Group>,
    homes: LruCache<String, Arc<str>>,
    /// The calls left before routing begins; `None` once it has ended for good.
    unrouted: Option<u32>,
}

impl Reachability {
    pub fn record_failure(&self) {
        *self.0.lock() = (false, Some(after(PROBE_INTERVAL)));
    }

    /// Returns whether the node has responded to a probe, and starts one if that is due.
    fn check(node: &Arc<Node>, group: &str, attempt: &Attempt) -> bool {
        let (is_reachable, probe_at) = &mut *node.reachability.0.lock();
        if !*is_reachable && probe_at.is_none_or(|at| at <= now()) {
            *probe_at = Some(after(PROBE_INTERVAL));
            // Only a node of the same network knows the group.
            let request = Request::new(Method::GET, format!("/nomad/v1/groups/{}", encode(group)));
            let request = request.authorization(attempt.authorization.clone());
            let (node, limit) = (Arc::clone(node), attempt.limit_max);
            tokio::spawn(async move {
                let response = node.transport.send(&request, limit).await;
                node.reachability.0.lock().0 =
                    response.is_ok_and(|it| it.header("nomad-request-id").is_some());
            });
        }
        *is_reachable
    }
}

impl Router {
    pub fn new() -> Self {
        let (homes, unrouted) = (LruCache::new(HOMES_MAX), Some(UNROUTED_CALLS));
        Self {
            hasher: RandomState::new(),
            state: Mutex::new(State { groups: Vec::new(), homes, unrouted }),
        }
    }

    /// `find` returns the known node at an address.
    pub fn set_groups(&self, groups: &[GroupSummary], find: impl Fn(&str) -> Option<Arc<Node>>) {
        let group = |group: &GroupSummary| {
            let site = group.plan.as_ref().map_or(&group.site, |plan| &plan.site);
            let members = group.nodes.iter().filter(|_| group.reachable);
            let members = members.filter_map(|member| find(&member.rest)).collect();
            Group { name: group.name.as_str().into(), site: (site.x, site.y), members }
        };
        self.state.lock().groups = groups.iter().map(group).collect();
    }

    /// Returns the node for a request, if that need not be the one in use.
    pub fn choose(
        &self,
        request: &Request,
        attempt: &Attempt,
        route_fast: bool,
    ) -> Option<Arc<Node>> {
        let State { groups, homes, unrouted } = &mut *self.state.lock();
        if !route_fast && request.is_fast() && !matches!(request.subject, Some(Subject::Point(_))) {
            *unrouted = None;
        }
        if let Some(left) = unrouted.as_mut().filter(|left| **left > 0) {
            *left -= 1;
            return None;
        }
        let (group, number) = match request.subject.as_ref().filter(|_| unrouted.is_some())? {
            Subject::Object(id) => {
                let home = homes.get(id).and_then(|home| groups.iter().find(|it| it.name == *home));
                (home.or(groups.first())?, self.hasher.hash_one(id))
            }
            Subject::Point(at) => {
                let distance = |it: &Group| (it.site.0 - at.x).hypot(it.site.1 - at.y);
                let served = groups.iter().filter(|group| !group.members.is_empty());
                (served.min_by(|a, b| distance(a).total_cmp(&distance(b)))?, rand::random())
            }
        };
        let node = group.members.get((number as usize).checked_rem(group.members.len())?)?;
        Reachability::check(node, &group.name, attempt).then(|| Arc::clone(node))
    }

    /// Records the home that a response names.
    pub fn learn(&self, request: &Request, home: Option<&str>) {
        let (Some(Subject::Object(id)), Some(home)) = (&request.subject, home) else { return };
        let State { groups, homes, unrouted } = &mut *self.state.lock();
        if unrouted.is_some() && !groups.is_empty() && homes.peek(id).is_none_or(|it| **it != *home)
        {
            let known = groups.iter().find(|group| *group.name == *home);
            homes.insert(id.clone(), known.map_or_else(|| home.into(), |it| Arc::clone(&it.name)));
        }
    }
}
