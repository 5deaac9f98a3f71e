//! The connections that carry calls between nodes. They behave like TCP: messages keep their order
//! and never come twice. A cut holds them up in silence. A break loses responses, and the caller
//! hears of it. A link is known by its *way*, the number that its callee answers to.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::codec::ByteForm;
use nodesync_base::rng::Rng;
use nodesync_groups::{Addressed, Call, GroupInput};

use super::worlds::Worlds;
use crate::stage::Stage;
use crate::state::Address;

/// A process: its node and its life.
pub type End = (Address, u64);

/// All connections, and the messages on them.
#[derive(Debug, Default)]
pub struct CallNetwork {
    /// By their way.
    all: Vec<Link>,
    /// The ways of the open ones, by caller and callee.
    open: BTreeMap<(Address, Address), usize>,
    /// By the time of arrival, and then in the order of sending.
    under_way: BTreeMap<(Now, u64), Message>,
    sent: u64,
    cuts: Vec<Cut>,
}

/// One connection.
#[derive(Debug)]
struct Link {
    /// Caller and callee.
    ends: [End; 2],
    /// The time at which the latest message reaches each end.
    latest: [Now; 2],
    /// The moment from which each end gets no message.
    closed_at: [Now; 2],
}

/// A message under way.
#[derive(Debug)]
struct Message {
    to: End,
    /// The way and the end of its link; `None` for the news that a connection was refused.
    link: Option<(usize, usize)>,
    input: GroupInput,
}

/// No message travels from these nodes to that group for a while.
#[derive(Debug)]
pub struct Cut {
    pub from: usize,
    /// One bit for each node of `from`.
    pub nodes: u64,
    pub to: usize,
    pub until: Now,
}

impl CallNetwork {
    /// The time at which the next message arrives.
    pub fn next_at(&self) -> Option<Now> {
        self.under_way.keys().next().map(|(at, _)| *at)
    }

    /// Lets all messages arrive later.
    pub fn postpone(&mut self, by: Duration) {
        let later = |((at, sent), message)| ((at + by, sent), message);
        self.under_way = std::mem::take(&mut self.under_way).into_iter().map(later).collect();
        self.all.iter_mut().for_each(|link| link.latest = link.latest.map(|at| at + by));
    }

    /// The caller of a link.
    pub fn caller(&self, link_id: usize) -> Address {
        self.all[link_id].ends[0].0
    }

    /// The messages under way, in the order of their arrival.
    pub fn under_way(&self) -> impl Iterator<Item = &GroupInput> {
        self.under_way.values().map(|message| &message.input)
    }

    /// Draws an open link.
    pub fn any_link(&self, rng: &mut Rng) -> Option<usize> {
        self.open.values().nth(rng.below(self.open.len().max(1) as u64) as usize).copied()
    }

    /// The open links over which a group is called.
    pub fn links_to(&self, group: usize) -> Vec<usize> {
        let open = self.open.iter().filter(|((_, callee), _)| callee.group == group);
        open.map(|(_, link_id)| *link_id).collect()
    }

    /// The open links with an end in a group.
    pub fn links_of(&self, group: usize) -> Vec<usize> {
        let is_concerned =
            |link_id: &usize| self.all[*link_id].ends.iter().any(|end| end.0.group == group);
        self.open.values().copied().filter(is_concerned).collect()
    }

    /// Closes a link for its caller and its callee at these times. Returns both processes.
    pub fn close(&mut self, link_id: usize, closed_at: [Now; 2]) -> [End; 2] {
        let [caller, callee] = self.all[link_id].ends;
        self.all[link_id].closed_at = closed_at;
        self.open.remove(&(caller.0, callee.0));
        [caller, callee]
    }

    /// Drops all messages for a group whose machines are gone, also those that are sent later.
    pub fn forget_group(&mut self, group: usize, now: Now) {
        self.under_way.retain(|_, message| message.to.0.group != group);
        // A caller that has restarted has replaced its link without a break. A late response on
        // the old one must not reach the successor.
        for link in self.all.iter_mut().filter(|link| link.ends[0].0.group == group) {
            link.closed_at[0] = link.closed_at[0].min(now);
        }
    }

    /// Drops the messages on the links between two groups.
    pub fn drop_messages_between(&mut self, one: usize, other: usize) {
        self.under_way.retain(|_, message| {
            let ends =
                message.link.map(|(link_id, _)| self.all[link_id].ends.map(|end| end.0.group));
            ends != Some([one, other]) && ends != Some([other, one])
        });
    }

    /// Drops all messages under way.
    pub fn drop_messages(&mut self) {
        self.under_way.clear();
    }

    /// Holds up the messages that are sent from now on.
    pub fn cut(&mut self, cut: Cut) {
        self.cuts.push(cut);
    }

    /// Forgets the cuts that have ended by `now`.
    pub fn forget_ended_cuts(&mut self, now: Now) {
        self.cuts.retain(|cut| cut.until > now);
    }

    /// Ends all cuts. The messages that they have held up keep their times of arrival.
    pub fn end_cuts(&mut self) {
        self.cuts.clear();
    }

