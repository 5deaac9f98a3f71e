//! The scenario of nodes that start with differing settings of the cluster. Each node runs the real
//! [`Declarer`], as the thread `settings` does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Encryption, MemberChange, Users};
use nodesync_groups::Facts;
use nodesync_protocol::Password;
use nodesync_service::{ClusterView, Declarer, ReplyTo, Request};

use super::stage::{A, B, C, follower};
use crate::groups::federation::{Federation, TURN};
use crate::node::sweeps::Nobody;
use crate::stage::{RECOVERY_MAX, SERVICE_MAX, Stage};
use crate::state::Address;

const POLICY_HOLDS: &str = "only an edited file changes the eviction policy";
const KEY_HOLDS: &str = "each member encrypts to the cluster's key";
const PASSWORD_HOLDS: &str = "only an edited file changes the password, and at all members";

/// The time after which a node repeats its proposal.
const RETRY_AFTER: Duration = Duration::from_millis(500);

const LEADER: usize = 2;

/// The settings in the file of a node. A missing line is empty.
#[derive(Clone, Copy)]
struct File {
    policy: &'static str,
    key: &'static str,
    password: &'static str,
}

/// The file with which each member has started.
type Files = BTreeMap<Address, File>;

impl Federation {
    pub(super) fn edit_policies(&mut self) {
        let file = |policy| File { policy, key: "", password: "" };
        let (lru, lfu, none) = (file("allkeys-lru"), file("allkeys-lfu"), file(""));
        let files = &mut all_with(lru);
        self.expect(C, "CONFIG SET maxmemory-policy volatile-ttl", "OK");
        // The first start of each node only records its file.
        self.restart_by(files, follower(A), lru);
        self.await_policy(files, "volatile-ttl");
        // One start without the flag is no edit, and neither is its return.
        for file in [none, lru] {
            self.restart_by(files, follower(B), file);
            self.await_policy(files, "volatile-ttl");
        }
        // An edit takes effect once, although each node brings it.
        self.restart_by(files, follower(B), lfu);
        self.await_policy(files, "allkeys-lfu");
        self.expect(C, "CONFIG SET maxmemory-policy volatile-lru", "OK");
        self.restart_by(files, follower(A), lfu);
        self.await_policy(files, "volatile-lru");
        // The flag ends with the last member that has it, in whichever group.
        let last = follower([A, B, C][self.rng.below(3) as usize]);
        files.iter_mut().filter(|(at, _)| **at != last).for_each(|(_, file)| *file = none);
        self.restart_by(files, last, files[&last]);
        self.await_policy(files, "volatile-lru");
        self.restart_by(files, last, none);
        self.await_policy(files, "noeviction");
        self.restart_by(files, follower(C), lfu);
        self.await_policy(files, "allkeys-lfu");
        // The last member with the flag is replaced by one without it.
        self.restart_by(files, follower(B), lfu);
        self.restart_by(files, follower(B), none);
        self.await_policy(files, "allkeys-lfu");
        self.replace_member(files, follower(C), none);
        self.await_policy(files, "noeviction");
    }

    pub(super) fn edit_keys(&mut self) {
        let file = |key| File { policy: "", key, password: "" };
        let files = &mut all_with(file(""));
        self.restart_by(files, follower(A), file(""));
        self.await_key(files, "none");
        self.back_up(B);
        self.restart_by(files, follower(C), file("old"));
        self.await_key(files, "old");
        // The backup has no key, and neither have the files of its nodes.
        self.restore(B);
        self.declare_all(files, true);
        self.settle();
        self.await_key(files, "old");
        // A rotation; an unchanged old file; and files that all lack the line.
        for (group, key) in [(A, "new"), (C, "old"), (C, ""), (A, ""), (C, "old")] {
            self.restart_by(files, follower(group), file(key));
            self.await_key(files, "new");
        }
        self.restart_by(files, follower(A), file("none"));
        self.await_key(files, "none");
    }

    pub(super) fn edit_passwords(&mut self) {
        let file = |password| File { policy: "", key: "", password };
        let files = &mut all_with(file("first"));
        self.restart_by(files, follower(A), file("first"));
        self.await_password(files, "first");
        self.expect(C, "CONFIG SET requirepass typed", "OK");
        for (group, password, valid) in [
            // An unchanged file, a missing line, and its return change nothing.
            (A, "first", "typed"),
            (B, "", "typed"),
            (B, "first", "typed"),
            // An edit at one member holds for all, whatever their files say.
            (B, "second", "second"),
            (A, "third", "third"),
            // This edit has been overtaken.
            (C, "second", "third"),
        ] {
            self.restart_by(files, follower(group), file(password));
            self.await_password(files, valid);
        }
        // The password ends with the last file that has one.
        files.iter_mut().filter(|(at, _)| **at != follower(C)).for_each(|(_, it)| *it = file(""));
        self.await_password(files, "third");
        self.restart_by(files, follower(C), file(""));
        self.await_password(files, "first second typed third");
    }

    /// Restarts a follower with this file. All members then declare their files, amid a failover of
    /// the metadata group.
    fn restart_by(&mut self, files: &mut Files, at: Address, file: File) {
        self.kill(at);
        files.insert(at, file);
        self.revive(at.group);
        self.propose_declarations(files);
        // The seed decides how far the proposals get.
        for _ in 0..self.rng.below(100) {
            self.take_step(self.now + TURN);
        }
        self.kill(Address { group: A, node: LEADER });
        self.pass(RETRY_AFTER);
        self.revive(A);
        self.declare_all(files, false);
    }

