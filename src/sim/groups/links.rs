//! The connections that carry calls. They behave like TCP: messages keep their order and never come
//! twice. A cut holds them up in silence. A break loses responses, and the caller hears of it.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::codec::ByteForm;
use nodesync_base::types::Outcome;
use nodesync_groups::{Addressed, Body, Call, GroupInput, Response};

use super::federation::Federation;
use super::state::links::{Cut, End, Link, Message};
use crate::features::Feature;
use crate::stage::Stage;
use crate::state::{Address, Sent};
use crate::workloads::cluster::Cluster;

impl Federation {
    /// The process that runs at an address.
    fn end(&self, address: Address) -> Option<End> {
        Some((address, self.worlds[address.group].nodes()[address.node].life()?))
    }

    fn is_alive(&self, end: End) -> bool {
        self.end(end.0) == Some(end)
    }

    /// A message leaves a node.
    pub fn send(&mut self, from: Address, sent: Sent) {
        match sent {
            Sent::Call(address, number, bytes) => {
                let (Some(caller), to) = (self.end(from), Address::parse(&address)) else { return };
                let Some(way) = self.connect(caller, to) else {
                    let at = self.arrival(from, to);
                    let input = GroupInput::Unsent(number);
                    return self.links.push(at, Message { to: caller, link: None, input });
                };
                self.count_call(&bytes);
                self.put_on_link(way, 1, GroupInput::Call { way: way as u64, number, bytes });
            }
            Sent::Response(way, number, bytes) => {
                self.check_response(way as usize, &bytes);
                self.put_on_link(way as usize, 0, GroupInput::Response(number, bytes));
                self.read_calls_after(from, |reader| reader.long_calls.end(way, number));
            }
            Sent::Publication(publication) => {
                let nodes = 0..self.worlds[from.group].nodes().len();
                nodes.for_each(|node| self.hear(Address { node, ..from }, &publication));
            }
            Sent::Delivery(publication) => self.hear(from, &publication),
        }
    }

    /// The way of the caller's connection to an address. `None` if no process listens there.
    fn connect(&mut self, caller: End, to: Address) -> Option<usize> {
        let open = self.links.open.get(&(caller.0, to)).copied();
        // A caller that has not noticed the death of its callee still writes into the old one.
        if let Some(way) = open.filter(|way| self.links.all[*way].ends[0] == caller) {
            return Some(way);
        }
        let ends = [caller, self.end(to)?];
        let way = self.links.all.len();
        self.links.all.push(Link { ends, latest: [self.now; 2], closed_at: [Now(u64::MAX); 2] });
        self.links.open.insert((caller.0, to), way);
        Some(way)
    }

    fn put_on_link(&mut self, way: usize, end: usize, input: GroupInput) {
        let ends = self.links.all[way].ends;
        let at = self.arrival(ends[1 - end].0, ends[end].0).max(self.links.all[way].latest[end]);
        self.links.all[way].latest[end] = at;
        self.links.push(at, Message { to: ends[end], link: Some((way, end)), input });
    }

    /// The time at which a message that leaves now has travelled from one node to another.
    fn arrival(&mut self, from: Address, to: Address) -> Now {
        let is_slow = !self.calm && !self.options.gentle && self.rng.chance(1, 200);
        let usual = self.plan.travel_micros.min(if self.calm { 1_000 } else { u64::MAX });
        let micros = 1 + self.rng.below(if is_slow { 1_000_000 } else { usual });
        let holds = |cut: &&Cut| {
            (cut.from, cut.to) == (from.group, to.group) && cut.nodes >> from.node & 1 == 1
        };
        let free_at = self.links.cuts.iter().filter(holds).map(|cut| cut.until).max();
        let [there, back] =
            [from, to].map(|end| self.worlds[end.group].view().nemesis.slowness().round_trip / 2);
        free_at.unwrap_or_default().max(self.now) + there.max(back) + Duration::from_micros(micros)
    }

    /// The next message comes to the end of its link.
    pub fn deliver(&mut self) {
        let Some((_, Message { to, link, input })) = self.links.under_way.pop_first() else {
            return;
        };
        let is_open = link.is_none_or(|(way, end)| self.now < self.links.all[way].closed_at[end]);
        if is_open && self.is_alive(to) {
            self.receive_message(to.0, input);
        }
    }

