//! `nodesync export`: all keys and values as text or RDB, from a cluster, a backup or an archive.
//!
//! A running node sends its state as for a backup (`backup.rs`). So an export is a point-in-time
//! copy of the cluster, includes every strong write that was acknowledged before the command began,
//! and needs little memory.
//!
//! Below feature level 8 each group has an instant of its own. Slots may then move between the
//! snapshots of two groups, so that both hold a slot, or neither. Each snapshot ends with the slots
//! that it holds. The export takes a slot from the first snapshot that has it, and asks the owners
//! of the missing slots until none is left.

mod writer;

use std::ffi::OsString;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use nodesync_base::types::glob::Glob;
use nodesync_base::types::groups::{Ownership, SlotRange, SlotSet};
use nodesync_base::types::{Database, Metadata, Record, counted, counted_keys};
use nodesync_client::{Connection, Options};
use nodesync_node::config::{ConnectionArgs, Switch};
use nodesync_search::Catalog;
use nodesync_store::MetadataSnapshot;
use nodesync_store::slot::slot_number;

use super::backup::{BackupScope, Contents, SnapshotStream};
use super::failure::{Failure, named_nodes};
use super::import::is_held;
use super::info::{Info, ListedGroup};
use super::output::write_whole;
use super::past::PastArgs;
use super::secret_keys::{begins_as_backup, open_backup};
use writer::{Losses, OutputForm, RdbReader, Writer};

/// The time that slots get to reach their next owner, before it is asked again.
const PAUSE: Duration = Duration::from_millis(500);

/// The export fails after this many snapshots in a row without a missing slot.
const FRUITLESS_MAX: usize = 10;

const HELD_TTLS: &str = "`import --follow` holds the TTLs of some keys, so they will not expire: \
    export again after its end, or run `nodesync import --release-ttls` after importing this file";

/// The command line of `nodesync export`.
#[derive(Debug, Args)]
#[command(mut_arg("node", |arg| arg.alias("from")))]
#[command(after_help = "Examples:
  nodesync export --node 5000 all.jsonl
  nodesync export --node 5000 --form resp - | redis-cli --pipe
  nodesync export --node 5000 --form rdb dump.rdb
  nodesync export --backup monday.backup -
  nodesync export --archive /mnt/backups/archive --before 1234 before.jsonl")]
pub struct ExportArgs {
    /// Read this backup instead of a running cluster
    #[arg(long, value_name = "FILE", conflicts_with = "node")]
    backup: Option<PathBuf>,

    /// Read a past state from this archive or data directory instead
    #[arg(long, value_name = "LOCATION", conflicts_with_all = ["node", "backup"])]
    archive: Option<PathBuf>,

    #[command(flatten)]
    past: PastArgs,

    /// Export only the keys that match this pattern, as for KEYS; no functions and indexes
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<OsString>,

    /// Export only the keys of this database; no functions, and indexes only with database 0
    #[arg(long, value_name = "N")]
    database: Option<u8>,

    /// Output format: `json` (one key on each line), `resp` for redis-cli --pipe, or `rdb`
    #[arg(long, value_name = "FORMAT", default_value = "json", hide_possible_values = true)]
    form: OutputForm,

    /// The oldest server that must load the RDB file. Later formats keep the TTLs of hash fields,
    /// but only one family loads them [default: redis-7.0, which Valkey loads too]
    #[arg(long, value_name = "SERVER")]
    rdb_for: Option<RdbReader>,

    /// Whether the RDB file gets JSON documents. A server without a JSON module refuses such a file
    /// [default: yes for redis-8.8, otherwise no]
    #[arg(long, value_name = "yes|no", hide_possible_values = true)]
    rdb_json: Option<Switch>,

    /// Whether the RDB file gets time series. A server without their module refuses such a file
    /// [default: yes for redis-8.8, otherwise no]
    #[arg(long, value_name = "yes|no", hide_possible_values = true)]
    rdb_time_series: Option<Switch>,

    /// The file to write, or `s3://BUCKET/NAME`; `-` for standard output
    file: PathBuf,

    #[command(flatten)]
    connection: ConnectionArgs,
}

/// The length of an export is unknown in advance. This one gives it parts of 32 MiB in S3.
const EXPECTED_LEN: u64 = 250 << 30;

/// Refuses flags that contradict each other, and a target that must not be replaced.
fn check(args: &ExportArgs) -> Result<(), Failure> {
    if args.rdb_for.is_some() && args.form != OutputForm::Rdb {
        return Err(Failure::usage("--rdb-for needs --form rdb"));
    }
    if args.rdb_json.is_some() && args.form != OutputForm::Rdb {
        return Err(Failure::usage("--rdb-json needs --form rdb"));
    }
    if args.rdb_time_series.is_some() && args.form != OutputForm::Rdb {
        return Err(Failure::usage("--rdb-time-series needs --form rdb"));
    }
    // Only a warning: released versions write JSON under any name.
    if args.form != OutputForm::Rdb && args.file.extension().is_some_and(|it| it == "rdb") {
        eprintln!("warning: {} is not RDB without --form rdb", args.file.display());
    }
    // The file was probably meant as the source. This also protects the file of `--backup`.
    if begins_as_backup(&args.file) {
        let file = args.file.display();
        return Err(Failure::refused(format!(
            "{file} is a backup, which an export would destroy: name another file, as in \
             `nodesync export --backup {file} keys.jsonl`"
        )));
    }
    Ok(())
}

