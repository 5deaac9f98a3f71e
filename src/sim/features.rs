//! The features of a run, which a seed turns on independently.
//!
//! A feature is a load, a fault, or a setting that users have. All other behaviour of the server is
//! on in every run. Simulated data are tiny, so some loads shrink a threshold of the server instead
//! of exceeding it.
//!
//! Each feature has its own random generator, keyed by the seed and the feature's name. So
//! `--features` and `--shrink` can leave out one feature without changing the draws of the others.
//!
//! A new feature needs a variant with its odds, and a call of [`Coverage::exercise`] where it takes
//! effect. `tests/simulation.rs` then demands that it meets every other feature.
//!
//! [`Coverage::exercise`]: super::Coverage::exercise

use std::fmt;
use std::str::FromStr;

use clap::ValueEnum;
use nodesync_base::rng::Rng;

use crate::name_of;
use crate::trace::mix_bytes;

/// An optional load, fault or setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Feature {
    /// Clients call their scripts as functions.
    Functions,
    /// Some scripts run for a long time.
    SlowScripts,
    /// Clients use streams with consumer groups.
    Streams,
    /// Clients use hash fields that expire.
    FieldExpiry,
    /// Clients use JSON documents and sketches.
    Json,
    /// Clients create, change and query indexes.
    Search,
    /// Clients also read cursors and drop indexes with their documents, in batches of a few rows.
    SearchBatches,
    /// Clients change the labels of time series, and query by them.
    Labels,
    /// A client uses temporary indexes at all nodes, and lets them expire.
    TemporaryIndexes,
    /// Documents also have vectors, and clients send FT.HYBRID.
    HybridSearch,
    /// Memory is short, and a client keeps filling a database that never evicts.
    Maxmemory,
    /// Memory is short, and a client keeps filling two caches.
    Eviction,
    /// A single client counts as a crowd, for which loops delay requests to batch them.
    CommitDelays,
    /// Groups begin at feature level 6 or 7, and are upgraded node by node.
    #[value(name = "upgrade-from-6")]
    UpgradeFrom6,
    /// Groups stay at feature level 8 for a while, and are upgraded node by node.
    #[value(name = "upgrade-from-8")]
    UpgradeFrom8,
    /// Groups stay at feature level 9 for a while, and are upgraded node by node.
    #[value(name = "upgrade-from-9")]
    UpgradeFrom9,
    /// Groups stay at feature level 10 for a while, and are upgraded node by node.
    #[value(name = "upgrade-from-10")]
    UpgradeFrom10,
    /// The cluster follows a model of Redis, which writes in place of the clients.
    Replicaof,
    /// An operator drains groups and removes them.
    Removals,
    /// Clients read the changes and the notifications of all groups.
    ClusterFeed,
    /// A few tombstones fill their budget, and in the end a member stays dead.
    Tombstones,
    /// In the end a client fills all disks.
    FullDisks,
    /// Scripts across groups are suspended from their first run on.
    SuspendedScripts,
    /// Most responses between groups count as long, and are fetched in pieces.
    LongResponses,
    /// Transfers of the bank copy values, and transactions bring all values in tiny parts.
    StagedValues,
    /// Memory is short, and pipelines and transactions add more data at once than is free.
    Bursts,
    /// A client's transactions spend their budget of work.
    HeavyTransactions,
    /// In the end no log has space for an entry, and clients read.
    StuckLogs,
    /// In the end a node crashes at each start, in an index or at an entry.
    CrashLoops,
    /// The working memory is small, and replies between groups are streamed in short windows.
    WorkingMemory,
    /// In the end members take turns for long requests, and the one that has the turn fails.
    LongRequests,
    /// Many calls between groups count as long, and hold up their links until they have memory.
    LongCalls,
    /// Clients keep many requests of all kinds in flight on one connection.
    Pipelines,
    /// Clients of all nodes increment one key, most of them by scripts.
    BusyKeys,
    /// The log exceeds the entry cache, so followers and starts read it from the disk.
    EntryCache,
    /// In the end a delegated script kills each interpreter that runs it.
    FatalScripts,
    /// The data count as large, so snapshots are incremental, in files of a few records.
    KeyFiles,
    /// Snapshots are incremental, and a client edits collections of several pages.
    ValueFiles,
    /// Nodes write to an archive that fails now and then, and random indexes are restored from it.
    Archive,
    /// In the end the power fails after a flush, which must still be undone.
    KeptFlushes,
    /// Clients pipeline requests that rely on the SELECT of a transaction in flight.
    GuessedDatabases,
    /// Each start of a node draws how many of its values it keeps in memory.
    Tiering,
    /// Blocks are damaged and reads fail. The data count as large enough to catch up by digests.
    Repair,
    /// Clients use indexes, and some of the saved index files are damaged.
    IndexCache,
    /// A client edits and copies suggestions of several pages.
    Suggestions,
    /// Clients write time series with compaction rules, rename them, and compare both ends.
    TimeSeries,
    /// Operators add, demote and promote standbys. In the end one is full, and then dead.
    Standbys,
    /// Operators take members out of leadership, and in the end the highest one.
    Maintenance,
    /// All disks and links become slow. In the end nodes also keep pausing or crashing, and one
    /// is slow or away while the group has little memory or disk space.
    Slowness,
    /// A client keeps filling two caches, and changes their quotas.
    Quotas,
}

