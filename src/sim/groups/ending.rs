//! A whole run of a cluster: trouble, then calm, then judgement.

use std::collections::BTreeMap;
use std::time::Duration;

use nodesync_base::types::Level;
use nodesync_base::types::groups::{GroupStep, Layout, Order, SlotRange, SlotSet, Stage};
use nodesync_store::Writer;

use super::federation::Federation;
use super::ownership::words;
use crate::bank::Job;
use crate::checks::ending::{compare_states, judge, recover_from_disk};
use crate::linearizability::queue::QueueStep;
use crate::linearizability::{Action, Operation};
use crate::nemesis::strikes::calm_down;
use crate::oracle::cold_values::{IS_HEALED, are_healed};
use crate::report::Report;
use crate::stage::{RECOVERY_MAX, SERVICE_MAX, Stage as _};
use crate::state::RequestState;
use crate::state::clock::{SKEW_MICROS, exact_wall};
use crate::trace::mix;
use crate::workloads::cluster::Cluster;

/// The time that new groups need to enter the cluster if no fault strikes.
const ENTRY: Duration = Duration::from_secs(2);

/// The time for which a destination has no quorum.
const OUTAGE: Duration = Duration::from_secs(3_600);

/// An operator repeats an order or a backup, and a client a look at a queue, at most this often.
pub(super) const ATTEMPTS: usize = 5;

impl Federation {
    /// The whole run. A broken promise is in the `failure` of a world afterwards.
    pub fn live(&mut self) -> Report {
        let end = self.now + ENTRY + self.options.trouble;
        let steps = self.options.steps;
        while self.now < end && steps.is_none_or(|steps| self.steps < steps) && !self.has_failed() {
            self.operate();
            self.strike();
            self.run_turn();
        }
        let steps = self.steps;
        let scenes = [
            Self::calm_down,
            Self::search_in_calm,
            Self::read_series_in_calm,
            Self::read_expired_keys_in_calm,
            Self::burst_in_calm,
            Self::read_long_value_in_calm,
            Self::remove_in_calm,
            Self::hold_contest,
            Self::move_in_calm,
            Self::move_beside_dead_standbys,
            Self::look_at_queues,
            Self::back_up_in_calm,
            Self::close_bank,
            Self::await_archives,
            Self::agree,
            Self::restore_past,
        ];
        for scene in scenes {
            if !self.has_failed() {
                scene(self);
            }
        }
        Report { steps, ..self.conclude() }
    }

    /// Judges a run whose nodes agree.
    pub fn conclude(&mut self) -> Report {
        let undecided = if self.has_failed() { 0 } else { self.judge() };
        Report { undecided, ..self.report() }
    }

    /// Heals everything. Cuts between groups end by themselves.
    pub fn calm_down(&mut self) {
        self.calm = true;
        (0..self.worlds.len()).for_each(|place| self.act(place, calm_down));
        self.wait("all groups reach the newest level", RECOVERY_MAX, |cluster| {
            let is_upgraded = |place: usize| {
                cluster.worlds[place].plan().old_releases.is_empty()
                    || cluster.level(place) == Level::NEWEST
            };
            (0..cluster.worlds.len()).all(is_upgraded)
        });
        self.wait(IS_HEALED, RECOVERY_MAX, |it| it.worlds.iter().all(|it| are_healed(it.nodes())));
        self.settle();
    }

    fn read_series_in_calm(&mut self) {
        self.wait("time series are read", RECOVERY_MAX, |cluster| {
            cluster
                .remaining()
                .iter()
                .all(|place| cluster.worlds[*place].view().workloads.samplers.are_content())
        });
    }

    /// The archive of each group catches up, and is judged.
    fn await_archives(&mut self) {
        for place in 0..self.worlds.len() {
            let world = &self.worlds[place];
            let index = world.oracle().commits();
            let wall_ms = world.view().wall(0) / 1000;
            self.wait("the archive catches up", RECOVERY_MAX, |cluster| {
                cluster.worlds[place].view().has_archived(index, wall_ms)
            });
            self.worlds[place].check_archive();
        }
    }

    /// All groups see all constants and have equal metadata, and the nodes of each group agree.
    pub fn agree(&mut self) {
        self.wait("multi-key reads are served", RECOVERY_MAX, |it| it.inspectors.are_content());
        self.wait("all groups have the same metadata", SERVICE_MAX, Federation::have_same_metadata);
        self.wait("all locks end", SERVICE_MAX, Federation::are_unlocked);
        self.wait("all decisions are forgotten", SERVICE_MAX, Federation::have_forgotten_decisions);
        self.wait(
            "all reservations are returned",
            RECOVERY_MAX,
            Federation::is_working_memory_free,
        );
        self.wait("clients learn of all changes", SERVICE_MAX, |cluster| {
            cluster.worlds.iter().all(|world| world.view().all_changes_are_told())
        });
        self.wait("all nodes agree", RECOVERY_MAX, |cluster| {
            cluster
                .worlds
                .iter()
                .all(|world| world.view().all_drained() && world.view().all_agree())
        });
    }

