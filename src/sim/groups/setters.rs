//! Setters: clients that send MSETs of different keys to one node at the same moment, so that its
//! coordinator joins them. Each then reads its keys, which must agree with its own reply.

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use nodesync_base::types::groups::Branch;

use super::federation::Federation;
use super::state::setters::{Allowed, PREFIX, PairWrite};
use crate::bank::{Reply, end_after};
use crate::linearizability::Seen;
use crate::resp::take_all;
use crate::serializability::End;
use crate::stage::Stage;
use crate::state::TAGS;
use crate::workloads::cluster::Cluster;

/// A setter gives up after this time without a reply.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// The number of setters that write at once.
const CROWD: usize = 4;

const OWN_RESULT: &str = "a joined write has the result that its reply names";

/// True if a branch has the keys of several setters.
pub(super) fn is_joined(branch: &Branch) -> bool {
    let names = branch.read_set.iter().filter_map(|(key, _)| key.strip_prefix(PREFIX.as_bytes()));
    let setters = names.filter_map(|name| name.split(|byte| *byte == b':').next());
    setters.collect::<BTreeSet<_>>().len() > 1
}

impl Federation {
    /// The setters look for their replies, and a new crowd of them may begin.
    pub fn run_setters(&mut self) {
        for write in mem::take(&mut self.setters.writes) {
            self.follow_write(write);
        }
        let may_begin = !self.calm && self.setters.writes.len() < CROWD && self.all_have_entered();
        let Some(rng) = self.setters.rng.as_mut().filter(|_| may_begin) else { return };
        let group = rng.below(self.worlds.len() as u64) as usize;
        let node = rng.below(self.worlds[group].nodes().len() as u64) as usize;
        let tags = [(); CROWD].map(|()| [(); 2].map(|()| rng.below(TAGS.len() as u64) as usize));
        for [one, other] in tags.map(|pair| pair.map(|tag| TAGS[tag])) {
            self.setters.count += 1;
            let value = self.setters.count.to_string();
            let [one, other] = [("x", one), ("y", other)]
                .map(|(name, tag)| format!("{PREFIX}{value}:{name}{tag}"));
            let idle = self.setters.idle[group].pop();
            let client = idle.unwrap_or_else(|| self.worlds[group].new_client(node));
            self.act(group, |world| {
                world.hang_up(client);
                world.received(client).clear();
                world.clients().into_client(client).node = node;
                world.send_line(client, &format!("MSET {one} {value} {other} {value}"));
            });
            let (keys, deadline) = (format!("{one} {other}"), self.now + WAIT_MAX);
            let write = PairWrite { group, client, keys, value, allowed: None, deadline };
            self.setters.writes.push(write);
        }
    }

    fn follow_write(&mut self, mut write: PairWrite) {
        let PairWrite { group, client, .. } = write;
        let reply = take_all(self.worlds[group].received(client), 1).and_then(|mut it| it.pop());
        let may_wait = self.worlds[group].is_connected(client) && self.now < write.deadline;
        match (reply, write.allowed) {
            (None, _) if may_wait => return self.setters.writes.push(write),
            (Some(reply), None) if may_wait => {
                write.allowed = Some(self.allowed_by(&reply));
                self.act(group, |world| world.send_line(client, &format!("MGET {}", write.keys)));
                return self.setters.writes.push(write);
            }
            (Some(Ok(seen)), Some(allowed)) => self.check_pair(&write, allowed, &seen),
            _ => {}
        }
        self.setters.idle[group].push(client);
    }

    fn allowed_by(&mut self, reply: &Reply) -> Allowed {
        match reply {
            Ok(Seen::Done) => Allowed::Present,
            Err(error) if end_after(error) == Some(End::Refused) => Allowed::Absent,
            Err(error) if error.contains("CROSSSLOT") && self.may_lack_transactions() => {
                Allowed::Absent
            }
            Err(error) if end_after(error) == Some(End::Unknown) => Allowed::Either,
            _ => {
                self.fail(OWN_RESULT, format!("MSET has got {reply:?}"));
                Allowed::Either
            }
        }
    }

    fn check_pair(&mut self, write: &PairWrite, allowed: Allowed, seen: &Seen) {
        let is_pair_of = |value: Seen| *seen == Seen::List(vec![value; 2]);
        let is_present = is_pair_of(Seen::Value(write.value.clone().into_bytes()));
        let is_right = match allowed {
            Allowed::Present => is_present,
            Allowed::Absent => is_pair_of(Seen::Nil),
            // Groups below the level answer for their own keys, each at its own moment.
            Allowed::Either => is_present || is_pair_of(Seen::Nil) || self.may_lack_transactions(),
        };
        if !is_right {
            self.fail(OWN_RESULT, format!("{write:?} has read {seen}"));
        }
    }
}
