//! Checks every metric and every number of the status document against an independent count: either
//! here, with a known workload on a group of three, or in the test that its row names. A metric
//! without a row fails.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use serde_json::Value;

use crate::support::{
    cluster::{CONVERGE_TIMEOUT, Cluster, Role},
    eventually,
    http::Http,
    instant_now,
    objects::resource_path,
    unique,
};

const MEMBERS: usize = 3;

/// The check of one metric.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Expectation {
    Exactly(f64),
    /// A lower bound, since other activity counts too.
    AtLeast(f64),
    /// Covered by another test: its file and name.
    TestedBy(&'static str, &'static str),
}

use Expectation::{AtLeast, Exactly, TestedBy};

/// The workload of each member: method, mode, expected status, count.
const REQUESTS: [(&str, &str, u16, u32); 9] = [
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

/// Counts the requests that match a predicate.
fn request_count(is_it: impl Fn(&str, &str, u16) -> bool) -> f64 {
    let matching = REQUESTS.iter().filter(|(method, mode, status, _)| is_it(method, mode, *status));
    matching.map(|(.., times)| f64::from(*times)).sum()
}

/// Sends the workload to one member.
async fn send_requests(http: &Http, prefix: &str) {
    for (method, mode, status, times) in REQUESTS {
        for time in 0..times {
            let id = match (method, status) {
                ("PUT", 201) => format!("{prefix}/{mode}/{time}"),
                ("DELETE", _) => format!("{prefix}/safe/3"),
                (_, 404) => format!("{prefix}/none"),
                _ => format!("{prefix}/safe/0"),
            };
            let call = http.call(method, &resource_path(&id)).header("nomad-mode", mode);
            let call = if status == 412 { call.header("if-none-match", "*") } else { call };
            call.body("four").send().await.expect(status);
        }
    }
}

/// The expectation for each metric at each member, by its name without `nomad_`.
fn rows() -> Vec<(&'static str, Expectation)> {
    const SHARD: &str = "src/core/sim/registers/contracts.rs";
    const REPAIR: &str = "src/core/repair/sweeper/tests.rs";
    const LEDGER: &str = "src/actors/ledger/tests.rs";
    const PUBLISHER: &str = "src/core/home/publisher/tests.rs";
    const HOLDERS: &str = "src/network/overlay/tests/holders.rs";
    const OUTBOX: &str = "src/actors/outbox/tests.rs";
    const STORE: &str = "tests/store/objects.rs";
    const TRANSACTIONS: &str = "tests/it/transactions/interfaces.rs";
    const ACTORS: &str = "src/runtime/supervisor.rs";
    const WATCHED: Expectation = TestedBy(
        "tests/it/watches/transports.rs",
        "metrics_and_status_count_watches_and_live_moves",
    );
    // It also checks the metrics that exist only for a trigger.
    const TRIGGERED: Expectation =
        TestedBy("tests/it/triggers/mod.rs", "metrics_count_what_waits_is_late_or_is_dropped");
    const BUDGETED: Expectation = TestedBy(
        "tests/simulation/fault_sim/capacity.rs",
        "long_repair_publication_and_transfers_end_while_clients_saturate_the_nodes",
    );
    const BALANCED: Expectation = TestedBy(
        "tests/it/network/balance.rs",
        "second_group_gets_half_of_the_objects_once_the_mode_allows_it",
    );
    const SECURED: Expectation = TestedBy(
        "tests/it/security/permissions.rs",
        "node_counts_and_audits_callers_and_logs_no_token",
    );
    const REVOKED: Expectation = TestedBy(
        "src/api/access/tests/credentials.rs",
        "revocation_refuses_earlier_tokens_and_is_listed",
    );
    let members = MEMBERS as f64;
    let is_write = |method: &str, status| method != "GET" && status < 300;
    let safe = request_count(|method, mode, status| is_write(method, status) && mode == "safe");
    let fast = request_count(|method, mode, status| is_write(method, status) && mode == "fast");
    let created = request_count(|_, _, status| status == 201);
    let live = members * (created - request_count(|method, _, _| method == "DELETE"));
    vec![
        ("requests_in_hand", Exactly(0.0)),
        (
            "requests_refused",
            TestedBy(
                "src/api/server/admission.rs",
                "request_over_limit_is_refused_until_permit_released",
            ),
        ),
        ("connections", AtLeast(1.0)),
        (
            "connections_max",
            TestedBy("src/node/limits.rs", "connection_limits_reserve_files_for_store_and_links"),
        ),
        (
            "connections_short",
            TestedBy(
                "src/api/server/connection_limit.rs",
                "longest_idle_connection_is_evicted_first",
            ),
        ),
        ("resident_bytes", AtLeast(1e6)),
        ("node_info", Exactly(1.0)),
        ("store_writes", Exactly(members * (safe + fast))),
        ("store_batches", AtLeast(safe + fast)),
        ("store_fsyncs", TestedBy(STORE, "concurrent_writes_share_one_fsync")),
        ("store_swept", TestedBy(STORE, "sweeps_in_one_batch_count_nothing_twice")),
        ("store_waiting", TestedBy(STORE, "stalled_disk_bounds_queue_and_serves_status")),
        ("store_recoveries", TestedBy(STORE, "failing_disk_makes_store_read_only_until_recovery")),
        ("store_disk_bytes", AtLeast(1e3)),
        ("store_live_bytes", TestedBy(STORE, "sweep_reclaims_space_of_deleted_objects")),
        (
            "store_read_only",
            TestedBy(
                "tests/it/recovery/full_disk.rs",
                "writes_fail_definitely_when_all_disks_are_full",
            ),
        ),
        (
            "store_damaged",
            TestedBy(
                "tests/it/replicas/lifecycle.rs",
                "corrupt_copy_is_never_served_and_is_repaired",
            ),
        ),
        (
            "store_damaged_left",
            TestedBy(
                "tests/it/replicas/lifecycle.rs",
                "corrupt_copy_is_never_served_and_is_repaired",
            ),
        ),
        ("actor_handled", AtLeast(safe + fast)),
        ("actor_failed", TestedBy(ACTORS, "failures_escalate_to_root")),
        ("actor_dropped", Exactly(0.0)),
        ("actor_restarts", TestedBy(ACTORS, "failures_escalate_to_root")),
        ("actor_mailbox", Exactly(0.0)),
        ("group_members", Exactly(members)),
        ("group_suspect_members", Exactly(0.0)),
        ("group_dead_members", Exactly(0.0)),
        ("group_epoch", AtLeast(members)),
        ("group_change_waits_for", Exactly(0.0)),
        (
            "group_forced_changes",
            TestedBy("src/core/group/table/tests.rs", "forced_change_excludes_lost_members"),
        ),
        ("group_term", AtLeast(1.0)),
        ("group_voters", Exactly(members)),
        ("group_majority", Exactly(1.0)),
        ("group_tolerates", Exactly(1.0)),
        ("group_info", Exactly(1.0)),
        ("group_share", Exactly(1.0)),
        ("group_critical_zones", Exactly(0.0)),
        ("group_misplaced_objects", Exactly(0.0)),
        ("group_objects", BALANCED),
        ("group_bytes", BALANCED),
        ("group_operations", AtLeast(0.0)),
        ("cpu_seconds", AtLeast(0.01)),
        ("background_share", BUDGETED),
        ("background_work_seconds", BUDGETED),
        ("group_super_peer", AtLeast(0.0)),
        ("group_joins", AtLeast(0.0)),
        ("group_removals", AtLeast(0.0)),
        ("group_leader_changes", AtLeast(0.0)),
        (
            "group_intrusions",
            TestedBy("tests/it/groups/hostile.rs", "hostile_peer_or_member_cannot_harm_group"),
        ),
        ("ready", Exactly(1.0)),
        ("role", Exactly(1.0)),
        ("links", Exactly(members - 1.0)),
        (
            "links_changed",
            TestedBy("src/network/link/tests/raw_frames.rs", "corrupted_frame_is_dropped"),
        ),
        ("link_messages", AtLeast(safe + fast)),
        ("link_bytes", AtLeast(safe + fast)),
        ("link_frames", AtLeast(1.0)),
        ("known_groups", AtLeast(0.0)),
        ("overlay_peers", Exactly(members - 1.0)),
        (
            "overlay_refused",
            TestedBy(
                "src/network/overlay/tests.rs",
                "foreign_network_peer_is_refused_and_not_cached",
            ),
        ),
        (
            "offers_refused",
            TestedBy("tests/it/groups/adverts.rs", "long_forged_adverts_hide_no_group"),
        ),
        // There is only one group.
        ("groups", Exactly(0.0)),
        ("groups_unreachable", Exactly(0.0)),
        ("network_table_version", Exactly(0.0)),
        ("homes_in_hand", Exactly(0.0)),
        ("homes_forwarded", Exactly(0.0)),
        ("homes_ended_here", Exactly(0.0)),
        ("homes_refused", Exactly(0.0)),
        ("homes_look_ups", Exactly(0.0)),
        ("homes_look_up_hops", Exactly(0.0)),
        ("homes_look_up_seconds", Exactly(0.0)),
        ("homes_redirects", Exactly(0.0)),
        ("homes_claims_granted", Exactly(0.0)),
        ("homes_claims_denied", Exactly(0.0)),
        ("homes_moves", Exactly(0.0)),
        ("forks", Exactly(0.0)),
        ("homes_asked", Exactly(0.0)),
        ("homes_holders_asked", Exactly(0.0)),
        ("homes_groups_asked", Exactly(0.0)),
        ("homes_groups_silent", Exactly(0.0)),
        ("stray_objects", Exactly(0.0)),
        ("settled_objects", Exactly(0.0)),
        ("migrations", Exactly(0.0)),
        ("adoptions", Exactly(0.0)),
        ("adoptions_without_copy", Exactly(0.0)),
        ("overlay_nodes", Exactly(members)),
        ("overlay_held_objects", Exactly(0.0)),
        ("overlay_held_bytes", Exactly(0.0)),
        ("overlay_quota_bytes", AtLeast(268_435_456.0)),
        ("objects_without_copy", Exactly(0.0)),
        ("overlay_waiting_objects", Exactly(0.0)),
        ("overlay_lag_seconds", Exactly(0.0)),
        ("overlay_sweep_seconds", Exactly(0.0)),
        ("overlay_published", Exactly(0.0)),
        ("overlay_publish_failures", Exactly(0.0)),
        ("overlay_handed_over", TestedBy(PUBLISHER, "objects_with_a_new_holder_are_handed_off")),
        ("overlay_published_bytes", TestedBy(PUBLISHER, "respects_bandwidth_and_reports_lag_once")),
        ("overlay_asked", Exactly(0.0)),
        ("overlay_served", Exactly(0.0)),
        ("overlay_unserved", TestedBy(HOLDERS, "unsigned_batch_is_refused_and_counted")),
        ("overlay_false_words", TestedBy(HOLDERS, "invalid_messages_are_counted_by_error")),
        ("overlay_received_bytes", Exactly(0.0)),
        ("overlay_sent_bytes", Exactly(0.0)),
        ("superseded", TestedBy("tests/it/recovery/boots.rs", "cloned_member_is_fenced")),
        ("waits_for_notes", Exactly(0.0)),
        (
            "clock_ahead_seconds",
            TestedBy("tests/it/recovery/clocks.rs", "clock_jump_is_reported_and_blocks_ttl_writes"),
        ),
        ("outbox_entries", Exactly(0.0)),
        ("outbox_bytes", Exactly(0.0)),
        ("outbox_oldest_seconds", Exactly(0.0)),
        ("outbox_merging", Exactly(0.0)),
        ("lost_and_found_values", Exactly(0.0)),
        ("outbox_drained", Exactly(fast)),
        ("outbox_retried", TestedBy(OUTBOX, "merge_is_retried_after_worker_is_killed")),
        (
            "outbox_discarded",
            TestedBy(
                "tests/it/replicas/removed_outbox.rs",
                "long_fast_write_of_removed_member_goes_to_lost_and_found",
            ),
        ),
        ("rounds_prepares", AtLeast(created)),
        ("rounds_accepts", AtLeast(safe + fast)),
        (
            "rounds_combined",
            TestedBy(
                "src/core/sim/registers/combined_rounds.rs",
                "create_and_update_through_any_replica_take_one_round_trip",
            ),
        ),
        ("rounds_piggybacks", TestedBy(SHARD, "consecutive_safe_write_skips_prepare")),
        ("rounds_baseless", TestedBy(SHARD, "move_sends_no_value")),
        ("rounds_batched", TestedBy(SHARD, "hot_object_requests_share_rounds")),
        ("rounds_agreed", TestedBy(SHARD, "agreed_read_takes_one_round_trip")),
        ("rounds_conflicts", TestedBy(SHARD, "preempted_write_learns_its_outcome")),
        ("rounds_resends", TestedBy(SHARD, "lost_messages_are_resent")),
        ("rounds_rescans", TestedBy(SHARD, "rescan_resumes_after_restart")),
        (
            "rounds_forced",
            TestedBy("src/actors/replica_writer/stats.rs", "counters_survive_worker_restart"),
        ),
        (
            "rounds_declined",
            TestedBy(
                "src/core/sim/registers/store_refusals.rs",
                "write_without_writable_quorum_is_declined_before_proposal",
            ),
        ),
        ("rounds_busy", TestedBy(SHARD, "full_object_queue_returns_busy")),
        ("rounds_dropped", TestedBy(SHARD, "invalid_peer_messages_change_nothing")),
        (
            "rounds_changed_on_the_way",
            TestedBy("tests/it/groups/hostile.rs", "hostile_peer_or_member_cannot_harm_group"),
        ),
        ("rounds_damaged", TestedBy(SHARD, "corrupt_copy_is_repaired_from_other_replicas")),
        ("rounds_ahead", TestedBy("src/core/sim/registers/clocks.rs", "future_version_is_ignored")),
        ("unknown_outcomes", TestedBy(SHARD, "timeout_is_unknown_only_after_proposal")),
        ("no_quorum", TestedBy(SHARD, "timeout_is_unknown_only_after_proposal")),
        ("read_hedges", AtLeast(0.0)),
        ("ledger_keeps", Exactly(1.0)),
        ("ledger_objects", Exactly(live)),
        ("ledger_segments", Exactly(0.0)),
        ("ledger_replicas", Exactly(live * members)),
        ("ledger_notices", TestedBy(LEDGER, "write_at_other_members_is_counted_once")),
        (
            "ledger_gaps",
            TestedBy(LEDGER, "unreachable_member_is_missing_and_counts_after_a_grace_period"),
        ),
        ("ledger_corrected", TestedBy(LEDGER, "write_at_other_members_is_counted_once")),
        ("under_replicated_objects", Exactly(0.0)),
        ("repair_left", Exactly(0.0)),
        ("repair_oldest_seconds", Exactly(0.0)),
        (
            "repair_kept_tombstones",
            TestedBy(REPAIR, "expired_objects_are_purged_after_all_watermarks_pass"),
        ),
        ("repair_comparisons", TestedBy(REPAIR, "equal_members_exchange_only_root_sum")),
        ("repair_equal", TestedBy(REPAIR, "equal_members_exchange_only_root_sum")),
        (
            "repair_interrupted",
            TestedBy(
                "src/actors/repair_sweeper/tests.rs",
                "empty_register_does_not_interrupt_anti_entropy",
            ),
        ),
        (
            "repair_differing",
            TestedBy(
                "src/actors/repair_sweeper/tests.rs",
                "empty_register_does_not_interrupt_anti_entropy",
            ),
        ),
        ("repair_repaired", TestedBy(REPAIR, "only_differing_objects_are_repaired")),
        ("repair_repaired_bytes", TestedBy(REPAIR, "repairs_respect_byte_rate_limit")),
        (
            "repair_expired",
            TestedBy(REPAIR, "expired_objects_are_purged_after_all_watermarks_pass"),
        ),
        (
            "repair_cleared",
            TestedBy(REPAIR, "expired_objects_are_purged_after_all_watermarks_pass"),
        ),
        ("repair_failed", Exactly(0.0)),
        (
            "conflicts",
            TestedBy(
                "tests/it/replicas/lifecycle.rs",
                "long_group_merge_records_concurrent_writes_as_conflicts",
            ),
        ),
        ("transactions", TestedBy(TRANSACTIONS, "library_trade_is_atomic_traced_and_counted")),
        ("transactions_in_flight", Exactly(0.0)),
        ("transaction_aborts", Exactly(0.0)),
        ("transaction_waits", Exactly(0.0)),
        ("transaction_recoveries", Exactly(0.0)),
        ("intents", TestedBy(TRANSACTIONS, "transaction_spans_groups_and_shows_its_intent")),
        ("watch_active", WATCHED),
        ("watch_connections", WATCHED),
        ("watch_objects", WATCHED),
        ("watch_sources", WATCHED),
        ("watch_events", WATCHED),
        ("watch_degraded", Exactly(0.0)),
        ("watch_gaps", WATCHED),
        ("watch_resyncs", Exactly(0.0)),
        (
            "watch_stalls",
            TestedBy(
                "src/api/watch/tests/limits.rs",
                "stalled_clients_get_the_reason_while_another_goes_on",
            ),
        ),
        ("live_objects", Exactly(0.0)),
        ("live_moves", WATCHED),
        ("live_persists", WATCHED),
        ("trigger_rounds", TRIGGERED),
        ("trigger_dropped", TRIGGERED),
        (
            "history_dropped",
            TestedBy(
                "tests/it/command_line/history.rs",
                "metrics_count_the_positions_that_wait_or_are_dropped",
            ),
        ),
        ("late_moves", TRIGGERED),
        (
            "tracker_discarded_reports",
            TestedBy(
                "src/api/rest/tests/trackers.rs",
                "invalid_report_is_confirmed_counted_and_changes_nothing",
            ),
        ),
        (
            "tracker_heartbeats",
            TestedBy(
                "src/api/rest/tests/trackers/field.rs",
                "poor_fixes_and_signs_of_life_update_the_battery_and_leave_the_position",
            ),
        ),
        (
            "tracker_warnings",
            TestedBy(
                "src/api/rest/tests/trackers/field.rs",
                "wrong_clock_is_corrected_or_reported",
            ),
        ),
        ("security_enforced", SECURED),
        ("security_refusals", SECURED),
        ("security_plain_connections", SECURED),
        ("security_refused_connections", SECURED),
        (
            "security_anonymous_requests",
            TestedBy(
                "src/api/access/tests/routes.rs",
                "permissive_node_admits_anonymous_calls_and_refuses_bad_tokens",
            ),
        ),
        (
            "security_reload_failures",
            TestedBy(
                "tests/it/security/permissions.rs",
                "provider_keys_are_reloaded_without_restart",
            ),
        ),
        ("security_revocations", REVOKED),
        ("security_certificate_expiry_timestamp_seconds", REVOKED),
    ]
}

/// The source of each number in the status document: the metric that it equals, or a description.
/// The members' numbers (positions and times) are left out.
const STATUS_FIELDS: [(&str, &str); 58] = [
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
    ("/ledger/segments", "ledger_segments"),
    ("/ledger/replicas", "ledger_replicas"),
    ("/ledger/underReplicated", "under_replicated_objects"),
    ("/ledger/underReplicatedSince", "the clock"),
    ("/repair/compared", "repair_comparisons"),
    ("/repair/differing", "repair_differing"),
    ("/repair/repaired", "repair_repaired"),
    ("/repair/left", "repair_left"),
    ("/repair/ordered", "the requested comparisons"),
    ("/repair/expired", "repair_expired"),
    ("/repair/cleared", "repair_cleared"),
    ("/repair/keptTombstones", "repair_kept_tombstones"),
    ("/repair/failed", "repair_failed"),
    ("/repair/lastCompared", "the clock"),
    ("/repair/runningSince", "the clock"),
    ("/repair/oldest", "the clock"),
    ("/outbox/oldest", "the clock"),
    ("/conflicts", "conflicts"),
    ("/watches/active", "watch_active"),
    ("/watches/degraded", "watch_degraded"),
    ("/watches/connections", "watch_connections"),
    ("/watches/objects", "watch_objects"),
    ("/watches/liveObjects", "live_objects"),
    ("/security/plainConnections", "security_plain_connections"),
    ("/security/anonymousRequests", "security_anonymous_requests"),
    ("/knownGroups", "known_groups"),
    ("/world/minX", "the configuration"),
    ("/world/minY", "the configuration"),
    ("/world/width", "the configuration"),
    ("/world/height", "the configuration"),
    ("/at", "the clock"),
    ("/pid", "the operating system"),
    ("/uptimeSeconds", "the clock"),
    ("/clockAheadMs", "clock_ahead_seconds"),
    ("/requestsInHand", "requests_in_hand"),
    ("/connections", "connections"),
    ("/connectionsMax", "connections_max"),
];

/// Returns a member's samples, keyed by name with labels.
async fn samples(http: &Http) -> BTreeMap<String, f64> {
    let text = http.get("/metrics").await.page(200).text();
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let sample = |line: &str| {
        let (name, value) = line.rsplit_once(' ').unwrap();
        (name.strip_prefix("nomad_").unwrap().to_owned(), value.parse().unwrap())
    };
    lines.map(sample).collect()
}

/// Returns the metric that a sample belongs to.
fn metric_name(sample: &str) -> &str {
    let name = sample.split('{').next().unwrap();
    let ends = ["_total", "_bucket", "_count", "_sum"];
    ends.iter().find_map(|end| name.strip_suffix(end)).unwrap_or(name)
}

/// Sums a metric over all its labels.
fn metric_value(samples: &BTreeMap<String, f64>, name: &str) -> f64 {
    samples.iter().filter(|(sample, _)| metric_name(sample) == name).map(|(_, value)| value).sum()
}

/// Collects the paths of all numbers in a document, except those under `members`.
fn numeric_paths(value: &Value, path: &str, found: &mut BTreeSet<String>) {
    match value {
        Value::Object(members) => {
            for (name, value) in members.iter().filter(|(name, _)| *name != "members") {
                numeric_paths(value, &format!("{path}/{name}"), found);
            }
        }
        Value::Number(_) => {
            found.insert(path.to_owned());
        }
        _ => {}
    }
}

/// Returns the unmet expectations of a member.
async fn mismatches(http: &Http) -> Vec<String> {
    let samples = samples(http).await;
    let mut mismatches = Vec::new();
    for (name, expectation) in rows() {
        let value = metric_value(&samples, name);
        let is_right = match expectation {
            Exactly(number) => value == number,
            AtLeast(number) => value >= number,
            TestedBy(..) => true,
        };
        if !is_right {
            mismatches.push(format!("{name} is {value}: {expectation:?}"));
        }
    }
    for (method, mode, status, _) in REQUESTS {
        let times = request_count(|of, _, code| (of, code) == (method, status));
        let sample = format!(
            r#"requests_total{{edge="rest",operation="{method} /nomad/v1/objects/{{id}}",code="{status}"}}"#
        );
        if samples.get(&sample) != Some(&times) {
            mismatches.push(format!("{sample} is {:?}, not {times}", samples.get(&sample)));
        }
        let operation = if method == "GET" { "read" } else { "write" };
        let times =
            request_count(|of, in_mode, _| ((of == "GET") == (method == "GET")) && in_mode == mode);
        let sample =
            format!(r#"operation_duration_seconds_count{{operation="{operation}",mode="{mode}"}}"#);
        if samples.get(&sample) != Some(&times) {
            mismatches.push(format!("{sample} is {:?}, not {times}", samples.get(&sample)));
        }
    }
    let status = http.get("/nomad/v1/status").await.ok();
    for (path, source) in STATUS_FIELDS {
        let reported = status.pointer(path).and_then(Value::as_f64);
        if rows().iter().any(|(name, _)| *name == source)
            && reported.unwrap_or_default() != metric_value(&samples, source)
        {
            mismatches.push(format!("{path} is {reported:?}, which is not {source}"));
        }
    }
    mismatches
}

#[tokio::test]
async fn every_metric_matches_workload() {
    let mut cluster = Cluster::new();
    cluster.add_group(Role::SuperPeer, MEMBERS).await;
    for number in 0..MEMBERS {
        send_requests(&cluster.node(number).http(), &unique("metrics")).await;
    }
    for number in 0..MEMBERS {
        let http = cluster.node(number).http();
        let (start, mut last) = (instant_now(), Vec::new());
        eventually("the metrics", CONVERGE_TIMEOUT * 2, async || {
            last = mismatches(&http).await;
            (last.is_empty() || start.elapsed() > CONVERGE_TIMEOUT).then_some(())
        })
        .await;
        assert!(last.is_empty(), "at member {number}: {last:#?}");
    }

    let http = cluster.node(0).http();
    let rows = rows();
    let expectation: BTreeSet<_> = rows.iter().map(|(name, _)| *name).collect();
    let of_this_test = ["requests", "request_duration_seconds", "operation_duration_seconds"];
    let samples = samples(&http).await;
    let reported: BTreeSet<_> = samples.keys().map(|sample| metric_name(sample)).collect();
    let reported = &reported - &of_this_test.into();
    assert_eq!(reported, expectation, "each metric has a row here, and each row a metric");
    let mut found = BTreeSet::new();
    numeric_paths(&http.get("/nomad/v1/status").await.ok(), "", &mut found);
    found.retain(|path| {
        !["/residentBytes", "/store/freeBytes"].contains(&&**path)
            && !STATUS_FIELDS.iter().any(|(known, _)| known == path)
    });
    assert!(found.is_empty(), "status numbers without a check: {found:?}");
    for (name, expectation) in rows {
        let TestedBy(file, test) = expectation else { continue };
        let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(file)).unwrap();
        assert!(text.contains(&format!("fn {test}(")), "{name}: no {test} in {file}");
    }
    cluster.stop_all().await;
}
