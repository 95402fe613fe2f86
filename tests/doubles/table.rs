//! Network tables with arbitrary entries, without the root's state machine.

use std::collections::BTreeMap;

use nomad_core::{
    home::GroupName,
    model::node_id::NodeId,
    network::{
        NetworkId,
        table::{EntryState, GroupEntry, GroupInfo, MemberAddresses, NetworkTable},
    },
    world::{Position, World},
};

/// Describes a full-sized group of three at (`x`, 0), in a world of 10 by 10.
pub fn group_info(x: f64) -> GroupInfo {
    let contact = MemberAddresses {
        node: NodeId::from_key([9; 32]),
        peer: "b:1".into(),
        rest: "b:2".into(),
        storage: "b:3".into(),
    };
    GroupInfo {
        profile: Default::default(),
        site: Position { x, y: 0.0 },
        world: World::plane(10.0, 10.0),
        members: vec![contact.node],
        contacts: vec![contact],
        member_count: 3,
        replication_factor: 3,
        is_permanent: false,
        is_draining: false,
        forced: 0,
    }
}

/// Builds version `number` of a table. The first group is the root and owns all slots.
///
/// # Panics
/// If there is no group.
pub fn network_table(number: u64, groups: &[(&str, EntryState, GroupInfo)]) -> NetworkTable {
    let (root, _, info) = groups.first().expect("a table has a root");
    let founded = NetworkTable::found(NetworkId(0xab), (*root).into(), info.clone());
    let founder = founded.entry(root).expect("the root is listed");
    let entries = groups.iter().map(|(name, state, info)| {
        let slots = if name == root { founder.slots.clone() } else { Vec::new() };
        let entry =
            GroupEntry { state: *state, info: Some(info.clone()), slots, ..founder.clone() };
        (GroupName::from(*name), entry)
    });
    let mut header = founded.header.clone();
    header.version.number = number;
    // The entries are private, but a table is encoded like this pair.
    let bytes = postcard::to_vec(&(header, entries.collect::<BTreeMap<_, _>>()));
    postcard::from_bytes(&bytes.expect("encodes")).expect("decodes")
}
