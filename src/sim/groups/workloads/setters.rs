//! Setters: clients that send MSETs of different keys to one node at the same moment, so that its
//! coordinator joins them. Each then reads its keys, which must agree with its own reply.

use std::mem;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;

use crate::bank::{Reply, end_after};
use crate::groups::oracle::transactions::SETTER_PREFIX;
use crate::groups::running::RunningGroups;
use crate::groups::worlds::Worlds;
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

/// The clients that send MSETs to one node at the same moment.
#[derive(Debug)]
pub struct Setters {
    /// `None` in a run without setters.
    rng: Option<Rng>,
    /// By the place of a group: the clients of its world that have no request under way.
    idle: Vec<Vec<usize>>,
    writes: Vec<PairWrite>,
    /// The number of writes so far. It makes names and values unique.
    count: u64,
}

/// An MSET of two new keys, and then the read that checks it.
#[derive(Debug)]
struct PairWrite {
    /// The place of the client's group.
    group: usize,
    client: usize,
    /// The two keys, with a blank between them.
    keys: String,
    /// The value of both.
    value: String,
    /// `None` until the MSET has its reply.
    allowed: Option<Allowed>,
    /// The client gives up at this time.
    deadline: Now,
}

/// The states that the reply to an MSET allows for its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Allowed {
    Present,
    Absent,
    Either,
}

impl Setters {
    /// Every third run has setters, unless it plays a scenario.
    pub fn new(seed: u64, groups: usize, is_scripted: bool) -> Setters {
        let rng = (seed % 3 == 2 && !is_scripted).then(|| Rng::new(!seed));
        Setters { rng, idle: vec![Vec::new(); groups], writes: Vec::new(), count: 0 }
    }

    /// A group is restored, so its clients are gone, and any write under way may be lost.
    pub fn begin_anew(&mut self, place: usize) {
        self.writes.clear();
        self.idle[place].clear();
    }

    /// True if the run has setters.
    pub fn are_on(&self) -> bool {
        self.rng.is_some()
    }

    /// The setters look for their replies, and a new crowd of them may begin.
    pub fn take_turn(&mut self, groups: &mut RunningGroups) {
        for write in mem::take(&mut self.writes) {
            self.follow_write(groups, write);
        }
        let may_begin = !groups.worlds.is_calm()
            && self.writes.len() < CROWD
            && groups.oracle.committed.all_have_entered();
        let Some(rng) = self.rng.as_mut().filter(|_| may_begin) else { return };
        let group = rng.below(groups.worlds.len() as u64) as usize;
        let node = rng.below(groups.worlds[group].nodes().len() as u64) as usize;
        let tags = [(); CROWD].map(|()| [(); 2].map(|()| rng.below(TAGS.len() as u64) as usize));
        for [one, other] in tags.map(|pair| pair.map(|tag| TAGS[tag])) {
            self.count += 1;
            let value = self.count.to_string();
            let [one, other] = [("x", one), ("y", other)]
                .map(|(name, tag)| format!("{SETTER_PREFIX}{value}:{name}{tag}"));
            let idle = self.idle[group].pop();
            let client = idle.unwrap_or_else(|| groups.worlds[group].new_client(node));
            groups.act(group, |world| {
                world.hang_up(client);
                world.received(client).clear();
                world.clients().into_client(client).node = node;
                world.send_line(client, &format!("MSET {one} {value} {other} {value}"));
            });
            let (keys, deadline) = (format!("{one} {other}"), groups.worlds.now() + WAIT_MAX);
            let write = PairWrite { group, client, keys, value, allowed: None, deadline };
            self.writes.push(write);
        }
    }

    fn follow_write(&mut self, groups: &mut RunningGroups, mut write: PairWrite) {
        let PairWrite { group, client, .. } = write;
        let reply = take_all(groups.worlds[group].received(client), 1).and_then(|mut it| it.pop());
        let may_wait =
            groups.worlds[group].is_connected(client) && groups.worlds.now() < write.deadline;
        match (reply, write.allowed) {
            (None, _) if may_wait => return self.writes.push(write),
            (Some(reply), None) if may_wait => {
                write.allowed = Some(allowed_by(&mut groups.worlds, &reply));
                groups.act(group, |world| world.send_line(client, &format!("MGET {}", write.keys)));
                return self.writes.push(write);
            }
            (Some(Ok(seen)), Some(allowed)) => {
                check_pair(&mut groups.worlds, &write, allowed, &seen)
            }
            _ => {}
        }
        self.idle[group].push(client);
    }
}

fn allowed_by(worlds: &mut Worlds, reply: &Reply) -> Allowed {
    match reply {
        Ok(Seen::Done) => Allowed::Present,
        Err(error) if end_after(error) == Some(End::Refused) => Allowed::Absent,
        Err(error) if error.contains("CROSSSLOT") && worlds.may_lack_transactions() => {
            Allowed::Absent
        }
        Err(error) if end_after(error) == Some(End::Unknown) => Allowed::Either,
        _ => {
            worlds.fail(OWN_RESULT, format!("MSET has got {reply:?}"));
            Allowed::Either
        }
    }
}

fn check_pair(worlds: &mut Worlds, write: &PairWrite, allowed: Allowed, seen: &Seen) {
    let is_pair_of = |value: Seen| *seen == Seen::List(vec![value; 2]);
    let is_present = is_pair_of(Seen::Value(write.value.clone().into_bytes()));
    let is_right = match allowed {
        Allowed::Present => is_present,
        Allowed::Absent => is_pair_of(Seen::Nil),
        // Groups below the level answer for their own keys, each at its own moment.
        Allowed::Either => is_present || is_pair_of(Seen::Nil) || worlds.may_lack_transactions(),
    };
    if !is_right {
        worlds.fail(OWN_RESULT, format!("{write:?} has read {seen}"));
    }
}
