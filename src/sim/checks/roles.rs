//! The promises about standbys and maintenance. The voters depend on no standby, and the leadership
//! avoids a member in maintenance.

use nodesync_base::types::Database;

use super::fresh::{set, try_fresh};
use crate::faults::Fault;
use crate::features::Feature;
use crate::stage::{RECOVERY_MAX, Stage};
use crate::state::SimEvent;
use crate::state::node::Duty;

/// The floor passes a deletion within this many checkpoints.
const CHECKPOINTS_MAX: u32 = 30;

/// In calm, the highest node goes into maintenance, becomes a standby, and returns.
pub(super) fn serve_in_other_roles(stage: &mut impl Stage) {
    let highest = stage.nodes().len() - 1;
    if highest == 0 || !stage.plan().changes_roles() {
        return;
    }
    stage.wait("all nodes follow the highest again", RECOVERY_MAX, |view| {
        view.all_serve_under_the_highest() && view.requested.are_settled(view.scheduler.now())
    });
    if stage.plan().has(Feature::Maintenance) {
        assign(stage, highest, Duty::Maintenance);
        write_at(stage, highest, "a member in maintenance serves");
        stage.pass(2 * stage.plan().settings.takeover_delay);
    }
    if stage.plan().has(Feature::Standbys) {
        assign(stage, highest, Duty::Standby);
        write_at(stage, highest, "a standby serves");
        assign(stage, highest, Duty::FullStandby);
        stage.pass(stage.plan().settings.election_timeout);
        write_at(stage, highest - 1, "a full standby stops no write");
        stage.node(highest).kill();
        pass_a_deletion(stage, highest - 1);
        stage.schedule(stage.now(), SimEvent::Start(highest));
    }
    assign(stage, highest, Duty::Voter);
    stage.wait("the highest node returns", RECOVERY_MAX, |view| view.all_serve_under_the_highest());
}

fn assign(stage: &mut impl Stage, node: usize, duty: Duty) {
    stage.machines()[node].duty = duty;
    stage.node(node).announce_memory_max();
    stage.wait("the highest voter on duty leads", RECOVERY_MAX, |view| view.all_do_their_duty());
}

/// A new client of this node writes, in the eventual mode if the run has it.
fn write_at(stage: &mut impl Stage, node: usize, promise: &'static str) {
    // A cluster that follows a source takes no client's write.
    if stage.has_failed() || stage.view().source.is_some() {
        return;
    }
    let client = stage.clients().add_client(node);
    let write = (format!("own{client}").into_bytes(), set(format!("role-{client}")));
    let fresh = vec![(client, vec![write], stage.plan().eventual_share > 0)];
    let left = try_fresh(stage, fresh, |_, _| false);
    if !left.is_empty() {
        stage.fail(promise, format!("{left:?}"));
    }
}

/// The floor at this leader passes a new deletion.
fn pass_a_deletion(stage: &mut impl Stage, leader: usize) {
    // Versions that are ahead of the clocks keep their tombstones in any case.
    let may_be_ahead = stage.plan().faults.contains(&Fault::ClocksAhead);
    let Some(process) = &stage.nodes()[leader].process else { return };
    if stage.has_failed() || stage.view().source.is_some() || may_be_ahead {
        return;
    }
    let store = process.writer.store();
    let client = stage.new_client(leader);
    stage.call(client, "DEL passed").ok();
    let deleted = store.version(b"passed");
    for _ in 0..CHECKPOINTS_MAX {
        if stage.has_failed() || store.published.floor_of(Database::of(b"passed")) >= deleted {
            return;
        }
        // An idle log gets no checkpoint.
        stage.call(client, "SET busy 1").ok();
        stage.pass(stage.plan().settings.checkpoint_interval);
    }
    stage.fail("tombstones go while a standby is dead", stage.view().describe());
}
