//! The scenario of nodes that start with differing ACL files.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{AclFile, AclFileUse, Users};
use nodesync_commands::{Command, LoadUsers};
use nodesync_service::{ReplyTo, Request};

use super::means::{A, B, C};
use crate::groups::cluster::TURN;
use crate::groups::stage::{ClusterStage, follower};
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

pub(super) fn start_with_acl_files(stage: &mut ClusterStage) {
    restart_with(stage, A, "one", "one", "the first file");
    stage.expect(C, "ACL SETUSER typed on", "OK");
    restart_with(stage, B, "one", "one typed", "the rest of a rolling restart");
    restart_with(stage, A, "one", "one typed", "an unchanged file");
    restart_with(stage, B, "two", "two", "an edited file");
    restart_with(stage, C, "one", "two", "a stale file");
    restart_with(stage, B, "one", "one", "a rollback");

    // The node writes the file of ACL SAVE, and dies before the log has heard of that.
    stage.expect(C, "ACL SETUSER saved on", "OK");
    present(stage, follower(C), AclFileUse::Announce, file_with("one saved"));
    stage.pass(4 * RETRY_AFTER);
    stage.expect(A, "ACL DELUSER saved", "1");
    restart_with(stage, C, "one saved", "one", "an unconfirmed ACL SAVE");
}

/// Restarts a follower of a group with the `declared` users in its file, amid a failover of the
/// metadata group. Afterwards all nodes must have the `expected` users.
fn restart_with(
    stage: &mut ClusterStage,
    group: usize,
    declared: &str,
    expected: &str,
    case: &str,
) {
    let at = follower(group);
    let file = file_with(declared);
    stage.kill(at);
    stage.revive(group);
    present(stage, at, AclFileUse::Start, file.clone());
    // The seed decides how far the proposal gets.
    for _ in 0..stage.worlds_mut().rng.below(100) {
        stage.cluster.take_step(stage.now() + TURN);
    }
    stage.kill(LEADER);

    let node = stage.worlds()[group].nodes()[at.node].incarnation;
    let digest = Some(file.digest());
    let is_taken =
        |it: &ClusterStage| users_at(it, at).is_some_and(|it| it.file_of(node) == digest);
    let limit = stage.now() + RECOVERY_MAX;
    while !stage.run_until(RETRY_AFTER, is_taken) && stage.now() < limit && !stage.has_failed() {
        present(stage, at, AclFileUse::Start, file.clone());
    }
    stage.revive(A);
    stage.wait("all nodes learn of an ACL file", SERVICE_MAX, |it| {
        let nodes = [A, B, C].map(|group| [0, 1, 2].map(|node| Address { group, node }));
        is_taken(it) && nodes.iter().flatten().all(|node| users_at(it, *node) == users_at(it, at))
    });
    let users = users_at(stage, at).unwrap_or_default();
    let names = users.iter().map(|(name, _)| name).filter(|name| *name != Users::DEFAULT);
    let names = Vec::from_iter(names).join(" ");
    if names != expected {
        stage.fail(INVARIANT, format!("after {case}, the users are {names}, not {expected}"));
    }
}

/// Proposes a node's file, as its server does.
fn present(
    stage: &mut ClusterStage,
    Address { group, node }: Address,
    usage: AclFileUse,
    file: AclFile,
) {
    let load = LoadUsers { node: stage.worlds()[group].nodes()[node].incarnation, usage, file };
    stage.worlds_mut().note(group, || format!("ACL FILE at #{node}: {load:?}"));
    let request = Request::Write(Command::from(load).to_vec().into());
    let reply_to = ReplyTo { inbox: Arc::new(Nobody), ticket: 0, deadline: Now(u64::MAX) };
    stage.act(group, |world| world.node(node).turn(|it, now| it.shell.ask(now, request, reply_to)));
}

fn users_at(stage: &ClusterStage, Address { group, node }: Address) -> Option<Arc<Users>> {
    Some(stage.worlds()[group].nodes()[node].process.as_ref()?.writer.store().users().get())
}
