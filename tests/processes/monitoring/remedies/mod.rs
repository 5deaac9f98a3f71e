//! The walk through all conditions. Each case raises one with real processes, reads its remedy from
//! `nodesync status`, and follows it to the letter. The cluster must then be `healthy` without any
//! condition, and each member must have its data.
//!
//! A case is a function that takes the kind, and is named after the remedy that it follows. It
//! returns [`raised::Ended`], or `None` if it was skipped. A new kind does not compile without a
//! row in the table below. A new remedy of a known kind needs a further case in that row.

mod access;
mod archive;
mod clients;
mod credentials;
mod damage;
mod disks;
mod groups;
mod indexes;
mod leaders;
mod members;
mod memory;
mod moves;
mod raised;
mod redis;
mod scripts;
mod settings;

use nodesync::health::ConditionKind as Kind;

/// The remedy of the conditions that end by themselves.
const WAIT: &str = "wait before you stop another member";

/// The remedies of which only a person can follow a part, with the reasons. The cases of their
/// kinds raise them nonetheless, and do the rest.
const LEFT_TO_A_PERSON: [(Kind, &str, &str); 5] = [
    (Kind::DiskDamage, "check its disk", "a test has no hardware to examine or replace"),
    (Kind::TakeoverDelayed, "look for crashes", "a person judges the log; the case kills no more"),
    (Kind::FrequentElections, "the members' logs", "a person judges the logs; the case stops"),
    (Kind::SlotsRestoredEmpty, "import their keys", "only the operator knows another source"),
    (Kind::Fenced, "move the clients", "the clients are the operator's, and no cluster remains"),
];

