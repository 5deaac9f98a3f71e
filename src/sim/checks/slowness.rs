//! The promises under lasting slowness: the group keeps committing, and holds few elections, even
//! if nodes fail meanwhile.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::Term;

use crate::faults::Slowness;
use crate::features::Feature;
use crate::nemesis::strikes::calm_down;
use crate::resp::parse;
use crate::stage::{SERVICE_MAX, Stage};

/// The time for which the fault lasts, unless a failover takes longer.
const DURATION: Duration = Duration::from_secs(15);

/// The time in which nodes measure a new round trip. They measure no sync before the first write.
const MEASURING: Duration = Duration::from_secs(2);

/// The time between two looks at the client and at the fault.
const STEP: Duration = Duration::from_millis(50);

/// The most new terms: two failovers, the takeover between them, and a split vote. A lower node may
/// win each failover, with a longer log or a shorter timeout, and then hands over.
const TERMS_MAX: Term = 6;

/// A fault beside the slowness.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GrayFault {
    /// The leader dies.
    Death,
    /// The leader's disk stalls once.
    Stall,
    /// A minority is down, and one of the other followers keeps pausing.
    NeededFollowerPauses,
    /// All nodes keep pausing together, as on a busy host.
    AllPause,
    /// The highest node dies soon after each start.
    CrashLoop,
    /// The highest node keeps freezing.
    Freezes,
}

impl GrayFault {
    const ALL: [GrayFault; 6] = {
        use GrayFault::*;
        [Death, Stall, NeededFollowerPauses, AllPause, CrashLoop, Freezes]
    };
}

/// The group gets through a slowness and a fault that the seed draws.
pub(super) fn endure_drawn_slowness(stage: &mut impl Stage) {
    if stage.plan().has(Feature::Slowness) && stage.nodes().len() >= 3 {
        let slowness = Slowness::draw(stage.rng());
        let fault = GrayFault::ALL[stage.below(GrayFault::ALL.len() as u64) as usize];
        endure(stage, slowness, fault);
    }
}

/// A client of a sound node writes during the fault. Returns the errors that it gets, and the
/// number of new terms.
pub fn endure(stage: &mut impl Stage, slowness: Slowness, fault: GrayFault) -> (Vec<String>, Term) {
    stage.wait_for_idle_logs();
    stage.wait("all nodes agree", SERVICE_MAX, |view| view.all_agree());
    let highest = stage.nodes().len() - 1;
    stage.note(highest, [41, fault as u64, 0], || format!("SLOW: {slowness:?}, {fault:?}"));
    stage.nemesis().set_slowness(slowness);
    stage.pass(MEASURING);
    let client =
        stage.new_client(if fault == GrayFault::NeededFollowerPauses { highest } else { 0 });
    let gap_max =
        8 * (stage.plan().settings.election_timeout + slowness.round_trip) + 12 * slowness.sync;
    let first_term = latest_term(stage);
    let began = stage.now();
    let mut errors = Vec::new();
    let mut commits = stage.oracle().commits();
    let mut committed_at = began;
    stage.send_line(client, "DEL slow");
    while !stage.has_failed() && stage.now() <= began + DURATION.max(gap_max + STEP) {
        drive_gray_fault(stage, fault, began);
        stage.pass(STEP);
        if let Some((reply, _)) = parse(&stage.view().load.clients[client].replies) {
            errors.extend(reply.err());
            stage.received(client).clear();
            stage.send_line(client, "DEL slow");
        }
        if stage.oracle().commits() > commits {
            commits = stage.oracle().commits();
            committed_at = stage.now();
        }
        if latest_term(stage) > first_term + TERMS_MAX {
            let how = format!("{slowness:?}, {fault:?}: over {TERMS_MAX} new terms");
            stage.fail("a slow group holds few elections", how);
        }
        if stage.now().since(committed_at) > gap_max {
            let how = format!("{slowness:?}, {fault:?}: no commit for {gap_max:?}");
            stage.fail("a slow group keeps committing", how + &stage.view().describe());
        }
    }
    let terms = latest_term(stage) - first_term;
    calm_down(stage);
    stage.wait_for_idle_logs();
    (errors, terms)
}

fn latest_term(stage: &impl Stage) -> Term {
    stage.nodes().iter().map(|node| node.disk.synced.hard.term).max().unwrap_or(0)
}

/// Brings the nodes into the state that the fault has at this moment.
fn drive_gray_fault(stage: &mut impl Stage, fault: GrayFault, began: Now) {
    let settings = &stage.plan().settings;
    let highest = stage.nodes().len() - 1;
    let timeout = settings.election_timeout;
    let age = stage.now().since(began);
    let is_in = |lasts: Duration, rests: Duration| {
        age.as_micros() % (lasts + rests).as_micros() < lasts.as_micros()
    };
    let is_pausing = is_in(timeout * 4 / 3, 8 * timeout);
    // The highest node is sound for long enough to take over, but only without a penalty.
    let is_sick = is_in(5 * timeout, settings.takeover_delay + settings.takeover_penalty / 2);
    match fault {
        GrayFault::Death => set_running(stage, highest, false),
        GrayFault::Stall => {
            let stall = 2 * settings.disk_timeout + 5 * stage.view().nemesis.slowness().sync;
            stage.machines()[highest].disk_stalled_until = began + stall;
        }
        GrayFault::NeededFollowerPauses => {
            (0..highest / 2).for_each(|node| set_running(stage, node, false));
            set_paused(stage, highest - 1, is_pausing);
        }
        GrayFault::AllPause => (0..=highest).for_each(|node| set_paused(stage, node, is_pausing)),
        GrayFault::CrashLoop => set_running(stage, highest, !is_sick),
        GrayFault::Freezes => set_paused(stage, highest, is_sick),
    }
}

fn set_running(stage: &mut impl Stage, node: usize, runs: bool) {
    if runs {
        stage.node(node).start();
    } else if stage.nodes()[node].life().is_some() {
        stage.node(node).kill();
    }
}

fn set_paused(stage: &mut impl Stage, node: usize, is_paused: bool) {
    if is_paused {
        stage.machines()[node].paused = true;
    } else if stage.nodes()[node].paused {
        stage.threads(node).resume();
    }
}
