//! Directories that an operator mixes up: an older copy of the right one, and one of another
//! cluster. The peers notice both by their greetings (`replica/members/greeting.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;

use nodesync_base::types::{Entry, Founding, Payload};
use nodesync_raft::replica::{HardState, Standing, WalRecord};

use crate::stage::Stage;
use crate::state::{Death, OwnDirectory, SimDisk};
use crate::words;

/// Power fails, and the directory comes back as an older copy. Only as one that every peer has
/// met a later state of: no other one can be noticed.
pub fn roll_back(stage: &mut impl Stage, node: usize) {
    let machine = &stage.nodes()[node];
    if machine.copies.is_empty()
        || machine.own.is_some()
        || !stage.view().tolerance().may_lose_directory(node)
    {
        return;
    }
    let count = machine.copies.len();
    let chosen = stage.below(count as u64) as usize;
    let machine = &stage.nodes()[node];
    let id = machine.id;
    let directory = machine.incarnation;
    let boot = machine.boot + 1;
    let greeting = machine.copies[chosen].greeting(id, directory, boot);
    let proves = |peer: &usize| {
        let met = stage.nodes()[*peer].disk.synced.hard.met.get(&machine.id);
        met.is_some_and(|met| met.contradicts(&greeting).is_some())
    };
    if !(0..stage.nodes().len()).filter(|peer| *peer != node).all(|peer| proves(&peer)) {
        return;
    }
    stage.node(node).crash(Death::PowerCut);
    let copy = stage.machines()[node].copies.remove(chosen);
    stage.note(node, [29, 0, 0], || {
        format!("IS ROLLED BACK to {} of {:?}", copy.synced, copy.boots)
    });
    let mut disk = SimDisk::of(Arc::new(copy.files));
    disk.synced = copy.synced;
    stage.node(node).replace_directory(disk, copy.boots, copy.has_log);
    stage.machines()[node].rolled_back = true;
    stage.machines()[node].rotten = copy.rotten;
    stage.coverage().rolled_back += 1;
}

/// Power fails, of one node or of all, and one node is started with the directory of another
/// cluster of the same name and members. That one is in a later term, and has a longer log.
pub fn place_foreign(stage: &mut impl Stage, node: usize) {
    let knows = |peer: usize| stage.nodes()[peer].disk.synced.hard.founding.is_some();
    let all_know = (0..stage.nodes().len()).all(knows);
    // A second one would leave no majority that agrees on the founding.
    let is_first =
        stage.nodes().iter().all(|node| node.own.is_none()) && stage.nodes()[node].is_sound();
    let has_changed = stage.view().tolerance().lists().iter().any(|list| list.epoch() > 0);
    if stage.nodes().len() < 3
        || has_changed
        || !all_know
        || !is_first
        || !stage.view().tolerance().may_lose_directory(node)
    {
        return;
    }
    let everywhere = stage.chance(1, 2);
    for other in (0..stage.nodes().len()).filter(|other| everywhere || *other == node) {
        stage.node(other).crash(Death::PowerCut);
    }
    let term = stage.nodes().iter().map(|node| node.disk.synced.hard.term).max().unwrap_or(0);
    let term = term + 1 + stage.below(3);
    let incarnation = stage.rng().bits() | 1;
    let founding = Founding { id: stage.rng().bits() | 1, at_ms: 0 };
    let standing = Standing::Voter { founders: BTreeMap::new() };
    let founding = Some(founding);
    let hard = HardState { term, standing, founding, ..HardState::default() };
    let entries = (1..=2 * stage.oracle().commits() + 3)
        .map(|index| WalRecord::Entry(Entry { index, term, payload: Payload::Noop }));
    let words = words::hard(&hard);
    let records: Vec<_> = [WalRecord::Hard(hard)].into_iter().chain(entries).collect();
    let Some(disk) = SimDisk::holding(incarnation, stage.plan().segment_bytes, &records) else {
        return;
    };
    stage.note(node, [30, term, 0], || format!("HAS A FOREIGN DIRECTORY: {words}"));
    let machine = &mut stage.machines()[node];
    let own = OwnDirectory {
        disk: std::mem::replace(&mut machine.disk, disk),
        incarnation: std::mem::replace(&mut machine.incarnation, incarnation),
        boots: std::mem::take(&mut machine.boots),
        has_log: std::mem::replace(&mut machine.has_log, true),
    };
    // It is not lost: what it holds still counts.
    machine.ghosts.push(own.disk.synced.clone());
    machine.own = Some(Box::new(own));
    stage.node(node).note_loss(true);
    stage.coverage().foreign += 1;
    stage.threads(node).start_again(1_000);
}