    /// Callers notice that their callees have died, sooner or later.
    pub fn notice_dead_ends(&mut self) {
        let is_dead = |way: &usize| !self.links.all[*way].ends.iter().all(|it| self.is_alive(*it));
        let dead: Vec<usize> = self.links.open.values().copied().filter(is_dead).collect();
        for way in dead {
            if self.calm || self.rng.chance(1, 3) {
                self.break_link(way, self.now);
            }
        }
    }

    /// Any open connection breaks. Calls that are on their way may still arrive.
    pub fn break_any_link(&mut self) {
        let nth = self.rng.below(self.links.open.len().max(1) as u64) as usize;
        if let Some(&way) = self.links.open.values().nth(nth) {
            let linger = Duration::from_secs(self.rng.below(2) * 10);
            self.coverage.count("links broken");
            self.break_link(way, self.now + linger);
        }
    }

    /// All connections break over which a group is called.
    pub fn break_links_to(&mut self, group: usize) {
        let open = self.links.open.iter().filter(|((_, callee), _)| callee.group == group);
        let ways: Vec<usize> = open.map(|(_, way)| *way).collect();
        ways.into_iter().for_each(|way| self.break_link(way, Now(u64::MAX)));
    }

    /// Ends all connections of a group whose machines are gone. Its successor uses the same
    /// addresses, and the same numbers for its lives.
    pub fn disconnect(&mut self, group: usize) {
        let is_concerned = |link: &Link| link.ends.iter().any(|end| end.0.group == group);
        let concerned = |way: &usize| is_concerned(&self.links.all[*way]);
        let open: Vec<usize> = self.links.open.values().copied().filter(concerned).collect();
        // Calls of the former group may still reach the others.
        open.into_iter().for_each(|way| self.break_link(way, Now(u64::MAX)));
        self.links.under_way.retain(|_, message| message.to.0.group != group);
        // A caller that has restarted has replaced its link without a break. A late response on
        // the old one must not reach the successor.
        for link in self.links.all.iter_mut().filter(|link| link.ends[0].0.group == group) {
            link.closed_at[0] = link.closed_at[0].min(self.now);
        }
    }

    /// A connection ends: at once for its caller, and at `callee_at` for its callee.
    fn break_link(&mut self, way: usize, callee_at: Now) {
        let [caller, callee] = self.links.all[way].ends;
        self.links.all[way].closed_at = [self.now, callee_at];
        self.links.open.remove(&(caller.0, callee.0));
        if callee_at <= self.now && self.is_alive(callee) {
            self.read_calls_after(callee.0, |reader| reader.close(way as u64));
        }
        if self.is_alive(caller) {
            let input = GroupInput::LinkLost(callee.0.text());
            self.act(caller.0.group, |world| world.nodes()[caller.0.node].tell_groups(input));
        }
    }

    fn count_call(&mut self, bytes: &[u8]) {
        self.coverage.count(match Addressed::from_bytes(bytes).map(|it| it.call) {
            Ok(Call::Write { .. } | Call::RenderedWrite { .. }) => "calls that write",
            Ok(Call::Read { .. } | Call::RenderedRead { .. }) => "calls that read",
            Ok(Call::Survey { .. }) => "calls that read all keys",
            Ok(Call::Job { .. }) => "calls with scripts",
            Ok(Call::Validate { .. }) => "calls that validate reads",
            Ok(Call::Watch { .. } | Call::AwaitElements { .. }) => "calls that wait for an element",
            _ => return,
        });
    }

    fn check_response(&mut self, way: usize, bytes: &[u8]) {
        match Response::from_bytes(bytes).map(|response| response.body) {
            Ok(Body::Outcomes(all)) if all.iter().any(|it| matches!(it, Outcome::Elsewhere(_))) => {
                self.coverage.count("calls that found their slot elsewhere");
                self.check_level_of_stop_reasons(self.links.all[way].ends[0].0.group, &all);
            }
            Ok(Body::Fetched { .. }) => self.worlds[0].coverage().exercise(Feature::LongResponses),
            Ok(Body::Window { .. }) => self.worlds[0].coverage().exercise(Feature::WorkingMemory),
            Ok(Body::Unserved(why)) => {
                self.check_level_of_refusal(self.links.all[way].ends[0].0.group, why);
            }
            _ => {}
        }
    }
}
