//! A reader of `CHANGES … CLUSTER`, and a subscriber to the notifications of other groups.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use nodesync_base::rng::Rng;
use nodesync_base::types::{GroupId, Index, Key, Value};
use nodesync_protocol::ClusterPosition;

use crate::state::GroupInbox;

/// The listeners of a run.
#[derive(Debug)]
pub struct Listeners {
    /// False in half of the runs: there nobody listens.
    pub are_on: bool,
    pub rng: Rng,
    /// The reader's position; empty until `$` has found one.
    pub position: ClusterPosition,
    /// The inbox of its call. The asked node has the only other reference, until it ends or dies.
    pub call: Option<Arc<GroupInbox>>,
    /// The committed changes of each key in database 0 that the reader has not got, in order.
    pub unread: BTreeMap<Key, VecDeque<(GroupId, Index)>>,
    /// The number of committed notifications that the subscriber has not got, by channel and key.
    pub unheard: BTreeMap<(Value, Value), u64>,
}

impl Listeners {
    /// Nothing is committed yet.
    pub fn new(seed: u64, are_on: bool) -> Listeners {
        let (position, call, unread, unheard) = Default::default();
        Listeners { are_on, rng: Rng::new(!seed), position, call, unread, unheard }
    }
}
