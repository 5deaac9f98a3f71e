//! The state of the clients of time series.

use nodesync_base::clock::Now;

/// The aggregator and the bucket duration of each rule of a family.
pub const RULES: [(&str, u64); 2] = [("sum", 10), ("count", 25)];

/// A timestamp and a value. All values are whole numbers, so their sums are exact.
pub type Point = (u64, u64);

/// A source with a destination for each of the [`RULES`].
#[derive(Clone, Debug)]
pub struct Family {
    /// The two names that each series may have, those of the source first.
    pub names: [[String; 2]; 3],
    /// True if no series is renamed, and no sample is deleted. Then its sums only grow.
    pub is_growing: bool,
    /// The latest timestamp that was sent.
    pub time: u64,
    /// The samples that were acknowledged. Those with one timestamp add up.
    pub acknowledged: Vec<Point>,
    /// The sum of all values that were sent.
    pub sent_sum: u64,
}

/// What the reply to a command tells.
#[derive(Clone, Debug)]
pub enum Expected {
    Nothing,
    /// The later commands are in the right database.
    Selected,
    /// This family exists.
    Created(Box<Family>),
    /// This sample is added.
    Added(Point),
    /// The samples of the source.
    Source,
    /// Those of this rule's destination, with its open bucket if the flag is true.
    Destination(usize, bool),
    /// The ranges at all names, of one point in time. Only the second rule's have LATEST.
    All,
}

/// One client.
#[derive(Debug, Default)]
pub struct Sampler {
    pub client: usize,
    pub sent_at: Now,
    /// One for each command of its pipeline.
    pub expected: Vec<Expected>,
    /// The position of that pipeline's family, …
    pub family: usize,
    /// … and the number of its samples that were acknowledged before.
    pub known: usize,
}

/// The clients of a world. Their keys are in all groups.
#[derive(Debug, Default)]
pub struct Samplers {
    pub all: Vec<Sampler>,
    pub families: Vec<Family>,
    /// The number of families that were read in calm.
    pub verified: usize,
}

impl Samplers {
    /// True once each family was read in calm.
    pub fn are_content(&self) -> bool {
        self.verified == self.families.len() && self.all.iter().all(|it| it.expected.is_empty())
    }

    /// A restore takes some keys back in time, so the clients begin anew with other keys.
    pub fn forget(&mut self) {
        (self.families, self.verified) = (Vec::new(), 0);
        self.all.iter_mut().for_each(|sampler| sampler.expected.fill(Expected::Nothing));
    }
}
