//! Every figure of `/metrics` and of the status document is held against a count of its own: here, where a group of three does what
//! the test counts, or by the test that its row names. A figure without a row fails.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use crate::support::{
    cluster::{Cluster, Role, SETTLE},
    eventually,
    http::Http,
    objects::resource,
    started, unique,
};
use serde_json::Value;

const MEMBERS: usize = 3;

/// What holds a figure.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Held {
    /// It is this number.
    Is(f64),
    /// It is no less: other things count too.
    AtLeast(f64),
    /// This test, in this file.
    By(&'static str, &'static str),
}

use Held::{AtLeast, By, Is};

/// What each member is asked for by its clients: how often, and what it answers.
const ASKED: [(&str, &str, u16, u32); 9] = [
    ("PUT", "safe", 201, 4),
    ("PUT", "fast", 201, 3),
    ("PUT", "safe", 204, 1),
    ("PUT", "safe", 412, 1),
    ("DELETE", "safe", 204, 1),
    ("GET", "fast", 200, 2),
    ("GET", "safe", 200, 2),
    ("GET", "parallel", 200, 1),
    ("GET", "safe", 404, 1),
];

/// How many of them are so.
fn asked(is_it: impl Fn(&str, &str, u16) -> bool) -> f64 {
    let matching = ASKED.iter().filter(|(method, mode, status, _)| is_it(method, mode, *status));
    matching.map(|(.., times)| f64::from(*times)).sum()
}

/// Asks a member for all of that.
async fn ask(http: &Http, prefix: &str) {
    for (method, mode, status, times) in ASKED {
        for time in 0..times {
            let id = match (method, status) {
                ("PUT", 201) => format!("{prefix}/{mode}/{time}"),
                ("DELETE", _) => format!("{prefix}/safe/3"),
                (_, 404) => format!("{prefix}/none"),
                _ => format!("{prefix}/safe/0"),
            };
            let call = http.call(method, &resource(&id)).header("nomad-mode", mode);
            let call = if status == 412 { call.header("if-none-match", "*") } else { call };
            call.body("four").send().await.expect(status);
        }
    }
}

