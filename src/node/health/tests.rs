//! Tests of the health rules: which fields of INFO raise which conditions.

use super::*;

/// The conditions of node 1, whose INFO differs from a healthy one's in these fields.
fn found(fields: &str) -> Vec<Condition> {
    let healthy = "node_id:1 raft_quorum_alive:yes raft_leader_id:3 server_time_usec:9000000";
    conditions(&Report::parse(&format!("{healthy} {fields}").replace(' ', "\n")))
}

#[test]
fn fields_raise_their_conditions_and_only_some_block_readiness() {
    for (fields, kinds, is_ready) in [
        ("", "", true),
        ("raft_quorum_alive:no", "no_majority", false),
        ("raft_leader_id:none", "no_leader", false),
        ("raft_voter:no raft_caught_up:no", "joining", false),
        ("raft_leader_id:none raft_role:joining cluster_id:none", "no_majority", false),
        ("raft_voter:yes raft_node2:addr=a,alive=yes,voter=yes", "two_voters", true),
        ("raft_voter:yes raft_node2:addr=a,alive=yes,standby=yes", "", true),
        ("raft_voter:yes raft_node2:addr=a,alive=no,voter=yes", "member_down", true),
        ("raft_voter:yes raft_members:1=learner,3=voter", "joining", false),
        ("raft_voter:yes raft_members:1=voter,3=learner", "", true),
        ("password_missing:yes", "password_missing", true),
        ("hidden_keys:1 databases_needed:10", "keys_hidden", true),
        ("raft_maintenance:yes", "maintenance", true),
        ("raft_role:standby raft_voter:no raft_standby_outgrown:yes", "standby_full", false),
        ("users_known:no", "catching_up", false),
        ("crash_loop_starts:0 crash_loop_entry:0", "", true),
        ("crash_loop_starts:2 crash_loop_entry:0", "crash_loop", true),
        ("group_removed:yes", "removed", false),
        ("feature_level_pending:yes", "level_pending", false),
        ("search_indexes_failed:1", "index_failed", true),
        ("raft_lag_ms:1001 search_indexes_fit:no", "indexes_too_large lagging", true),
        ("maxmemory_reached:yes", "memory_full", true),
        ("maxmemory_reached:no maxmemory_reached_here:yes", "", true),
        ("maxmemory_reached:yes last_oom_seconds_ago:0", "memory_full", true),
        ("last_oom_seconds_ago:299", "memory_was_full", true),
        ("last_oom_seconds_ago:300", "", true),
        ("last_oom_seconds_ago:-1", "", true),
        ("used_memory_rss:900 total_system_memory:1000", "", true),
        ("used_memory_rss:901 total_system_memory:1000", "resident_memory_high", true),
        ("damaged_blocks:0 damaged_keys:0 blocked_entry:0", "", true),
        ("damaged_blocks:1", "disk_damage", true),
        ("damaged_blocks:1 damaged_keys:1", "damaged_keys", true),
        ("redis_replica_error:", "", true),
        ("redis_replica_error:slow", "redis_replica_failing", true),
        ("blocked_entry:7", "state_damaged", false),
        ("disks_stop_reads:yes", "no_disk_space", true),
        ("aof_last_write_status:err", "disk_full", false),
        ("disk_free_bytes:90 disk_headroom_bytes:0", "disk_reserve_reached", true),
        ("disk_free_bytes:90 disk_headroom_bytes:49 dir_bytes:100", "disk_low", true),
        ("disk_free_bytes:90 disk_headroom_bytes:50 dir_bytes:100", "", true),
        ("disk_free_bytes:-1 disk_headroom_bytes:-1 dir_bytes:100", "", true),
        ("search_indexes_loading:0 search_indexes_building:1", "indexes_building", true),
        ("uptime_in_seconds:11 archive_lag_ms:10999 archive_gap_time:0", "", true),
        ("uptime_in_seconds:11 archive_lag_ms:11000", "archive_behind", true),
        ("uptime_in_seconds:10 archive_lag_ms:11000 archive_restorable:no", "", true),
        ("uptime_in_seconds:0 archive_lag_ms:0 archive_status:err", "archive_failing", true),
        ("uptime_in_seconds:11 archive_lag_ms:0 archive_restorable:no", "archive_incomplete", true),
        ("archive_gap_time:1", "archive_gap", true),
        ("backups_dropped:0 backup_error: backup_move:unconfirmed", "move_unconfirmed", true),
        ("backups_dropped:0 backup_error: backup_delete_error:locked", "", true),
        ("archive_gap_time:1 server_time_usec:86401000000", "", true),
        ("requirepass_waived:no", "", true),
        ("requirepass_waived:yes", "password_waived", true),
        ("tls_certificate_expiry_time:-1", "", true),
        ("tls_certificate_expiry_time:8", "certificate_expired", true),
        ("tls_certificate_expiry_time:1209608", "certificate_expiring", true),
        ("tls_certificate_expiry_time:1209609", "", true),
        ("group1:state=serving group2:state=silent,slots=0-9", "group_down", true),
        ("group1:state=serving group2:state=silent", "empty_group_down", true),
    ] {
        let found = found(fields);
        let names: Vec<_> = found.iter().map(|condition| condition.kind.as_str()).collect();
        assert_eq!(names.join(" "), kinds, "{fields}");
        assert_eq!(!found.iter().any(Condition::blocks_readiness), is_ready, "{fields}");
    }
}

