//! The scripts of the scenarios of one group. Each takes the place of a run's trouble, so calm and
//! judgement follow it.

mod elections;
mod members;
mod requests;
mod slowness;
mod stage;
mod storage;

use crate::options::Options;
use crate::report::Report;
use crate::scenario::Scenario;
use crate::world::World;

impl World {
    /// The whole run of a scenario. A broken promise is in `failure` afterwards.
    pub fn play(&mut self, scenario: Scenario, options: &Options) -> Report {
        self.await_level(self.plan.initial_level());
        match scenario {
            Scenario::LaggingReads => self.read_at_lagging_follower(),
            Scenario::StaleCandidate => self.campaign_with_stale_log(),
            Scenario::OlderCopy => self.vote_from_older_copy(),
            Scenario::ForeignDirectory => self.campaign_with_foreign_log(),
            Scenario::LateUpgrade => self.upgrade_one_node_late(),
            Scenario::PartlyStamped => self.stamp_first_part_only(),
            Scenario::DelegationFailover => self.delegate_to_dying_leader(),
            Scenario::AbandonedPop => self.leave_during_pop(),
            Scenario::PowerCuts => self.cut_power_twice(),
            Scenario::ScriptTimeOut => self.let_script_time_out(),
            Scenario::UndrainedWrite => self.increment_undrained_write(),
            Scenario::RivalChanges => self.add_two_members_at_once(),
            Scenario::RivalRemoval => self.remove_and_add_at_once(),
            Scenario::UndrainedDemotion => self.demote_with_undrained_write(),
            Scenario::SlowTransfer => self.snapshot_during_transfer(),
            Scenario::LogDamage => self.damage_the_log(),
            Scenario::ColdRaces => self.race_with_cold_values(),
            Scenario::SplitVote => self.split_the_vote(),
            Scenario::SlowFailovers => self.fail_over_slowly(),
            Scenario::Pauses => self.pause_again_and_again(),
            Scenario::SickLeader => self.lose_the_lead_repeatedly(),
            _ => unreachable!("{scenario:?} has several groups"),
        }
        self.live(options)
    }
}
