//! The faults of the bank test. Node `n` runs on host `n`, and its clients connect from that host,
//! so they still reach it in a partition.

use std::time::Duration;

use rand::{RngExt as _, rngs::SmallRng, seq::index};
use tokio::time::sleep;

use super::{GROUPS, MEMBERS, NODES};
use crate::support::{cluster::Cluster, netns::Host};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// One or two nodes are killed and restarted.
    Kill,
    /// All members of a group are killed and restarted.
    KillGroup,
    /// One or two nodes are paused (`SIGSTOP`) and resumed.
    Pause,
    /// The packets between one node and all others are lost.
    PartitionMember,
    /// The packets between one group and the others are lost.
    PartitionGroup,
}

pub const FAULTS: [Fault; 5] =
    [Fault::Kill, Fault::KillGroup, Fault::Pause, Fault::PartitionMember, Fault::PartitionGroup];

impl Fault {
    pub fn victims(self, rng: &mut SmallRng) -> Vec<usize> {
        match self {
            Self::Kill | Self::Pause => {
                let count = rng.random_range(1..=2);
                index::sample(rng, NODES, count).into_vec()
            }
            Self::PartitionMember => vec![rng.random_range(0..NODES)],
            Self::KillGroup | Self::PartitionGroup => {
                let first = rng.random_range(0..GROUPS) * MEMBERS;
                (first..first + MEMBERS).collect()
            }
        }
    }

    /// Injects the fault, and ends it after `length`.
    pub async fn inject(
        self,
        cluster: &mut Cluster,
        hosts: &[Host],
        victims: &[usize],
        length: Duration,
    ) {
        match self {
            Self::Kill | Self::KillGroup => {
                victims.iter().for_each(|victim| cluster.kill_9(*victim));
                sleep(length).await;
                cluster.start(victims.iter().copied()).await;
                cluster.stop_watching();
            }
            Self::Pause => {
                victims.iter().for_each(|victim| cluster.pause(*victim));
                sleep(length).await;
                victims.iter().for_each(|victim| cluster.resume(*victim));
            }
            Self::PartitionMember | Self::PartitionGroup => {
                let others = (0..NODES).filter(|node| !victims.contains(node));
                let pairs = others.flat_map(|other| {
                    victims.iter().map(move |victim| (&hosts[*victim], &hosts[other]))
                });
                pairs.clone().for_each(|(victim, other)| victim.cut_from(other));
                sleep(length).await;
                pairs.for_each(|(victim, other)| victim.heal_to(other));
            }
        }
    }
}
