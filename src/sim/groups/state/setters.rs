//! The setters, and the MSETs that they have under way.

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;

/// The prefix of the setters' keys.
pub const PREFIX: &str = "set:";

/// The clients that send MSETs to one node at the same moment.
#[derive(Debug)]
pub struct Setters {
    /// `None` in a run without setters.
    pub rng: Option<Rng>,
    /// By the place of a group: the clients of its world that have no request under way.
    pub idle: Vec<Vec<usize>>,
    pub writes: Vec<PairWrite>,
    /// The number of writes so far. It makes names and values unique.
    pub count: u64,
}

/// An MSET of two new keys, and then the read that checks it.
#[derive(Debug)]
pub struct PairWrite {
    /// The place of the client's group.
    pub group: usize,
    pub client: usize,
    /// The two keys, with a blank between them.
    pub keys: String,
    /// The value of both.
    pub value: String,
    /// `None` until the MSET has its reply.
    pub allowed: Option<Allowed>,
    /// The client gives up at this time.
    pub deadline: Now,
}

/// The states that the reply to an MSET allows for its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Allowed {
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
}