/// Runs the command.
pub fn run(args: &ExportArgs) -> Result<(), Failure> {
    check(args)?;
    let source = open_source(args)?;
    let (keys, losses, contents, has_catalog) = write_whole(&args.file, EXPECTED_LEN, |out| {
        let (out, missing) = (
            Writer::new(args.form, args.rdb_for, args.rdb_json, args.rdb_time_series, out)?,
            SlotSet::of(SlotRange::ALL),
        );
        let pattern = args.pattern.as_ref().map(|pattern| Glob::new(pattern.as_encoded_bytes()));
        let database = args.database.map(Database);
        let (losses, has_held_ttls) = Default::default();
        let mut export = Export { out, missing, pattern, database, losses, has_held_ttls };
        let mut contents = match source {
            Some((mut backup, path)) => export.write(&mut backup, path)?,
            None => {
                let info = named_nodes(&args.connection)?;
                let info =
                    info.without_database("an export holds all databases, or that of --database");
                let info = info.map_err(Failure::usage)?;
                export.write_cluster(info.first_reachable(), &info.options)?
            }
        };
        leave_out_metadata(args, &mut contents.snapshots[0].metadata);
        // Every group has all indexes and libraries.
        let has_catalog = export.out.catalog(&contents.snapshots[0].metadata.catalog)?;
        let libraries = &contents.snapshots[0].metadata.libraries;
        let keys = export.out.finish(libraries.iter().map(|library| &library.code[..]))?;
        Ok((keys, export.losses, contents, has_catalog))
    })?;
    eprintln!("exported {}", counted_keys(keys));
    let catalog = &contents.snapshots[0].metadata.catalog;
    let indexes = describe(catalog);
    if !has_catalog {
        eprintln!("not exported: {indexes}: the forms `json` and `resp` hold their definitions");
    } else if !catalog.is_default() {
        eprintln!("exported {indexes}");
    }
    if let count @ 1.. = contents.snapshots[0].metadata.libraries.iter().len() {
        let libraries = counted(count, "library", "libraries");
        eprintln!("exported {libraries} of functions");
    }
    if let Some((path, caveats)) =
        args.backup.as_ref().or(args.archive.as_ref()).zip(contents.caveats())
    {
        eprintln!("{}: {caveats}", path.display());
    }
    let lacked = match losses.count {
        0 if has_catalog => return Ok(()),
        0 => indexes,
        count => format!("all or a part of {}{}", counted_keys(count), losses.remedy()),
    };
    Err(Failure::refused(format!("the file lacks {lacked}")))
}

/// Such as `2 indexes and 1 dictionary`.
fn describe(catalog: &Catalog) -> String {
    let indexes = counted(catalog.definitions().len(), "index", "indexes");
    match catalog.dictionaries().len() {
        0 => indexes,
        count => format!("{indexes} and {}", counted(count, "dictionary", "dictionaries")),
    }
}

/// The import of one application's keys must not bring back the functions and indexes of others.
fn leave_out_metadata(args: &ExportArgs, metadata: &mut MetadataSnapshot) {
    let note = |count: usize, singular, plural| {
        if count > 0 {
            eprintln!("not selected: {}", counted(count, singular, plural));
        }
    };
    if args.pattern.is_some() || args.database.is_some_and(|database| database != 0) {
        note(metadata.catalog.dictionaries().len(), "dictionary", "dictionaries");
        note(std::mem::take(&mut metadata.catalog).definitions().len(), "index", "indexes");
    }
    if args.pattern.is_some() || args.database.is_some() {
        let libraries = std::mem::take(&mut metadata.libraries);
        note(libraries.iter().len(), "library of functions", "libraries of functions");
    }
}

/// A backup, and its location for messages.
type Source<'a> = (Box<dyn Read + Send>, &'a Path);

/// Opens the backup or the past state; `None` for a running cluster.
fn open_source(args: &ExportArgs) -> Result<Option<Source<'_>>, Failure> {
    match (args.archive.as_deref(), args.backup.as_deref()) {
        (Some(archive), _) => Ok(Some((args.past.open(archive, None, &|_| Ok(()))?, archive))),
        // Clap does not demand a flag that conflicts with a given one.
        _ if args.past.is_given() => Err(Failure::usage("a past state needs --archive")),
        (None, Some(backup)) => Ok(Some((open_backup(backup, &args.past.keys.read()?)?, backup))),
        (None, None) => Ok(None),
    }
}

