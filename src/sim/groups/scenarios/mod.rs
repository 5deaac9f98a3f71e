//! The scripts of the scenarios of three groups. No fault strikes and no client works unless the
//! script says so, but the seed still draws all delays, and all invariants are checked.
//!
//! | file | content |
//! |---|---|
//! | `means` | the groups A, B and C, and the means of the scripts |
//! | `keys` | what happens to keys while their transaction is in doubt |
//! | `failures` | deaths, outages, lost replies and restores |
//! | `joined_writes` | MSETs of different keys that share a transaction |
//! | `acl_files` | nodes that start with differing ACL files |
//! | `setting_edits` | nodes that start with differing eviction policies, keys and passwords |
//! | `cutoffs` | older and newer documents at groups whose clocks differ |
//! | `lexicon` | synonyms, dictionaries and FT.ADD at groups that lag |
//! | `moves` | slots that move although nodes or readers are slow |
//! | `pipelines` | messages and eventual commands between writes |
//! | `removals` | groups that leave |
//! | `restores` | groups and clusters that go back in time |
//! | `admissions` | nodes that miss the entry of a group |
//! | `cold_replies` | cold values for the clients of another group |
//! | `memory_waits` | requests that wait for working memory |
//! | `search` | queries during an upgrade, and amid transactions |
//! | `slowness` | groups with slow disks and long links |
//! | `tenants` | the rights of users at groups that lag |
//! | `waits` | clients that wait for elements |
//! | `costs` | a test that counts the commits of pipelines |

mod acl_files;
mod admissions;
mod cold_replies;
#[cfg(test)]
mod costs;
mod cutoffs;
mod failures;
mod joined_writes;
mod keys;
mod lexicon;
mod means;
mod memory_waits;
mod moves;
mod pipelines;
mod removals;
mod restores;
mod search;
mod setting_edits;
mod slow_reads;
mod slowness;
mod tenants;
mod waits;

use self::means::set_stage;
use super::calm::{agree, close_bank, heal_all};
use super::run::conclude;
use super::stage::ClusterStage;
use crate::report::Report;
use crate::scenario::Scenario;

/// The whole run of a scenario. A broken promise is in the `failure` of a world afterwards.
pub fn play(stage: &mut ClusterStage, scenario: Scenario) -> Report {
    // These two cases lie in the founding of the cluster.
    if matches!(scenario, Scenario::LateAdmission | Scenario::MissedGroups) {
        run_script(stage, scenario);
        set_stage(stage);
    } else {
        set_stage(stage);
        run_script(stage, scenario);
    }
    heal_all(stage);
    close_bank(stage);
    agree(stage);
    conclude(stage)
}

fn run_script(stage: &mut ClusterStage, scenario: Scenario) {
    match scenario {
        Scenario::Move => keys::move_in_doubt(stage),
        Scenario::WatchAcrossMove => keys::watch_across_moves(stage),
        Scenario::Snapshots => failures::take_snapshots_in_doubt(stage),
        Scenario::RestoredParticipant => failures::restore_participant(stage),
        Scenario::RestoredDeciderAndCommit => failures::restore_decider_after_one_finish(stage),
        Scenario::RestoredDeciderAndAbort => failures::restore_decider_before_any_finish(stage),
        Scenario::RestoredDeciderAndLateFinish => {
            failures::restore_decider_before_late_finish(stage)
        }
        Scenario::Expiry => keys::expire_in_doubt(stage),
        Scenario::LogTimes => keys::set_ttls_at_different_log_times(stage),
        Scenario::Maxmemory => keys::reach_maxmemory_in_doubt(stage),
        Scenario::Eviction => keys::evict_in_doubt(stage),
        Scenario::EventualWrite => keys::write_eventually_in_doubt(stage),
        Scenario::Purge => keys::purge_in_doubt(stage),
        Scenario::Flush => keys::flush_in_doubt(stage),
        Scenario::KeptDecision => failures::stay_in_doubt_for_an_hour(stage),
        Scenario::LostReply => failures::lose_reply_of_commit(stage),
        Scenario::LostBundle => pipelines::lose_reply_of_bundle(stage),
        Scenario::BackupInDoubt => restores::back_up_in_doubt(stage),
        Scenario::Changes => keys::follow_changes_in_doubt(stage),
        Scenario::FeatureLevels => keys::upgrade_one_group(stage),
        Scenario::OlderCommands => keys::call_older_group(stage),
        Scenario::SearchAfterUpgrade => search::search_after_upgrade(stage),
        Scenario::SearchAmidRenames => search::search_amid_renames(stage),
        Scenario::Cutoffs => cutoffs::cut_off_with_skewed_clocks(stage),
        Scenario::Lexicon => lexicon::share_the_lexicon(stage),
        Scenario::Tenants => tenants::keep_tenants_apart(stage),
        Scenario::AclFiles => acl_files::start_with_acl_files(stage),
        Scenario::PolicyEdits => setting_edits::edit_policies(stage),
        Scenario::KeyEdits => setting_edits::edit_keys(stage),
        Scenario::PasswordEdits => setting_edits::edit_passwords(stage),
        Scenario::Deaths => failures::kill_at_each_step(stage),
        Scenario::DeciderDown => failures::take_quorum_of_decider(stage),
        Scenario::HotKey => keys::compete_for_hot_key(stage),
        Scenario::JoinedWrites => joined_writes::join_writes(stage),
        Scenario::RemovedDecider => removals::remove_decider(stage),
        Scenario::RestoredBeforeRemoval => removals::restore_from_before_removal(stage),
        Scenario::WaitOrder => waits::wait_in_order(stage),
        Scenario::WaitFailures => waits::wait_through_failures(stage),
        Scenario::WaitStuck => waits::wait_beside_stuck_lock(stage),
        Scenario::IdleClaims => waits::claim_idle_entries(stage),
        Scenario::EmptyPolls => waits::poll_in_vain(stage),
        Scenario::SyncedWrites => failures::await_syncs(stage),
        Scenario::AppliedWrites => failures::await_readable_writes(stage),
        Scenario::Publication => failures::publish_past_dead_leader(stage),
        Scenario::PipelinedMessages => pipelines::publish_between_writes(stage),
        Scenario::MixedMessages => pipelines::mix_messages(stage),
        Scenario::PipelinedEventual => pipelines::spare_eventual_commands(stage),
        Scenario::SlowMember => moves::move_beside_slow_member(stage),
        Scenario::SlowDestination => moves::move_to_slow_destination(stage),
        Scenario::RetryAfterMove => moves::retry_after_move(stage),
        Scenario::ReadAfterMove => moves::read_after_move(stage),
        Scenario::FeedAcrossMove => moves::read_feed_across_moves(stage),
        Scenario::SkewedRestores => restores::restore_with_skewed_clocks(stage),
        Scenario::RestoredAfterMoves => restores::restore_after_moves(stage),
        Scenario::RestoredOwnLocks => restores::restore_own_locks(stage),
        Scenario::RestoredWithoutLevel => restores::transact_while_restored(stage),
        Scenario::LateAdmission => admissions::refuse_admission_late(stage),
        Scenario::MissedGroups => admissions::read_feed_at_lagging_node(stage),
        Scenario::ColdReplies => cold_replies::read_cold_values_of_other_group(stage),
        Scenario::SlowGroups => slowness::work_across_slow_groups(stage),
        Scenario::SlowReads => slow_reads::read_slowly_through_other_group(stage),
        Scenario::MemoryWaits => memory_waits::wait_for_working_memory(stage),
        _ => unreachable!("{scenario:?} has one group"),
    }
}
