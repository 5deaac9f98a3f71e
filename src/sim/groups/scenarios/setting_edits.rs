//! The scenario of nodes that start with differing settings of the cluster. Each node runs the real
//! [`Declarer`], as the thread `settings` does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Encryption, MemberChange, Users};
use nodesync_groups::GroupStatus;
use nodesync_protocol::Password;
use nodesync_service::{ClusterView, Declarer, ReplyTo, Request};

use super::means::{A, B, C};
use crate::groups::cluster::TURN;
use crate::groups::stage::{ClusterStage, follower};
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

pub(super) fn edit_policies(stage: &mut ClusterStage) {
    let file = |policy| File { policy, key: "", password: "" };
    let (lru, lfu, none) = (file("allkeys-lru"), file("allkeys-lfu"), file(""));
    let files = &mut all_with(lru);
    stage.expect(C, "CONFIG SET maxmemory-policy volatile-ttl", "OK");
    // The first start of each node only records its file.
    restart_by(stage, files, follower(A), lru);
    await_policy(stage, files, "volatile-ttl");
    // One start without the flag is no edit, and neither is its return.
    for file in [none, lru] {
        restart_by(stage, files, follower(B), file);
        await_policy(stage, files, "volatile-ttl");
    }
    // An edit takes effect once, although each node brings it.
    restart_by(stage, files, follower(B), lfu);
    await_policy(stage, files, "allkeys-lfu");
    stage.expect(C, "CONFIG SET maxmemory-policy volatile-lru", "OK");
    restart_by(stage, files, follower(A), lfu);
    await_policy(stage, files, "volatile-lru");
    // The flag ends with the last member that has it, in whichever group.
    let last = follower([A, B, C][stage.worlds_mut().rng.below(3) as usize]);
    files.iter_mut().filter(|(at, _)| **at != last).for_each(|(_, file)| *file = none);
    restart_by(stage, files, last, files[&last]);
    await_policy(stage, files, "volatile-lru");
    restart_by(stage, files, last, none);
    await_policy(stage, files, "noeviction");
    restart_by(stage, files, follower(C), lfu);
    await_policy(stage, files, "allkeys-lfu");
    // The last member with the flag is replaced by one without it.
    restart_by(stage, files, follower(B), lfu);
    restart_by(stage, files, follower(B), none);
    await_policy(stage, files, "allkeys-lfu");
    replace_member(stage, files, follower(C), none);
    await_policy(stage, files, "noeviction");
}

pub(super) fn edit_keys(stage: &mut ClusterStage) {
    let file = |key| File { policy: "", key, password: "" };
    let files = &mut all_with(file(""));
    restart_by(stage, files, follower(A), file(""));
    await_key(stage, files, "none");
    stage.back_up(B);
    restart_by(stage, files, follower(C), file("old"));
    await_key(stage, files, "old");
    // The backup has no key, and neither have the files of its nodes.
    stage.cluster.restore(B);
    declare_all(stage, files, true);
    stage.settle();
    await_key(stage, files, "old");
    // A rotation; an unchanged old file; and files that all lack the line.
    for (group, key) in [(A, "new"), (C, "old"), (C, ""), (A, ""), (C, "old")] {
        restart_by(stage, files, follower(group), file(key));
        await_key(stage, files, "new");
    }
    restart_by(stage, files, follower(A), file("none"));
    await_key(stage, files, "none");
}

pub(super) fn edit_passwords(stage: &mut ClusterStage) {
    let file = |password| File { policy: "", key: "", password };
    let files = &mut all_with(file("first"));
    restart_by(stage, files, follower(A), file("first"));
    await_password(stage, files, "first");
    stage.expect(C, "CONFIG SET requirepass typed", "OK");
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
        restart_by(stage, files, follower(group), file(password));
        await_password(stage, files, valid);
    }
    // The password ends with the last file that has one.
    files.iter_mut().filter(|(at, _)| **at != follower(C)).for_each(|(_, it)| *it = file(""));
    await_password(stage, files, "third");
    restart_by(stage, files, follower(C), file(""));
    await_password(stage, files, "first second typed third");
}

/// Restarts a follower with this file. All members then declare their files, amid a failover of
/// the metadata group.
fn restart_by(stage: &mut ClusterStage, files: &mut Files, at: Address, file: File) {
    stage.kill(at);
    files.insert(at, file);
    stage.revive(at.group);
    propose_declarations(stage, files);
    // The seed decides how far the proposals get.
    for _ in 0..stage.worlds_mut().rng.below(100) {
        stage.cluster.take_step(stage.now() + TURN);
    }
    stage.kill(Address { group: A, node: LEADER });
    stage.pass(RETRY_AFTER);
    stage.revive(A);
    declare_all(stage, files, false);
}

/// Removes a member. The simulator lets its node join again, with a new directory.
fn replace_member(stage: &mut ClusterStage, files: &mut Files, at: Address, file: File) {
    let removal = MemberChange::Remove(stage.worlds()[at.group].nodes()[at.node].id);
    stage.act(at.group, |world| world.node(LEADER).ask_for_change(&removal));
    files.insert(at, file);
    stage.pass(4 * RETRY_AFTER);
    declare_all(stage, files, false);
}

