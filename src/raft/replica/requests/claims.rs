//! Claims: the leader holds back writes to some keys, so that a script gets its turn at them.
//!
//! A script's entry does nothing if one of its keys has changed since it ran. On a busy key that
//! would happen again and again. So its node proposes a *claim* of the keys, and the leader holds
//! back all later proposals that write them. When the node has applied the earlier writes, it runs
//! the script, and ends the claim with the script's entry. Claims wait among the writes, in the
//! order of their arrival.
//!
//! A claim also ends when its node is suspected, or its time is over. That time is 50 ms, unless
//! the claim is *long* and names its own. A group has one long claim at a time, as Redis runs one
//! script at a time.
//!
//! **The leader's own claims** need no entry, unless they are long: its log shows which writes to
//! the keys are under way. Without any, the claim costs no round trip.
//!
//! **A claim of everything** holds back all proposals and the drain of eventual writes. It is for a
//! script whose keys differ from run to run, or whose keys or fields keep expiring. No entry brings
//! a later time meanwhile, so the script's entry may get the time of the claim: then nothing that
//! the script has seen has expired. Its client has sent it before that time.
//!
//! **A standby gets no claim.** It may be far away, and all writers would wait for its round trip.
//!
//! A claim decides nothing: the states in the script's entry do. So a claim may end at any time,
//! and a new leader knows none.

use std::collections::BTreeMap;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, Key, NodeId, Payload, Proposal, RequestId, control};

use crate::replica::Classifier;
use crate::replica::log::Log;

/// The time of a claim that names none. A proposal that has waited this long passes such claims.
const HOLD: Duration = Duration::from_millis(50);

/// A claim ends once this many bytes wait for it. Nodes bound their pending proposals, but each
/// proposal whose client has timed out makes way for another.
const HELD_BYTES_MAX: usize = 64 << 20;

/// The leader searches this much of its log for writes to claimed keys, under the core's lock.
const SEARCHED_BYTES_MAX: usize = 256 << 10;

/// The claims at a leader, and the proposals that wait for their ends.
///
/// Invariant: each waiting proposal belongs to one granted claim, and is offered again at its end.
#[derive(Debug)]
pub struct Claims {
    leader: NodeId,
    classifier: &'static dyn Classifier,
    granted: Vec<Claim>,
    /// Each holder's latest claim, or end of one. Its earlier claims are void.
    latest: BTreeMap<Holder, RequestId>,
    /// The leader's own claims, each with the last entry that writes its keys.
    unanswered: Vec<(Proposal, Index)>,
}

/// Has one claim at a time. A node's short claims must not end the long claim of its backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Holder {
    node: NodeId,
    is_long: bool,
}

#[derive(Debug)]
struct Claim {
    id: RequestId,
    holder: Holder,
    /// Sorted. Empty for a claim of everything.
    keys: Vec<Key>,
    until: Now,
    /// In order, each with the time of its arrival.
    held: Vec<(Proposal, Now)>,
    held_bytes: usize,
}

/// A proposal that waits for no claim.
#[derive(Debug)]
pub(in crate::replica) struct Ready {
    pub proposal: Proposal,
    /// True if its entry gets the time of the entry before it.
    pub keeps_time: bool,
}

/// The holder, the keys and the time of the claim at the head of a proposal. No time ends a claim.
fn claim_in(proposal: &Proposal) -> Option<(Holder, Vec<&[u8]>, Duration)> {
    let node = proposal.id.node;
    if let Some(keys) = control::claim_in(&proposal.commands) {
        let time = if keys.is_empty() { Duration::ZERO } else { HOLD };
        return Some((Holder { node, is_long: false }, keys, time));
    }
    let (keys, millis) = control::long_claim_in(&proposal.commands)?;
    Some((Holder { node, is_long: true }, keys, Duration::from_millis(millis.into())))
}

impl Claims {
    /// The state of a new leader: nothing is claimed.
    pub fn new(leader: NodeId, classifier: &'static dyn Classifier) -> Claims {
        Claims {
            leader,
            classifier,
            granted: Vec::new(),
            latest: BTreeMap::new(),
            unanswered: Vec::new(),
        }
    }

