//! `nodesync compare`: says whether two running servers hold equal data. Each is a NodeSync
//! cluster, a Redis or Valkey server, or a Redis Cluster.
//!
//! | file | content |
//! |---|---|
//! | `side` | one of the two servers, with a connection to each of its masters |
//! | `pages` | the keys of a database that need a comparison |
//! | `keys` | compares types and expiries, and the first page of each value |
//! | `values` | the further pages of a long value |
//! | `series` | the settings, rules and samples of a time series |
//! | `sketches` | a filter or a sketch of NodeSync against one of Redis |
//! | `streams` | the head and the groups of a stream |
//!
//! Encodings differ between servers and versions, so it compares what clients can read. It holds
//! one page of keys and one page of a value at a time, and after a baseline the names of the keys
//! that need another look.

mod keys;
mod pages;
mod series;
mod side;
mod sketches;
mod streams;
mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use nodesync_base::types::{abridged, counted, counted_keys};
use nodesync_commands::rdb::Reason;
use nodesync_node::config::{ConnectionArgs, ConnectionInfo, NodeList, millis};

use super::failure::{Failure, named_nodes};
use super::indexes::UNSEEN;
use super::servers::login;
use pages::Pages;
use side::{Changed, Key, Pair, Side};

/// The comparison stops once it has named this many differences.
const DIFFERENCES_MAX: usize = 20;

/// A key counts as different if it differs this often. It may have expired between the two reads,
/// or a replica may lag by a moment.
const ATTEMPTS: usize = 3;

/// The time between two of these attempts.
const PAUSE: Duration = Duration::from_millis(50);

/// The default of `--ttl-tolerance`.
pub(super) const TTL_TOLERANCE_MS: u64 = 1000;

/// The exit code if it cannot tell. A script must not take that for a difference.
const NO_VERDICT: u8 = 3;

/// The command line of `nodesync compare`.
#[derive(Debug, Args)]
#[command(after_help = "Exit code: 0 if the data is equal, 1 if it differs, others on failure.

Example:
  nodesync compare --node 5000 --with 10.0.0.9:6379")]
pub struct CompareArgs {
    /// The other server: a NodeSync, Redis or Valkey, or any node of a Redis Cluster
    #[arg(long, value_name = "NODE")]
    with: NodeList,

    /// ACL user at the other server
    #[arg(long, value_name = "USER")]
    with_user: Option<String>,

    /// File whose first line is the other server's password
    #[arg(long, value_name = "FILE")]
    with_password_file: Option<PathBuf>,

    /// Connect to the other server by TLS, and trust these certificate authorities
    #[arg(long, value_name = "FILE")]
    with_tls_ca_cert_file: Option<PathBuf>,

    /// Certificate to present to the other server, which Redis demands by default
    #[arg(long, value_name = "FILE")]
    #[arg(requires = "with_tls_key_file", requires = "with_tls_ca_cert_file")]
    with_tls_cert_file: Option<PathBuf>,

    /// Private key of that certificate
    #[arg(long, value_name = "FILE", requires = "with_tls_cert_file")]
    with_tls_key_file: Option<PathBuf>,

    /// Expiries that differ by up to this many milliseconds count as equal
    #[arg(long, value_name = "MS", default_value_t = TTL_TOLERANCE_MS, value_parser = millis)]
    ttl_tolerance: u64,

    #[command(flatten)]
    connection: ConnectionArgs,
}

/// Runs the command.
pub fn run(args: &CompareArgs) -> Result<(), Failure> {
    let mut comparison = connect(args).map_err(without_verdict)?;
    comparison.compare_all(Scope::Everything, &|| Ok(())).map_err(without_verdict)?;
    comparison.verdict()
}

fn connect(args: &CompareArgs) -> Result<Comparison, Failure> {
    const WHY: &str = "all databases are compared";
    let node = named_nodes(&args.connection)?.without_database(WHY).map_err(Failure::usage)?;
    let tls = [&args.with_tls_ca_cert_file, &args.with_tls_cert_file, &args.with_tls_key_file];
    let options = login(&args.with_user, &args.with_password_file, tls)?;
    let other = args.with.resolve(options, "--with-tls-ca-cert-file");
    let other = other.and_then(|other| other.without_database(WHY)).map_err(Failure::usage)?;
    Comparison::connect(&node, &other, args.ttl_tolerance)
}

fn without_verdict(failure: Failure) -> Failure {
    if failure.code == 1 { Failure { code: NO_VERDICT, ..failure } } else { failure }
}

