//! The time series that the samplers write.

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
