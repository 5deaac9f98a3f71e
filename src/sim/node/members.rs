//! A node is asked to change the members, and follows the list that its replica goes by.

use std::sync::Arc;
use std::time::Duration;

use nodesync_base::types::{Level, MemberChange, NodeId, control};
use nodesync_service::{ReplyTo, Request};

use super::handle::Node;
use super::sweeps::Nobody;
use crate::mutant::Mutant;
use crate::words;

/// An operator waits this long for a change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(1);

impl Node<'_> {
    /// Asks a node for a change of the members.
    pub fn ask_for_change(&mut self, change: &MemberChange) {
        let now = self.local();
        let commands = self.machine.process.as_ref().and_then(|process| {
            let replica = process.shell.replica();
            replica.propose_change(change, &|_| None).ok()
        });
        let Some(commands) = commands else { return };
        // A leader may append it until its client gives up, and a little later.
        self.requested.add(
            self.scheduler.now(),
            self.scheduler.now() + 2 * CHANGE_TIMEOUT,
            control::members_in(&commands),
        );
        self.note([34, 0, 0], || format!("is asked to {}", words::change(change)));
        let deadline = now + CHANGE_TIMEOUT;
        let reply_to = ReplyTo { inbox: Arc::new(Nobody), ticket: 0, deadline };
        self.turn(|process, now| {
            let handle = process.shell.ask(now, Request::Write(commands), reply_to);
            process.changes.push((handle, deadline));
        });
        self.coverage.changes += 1;
    }

    /// Asks a node to change the role of a member.
    pub fn ask_for_role(&mut self, mut change: MemberChange) {
        if let MemberChange::Demote(id) = change
            && self.mutant == Some(Mutant::DemotedWithoutDraining)
        {
            change = MemberChange::Drained(id);
        }
        self.ask_for_change(&change);
    }

    /// Notes the list that a replica goes by.
    pub(super) fn note_members(&mut self) {
        let Some(process) = &mut self.machine.process else { return };
        let replica = process.shell.replica();
        if replica.peers_revision() != process.peers_revision {
            process.peers_revision = replica.peers_revision();
            let peers: Vec<NodeId> = replica.peers().collect();
            process.detector.follow(self.machine.clock.monotonic(self.scheduler.now()), peers);
        }
        let members = process.shell.replica().members();
        if members.level() > Level::FIRST {
            self.oracle.log.note_raised_level(self.scheduler.now());
        }
        // With frequent changes, another list of the same epoch may replace an uncommitted one.
        let is_replaced = self.plan.changes_roles() && *members != self.machine.members;
        if is_replaced || members.epoch() != self.machine.members.epoch() {
            self.machine.members = members.clone();
        }
    }
}
