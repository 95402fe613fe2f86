//! The serialized form of a table's header. While the wire version is the oldest, it has the bytes
//! that release 28ebe2e5 reads and signs.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{NetworkId, TableVersion, table::TableHeader};
use crate::model::{GroupName, wire::CommonVersion};

#[derive(Serialize, Deserialize)]
pub(super) struct EncodedHeader {
    version: TableVersion,
    root: GroupName,
    rebuild: Option<TableVersion>,
    weight: u64,
    flags: Flags,
    absorbed: BTreeSet<NetworkId>,
}

/// Variant order is part of the format: the first two encode like the `bool` `is_yielding`.
#[derive(Serialize, Deserialize)]
enum Flags {
    None,
    Yielding,
    Versioned { is_yielding: bool, wire_version: CommonVersion },
}

impl From<TableHeader> for EncodedHeader {
    fn from(header: TableHeader) -> Self {
        let TableHeader { version, root, rebuild, weight, is_yielding, absorbed, wire_version } =
            header;
        let flags = match (wire_version, is_yielding) {
            (CommonVersion::OLDEST, false) => Flags::None,
            (CommonVersion::OLDEST, true) => Flags::Yielding,
            _ => Flags::Versioned { is_yielding, wire_version },
        };
        Self { version, root, rebuild, weight, flags, absorbed }
    }
}

impl From<EncodedHeader> for TableHeader {
    fn from(header: EncodedHeader) -> Self {
        let EncodedHeader { version, root, rebuild, weight, flags, absorbed } = header;
        let (is_yielding, wire_version) = match flags {
            Flags::None => (false, CommonVersion::OLDEST),
            Flags::Yielding => (true, CommonVersion::OLDEST),
            Flags::Versioned { is_yielding, wire_version } => (is_yielding, wire_version),
        };
        Self { version, root, rebuild, weight, is_yielding, absorbed, wire_version }
    }
}
