//! Runs in which the cluster follows a source (REPLICAOF) instead of serving the usual clients.
//!
//! Beside the usual faults, the source loses connections, is down, changes its replication id, and
//! forgets its backlog. Clients of the cluster read, try to write, and name the source again. In
//! calm the cluster must catch up, end the link, and go on from the source's last state.

use super::ending::{await_archive, compare_states, recover_from_disk};
use super::roles::serve_in_other_roles;
use crate::linearizability::Seen;
use crate::nemesis::strikes::calm_down;
use crate::options::Options;
use crate::oracle::cold_values::{IS_HEALED, are_healed};
use crate::report::Report;
use crate::stage::{RECOVERY_MAX, SERVICE_MAX, Stage};
use crate::state::source::COUNTERS;
use crate::view::View;

/// The whole run. A broken promise is in the journal afterwards.
pub fn live_following(stage: &mut impl Stage, options: &Options) -> Report {
    let end = stage.now() + stage.plan().quiet + stage.plan().trouble;
    stage.run_for(end, options.steps.unwrap_or(u64::MAX));
    let steps = stage.view().scheduler.steps();
    calm_down(stage);
    stage.wait(IS_HEALED, RECOVERY_MAX, |view| are_healed(view.nodes));
    await_following(stage);
    serve_in_other_roles(stage);
    stage.silence_source();
    stage.wait("all nodes catch up with the source", RECOVERY_MAX, |view| {
        view.all_have_caught_up() && view.all_drained()
    });
    stage.wait("queries are answered", SERVICE_MAX, |view| view.are_queries_answered());
    end_following(stage);
    await_archive(stage);
    stage.wait("all nodes agree", SERVICE_MAX, |view| {
        view.all_changes_are_told() && view.all_agree()
    });
    compare_states(stage);
    stage.check(stage.oracle().changes.check_sum(&stage.nodes()[0]));
    recover_from_disk(stage);
    Report { steps, ..stage.view().report() }
}

/// Waits until all nodes serve under the highest one, which follows the source.
fn await_following(stage: &mut impl Stage) {
    let follows = |view: &View<'_>| {
        view.all_serve_under_the_highest() && !view.workloads.source_clients.await_link()
    };
    // The source may write more during a snapshot's transfer than a low bound lets the leader
    // retain. The follower then needs one snapshot after the other, until the writes end.
    if stage.plan().settings.retained_log_max.is_some() && !stage.pass_until(RECOVERY_MAX, follows)
    {
        stage.silence_source();
    }
    stage.wait("the highest node leads, and follows the source", RECOVERY_MAX, follows);
}

/// After REPLICAOF NO ONE, another node at once counts on from the source's last value.
fn end_following(stage: &mut impl Stage) {
    // Calls that are under way end first.
    stage.pass(2 * stage.plan().request_timeout);
    stage
        .wait("all nodes catch up with the source", RECOVERY_MAX, |view| view.all_have_caught_up());
    let count = stage.view().source.map_or(0, |source| source.data[&COUNTERS[0]].0);
    let last = stage.nodes().len() - 1;
    let replies = [(last, "REPLICAOF NO ONE"), (0, "INCR count")].map(|(node, line)| {
        let client = stage.new_client(node);
        stage.call(client, line)
    });
    if replies != [Ok(Seen::Done), Ok(Seen::Integer(count.cast_signed() + 1))] {
        let how = format!("{replies:?} after {count}");
        stage.fail("the cluster goes on from the source's last state", how);
    }
}
