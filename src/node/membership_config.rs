//! Derives a node's member description and membership settings from the configuration.

use std::{net::SocketAddr, time::Duration};

use super::{advertise::advertised_address, identity::Identity, sockets::NodeSockets};
use nomad_config::{Config, GroupConfig};
use nomad_consensus::RaftTimes;
use nomad_core::{
    group::{Member, Settings, profile::MemberProfile, view::Founder},
    membership::MembershipConfig,
    model::address::HostPort,
};
use nomad_ports::overlay::OverlaySources;

/// The time that a super-peer waits for a first response if multicast is its only means of
/// discovery. On a local network, one arrives within a second.
const MULTICAST_WAIT: Duration = Duration::from_secs(2);

/// The length of a lease where `group.quorumLossGrace` is `never`. It equals the grace period that members
/// of the previous release have by default.
const LEASE: Duration = Duration::from_secs(300);

/// Returns this node's member description, and the settings of a group that it would found.
pub fn founder(
    config: &Config,
    permanent: bool,
    identity: &Identity,
    sockets: &NodeSockets,
) -> Founder {
    let hosts = &config.node.network_hostnames;
    let peer_host = if permanent { &hosts.super_peer_server } else { &hosts.peer_server };
    let world = config.node.world.to_world();
    Founder {
        permanent,
        incarnation: 1,
        capacity: config.node.max_peers as u32,
        this: Member {
            node: identity.node,
            rest: advertised_address(sockets.rest_address).to_string(),
            peer: advertise(peer_host.as_deref(), sockets.peer_address),
            storage: advertise(hosts.group_storage_server.as_deref(), sockets.storage_address),
            position: match has_random_position(config) {
                true => world.random_position(identity.node.tag()),
                false => config.node.position,
            },
        },
        world,
        settings: Settings {
            storage_mode: config.node.storage.storage_mode,
            retrieval_mode: config.node.storage.retrieval_mode,
            migration: config.node.group.migration,
            replication_factor: config.node.storage.replication_factor as u32,
        },
    }
}

fn has_random_position(config: &Config) -> bool {
    config.node.random_position && config.node.position == config.node.world.centre()
}

/// Returns the address to advertise: the configured one, with the bound port if it has none.
fn advertise(configured: Option<&str>, bound: SocketAddr) -> String {
    match configured.and_then(HostPort::parse) {
        Some(address) => address.or_port(bound.port()).to_string(),
        None => advertised_address(bound).to_string(),
    }
}

pub fn membership_config(
    config: &Config,
    settings: Settings,
    sources: OverlaySources,
    times: &RaftTimes,
) -> MembershipConfig {
    let us = |duration: Duration| duration.as_micros() as u64;
    let forbids_split = config.group.quorum_loss_grace == GroupConfig::NEVER;
    MembershipConfig {
        voters: config.group.voters as u32,
        profile: MemberProfile {
            name: config.node.name.clone(),
            zone: config.node.zone.as_deref().map(Into::into),
            label: config.node.group.name.clone(),
            pinned: config.node.group.pinned,
        },
        voronoi_grouping: config.node.group.voronoi_grouping,
        has_random_position: has_random_position(config),
        has_sources: sources != OverlaySources::Nothing,
        discovery_window_us: us(config.bootstrap.discovery_window),
        silence_us: match sources {
            OverlaySources::Addresses => us(config.bootstrap.discovery_window),
            _ => us(MULTICAST_WAIT),
        },
        provisional_poll_us: us(config.bootstrap.provisional_poll_interval),
        election_timeout_us: us(config.bootstrap.election_timeout),
        leader_lease_us: us(times.election_min),
        quorum_silent_us: us(2 * times.election_min),
        health_check_us: us(config.schedule.health_check),
        remove_after_us: us(config.group.remove_after),
        quorum_loss_grace_us: us(if forbids_split {
            LEASE
        } else {
            config.group.quorum_loss_grace
        }),
        forbids_split,
        requires_init: config.bootstrap.require_init,
        world: config.node.world.to_world(),
        migration_cooldown_us: us(config.group.migration_cooldown),
        ..MembershipConfig::new(config.node.max_peers as u32, settings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertised_host_always_gets_a_port() {
        let bound = "0.0.0.0:6731".parse().unwrap();
        for (configured, expected) in [
            ("::1", "[::1]:6731"),
            ("[::1]", "[::1]:6731"),
            ("[fd00::7]:80", "[fd00::7]:80"),
            ("10.0.0.7", "10.0.0.7:6731"),
            ("node-0.example.org", "node-0.example.org:6731"),
            ("node-0.example.org:80", "node-0.example.org:80"),
        ] {
            assert_eq!(advertise(Some(configured), bound), expected);
        }
        let bound = "127.0.0.1:6731".parse().unwrap();
        assert_eq!(advertise(None, bound), "127.0.0.1:6731");
    }
}