/// Makes a test of each case, such as `remedies::NoMajority::start_the_majority`.
macro_rules! walk {
    ($($kind:ident: $($(#[$tier:meta])* $module:ident::$case:ident),+;)*) => {
        $(#[allow(non_snake_case, reason = "named after the kind")]
        mod $kind {
            $(#[test]
            $(#[$tier])*
            fn $case() {
                let _shared = crate::common::shared();
                if let Some(ended) = super::$module::$case(super::Kind::$kind) {
                    ended.assert_is(super::Kind::$kind);
                }
            })+
        })*

        /// Does not compile while a kind lacks its row.
        const _: fn(Kind) = |kind| match kind {
            $(Kind::$kind => {})*
        };
    };
}

walk! {
    NoMajority: members::start_the_majority, members::recover_from_a_lost_majority,
        members::recover_the_most_complete_directory,
        members::empty_the_directories_beside_the_recovered_node, members::start_all_new_members;
    GroupDown: groups::start_the_group, groups::start_the_other_groups,
        groups::stop_the_replaced_group, groups::go_back_to_the_replaced_group,
        groups::restore_the_lost_group;
    Unreachable: access::start_the_node, access::correct_the_login,
        access::correct_the_flags_of_tls, clients::log_in_as_an_administrator;
    MemoryFull: memory::delete_keys, memory::raise_maxmemory, memory::set_maxdisk,
        memory::set_an_eviction_policy, memory::raise_maxdisk, scripts::flush_the_scripts,
        #[ignore = "long: .ci/release"] memory::delete_keys_on_disk,
        #[ignore = "long: .ci/release"] memory::give_the_process_memory,
        #[ignore = "long: .ci/release"] memory::delete_keys_of_the_small_process;
    NoDiskSpace: disks::delete_keys_for_space, disks::add_space, disks::flush_most_data,
        disks::move_the_backups, disks::follow_the_remedies_of_the_members,
        disks::add_space_for_a_new_leader;
    IndexesTooLarge: indexes::raise_maxmemory_for_the_indexes,
        #[ignore = "long: .ci/release"] indexes::drop_an_index;
    IndexFailed: #[ignore = "long: .ci/release"] indexes::delete_the_document_that_ft_info_names;
    DamagedKeys: damage::delete_the_keys_that_the_log_names,
        damage::start_the_member_with_a_good_copy;
    TransactionsInDoubt: groups::give_the_decider_a_majority;
    CertificateExpired: credentials::replace_the_certificate;
    NoLeader: leaders::mend_the_disks_that_stall_the_election;
    MemberDown: members::start_the_member;
    PasswordMissing: credentials::restart_it_with_the_password,
        credentials::restart_the_others_without_the_password;
    WrongPeerSecret: credentials::give_it_the_secret_of_the_others,
        credentials::restart_it_without_the_secret_file;
    WrongCertificate: credentials::give_it_a_certificate_of_their_authority;
    ForeignNode: members::start_the_member_in_place_of_the_stranger,
        groups::restore_the_lost_group;
    EmptyGroupDown: groups::start_the_group, groups::stop_the_removed_group;
    Removed: groups::stop_the_removed_group;
    Joining: members::start_all_new_members, members::recover_the_most_complete_directory,
        members::wait_for_a_returning_member, members::mend_what_keeps_the_newcomer_out;
    CatchingUp: members::wait_for_a_returning_member, members::mend_the_slow_disks;
    CrashLoop: #[ignore = "long: .ci/release"] members::give_the_crashing_member_memory;
    StateDamaged: damage::start_the_members_that_mend_the_state;
    Lagging: members::mend_the_slow_disks;
    StandbyFull: memory::give_the_standby_the_limits_of_the_voters;
    IndexesLoading: members::wait_for_a_returning_member;
    DiskFull: disks::add_space;
    SnapshotFailed: disks::add_space;
    ClockSkew: members::synchronize_the_clocks;
    SourceDown: redis::mend_the_source, redis::stop_following;
    SourceCopying: redis::wait_for_the_copy;
    Fenced: redis::lift_the_fence;
    SlotsRestoredEmpty: groups::accept_the_empty_slots;
    ArchiveBehind: archive::mend_the_archive;
    ArchiveFailing: archive::mend_the_archive, moves::confirm_the_move,
        moves::give_the_copy_another_store, moves::give_the_old_directory_another_archive;
    MoveUnconfirmed: moves::confirm_the_move, moves::give_the_copy_another_store;
    ArchiveIncomplete: archive::wait_for_the_upload;
    ArchiveGap: #[ignore = "long: .ci/release"] archive::look_at_the_gap;
    MemoryWasFull: memory::raise_maxmemory_after_a_refusal,
        memory::raise_the_limit_that_the_error_named;
    MaxclientsReached: clients::kill_the_leaked_clients, clients::restart_with_a_higher_maxclients;
    UserMaxclientsReached: clients::kill_the_clients_of_the_user, clients::raise_the_users_limit;
    DatabaseFull: memory::delete_keys_of_the_database, memory::raise_the_quota,
        memory::give_the_database_a_policy;
    QuotasTooLarge: memory::lower_the_quotas, memory::raise_maxmemory_for_the_quotas;
    ScriptMemoryHigh: scripts::flush_the_scripts, scripts::raise_the_bound;
    ResidentMemoryHigh: #[ignore = "long: .ci/release"] memory::give_the_process_memory,
        #[ignore = "long: .ci/release"] memory::delete_keys_of_the_small_process;
    DiskReserveReached: disks::delete_keys_for_space, disks::add_space, disks::flush_most_data,
        disks::move_the_backups;
    DiskLow: disks::delete_keys_for_space, disks::move_the_backups;
    MaxdiskLow: memory::raise_maxdisk, #[ignore = "long: .ci/release"] memory::delete_keys_on_disk;
    BackupFailing: disks::mend_the_backup_directory,
        groups::start_the_group_that_the_backup_lacks;
    BackupsDropped: disks::move_the_backups, disks::keep_fewer_backups;
    RedisReplicaFailing: redis::remove_what_the_replica_cannot_hold,
        #[ignore = "long: .ci/release"] redis::detach_the_replica;
    RedisReplicaGone: redis::copy_to_the_kept_replica, redis::give_up_the_way_back;
    FlushUndoable: archive::undo_the_flush;
    DiskDamage: damage::start_the_member_with_a_good_copy;
    CertificateExpiring: credentials::replace_the_certificate;
    PasswordWaived: credentials::require_the_password_again;
    PasswordIgnored: redis::pass_the_password_by_its_flag, redis::remove_the_variable;
    SettingDiffers: settings::edit_the_file, settings::restart_to_apply_the_file,
        settings::restart_with_more_open_files, settings::edit_the_declared_users,
        settings::load_or_save_the_acl_file, settings::edit_the_feature_level,
        settings::edit_the_setting_standby, settings::demote_the_member,
        settings::list_the_other_members,
        settings::edit_the_policy, settings::set_the_policy_back, settings::set_the_quotas_back,
        settings::give_the_node_the_public_key, credentials::write_the_present_password,
        credentials::mend_the_secret_file, credentials::give_it_the_lost_password;
    SettingUnequal: settings::start_all_with_the_same_value,
        memory::start_all_with_the_same_limits;
    KeysHidden: settings::start_all_with_enough_databases;
    TwoVoters: members::add_a_third_voter, members::promote_the_standby;
    ConfigInvalid: settings::mend_what_config_check_names;
    DataNotLoaded: redis::import_the_file;
    DumpStale: redis::save_first, redis::move_the_dump_file_away;
    AofStale: redis::save_and_move_the_aof_away;
    SaveFailed: redis::repeat_the_save;
    IndexesBuilding: indexes::wait_for_the_build;
    TakeoverDelayed: leaders::let_the_member_stay_sound;
    FrequentElections: #[ignore = "long: .ci/release"] leaders::end_the_cause_of_the_elections;
    DistantLeader: leaders::make_the_distant_leader_a_standby;
    Maintenance: members::end_the_maintenance;
    LevelPending: members::wait_for_the_first_leader;
}
