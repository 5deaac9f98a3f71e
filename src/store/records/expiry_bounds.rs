//! Finds the expired records of a large map without a visit to all others.
//!
//! The buckets of the map's table are cut into *blocks*. Each block has a lower bound on its
//! expiries, and a binary tree of minimums leads to the blocks whose bounds have passed. That takes
//! less than a byte for each key, where an order by expiry would take dozens.
//!
//! As in `removal/due.rs`, a bound may be too low, never too high: a write lowers it, and a search
//! of its block makes it exact. A resize moves the records, so it drops the tree. The next search
//! begins one whose bounds are all 0, and corrects them block by block.

use nodesync_base::types::{Record, UnixTime};
use nodesync_base::values::steps;

use super::map::Map;

/// The buckets of a block.
const BLOCK_BUCKETS: usize = 64;

/// The bound of records without an expiry.
pub(crate) const NEVER: u64 = u64::MAX;

/// The bounds of one map. All records must enter that map by [`ExpiryBounds::put`].
#[derive(Debug, Default)]
pub(super) struct ExpiryBounds(Option<Box<Tree>>);

impl Clone for ExpiryBounds {
    /// No tree: only readers clone a slot, and they never search it for expired records.
    fn clone(&self) -> ExpiryBounds {
        ExpiryBounds(None)
    }
}

#[derive(Debug)]
struct Tree {
    /// The size of the table that it describes.
    buckets: usize,
    /// Node 1 is the root, and node `n` is the minimum of `2n` and `2n + 1`. The second half are
    /// the bounds of the blocks.
    nodes: Box<[u64]>,
    /// The block at which the search goes on. Otherwise a busy block could starve later ones.
    cursor: usize,
}

impl Tree {
    fn new(buckets: usize) -> Tree {
        let blocks = buckets.div_ceil(BLOCK_BUCKETS).next_power_of_two();
        Tree { buckets, nodes: vec![0; 2 * blocks].into(), cursor: 0 }
    }

    fn blocks(&self) -> usize {
        self.nodes.len() / 2
    }

    fn lower(&mut self, block: usize, expiry: UnixTime) {
        let mut node = self.blocks() + block;
        while node > 0 && self.nodes[node] > expiry.0 {
            self.nodes[node] = expiry.0;
            node /= 2;
        }
    }

    fn set(&mut self, block: usize, bound: u64) {
        let mut node = self.blocks() + block;
        self.nodes[node] = bound;
        while node > 1 {
            node /= 2;
            self.nodes[node] = self.nodes[2 * node].min(self.nodes[2 * node + 1]);
        }
    }

    /// The first block from the cursor on whose bound lies before `time`.
    fn next_due(&self, time: UnixTime) -> Option<usize> {
        let blocks = self.blocks();
        let mut node = (self.cursor < blocks).then_some(blocks + self.cursor)?;
        while self.nodes[node] >= time.0 {
            steps::count(1);
            // Climb while the node is a right child, and then take the subtree to its right.
            node >>= node.trailing_ones();
            if node == 0 {
                return None;
            }
            node += 1;
        }
        while node < blocks {
            steps::count(1);
            node = if self.nodes[2 * node] < time.0 { 2 * node } else { 2 * node + 1 };
        }
        Some(node - blocks)
    }
}

impl ExpiryBounds {
    pub fn has_tree(&self) -> bool {
        self.0.is_some()
    }

    /// Puts a record into the map; returns the record of its key that it replaces.
    pub fn put(&mut self, map: &mut Map, record: Record) -> Option<Record> {
        let Some(tree) = &mut self.0 else { return map.put(record) };
        let expiring = record.first_deadline().map(|expiry| (record.clone(), expiry));
        let was_full = map.is_full();
        let replaced = map.put(record);
        // A full table with many removals is rehashed in place, and keeps its size.
        let has_moved = map.buckets() != tree.buckets || was_full && !map.is_full();
        if has_moved {
            self.0 = None;
        } else if let Some((record, expiry)) = expiring {
            let bucket = map.bucket_of(record.key()).expect("the record was just put in");
            tree.lower(bucket / BLOCK_BUCKETS, expiry);
        }
        replaced
    }

    /// No record of the map has an earlier expiry.
    pub fn earliest(&self, map: &Map) -> u64 {
        match &self.0 {
            _ if map.is_empty() => NEVER,
            Some(tree) if tree.buckets == map.buckets() => tree.nodes[1],
            _ => 0,
        }
    }

    /// Searches the next block whose bound lies before `time`. `visit` gets each of its records,
    /// and returns the bound for that record. False at the end of the map, after which the search
    /// begins anew.
    pub fn search_block(
        &mut self,
        map: &Map,
        time: UnixTime,
        mut visit: impl FnMut(&Record) -> u64,
    ) -> bool {
        // A removal may have shrunk the table.
        self.0.take_if(|tree| tree.buckets != map.buckets());
        if map.is_empty() {
            return false;
        }
        let tree = self.0.get_or_insert_with(|| Box::new(Tree::new(map.buckets())));
        let Some(block) = tree.next_due(time) else {
            tree.cursor = 0;
            return false;
        };
        let records = map.in_buckets(block * BLOCK_BUCKETS..(block + 1) * BLOCK_BUCKETS);
        tree.set(block, records.map(|(_, record)| visit(record)).min().unwrap_or(NEVER));
        tree.cursor = block + 1;
        true
    }
}
