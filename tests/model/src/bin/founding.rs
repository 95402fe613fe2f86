//! An exhaustive check of rule 33: fresh nodes start in any order, and found exactly one network.
//!
//! A search ends only after every linked node that ran at its start has responded. Any time may
//! pass between two steps of a node, so responses can be stale when the node acts on them.

use std::{
    collections::{HashSet, VecDeque},
    process::ExitCode,
};

const NODES: usize = 3;

/// The rule, or the part of it that is left out.
#[derive(Clone, Copy, PartialEq)]
enum Rules {
    Good,
    /// A node founds after one search.
    NoClaim,
    /// A node founds although a bootstrap address has not answered.
    AnyAddress,
    /// Seeds do not precede other nodes.
    NoSeeds,
    /// A node does not wait for the bootstrap nodes of those that respond.
    OwnAddresses,
}

/// The nodes that a search reaches.
#[derive(Clone, Copy, PartialEq)]
enum Reach {
    All,
    /// Its bootstrap nodes, and those that list it.
    Listed,
    /// Those, and sooner or later the nodes to which they are connected.
    Routed,
}

struct Setup {
    name: &'static str,
    bootstrap: [&'static [usize]; NODES],
    reach: Reach,
}

const SETUPS: [Setup; 8] = [
    Setup { name: "multicast", bootstrap: [&[], &[], &[]], reach: Reach::All },
    Setup { name: "one name", bootstrap: [&[0, 1, 2]; NODES], reach: Reach::Listed },
    Setup { name: "the others", bootstrap: [&[1, 2], &[0, 2], &[0, 1]], reach: Reach::Listed },
    Setup { name: "two seeds", bootstrap: [&[1, 2]; NODES], reach: Reach::Listed },
    Setup { name: "star", bootstrap: [&[2], &[2], &[]], reach: Reach::Listed },
    Setup { name: "listed star", bootstrap: [&[2]; NODES], reach: Reach::Listed },
    Setup { name: "rising chain", bootstrap: [&[1], &[2], &[]], reach: Reach::Routed },
    Setup { name: "falling chain", bootstrap: [&[], &[0], &[1]], reach: Reach::Routed },
];

impl Setup {
    fn are_linked(&self, a: usize, b: usize) -> bool {
        a != b
            && (self.reach == Reach::All
                || self.bootstrap[a].contains(&b)
                || self.bootstrap[b].contains(&a))
    }

    fn reaches(&self, state: &State, a: usize, b: usize) -> bool {
        let is_up = |node: usize| state[node].stage != Stage::Off;
        let connects = |via| is_up(via) && self.are_linked(a, via) && self.are_linked(via, b);
        let is_routed = self.reach == Reach::Routed && a != b && (0..NODES).any(connects);
        is_up(b) && (self.are_linked(a, b) || is_routed)
    }

