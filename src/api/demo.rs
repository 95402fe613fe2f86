//! What the nodes of `nomad dev --demo` share, so that the map can kill, restart and add nodes, and
//! gather the walkers.
//!
//! A request only changes a node's state to `Stopping` or `Starting`. The command that runs the
//! nodes watches the states, does the work, and sets `Killed` or `Running`.

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use serde::Serialize;
use tokio::sync::watch;

use crate::error::{ApiError, ErrorCode};
use nomad_core::world::{Bounds, Position};
use nomad_security::{
    NetworkKey,
    token::{self, TokenSpec},
};

/// The number of members of each of the demo's groups.
pub const GROUP_SIZE: usize = 3;

/// A player's reach, as the time in which it walks that far. The page takes a coin at less than half of it, since the nodes
/// have a position a moment after the page.
const REACH_SECS: f64 = 0.4;

/// The state of a demo.
pub struct Demo {
    pub nodes: watch::Sender<Vec<DemoNode>>,
    /// Whether the walkers form a crowd.
    pub has_crowd: AtomicBool,
    pub files: &'static [DemoFile],
    pub game: Game,
}

/// The rules of the demo's game.
pub struct Game {
    /// Signs the players' tokens.
    pub key: Arc<NetworkKey>,
    pub arena: Bounds,
    /// The speed limit, in the world's unit of distance per second.
    pub speed: f64,
}

impl Game {
    pub(crate) fn token(&self, player: &str) -> Result<String, ApiError> {
        let (speed, reach) = (self.speed, self.speed * REACH_SECS);
        let grants = format!(
            "read:* move,hold:player:{{sub}} write,hold:score:{{sub}} write:chat:{{sub}}:* delete:coin:* speed:{speed} \
             reach:{reach}:coin:*@player:{{sub}} reach:{reach}:chat:*@player:{{sub}}"
        );
        let spec = TokenSpec {
            subject: player.to_owned(),
            grants: grants.split(' ').map(str::to_owned).collect(),
            roles: Vec::new(),
            lifetime: Duration::from_hours(24),
        };
        token::create(&self.key, &spec)
            .map_err(|error| ApiError::invalid("name", error.to_string()))
    }
}

/// A file that the demo's nodes serve under `/nomad/demo/`.
#[derive(Debug)]
pub struct DemoFile {
    pub name: &'static str,
    pub content_type: &'static str,
    pub text: &'static str,
}

/// A node of the demo.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DemoNode {
    pub name: String,
    pub node_id: String,
    /// The origin of its REST listener.
    pub url: String,
    /// Its overlay address, from which a restarted node bootstraps.
    pub overlay: String,
    pub position: Position,
    pub state: DemoState,
    /// Why its last restart failed.
    pub error: Option<String>,
}

/// The states of a node, in the order of their cycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum DemoState {
    /// Not started yet. Such a node is not listed.
    Reserved,
    Running,
    Stopping,
    Killed,
    Starting,
}

impl Demo {
    /// Requests the kill of a node. Does nothing if it is killed already.
    ///
    /// # Errors
    /// Fails for an unknown or a starting node, and for the last one, without which nothing could
    /// restart the others.
    pub(crate) fn kill(&self, name: &str) -> Result<(), ApiError> {
        self.transition(name, |state, running_count| match state {
            DemoState::Running if running_count == 1 => {
                Err("is the last running node; restart another one first")
            }
            DemoState::Running => Ok(DemoState::Stopping),
            DemoState::Reserved | DemoState::Stopping | DemoState::Killed => Ok(state),
            DemoState::Starting => Err("is still starting; retry in a moment"),
        })
    }

    /// Requests the restart of a killed node. Does nothing if it runs.
    ///
    /// # Errors
    /// Fails for an unknown or a stopping node.
    pub(crate) fn restart(&self, name: &str) -> Result<(), ApiError> {
        self.transition(name, |state, _| match state {
            DemoState::Killed => Ok(DemoState::Starting),
            DemoState::Reserved | DemoState::Starting | DemoState::Running => Ok(state),
            DemoState::Stopping => Err("is still being killed; retry in a moment"),
        })
    }

    /// Requests the start of the next group's nodes.
    ///
    /// # Errors
    /// Fails if all nodes have been started.
    pub(crate) fn add_group(&self) -> Result<(), ApiError> {
        let is_added = self.nodes.send_if_modified(|nodes| {
            let reserved = nodes.iter_mut().filter(|node| node.state == DemoState::Reserved);
            reserved.take(GROUP_SIZE).map(|node| node.state = DemoState::Starting).count() > 0
        });
        let full = || ApiError::new(ErrorCode::FailedPrecondition, "the demo has all its groups");
        is_added.then_some(()).ok_or_else(full)
    }

    /// Sets a node's state to `next(state, number of running nodes)`, atomically.
    fn transition(
        &self,
        name: &str,
        next: impl FnOnce(DemoState, usize) -> Result<DemoState, &'static str>,
    ) -> Result<(), ApiError> {
        let mut result = Ok(());
        self.nodes.send_modify(|nodes| {
            let running_count = nodes.iter().filter(|it| it.state == DemoState::Running).count();
            result = match nodes.iter_mut().find(|node| node.name == name) {
                Some(node) => next(node.state, running_count)
                    .map(|state| node.state = state)
                    .map_err(|reason| (ErrorCode::FailedPrecondition, reason)),
                None => Err((ErrorCode::NotFound, "is no node; GET /nomad/demo/nodes lists them")),
            };
        });
        result.map_err(|(code, reason)| ApiError::new(code, format!("{name:?} {reason}")))
    }
}