    /// A call leaves a node for the node with this address.
    pub fn send_call(
        &mut self,
        worlds: &mut Worlds,
        from: Address,
        address: &str,
        number: u64,
        bytes: Bytes,
    ) {
        let (Some(caller), to) = (end_at(worlds, from), Address::parse(address)) else { return };
        let Some(link_id) = self.connect(worlds, caller, to) else {
            let at = self.arrival(worlds, from, to);
            let input = GroupInput::Unsent(number);
            return self.push(at, Message { to: caller, link: None, input });
        };
        count_call(worlds, &bytes);
        self.put_on_link(
            worlds,
            link_id,
            1,
            GroupInput::Call { link_id: link_id as u64, number, bytes },
        );
    }

    /// A response leaves the callee of a link.
    pub fn send_response(
        &mut self,
        worlds: &mut Worlds,
        link_id: usize,
        number: u64,
        bytes: Bytes,
    ) {
        self.put_on_link(worlds, link_id, 0, GroupInput::Response(number, bytes));
    }

    /// Takes the next message off its link. `None` if that end is closed, or its process is dead.
    pub fn take_next(&mut self, worlds: &Worlds) -> Option<(Address, GroupInput)> {
        let (_, Message { to, link, input }) = self.under_way.pop_first()?;
        let is_open =
            link.is_none_or(|(link_id, end)| worlds.now() < self.all[link_id].closed_at[end]);
        (is_open && is_alive(worlds, to)).then_some((to.0, input))
    }

    /// The open links of which an end has died.
    pub fn dead_links(&self, worlds: &Worlds) -> Vec<usize> {
        let is_dead =
            |link_id: &usize| !self.all[*link_id].ends.iter().all(|end| is_alive(worlds, *end));
        self.open.values().copied().filter(is_dead).collect()
    }

    /// The way of the caller's connection to an address. `None` if no process listens there.
    fn connect(&mut self, worlds: &Worlds, caller: End, to: Address) -> Option<usize> {
        let open = self.open.get(&(caller.0, to)).copied();
        // A caller that has not noticed the death of its callee still writes into the old one.
        if let Some(link_id) = open.filter(|link_id| self.all[*link_id].ends[0] == caller) {
            return Some(link_id);
        }
        let ends = [caller, end_at(worlds, to)?];
        let link_id = self.all.len();
        self.all.push(Link { ends, latest: [worlds.now(); 2], closed_at: [Now(u64::MAX); 2] });
        self.open.insert((caller.0, to), link_id);
        Some(link_id)
    }

    fn put_on_link(&mut self, worlds: &mut Worlds, link_id: usize, end: usize, input: GroupInput) {
        let ends = self.all[link_id].ends;
        let at =
            self.arrival(worlds, ends[1 - end].0, ends[end].0).max(self.all[link_id].latest[end]);
        self.all[link_id].latest[end] = at;
        self.push(at, Message { to: ends[end], link: Some((link_id, end)), input });
    }

    /// The time at which a message that leaves now has travelled from one node to another.
    fn arrival(&self, worlds: &mut Worlds, from: Address, to: Address) -> Now {
        let is_slow = !worlds.is_calm() && !worlds.options.gentle && worlds.rng.chance(1, 200);
        let usual = worlds.plan.travel_micros.min(if worlds.is_calm() { 1_000 } else { u64::MAX });
        let micros = 1 + worlds.rng.below(if is_slow { 1_000_000 } else { usual });
        let holds = |cut: &&Cut| {
            (cut.from, cut.to) == (from.group, to.group) && cut.nodes >> from.node & 1 == 1
        };
        let free_at = self.cuts.iter().filter(holds).map(|cut| cut.until).max();
        let [there, back] =
            [from, to].map(|end| worlds[end.group].view().nemesis.slowness().round_trip / 2);
        free_at.unwrap_or_default().max(worlds.now())
            + there.max(back)
            + Duration::from_micros(micros)
    }

    /// Lets a message arrive at `at`.
    fn push(&mut self, at: Now, message: Message) {
        self.sent += 1;
        self.under_way.insert((at, self.sent), message);
    }
}

/// The process that runs at an address.
fn end_at(worlds: &Worlds, address: Address) -> Option<End> {
    Some((address, worlds[address.group].nodes()[address.node].life()?))
}

/// True while the process at an end of a link runs.
pub fn is_alive(worlds: &Worlds, end: End) -> bool {
    end_at(worlds, end.0) == Some(end)
}

fn count_call(worlds: &mut Worlds, bytes: &[u8]) {
    worlds.coverage.count(match Addressed::from_bytes(bytes).map(|it| it.call) {
        Ok(Call::Write { .. } | Call::RenderedWrite { .. }) => "calls that write",
        Ok(Call::Read { .. } | Call::RenderedRead { .. }) => "calls that read",
        Ok(Call::Survey { .. }) => "calls that read all keys",
        Ok(Call::Job { .. }) => "calls with scripts",
        Ok(Call::Validate { .. }) => "calls that validate reads",
        Ok(Call::Watch { .. } | Call::AwaitElements { .. }) => "calls that wait for an element",
        _ => return,
    });
}
