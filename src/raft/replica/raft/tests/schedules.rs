//! The simulator draws long schedules at random, and so can miss a short and unlikely one. This
//! search tries every short schedule of three [`Raft`] values. It looks for a committed entry that
//! changes or gets lost, and for a stale read.
//!
//! Messages arrive in any order or never, disks sync at any time, and a crash loses all that is not
//! synced. Two things take one step, to keep the search small: an election, and an append with the
//! probes before it. Appends carry one entry.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::mem;
use std::rc::Rc;

use bytes::Bytes;
use nodesync_base::types::{
    Entry, Level, MemberChange, Members, Payload, Proposal, RequestId, SnapshotMeta, Stamp,
};

use super::*;
use crate::replica::{AppendAck, Heartbeat, Pull, ReadId, Standing, WalRecord};

const IDS: [NodeId; 3] = [OWN, TWO, THREE];

/// No time passes, and with this timeout no leader counts as alive.
const TIMEOUT: Duration = Duration::ZERO;

#[derive(Clone, Debug)]
enum Step {
    /// A leader appends the write of a follower's client.
    Write {
        leader: NodeId,
        follower: NodeId,
    },
    Read(NodeId),
    Append {
        leader: NodeId,
        follower: NodeId,
    },
    Deliver(Rc<Envelope>),
    Sync(NodeId),
    Elect {
        candidate: NodeId,
        voter: NodeId,
    },
    Crash(NodeId),
}

/// A bug that the search plants around the real rules, to prove that it finds one.
#[derive(Clone, Copy, PartialEq)]
enum Bug {
    AnnouncesBeforeSync,
    ReadsAtCommitIndex,
}

/// The steps that a schedule may still take.
#[derive(Clone, Copy, Hash)]
struct Budget {
    writes: u8,
    reads: u8,
    elections: u8,
    crashes: u8,
}

#[derive(Clone, Debug)]
struct Node {
    raft: Raft,
    /// What a restart finds.
    disk: (HardState, Vec<Entry>),
    /// The records that the next sync writes, and the messages that wait for it.
    unsynced: (Vec<WalRecord>, Vec<Envelope>),
}

#[derive(Clone)]
struct World {
    /// Each node with its hash. A step copies only the nodes that it changes.
    nodes: BTreeMap<NodeId, (Rc<Node>, u64)>,
    /// The messages under way, by their hashes.
    network: BTreeMap<u64, Rc<Envelope>>,
    /// The term of each entry that any node has committed, and that node's term then.
    committed: Vec<(Term, Term)>,
    /// The number of those entries when the read began.
    read_floor: Index,
    budget: Budget,
    bug: Option<Bug>,
    violation: Option<&'static str>,
}