/// An export under way.
struct Export<'a> {
    out: Writer<'a>,
    /// The slots that no snapshot has held so far.
    missing: SlotSet,
    pattern: Option<Glob>,
    database: Option<Database>,
    losses: Losses,
    /// True once the export has warned of a TTL that `import --follow` holds.
    has_held_ttls: bool,
}

impl Export<'_> {
    /// Writes the keys of all groups. Returns the contents of the last backup that it has read.
    fn write_cluster(&mut self, from: &str, options: &Options) -> Result<Contents, Failure> {
        let mut stream = SnapshotStream::open(from, options, BackupScope::Cluster)?;
        if stream.is_cluster {
            return self.write(&mut stream, Path::new(from));
        }
        let (mut first, mut cluster, mut fruitless) = (Some((from, stream)), None, 0);
        while fruitless < FRUITLESS_MAX {
            let groups = groups_of(from, options)?;
            let (address, mut stream) = match first.take() {
                Some(first) => first,
                None => self.open_next(from, &groups, options)?,
            };
            let before = self.missing.len();
            // Otherwise the group has lost its last slots meanwhile, and this member may lag.
            if stream.is_current {
                let contents = self.write(&mut stream, Path::new(address))?;
                let Some(layout) = &contents.snapshots[0].layout else {
                    // Only a cluster of one group has no layout.
                    let is_whole = groups.is_empty() && cluster.is_none();
                    return if is_whole { Ok(contents) } else { Err(no_member(address)) };
                };
                if *cluster.get_or_insert(layout.cluster) != layout.cluster
                    || layout.ownership != Ownership::Valid
                {
                    return Err(no_member(address));
                }
                self.missing = self.missing.without(&layout.held());
                if self.missing.is_empty() {
                    return Ok(contents);
                }
                if groups.is_empty() {
                    let why = "this user may not call INFO, which lists the other groups";
                    return Err(self.incomplete(why));
                }
            }
            fruitless = if self.missing.len() < before { 0 } else { fruitless + 1 };
            if fruitless > 0 {
                std::thread::sleep(PAUSE);
            }
        }
        Err(self.incomplete("no group has them: see `nodesync status`"))
    }

    /// Opens a snapshot of a group that owns missing slots. Returns the address of its node too.
    fn open_next<'a>(
        &self,
        from: &'a str,
        groups: &'a [ListedGroup],
        options: &Options,
    ) -> Result<(&'a str, SnapshotStream), Failure> {
        let owners = groups.iter().filter(|group| !group.slots.and(&self.missing).is_empty());
        // The asked node comes first: the operator has chosen it for the work.
        let Some(group) = owners.max_by_key(|group| group.is_own) else {
            return Ok((from, SnapshotStream::open(from, options, BackupScope::Group)?));
        };
        let members = group.addresses.iter().map(String::as_str).filter(|it| *it != from);
        let mut last = Failure::io("it has no address");
        for address in group.is_own.then_some(from).into_iter().chain(members) {
            match SnapshotStream::open(address, options, BackupScope::Group) {
                Ok(stream) => return Ok((address, stream)),
                Err(failure) => last = failure,
            }
        }
        let why = format!("no member of group {} sends its keys: {}", group.number, last.text);
        Err(Failure { code: last.code, denial: last.denial, ..self.incomplete(&why) })
    }

    /// Writes the keys of the missing slots from a backup that comes from `source`.
    fn write(&mut self, backup: &mut dyn Read, source: &Path) -> Result<Contents, Failure> {
        let mut failed = None;
        let mut see = |record: &Record| {
            let (database, key) = Database::split(record.key());
            if self.missing.get(slot_number(record.key()))
                && self.database.is_none_or(|wanted| wanted == database)
                && self.pattern.as_ref().is_none_or(|pattern| pattern.matches(key))
            {
                if !self.has_held_ttls && record.deadline().is_some_and(is_held) {
                    self.has_held_ttls = true;
                    eprintln!("warning: {HELD_TTLS}");
                }
                failed = self.out.record(record, &mut self.losses).err();
            }
            failed.is_none()
        };
        let seen = Contents::read(backup, source, Some(&mut see));
        match failed {
            Some(error) => Err(Failure::from(error)),
            None => seen,
        }
    }

    fn incomplete(&self, why: &str) -> Failure {
        Failure::refused(format!("the export lacks slots {}: {why}", self.missing))
    }
}

/// The groups that the node at this address knows now; none if its cluster has one.
fn groups_of(address: &str, options: &Options) -> Result<Vec<ListedGroup>, Failure> {
    let info = Connection::connect(address, options).and_then(|mut node| Info::ask(&mut node));
    Ok(info.map_err(Failure::at(Path::new(address)))?.unwrap_or_default().groups())
}

fn no_member(address: &str) -> Failure {
    Failure::refused(format!("{address} serves no group of this cluster: see `nodesync status`"))
}
