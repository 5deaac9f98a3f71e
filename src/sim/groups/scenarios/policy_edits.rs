//! The scenario of nodes that start with differing eviction policies in their settings.

use std::sync::Arc;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::Metadata;
use nodesync_commands::{Command, DeclarePolicy};
use nodesync_service::{ReplyTo, Request};

use super::stage::{A, B, C, follower};
use crate::groups::federation::{Federation, TURN};
use crate::node::sweeps::Nobody;
use crate::stage::{RECOVERY_MAX, SERVICE_MAX, Stage};
use crate::state::Address;

/// The time after which a node repeats its proposal.
const RETRY_AFTER: Duration = Duration::from_millis(500);

impl Federation {
    pub(super) fn edit_policies(&mut self) {
        self.expect(C, "CONFIG SET maxmemory-policy volatile-ttl", "OK");
        // The first start of each node only records its file.
        self.restart_with_policy(A, "allkeys-lru", "volatile-ttl");
        self.restart_with_policy(B, "allkeys-lru", "volatile-ttl");
        // An edit takes effect once, although each node brings it.
        self.restart_with_policy(B, "allkeys-lfu", "allkeys-lfu");
        self.expect(C, "CONFIG SET maxmemory-policy volatile-lru", "OK");
        self.restart_with_policy(A, "allkeys-lfu", "volatile-lru");
        self.restart_with_policy(B, "allkeys-lfu", "volatile-lru");
        self.restart_with_policy(A, "", "noeviction");
    }

    /// Restarts a follower of a group with this setting, amid a failover of the metadata group.
    fn restart_with_policy(&mut self, group: usize, setting: &str, expected: &str) {
        let at = follower(group);
        self.kill(at);
        self.revive(group);
        let node = self.worlds[group].nodes()[at.node].incarnation;
        let setting = setting.parse().ok();
        let declared = DeclarePolicy { node, setting };
        self.declare_policy(at, &declared);
        // The seed decides how far the proposal gets.
        for _ in 0..self.rng.below(100) {
            self.take_step(self.now + TURN);
        }
        self.kill(Address { group: A, node: 2 });
        let limit = self.now + RECOVERY_MAX;
        let is_taken = |it: &Self| it.policies_after(at, &declared).is_some();
        while !self.run_until(RETRY_AFTER, is_taken) && self.now < limit && !self.has_failed() {
            self.declare_policy(at, &declared);
        }
        self.revive(A);
        self.wait("only an edited file changes the eviction policy", SERVICE_MAX, |it| {
            let nodes = [A, B, C].map(|group| [0, 1, 2].map(|node| Address { group, node }));
            let mut all = nodes.iter().flatten().map(|node| it.policies_after(*node, &declared));
            all.all(|policies| policies.as_deref() == Some(expected))
        });
    }

    fn declare_policy(&mut self, Address { group, node }: Address, declared: &DeclarePolicy) {
        self.note(group, || format!("at #{node}: {declared:?}"));
        let request = Request::Write(Command::from(declared.clone()).to_vec().into());
        let reply_to = ReplyTo { inbox: Arc::new(Nobody), ticket: 0, deadline: Now(u64::MAX) };
        self.act(group, |world| {
            world.node(node).turn(|it, now| it.shell.ask(now, request, reply_to))
        });
    }

    /// The policies at a node, once it knows of the declaration.
    fn policies_after(&self, at: Address, declared: &DeclarePolicy) -> Option<String> {
        let store = self.worlds[at.group].nodes()[at.node].process.as_ref()?.writer.store();
        let all = store.metadata().declared_policies();
        let policies = store.policies().get();
        let is_due = all.is_due(declared.node, declared.setting.as_ref(), &policies);
        (!is_due && !all.is_default()).then(|| policies.to_string())
    }
}