    /// True unless a proposal can be appended as it is. Nearly all can.
    pub fn concern(&self, proposal: &Proposal) -> bool {
        !self.granted.is_empty() || control::is_claim_or_delegation(&proposal.commands)
    }

    /// The time at which the next claim runs out.
    pub fn deadline(&self) -> Now {
        self.granted.iter().map(|claim| claim.until).fold(Now(u64::MAX), Now::min)
    }

    /// The nodes that have a claim.
    pub fn holders(&self) -> Vec<NodeId> {
        self.granted.iter().map(|claim| claim.holder.node).collect()
    }

    /// True while a script has claimed everything.
    pub(in crate::replica) fn holds_everything(&self) -> bool {
        self.granted.iter().any(|claim| claim.keys.is_empty())
    }

    /// Takes a new proposal. Adds the proposals to append now to `ready`, in order.
    pub(in crate::replica) fn offer(
        &mut self,
        now: Now,
        proposal: Proposal,
        ready: &mut Vec<Ready>,
    ) {
        let id = proposal.id;
        if let Some((holder, _, time)) = claim_in(&proposal) {
            let latest = self.latest.entry(holder).or_insert(id);
            *latest = id.max(*latest);
            // A late copy of an earlier request must not end the present claim.
            if let Some(at) = self.granted.iter().position(|it| it.holder == holder && it.id < id) {
                let Claim { keys, mut held, .. } = self.granted.remove(at);
                if !time.is_zero() {
                    held.push((proposal, now));
                } else if holder.is_long {
                    ready.push(Ready { proposal, keeps_time: keys.is_empty() });
                } else {
                    // The script goes before all that has waited for it.
                    held.insert(0, (proposal, now));
                }
                return self.offer_again(now, held, ready);
            }
        }
        self.pass_or_hold(now, proposal, now, ready);
        self.end_where(now, &|claim| claim.held_bytes > HELD_BYTES_MAX, ready);
    }

    /// Ends the claims whose time is over.
    pub(in crate::replica) fn release(&mut self, now: Now, ready: &mut Vec<Ready>) {
        self.end_where(now, &|claim| claim.until <= now, ready);
    }

    /// Voids the claims of a node that may be dead: it would never end them.
    pub(in crate::replica) fn forget(&mut self, now: Now, node: NodeId, ready: &mut Vec<Ready>) {
        self.latest.retain(|holder, _| holder.node != node);
        self.end_where(now, &|claim| claim.holder.node == node, ready);
    }

    /// Ends all claims.
    pub(in crate::replica) fn end_all(&mut self, now: Now, ready: &mut Vec<Ready>) {
        self.end_where(now, &|_| true, ready);
    }

    fn end_where(&mut self, now: Now, is_over: &dyn Fn(&Claim) -> bool, ready: &mut Vec<Ready>) {
        while let Some(at) = self.granted.iter().position(is_over) {
            let ended = self.granted.remove(at);
            self.offer_again(now, ended.held, ready);
        }
    }

    fn offer_again(&mut self, now: Now, held: Vec<(Proposal, Now)>, ready: &mut Vec<Ready>) {
        for (proposal, arrived) in held {
            self.pass_or_hold(now, proposal, arrived, ready);
        }
    }

    fn pass_or_hold(&mut self, now: Now, proposal: Proposal, arrived: Now, ready: &mut Vec<Ready>) {
        let id = proposal.id;
        let wanted = claim_in(&proposal)
            .filter(|(holder, _, time)| !time.is_zero() && self.latest.get(holder) == Some(&id))
            // A node repeats its claim until it hears of the commit.
            .filter(|_| self.granted.iter().all(|claim| claim.id != id));
        let wants_long = wanted.as_ref().is_some_and(|(holder, ..)| holder.is_long);
        let blocks = |claim: &Claim| {
            if claim.holder.is_long {
                return wants_long || self.blocks(claim, &proposal);
            }
            now < arrived + HOLD && self.blocks(claim, &proposal)
        };
        if let Some(at) = self.granted.iter().position(blocks) {
            self.granted[at].held_bytes += proposal.commands.len();
            return self.granted[at].held.push((proposal, arrived));
        }
        let keeps_time = self.holds_everything();
        if let Some((holder, keys, time)) = wanted {
            let mut keys: Vec<Key> = keys.into_iter().map(Key::from).collect();
            keys.sort_unstable();
            let until = now + time;
            self.granted.push(Claim { id, holder, keys, until, held: Vec::new(), held_bytes: 0 });
        }
        ready.push(Ready { proposal, keeps_time });
    }