/// Names that the command line accepts and ignores, because every run has their behaviour.
const ALWAYS_ON: [&str; 4] = ["timely-reads", "wake-ups", "commit-broadcasts", "thrifty-reads"];

/// The pairs that no run has, each with its reason. A seed that draws both keeps the first.
const FORBIDDEN_PAIRS: [(Feature, Feature, &str); 21] = [
    (Feature::Replicaof, Feature::IndexCache, "a follower takes no client's index"),
    (Feature::Replicaof, Feature::TimeSeries, "a follower takes no client's write"),
    (Feature::Replicaof, Feature::GuessedDatabases, "a follower takes no client's write"),
    (Feature::Replicaof, Feature::KeptFlushes, "no client can flush a follower"),
    (Feature::Replicaof, Feature::Suggestions, "a follower takes no client's write"),
    (Feature::Replicaof, Feature::ValueFiles, "a follower takes no client's write"),
    (Feature::Replicaof, Feature::StuckLogs, "no client can fill the log of a follower"),
    (Feature::Replicaof, Feature::CrashLoops, "no client can write a fatal entry to a follower"),
    (Feature::Replicaof, Feature::Eviction, "a cluster that follows a source never evicts"),
    (Feature::Replicaof, Feature::Quotas, "no client can fill a database of a follower"),
    (Feature::Replicaof, Feature::SearchBatches, "a source writes too few documents for batches"),
    (Feature::Replicaof, Feature::HybridSearch, "the documents of a source have no vectors"),
    (Feature::Replicaof, Feature::FullDisks, "no client can fill the disks of a follower"),
    (Feature::Replicaof, Feature::Labels, "a follower takes no client's write"),
    (Feature::Replicaof, Feature::TemporaryIndexes, "only the source lets an index expire"),
    (Feature::Replicaof, Feature::Bursts, "no client can fill the memory of a follower"),
    (Feature::Replicaof, Feature::HeavyTransactions, "a follower takes no client's transaction"),
    (Feature::Replicaof, Feature::LongRequests, "a follower takes no client's long write"),
    (Feature::Replicaof, Feature::Pipelines, "a follower takes no client's write"),
    (Feature::Replicaof, Feature::BusyKeys, "a follower takes no client's script"),
    (Feature::Replicaof, Feature::FatalScripts, "a follower takes no client's script"),
];

impl Feature {
    /// One in this many seeds draws the feature.
    fn odds(self) -> u64 {
        use Feature::*;
        match self {
            Functions | CommitDelays | ClusterFeed | EntryCache | KeyFiles => 2,
            Streams | FieldExpiry | Json | SuspendedScripts | Pipelines | StuckLogs
            | CrashLoops | HeavyTransactions | LongRequests | LongCalls | ValueFiles
            | Suggestions | Archive | KeptFlushes | Tiering | Repair => 3,
            BusyKeys | FatalScripts | LongResponses | StagedValues | WorkingMemory | TimeSeries => {
                4
            }
            SlowScripts | Search | Eviction | UpgradeFrom8 | Removals | Tombstones | FullDisks
            | Labels | TemporaryIndexes | UpgradeFrom9 | UpgradeFrom10 | Quotas => 5,
            IndexCache | SearchBatches | GuessedDatabases | HybridSearch => 6,
            Standbys | Maintenance | Slowness => 8,
            // Many requests are refused in these runs, which leaves less for the other checks.
            Maxmemory | Bursts | UpgradeFrom6 | Replicaof => 8,
        }
    }