/// What must be true of each figure at each member, by its name without `nomad_`.
fn rows() -> Vec<(&'static str, Held)> {
    const SHARD: &str = "src/core/sim/registers/contracts.rs";
    const REPAIR: &str = "src/core/repair/sweeper/tests.rs";
    const LEDGER: &str = "src/core/ledger/bookkeeper/tests.rs";
    const PUBLISHER: &str = "src/core/home/publisher/tests.rs";
    const HOLDERS: &str = "src/network/overlay/tests/holders.rs";
    const OUTBOX: &str = "src/actors/outbox/test_outbox.rs";
    const STORE: &str = "tests/store/objects.rs";
    const ACTORS: &str = "src/actors/supervisor.rs";
    let members = MEMBERS as f64;
    let is_write = |method: &str, status| method != "GET" && status < 300;
    let safe = asked(|method, mode, status| is_write(method, status) && mode == "safe");
    let fast = asked(|method, mode, status| is_write(method, status) && mode == "fast");
    let created = asked(|_, _, status| status == 201);
    let live = members * (created - asked(|method, _, _| method == "DELETE"));
    vec![
        ("requests_in_hand", Is(0.0)),
        (
            "requests_refused",
            By(
                "src/api/admission.rs",
                "what_is_over_a_limit_is_refused_at_once_and_room_comes_back",
            ),
        ),
        ("connections", AtLeast(1.0)),
        (
            "connections_max",
            By(
                "src/node/gates.rs",
                "connections_leave_the_files_that_the_store_and_the_links_need",
            ),
        ),
        (
            "connections_short",
            By("src/api/places.rs", "whoever_is_idle_for_longest_makes_room_and_who_is_busy_stays"),
        ),
        ("resident_bytes", AtLeast(1e6)),
        ("node_info", Is(1.0)),
        ("store_writes", Is(members * (safe + fast))),
        ("store_batches", AtLeast(safe + fast)),
        ("store_fsyncs", By(STORE, "writes_that_wait_together_share_one_fsync")),
        ("store_swept", By(STORE, "sweeps_that_share_a_batch_count_nothing_twice")),
        (
            "store_waiting",
            By(STORE, "a_disk_that_stands_still_fills_no_memory_and_holds_up_no_status"),
        ),
        (
            "store_recoveries",
            By(STORE, "a_failing_disk_turns_the_store_read_only_until_it_works_again"),
        ),
        ("store_disk_bytes", AtLeast(1e3)),
        (
            "store_live_bytes",
            By(STORE, "the_room_of_deleted_objects_comes_back_with_the_next_sweep"),
        ),
        (
            "store_read_only",
            By("tests/it/full_disk.rs", "with_all_disks_full_every_write_is_known_not_to_be_done"),
        ),
        (
            "store_damaged",
            By(
                "tests/it/replicas_life.rs",
                "what_a_disk_has_changed_is_never_served_and_is_mended",
            ),
        ),
        (
            "store_damaged_left",
            By(
                "tests/it/replicas_life.rs",
                "what_a_disk_has_changed_is_never_served_and_is_mended",
            ),
        ),
        ("actor_handled", AtLeast(safe + fast)),
        ("actor_failed", By(ACTORS, "failures_escalate_through_the_levels_to_the_root")),
        ("actor_dropped", Is(0.0)),
        ("actor_restarts", By(ACTORS, "failures_escalate_through_the_levels_to_the_root")),
        ("actor_mailbox", Is(0.0)),
        ("group_members", Is(members)),
        ("group_suspect_members", Is(0.0)),
        ("group_dead_members", Is(0.0)),
        ("group_epoch", AtLeast(members)),
        ("group_change_waits_for", Is(0.0)),
        (
            "group_forced_changes",
            By(
                "src/core/group/table/tests.rs",
                "a_forced_change_leaves_out_the_lost_and_waits_for_all_others",
            ),
        ),
        ("group_term", AtLeast(1.0)),
        ("group_voters", Is(members)),
        ("group_majority", Is(1.0)),
        ("group_tolerates", Is(1.0)),
        ("group_super_peer", AtLeast(0.0)),
        ("group_joins", AtLeast(0.0)),
        ("group_removals", AtLeast(0.0)),
        ("group_leader_changes", AtLeast(0.0)),
        (
            "group_intrusions",
            By("tests/it/hostile.rs", "neither_a_stranger_nor_a_member_gone_bad_harms_a_group"),
        ),
        ("ready", Is(1.0)),
        ("role", Is(1.0)),
        ("links", Is(members - 1.0)),
        (
            "links_changed",
            By(
                "src/network/link/tests/by_hand.rs",
                "a_message_that_has_changed_on_its_way_counts_as_lost",
            ),
        ),
        ("link_messages", AtLeast(safe + fast)),
        ("link_bytes", AtLeast(safe + fast)),
        ("link_frames", AtLeast(1.0)),
        ("known_groups", AtLeast(0.0)),
        ("overlay_peers", Is(members - 1.0)),
        (
            "overlay_refused",
            By(
                "src/network/overlay/tests.rs",
                "a_node_of_another_network_is_refused_on_both_sides_and_not_remembered",
            ),
        ),
        ("offers_refused", By("tests/it/offers.rs", "forged_offers_hide_no_group")),
        // There is one group alone.
        ("homes_in_hand", Is(0.0)),
        ("homes_forwarded", Is(0.0)),
        ("homes_ended_here", Is(0.0)),
        ("homes_refused", Is(0.0)),
        ("homes_look_ups", Is(0.0)),
        ("homes_look_up_hops", Is(0.0)),
        ("homes_look_up_seconds", Is(0.0)),
        ("homes_redirects", Is(0.0)),
        ("homes_claims_granted", Is(0.0)),
        ("homes_claims_denied", Is(0.0)),
        ("homes_moves", Is(0.0)),
        ("forks", Is(0.0)),
        ("homes_asked", Is(0.0)),
        ("homes_holders_asked", Is(0.0)),
        ("homes_groups_asked", Is(0.0)),
        ("homes_groups_silent", Is(0.0)),
        ("stray_objects", Is(0.0)),
        ("settled_objects", Is(0.0)),
        ("migrations", Is(0.0)),
        ("adoptions", Is(0.0)),
        ("adoptions_without_copy", Is(0.0)),
        ("overlay_nodes", Is(members)),
        ("overlay_held_objects", Is(0.0)),
        ("overlay_held_bytes", Is(0.0)),
        ("overlay_waiting_objects", Is(0.0)),
        ("overlay_lag_seconds", Is(0.0)),
        ("overlay_published", Is(0.0)),
        ("overlay_publish_failures", Is(0.0)),
        (
            "overlay_handed_over",
            By(PUBLISHER, "what_is_held_goes_to_the_node_that_replaces_one_that_has_gone"),
        ),
        (
            "overlay_published_bytes",
            By(PUBLISHER, "it_sends_no_more_bytes_than_it_may_and_says_once_that_it_lags"),
        ),
        ("overlay_asked", Is(0.0)),
        ("overlay_served", Is(0.0)),
        ("overlay_unserved", By(HOLDERS, "what_nobody_has_signed_is_refused_and_counted")),
        ("overlay_false_words", By(HOLDERS, "what_does_not_count_is_counted_by_its_fault")),
        ("overlay_received_bytes", Is(0.0)),
        ("overlay_sent_bytes", Is(0.0)),
        ("superseded", By("tests/it/starts.rs", "a_copy_of_a_member_takes_no_part")),
        ("waits_for_notes", Is(0.0)),
        (
            "clock_ahead_seconds",
            By(
                "tests/it/clocks.rs",
                "a_clock_that_leaps_is_told_and_sets_no_deadlines_until_it_is_right",
            ),
        ),
        ("outbox_entries", Is(0.0)),
        ("outbox_bytes", Is(0.0)),
        ("outbox_oldest_seconds", Is(0.0)),
        ("outbox_merging", Is(0.0)),
        ("outbox_drained", Is(fast)),
        ("outbox_retried", By(OUTBOX, "a_merge_whose_worker_was_killed_is_tried_again")),
        ("outbox_discarded", By(OUTBOX, "what_is_discarded_is_not_merged_any_more")),
        ("rounds_prepares", AtLeast(created)),
        ("rounds_accepts", AtLeast(safe + fast)),
        (
            "rounds_piggybacks",
            By(SHARD, "a_safe_write_sends_two_messages_per_replica_and_the_next_one_sends_one"),
        ),
        ("rounds_baseless", By(SHARD, "a_move_sends_no_value")),
        ("rounds_batched", By(SHARD, "a_hot_object_is_served_in_few_rounds")),
        ("rounds_agreed", By(SHARD, "a_read_of_settled_objects_asks_once")),
        ("rounds_conflicts", By(SHARD, "an_overtaken_write_is_told_what_became_of_it")),
        ("rounds_resends", By(SHARD, "lost_messages_are_sent_again")),
        ("rounds_rescans", By(SHARD, "a_rescan_begins_again_after_a_restart")),
        (
            "rounds_forced",
            By("src/actors/replica_writer/gauge.rs", "what_was_counted_outlives_a_worker"),
        ),
        (
            "rounds_declined",
            By(
                "src/core/sim/registers/declines.rs",
                "what_no_quorum_takes_is_not_offered_and_known_not_to_be_done",
            ),
        ),
        ("rounds_busy", By(SHARD, "too_many_requests_for_one_object_are_refused")),
        ("rounds_dropped", By(SHARD, "nonsense_from_other_nodes_changes_nothing")),
        (
            "rounds_changed_on_the_way",
            By("tests/it/hostile.rs", "neither_a_stranger_nor_a_member_gone_bad_harms_a_group"),
        ),
        ("rounds_damaged", By(SHARD, "a_damaged_copy_is_mended_from_the_others")),
        (
            "rounds_ahead",
            By(
                "src/core/sim/registers/clocks.rs",
                "a_version_from_the_future_is_as_if_it_had_not_come",
            ),
        ),
        (
            "unknown_outcomes",
            By(SHARD, "a_deadline_before_the_second_phase_means_no_quorum_and_after_it_unknown"),
        ),
        (
            "no_quorum",
            By(SHARD, "a_deadline_before_the_second_phase_means_no_quorum_and_after_it_unknown"),
        ),
        ("read_hedges", AtLeast(0.0)),
        ("ledger_keeps", Is(1.0)),
        ("ledger_objects", Is(live)),
        ("ledger_replicas", Is(live * members)),
        ("ledger_notices", By(LEDGER, "without_a_loss_only_sums_are_compared")),
        ("ledger_gaps", By(LEDGER, "without_a_loss_only_sums_are_compared")),
        (
            "ledger_corrected",
            By(LEDGER, "what_was_lost_is_found_by_the_next_comparison_and_nothing_else_is_sent"),
        ),
        ("under_replicated_objects", Is(0.0)),
        ("repair_left", Is(0.0)),
        ("repair_oldest_seconds", Is(0.0)),
        (
            "repair_kept_tombstones",
            By(REPAIR, "what_has_expired_becomes_a_tombstone_and_goes_when_all_have_promised"),
        ),
        ("repair_comparisons", By(REPAIR, "equal_members_exchange_a_sum_and_run_no_round")),
        ("repair_equal", By(REPAIR, "equal_members_exchange_a_sum_and_run_no_round")),
        (
            "repair_interrupted",
            By(
                "src/actors/repair_sweeper/tests.rs",
                "a_register_that_does_not_read_back_ends_no_comparison",
            ),
        ),
        (
            "repair_differing",
            By(
                "src/actors/repair_sweeper/tests.rs",
                "a_register_that_does_not_read_back_ends_no_comparison",
            ),
        ),
        (
            "repair_repaired",
            By(REPAIR, "what_differs_is_repaired_once_and_nothing_else_is_touched"),
        ),
        ("repair_repaired_bytes", By(REPAIR, "repairs_keep_to_their_bytes_per_second")),
        (
            "repair_expired",
            By(REPAIR, "what_has_expired_becomes_a_tombstone_and_goes_when_all_have_promised"),
        ),
        (
            "repair_cleared",
            By(REPAIR, "what_has_expired_becomes_a_tombstone_and_goes_when_all_have_promised"),
        ),
        ("repair_failed", Is(0.0)),
        (
            "conflicts",
            By(
                "tests/it/replicas_life.rs",
                "what_two_groups_had_both_changed_is_kept_when_they_become_one",
            ),
        ),
        ("conflicts_dropped", Is(0.0)),
    ]
}

