//! `nomad restore` reads a snapshot that is compressed with gzip.

use base64::{Engine as _, engine::general_purpose::STANDARD};

use crate::support::{assert_mentions, cli::nomad, node::Node};

/// The output of gzip, in base64, for a header and the object `a` with the value `hi`.
const FIRST_MEMBER: &str = "\
    H4sIAAAAAAAAAx2LMQ6AIBRDd4/RmcXJhMTZc3wVBUU+AWEh3F1w6+trC6IjHzW/kAUHh4da\
    GgXOwMlDumStQO+mWocCXi+1/VuzQ4IgkFWIhl2j3IlsUt0s94x2+QBp3WVVYQAAAA==";
/// The same for the trailer.
const SECOND_MEMBER: &str = "H4sIAAAAAAAAA6tWSs1LUbKqVspPykpNLilWsjKsreUCANpRlpsWAAAA";

/// Returns a gzip file of two members, as `cat` makes of two files (RFC 1952, section 2.2).
fn compressed() -> Vec<u8> {
    [FIRST_MEMBER, SECOND_MEMBER].map(|member| STANDARD.decode(member).unwrap()).concat()
}

#[tokio::test]
async fn gzip_snapshot_is_restored() {
    let node = Node::start();
    let output = nomad(["restore"]).on(&node).stdin(compressed()).ok().await.text();
    assert_mentions(&output, "1 objects restored");
    assert_eq!(node.http().get("/nomad/v1/objects/a").await.expect(200).body, "hi");
}

/// In both files every line is intact; only the gzip trailer shows the damage.
#[tokio::test]
async fn damaged_gzip_snapshot_is_refused_by_name() {
    let node = Node::start();
    let mut flipped = compressed();
    let checksum_at = flipped.len() - 8;
    let truncated = flipped[..checksum_at].to_vec();
    flipped[checksum_at] ^= 1;
    for damaged in [truncated, flipped] {
        assert_mentions(&nomad(["restore"]).on(&node).stdin(damaged).fails(1).await, "gzip");
    }
}
