//! Frame checksums. A frame corrupted in transit counts as lost. TCP's checksum misses one
//! corruption in 65,536.

use nomad_proto::link::Frame;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// XXH3-64 of the body, seeded with the fields that route the frame. Never 0.
pub(super) fn frame_checksum(frame: &Frame) -> u64 {
    let Frame { kind, id, service, .. } = *frame;
    let seed = id.rotate_left(16) ^ (u64::from(service) << 8) ^ kind as u64;
    xxh3_64_with_seed(&frame.body, seed).max(1)
}

/// Verifies a frame's checksum. A frame without one is accepted.
pub(super) fn is_intact(frame: &Frame) -> bool {
    frame.sum == 0 || frame.sum == frame_checksum(frame)
}
