//! `nodesync archive verify`: proves that each state of an archive can be restored.
//!
//! The entries after each snapshot must lead to the digest of the next one, and to the digests that
//! the cluster has recorded at its checkpoints. A fault ends only the stretch up to that snapshot.
//! No object may be plain text if the cluster encrypted at its time.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use nodesync_base::clock::wall_micros;
use nodesync_base::types::{Index, UnixTime, counted};
use nodesync_persistence::archive::history::{
    CLOCK_SKEW_MS, History, Limit, Outline, Replay, RestorePoint, Setback,
};

use super::archived::is_outage;
use super::choice::unfinished_restore;
use super::plain_text::{KeyHistory, PlainText};
use super::query::Query;
use super::source::Source;
use super::time;
use crate::admin::Failure;
use crate::admin::progress::Progress;
use crate::admin::secret_keys::SecretKeys;

/// The command line of `nodesync archive verify`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  nodesync archive verify /mnt/backups/archive
  nodesync archive verify s3://backups/nodesync --since \"1d ago\"")]
pub struct VerifyArgs {
    /// The directory of the archive, `s3://BUCKET/PREFIX`, or a node's data directory
    archive: PathBuf,

    /// Verify only the states from this time on: RFC 3339, or such as "1d ago"
    #[arg(long, value_name = "TIME")]
    since: Option<String>,

    /// Verify only the cluster with this id
    #[arg(long, value_name = "ID")]
    from_cluster: Option<String>,

    #[command(flatten)]
    keys: SecretKeys,
}

/// The findings about one log.
#[derive(Default)]
struct Findings {
    /// The index at which the replay began.
    first: Index,
    snapshots: u64,
    entries: u64,
    equal_digests: u64,
    /// Each with the index of the origin from which its replay began.
    faults: Vec<(Index, io::Error)>,
    keys: KeyHistory,
    /// The reason why the group has never served, as of the end of its log.
    unfinished: Option<String>,
}

/// Runs the command.
pub fn run(args: &VerifyArgs) -> Result<(), Failure> {
    let since = args.since.as_deref().map(time::parse).transpose()?.unwrap_or_default();
    let query = Query {
        reported_until: Some(since),
        ..Query::new(args.from_cluster.as_deref(), &args.keys)?
    };
    let open = || Source::open(&args.archive, &query);
    let (mut faults, mut plain) = (Vec::new(), Vec::new());
    let (mut served, mut unfinished) = (BTreeSet::new(), BTreeSet::new());
    for mut log in open()?.logs {
        let mut findings = verify_log(&mut *log, since)?;
        plain.extend(findings.keys.judge(&log.object_forms(findings.first)?));
        let Outline { identity, location, last, .. } = log.outline();
        // The cluster may have deleted its oldest history meanwhile.
        if !findings.faults.is_empty() {
            let logs = open()?.logs;
            let now = logs.iter().map(|log| log.outline()).find(|it| it.location == *location);
            let first = now.and_then(|it| it.origins.first()).map_or(0, |origin| origin.index);
            findings.faults.retain(|(origin, _)| *origin >= first);
        }
        Progress::erase();
        println!(
            "{location} (group {}), index {} to {last}: {}, {}, {}",
            identity.group,
            findings.first,
            counted(findings.snapshots, "snapshot", "snapshots"),
            counted(findings.entries, "entry", "entries"),
            counted(findings.equal_digests, "equal digest", "equal digests"),
        );
        faults.extend(findings.faults.into_iter().map(|(_, fault)| fault.to_string()));
        if let Some(text) = findings.unfinished {
            eprintln!("warning: {text}. If that restore is abandoned, delete {location}");
            unfinished.insert(identity.cluster);
        } else {
            served.insert(identity.cluster);
        }
    }
    // A cluster that has never served has no state to lose. But an archive needs one that has.
    unfinished.retain(|cluster| !served.is_empty() && !served.contains(cluster));
    // Hours may have passed, so the first listing is outdated.
    let mut source = open()?;
    for warning in &source.warnings {
        eprintln!("warning: {warning}");
    }
    let end = rehearse(&mut source, &open, &unfinished, &mut faults)?;
    // A data directory does not know for how long its node was idle.
    if faults.is_empty() && end < since && source.has_all_groups {
        let archive = args.archive.display();
        return Err(Failure::refused(format!("{archive}: its history ends before --since")));
    }
    conclude(&args.archive, faults, &plain)
}

