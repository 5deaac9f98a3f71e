//! The inspectors, and the pipelines that they have under way.

use std::collections::BTreeSet;

use nodesync_base::clock::Now;

use crate::linearizability::Seen;
use crate::state::Address;

/// The inspectors of all groups, and the facts that they share.
#[derive(Debug, Default)]
pub struct Inspectors {
    pub all: Vec<Inspector>,
    /// True once all constants are written, until a restore.
    pub has_constants: bool,
    /// The number of tasks so far. It makes names unique.
    pub tasks: u64,
    /// The users whose creation was acknowledged.
    pub users: Vec<String>,
    /// The messages that each node has heard.
    pub heard: BTreeSet<(Address, Vec<u8>)>,
}

/// The inspector of one group.
#[derive(Debug, Default)]
pub struct Inspector {
    /// Its place among the clients of its world.
    pub client: Option<usize>,
    pub task: Option<Task>,
    /// The number of its surveys in calm that were served.
    pub calm_surveys: u64,
}

/// A pipeline under way.
#[derive(Debug)]
pub struct Task {
    pub purpose: Purpose,
    /// Each command with its right reply.
    pub commands: Vec<(String, Expected)>,
    pub deadline: Now,
}

/// The job of a pipeline.
#[derive(Debug)]
pub enum Purpose {
    WriteConstants,
    Survey,
    /// The next cursor, and the keys so far.
    Scan(String, Vec<Seen>),
    Sequence,
    AddUser(String),
}

/// The right reply to a command.
#[derive(Debug)]
pub enum Expected {
    Any,
    Exactly(Seen),
    AllConstants,
}

impl Inspectors {
    /// One for each group.
    pub fn new(groups: usize) -> Inspectors {
        let all = (0..groups).map(|_| Inspector::default()).collect();
        Inspectors { all, ..Inspectors::default() }
    }

    /// A group is restored. The constants may be lost, and so may the writes of tasks under way.
    pub fn begin_anew(&mut self, place: usize) {
        self.has_constants = false;
        self.all[place].client = None;
        self.all.iter_mut().for_each(|inspector| inspector.task = None);
    }

    /// True if each has seen all constants in calm.
    pub fn are_content(&self) -> bool {
        self.all.iter().all(|inspector| inspector.calm_surveys > 0)
    }
}
