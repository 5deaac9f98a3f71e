//! The state of a group between two events, and the conditions that scripts wait for.

use std::collections::BTreeSet;

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, Member, MemberChange, MemberRole, Progress, Record};
use nodesync_raft::replica::RoleName;
use nodesync_store::Store;
use nodesync_store::testing::large_values::FAR_EXPIRY_MS;

use crate::features::Feature;
use crate::journal::Journal;
use crate::oracle::Oracle;
use crate::oracle::tolerance::Tolerance;
use crate::parts::{Deployment, Environment, Workloads};
use crate::plan::Plan;
use crate::report::{Coverage, Report};
use crate::scheduler::Scheduler;
use crate::state::ids::position_of;
use crate::state::nemesis::Nemesis;
use crate::state::node::{Duty, SimNode};
use crate::state::requested_members::RequestedMembers;
use crate::state::source::SourceModel;
use crate::state::{Membership, RequestState, SimConnection, Workload};

/// The TTL of a key that is about to expire, by the fastest clock.
const TTL_MS: u64 = 40;

/// A group at one moment. It changes nothing and draws no random number, so a look at it never
/// changes a run.
#[derive(Clone, Copy)]
pub struct View<'a> {
    pub nodes: &'a [SimNode],
    pub oracle: &'a Oracle,
    pub load: &'a Workload,
    pub connections: &'a [SimConnection],
    pub requested: &'a RequestedMembers,
    pub membership: Option<&'a Membership>,
    pub source: Option<&'a SourceModel>,
    pub workloads: &'a Workloads,
    pub plan: &'a Plan,
    pub nemesis: &'a Nemesis,
    pub scheduler: &'a Scheduler,
    pub coverage: &'a Coverage,
    journal: &'a Journal,
}

impl<'a> View<'a> {
    /// A view of these parts of a world.
    pub fn new(env: &'a Environment, group: &'a Deployment, workloads: &'a Workloads) -> View<'a> {
        View {
            nodes: &group.nodes,
            oracle: &group.oracle,
            load: &group.load,
            connections: &group.connections,
            requested: &group.requested,
            membership: group.membership.as_ref(),
            source: group.source.as_ref(),
            workloads,
            plan: &env.plan,
            nemesis: &env.nemesis,
            scheduler: &env.scheduler,
            coverage: &env.coverage,
            journal: &env.journal,
        }
    }

    /// The faults that the group can still take.
    pub fn tolerance(&self) -> Tolerance<'a> {
        let nodes = self.nodes.iter().collect();
        Tolerance::new(nodes, &self.oracle.log, self.requested, self.scheduler.now())
    }

    /// A node's monotonic clock.
    pub fn local(&self, node: usize) -> Now {
        self.nodes[node].clock.monotonic(self.scheduler.now())
    }

    /// A node's wall clock, in microseconds since 1970.
    pub fn wall(&self, node: usize) -> u64 {
        self.nodes[node].clock.wall(self.scheduler.now())
    }

    /// The nodes that have a process.
    pub fn running(&self) -> BTreeSet<usize> {
        (0..self.nodes.len()).filter(|&node| self.nodes[node].process.is_some()).collect()
    }

    /// The node that leads. If several believe so, the one of the latest term.
    pub fn leader(&self) -> Option<usize> {
        let leaders = self.running().into_iter().filter_map(|node| {
            let process = self.nodes[node].process.as_ref()?;
            process.shell.replica().is_leader().then_some((self.oracle.replicas[node].term(), node))
        });
        leaders.max().map(|(_, node)| node)
    }

    /// True if the committed list of members lacks this node, which may not know that.
    pub fn is_removed(&self, node: usize) -> bool {
        self.oracle.members().get(self.nodes[node].id).is_none()
    }

    /// True if the cluster survives the faults with one voter less.
    pub fn may_lose_voter(&self) -> bool {
        !self.nemesis.is_calm()
            && self.oracle.log.seed_has_spread()
            && self.tolerance().all_are_sound()
            && self.oracle.members().voters() > 1
    }

