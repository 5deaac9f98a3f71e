//! The operators of the cluster: they order moves, cancel them, make backups and restore groups.

use std::mem;
use std::sync::Arc;

use nodesync_base::clock::Now;
use nodesync_base::types::groups::{GroupStep, Layout, Order, Ownership, SlotRange, SlotSet};
use nodesync_base::types::{Founding, GroupId};
use nodesync_commands::GroupStepExt;
use nodesync_service::{ForwardedRequest, ReplyTo, Request, RoutedCommand};
use nodesync_store::slot::slot_number;
use nodesync_store::testing::replay::values;
use nodesync_store::{Snapshot, Writer};

use super::federation::Federation;
use crate::node::sweeps::Nobody;
use crate::stage::Stage;
use crate::state::{Address, Death, TAGS};
use crate::workloads::cluster::Cluster;

/// The most restores of a run.
const RESTORES_MAX: usize = 2;

impl Federation {
    /// The operators have their turn.
    pub fn operate(&mut self) {
        if self.one_in(self.plan.order_every) {
            let order = self.draw_order();
            let at = self.any_node();
            let source = self.holder(order.slots.first);
            // A group that has an order refuses another one.
            let is_busy = source.is_none_or(|layout| layout.order.is_some());
            let leaver = self.removals.leaver.and_then(|place| self.ownership.layout(place));
            // An order may still bring slots to a group that is about to leave, but seldom.
            let is_busy = is_busy
                || leaver.is_some_and(|it| order.to == it.own || it.holds(order.slots.first));
            if self.rng.chance(1, 60) {
                self.give_order(at, GroupStep::Cancel("cancelled".into()));
            } else if !is_busy || self.rng.chance(1, 20) {
                self.give_order(at, GroupStep::Order(order));
            }
        }
        self.work_on_removal();
        let Address { group, .. } = self.any_node();
        // An old backup has missed more moves.
        let every = if self.restores.backups[group].is_some() { 150 } else { 10 };
        // The last group of a cluster is restored as a new cluster.
        let has_others = self.ownership.layout(group).is_some_and(|it| it.groups.len() > 1);
        if self.plan.restore_every > 0
            && self.one_in(every)
            && self.all_have_entered()
            && has_others
        {
            self.restores.backups[group] = Some(self.ownership.states[group].snapshot());
        }
        if self.one_in(self.plan.restore_every) && self.restores.former.len() < RESTORES_MAX {
            self.restore(group);
        }
    }

    /// True if every group knows all groups, or their removals.
    pub fn all_have_entered(&self) -> bool {
        let groups = self.worlds.len();
        let last = GroupId(groups as u32);
        let knows_all = |it: &Layout| it.groups.contains_key(&last) || it.is_removed(last);
        self.ownership.layouts().filter(|(_, it)| knows_all(it)).count() == groups
    }

    /// The layout of the group that holds a slot.
    fn holder(&self, slot: u16) -> Option<Arc<Layout>> {
        self.ownership.layouts().map(|(_, layout)| layout).find(|layout| layout.holds(slot))
    }

    /// An order that takes the slot of a tag to another group, perhaps with its neighbours.
    pub fn draw_order(&mut self) -> Order {
        let slot = slot_number(TAGS[self.rng.below(TAGS.len() as u64) as usize].as_bytes());
        let reach = [0, 0, 0, 1, 200, 700][self.rng.below(6) as usize];
        let groups = self.worlds.len() as u64;
        let from = self.holder(slot).map_or(1, |it| it.own.0);
        Order {
            slots: SlotRange { first: slot - reach, last: slot + reach },
            to: GroupId(1 + ((u64::from(from) + self.rng.below(groups - 1)) % groups) as u32),
            rate: if self.rng.chance(1, 8) { 20_000 } else { 0 },
        }
    }