/// Lets the members propose until none has a declaration left. With `must_encrypt`, none may be
/// ready to upload plain text at any turn.
fn declare_all(stage: &mut ClusterStage, files: &Files, must_encrypt: bool) {
    let is_done = |it: &ClusterStage| {
        files.iter().all(|(at, file)| {
            declarer(it, *at, *file).is_some_and(|(declarer, view)| {
                declarer.next(&view).is_none() && declarer.encryption(&view).is_some()
            })
        })
    };
    let leaks = |it: &ClusterStage| must_encrypt && keys(it, files).any(|key| key == "none");
    let limit = stage.now() + RECOVERY_MAX;
    while !is_done(stage) && !stage.has_failed() {
        propose_declarations(stage, files);
        stage.run_until(RETRY_AFTER, |it| is_done(it) || leaks(it));
        stage.demand(KEY_HOLDS, "no member would upload plain text", !leaks(stage));
        stage.demand("each declaration is recorded", "it is in time", stage.now() < limit);
    }
}

fn propose_declarations(stage: &mut ClusterStage, files: &Files) {
    for (&at, &file) in files {
        let next = declarer(stage, at, file).and_then(|(declarer, view)| declarer.next(&view));
        let Some(command) = next else { continue };
        stage
            .worlds_mut()
            .note(at.group, || format!("#{} declares {:?}", at.node, (file.policy, file.key)));
        let reply_to = ReplyTo { inbox: Arc::new(Nobody), ticket: 0, deadline: Now(u64::MAX) };
        let request = Request::Write(command);
        stage.act(at.group, |world| {
            world.node(at.node).turn(|it, now| it.shell.ask(now, request, reply_to))
        });
    }
}

/// The declarer of a node that runs with this file, and its view.
fn declarer(stage: &ClusterStage, at: Address, file: File) -> Option<(Declarer, ClusterView)> {
    let node = &stage.worlds()[at.group].nodes()[at.node];
    let process = node.process.as_ref()?;
    let (store, replica) = (process.writer.store(), process.shell.replica());
    let facts = GroupStatus::of(replica);
    let declarer = Declarer {
        id: node.id,
        directory: node.incarnation,
        policy: file.policy.parse().ok(),
        quota: None,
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
        metadata_level: Some(stage.committed().level(A)),
        metadata_digest: None,
        peers_lack_policy: false,
        peer_encryption: Encryption::Unset,
    };
    Some((declarer, view))
}

/// The keys of the members that are ready to upload.
fn keys(stage: &ClusterStage, files: &Files) -> impl Iterator<Item = String> {
    let declarers = files.iter().filter_map(|(at, file)| declarer(stage, *at, *file));
    declarers.filter_map(|(declarer, view)| Some(declarer.encryption(&view)?.to_string()))
}

fn await_key(stage: &mut ClusterStage, files: &Files, expected: &str) {
    await_lasting(stage, files, KEY_HOLDS, |it| {
        keys(it, files).filter(|key| key == expected).count() == files.len()
    });
}

fn await_policy(stage: &mut ClusterStage, files: &Files, expected: &str) {
    await_lasting(stage, files, POLICY_HOLDS, |it| {
        files.iter().all(|(at, file)| {
            let view = declarer(it, *at, *file).map(|(_, view)| view);
            view.is_some_and(|view| view.store.policies().get().to_string() == expected)
        })
    });
}

/// Waits until each member accepts these passwords, and no other one of the scenario.
fn await_password(stage: &mut ClusterStage, files: &Files, expected: &str) {
    await_lasting(stage, files, PASSWORD_HOLDS, |it| {
        files.iter().all(|(at, file)| {
            let Some((declarer, view)) = declarer(it, *at, *file) else { return false };
            let user = view.store.users().get().get(Users::DEFAULT).unwrap_or_default();
            let opens = |guess: &&str| user.accepts(&digest(guess), declarer.password.as_ref());
            ["first", "second", "typed", "third"].into_iter().filter(opens).eq(expected.split(' '))
        })
    });
}

/// Waits for a state, after the declarations that the latest ones have made due. A wrong change
/// has had the time to reach all groups by then.
fn await_lasting(
    stage: &mut ClusterStage,
    files: &Files,
    promise: &'static str,
    holds: impl Fn(&ClusterStage) -> bool,
) {
    stage.pass(2 * RETRY_AFTER);
    declare_all(stage, files, false);
    stage.wait(promise, SERVICE_MAX, holds);
}

fn digest(password: &str) -> [u8; 32] {
    Password::new(password.as_bytes()).digest()
}

fn all_with(file: File) -> Files {
    let nodes = [A, B, C].map(|group| [0, 1, LEADER].map(|node| Address { group, node }));
    nodes.into_iter().flatten().map(|at| (at, file)).collect()
}
