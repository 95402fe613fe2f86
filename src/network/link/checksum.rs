//! The sum of a message: one that has changed on its way counts as lost. TCP's own sum lets one such change in 65,536 pass.

use nomad_proto::link::Frame;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Returns the sum of a message, never 0: XXH3 (64 bits) over the body, seeded with what else it takes to deliver it.
pub(super) fn frame_checksum(frame: &Frame) -> u64 {
    let Frame { kind, id, service, .. } = *frame;
    let seed = id.rotate_left(16) ^ (u64::from(service) << 8) ^ kind as u64;
    xxh3_64_with_seed(&frame.body, seed).max(1)
}

/// Tells whether a message is as it was sent. One without a sum is taken as it is.
pub(super) fn is_intact(frame: &Frame) -> bool {
    frame.sum == 0 || frame.sum == frame_checksum(frame)
}
