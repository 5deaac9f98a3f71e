//! The scripts of the scenarios of three groups. No fault strikes and no client works unless the
//! script says so, but the seed still draws all delays, and all invariants are checked.
//!
//! | file | content |
//! |---|---|
//! | `stage` | the groups A, B and C, and the means of the scripts |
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
mod memory_waits;
mod moves;
mod pipelines;
mod removals;
mod restores;
mod search;
mod setting_edits;
mod slow_reads;
mod slowness;
mod stage;
mod tenants;
mod waits;

use super::federation::Federation;
use crate::report::Report;
use crate::scenario::Scenario;

impl Federation {
    /// The whole run of a scenario. A broken promise is in the `failure` of a world afterwards.
    pub fn play(&mut self, scenario: Scenario) -> Report {
        // These two cases lie in the founding of the cluster.
        if matches!(scenario, Scenario::LateAdmission | Scenario::MissedGroups) {
            self.run_script(scenario);
            self.set_stage();
        } else {
            self.set_stage();
            self.run_script(scenario);
        }
        self.calm_down();
        self.close_bank();
        self.agree();
        self.conclude()
    }

    fn run_script(&mut self, scenario: Scenario) {
        match scenario {
            Scenario::Move => self.move_in_doubt(),
            Scenario::WatchAcrossMove => self.watch_across_moves(),
            Scenario::Snapshots => self.take_snapshots_in_doubt(),
            Scenario::RestoredParticipant => self.restore_participant(),
            Scenario::RestoredDeciderAndCommit => self.restore_decider_after_one_finish(),
            Scenario::RestoredDeciderAndAbort => self.restore_decider_before_any_finish(),
            Scenario::RestoredDeciderAndLateFinish => self.restore_decider_before_late_finish(),
            Scenario::Expiry => self.expire_in_doubt(),
            Scenario::LogTimes => self.set_ttls_at_different_log_times(),
            Scenario::Maxmemory => self.reach_maxmemory_in_doubt(),
            Scenario::Eviction => self.evict_in_doubt(),
            Scenario::EventualWrite => self.write_eventually_in_doubt(),
            Scenario::Purge => self.purge_in_doubt(),
            Scenario::Flush => self.flush_in_doubt(),
            Scenario::KeptDecision => self.stay_in_doubt_for_an_hour(),
            Scenario::LostReply => self.lose_reply_of_commit(),
            Scenario::LostBundle => self.lose_reply_of_bundle(),
            Scenario::BackupInDoubt => self.back_up_in_doubt(),
            Scenario::Changes => self.follow_changes_in_doubt(),
            Scenario::FeatureLevels => self.upgrade_one_group(),
            Scenario::OlderCommands => self.call_older_group(),
            Scenario::SearchAfterUpgrade => self.search_after_upgrade(),
            Scenario::SearchAmidRenames => self.search_amid_renames(),
            Scenario::Cutoffs => self.cut_off_with_skewed_clocks(),
            Scenario::Lexicon => self.share_the_lexicon(),
            Scenario::Tenants => self.keep_tenants_apart(),
            Scenario::AclFiles => self.start_with_acl_files(),
            Scenario::PolicyEdits => self.edit_policies(),
            Scenario::KeyEdits => self.edit_keys(),
            Scenario::PasswordEdits => self.edit_passwords(),
            Scenario::Deaths => self.kill_at_each_step(),
            Scenario::DeciderDown => self.take_quorum_of_decider(),
            Scenario::HotKey => self.compete_for_hot_key(),
            Scenario::JoinedWrites => self.join_writes(),
            Scenario::RemovedDecider => self.remove_decider(),
            Scenario::RestoredBeforeRemoval => self.restore_from_before_removal(),
            Scenario::WaitOrder => self.wait_in_order(),
            Scenario::WaitFailures => self.wait_through_failures(),
            Scenario::WaitStuck => self.wait_beside_stuck_lock(),
            Scenario::IdleClaims => self.claim_idle_entries(),
            Scenario::SyncedWrites => self.await_syncs(),
            Scenario::Publication => self.publish_past_dead_leader(),
            Scenario::PipelinedMessages => self.publish_between_writes(),
            Scenario::MixedMessages => self.mix_messages(),
            Scenario::PipelinedEventual => self.spare_eventual_commands(),
            Scenario::SlowMember => self.move_beside_slow_member(),
            Scenario::SlowDestination => self.move_to_slow_destination(),
            Scenario::RetryAfterMove => self.retry_after_move(),
            Scenario::ReadAfterMove => self.read_after_move(),
            Scenario::FeedAcrossMove => self.read_feed_across_moves(),
            Scenario::SkewedRestores => self.restore_with_skewed_clocks(),
            Scenario::RestoredAfterMoves => self.restore_after_moves(),
            Scenario::RestoredOwnLocks => self.restore_own_locks(),
            Scenario::RestoredWithoutLevel => self.transact_while_restored(),
            Scenario::LateAdmission => self.refuse_admission_late(),
            Scenario::MissedGroups => self.read_feed_at_lagging_node(),
            Scenario::ColdReplies => self.read_cold_values_of_other_group(),
            Scenario::SlowGroups => self.work_across_slow_groups(),
            Scenario::SlowReads => self.read_slowly_through_other_group(),
            Scenario::MemoryWaits => self.wait_for_working_memory(),
            _ => unreachable!("{scenario:?} has one group"),
        }
    }
}