/// Where each number of the status document comes from: the figure that it is, or what it is besides. Those of the members are places
/// and times.
const SHOWN: [(&str, &str); 46] = [
    ("/epoch", "group_epoch"),
    ("/term", "group_term"),
    ("/tolerates", "group_tolerates"),
    ("/capacity", "the configuration"),
    ("/position/x", "the configuration"),
    ("/position/y", "the configuration"),
    ("/settings/replicationFactor", "the configuration"),
    ("/store/writes", "store_writes"),
    ("/store/fsyncs", "store_fsyncs"),
    ("/store/waiting", "store_waiting"),
    ("/store/diskBytes", "store_disk_bytes"),
    ("/store/liveBytes", "store_live_bytes"),
    ("/store/recoveries", "store_recoveries"),
    ("/store/damaged", "store_damaged_left"),
    ("/outbox/entries", "outbox_entries"),
    ("/outbox/bytes", "outbox_bytes"),
    ("/outbox/merging", "outbox_merging"),
    ("/outbox/drained", "outbox_drained"),
    ("/outbox/retried", "outbox_retried"),
    ("/underReplicatedObjects", "under_replicated_objects"),
    ("/ledger/objects", "ledger_objects"),
    ("/ledger/replicas", "ledger_replicas"),
    ("/ledger/underReplicated", "under_replicated_objects"),
    ("/ledger/underReplicatedSince", "the clock"),
    ("/repair/compared", "repair_comparisons"),
    ("/repair/differing", "repair_differing"),
    ("/repair/repaired", "repair_repaired"),
    ("/repair/left", "repair_left"),
    ("/repair/ordered", "what somebody has asked for"),
    ("/repair/expired", "repair_expired"),
    ("/repair/cleared", "repair_cleared"),
    ("/repair/keptTombstones", "repair_kept_tombstones"),
    ("/repair/failed", "repair_failed"),
    ("/repair/lastCompared", "the clock"),
    ("/repair/runningSince", "the clock"),
    ("/repair/oldest", "the clock"),
    ("/outbox/oldest", "the clock"),
    ("/conflicts", "conflicts"),
    ("/knownGroups", "known_groups"),
    ("/at", "the clock"),
    ("/pid", "the operating system"),
    ("/uptimeSeconds", "the clock"),
    ("/clockAheadMs", "clock_ahead_seconds"),
    ("/requestsInHand", "requests_in_hand"),
    ("/connections", "connections"),
    ("/connectionsMax", "connections_max"),
];

