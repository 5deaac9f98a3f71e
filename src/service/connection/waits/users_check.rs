//! A node without a [lease](crate::lease) may have admitted commands by revoked rights. So before
//! a command that needs a majority begins, the connection gets a ReadIndex. It then compares the
//! user's latest rights with those that have admitted the command.

use nodesync_base::types::{MemberChange, Unserved};
use nodesync_protocol::{NodeRequest, ReadConsistency};
use nodesync_store::Store;

use crate::completion::ClientAnswer;
use crate::connection::Connection;
use crate::connection::runs::run::Run;
use crate::lease::LEASE;
use crate::node_view::{NodeView, RunKind};

/// What is known about the rights that have admitted the oldest run, or the request to the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum UsersCheck {
    /// The user had these rights when the commands had arrived.
    #[default]
    Passed,
    /// The node had no lease then.
    Due,
    /// The node has got no ReadIndex.
    Failed(Unserved),
    /// The user has lost some of these rights.
    Revoked,
}

/// The majority without which a command cannot succeed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NeededMajority {
    /// The command works in an outage.
    None,
    /// The command needs the majority of this node's group.
    Own,
    /// The command may succeed during an outage of this node's group, as another group serves it.
    Other,
}

impl NeededMajority {
    /// The majority that the launched commands need. `batch` has the commands of a write.
    pub fn of_run(run: &Run, store: &Store, batch: &[u8]) -> NeededMajority {
        let is_local = match run.kind() {
            RunKind::LocalRead | RunKind::Stamp => true,
            RunKind::Script => run.consistency() == ReadConsistency::Local,
            RunKind::Read | RunKind::Write => false,
        };
        if is_local || !run.needs_majority() {
            return NeededMajority::None;
        }
        let commands = if run.kind() == RunKind::Write { batch } else { run.unanswered() };
        let (mut is_served, mut name) = (store.groups.serves(commands), Vec::new());
        for step in run.steps() {
            step.for_each_named_key(&mut name, &mut |key| {
                is_served &= store.groups.serves_key(key)
            });
        }
        if is_served { NeededMajority::Own } else { NeededMajority::Other }
    }

    /// The majority that a request to the node needs.
    pub fn of_request(request: &NodeRequest, store: &Store) -> NeededMajority {
        let is_served = match request {
            NodeRequest::Pop { pop, is_strong: true, .. } => store.groups.serves(&pop.command),
            NodeRequest::Search(call) if call.query.is_strong => true,
            NodeRequest::ChangeUsers(commands)
            | NodeRequest::Follow(commands)
            | NodeRequest::ChangePolicy { command: commands, .. } => store.groups.serves(commands),
            NodeRequest::AclFile { .. } | NodeRequest::MoveSlots(_) | NodeRequest::Migrate(_) => {
                !store.has_groups()
            }
            // A node that is a member already gets the list of members even in an outage.
            NodeRequest::ChangeMembers(change) => !matches!(change, MemberChange::Add { .. }),
            _ => return NeededMajority::None,
        };
        if is_served { NeededMajority::Own } else { NeededMajority::Other }
    }
}

impl Connection {
    /// Applies any changes of the users before requests are admitted, and notes whether those
    /// requests will need a check.
    #[inline]
    pub(crate) fn follow_users(&mut self) {
        if self.has_current_users() {
            self.state.follow_users();
        } else {
            self.follow_doubtful_users();
        }
    }

    /// True if the requests so far need no check, and neither would further ones.
    #[inline]
    pub(crate) fn has_current_users(&self) -> bool {
        self.state.node.has_lease && matches!(self.users_check, UsersCheck::Passed)
    }

    #[cold]
    fn follow_doubtful_users(&mut self) {
        let has_lost_rights = self.state.has_lost_rights();
        let (has_lease, run) = (self.state.node.has_lease, self.run());
        self.users_check = match self.users_check {
            _ if run.is_empty() && has_lease => UsersCheck::Passed,
            _ if run.is_empty() => UsersCheck::Due,
            // Further requests may join the run.
            UsersCheck::Passed if run.phase.is_open() => UsersCheck::Due,
            // The check can no longer compare: the former rights are gone now.
            UsersCheck::Due if has_lost_rights => UsersCheck::Revoked,
            check => check,
        };
    }

    /// Takes the answer to the ReadIndex that a due check has asked for.
    #[cold]
    pub(super) fn finish_users_check(&mut self, view: &impl NodeView, answer: &ClientAnswer<'_>) {
        let has_read_index = matches!(answer, ClientAnswer::MayRead);
        if has_read_index {
            // Rare heartbeats, or those of old programs, renew no lease.
            view.store().users().extend_lease(self.launched + LEASE);
        }
        self.users_check = if self.state.has_lost_rights() {
            UsersCheck::Revoked
        } else if has_read_index {
            UsersCheck::Passed
        } else {
            UsersCheck::Failed(answer.unserved())
        };
    }
}
