//! Faults strike, go on and end, until the calm heals all of them.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_raft::testing::Shortage;

use super::directories::{place_foreign, roll_back};
use crate::faults::{Fault, FaultStep, Slowness};
use crate::features::Feature;
use crate::name_of;
use crate::stage::Stage;
use crate::state::clock::SKEW_MICROS;
use crate::state::{Death, SimEvent};

/// Carries out the fault with this number, at a random node.
pub fn strike(stage: &mut impl Stage, number: u64, fault: Fault) {
    let size = stage.nodes().len() as u64;
    let node = stage.below(size) as usize;
    let other = (node + 1 + stage.below(size.max(2) - 1) as usize) % stage.nodes().len();
    let what = || format!("FAULT {number}: {} (other: #{other})", name_of(fault));
    stage.note(node, [20, fault as u64, other as u64], what);
    match fault {
        Fault::Partition => partition(stage),
        Fault::OneWay => block_for_a_while(stage, &[(node, other)]),
        Fault::IsolateLeader => isolate_leader(stage),
        Fault::Flap => flap(stage, node, other),
        Fault::BreakLink => stage.links(node).break_link(other),
        Fault::Crash => stage.node(node).crash(Death::PowerCut),
        Fault::Kill => stage.node(node).crash(Death::Killed),
        // These strike at their own moments: `after_vote`, `after_leading`.
        Fault::CrashVoters | Fault::CrashLeaders => {}
        Fault::CrashAll => {
            (0..stage.nodes().len()).for_each(|node| stage.node(node).crash(Death::PowerCut));
        }
        Fault::StopLeader => {
            let leader = stage.view().leader().unwrap_or(node);
            stage.node(leader).stop()
        }
        Fault::Pause => pause(stage, node),
        Fault::SlowDisk => stage.machines()[node].disk_slow_until = stage.soon(1_000),
        Fault::StallDisk => stage.machines()[node].disk_stalled_until = stage.soon(3_000),
        Fault::Wipe => lose_directory(stage, node),
        Fault::RollBack => roll_back(stage, node),
        Fault::Foreign => place_foreign(stage, node),
        Fault::DiskFull => fill_disk(stage, node),
        Fault::ClockJump => jump_clock(stage, node),
        Fault::ClocksAhead => advance_clocks(stage),
        Fault::SyncFails => stage.nodes()[node].disk.files.fail_next_sync(),
        Fault::WriteFails => stage.nodes()[node].disk.files.fail_next_write(),
        Fault::Rot => rot(stage, node),
        Fault::LoseClient => lose_client(stage),
    }
}

/// Blocks links for some time.
fn block_for_a_while(stage: &mut impl Stage, links: &[(usize, usize)]) {
    let end = stage.soon(4_000);
    for &(from, to) in links.iter().filter(|(from, to)| from != to) {
        stage.links(from).block(to);
        stage.schedule(end, SimEvent::FaultStep(FaultStep::Unblock(from, to)));
    }
}

fn partition(stage: &mut impl Stage) {
    let size = stage.nodes().len();
    // Each bit puts one node on one of two sides.
    let side = stage.below(1 << size);
    let apart = |from: usize, to: usize| (side >> from & 1) != (side >> to & 1);
    let pairs = (0..size).flat_map(|from| (0..size).map(move |to| (from, to)));
    let links: Vec<_> = pairs.filter(|&(from, to)| apart(from, to)).collect();
    block_for_a_while(stage, &links);
}

fn isolate_leader(stage: &mut impl Stage) {
    let Some(leader) = stage.view().leader() else { return };
    let (deaf, mute) = [(true, true), (true, false), (false, true)][stage.below(3) as usize];
    let mut links = Vec::new();
    for peer in (0..stage.nodes().len()).filter(|&peer| peer != leader) {
        links.extend(deaf.then_some((peer, leader)));
        links.extend(mute.then_some((leader, peer)));
    }
    block_for_a_while(stage, &links);
}

fn flap(stage: &mut impl Stage, from: usize, to: usize) {
    if from == to {
        return;
    }
    let mut at = stage.now();
    for _ in 0..=stage.below(10) {
        at += Duration::from_micros(stage.below(100_000));
        stage.schedule(at, SimEvent::FaultStep(FaultStep::Block(from, to)));
        at += Duration::from_micros(stage.below(100_000));
        stage.schedule(at, SimEvent::FaultStep(FaultStep::Unblock(from, to)));
    }
}

/// Power fails, and the directory is lost.
fn lose_directory(stage: &mut impl Stage, node: usize) {
    if stage.view().tolerance().may_lose_directory(node) {
        stage.node(node).crash(Death::PowerCut);
        stage.node(node).wipe();
    }
}

fn rot(stage: &mut impl Stage, node: usize) {
    if stage.view().tolerance().may_lose_directory(node) {
        stage.threads(node).flip_bit();
    }
}

