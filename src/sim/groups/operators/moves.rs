//! The operator who moves slots to and fro. It has no state: it reads the committed layouts.

use std::sync::Arc;

use nodesync_base::clock::Now;
use nodesync_base::types::GroupId;
use nodesync_base::types::groups::{GroupStep, Order, SlotRange};
use nodesync_commands::GroupStepExt;
use nodesync_service::{ForwardedRequest, ReplyTo, Request, RoutedCommand};
use nodesync_store::slot::slot_number;

use crate::groups::running::RunningGroups;
use crate::node::sweeps::Nobody;
use crate::stage::Stage;
use crate::state::{Address, TAGS};

/// The operator may order a move, or cancel one. `leaver` is the group that is to be removed.
pub fn order_moves(groups: &mut RunningGroups, leaver: Option<usize>) {
    if groups.worlds.one_in(groups.worlds.plan.order_every) {
        let order = draw_order(groups);
        let at = groups.worlds.any_node();
        let source = groups.oracle.committed.holder(order.slots.first);
        // A group that has an order refuses another one.
        let is_busy = source.is_none_or(|layout| layout.order.is_some());
        let leaver = leaver.and_then(|place| groups.oracle.committed.layout(place));
        // An order may still bring slots to a group that is about to leave, but seldom.
        let is_busy =
            is_busy || leaver.is_some_and(|it| order.to == it.own || it.holds(order.slots.first));
        if groups.worlds.rng.chance(1, 60) {
            give_order(groups, at, GroupStep::Cancel("cancelled".into()));
        } else if !is_busy || groups.worlds.rng.chance(1, 20) {
            give_order(groups, at, GroupStep::Order(order));
        }
    }
}

/// An order that takes the slot of a tag to another group, perhaps with its neighbours.
pub fn draw_order(groups: &mut RunningGroups) -> Order {
    let slot = slot_number(TAGS[groups.worlds.rng.below(TAGS.len() as u64) as usize].as_bytes());
    let reach = [0, 0, 0, 1, 200, 700][groups.worlds.rng.below(6) as usize];
    let count = groups.worlds.len() as u64;
    let from = groups.oracle.committed.holder(slot).map_or(1, |it| it.own.0);
    Order {
        slots: SlotRange { first: slot - reach, last: slot + reach },
        to: GroupId(1 + ((u64::from(from) + groups.worlds.rng.below(count - 1)) % count) as u32),
        rate: if groups.worlds.rng.chance(1, 8) { 20_000 } else { 0 },
    }
}

/// Sends an order, or its cancellation, to a node.
pub fn give_order(groups: &mut RunningGroups, Address { group, node }: Address, step: GroupStep) {
    let process = groups.worlds[group].nodes()[node].process.as_ref();
    // A connection refuses it while its node knows one group only.
    if process.is_none_or(|process| !process.writer.store().has_groups()) {
        return;
    }
    groups.worlds.note(group, || format!("ORDER at #{node}: {step:?}"));
    let commands = RoutedCommand::decode_all(&step.command());
    let request = Request::Forwarded(ForwardedRequest::Write(commands));
    let reply_to = ReplyTo { inbox: Arc::new(Nobody), ticket: 0, deadline: Now(u64::MAX) };
    groups.act(group, |world| {
        world.node(node).turn(|process, now| process.shell.ask(now, request, reply_to))
    });
}