/// Restores the latest state of each cluster that is not `skipped`. Returns the latest time that a
/// history reaches.
fn rehearse(
    source: &mut Source,
    reopen: &dyn Fn() -> Result<Source, Failure>,
    skipped: &BTreeSet<u64>,
    faults: &mut Vec<String>,
) -> Result<UnixTime, Failure> {
    let mut end = UnixTime(0);
    for cluster in source.clusters().into_iter().filter(|it| !skipped.contains(it)) {
        let mut choice = source.take(cluster, RestorePoint::Latest);
        faults.extend(choice.fork());
        match choice.find_cut().and_then(|cut| choice.write(cut, &mut io::sink())) {
            Ok(written) => {
                println!("{}", written.report);
                if !written.setbacks.is_empty() {
                    let later = reopen()?;
                    let lasting = written.setbacks.iter().filter(|it| !has_caught_up(it, &later));
                    faults.extend(lasting.map(Setback::to_string));
                }
                // The folder of a cluster that a restore has replaced may end at any time.
                if written.complete_until.0 <= wall_micros() / 1000 + CLOCK_SKEW_MS {
                    end = end.max(written.complete_until);
                } else {
                    eprintln!("warning: a wrong clock has dated the end of that history");
                }
            }
            Err(error) if is_outage(&error) => return Err(error.into()),
            Err(error) => faults.push(error.to_string()),
        }
    }
    Ok(end)
}

/// True if the short history has got its missing steps since. The folders of a running cluster are
/// listed one after the other, and each listing may take minutes.
fn has_caught_up(setback: &Setback, later: &Source) -> bool {
    let mut outlines = later.logs.iter().map(|log| log.outline());
    outlines.find(|it| it.location == setback.short.location).is_some_and(|now| {
        now.last > setback.short.last && (now.is_idle || now.complete_until >= setback.until)
    })
}

/// Prints the result for a sound archive, and otherwise returns all that is wrong with it.
fn conclude(archive: &Path, mut faults: Vec<String>, plain: &[PlainText]) -> Result<(), Failure> {
    // Several snapshots may share a damaged piece.
    faults.sort();
    faults.dedup();
    let mut failures = Vec::new();
    if !faults.is_empty() {
        failures.push(format!("some states cannot be restored:\n  {}", faults.join("\n  ")));
    }
    for found in plain {
        match found {
            PlainText::Leaked(text) => failures.push(format!(
                "{text}. Treat those data as disclosed; --since verifies only later states"
            )),
            PlainText::Unexplained(text) => {
                eprintln!("warning: {text}. If that is not meant, give all nodes --encrypt-to");
            }
        }
    }
    if !failures.is_empty() {
        return Err(Failure::data(failures.join("\n")));
    }
    let result = if plain.is_empty() { "sound" } else { "restorable, but partly plain text" };
    println!("{}: {result}", archive.display());
    Ok(())
}

fn verify_log(log: &mut dyn History, since: UnixTime) -> io::Result<Findings> {
    let Outline { origins, last, .. } = log.outline().clone();
    let (mut findings, mut replayed) = (Findings::default(), None);
    if let Err(error) = log.outline().origins_for(Limit::Index(last)) {
        findings.faults.push((0, error));
    }
    let first = origins.iter().rposition(|origin| origin.time < since).unwrap_or(0);
    findings.first = origins.get(first).map_or(last, |origin| origin.index);
    for (at, origin) in origins.iter().enumerate().skip(first) {
        let end = origins.get(at + 1).map_or(last, |next| next.index);
        match findings.verify_stretch(log, origin.index, end, replayed.take()) {
            Ok(digest) => replayed = Some(digest),
            Err(error) if is_outage(&error) => return Err(error),
            Err(error) if log.outline().is_expected_gap(at, &error) => {}
            Err(error) => findings.faults.push((origin.index, error)),
        }
    }
    Ok(findings)
}

impl Findings {
    /// Replays from `origin` to `end`, and returns the digest there. `replayed` is the digest that
    /// the previous stretch has ended with.
    fn verify_stretch(
        &mut self,
        log: &mut dyn History,
        origin: Index,
        end: Index,
        replayed: Option<u64>,
    ) -> io::Result<u64> {
        let text = format!("the snapshot at index {origin} differs from the entries before it");
        let mismatch = log.outline().error(io::ErrorKind::InvalidData, &text);
        let mut replay = Replay::begin(log, origin)?;
        // A load leaves cold values unread.
        if replay.writer.store().has_cold() {
            replay.writer.snapshot().write(&mut io::sink())?;
        }
        self.snapshots += u64::from(origin > 0);
        match replayed {
            Some(digest) if digest == replay.writer.digest() => self.equal_digests += 1,
            Some(_) => self.faults.push((origin, mismatch)),
            None => {}
        }
        let result = self.advance(&mut replay, Limit::Index(end));
        self.entries += replay.index() - origin;
        self.equal_digests += replay.equal_digests;
        self.unfinished = replay.writer.store().layout().and_then(|it| unfinished_restore(&it));
        result.map(|()| replay.writer.digest())
    }

    /// Advances a replay, and notes each change of the cluster's keys.
    fn advance(&mut self, replay: &mut Replay<'_>, end: Limit) -> io::Result<()> {
        self.keys.note(replay);
        while replay.step(end)?.is_some() {
            self.keys.note(replay);
        }
        // This fails if the history has ended early.
        replay.advance_to(end)
    }
}
