//! Directories that an operator mixes up: an older copy of the right one, and one of another
//! cluster. And the greetings by which the peers notice (`replica/members/greeting.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;

use nodesync_base::types::{Entry, Founding, Payload};
use nodesync_raft::replica::greeting::Objection;
use nodesync_raft::replica::{HardState, Input, Standing, WalRecord};

use crate::state::{Death, DirectoryCopy, OwnDirectory, SimDisk};
use crate::words;
use crate::world::World;

/// A node keeps this many older copies of its directory.
const COPIES_MAX: usize = 2;

impl World {
    /// Two nodes greet each other over a new connection. True if neither turns the other away.
    pub fn greet(&mut self, dialer: usize, acceptor: usize) -> bool {
        // The acceptor proves itself first, so the dialer judges first.
        let turned_away = self.meet(dialer, acceptor);
        if let Some(objection) = turned_away {
            self.note(dialer, [27, acceptor as u64, 0], || {
                format!("turns #{acceptor} away: {objection}")
            });
        }
        // The dialer asks for the acceptor's verdict all the same: if both are older copies, each
        // must learn of it.
        let Some(objection) = self.meet(acceptor, dialer) else { return turned_away.is_none() };
        let peer = self.nodes[acceptor].id;
        self.note(dialer, [28, acceptor as u64, 0], || {
            format!("is turned away by #{acceptor}: {objection}")
        });
        match objection {
            Objection::RolledBack(_) => self.step(dialer, vec![Input::RolledBack(peer)]),
            Objection::Removed => self.step(dialer, vec![Input::Removed(peer)]),
            _ => {}
        }
        false
    }

    /// A node judges the greeting of another one, and takes it in.
    fn meet(&mut self, node: usize, peer: usize) -> Option<Objection> {
        let greeting = self.nodes[peer].process.as_ref()?.shell.replica().greeting();
        let peer = self.nodes[peer].id;
        let process = self.nodes[node].process.as_ref()?;
        let objection = process.shell.replica().objection(peer, &greeting);
        let objection = self.spoil_objection(objection);
        let counted = greeting.members.get(self.nodes[node].id).is_some();
        match objection {
            None => self.step(node, vec![Input::Greeted { peer, greeting }]),
            Some(Objection::Foreign { theirs: founding, .. }) => {
                let counts_on_us = counted;
                self.step(node, vec![Input::Foreign { peer, founding, counts_on_us }]);
            }
            Some(_) => {}
        }
        objection
    }

    /// A backup is made of the directory that a start has accepted, by chance.
    pub fn copy_directory(&mut self, node: usize) {
        let machine = &mut self.nodes[node];
        if machine.own.is_some() || !self.rng.chance(1, 2) {
            return;
        }
        let files = machine.disk.files.fork();
        files.kill();
        machine.copies.push(DirectoryCopy {
            files,
            rotten: machine.rotten.clone(),
            synced: machine.disk.synced.clone(),
            boots: machine.boots.clone(),
            has_log: machine.has_log,
        });
        if machine.copies.len() > COPIES_MAX {
            let dropped = self.rng.below(COPIES_MAX as u64 + 1) as usize;
            self.nodes[node].copies.remove(dropped);
        }
    }

    /// Power fails, and the directory comes back as an older copy. Only as one that every peer has
    /// met a later state of: no other one can be noticed.
    pub fn roll_back(&mut self, node: usize) {
        let machine = &self.nodes[node];
        if machine.copies.is_empty() || machine.own.is_some() || !self.may_lose_directory(node) {
            return;
        }
        let chosen = self.rng.below(machine.copies.len() as u64) as usize;
        let machine = &self.nodes[node];
        let id = machine.id;
        let directory = machine.incarnation;
        let boot = machine.boot + 1;
        let greeting = machine.copies[chosen].greeting(id, directory, boot);
        let proves = |peer: &usize| {
            let met = self.nodes[*peer].disk.synced.hard.met.get(&machine.id);
            met.is_some_and(|met| met.contradicts(&greeting).is_some())
        };
        if !(0..self.nodes.len()).filter(|peer| *peer != node).all(|peer| proves(&peer)) {
            return;
        }
        self.crash(node, Death::PowerCut);
        let copy = self.nodes[node].copies.remove(chosen);
        self.note(node, [29, 0, 0], || {
            format!("IS ROLLED BACK to {} of {:?}", copy.synced, copy.boots)
        });
        let mut disk = SimDisk::of(Arc::new(copy.files));
        disk.synced = copy.synced;
        self.replace_directory(node, disk, copy.boots, copy.has_log);
        self.nodes[node].rolled_back = true;
        self.nodes[node].rotten = copy.rotten;
        self.coverage.rolled_back += 1;
    }