    /// True if a proposal has to wait for a claim.
    fn blocks(&self, claim: &Claim, proposal: &Proposal) -> bool {
        let Proposal { id, commands, .. } = proposal;
        let is_for_delegated = claim.holder == Holder { node: self.leader, is_long: false };
        if claim.id == *id || is_for_delegated && commands.starts_with(&control::REPLIES) {
            return false;
        }
        if claim.keys.is_empty() {
            // Thesis §4.1: a change of members was checked against the log as it is now.
            return control::members_in(commands).is_none();
        }
        if control::delegated_in(commands).is_some() {
            // Its calls may follow a held write of their connection, and would run in vain.
            return is_for_delegated && claim.held.iter().any(|(it, _)| it.id.node == id.node);
        }
        let is_claimed = |key: &[u8]| claim.keys.binary_search_by(|own| own[..].cmp(key)).is_ok();
        self.classifier.waits_for_claim(commands, &is_claimed)
    }
}

// The leader's own claims, which need no entry.
impl Claims {
    /// Lets a claim wait until the writes to its keys after `commit` are committed too.
    pub(in crate::replica) fn await_writes(&mut self, claim: Proposal, log: &Log, commit: Index) {
        let index = self.last_write(&claim, log, commit, log.last_index());
        self.unanswered.push((claim, index));
    }

    /// Takes a claim whose keys have no uncommitted writes any more.
    pub(in crate::replica) fn take_settled(&mut self, commit: Index) -> Option<Proposal> {
        let at = self.unanswered.iter().position(|(_, index)| *index <= commit)?;
        Some(self.unanswered.remove(at).0)
    }