    /// Removes a member. The simulator lets its node join again, with a new directory.
    fn replace_member(&mut self, files: &mut Files, at: Address, file: File) {
        let removal = MemberChange::Remove(self.worlds[at.group].nodes()[at.node].id);
        self.act(at.group, |world| world.node(LEADER).ask_for_change(&removal));
        files.insert(at, file);
        self.pass(4 * RETRY_AFTER);
        self.declare_all(files, false);
    }

    /// Lets the members propose until none has a declaration left. With `must_encrypt`, none may be
    /// ready to upload plain text at any turn.
    fn declare_all(&mut self, files: &Files, must_encrypt: bool) {
        let is_done = |it: &Self| {
            files.iter().all(|(at, file)| {
                it.declarer(*at, *file).is_some_and(|(declarer, view)| {
                    declarer.next(&view).is_none() && declarer.encryption(&view).is_some()
                })
            })
        };
        let leaks = |it: &Self| must_encrypt && it.keys(files).any(|key| key == "none");
        let limit = self.now + RECOVERY_MAX;
        while !is_done(self) && !self.has_failed() {
            self.propose_declarations(files);
            self.run_until(RETRY_AFTER, |it| is_done(it) || leaks(it));
            self.demand(KEY_HOLDS, "no member would upload plain text", !leaks(self));
            self.demand("each declaration is recorded", "it is in time", self.now < limit);
        }
    }

    fn propose_declarations(&mut self, files: &Files) {
        for (&at, &file) in files {
            let next = self.declarer(at, file).and_then(|(declarer, view)| declarer.next(&view));
            let Some(command) = next else { continue };
            self.note(at.group, || format!("#{} declares {:?}", at.node, (file.policy, file.key)));
            let reply_to = ReplyTo { inbox: Arc::new(Nobody), ticket: 0, deadline: Now(u64::MAX) };
            let request = Request::Write(command);
            self.act(at.group, |world| {
                world.node(at.node).turn(|it, now| it.shell.ask(now, request, reply_to))
            });
        }
    }

    /// The declarer of a node that runs with this file, and its view.
    fn declarer(&self, at: Address, file: File) -> Option<(Declarer, ClusterView)> {
        let node = &self.worlds[at.group].nodes()[at.node];
        let process = node.process.as_ref()?;
        let (store, replica) = (process.writer.store(), process.shell.replica());
        let facts = Facts::of(replica);
        let declarer = Declarer {
            id: node.id,
            directory: node.incarnation,
            policy: file.policy.parse().ok(),
            encryption: Encryption::of(file.key),
            password: Some(file.password).filter(|it| !it.is_empty()).map(digest),
            declares_password: true,
            uploads: true,
        };
        let view = ClusterView {
            is_current: store.applied() >= facts.awaited && !replica.awaits_level(),
            store,
            group: facts.group?,
            level: facts.level,
            metadata_level: Some(self.level(A)),
            metadata_digest: None,
            peers_lack_policy: false,
            peer_encryption: Encryption::Unset,
        };
        Some((declarer, view))
    }

    /// The keys of the members that are ready to upload.
    fn keys(&self, files: &Files) -> impl Iterator<Item = String> {
        let declarers = files.iter().filter_map(|(at, file)| self.declarer(*at, *file));
        declarers.filter_map(|(declarer, view)| Some(declarer.encryption(&view)?.to_string()))
    }

    fn await_key(&mut self, files: &Files, expected: &str) {
        self.await_lasting(files, KEY_HOLDS, |it| {
            it.keys(files).filter(|key| key == expected).count() == files.len()
        });
    }

    fn await_policy(&mut self, files: &Files, expected: &str) {
        self.await_lasting(files, POLICY_HOLDS, |it| {
            files.iter().all(|(at, file)| {
                let view = it.declarer(*at, *file).map(|(_, view)| view);
                view.is_some_and(|view| view.store.policies().get().to_string() == expected)
            })
        });
    }

    /// Waits until each member accepts these passwords, and no other one of the scenario.
    fn await_password(&mut self, files: &Files, expected: &str) {
        self.await_lasting(files, PASSWORD_HOLDS, |it| {
            files.iter().all(|(at, file)| {
                let Some((declarer, view)) = it.declarer(*at, *file) else { return false };
                let user = view.store.users().get().get(Users::DEFAULT).unwrap_or_default();
                let opens = |guess: &&str| user.accepts(&digest(guess), declarer.password.as_ref());
                ["first", "second", "typed", "third"]
                    .into_iter()
                    .filter(opens)
                    .eq(expected.split(' '))
            })
        });
    }

    /// Waits for a state, after the declarations that the latest ones have made due. A wrong change
    /// has had the time to reach all groups by then.
    fn await_lasting(
        &mut self,
        files: &Files,
        promise: &'static str,
        holds: impl Fn(&Self) -> bool,
    ) {
        self.pass(2 * RETRY_AFTER);
        self.declare_all(files, false);
        self.wait(promise, SERVICE_MAX, holds);
    }
}

fn digest(password: &str) -> [u8; 32] {
    Password::new(password.as_bytes()).digest()
}

fn all_with(file: File) -> Files {
    let nodes = [A, B, C].map(|group| [0, 1, LEADER].map(|node| Address { group, node }));
    nodes.into_iter().flatten().map(|at| (at, file)).collect()
}
