//! The optional checks of a temporary cluster: their flags, and their steps before, during and
//! after the load.

use std::path::PathBuf;
use std::thread::Scope;
use std::time::Duration;

use nodesync_base::rng::Rng;

use crate::tools::verify::cluster::Cluster;
use crate::tools::verify::eviction::{self, CacheClient};
use crate::tools::verify::resources::{self, Usage};
use crate::tools::verify::search::{self, SEARCHERS, Searcher};
use crate::tools::verify::verdict::{Evidence, VerdictPage};
use crate::tools::verify::workload::Board;
use crate::tools::verify::{archive, ending};
use crate::tools::watch::Watch;

/// The folder of the archive, beside the nodes' directories.
const ARCHIVE: &str = "archive";

// A doc comment here would replace the description of the command.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct FeatureArgs {
    /// Move each value to the disk at once; one of three or more nodes keeps its values in memory
    #[arg(long, conflicts_with = "node")]
    tiering: bool,

    /// Write indexed documents, and check the result of each query
    #[arg(long, conflicts_with = "node")]
    search: bool,

    /// Keep the nodes full with a cache in database 1, and check its values
    #[arg(long, conflicts_with = "node")]
    eviction: bool,

    /// Keep an archive, and compare it with the cluster in the end
    #[arg(long, conflicts_with = "node")]
    archive: bool,

    /// Check that memory, disk space, threads and descriptors stay level
    #[arg(long, conflicts_with = "node")]
    resources: bool,
}

impl FeatureArgs {
    /// The flags that were given.
    pub fn given(self) -> impl Iterator<Item = &'static str> {
        let flags = [
            ("--tiering", self.tiering),
            ("--search", self.search),
            ("--eviction", self.eviction),
            ("--archive", self.archive),
            ("--resources", self.resources),
        ];
        flags.into_iter().filter_map(|(flag, is_given)| is_given.then_some(flag))
    }

    /// Configures nodes that have not started yet, for a load of this length.
    pub fn configure(self, cluster: &mut Cluster, time: Duration) -> std::io::Result<()> {
        let mut flags = Vec::new();
        if self.tiering {
            cluster.force_cold();
        }
        if self.eviction {
            flags.extend(eviction::node_flags(eviction::limit_bytes(time), self.tiering));
        }
        if self.archive {
            let dir = cluster.dir.join(ARCHIVE);
            std::fs::create_dir(&dir)?;
            flags.extend(archive::node_flags(&dir));
        }
        cluster.nodes.iter_mut().for_each(|node| node.add_flags(&flags));
        Ok(())
    }
}

/// The optional checks of one run. The default has none.
#[derive(Default)]
pub struct Features<'a> {
    args: FeatureArgs,
    searchers: Vec<Searcher<'a>>,
    cache: Option<CacheClient<'a>>,
    archive: PathBuf,
    node_dirs: Vec<PathBuf>,
    usage: Option<Usage>,
}

impl<'a> Features<'a> {
    /// The checks of a load that takes `time`.
    pub fn new(
        args: FeatureArgs,
        board: &'a Board,
        cluster: &Cluster,
        time: Duration,
        mut rng: Rng,
    ) -> Features<'a> {
        let numbers = 0..if args.search { SEARCHERS } else { 0 };
        Features {
            args,
            searchers: numbers.map(|number| Searcher::new(board, number, rng.fork())).collect(),
            cache: args.eviction.then(|| CacheClient::new(board, eviction::limit_bytes(time), rng)),
            archive: cluster.dir.join(ARCHIVE),
            node_dirs: cluster.nodes.iter().map(|node| node.dir.clone()).collect(),
            usage: None,
        }
    }

    /// Creates the index and fills the cache.
    pub fn prepare(&mut self, board: &Board, watch: &Watch) -> Result<(), String> {
        if self.args.search {
            ending::within(watch, ending::RECOVERY, || search::create_index(board))?;
        }
        if let Some(cache) = &mut self.cache {
            watch.print("filling the cache");
            cache.fill(watch)?;
        }
        Ok(())
    }

    /// Starts the threads that work until the board says stop.
    pub fn spawn<'scope>(&'scope mut self, board: &'scope Board, scope: &'scope Scope<'scope, '_>) {
        let Features { args, searchers, cache, node_dirs, usage, .. } = self;
        for searcher in searchers {
            scope.spawn(move || searcher.run());
        }
        if let Some(cache) = cache {
            scope.spawn(move || cache.run());
        }
        if args.resources {
            scope.spawn(move || *usage = resources::measure(board, node_dirs));
        }
    }

    /// Makes the final checks on the healed cluster, and adds their results to the verdict.
    pub fn judge(mut self, board: &Board, watch: &Watch, verdict: &mut VerdictPage) {
        let mut note = |name, meaning, result: Result<u64, String>| match result {
            Ok(count) => verdict.evidence.push(Evidence { name, count, meaning }),
            Err(finding) => board.report(finding),
        };
        if self.args.search {
            let queries: u64 = self.searchers.iter().map(|searcher| searcher.queries).sum();
            let result = self.searchers.iter_mut().try_for_each(|searcher| searcher.finish(watch));
            note("queries", "checked against the acknowledged writes", result.map(|()| queries));
            let scripts = self.searchers.iter().map(|searcher| searcher.scripts).sum();
            note("scripts", "have written two documents each", Ok(scripts));
        }
        if let Some(cache) = &mut self.cache {
            let result = cache.read_all(watch).map(|()| cache.evictions);
            note("evictions", "seen by the client of the cache", result);
            note("cache hits", "checked against the latest write", Ok(cache.hits));
        }
        if self.args.tiering {
            match ending::cold_reads(board) {
                Ok(reads) => verdict.cold_reads = Some(reads),
                Err(finding) => board.report(finding),
            }
        }
        if self.args.archive {
            watch.print("comparing the archive with the cluster");
            let result = archive::check(board, watch, &self.archive);
            note("archived keys", "equal to those of the cluster", result);
        }
        let violations = &mut verdict.judgement.violations;
        violations.append(&mut board.findings.lock());
        violations.extend(self.usage.iter().flat_map(Usage::violations));
        verdict.lacks_samples = self.args.resources && self.usage.is_none();
        verdict.usage = self.usage;
    }
}
