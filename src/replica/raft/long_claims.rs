//! Long claims: how a script that keeps losing gets its keys for as long as it runs.
//!
//! A plain [claim](super::claims) lasts 50 ms. A long one lasts until the script's entry comes, its
//! node is suspected, or the time that it names is over. A group has one long claim at a time, as
//! Redis runs one script at a time. Further ones wait among the writes, in the order of arrival.
//!
//! **A claim of everything** holds back all proposals and the drain of eventual writes. It is for a
//! script whose keys differ from run to run, or whose keys or fields keep expiring. No entry brings
//! a later time meanwhile, so the script's entry may get the time of the claim: then nothing that
//! the script has seen has expired. Its client has sent it before that time.
//!
//! Like a plain claim it decides nothing. It may end early, and a new leader knows none.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::clock::Now;
use crate::replica::Classifier;
use crate::types::{Key, NodeId, Proposal, RequestId, control};

/// A claim ends once this many bytes wait for it. Nodes bound their pending proposals, but each
/// proposal whose client has timed out makes way for another.
const HELD_BYTES_MAX: usize = 64 << 20;

/// The long claim at a leader, and the proposals that wait for its end.
#[derive(Debug)]
pub struct LongClaims {
    classifier: &'static dyn Classifier,
    granted: Option<LongClaim>,
    /// Each node's latest long claim, or end of one. Its earlier claims are void.
    latest: BTreeMap<NodeId, RequestId>,
}

#[derive(Debug)]
struct LongClaim {
    id: RequestId,
    /// Sorted. Empty for a claim of everything.
    keys: Vec<Key>,
    until: Now,
    /// In the order of their arrival.
    held: Vec<Proposal>,
    held_bytes: usize,
}

/// A proposal to append now.
#[derive(Debug)]
pub struct Ready {
    /// The proposal.
    pub proposal: Proposal,
    /// True if its entry gets the time of the entry before it.
    pub keeps_time: bool,
}

impl LongClaims {
    /// The state of a new leader: nothing is claimed.
    pub fn new(classifier: &'static dyn Classifier) -> LongClaims {
        LongClaims { classifier, granted: None, latest: BTreeMap::new() }
    }

    /// True if a proposal has to pass [`LongClaims::offer`].
    pub fn concern(&self, proposal: &Proposal) -> bool {
        self.granted.is_some() || control::long_claim_in(&proposal.commands).is_some()
    }

    /// True while everything is claimed.
    pub fn holds_everything(&self) -> bool {
        self.granted.as_ref().is_some_and(|claim| claim.keys.is_empty())
    }

    /// The time at which the claim runs out.
    pub fn deadline(&self) -> Now {
        self.granted.as_ref().map_or(Now(u64::MAX), |claim| claim.until)
    }

    /// Takes a new proposal. Adds the proposals to append now to `ready`, in order.
    pub fn offer(&mut self, now: Now, proposal: Proposal, ready: &mut Vec<Ready>) {
        let id = proposal.id;
        if let Some((_, millis)) = control::long_claim_in(&proposal.commands) {
            let latest = self.latest.entry(id.node).or_insert(id);
            *latest = id.max(*latest);
            // A late copy of an earlier request must not end the node's present claim.
            if let Some(ended) = self.granted.take_if(|it| it.id.node == id.node && it.id < id) {
                let mut held = ended.held;
                if millis == 0 {
                    // The script goes before all that has waited for it.
                    ready.push(Ready { proposal, keeps_time: ended.keys.is_empty() });
                } else {
                    held.push(proposal);
                }
                return held.into_iter().for_each(|it| self.pass_or_hold(now, it, ready));
            }
        }
        self.pass_or_hold(now, proposal, ready);
        if self.granted.as_ref().is_some_and(|claim| claim.held_bytes > HELD_BYTES_MAX) {
            self.end(now, ready);
        }
    }

    /// Ends the claim if its time is over.
    pub fn release(&mut self, now: Now, ready: &mut Vec<Ready>) {
        if self.deadline() <= now {
            self.end(now, ready);
        }
    }

    /// Voids the claims of a node that may be dead: it would never end them.
    pub fn forget(&mut self, now: Now, node: NodeId, ready: &mut Vec<Ready>) {
        self.latest.remove(&node);
        if self.granted.as_ref().is_some_and(|claim| claim.id.node == node) {
            self.end(now, ready);
        }
    }

