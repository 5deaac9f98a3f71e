//! The scripts of the scenarios of one group. Each takes the place of a run's trouble, so calm and
//! judgement follow it.

mod elections;
mod follower_commits;
mod indexes;
mod means;
mod members;
mod minority;
mod requests;
mod revocations;
mod slowness;
mod storage;
mod switchover;
mod working_memory;

use self::elections::{
    campaign_with_foreign_log, campaign_with_stale_log, split_the_vote, vote_from_older_copy,
};
use self::follower_commits::strike_after_announcements;
use self::indexes::{index_cold_documents, outrun_an_index};
use self::means::await_level;
use self::members::{
    add_two_members_at_once, demote_with_undrained_write, fence_with_undrained_write,
    remove_and_add_at_once, upgrade_one_node_late,
};
use self::minority::{
    lead_with_a_backlog, outgrow_a_transfer, return_with_limits, serve_beside_each_trouble,
};
use self::requests::{
    delegate_to_dying_leader, fill_a_process, increment_undrained_write, invent_errors,
    leave_during_pop, let_script_time_out, read_at_lagging_follower, stamp_first_part_only,
    swap_many_keys, work_beside_a_replay,
};
use self::revocations::revoke_beside_lagging_nodes;
use self::slowness::{fail_over_slowly, lose_the_lead_repeatedly, pause_again_and_again};
use self::storage::{
    cut_power_twice, damage_the_log, race_with_cold_values, refuse_overwrites,
    snapshot_during_transfer,
};
use self::switchover::switch_there_and_back;
use self::working_memory::run_short_of_working_memory;
use crate::checks::ending::live;
use crate::checks::minority::Shortage;
use crate::options::Options;
use crate::report::Report;
use crate::scenario::Scenario;
use crate::stage::Stage;

/// The whole run of a scenario. A broken promise is in the journal afterwards.
pub fn play(stage: &mut impl Stage, scenario: Scenario, options: &Options) -> Report {
    await_level(stage, stage.plan().initial_level());
    match scenario {
        Scenario::LaggingReads => read_at_lagging_follower(stage),
        Scenario::Revocations => revoke_beside_lagging_nodes(stage),
        Scenario::ReplayingFollower => work_beside_a_replay(stage),
        Scenario::FullProcess => fill_a_process(stage),
        Scenario::MinorityMemory => {
            serve_beside_each_trouble(stage, &[Shortage::Memory, Shortage::CacheMemory]);
        }
        Scenario::MinorityDisk => serve_beside_each_trouble(stage, &[Shortage::DiskSpace]),
        Scenario::SpaceOfTransfer => outgrow_a_transfer(stage),
        Scenario::LeaderWithBacklog => lead_with_a_backlog(stage),
        Scenario::ReturningLimits => return_with_limits(stage),
        Scenario::LongSwap => swap_many_keys(stage),
        Scenario::MemoryQueue => run_short_of_working_memory(stage),
        Scenario::SlowIndex => outrun_an_index(stage),
        Scenario::ColdIndex => index_cold_documents(stage),
        Scenario::StaleCandidate => campaign_with_stale_log(stage),
        Scenario::OlderCopy => vote_from_older_copy(stage),
        Scenario::ForeignDirectory => campaign_with_foreign_log(stage),
        Scenario::LateUpgrade => upgrade_one_node_late(stage),
        Scenario::PartlyStamped => stamp_first_part_only(stage),
        Scenario::DelegationFailover => delegate_to_dying_leader(stage),
        Scenario::AbandonedPop => leave_during_pop(stage),
        Scenario::PowerCuts => cut_power_twice(stage),
        Scenario::CopyOnWrite => refuse_overwrites(stage),
        Scenario::ScriptTimeOut => let_script_time_out(stage),
        Scenario::InventedErrors => invent_errors(stage),
        Scenario::UndrainedWrite => increment_undrained_write(stage),
        Scenario::RivalChanges => add_two_members_at_once(stage),
        Scenario::RivalRemoval => remove_and_add_at_once(stage),
        Scenario::UndrainedDemotion => demote_with_undrained_write(stage),
        Scenario::Fence => fence_with_undrained_write(stage),
        Scenario::Switchover => switch_there_and_back(stage),
        Scenario::SlowTransfer => snapshot_during_transfer(stage),
        Scenario::LogDamage => damage_the_log(stage),
        Scenario::ColdRaces => race_with_cold_values(stage),
        Scenario::SplitVote => split_the_vote(stage),
        Scenario::Announcements => strike_after_announcements(stage),
        Scenario::SlowFailovers => fail_over_slowly(stage),
        Scenario::Pauses => pause_again_and_again(stage),
        Scenario::SickLeader => lose_the_lead_repeatedly(stage),
        _ => unreachable!("{scenario:?} has several groups"),
    }
    live(stage, options)
}