/// What a comparison covers besides keys and libraries.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    Everything,
    WithoutIndexes,
}

/// A comparison under way.
pub(super) struct Comparison {
    pair: Pair,
    /// The numbers of keys, libraries and indexes at the first side.
    keys: u64,
    libraries: usize,
    indexes: usize,
    /// The keys, libraries and indexes that have been named. SCAN may return a key twice.
    differences: BTreeSet<String>,
    baseline: Baseline,
}

/// The result of a pass over servers that were being written.
#[derive(Default)]
struct Baseline {
    /// The pass has seen all changes up to this index of the first side's feed.
    index: u64,
    /// The keys that differed in each database. One that is missing here was not compared.
    differing: BTreeMap<u32, BTreeSet<Key>>,
}

impl Comparison {
    /// Connects to a cluster and to the other server.
    pub fn connect(
        node: &ConnectionInfo,
        other: &ConnectionInfo,
        tolerance_ms: u64,
    ) -> Result<Comparison, Failure> {
        let node = Side::connect(node).map_err(Failure::with_remedy)?;
        let other =
            Side::connect(other).map_err(|it| it.with_password_flag("--with-password-file"))?;
        let (unverified, outside_core, expiring_fields) = Default::default();
        let pair = Pair {
            sides: [node, other],
            tolerance_ms,
            is_replicated: false,
            unverified,
            outside_core,
            expiring_fields,
        };
        let (differences, baseline) = Default::default();
        Ok(Comparison { pair, keys: 0, libraries: 0, indexes: 0, differences, baseline })
    }

    /// The same comparison for a master and its replica.
    pub fn of_replica(mut self) -> Comparison {
        self.pair.is_replicated = true;
        self
    }