    /// Lets the cluster go on until `done`. Fails the promise `what` if that takes too long.
    pub fn wait(&mut self, what: &'static str, wait_max: Duration, done: impl Fn(&Self) -> bool) {
        if !self.run_until(wait_max, done) {
            let layouts =
                self.ownership.layouts().map(|(at, it)| format!("\n    {at}: {}", words(&it)));
            let locks = self.ownership.states.iter().map(Writer::store).map(|store| {
                format!(
                    "\n    {:?} {:?}",
                    store.groups.locks.open_transactions(),
                    store.groups.locks.decisions()
                )
            });
            let how: String = layouts
                .chain(locks)
                .chain(self.worlds.iter().map(|world| world.view().describe()))
                .collect();
            self.fail(what, format!("not within {wait_max:?}:{how}"));
        }
    }

    /// Lets the cluster go on until `done`, at most for `wait_max`. True if it is done.
    pub fn run_until(&mut self, wait_max: Duration, done: impl Fn(&Self) -> bool) -> bool {
        let limit = self.now + wait_max;
        while !done(self) {
            if self.now >= limit || self.has_failed() {
                return false;
            }
            self.run_turn();
        }
        true
    }

    /// Waits until all groups work, and no move is under way.
    pub fn settle(&mut self) {
        self.wait("the highest node leads, all serve, all requests end", RECOVERY_MAX, |cluster| {
            cluster.worlds.iter().all(|world| {
                world.view().all_serve_under_the_highest() && world.view().load.all_ended()
            })
        });
        self.wait("a new group enters its cluster", RECOVERY_MAX, Federation::all_have_entered);
        self.wait("each pipelined request ends", RECOVERY_MAX, |cluster| {
            cluster.worlds.iter().all(|world| world.view().are_pipelines_answered())
        });
        self.wait("all moves end, and every slot is served", RECOVERY_MAX, Federation::is_at_rest);
    }

    fn is_at_rest(&self) -> bool {
        let is_idle =
            |it: &Layout| it.order.is_none() && it.leaving.is_none() && it.arriving.is_none();
        let served: usize = self.ownership.layouts().map(|(_, it)| it.served().len()).sum();
        served == SlotRange::ALL.slots().len()
            && self.ownership.layouts().all(|(_, it)| is_idle(&it))
    }

    /// An order completes, also if its destination loses its quorum on the way.
    fn move_in_calm(&mut self) {
        let order = self.draw_order();
        let destination = self.ownership.layouts().find(|(_, it)| it.own == order.to);
        let destination = destination.filter(|(place, _)| self.remaining().contains(place));
        let Some((place, _)) = destination else { return };
        let has_all = |cluster: &Federation| {
            let served = cluster.ownership.layout(place).map(|it| it.served()).unwrap_or_default();
            SlotSet::of(order.slots).without(&served).is_empty()
        };
        for attempt in 0..ATTEMPTS {
            if has_all(self) || self.has_failed() || self.has_log_ahead() {
                return;
            }
            let at = self.any_node();
            self.give_order(at, GroupStep::Order(order));
            if attempt == 0 && self.plan.has_outage {
                self.suffer_outage(place, order);
            }
            self.run_until(Duration::from_secs(1), has_all);
            self.settle();
        }
        self.wait("a slot migration completes", SERVICE_MAX, has_all);
    }

    /// True if the time of a log is ahead of all sound clocks. Its group rightly refuses moves.
    pub fn has_log_ahead(&self) -> bool {
        let world = &self.worlds[0];
        let wall = exact_wall(world.now()).saturating_add_signed(SKEW_MICROS);
        self.ownership.states.iter().any(|state| state.store().time().0 > wall / 1_000 + 100)
    }

    /// The destination of an order loses its quorum for an hour, if possible during the move.
    fn suffer_outage(&mut self, place: usize, order: Order) {
        let is_frozen =
            |it: &Federation| it.ownership.layouts().any(|(_, it)| it.frozen().is_some());
        let has_begun = |cluster: &Federation| {
            cluster
                .ownership
                .layouts()
                .any(|(_, it)| it.leaving.is_some_and(|it| it.to.group == order.to))
        };
        self.run_until(Duration::from_secs(1), has_begun);
        self.take_quorum(place);
        self.coverage.count("hours without a quorum");
        // Before `give`, the source ends the attempt by itself. After it, the slots wait.
        let is_free = |cluster: &Federation| {
            let mut others = cluster.ownership.layouts().filter(|(other, _)| *other != place);
            !is_frozen(cluster)
                && others.all(|(_, it)| it.leaving.is_none_or(|it| it.stage == Stage::Given))
        };
        self.wait("a dead destination locks no slot", SERVICE_MAX, is_free);
        self.leap(OUTAGE);
        self.run_until(Duration::from_secs(1), |_| false);
        self.act(place, calm_down);
    }