    /// The change that brings a member closer to its duty.
    pub fn due_change(&self, member: &Member) -> Option<MemberChange> {
        let id = member.id;
        let duty = self.nodes[position_of(member.id)].duty;
        let is_on = duty == Duty::Maintenance;
        match (matches!(duty, Duty::Standby | Duty::FullStandby), member.role.is_demoted()) {
            (true, false) => Some(MemberChange::Demote(id)),
            (false, true) => Some(MemberChange::EndStandby(id)),
            _ if member.is_in_maintenance == is_on => None,
            _ => Some(MemberChange::Maintenance { id, is_on }),
        }
    }

    /// True if each member has its duty, and all nodes know that and follow the right leader.
    pub fn all_do_their_duty(&self) -> bool {
        let members = self.oracle.members();
        let is_settled = |member: &Member| {
            matches!(member.role, MemberRole::Voter | MemberRole::Standby)
                && self.due_change(member).is_none()
        };
        let leader = self.nodes.iter().rfind(|node| node.duty == Duty::Voter).map(|node| node.id);
        members.iter().all(is_settled)
            && self.nodes.iter().all(|node| {
                let replica = node.process.as_ref().map(|process| process.shell.replica());
                node.members == *members && replica.is_some_and(|it| it.leader() == leader)
            })
    }

    /// True if no member is demoted or in maintenance, or may be so soon.
    fn has_plain_roles(&self) -> bool {
        let members = self.oracle.members();
        let mut open = self.requested.open(self.scheduler.now());
        members.is_plain() && open.all(|it| it.epoch() <= members.epoch() || it.is_plain())
    }

    /// True if all nodes vote and serve, follow the highest one, and know all commits.
    pub fn all_serve_under_the_highest(&self) -> bool {
        // The alive node with the highest id leads, and here all nodes are alive.
        let highest = self.nodes.last().map(|node| node.id);
        if self.oracle.members().voters() < self.nodes.len() || !self.has_plain_roles() {
            return false;
        }
        self.nodes.iter().all(|node| {
            let process = node.process.as_ref().filter(|process| !process.stopping);
            let status = process.map(|process| process.shell.replica().status());
            status.is_some_and(|status| {
                let serves = status.quorum && status.role != RoleName::Joining;
                status.leader == highest && serves && status.commit == self.oracle.commits()
            })
        })
    }

    /// True if every node has applied all that is committed, and all have the same digest.
    pub fn all_agree(&self) -> bool {
        let reached = |node: &SimNode| {
            let process = node.process.as_ref()?;
            let status = process.shell.replica().status();
            let handed = self.oracle.replicas[node.position()].handed();
            // Idle: all committed entries are applied, and all entries durable.
            let idle = process.writer.applied().index == handed && status.durable == status.last;
            idle.then_some((handed, self.oracle.states.digest_of(node.position())))
        };
        let first = reached(&self.nodes[0]);
        first.is_some_and(|(index, _)| index == self.oracle.commits())
            && self.nodes.iter().all(|node| reached(node) == first)
    }

    /// True if every eventual write is in the log.
    pub fn all_drained(&self) -> bool {
        self.nodes.iter().filter_map(|node| node.process.as_ref()).all(|process| {
            let backlog = process.shell.replica().status().backlog;
            backlog.0 == 0 && process.writer.store().slots.overlaid() == 0
        })
    }

    /// True if no element is on its way to a client, or back.
    pub fn pops_are_idle(&self) -> bool {
        let mut processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
        processes.all(|process| process.pops.borrow().is_idle())
    }

    /// True if no node holds a field with an expiry that a run can reach.
    pub fn all_fields_are_swept(&self) -> bool {
        let is_timed = |it: &Record| it.first_field_expiry().is_some_and(|at| at.0 < FAR_EXPIRY_MS);
        let has_timed = |store: &Store| store.slots.base_records().iter().any(is_timed);
        let mut processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
        !self.plan.has(Feature::FieldExpiry) || !processes.any(|it| has_timed(&it.writer.store()))
    }

    /// True if every reader knows all changes.
    pub fn all_changes_are_told(&self) -> bool {
        self.workloads.feed_readers.know_all(&self.oracle.changes)
    }