/// The samples of a member, by their names with labels.
async fn samples(http: &Http) -> BTreeMap<String, f64> {
    let text = http.get("/metrics").await.page(200).text();
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let sample = |line: &str| {
        let (name, value) = line.rsplit_once(' ').unwrap();
        (name.strip_prefix("nomad_").unwrap().to_owned(), value.parse().unwrap())
    };
    lines.map(sample).collect()
}

/// The figure that a sample belongs to.
fn figure_of(sample: &str) -> &str {
    let name = sample.split('{').next().unwrap();
    let ends = ["_total", "_bucket", "_count", "_sum"];
    ends.iter().find_map(|end| name.strip_suffix(end)).unwrap_or(name)
}

/// A figure, with all its labels together.
fn figure(samples: &BTreeMap<String, f64>, name: &str) -> f64 {
    samples.iter().filter(|(sample, _)| figure_of(sample) == name).map(|(_, value)| value).sum()
}

/// The paths of all numbers of a document but those of the members.
fn numbers(value: &Value, path: &str, found: &mut BTreeSet<String>) {
    match value {
        Value::Object(members) => {
            for (name, value) in members.iter().filter(|(name, _)| *name != "members") {
                numbers(value, &format!("{path}/{name}"), found);
            }
        }
        Value::Number(_) => {
            found.insert(path.to_owned());
        }
        _ => {}
    }
}