    /// The feature's own generator for a seed.
    fn rng(self, seed: u64) -> Rng {
        Rng::new(mix_bytes(seed, name_of(self).as_bytes()))
    }

    /// A generator for the feature's parameters, independent of the draw that turns it on.
    pub(super) fn parameters(self, seed: u64) -> Rng {
        self.rng(seed).fork()
    }

    /// The reason why no cluster of this many groups has the feature, if there is one.
    fn misfit(self, groups: usize) -> Option<&'static str> {
        match self {
            Feature::Replicaof if groups > 1 => Some("only a single group can follow a source"),
            Feature::LongRequests if groups > 1 => Some("the turn concerns a single group"),
            Feature::FatalScripts if groups > 1 => Some("delegation concerns a single group"),
            Feature::KeptFlushes if groups > 1 => Some("a kept state concerns a single node"),
            Feature::CrashLoops if groups > 1 => Some("a crash loop concerns a single node"),
            Feature::FullDisks | Feature::StuckLogs if groups > 1 => {
                Some("only the run of a single group fills its disks")
            }
            Feature::Removals
            | Feature::LongResponses
            | Feature::LongCalls
            | Feature::WorkingMemory
            | Feature::ClusterFeed
            | Feature::StagedValues
            | Feature::SuspendedScripts
                if groups == 1 =>
            {
                Some("it needs --groups 2 or more")
            }
            _ => None,
        }
    }
}

/// A set of features. Its text is their names separated by commas, or `none`.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Features(u64);

impl Features {
    /// The empty set.
    pub const NONE: Features = Features(0);

    /// These features, and those that `seed` draws for a cluster of this many groups.
    pub(super) fn with_drawn(self, seed: u64, groups: usize) -> Features {
        let all = Feature::value_variants().iter().copied();
        let drawn = all.filter(|feature| feature.rng(seed).chance(1, feature.odds()));
        let fitting = drawn.filter(|feature| self.with(*feature).check(groups).is_ok());
        let mut features = fitting.fold(self, Features::with);
        for (kept, dropped, _) in FORBIDDEN_PAIRS {
            if features.has(kept) {
                features = features.without(dropped);
            }
        }
        features
    }

    /// Checks that a cluster of this many groups can have all of them in one run.
    ///
    /// # Errors
    /// A sentence for the user, with the reason.
    pub fn check(self, groups: usize) -> Result<(), String> {
        if let Some((feature, reason)) = self.iter().find_map(|it| Some((it, it.misfit(groups)?))) {
            return Err(format!("feature {}: {reason}", name_of(feature)));
        }
        for (one, other, reason) in FORBIDDEN_PAIRS {
            if self.has(one) && self.has(other) {
                return Err(format!("features {} and {}: {reason}", name_of(one), name_of(other)));
            }
        }
        Ok(())
    }

    /// True if the set contains the feature.
    pub fn has(self, feature: Feature) -> bool {
        self.with(feature) == self
    }

    /// True if clients send mixed pipelines.
    pub(super) fn has_pipeliners(self) -> bool {
        self.has(Feature::Pipelines) || self.has(Feature::GuessedDatabases)
    }

    /// The set with this feature added.
    pub fn with(self, feature: Feature) -> Features {
        Features(self.0 | 1 << feature as u32)
    }

    /// The set with this feature removed.
    pub fn without(self, feature: Feature) -> Features {
        Features(self.0 & !(1 << feature as u32))
    }

    /// The features, in the order of their declaration.
    pub fn iter(self) -> impl Iterator<Item = Feature> {
        Feature::value_variants().iter().copied().filter(move |feature| self.has(*feature))
    }
}

impl FromIterator<Feature> for Features {
    fn from_iter<I: IntoIterator<Item = Feature>>(features: I) -> Features {
        features.into_iter().fold(Features::NONE, Features::with)
    }
}

impl FromStr for Features {
    type Err = String;

    fn from_str(text: &str) -> Result<Features, String> {
        if text == "none" {
            return Ok(Features::NONE);
        }
        let all: Features = Feature::value_variants().iter().copied().collect();
        let parse = |name| {
            Feature::from_str(name, false)
                .map_err(|_| format!("{name:?} is no feature: expected none, or some of {all}"))
        };
        text.split(',').filter(|name| !ALWAYS_ON.contains(name)).map(parse).collect()
    }
}

impl fmt::Display for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Features::NONE {
            return f.write_str("none");
        }
        f.write_str(&self.iter().map(name_of).collect::<Vec<_>>().join(","))
    }
}

impl fmt::Debug for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