    /// True if each searcher has had an answer in calm, and no temporary index is left.
    pub fn are_queries_answered(&self) -> bool {
        self.workloads.searchers.are_content() && !self.workloads.temporary.is_busy()
    }

    /// True if no open connection of a pipeliner waits for a reply.
    pub fn are_pipelines_answered(&self) -> bool {
        self.workloads
            .pipeliners
            .are_answered(|client| self.load.clients[client].connection.is_some())
    }

    /// True if each node knows that the archive can restore `index` or a later state, and that it
    /// is complete until `wall_ms`.
    pub fn has_archived(&self, index: Index, wall_ms: u64) -> bool {
        let mut processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
        !self.plan.has(Feature::Archive)
            || processes.all(|process| {
                let Some(threads) = &process.archive else { return false };
                let progress = threads.snapshots.progress();
                let head = threads.entries.head();
                let base = progress.newest.map_or(0, |name| name.index);
                progress.is_restorable
                    && head.is_some_and(|it| {
                        it.after <= base
                            && it.last >= index
                            && threads.entries.current_until().0 >= wall_ms
                    })
            })
    }

    /// True if each node has applied the whole stream of the source.
    pub fn all_have_caught_up(&self) -> bool {
        let end = self.source.map(SourceModel::offset);
        self.nodes.iter().all(|node| {
            let source =
                node.process.as_ref().and_then(|process| process.writer.store().following.source());
            source.is_some_and(|source| match source.progress {
                Progress::Streaming { offset, .. } => {
                    Some(offset) == end && source.behind_since.is_none()
                }
                _ => false,
            })
        })
    }

    /// A time shortly ahead of all clocks, in milliseconds since 1970.
    pub fn near_expiry(&self) -> u64 {
        (0..self.nodes.len()).map(|node| self.wall(node) / 1000).max().unwrap_or(0) + TTL_MS
    }

    /// True if all clocks have passed this time, and a new entry would get a later one.
    pub fn has_passed(&self, expiry: u64) -> bool {
        self.nodes.iter().enumerate().all(|(node, machine)| {
            let replica = machine.process.as_ref().map(|it| it.shell.replica());
            let logged = replica.and_then(|it| it.entry_time(self.local(node)));
            self.wall(node) / 1000 > expiry && logged.is_none_or(|time| time.0 > expiry)
        })
    }

    /// The bytes of working memory that the uploads of a node hold.
    pub fn reserved_for_uploads(&self, node: usize) -> usize {
        self.nodes[node].process.as_ref().map_or(0, |it| it.uploads.limits.working_memory.used())
    }

    /// All nodes, and all requests without a reply.
    pub fn describe(&self) -> String {
        let nodes = self.nodes.iter().map(|node| {
            let status = node.process.as_ref().map(|process| process.shell.replica().status());
            let log = self.oracle.replicas[node.position()].log();
            let standing = node.process.as_ref().map(|_| &log.hard.standing);
            let archive = node.process.as_ref().and_then(|process| process.archive.as_ref());
            let archive = archive.map(|threads| format!(" {threads:?}")).unwrap_or_default();
            format!("\n    {} {standing:?} {status:?}{archive}", node.id)
        });
        let open =
            self.load.requests.iter().enumerate().filter(|(_, r)| r.state == RequestState::Open);
        nodes.chain(open.map(|(at, request)| format!("\n    request {at}: {request:?}"))).collect()
    }

    /// The numbers of the run so far.
    pub fn report(&self) -> Report {
        let requests = &self.load.requests;
        let answered =
            requests.iter().filter(|r| matches!(r.state, RequestState::Done { .. })).count();
        Report {
            trace_hash: self.journal.trace().hash(),
            nodes: self.nodes.len(),
            faults: self.nemesis.struck().len() as u64,
            events: self.scheduler.steps(),
            commits: self.oracle.commits(),
            terms_led: self.oracle.elections.terms_led(),
            snapshots: self.oracle.states.snapshots(),
            restored: self.oracle.states.restored(),
            requests: requests.len() as u64,
            answered: answered as u64,
            coverage: self.coverage.clone(),
            eventual: self.oracle.eventual.acknowledged(),
            ..Report::default()
        }
    }
}