    fn is_seed(&self, node: usize) -> bool {
        self.bootstrap[node].is_empty() || self.bootstrap[node].contains(&node)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Stage {
    #[default]
    Off,
    Idle,
    Searching,
    Searched,
    Founding,
    Founder,
    Joined,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Response {
    #[default]
    NotAsked,
    Awaited,
    Fresh {
        is_seed: bool,
        is_claiming: bool,
    },
    Busy,
    Member,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Node {
    stage: Stage,
    /// A node counts as a seed until it has resolved its addresses.
    is_seed: bool,
    is_claiming: bool,
    responses: [Response; NODES],
}

type State = [Node; NODES];

impl Node {
    fn response(&self) -> Response {
        match self.stage {
            Stage::Founding => Response::Busy,
            Stage::Founder | Stage::Joined => Response::Member,
            _ => Response::Fresh { is_seed: self.is_seed, is_claiming: self.is_claiming },
        }
    }

    fn decide(self, this: usize, setup: &Setup, rules: Rules) -> Self {
        let is_seed = rules != Rules::NoSeeds && setup.is_seed(this);
        let objects = |other: usize| match self.responses[other] {
            Response::Fresh { is_seed: is_other_seed, is_claiming } => {
                is_claiming || (!is_other_seed, other) < (!is_seed, this)
            }
            Response::Busy | Response::Member | Response::Awaited => true,
            Response::NotAsked => {
                let has_responded = |node: usize| self.responses[node] != Response::NotAsked;
                let counts =
                    |node| node == this || has_responded(node) && rules != Rules::OwnAddresses;
                let needs = |node: usize| counts(node) && setup.bootstrap[node].contains(&other);
                other != this && (0..NODES).any(needs) && rules != Rules::AnyAddress
            }
        };
        let (stage, is_claiming) = if self.responses.contains(&Response::Member) {
            (Stage::Joined, false)
        } else if (0..NODES).any(objects) {
            (Stage::Idle, false)
        } else if self.is_claiming || rules == Rules::NoClaim {
            (Stage::Founding, false)
        } else {
            (Stage::Idle, true)
        };
        Self { stage, is_seed, is_claiming, responses: Default::default() }
    }
}

/// Returns what one node can become in one step.
fn steps(state: &State, this: usize, setup: &Setup, rules: Rules) -> Vec<Node> {
    let node = state[this];
    let is_up = |other: usize| setup.reaches(state, this, other);
    match node.stage {
        // It has no source of discovery.
        Stage::Off if setup.bootstrap[this].is_empty() && setup.reach != Reach::All => {
            vec![Node { stage: Stage::Founding, ..node }]
        }
        Stage::Off => vec![Node { stage: Stage::Idle, is_seed: rules != Rules::NoSeeds, ..node }],
        Stage::Idle => {
            let ask = |other| if is_up(other) { Response::Awaited } else { Response::NotAsked };
            let ask_linked =
                |other| if setup.are_linked(this, other) { ask(other) } else { Response::NotAsked };
            let search = |responses| Node { stage: Stage::Searching, responses, ..node };
            vec![search(std::array::from_fn(ask_linked)), search(std::array::from_fn(ask))]
        }
        Stage::Searching => {
            let hear = |other: usize| {
                let mut next = node;
                next.responses[other] = state[other].response();
                next
            };
            let is_complete = !node.responses.contains(&Response::Awaited);
            let end = is_complete.then_some(Node { stage: Stage::Searched, ..node });
            (0..NODES).filter(|other| is_up(*other)).map(hear).chain(end).collect()
        }
        Stage::Searched => vec![node.decide(this, setup, rules)],
        Stage::Founding => vec![Node { stage: Stage::Founder, ..node }],
        Stage::Founder | Stage::Joined => Vec::new(),
    }
}

/// Returns whether all nodes get into a group once they take turns.
fn converges(mut state: State, setup: &Setup, rules: Rules) -> bool {
    for turn in 0..200 * NODES {
        let this = turn % NODES;
        let mut next = steps(&state, this, setup, rules);
        let awaited = |node: &Node| node.responses.map(|it| it == Response::Awaited);
        next.retain(|it| it.stage != state[this].stage || awaited(it) != awaited(&state[this]));
        state[this] = next.pop().unwrap_or(state[this]);
        if state.iter().all(|node| matches!(node.stage, Stage::Founder | Stage::Joined)) {
            return true;
        }
    }
    false
}

/// Returns the number of states, or the violation.
fn check(setup: &Setup, rules: Rules) -> Result<usize, &'static str> {
    let mut seen = HashSet::from([State::default()]);
    let mut queue = VecDeque::from([State::default()]);
    while let Some(state) = queue.pop_front() {
        if state.iter().filter(|node| node.stage == Stage::Founder).count() > 1 {
            return Err("two networks");
        }
        if !converges(state, setup, rules) {
            return Err("no network");
        }
        for this in 0..NODES {
            for node in steps(&state, this, setup, rules) {
                let mut next = state;
                next[this] = node;
                if seen.insert(next) {
                    queue.push_back(next);
                }
            }
        }
    }
    Ok(seen.len())
}

fn main() -> ExitCode {
    let rules = match std::env::args().nth(1).as_deref() {
        Some("good") => Rules::Good,
        Some("no-claim") => Rules::NoClaim,
        Some("any-address") => Rules::AnyAddress,
        Some("no-seeds") => Rules::NoSeeds,
        Some("own-addresses") => Rules::OwnAddresses,
        _ => {
            eprintln!("usage: founding good|no-claim|any-address|no-seeds|own-addresses");
            return ExitCode::from(2);
        }
    };
    let mut status = ExitCode::SUCCESS;
    for setup in &SETUPS {
        match check(setup, rules) {
            Ok(states) => println!("FOUNDING {}: {states} states", setup.name),
            Err(violation) => {
                println!("FOUNDING {}: {violation}", setup.name);
                status = ExitCode::FAILURE;
            }
        }
    }
    status
}