fn hash(value: impl std::hash::Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

impl Node {
    fn start(id: NodeId, boot: u64, disk: (HardState, Vec<Entry>)) -> Node {
        let settings = Settings { boot, ..Settings::new(id, IDS.to_vec()) };
        let members = settings.members.after(&MemberChange::Raise(Level::NEWEST)).unwrap();
        let membership = Membership::new(members, Members::default());
        let log = Log::new(SnapshotMeta::default(), disk.1.clone());
        let raft = Raft::new(NOW, &settings, disk.0.clone(), log, membership, 0);
        Node { raft, disk, unsynced: Default::default() }
    }

    fn sync(&mut self, effects: &mut Effects) {
        let (records, messages) = mem::take(&mut self.unsynced);
        for record in records {
            match record {
                WalRecord::Hard(hard) => self.disk.0 = hard,
                WalRecord::Entry(entry) => {
                    self.disk.1.truncate(entry.index as usize - 1);
                    self.disk.1.push(entry);
                }
                other => unreachable!("{other:?}"),
            }
        }
        effects.send.extend(messages);
        let before = self.raft.durable();
        self.raft.persisted(self.raft.durability().next_job() - 1);
        let _ = self.raft.advance_commit(NOW, TIMEOUT, effects);
        self.raft.announce_durable(before, |_| true, effects);
    }
}

/// Hands a message to its rule, as `Replica` does.
fn receive(raft: &mut Raft, envelope: Envelope, bug: Option<Bug>, effects: &mut Effects) {
    if raft.receive_term(NOW, &envelope, TIMEOUT, effects) == MessageTerm::Stale {
        return;
    }
    let from = envelope.from;
    match envelope.message {
        Message::Append(append) => {
            let _ = raft.hear_leader(NOW, from, effects);
            let commit = append.commit;
            let appended = raft.receive_append(from, append, true, effects);
            if let Some(Appended::Stored { matched, .. }) = appended {
                let _ = raft.learn_commit(commit);
                raft.acknowledge(from, matched, effects);
            }
        }
        Message::AppendAck(ack) => _ = raft.receive_append_ack(NOW, from, ack, effects),
        Message::Durable { index } => raft.receive_durable(index),
        Message::Heartbeat(heartbeat) if heartbeat.leader == Some(from) => {
            let _ = raft.hear_leader(NOW, from, effects);
            raft.reads_mut().see_round(heartbeat.read_round);
            effects.send.push(heartbeat_of(raft, from));
        }
        Message::Heartbeat(echo) => {
            raft.reads_mut().receive_echo(from, echo.read_round_seen, echo.durable);
        }
        Message::ReadIndex { position } if bug == Some(Bug::ReadsAtCommitIndex) => {
            let answer = Message::ReadIndexReply { position, index: raft.commit() };
            effects.send.push(raft.envelope(from, answer));
        }
        Message::ReadIndex { position } => {
            if !(raft.knows_commit_index() && raft.answer_read_index(from, position, true, effects))
            {
                raft.reads_mut().queue_request(from, position);
            }
        }
        Message::ReadIndexReply { position, index } if raft.leader() == Some(from) => {
            let _ = raft.learn_commit(index);
            raft.receive_read_index_reply(from, position, index, effects);
        }
        Message::ReadIndexAhead { position, index } => {
            raft.receive_read_index_ahead(position, index);
        }
        _ => {}
    }
}

fn heartbeat_of(raft: &Raft, to: NodeId) -> Envelope {
    let heartbeat = Heartbeat {
        leader: raft.leader(),
        read_round: raft.reads().round(),
        read_round_seen: raft.reads().round_seen(),
        durable: raft.durable_for(to),
        ..Heartbeat::default()
    };
    raft.envelope(to, Message::Heartbeat(heartbeat))
}

/// Does all that a step has made possible: commits, and the next steps of reads.
fn follow_up(raft: &mut Raft, effects: &mut Effects) {
    let _ = raft.advance_commit(NOW, TIMEOUT, effects);
    if let Some(index) = raft.durable_on_majority() {
        let _ = raft.learn_commit(index);
    }
    raft.release_reads_ahead(effects);
    raft.finish_read_round(effects);
    if raft.reads().needs_round() && raft.knows_commit_index() {
        raft.start_read_round(NOW, TIMEOUT);
        let peers = IDS.into_iter().filter(|id| *id != raft.id());
        effects.send.extend(peers.map(|peer| heartbeat_of(raft, peer)));
    }
    if let Some(leader) = raft.leader() {
        effects.send.extend(raft.request_read_index(NOW, leader));
    }
}

impl World {
    /// Node one leads, and all nodes hold its first entry.
    fn new(budget: Budget, bug: Option<Bug>) -> World {
        let standing = Standing::Voter { founders: BTreeMap::new() };
        let disk = (HardState { standing, ..HardState::default() }, Vec::new());
        let nodes = IDS.map(|id| (id, (Rc::new(Node::start(id, 1, disk.clone())), 0))).into();
        let (network, committed) = Default::default();
        let mut world =
            World { nodes, network, committed, read_floor: 0, budget, bug, violation: None };
        world.elect(OWN, TWO);
        for follower in [TWO, THREE] {
            world.append(OWN, follower);
        }
        for id in IDS {
            world.act(id, Node::sync);
        }
        for envelope in mem::take(&mut world.network).into_values() {
            world.deliver((*envelope).clone());
        }
        assert_eq!(world.committed.len(), 1);
        world
    }

    fn raft(&self, id: NodeId) -> &Raft {
        &self.nodes[&id].0.raft
    }

    fn hash(&self) -> u64 {
        let nodes: Vec<u64> = self.nodes.values().map(|(_, hash)| *hash).collect();
        let network: Vec<&u64> = self.network.keys().collect();
        hash((nodes, network, &self.committed, self.read_floor, self.budget))
    }

    fn steps(&self) -> Vec<Step> {
        let Budget { writes, reads, elections, crashes } = self.budget;
        let mut steps: Vec<Step> =
            self.network.values().map(|it| Step::Deliver(Rc::clone(it))).collect();
        for (&id, (node, _)) in &self.nodes {
            steps.extend((reads > 0).then_some(Step::Read(id)));
            steps.extend((crashes > 0).then_some(Step::Crash(id)));
            steps.extend((node.unsynced != Default::default()).then_some(Step::Sync(id)));
            for other in IDS.into_iter().filter(|other| *other != id) {
                if let Some(progress) = node.raft.progress(other) {
                    let (leader, follower) = (id, other);
                    let has_entries = progress.next <= node.raft.log().last_index();
                    steps.extend(has_entries.then_some(Step::Append { leader, follower }));
                    steps.extend((writes > 0).then_some(Step::Write { leader, follower }));
                }
                let log = node.raft.log();
                let wins = self.raft(other).log().is_covered_by(log.last_index(), log.last_term());
                if elections > 0 && wins {
                    steps.push(Step::Elect { candidate: id, voter: other });
                }
            }
        }
        steps
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Write { leader, follower } => self.write(leader, follower),
            Step::Read(id) => {
                self.budget.reads -= 1;
                self.read_floor = self.committed.len() as Index;
                self.act(id, |node, effects| node.raft.read(ReadId(1), effects));
            }
            Step::Append { leader, follower } => self.append(leader, follower),
            Step::Deliver(envelope) => self.deliver(Rc::unwrap_or_clone(envelope)),
            Step::Sync(id) => self.act(id, Node::sync),
            Step::Elect { candidate, voter } => {
                self.budget.elections -= 1;
                self.elect(candidate, voter);
            }
            Step::Crash(id) => {
                self.budget.crashes -= 1;
                let boot = 9 - u64::from(self.budget.crashes);
                self.act(id, |node, _| *node = Node::start(id, boot, node.disk.clone()));
            }
        }
    }

    fn write(&mut self, leader: NodeId, follower: NodeId) {
        self.budget.writes -= 1;
        let id = RequestId { node: follower, boot: 1, seq: 1 };
        let proposal = Proposal { id, floor: 1, commands: Bytes::new() };
        let announces_early = self.bug == Some(Bug::AnnouncesBeforeSync);
        self.act(leader, |Node { raft, .. }, effects| {
            raft.append(Payload::Batch { stamp: Stamp::default(), proposal }, effects);
            let announcement = Message::Durable { index: raft.log().last_index() };
            effects.send.extend(announces_early.then(|| raft.envelope(follower, announcement)));
        });
    }

    fn deliver(&mut self, envelope: Envelope) {
        self.network.remove(&hash(format!("{envelope:?}")));
        let bug = self.bug;
        self.act(envelope.to, |node, effects| receive(&mut node.raft, envelope, bug, effects));
    }

    /// Sends the next entry, and the earlier ones that the follower's refusals ask for.
    fn append(&mut self, leader: NodeId, follower: NodeId) {
        let mut pulled = None;
        self.act(leader, |Node { raft, .. }, _| {
            let prev_index = raft.progress(follower).map(|progress| progress.next - 1);
            pulled = prev_index.and_then(|index| raft.send_append(NOW, follower, index, 1));
        });
        let Some(Pull::Message(append)) = pulled else { return };
        self.deliver(append);
        let is_refusal = |envelope: &&Rc<Envelope>| {
            matches!(envelope.message, Message::AppendAck(AppendAck::Missing { .. }))
        };
        if let Some(refusal) = self.network.values().find(is_refusal) {
            self.deliver((**refusal).clone());
            self.append(leader, follower);
        }
    }

    /// Elects a candidate by one vote. The third node learns nothing of that.
    fn elect(&mut self, candidate: NodeId, voter: NodeId) {
        let term = self.raft(candidate).term().max(self.raft(voter).term());
        self.act(candidate, |Node { raft, .. }, effects| {
            if raft.term() < term {
                raft.adopt_term(NOW, term, effects);
            } else if raft.is_leader() {
                raft.step_down(NOW, Cause::QuorumLost, effects);
            }
            raft.become_candidate(true, [voter].into_iter(), effects);
        });
        let request = self.sync_and_take(candidate, |it| matches!(it, Message::Vote(_)));
        self.act(voter, |Node { raft, .. }, effects| {
            let _ = raft.receive_term(NOW, &request, TIMEOUT, effects);
            let Message::Vote(request) = request.message else { unreachable!() };
            let _ = raft.receive_vote(NOW, candidate, request, TIMEOUT, effects);
        });
        let reply = self.sync_and_take(voter, |it| matches!(it, Message::VoteReply(_)));
        self.act(candidate, |Node { raft, .. }, effects| {
            let Message::VoteReply(reply) = reply.message else { unreachable!() };
            raft.receive_vote_reply(voter, reply);
            assert_eq!(raft.count_votes(true), Some(Won::Election));
            raft.become_leader(NOW, Payload::Noop, effects);
            // As `Replica` does: the new leader serves the reads that have waited for the old one.
            for read in raft.reads_mut().take_forwarded() {
                raft.read(read, effects);
            }
        });
    }

    fn sync_and_take(&mut self, id: NodeId, is_wanted: impl Fn(&Message) -> bool) -> Envelope {
        self.act(id, Node::sync);
        let (&key, _) = self.network.iter().find(|(_, it)| is_wanted(&it.message)).unwrap();
        Rc::unwrap_or_clone(self.network.remove(&key).unwrap())
    }

    /// Lets one node act, carries out the effects, and checks the invariants.
    fn act(&mut self, id: NodeId, action: impl FnOnce(&mut Node, &mut Effects)) {
        let (node, node_hash) = self.nodes.get_mut(&id).unwrap();
        let (node, mut effects) = (Rc::make_mut(node), Effects::default());
        action(node, &mut effects);
        follow_up(&mut node.raft, &mut effects);
        if !effects.persist.is_empty() || !effects.after_persist.is_empty() {
            node.raft.start_disk_job(NOW, &mut effects);
        }
        node.unsynced.0.append(&mut effects.persist);
        node.unsynced.1.append(&mut effects.after_persist);
        *node_hash = hash(format!("{node:?}"));
        for envelope in effects.send {
            self.network.insert(hash(format!("{envelope:?}")), Rc::new(envelope));
        }
        let violation = self.check(id, &effects.reads).err();
        self.violation = self.violation.or(violation);
    }

    fn check(&mut self, id: NodeId, reads: &[(ReadId, Index)]) -> Result<(), &'static str> {
        let raft = &self.nodes[&id].0.raft;
        raft.check().map_err(|_| "an invariant of one node is broken")?;
        for index in self.committed.len() as Index + 1..=raft.commit() {
            self.committed.push((raft.log().term_at(index).unwrap(), raft.term()));
        }
        for (index, &(term, since)) in (1..).zip(&self.committed) {
            let lacks = |raft: &Raft| raft.log().term_at(index) != Some(term);
            if index <= raft.commit() && lacks(raft) {
                return Err("a committed entry has changed");
            }
            let mut rafts = self.nodes.values().map(|(node, _)| &node.raft);
            if rafts.any(|raft| raft.is_leader() && raft.term() > since && lacks(raft)) {
                return Err("a leader lacks a committed entry");
            }
        }
        match reads.first() {
            Some((_, index)) if *index < self.read_floor => Err("a read is stale"),
            Some((_, index)) if *index > self.committed.len() as Index => {
                Err("a read waits for an entry that may never be committed")
            }
            _ => Ok(()),
        }
    }
}