    /// A client looks at what is left in the queues of all groups.
    fn look_at_queues(&mut self) {
        self.wait("elements are put back", SERVICE_MAX, |cluster| {
            cluster.worlds.iter().all(|world| world.view().pops_are_idle())
        });
        let worlds = self.worlds.iter().chain(&self.restores.former);
        let mut queues: BTreeMap<_, _> =
            worlds.flat_map(|world| world.view().load.queues()).collect();
        let at = self.any_node();
        // A node with a low limit on pending requests takes only some of them in each round.
        for _ in 0..ATTEMPTS + queues.len() {
            let mut sent = Vec::new();
            for (key, kind) in &queues {
                let parts = vec![(key.clone(), Action::Queue(*kind, QueueStep::Look))];
                sent.extend(self.act(at.group, |world| {
                    let client = world.clients().add_client(at.node);
                    world.clients().send_requests(client, parts, false)
                }));
            }
            self.wait("fresh requests end", SERVICE_MAX, |it| {
                it.worlds[at.group].view().load.all_ended()
            });
            for request in
                sent.into_iter().map(|it| &self.worlds[at.group].view().load.requests[it])
            {
                if matches!(request.state, RequestState::Done { .. }) {
                    queues.remove(&request.key);
                }
            }
        }
        if !queues.is_empty() {
            self.fail("fresh requests are served", format!("{queues:?}"));
        }
    }

    /// Each teller transfers money from the hot account, and then keeps writing to it.
    pub fn hold_contest(&mut self) {
        self.wait("all requests to the bank end", SERVICE_MAX, |it| it.tellers.are_idle());
        self.tellers.is_contest = true;
        let have_won = |cluster: &Federation| cluster.tellers.all.iter().all(|it| it.has_won);
        self.wait("no transfer starves", SERVICE_MAX, have_won);
        self.tellers.is_contest = false;
    }

    /// A backup of all groups succeeds.
    fn back_up_in_calm(&mut self) {
        // The last group of a cluster writes its own snapshot.
        if self.plan.backup_every > 0 && self.remaining().len() > 1 {
            let have_ended = |cluster: &Federation| cluster.backups.running.is_empty();
            self.wait("all backups end", RECOVERY_MAX, have_ended);
            let before = self.backups.completed;
            let has_succeeded = |cluster: &Federation| cluster.backups.completed > before;
            // A cut between groups may outlast the trouble, and news of an upgrade takes a moment.
            for _ in 0..ATTEMPTS {
                self.begin_backup();
                self.wait("all backups end", RECOVERY_MAX, have_ended);
                if self.run_until(Duration::from_secs(1), has_succeeded) {
                    break;
                }
            }
            self.wait("a backup succeeds", Duration::ZERO, has_succeeded);
        }
    }

    /// A teller reads all books.
    pub fn close_bank(&mut self) {
        self.wait("all requests to the bank end", SERVICE_MAX, |it| it.tellers.are_idle());
        for book in self.tellers.bank.books() {
            self.tellers.final_reads.extend([(book, Job::Inventory), (book, Job::AuditByMget)]);
            self.wait("the bank is audited", SERVICE_MAX, |it| it.tellers.final_reads.is_empty());
        }
    }

    /// True if all groups have the metadata of the first one, with every acknowledged user.
    fn have_same_metadata(&self) -> bool {
        let digest = |place| self.metadata_digest(place);
        let users = self.ownership.states[0].store().users().get();
        let has_all = self.inspectors.users.iter().all(|name| users.get(name).is_some());
        (has_all || self.restores.has_lost_users)
            && (1..self.worlds.len()).all(|place| digest(place) == digest(0))
    }

    /// Judges states and histories. Returns the number of keys that were too tangled.
    fn judge(&mut self) -> u64 {
        let mut histories: BTreeMap<Vec<u8>, Vec<Operation>> = BTreeMap::new();
        for world in self.worlds.iter().chain(&self.restores.former) {
            for (key, history) in world.view().load.histories() {
                histories.entry(key).or_default().extend(history);
            }
        }
        histories.values_mut().for_each(|history| history.sort_by_key(|it| it.invoked));
        self.restores.excuse(&mut histories);
        self.judge_bank();
        self.judge_pipelines();
        for place in 0..self.worlds.len() {
            self.check_drained(place, SlotRange::ALL);
            compare_states(&mut self.worlds[place]);
            recover_from_disk(&mut self.worlds[place]);
        }
        judge(&mut self.worlds[0], histories)
    }

    /// The sums of the reports of all worlds.
    fn report(&self) -> Report {
        let mut sum = Report { events: self.steps, ..Report::default() };
        sum.coverage.groups = self.coverage.clone();
        sum.nodes = self.worlds.iter().map(|world| world.nodes().len()).sum();
        for report in
            self.worlds.iter().chain(&self.restores.former).map(|world| world.view().report())
        {
            sum.trace_hash = mix(sum.trace_hash, report.trace_hash);
            sum.add(&Report { events: 0, ..report });
        }
        sum
    }
}