    /// Changes the longest wait for a server's replies.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.pair.sides.iter_mut().for_each(|side| side.set_timeout(timeout));
    }

    /// True if a difference has been found.
    pub fn has_differences(&self) -> bool {
        !self.differences.is_empty()
    }

    /// The index of the latest change at the first side, which must be one group with a feed.
    pub fn feed_index(&mut self) -> Result<u64, Failure> {
        self.pair.reconnect()?;
        self.pair.sides[0].feed_index()
    }

    /// Compares the keys, and only notes those that differ. Both sides must have the changes up to
    /// `index`. The next pass leaves out the equal keys that the feed has not named since.
    /// `may_go_on` gets the number of keys so far before each page.
    pub fn take_baseline(
        &mut self,
        index: u64,
        may_go_on: &mut dyn FnMut(usize) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.pair.reconnect()?;
        let (mut differing, mut count) = (BTreeMap::new(), 0);
        for database in self.databases()? {
            let (mut pages, mut noted) = (self.pages_of(database)?, BTreeSet::new());
            while let Some(keys) = pages.next_page(&mut self.pair)? {
                may_go_on(count)?;
                count += keys.len();
                noted.extend(keys::differences(&mut self.pair, &keys)?.into_iter().map(|it| it.0));
            }
            differing.insert(database, noted);
        }
        self.baseline = Baseline { index, differing };
        self.pair.select(0)
    }

    /// Lets the next pass compare all keys again.
    pub fn forget_baseline(&mut self) {
        self.baseline = Baseline::default();
    }

    /// Prints each difference. `may_go_on` is asked before each page of keys.
    pub fn compare_all(
        &mut self,
        scope: Scope,
        may_go_on: &dyn Fn() -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.pair.reconnect()?;
        let [first, second] = &mut self.pair.sides;
        let libraries = [first.libraries()?, second.libraries()?];
        let (first, second) = match scope {
            Scope::Everything => (first.indexes()?, second.indexes()?),
            Scope::WithoutIndexes => Default::default(),
        };
        let (indexes, synonyms) = ([first.0, second.0], [first.1, second.1]);
        (self.libraries, self.indexes) = (libraries[0].len(), indexes[0].len());
        self.compare_by_name("library", &libraries, "the code differs");
        self.compare_by_name("index", &indexes, "the definitions differ");
        self.compare_by_name("synonyms of the index", &synonyms, "the groups differ");
        for database in self.databases()? {
            self.compare_database(database, may_go_on)?;
        }
        self.pair.sides.iter().try_for_each(Side::check_slots)
    }

    /// Says that the servers are equal, or fails.
    pub fn verdict(&self) -> Result<(), Failure> {
        match self.differences.len() {
            0 if let Some((count, first)) = &self.pair.unverified => {
                let count = counted(*count, "filter or sketch", "filters or sketches");
                let text = format!(
                    "no difference found, but the items of {count} (the first is {}) cannot be \
                     compared between NodeSync and Redis. All other data is equal",
                    abridged(first)
                );
                Err(Failure::new(NO_VERDICT, text))
            }
            0 => {
                let libraries = counted(self.libraries, "library", "libraries");
                println!("equal: {} and {libraries} of functions", counted_keys(self.keys));
                if self.indexes > 0 {
                    let indexes = counted(self.indexes, "index", "indexes");
                    println!(
                        "equal: {indexes}, as far as FT.INFO tells: it does not show {UNSEEN}"
                    );
                }
                Ok(())
            }
            DIFFERENCES_MAX.. => Err(Failure::refused(format!(
                "different: stopped after {DIFFERENCES_MAX} differences"
            ))),
            count => {
                let count = counted(count, "key, index or library", "keys, indexes or libraries");
                Err(Failure::refused(format!("different: {count}")))
            }
        }
    }

    /// The first key of both servers whose type needs a module in Redis.
    pub fn outside_core(&self) -> Option<String> {
        let (key, of) = self.pair.outside_core.as_ref()?;
        Some(format!("{}: {}", abridged(key), Reason::NotCore(of.name())))
    }

    /// The first hash of the cluster with a field that expires.
    pub fn expiring_fields(&self) -> Option<&[u8]> {
        self.pair.expiring_fields.as_deref()
    }

    /// Compares the libraries or the indexes of both sides.
    fn compare_by_name<T: Eq>(&mut self, kind: &str, both: &[BTreeMap<Key, T>; 2], differs: &str) {
        for name in both.iter().flat_map(|it| it.keys()).collect::<BTreeSet<_>>() {
            let how = match both.each_ref().map(|it| it.get(name)) {
                [first, second] if first == second => continue,
                [Some(_), Some(_)] => differs.to_owned(),
                [first, _] => self.pair.only_at(usize::from(first.is_none())),
            };
            self.report(format!("{kind} {}", name.escape_ascii()), &how);
        }
    }

    /// Database 0, and the others in which a side has keys.
    fn databases(&mut self) -> Result<BTreeSet<u32>, Failure> {
        let [first, second] = &mut self.pair.sides;
        Ok(&first.databases()? | &second.databases()?)
    }

    /// Selects a database, and finds those of its keys that the baseline does not prove equal.
    fn pages_of(&mut self, database: u32) -> Result<Pages, Failure> {
        self.pair.select(database)?;
        if let Some(mut differing) = self.baseline.differing.remove(&database) {
            let changed = self.pair.sides[0].changed_since(self.baseline.index)?;
            self.pair.reconnect()?;
            match changed {
                Changed::Keys(mut keys) => {
                    keys.append(&mut differing);
                    return Pages::listed(&mut self.pair, keys);
                }
                Changed::All => {}
                Changed::Unknown => {
                    eprintln!("the changes exceed --feed-memory, so all keys are compared again");
                    self.forget_baseline();
                }
            }
        }
        Ok(Pages::all(&self.pair))
    }

    fn compare_database(
        &mut self,
        database: u32,
        may_go_on: &dyn Fn() -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut pages = self.pages_of(database)?;
        while self.differences.len() < DIFFERENCES_MAX
            && let Some(keys) = pages.next_page(&mut self.pair)?
        {
            may_go_on()?;
            for (key, how) in self.lasting_differences(keys)? {
                let place =
                    if database > 0 { format!(" (database {database})") } else { "".into() };
                self.report(format!("{}{place}", key.escape_ascii()), &how);
            }
        }
        self.keys += pages.keys;
        Ok(())
    }

    /// The keys that differ in each of several attempts, and how they differ.
    fn lasting_differences(&mut self, keys: Vec<Key>) -> Result<Vec<(Key, String)>, Failure> {
        let mut differences = keys::differences(&mut self.pair, &keys)?;
        for _ in 1..ATTEMPTS {
            if differences.is_empty() {
                break;
            }
            std::thread::sleep(PAUSE);
            let keys: Vec<Key> = differences.into_iter().map(|(key, _)| key).collect();
            differences = keys::differences(&mut self.pair, &keys)?;
        }
        Ok(differences)
    }

    fn report(&mut self, what: String, how: &str) {
        if self.differences.len() < DIFFERENCES_MAX && !self.differences.contains(&what) {
            println!("{what}: {how}");
            self.differences.insert(what);
        }
    }
}