/// Tries all schedules of up to `steps_max` steps. The error has a shortest schedule that breaks an
/// invariant.
fn search(budget: Budget, steps_max: u8, bug: Option<Bug>) -> Result<(), String> {
    let (start, mut seen) = (World::new(budget, bug), HashMap::new());
    // Iterative deepening: a breadth-first search would keep millions of whole worlds.
    for steps in 1..=steps_max {
        explore(&start, steps, &mut Vec::new(), &mut seen)?;
        println!("{} states within {steps} steps", seen.len());
    }
    Ok(())
}

/// Continues `schedule` by up to `steps` steps. `seen` has the hash of each known state, and the
/// number of steps that were tried from there.
fn explore(
    world: &World,
    steps: u8,
    schedule: &mut Vec<Step>,
    seen: &mut HashMap<u64, u8>,
) -> Result<(), String> {
    for step in world.steps() {
        let mut next = world.clone();
        next.take(step.clone());
        schedule.push(step);
        if let Some(violation) = next.violation {
            return Err(format!("{violation}, after {schedule:#?}"));
        }
        let tried = seen.entry(next.hash()).or_default();
        if *tried < steps - 1 {
            *tried = steps - 1;
            explore(&next, steps - 1, schedule, seen)?;
        }
        schedule.pop();
    }
    Ok(())
}

