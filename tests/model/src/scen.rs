use crate::{boot::Admit, proto::*};
/// The maximum skew between correct clocks, in simulation steps.
pub const SKEW: u32 = 60;
/// Returns a named rule set. The `good*` sets must hold; the others have a planted bug or a weaker
/// design.
pub fn rules(name: &str, rf: usize) -> Rules {
    let mut r = Rules::good(rf);
    match name {
        "good" => {}
        "good-nopiggy" => r.piggy = false,
        "good-nodrop" => r.drop = DropRule::Off,
        "good-noera-promised" => { r.era = false; r.rescan_promised = true; r.drop = DropRule::Off }
        "noera" => { r.era = false; r.drop = DropRule::Off } // ballot = (counter, node); rescan of held keys
        "noera-drop" => { r.era = false; r.rescan_promised = true }
        "bulk-pull" => r.bulk = Bulk::Pull,
        "bulk-pullmin" => r.bulk = Bulk::PullMin,
        "bulk-low" => r.bulk = Bulk::Low,
        "bulk-low-nodrop" => { r.bulk = Bulk::Low; r.drop = DropRule::Off }
        "bulk-low-nofloor" => r.bulk = Bulk::LowNoFloor,
        "bulk-stated" => { r.bulk = Bulk::AsStated; r.drop = DropRule::Off }
        "bulk-ifempty" => { r.bulk = Bulk::IfEmpty; r.drop = DropRule::Off }
        "joint-new" => r.joint = JointQ::NewOnly,
        "joint-old" => r.joint = JointQ::OldOnly,
        "norescan" => r.rescan = false,
        "ack-before-scan" => r.ack_before_scan = true,
        "nodurable" => r.durable = false,
        "nodurable-epoch" => r.durable_epoch = false,
        "nodurable-ctr" => r.durable_ctr = false,
        "noepoch" => r.epoch_check = false,
        "piggy-cross" => { r.piggy_cross = true; r.era = false; r.rescan_promised = true; r.drop = DropRule::Off }
        "piggy-cross-era" => r.piggy_cross = true,
        "piggy-nopromise" => r.piggy_nopromise = true,
        "piggy-unconfirmed" => r.piggy_unconfirmed = true,
        "good-nocopy" => r.copying = Copying::Off,
        "copy-undecided" => r.copying = Copying::Undecided,
        "copy-overwrites" => r.copying = Copying::Overwrites,
        "copy-lowers-promise" => r.copying = Copying::LowersPromise,
        "copy-old-majority" => r.copying = Copying::OldMajority,
        "good-nocombine" => r.combine = Combine::Off,
        "combine-accepts-first" => r.combine = Combine::AcceptsFirst,
        "combine-nopromise" => r.combine = Combine::NoPromise,
        "combine-any-base" => r.combine = Combine::AnyBase,
        "combine-any-size" => r.combine = Combine::AnySize,
        "combine-ignores-purge" => r.combine = Combine::IgnoresPurge,
        "unconfirmed" => r.confirm = false,
        "read-any" => r.read_any = true,
        "reeval" => r.reeval = true,
        "tried-shortcut" => r.tried_shortcut = true,
        "floor-volatile" => r.floor_volatile = true,
        "dead-clears" => r.dead_clears = true,
        "single-tried" => r.single_tried = true,
        "dead-any-epoch" => r.dead_any_epoch = true,
        "retry-nofloor" => r.floor_in_retry = false,
        "drop-nofloor" => r.drop = DropRule::NoFloor,
        "drop-flooracc" => r.drop = DropRule::FloorAcc,
        "drop-majority" => r.drop = DropRule::Majority,
        "skip-configs" => r.in_order = false, // jumps to the newest config, purge only what it sees
        "nopurge" => r.purge = false,
        "nopurge-nodrop" => { r.purge = false; r.drop = DropRule::Off }
        "skip-nodrop" => { r.in_order = false; r.drop = DropRule::Off }
        "good-starts" | "good-starts-backup" | "starts-any" => {}
        "starts-none" => r.boot.boot_ids = false,
        "starts-number" => r.boot.history = false,
        "starts-nomarks" => r.boot.seq_check = false,
        "starts-marks-volatile" => r.boot.seq_durable = false,
        "starts-noadmit" => r.boot.admit = Admit::Off,
        "starts-majority" => r.boot.admit = Admit::Majority,
        "starts-noagree" => r.boot.agree = false,
        "starts-hearsay" => r.boot.hearsay = true,
        "starts-words-stay" => r.boot.reports_expire = false,
        "starts-noruns" => r.boot.runs = false,
        "good-clocks" => r.skew = SKEW,
        "clocks-one" => { r.skew = SKEW; r.expire = Expire::One }
        "clocks-accept" => { r.skew = SKEW; r.expire = Expire::Accept }
        "clocks-any-deadline" => { r.skew = SKEW; r.own_clock = false }
        "clocks-noskew" => {}
        "good-damage" | "good-damage-force" => {}
        "damage-absent" => r.damage = Damage::Absent,
        "damage-any-epoch" => r.damage = Damage::AnyEpoch,
        "damage-counts" => r.damage = Damage::Counts,
        "good-force" | "good-force-never" => {}
        "good-zones" | "good-zones-force" => r.zones = 3,
        "force-majority" => r.force_sees_all = false,
        "force-missing" => r.force_all_ack = false,
        "force-old-ack" => r.force_new_ack = false,
        "force-reduced" => r.force_reduced = true,
        "force-unfenced" => r.fence = false,
        "force-leave-to-marked" => r.lease_to_marked = true,
        "force-mark-at-once" => r.mark_at_once = true,
        "amnesia" | "perm-death" | "fast-nowm" => {}
        _ => panic!("unknown scenario {name}"),
    }
    // The other planted bugs are in rounds, so their rescans use only those.
    if !name.starts_with("good") && !name.starts_with("copy-") {
        r.copying = Copying::Off;
    }
    if !r.era || !name.starts_with("good") && !name.starts_with("combine-") {
        r.combine = Combine::Off;
    }
    r
}