    /// All proposals that wait.
    pub fn into_held(self) -> Vec<Proposal> {
        self.granted.map_or_else(Vec::new, |claim| claim.held)
    }

    fn end(&mut self, now: Now, ready: &mut Vec<Ready>) {
        let Some(ended) = self.granted.take() else { return };
        ended.held.into_iter().for_each(|proposal| self.pass_or_hold(now, proposal, ready));
    }

    fn pass_or_hold(&mut self, now: Now, proposal: Proposal, ready: &mut Vec<Ready>) {
        let Proposal { id, commands, .. } = &proposal;
        let wanted = control::long_claim_in(commands)
            .filter(|(_, millis)| *millis > 0 && self.latest.get(&id.node) == Some(id));
        let mut keeps_time = false;
        match (&mut self.granted, wanted) {
            // A copy of the claim itself: its node has not heard of the commit yet.
            (Some(claim), _) if claim.id == *id => keeps_time = claim.keys.is_empty(),
            (Some(claim), wanted)
                if wanted.is_some() || claim.blocks(commands, self.classifier) =>
            {
                claim.held_bytes += commands.len();
                return claim.held.push(proposal);
            }
            (Some(claim), _) => keeps_time = claim.keys.is_empty(),
            (None, Some((keys, millis))) => {
                let mut keys: Vec<Key> = keys.into_iter().map(Key::from).collect();
                keys.sort_unstable();
                let until = now + Duration::from_millis(millis.into());
                let (held, held_bytes) = Default::default();
                self.granted = Some(LongClaim { id: *id, keys, until, held, held_bytes });
            }
            (None, None) => {}
        }
        ready.push(Ready { proposal, keeps_time });
    }
}

impl LongClaim {
    /// True if these encoded commands have to wait for it.
    fn blocks(&self, commands: &[u8], classifier: &dyn Classifier) -> bool {
        if self.keys.is_empty() {
            // Thesis §4.1: a change of members was checked against the log as it is now.
            return control::members_in(commands).is_none();
        }
        let is_claimed = |key: &[u8]| self.keys.binary_search_by(|own| own[..].cmp(key)).is_ok();
        classifier.waits_for_long_claim(commands, &is_claimed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::classifier::tests::{WordClassifier, set};

    const NONE: [u64; 0] = [];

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

    fn offered(claims: &mut LongClaims, (node, seq): (u32, u64), all: &[Vec<u8>]) -> Vec<Ready> {
        let mut ready = Vec::new();
        let id = RequestId { node: NodeId(node), boot: 1, seq };
        claims.offer(Now(0), Proposal { id, floor: 0, commands: all.concat().into() }, &mut ready);
        ready
    }

    /// Offers the proposal `seq` of a node. Returns the numbers of those that are appended.
    fn offer(claims: &mut LongClaims, id: (u32, u64), all: &[Vec<u8>]) -> Vec<u64> {
        numbers(&offered(claims, id, all))
    }

    #[test]
    fn long_claims_and_writes_take_turns_in_the_order_of_their_arrival() {
        let claims = &mut LongClaims::new(&WordClassifier);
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
            let claims = &mut LongClaims::new(&WordClassifier);
            assert!(!offered(claims, (1, 1), &[claim(keys)])[0].keeps_time);
            assert_eq!(offer(claims, (2, 2), &[set(b"a")]), NONE);
            let ready = offered(claims, (1, 3), &[end(), set(b"a")]);
            let keep_time: Vec<bool> = ready.iter().map(|it| it.keeps_time).collect();
            assert_eq!(keep_time, [keys.is_empty(), false]);
        }
    }

    #[test]
    fn late_copies_neither_begin_nor_end_a_claim() {
        let claims = &mut LongClaims::new(&WordClassifier);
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
        let (claims, mut ready) = (&mut LongClaims::new(&WordClassifier), Vec::new());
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
        let (claims, value) = (&mut LongClaims::new(&WordClassifier), vec![0; HELD_BYTES_MAX / 2]);
        assert_eq!(offer(claims, (1, 1), &[claim(&[b"a"])]), [1]);
        assert_eq!(offer(claims, (2, 2), &[set(b"a"), value.clone()]), NONE);
        assert_eq!(offer(claims, (2, 3), &[set(b"a"), value]), [2, 3]);
    }
}