const WRITES: Budget = Budget { writes: 2, reads: 0, elections: 3, crashes: 1 };
const READS: Budget = Budget { writes: 1, reads: 1, elections: 1, crashes: 1 };

fn assert_safe(budget: Budget, steps_max: u8) {
    search(budget, steps_max, None).unwrap_or_else(|found| panic!("{found}"));
}

#[test]
fn no_short_schedule_loses_a_committed_entry() {
    assert_safe(Budget { writes: 1, elections: 1, ..WRITES }, 8);
}

#[test]
fn no_short_schedule_has_a_stale_read() {
    assert_safe(Budget { elections: 0, crashes: 0, ..READS }, 12);
}

#[test]
fn the_search_finds_planted_bugs() {
    let writes = Budget { writes: 1, elections: 1, ..WRITES };
    let found = search(writes, 8, Some(Bug::AnnouncesBeforeSync)).unwrap_err();
    assert!(found.starts_with("a leader lacks a committed entry"), "{found}");
    let reads = Budget { elections: 0, crashes: 0, ..READS };
    let found = search(reads, 12, Some(Bug::ReadsAtCommitIndex)).unwrap_err();
    assert!(found.starts_with("a read is stale"), "{found}");
}

// Each of these two tests visits over a million states. A further step would triple that at least.
#[test]
#[ignore = "long: .ci/release"]
fn no_schedule_with_more_elections_loses_a_committed_entry() {
    assert_safe(WRITES, 7);
}

#[test]
#[ignore = "long: .ci/release"]
fn no_schedule_with_an_election_and_a_crash_has_a_stale_read() {
    assert_safe(READS, 9);
}