    /// Sends an order, or its cancellation, to a node.
    pub fn give_order(&mut self, Address { group, node }: Address, step: GroupStep) {
        let process = self.worlds[group].nodes()[node].process.as_ref();
        // A session refuses it while its node knows one group only.
        if process.is_none_or(|process| process.writer.store().layout_revision() == 0) {
            return;
        }
        self.note(group, || format!("ORDER at #{node}: {step:?}"));
        let commands = RoutedCommand::decode_all(&step.command());
        let request = Request::Forwarded(ForwardedRequest::Write(commands));
        let reply_to = ReplyTo { inbox: Arc::new(Nobody), ticket: 0, deadline: Now(u64::MAX) };
        self.act(group, |world| {
            world.node(node).turn(|it, now| it.shell.ask(now, request, reply_to))
        });
    }

    /// All machines of a group are lost, and new ones begin with its backup.
    pub fn restore(&mut self, place: usize) {
        let (Some(backup), Some(layout)) =
            (self.restores.backups[place].take(), self.ownership.layout(place))
        else {
            return;
        };
        self.restart_pipeliners();
        self.worlds.iter_mut().for_each(|world| world.workloads().temporary.start_over());
        self.worlds.iter_mut().for_each(|world| world.workloads().samplers.forget());
        self.act(place, |world| {
            (0..world.nodes().len()).for_each(|node| world.node(node).die(Death::PowerCut))
        });
        self.disconnect(place);
        self.note(place, || format!("IS RESTORED from index {}", backup.meta().index));
        self.coverage.count("groups restored");
        // Only the slots that another group holds, and keeps, are safe. A group that was just
        // restored itself may hold slots which it had given to this one.
        let is_sure = |(at, other): &(usize, Arc<Layout>)| {
            *at != place && other.ownership == Ownership::Valid
        };
        let mut forfeit = SlotSet::of(SlotRange::ALL);
        for (_, other) in self.ownership.layouts().filter(is_sure) {
            let leaving = other.leaving.filter(|leaving| leaving.to.group == layout.own);
            let leaving = leaving.map(|leaving| SlotSet::of(leaving.slots)).unwrap_or_default();
            forfeit = forfeit.without(&other.held().without(&leaving));
        }
        self.restores.forfeits.push((self.counters.0, forfeit));
        let keeper = self.ownership.layouts().map(|(_, it)| it.metadata_group()).max();
        self.restores.has_lost_users |= Some(layout.own) <= keeper;
        self.inspectors.begin_anew(place);
        self.tellers.begin_anew(place);
        self.setters.begin_anew(place);

        let former = &self.worlds[place];
        let plan = former.plan().clone();
        let trace = former.journal().trace().clone();
        let at_ms =
            (former.view().wall(0) / 1_000).max(layout.groups[&layout.own].founding.at_ms + 1);
        let founding = Founding { id: self.rng.bits() | 1, at_ms };
        let index = backup.meta().index;
        let backup = backup.refounded(founding, index);
        self.check_alone(&backup);
        self.ownership.restore(place, backup.clone());
        let world = self.found(place, plan, trace, Some(backup));
        self.restores.former.push(mem::replace(&mut self.worlds[place], world));
        (0..self.worlds.len()).for_each(|place| self.membership(place).has_seen_restore = true);
    }

    /// With `--alone` the same backup founds a separate cluster. It serves every slot, and has the
    /// keys of the group's own slots: none of a copy that was arriving.
    fn check_alone(&mut self, backup: &Snapshot) {
        let held = backup.layout().map(|layout| layout.held()).unwrap_or_default();
        let [mut in_place, mut alone] = [(); 2].map(|()| Writer::new());
        in_place.restore(backup.clone());
        alone.restore(backup.clone().alone());
        let store = alone.store();
        let keys = values(&alone);
        let serves_all = TAGS.iter().all(|tag| store.groups.serves_key(tag.as_bytes()));
        let are_own = keys.keys().all(|key| held.get(slot_number(key)));
        if !serves_all || !are_own || keys != values(&in_place) {
            let how = format!("{:?}, {:?}", store.layout(), keys.keys());
            self.fail("a backup alone owns all slots, with the keys of its group", how);
        }
    }
}