#[test]
fn databases_and_scripts_warn_near_their_limits() {
    let database = |bytes: u64, quota: u64, evictable: u64| {
        format!("memory_db5:keys=1,bytes={bytes},quota={quota},evictable_keys={evictable}")
    };
    let scripts =
        |bytes: u64, max: u64| format!("used_memory_scripts:{bytes} maxmemory_scripts:{max}");
    for (fields, limits, kinds) in [
        (database(900, 1000, 0), "", ""),
        (database(901, 1000, 0), "", "database_full"),
        (database(999, 1000, 1), "", ""),
        (database(999, 0, 0), "maxmemory:100", ""),
        (database(0, 800, 0), "maxmemory:1000", ""),
        (database(0, 900, 0), "maxmemory:1000", "quotas_too_large"),
        (database(0, 900, 0), "maxmemory:9 maxdisk:2000", ""),
        (database(0, 900, 0), "maxmemory:0", ""),
        (scripts(250, 0), "maxmemory:1000", ""),
        (scripts(251, 0), "maxmemory:1000", "script_memory_high"),
        (scripts(400, 500), "maxmemory:1000", ""),
        (scripts(401, 500), "maxmemory:1000", "script_memory_high"),
    ] {
        let found = found(&format!("{fields} {limits}"));
        let names: Vec<_> = found.iter().map(|condition| condition.kind.as_str()).collect();
        assert_eq!(names.join(" "), kinds, "{fields} {limits}");
    }
}

#[test]
fn the_warning_of_scripts_names_the_user_that_has_added_most() {
    let near = "used_memory_scripts:900 maxmemory_scripts:1000 maxmemory:0";
    let top = "maxmemory_scripts_top_user:cache maxmemory_scripts_top_user_bytes:800";
    assert!(found(&format!("{near} {top}"))[0].cause.contains("the user cache has added 800"));
    assert!(!found(near)[0].cause.contains("the user"));
}

#[test]
fn a_node_is_unready_only_while_a_peer_serves_better() {
    let (full, loading) = ("aof_last_write_status:err", "search_indexes_loading:1");
    for (own, peer, is_ready) in [
        (full, "alive=yes", false),
        (full, "alive=yes,disk_full=yes", true),
        (loading, "alive=yes,serves_queries=yes", false),
        (loading, "alive=yes,serves_queries=no", true),
        (loading, "alive=no,serves_queries=yes", true),
        (loading, "alive=yes,serves_queries=yes,disk_full=yes", true),
    ] {
        let found = found(&format!("{own} raft_node2:addr=h:2 raft_node3:addr=h:3,{peer}"));
        assert_eq!(!found.iter().any(Condition::blocks_readiness), is_ready, "{own}, {peer}");
    }
}

#[test]
fn deleting_keys_is_advised_only_if_it_makes_disk_space() {
    let full = "disks_refuse_data:yes disk_free_bytes:0 disk_headroom_bytes:0";
    for (fields, remedy) in [
        ("disk_data_max_bytes:90", "delete keys"),
        ("disk_data_max_bytes:10", "add disk space, or delete most data"),
        ("disk_data_max_bytes:0", "add disk space, but"),
        ("disk_data_max_bytes:90 aof_last_write_status:err", "add disk space, but"),
    ] {
        let found = found(&format!("{full} used_memory_dataset:100 {fields}"));
        assert_eq!(
            found.iter().filter(|condition| condition.remedy.starts_with(remedy)).count(),
            2,
            "{found:?}"
        );
    }
}

#[test]
fn a_leader_warns_of_a_delayed_takeover_of_frequent_elections_and_of_its_distance() {
    for (own, peer, kind) in [
        ("raft_recent_elections:9", "", None),
        ("raft_recent_elections:10", "", Some("frequent_elections")),
        ("", "takeover_penalty_ms=4000", Some("takeover_delayed")),
        ("node_id:3", "takeover_penalty_ms=4000", None),
        ("raft_role:follower", "takeover_penalty_ms=4000", None),
        ("raft_quorum_rtt_usec:90000", "quorum_rtt_usec=900", Some("distant_leader")),
        ("raft_quorum_rtt_usec:90000", "quorum_rtt_usec=900,voter=no", None),
        ("raft_quorum_rtt_usec:90000", "quorum_rtt_usec=60000", None),
        ("raft_quorum_rtt_usec:90000", "quorum_rtt_usec=0", None),
        ("raft_quorum_rtt_usec:9000", "quorum_rtt_usec=90", None),
    ] {
        let info = format!("raft_role:leader {own} raft_node2:addr=a,alive=yes,voter=yes,{peer}");
        let kinds: Vec<_> = found(&info).iter().map(|condition| condition.kind.as_str()).collect();
        assert_eq!(kinds, kind.as_slice(), "{info}");
    }
}

#[test]
fn a_full_process_is_not_told_to_raise_maxmemory() {
    for (resident, raises) in [(500, true), (950, false)] {
        let full = "maxmemory_reached:yes maxmemory_reached_here:yes total_system_memory:1000";
        let found = found(&format!("{full} used_memory_rss:{resident}"));
        assert_eq!(
            found.iter().any(|condition| condition.remedy.contains("raise maxmemory")),
            raises
        );
    }
}
