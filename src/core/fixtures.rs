//! Values for the unit tests.

use crate::{
    model::{
        node_id::NodeId,
        object::{ObjectId, ObjectMeta, Version},
        time::UnixSecs,
    },
    read::listing::ListingQuery,
};

pub fn node(key: u8) -> NodeId {
    NodeId::from_key([key; 32])
}

pub fn id(text: &str) -> ObjectId {
    ObjectId::parse(text).unwrap()
}

pub fn meta(id: &ObjectId, version: u64) -> ObjectMeta {
    ObjectMeta {
        id: id.clone(),
        size_bytes: 1,
        creation_time: UnixSecs(1),
        expires_at: None,
        last_modified: UnixSecs(1),
        version: Version { time: version, node: 1 },
        content_type: None,
    }
}

pub fn wanted(limit: usize) -> ListingQuery {
    ListingQuery { prefix: String::new(), after: None, limit }
}