/// What is wrong with the figures of a member, if anything is.
async fn wrong(http: &Http) -> Vec<String> {
    let samples = samples(http).await;
    let mut wrong = Vec::new();
    for (name, held) in rows() {
        let value = figure(&samples, name);
        let is_right = match held {
            Is(number) => value == number,
            AtLeast(number) => value >= number,
            By(..) => true,
        };
        if !is_right {
            wrong.push(format!("{name} is {value}: {held:?}"));
        }
    }
    for (method, mode, status, _) in ASKED {
        let times = asked(|of, _, code| (of, code) == (method, status));
        let sample = format!(
            r#"requests_total{{edge="rest",operation="{method} /nomad/v1/objects/{{id}}",code="{status}"}}"#
        );
        if samples.get(&sample) != Some(&times) {
            wrong.push(format!("{sample} is {:?}, not {times}", samples.get(&sample)));
        }
        let operation = if method == "GET" { "read" } else { "write" };
        let times = asked(|of, in_mode, _| ((of == "GET") == (method == "GET")) && in_mode == mode);
        let sample =
            format!(r#"operation_duration_seconds_count{{operation="{operation}",mode="{mode}"}}"#);
        if samples.get(&sample) != Some(&times) {
            wrong.push(format!("{sample} is {:?}, not {times}", samples.get(&sample)));
        }
    }
    let status = http.get("/nomad/v1/status").await.ok();
    for (path, figure_of_it) in SHOWN {
        let shown = status.pointer(path).and_then(Value::as_f64);
        if rows().iter().any(|(name, _)| *name == figure_of_it)
            && shown.unwrap_or_default() != figure(&samples, figure_of_it)
        {
            wrong.push(format!("{path} is {shown:?}, which is not {figure_of_it}"));
        }
    }
    wrong
}

#[tokio::test]
async fn every_figure_says_what_has_happened() {
    let mut cluster = Cluster::new();
    cluster.add_group(Role::SuperPeer, MEMBERS).await;
    for number in 0..MEMBERS {
        ask(&cluster.node(number).http(), &unique("figures")).await;
    }
    for number in 0..MEMBERS {
        let http = cluster.node(number).http();
        let (start, mut last) = (started(), Vec::new());
        eventually("the figures", SETTLE * 2, async || {
            last = wrong(&http).await;
            (last.is_empty() || start.elapsed() > SETTLE).then_some(())
        })
        .await;
        assert!(last.is_empty(), "at member {number}: {last:#?}");
    }

    let http = cluster.node(0).http();
    let rows = rows();
    let held: BTreeSet<_> = rows.iter().map(|(name, _)| *name).collect();
    let of_this_test = ["requests", "request_duration_seconds", "operation_duration_seconds"];
    let samples = samples(&http).await;
    let shown: BTreeSet<_> = samples.keys().map(|sample| figure_of(sample)).collect();
    let shown = &shown - &of_this_test.into();
    assert_eq!(shown, held, "each figure has a row here, and each row a figure");
    let mut found = BTreeSet::new();
    numbers(&http.get("/nomad/v1/status").await.ok(), "", &mut found);
    found.retain(|path| path != "/residentBytes" && !SHOWN.iter().any(|(known, _)| known == path));
    assert!(found.is_empty(), "numbers of the status that nothing holds: {found:?}");
    for (name, held) in rows {
        let By(file, test) = held else { continue };
        let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(file)).unwrap();
        assert!(text.contains(&format!("fn {test}(")), "{name}: no {test} in {file}");
    }
    cluster.stop_all().await;
}
