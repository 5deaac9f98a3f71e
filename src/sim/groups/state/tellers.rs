//! The tellers, and the requests that they have under way.

use std::collections::{BTreeMap, VecDeque};

use nodesync_base::clock::Now;
use nodesync_base::types::{Key, Value};

use crate::bank::{Bank, Job, Request};
use crate::state::TAGS;

/// The bank and its clients.
#[derive(Debug)]
pub struct Tellers {
    pub bank: Bank,
    pub all: Vec<Teller>,
    /// True while they compete for the hot account without a pause.
    pub is_contest: bool,
    /// True once `--max-pending` has refused a teller in the contest. Writers that never pause
    /// could keep the node at that limit, and no lock would be to blame. So they pause then.
    pub is_overloaded: bool,
    /// The final reads that are not done yet, each with its book.
    pub final_reads: VecDeque<(usize, Job)>,
    /// The latest value of each account, as the changes of the committed entries tell it.
    pub changed: BTreeMap<Key, Value>,
}

/// A client of the bank.
#[derive(Debug, Default)]
pub struct Teller {
    /// The place of its group.
    pub group: usize,
    /// Its place among the clients of that world.
    pub client: Option<usize>,
    /// Its pipeline, as far as it has no replies.
    pub open: VecDeque<Request>,
    /// It hangs up at this time unless it has all replies.
    pub deadline: Now,
    /// True once a request on its connection has failed, which may have left a WATCH behind.
    pub must_reconnect: bool,
    /// True once its transfer in the contest is done.
    pub has_won: bool,
}

impl Tellers {
    /// This many tellers, spread over the groups.
    pub fn new(count: usize, groups: usize) -> Tellers {
        let all =
            (0..count).map(|nth| Teller { group: nth % groups, ..Teller::default() }).collect();
        let (is_contest, is_overloaded, final_reads, changed) = Default::default();
        Tellers { bank: Bank::new("", TAGS), all, is_contest, is_overloaded, final_reads, changed }
    }

    /// A group is restored, so the books may lack writes from now on.
    pub fn begin_anew(&mut self, place: usize) {
        self.bank.abandon_books();
        for teller in self.all.iter_mut().filter(|teller| teller.group == place) {
            *teller = Teller { group: place, ..Teller::default() };
        }
    }

    /// True if no request is under way.
    pub fn are_idle(&self) -> bool {
        self.all.iter().all(|teller| teller.open.is_empty())
    }
}
