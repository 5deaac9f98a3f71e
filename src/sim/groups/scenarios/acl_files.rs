//! The scenario of nodes that start with differing ACL files.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{AclFile, AclFileUse, Users};
use nodesync_commands::{Command, LoadUsers};
use nodesync_service::{ReplyTo, Request};

use super::stage::{A, B, C, follower};
use crate::groups::federation::{Federation, TURN};
use crate::node::sweeps::Nobody;
use crate::stage::{RECOVERY_MAX, SERVICE_MAX, Stage};
use crate::state::Address;

const INVARIANT: &str = "a start loads its ACL file if and only if that is news";

/// The time after which a starting node repeats its proposal.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// The leader of the metadata group.
const LEADER: Address = Address { group: A, node: 2 };

/// A file with the users of these names, which are separated by blanks.
fn file_with(names: &str) -> AclFile {
    AclFile { rules: names.split(' ').map(|name| (name.to_owned(), Bytes::from("on"))).collect() }
}

impl Federation {
    pub(super) fn start_with_acl_files(&mut self) {
        self.restart_with(A, "one", "one", "the first file");
        self.expect(C, "ACL SETUSER typed on", "OK");
        self.restart_with(B, "one", "one typed", "the rest of a rolling restart");
        self.restart_with(A, "one", "one typed", "an unchanged file");
        self.restart_with(B, "two", "two", "an edited file");
        self.restart_with(C, "one", "two", "a stale file");
        self.restart_with(B, "one", "one", "a rollback");

        // The node writes the file of ACL SAVE, and dies before the log has heard of that.
        self.expect(C, "ACL SETUSER saved on", "OK");
        self.present(follower(C), AclFileUse::Announce, file_with("one saved"));
        self.pass(4 * RETRY_AFTER);
        self.expect(A, "ACL DELUSER saved", "1");
        self.restart_with(C, "one saved", "one", "an unconfirmed ACL SAVE");
    }

    /// Restarts a follower of a group with the `declared` users in its file, amid a failover of the
    /// metadata group. Afterwards all nodes must have the `expected` users.
    fn restart_with(&mut self, group: usize, declared: &str, expected: &str, case: &str) {
        let at = follower(group);
        let file = file_with(declared);
        self.kill(at);
        self.revive(group);
        self.present(at, AclFileUse::Start, file.clone());
        // The seed decides how far the proposal gets.
        for _ in 0..self.rng.below(100) {
            self.take_step(self.now + TURN);
        }
        self.kill(LEADER);

        let node = self.worlds[group].nodes()[at.node].incarnation;
        let digest = Some(file.digest());
        let is_taken = |it: &Self| it.users_at(at).is_some_and(|it| it.file_of(node) == digest);
        let limit = self.now + RECOVERY_MAX;
        while !self.run_until(RETRY_AFTER, is_taken) && self.now < limit && !self.has_failed() {
            self.present(at, AclFileUse::Start, file.clone());
        }
        self.revive(A);
        self.wait("all nodes learn of an ACL file", SERVICE_MAX, |it| {
            let nodes = [A, B, C].map(|group| [0, 1, 2].map(|node| Address { group, node }));
            is_taken(it) && nodes.iter().flatten().all(|node| it.users_at(*node) == it.users_at(at))
        });
        let users = self.users_at(at).unwrap_or_default();
        let names = users.iter().map(|(name, _)| name).filter(|name| *name != Users::DEFAULT);
        let names = Vec::from_iter(names).join(" ");
        if names != expected {
            self.fail(INVARIANT, format!("after {case}, the users are {names}, not {expected}"));
        }
    }

    /// Proposes a node's file, as its server does.
    fn present(&mut self, Address { group, node }: Address, usage: AclFileUse, file: AclFile) {
        let load = LoadUsers { node: self.worlds[group].nodes()[node].incarnation, usage, file };
        self.note(group, || format!("ACL FILE at #{node}: {load:?}"));
        let request = Request::Write(Command::from(load).to_vec().into());
        let reply_to = ReplyTo { inbox: Arc::new(Nobody), ticket: 0, deadline: Now(u64::MAX) };
        self.act(group, |world| {
            world.node(node).turn(|it, now| it.shell.ask(now, request, reply_to))
        });
    }

    fn users_at(&self, Address { group, node }: Address) -> Option<Arc<Users>> {
        Some(self.worlds[group].nodes()[node].process.as_ref()?.writer.store().users().get())
    }
}