fn pause(stage: &mut impl Stage, node: usize) {
    if stage.nodes()[node].process.is_some() && !stage.nodes()[node].paused {
        stage.machines()[node].paused = true;
        let end = stage.soon(3_000);
        stage.schedule(end, SimEvent::FaultStep(FaultStep::Resume(node)));
    }
}

/// The disk has space for a little more, or for nothing.
fn fill_disk(stage: &mut impl Stage, node: usize) {
    let end = stage.soon(3_000);
    stage.schedule(end, SimEvent::FaultStep(FaultStep::FreeDisk(node)));
    let space = stage.below(2 * stage.plan().segment_bytes);
    // Half of the disks overwrite in place.
    let shortage = Shortage::ALL.get(stage.below(2 * Shortage::ALL.len() as u64) as usize).copied();
    // The other program may go on, and take the space that the node frees.
    let keeps_filling = shortage.is_some() && stage.chance(2, 3);
    let files = &stage.nodes()[node].disk.files;
    files.set_shortage(shortage);
    files.set_capacity(Some(if keeps_filling { 0 } else { files.used_bytes() + space }));
}

fn jump_clock(stage: &mut impl Stage, node: usize) {
    const JUMP_MICROS: i64 = 3_000_000;
    stage.threads(node).set_clock(JUMP_MICROS);
    let end = stage.soon(3_000);
    stage.schedule(end, SimEvent::FaultStep(FaultStep::Clock(node)));
}

/// All clocks are ahead together, so the nodes confirm each other's time.
fn advance_clocks(stage: &mut impl Stage) {
    const AHEAD_S: [i64; 4] = [10, 20, 3_600, 8 * 3_600];
    let ahead = AHEAD_S[stage.below(AHEAD_S.len() as u64) as usize] * 1_000_000;
    for node in 0..stage.nodes().len() {
        stage.threads(node).set_clock(SKEW_MICROS);
        stage.machines()[node].clock.jump(ahead);
    }
    let end = stage.soon(3_000);
    stage.schedule(end, SimEvent::FaultStep(FaultStep::AllClocks));
}

/// A fault goes on, or ends.
pub fn fault_step(stage: &mut impl Stage, step: FaultStep) {
    match step {
        // The calm has freed all links, and spares all nodes.
        FaultStep::Unblock(..) | FaultStep::Block(..) | FaultStep::Crash(_) if stage.is_calm() => {}
        FaultStep::Crash(node) if stage.nodes()[node].process.is_some() => {
            stage.node(node).crash(Death::PowerCut);
        }
        FaultStep::Crash(_) => {}
        FaultStep::Unblock(from, to) => stage.links(from).unblock(to),
        FaultStep::Block(from, to) => stage.links(from).block(to),
        FaultStep::Resume(node) if stage.nodes()[node].paused => stage.threads(node).resume(),
        FaultStep::Resume(_) => {}
        FaultStep::SlowDown if stage.is_calm() => {}
        FaultStep::SlowDown => {
            let slowness = Slowness::draw(stage.rng());
            stage.nemesis().set_slowness(slowness);
            stage.coverage().exercise(Feature::Slowness);
        }
        FaultStep::Clock(node) => stage.threads(node).set_clock(SKEW_MICROS),
        FaultStep::AllClocks => {
            (0..stage.nodes().len()).for_each(|node| stage.threads(node).set_clock(SKEW_MICROS));
        }
        // It has freed all disks too, and its checks fill them again.
        FaultStep::FreeDisk(_) if stage.is_calm() => {}
        FaultStep::FreeDisk(node) => stage.nodes()[node].disk.files.set_capacity(None),
    }
}

/// Heals everything: links, disks, clocks; and starts all nodes.
pub fn calm_down(stage: &mut impl Stage) {
    stage.nemesis().calm_down();
    stage.note(0, [40, 0, 0], || "---- calm ----".to_owned());
    // Slow seeds become fast enough for the time-outs of the calm.
    stage.nemesis().set_slowness(Slowness::NONE);
    let plan = stage.plan_mut();
    plan.travel.delay_min_micros = plan.travel.delay_min_micros.min(500);
    plan.travel.delay_spread_micros = plan.travel.delay_spread_micros.min(500);
    plan.sync_micros = plan.sync_micros.min(2_000);
    for node in 0..stage.nodes().len() {
        stage.machines()[node].disk_slow_until = Now(0);
        stage.machines()[node].disk_stalled_until = Now(0);
        if stage.nodes()[node].paused {
            stage.threads(node).resume();
        }
        stage.nodes()[node].disk.files.heal();
        let unbounded = stage.nodes()[node].tier.unbounded();
        stage.node(node).set_tier_settings(unbounded);
        stage.threads(node).set_clock(SKEW_MICROS);
        stage.schedule(stage.now(), SimEvent::Start(node));
        for peer in 0..stage.nodes().len() {
            stage.links(node).unblock_all(peer);
        }
    }
}

/// A random client loses its connection.
fn lose_client(stage: &mut impl Stage) {
    let client = stage.below(stage.view().load.clients.len() as u64) as usize;
    stage.hang_up(client);
}
