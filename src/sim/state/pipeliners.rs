//! The clients that send [mixed pipelines](crate::pipelines).

use std::collections::BTreeMap;

use nodesync_base::types::Value;

use super::membership::TAGS;
use crate::features::{Feature, Features};
use crate::pipelines::{Pipeline, Pipelines, Setting};

/// The number of these clients in each group.
pub const PIPELINERS: usize = 3;

/// Those clients of one group.
#[derive(Debug, Default)]
pub struct Pipeliners {
    /// Several groups share one workload, which a world has only during its own steps.
    pub workload: Box<Pipelines>,
    /// Their places among the world's clients.
    pub clients: Vec<usize>,
    /// The latest connection of each, by that place.
    pub connections: BTreeMap<usize, Pipeline>,
    /// True if the latest reply was no error.
    pub is_served: bool,
    /// Messages that the cluster has yet to compare with the committed states of its groups.
    pub messages: Vec<Value>,
}

/// The workload of a cluster with this many groups, after this many restores.
pub fn workload(groups: usize, features: Features, restores: usize) -> Box<Pipelines> {
    let has_groups = groups > 1;
    Box::new(Pipelines::new(Setting {
        prefix: format!("p{restores}"),
        tags: if has_groups { &TAGS } else { &[""] },
        // The searchers of a single group may flush database 0.
        database: u8::from(!has_groups),
        clients: groups * PIPELINERS,
        has_groups,
        may_lack_transactions: has_groups && features.has(Feature::UpgradeFrom6),
        may_lack_rights: false,
        probes_databases: features.has(Feature::GuessedDatabases),
        hears_all: !has_groups,
    }))
}