    /// Gives a node another directory. The lost one becomes a ghost, because the cluster may still
    /// count on what was durable there.
    pub fn replace_directory(
        &mut self,
        node: usize,
        disk: SimDisk,
        boots: Vec<u64>,
        has_log: bool,
    ) {
        let machine = &mut self.nodes[node];
        machine.ghosts.push(std::mem::replace(&mut machine.disk, disk).synced);
        machine.boots = boots;
        machine.has_log = has_log;
        machine.rolled_back = false;
        machine.copies.clear();
        machine.rotten.clear();
        self.spoil_disk(node);
        self.note_loss(node, true);
        self.oracle.elections.forget_candidacies(self.nodes[node].id);
    }

    /// Power fails, of one node or of all, and one node is started with the directory of another
    /// cluster of the same name and members. That one is in a later term, and has a longer log.
    pub fn place_foreign(&mut self, node: usize) {
        let knows = |peer: usize| self.nodes[peer].disk.synced.hard.founding.is_some();
        let all_know = (0..self.nodes.len()).all(knows);
        // A second one would leave no majority that agrees on the founding.
        let is_first =
            self.nodes.iter().all(|node| node.own.is_none()) && self.nodes[node].is_sound();
        let has_changed = self.lists().iter().any(|list| list.epoch() > 0);
        if self.nodes.len() < 3
            || has_changed
            || !all_know
            || !is_first
            || !self.may_lose_directory(node)
        {
            return;
        }
        let everywhere = self.rng.chance(1, 2);
        for other in (0..self.nodes.len()).filter(|other| everywhere || *other == node) {
            self.crash(other, Death::PowerCut);
        }
        let term = self.nodes.iter().map(|node| node.disk.synced.hard.term).max().unwrap_or(0);
        let term = term + 1 + self.rng.below(3);
        let incarnation = self.rng.bits() | 1;
        let founding = Founding { id: self.rng.bits() | 1, at_ms: 0 };
        let standing = Standing::Voter { founders: BTreeMap::new() };
        let founding = Some(founding);
        let hard = HardState { term, standing, founding, ..HardState::default() };
        let entries = (1..=2 * self.oracle.commits() + 3)
            .map(|index| WalRecord::Entry(Entry { index, term, payload: Payload::Noop }));
        let words = words::hard(&hard);
        let records: Vec<_> = [WalRecord::Hard(hard)].into_iter().chain(entries).collect();
        let Some(disk) = SimDisk::holding(incarnation, self.plan.segment_bytes, &records) else {
            return;
        };
        self.note(node, [30, term, 0], || format!("HAS A FOREIGN DIRECTORY: {words}"));
        let machine = &mut self.nodes[node];
        let own = OwnDirectory {
            disk: std::mem::replace(&mut machine.disk, disk),
            incarnation: std::mem::replace(&mut machine.incarnation, incarnation),
            boots: std::mem::take(&mut machine.boots),
            has_log: std::mem::replace(&mut machine.has_log, true),
        };
        // It is not lost: what it holds still counts.
        machine.ghosts.push(own.disk.synced.clone());
        machine.own = Some(Box::new(own));
        self.note_loss(node, true);
        self.coverage.foreign += 1;
        self.start_again(node, 1_000);
    }

    /// The node has noticed that its directory is foreign, and has stopped. The operator gives it
    /// its own one back.
    pub fn remove_foreign(&mut self, node: usize) {
        self.note(node, [31, 0, 0], || "STOPS: its directory is foreign".to_owned());
        self.die(node, Death::Killed);
        let machine = &mut self.nodes[node];
        let Some(own) = machine.own.take() else { return };
        let OwnDirectory { disk, incarnation, boots, has_log } = *own;
        machine.disk = disk;
        machine.incarnation = incarnation;
        machine.boots = boots;
        machine.has_log = has_log;
        machine.ghosts.pop();
        machine.disk.files.heal();
        // What it has stamped meanwhile, alone, is lost with the foreign directory.
        self.note_loss(node, true);
        self.start_again(node, 1_000);
    }
}