    /// The last entry after `known` and up to `last` that may write a claimed key, or else `known`.
    /// The entries of this node's scripts do not count: the scripts know their own writes.
    pub(in crate::replica) fn last_write(
        &self,
        claim: &Proposal,
        log: &Log,
        known: Index,
        last: Index,
    ) -> Index {
        let keys = control::claim_in(&claim.commands).unwrap_or_default();
        if keys.is_empty() || last <= known {
            return known;
        }
        debug_assert!(keys.is_sorted(), "a node sorts the keys of its own claims");
        let is_claimed = |key: &[u8]| keys.binary_search(&key).is_ok();
        let mut bytes = 0;
        let found = log.range(known + 1, last).rfind(|entry| {
            let Payload::Batch { proposal: Proposal { id, commands, .. }, .. } = &entry.payload
            else {
                return false;
            };
            if commands.starts_with(&control::REPLIES) {
                return false;
            }
            bytes += commands.len();
            let is_own = || id.node == self.leader && self.classifier.is_round(commands);
            bytes > SEARCHED_BYTES_MAX
                || !is_own() && self.classifier.waits_for_claim(commands, &is_claimed)
        });
        found.map_or(known, |entry| entry.index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::classifier::tests::{WordClassifier, set};

    const NONE: [u64; 0] = [];
    const LEADER: NodeId = NodeId(9);

    fn short(keys: &[&[u8]]) -> Vec<u8> {
        let mut record = Vec::new();
        control::put_claim(&mut record, &keys.to_vec());
        record
    }

    fn record(keys: &[&[u8]], millis: u32) -> Vec<u8> {
        let mut record = Vec::new();
        control::put_long_claim(&mut record, &keys.to_vec(), millis);
        record
    }

    fn claim(keys: &[&[u8]]) -> Vec<u8> {
        record(keys, 5_000)
    }

    fn end() -> Vec<u8> {
        record(&[], 0)
    }

    fn numbers(ready: &[Ready]) -> Vec<u64> {
        ready.iter().map(|it| it.proposal.id.seq).collect()
    }

    fn offered(claims: &mut Claims, (node, seq): (u32, u64), all: &[Vec<u8>]) -> Vec<Ready> {
        let mut ready = Vec::new();
        let id = RequestId { node: NodeId(node), boot: 1, seq };
        claims.offer(Now(0), Proposal { id, floor: 0, commands: all.concat().into() }, &mut ready);
        ready
    }

    /// Offers the proposal `seq` of a node. Returns the numbers of those that are appended.
    fn offer(claims: &mut Claims, id: (u32, u64), all: &[Vec<u8>]) -> Vec<u64> {
        numbers(&offered(claims, id, all))
    }

    #[test]
    fn claims_and_writes_take_turns_in_the_order_of_their_arrival() {
        let claims = &mut Claims::new(LEADER, &WordClassifier);
        assert_eq!(offer(claims, (1, 1), &[short(&[b"hot"])]), [1]);
        assert_eq!(offer(claims, (2, 2), &[set(b"hot")]), NONE);
        assert_eq!(offer(claims, (2, 3), &[short(&[b"hot"])]), NONE);
        assert_eq!(offer(claims, (3, 4), &[set(b"other"), set(b"hot")]), NONE);
        assert_eq!(offer(claims, (3, 5), &[set(b"other")]), [5]);
        assert_eq!(offer(claims, (3, 6), &[short(&[])]), [6], "only its own node ends a claim");
        assert_eq!(offer(claims, (1, 7), &[short(&[]), set(b"hot")]), [7, 2, 3]);
        assert_eq!(offer(claims, (2, 8), &[short(&[]), set(b"hot")]), [8, 4]);
        assert_eq!(claims.deadline(), Now(u64::MAX));
    }

    #[test]
    fn a_write_does_not_wait_for_one_short_claim_after_the_other() {
        let claims = &mut Claims::new(LEADER, &WordClassifier);
        let mut ready = Vec::new();
        assert_eq!(offer(claims, (1, 1), &[short(&[b"hot"])]), [1]);
        assert_eq!(offer(claims, (2, 2), &[short(&[b"hot"])]), NONE);
        assert_eq!(offer(claims, (3, 3), &[set(b"hot")]), NONE);
        assert_eq!(claims.deadline(), Now(0) + HOLD);
        claims.release(Now(0) + HOLD, &mut ready);
        assert_eq!(numbers(&ready), [2, 3]);
    }

    #[test]
    fn short_claims_of_other_keys_neither_wait_for_a_long_claim_nor_end_it() {
        let claims = &mut Claims::new(LEADER, &WordClassifier);
        assert_eq!(offer(claims, (1, 1), &[claim(&[b"slow"])]), [1]);
        assert_eq!(offer(claims, (1, 2), &[short(&[b"hot"])]), [2]);
        assert_eq!(offer(claims, (1, 3), &[short(&[]), set(b"hot")]), [3]);
        assert_eq!(offer(claims, (2, 4), &[set(b"slow")]), NONE);
    }

    #[test]
    fn delegated_rounds_pass_the_leaders_claim_but_no_held_write_of_their_node() {
        let claims = &mut Claims::new(LEADER, &WordClassifier);
        let delegated = [control::DELEGATED.to_vec(), set(b"hot")];
        assert_eq!(offer(claims, (LEADER.0, 1), &[short(&[b"hot"])]), [1]);
        assert_eq!(offer(claims, (1, 2), &[set(b"hot")]), NONE);
        assert_eq!(offer(claims, (1, 3), &delegated), NONE);
        assert_eq!(offer(claims, (2, 4), &delegated), [4]);
        assert_eq!(offer(claims, (2, 4), &[control::REPLIES.to_vec(), set(b"hot")]), [4]);
        assert_eq!(offer(claims, (LEADER.0, 5), &[short(&[])]), [5, 2, 3]);
    }

    #[test]
    fn long_claims_and_writes_take_turns_in_the_order_of_their_arrival() {
        let claims = &mut Claims::new(LEADER, &WordClassifier);
        assert_eq!(offer(claims, (1, 1), &[claim(&[b"hot"])]), [1]);
        assert_eq!(offer(claims, (1, 2), &[set(b"hot")]), NONE, "its own node's writes wait too");
        assert_eq!(offer(claims, (2, 3), &[claim(&[b"hot", b"other"])]), NONE);
        assert_eq!(offer(claims, (3, 4), &[set(b"other"), set(b"hot")]), NONE);
        assert_eq!(offer(claims, (3, 5), &[set(b"other")]), [5]);
        assert_eq!(offer(claims, (3, 7), &[end()]), [7], "only its own node ends a claim");
        assert_eq!(offer(claims, (1, 8), &[end(), set(b"hot")]), [8, 2, 3]);
        assert_eq!(offer(claims, (2, 9), &[end(), set(b"hot")]), [9, 4]);
        assert_eq!(claims.deadline(), Now(u64::MAX));
    }

    #[test]
    fn only_the_script_of_a_claim_of_everything_gets_the_time_of_its_claim() {
        for keys in [&[][..], &[&b"a"[..]]] {
            let claims = &mut Claims::new(LEADER, &WordClassifier);
            assert!(!offered(claims, (1, 1), &[claim(keys)])[0].keeps_time);
            assert_eq!(offer(claims, (2, 2), &[set(b"a")]), NONE);
            let ready = offered(claims, (1, 3), &[end(), set(b"a")]);
            let keep_time: Vec<bool> = ready.iter().map(|it| it.keeps_time).collect();
            assert_eq!(keep_time, [keys.is_empty(), false]);
        }
    }

    #[test]
    fn late_copies_neither_begin_nor_end_a_claim() {
        let claims = &mut Claims::new(LEADER, &WordClassifier);
        assert_eq!(offer(claims, (1, 1), &[claim(&[])]), [1]);
        assert_eq!(offer(claims, (1, 1), &[claim(&[])]), [1]);
        assert_eq!(offer(claims, (1, 2), &[end()]), [2]);
        assert_eq!(offer(claims, (1, 1), &[claim(&[])]), [1]);
        assert!(!claims.holds_everything());
        assert_eq!(offer(claims, (1, 3), &[claim(&[])]), [3]);
        assert_eq!(offer(claims, (1, 2), &[end()]), NONE);
        assert!(claims.holds_everything());
    }

    #[test]
    fn nothing_waits_for_a_claim_that_nobody_will_end() {
        let claims = &mut Claims::new(LEADER, &WordClassifier);
        let mut ready = Vec::new();
        for node in 1..=4 {
            offer(claims, (node, node.into()), &[claim(&[])]);
        }
        assert_eq!(offer(claims, (5, 5), &[set(b"a")]), NONE);
        // Node 3 gives up, and node 4 dies, before their turns.
        assert_eq!(offer(claims, (3, 6), &[end()]), NONE);
        claims.forget(Now(0), NodeId(4), &mut ready);
        claims.forget(Now(0), NodeId(1), &mut ready);
        claims.release(Now(4_999_999), &mut ready);
        assert_eq!(numbers(&ready), [2]);
        claims.release(Now(5_000_000), &mut ready);
        assert_eq!(numbers(&ready), [2, 3, 4, 5, 6]);
        assert_eq!(claims.deadline(), Now(u64::MAX));
    }

    #[test]
    fn the_proposals_that_wait_have_a_bound() {
        let claims = &mut Claims::new(LEADER, &WordClassifier);
        let value = vec![0; HELD_BYTES_MAX / 2];
        assert_eq!(offer(claims, (1, 1), &[claim(&[b"a"])]), [1]);
        assert_eq!(offer(claims, (2, 2), &[set(b"a"), value.clone()]), NONE);
        assert_eq!(offer(claims, (2, 3), &[set(b"a"), value]), [2, 3]);
    }
}
