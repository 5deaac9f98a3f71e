//! `nodesync check`: reads the directories of stopped nodes, verifies every checksum, and says what
//! they hold. It changes nothing. A file counts as a backup. Another folder stands for the data
//! directories and backups in it.
//!
//! The verdict is that of a start with the node's usual settings: both ask [`Findings::judge`].

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use nodesync_base::types::{Members, Record, counted, counted_keys};
use nodesync_node::config::DATA_DIRS;
use nodesync_node::{Findings, load_error};
use nodesync_persistence::archive::{LogFolder, objects};
use nodesync_persistence::{LoadError, find_unreadable, mendable_outline, verify};
use nodesync_raft::replica::{Standing, members_by};
use nodesync_raft::wal::{Crashes, FileDisk, PreloadMark, Survey, UNFINISHED, WalError};
use nodesync_store::Summary;

use super::log_listing::LogListing;
use super::secret_keys::{SecretKeys, begins_as_backup};
use super::survivor::Survivor;
use super::{Failure, backup, spill};

/// The most writes of a fatal entry that are shown. `recover --before` lists all.
const WRITES_SHOWN_MAX: usize = 10;

/// The most damaged keys that are shown. `recover` lists all.
const KEYS_SHOWN_MAX: usize = 10;

/// The command line of `nodesync check`.
#[derive(Debug, Args)]
pub struct CheckArgs {
    /// Data directories of stopped nodes, backups, or folders of them; of several, it names the
    /// most complete
    #[arg(required = true)]
    dirs: Vec<PathBuf>,

    #[command(flatten)]
    keys: SecretKeys,
}

/// Runs the command. All directories are read; the first failure is the result.
pub fn run(args: &CheckArgs) -> Result<(), Failure> {
    let (mut sound, mut failure, mut remedy) = (Vec::new(), None, None);
    let keys = args.keys.read()?;
    let or_itself = |path: &PathBuf| match found_in(path) {
        found if found.is_empty() => vec![path.clone()],
        found => found,
    };
    let dirs: Vec<PathBuf> = args.dirs.iter().flat_map(or_itself).collect();
    for dir in &dirs {
        let described = if is_backup(dir) {
            backup::describe(dir, &keys).map(|()| None)
        } else {
            describe(dir, &mut remedy)
        };
        match described {
            Ok(survivor) => sound.extend(survivor),
            Err(error) => {
                println!("{}: NOT USABLE\n  {}", dir.display(), error.text);
                failure.get_or_insert(error);
            }
        }
    }
    if dirs.iter().filter(|dir| !is_backup(dir)).count() > 1 {
        println!("{}", if sound.is_empty() { compare_damaged(&dirs) } else { compare(&sound) });
    }
    if let Some(remedy) = remedy.filter(|_| failure.is_none()) {
        return Err(Failure::data(remedy));
    }
    let what =
        if dirs.iter().any(|dir| is_backup(dir)) { "backup or directory" } else { "directory" };
    let text = |failed: Failure| Failure { text: format!("a {what} cannot be used"), ..failed };
    failure.map_or(Ok(()), |failed| Err(text(failed)))
}

/// The data directories and backups in a folder that is neither a node's nor an archive.
fn found_in(folder: &Path) -> Vec<PathBuf> {
    if !is_unused(folder) || is_archive(folder) {
        return Vec::new();
    }
    let entries = folder.read_dir().into_iter().flatten().flatten();
    let mut found = Vec::new();
    for entry in entries {
        let (path, name) = (entry.path(), entry.file_name());
        let name = name.to_string_lossy();
        let is_wanted = if path.is_dir() {
            // A directory that cannot be read may be a node's, except the one of a new volume.
            name != "lost+found" && !is_unused(&path)
        } else {
            // Only the name shows a backup that has lost its beginning.
            name.ends_with(".backup") || !name.ends_with(UNFINISHED) && begins_as_backup(&path)
        };
        if is_wanted {
            found.push(path);
        } else if name == DATA_DIRS {
            found.extend(found_in(&path));
        }
    }
    found.sort();
    found
}

/// True for a directory that can be read, and that no node has used.
fn is_unused(dir: &Path) -> bool {
    dir.is_dir() && matches!(Survey::of(dir), Ok(None)) && !PreloadMark(dir).path().exists()
}

fn is_backup(path: &Path) -> bool {
    objects::is_s3(path) || path.is_file()
}

fn is_archive(dir: &Path) -> bool {
    let logs = objects::open(dir, None).and_then(|store| LogFolder::all(&store));
    logs.is_ok_and(|logs| !logs.is_empty())
}

/// A directory from which a node can start.
struct Usable {
    survivor: Survivor,
    summary: Option<Summary>,
    damage: Damage,
}

/// The damage that does not keep a node from starting.
#[derive(Default)]
struct Damage {
    has_lost_log: bool,
    /// In a segment that is only kept for peers.
    old_segment: Option<WalError>,
    /// In the snapshot, so that the node serves nothing until a peer has mended it.
    snapshot: Option<LoadError>,
    /// The records whose cold values are unreadable.
    values: Vec<Record>,
}

impl Damage {
    /// True if the directory lacks more than single values.
    fn needs_peers(&self) -> bool {
        self.has_lost_log || self.snapshot.is_some()
    }

    /// The last line of the command; `None` without damage.
    fn remedy(&self) -> Option<&'static str> {
        if self.needs_peers() {
            Some("a directory is damaged: its node needs a sound member to get its data back")
        } else if !self.values.is_empty() {
            Some(
                "some values are damaged: a started node fetches them from its peers, and \
                 `nodesync recover --drop-damaged` saves all other keys",
            )
        } else {
            let text = "an old segment is damaged: only a peer that lags or a past state needs it";
            self.old_segment.as_ref().map(|_| text)
        }
    }

    fn print(&self) {
        if self.has_lost_log {
            println!("  DAMAGED     its log is missing, so it joins as if it were empty");
        }
        self.old_segment.iter().for_each(|error| println!("  DAMAGED     {error}"));
        self.snapshot.iter().for_each(|error| println!("  DAMAGED     {error}"));
        if !self.values.is_empty() {
            let count = counted_keys(self.values.len() as u64);
            println!(
                "  DAMAGED     the values of {count}; with --maxdisk the node serves all others"
            );
            for record in self.values.iter().take(KEYS_SHOWN_MAX) {
                println!("                {}", record.shown_key());
            }
        }
    }
}

/// Reads a directory in the order of a start, and fails where that would. `None` if it is new.
fn examine(dir: &Path) -> Result<Option<Usable>, Failure> {
    let (survey, mark) = (Survey::of(dir)?, PreloadMark(dir));
    if mark.path().exists() {
        return Err(Failure::config(mark.refusal()));
    }
    let Some(survey) = survey else { return Ok(None) };
    let mut damage = Damage::default();
    let read = survey.log().or_else(|error| {
        damage.old_segment = Some(error);
        survey.log_of_start()
    });
    let (log, recovered) = read.map_err(Failure::log(dir))?;
    let survivor = Survivor::new(dir, survey, log, recovered)?;
    let summary = verify_snapshot(&survivor, &mut damage)?;
    let survey = &survivor.survey;
    damage.has_lost_log = survivor.log.is_new() && survey.has_begun;
    let findings = Findings {
        identity: survey.founding,
        log: survivor.recovered.hard.founding,
        snapshot: summary.as_ref().and_then(|it| it.founding),
        has_lost_log: damage.has_lost_log,
        is_alone: !survey.has_peers && survey.founders == [survey.node],
    };
    findings.judge(dir)?;
    Ok(Some(Usable { survivor, summary, damage }))
}

/// Verifies the snapshot that the log relies on, without keeping its records.
fn verify_snapshot(survivor: &Survivor, damage: &mut Damage) -> Result<Option<Summary>, Failure> {
    let (disk, meta) = (Arc::new(FileDisk::new(&survivor.dir)), survivor.recovered.snapshot);
    if meta.index == 0 {
        return Ok(None);
    }
    let failed = match verify(disk.clone(), meta, spill::for_streaming()) {
        Ok(summary) => return Ok(Some(summary)),
        Err(failed) => failed,
    };
    // A start does not read cold values.
    if let Ok((summary, values)) = find_unreadable(disk.clone(), meta, spill::for_streaming())
        && !values.is_empty()
    {
        damage.values = values;
        return Ok(Some(summary));
    }
    let outline = mendable_outline(disk, meta, &failed);
    let outline = outline.ok_or_else(|| load_error(&survivor.dir, &failed))?;
    damage.snapshot = Some(failed);
    Ok(Some(outline.summary()))
}

/// Reads a directory and describes it. Returns it if its log and its snapshot are whole.
fn describe(dir: &Path, remedy: &mut Option<&str>) -> Result<Option<Survivor>, Failure> {
    let Some(Usable { mut survivor, summary, damage }) = examine(dir)? else {
        if is_archive(dir) {
            return Err(Failure::usage("this is an archive: `nodesync archive verify` checks it"));
        }
        println!("{}: can start; no node has used it yet", dir.display());
        println!("  It holds no data directory and no backup, so nothing was verified.");
        return Ok(None);
    };
    *remedy = remedy.or(damage.remedy());
    if damage.needs_peers() {
        println!("{}: can start, but needs its data from a peer", dir.display());
        damage.print();
        return Ok(None);
    }
    let founders = || Members::founders(&survivor.survey.founders);
    let (keys, listed, layout) = match summary {
        Some(it) => (it.stats.keys, it.members.unwrap_or_else(founders), it.layout),
        None => (0, founders(), None),
    };
    let (recovered, (term, last)) = (&survivor.recovered, survivor.end());
    let founding = survivor.founding.map_or("not founded yet".into(), |it| it.to_string());
    let standing = match recovered.hard.standing {
        Standing::Blank if last > 0 => "starts a new cluster from its state",
        Standing::Blank => "new",
        Standing::Voter { .. } => "full member",
        Standing::CatchingUp | Standing::RolledBack => "must catch up with a leader first",
    };
    let older = recovered.stored.as_ref().map_or(&[][..], |it| it.member_changes.as_slice());
    let members = members_by(members_by(listed, older), &recovered.entries);
    let node = survivor.survey.node;
    let standing = match members.role(node) {
        None => "removed from the cluster",
        Some(role) if role.is_demoted() && survivor.is_voter() => "standby",
        Some(_) => standing,
    };
    let members: Vec<String> = members.ids().map(|id| id.to_string()).collect();
    let members = members.join(" ");
    let crashes = Crashes::read(dir);
    let verdict = if crashes.is_loop() { "can start, but may crash again" } else { "can start" };
    println!("{}: {verdict}", dir.display());
    println!("  node        {node} of {members} ({standing})");
    println!("  cluster     {}: {founding}", survivor.survey.cluster);
    println!("  last entry  {last} of term {term}; known to be committed: {}", recovered.commit);
    println!(
        "  snapshot    {} at index {}, {} after it",
        counted_keys(keys),
        recovered.snapshot.index,
        counted(last - recovered.snapshot.index, "entry", "entries")
    );
    layout.iter().for_each(|layout| println!("              of {}", layout.share()));
    damage.print();
    if !recovered.held.is_empty() {
        println!("  eventual    {} writes that are not in the log yet", recovered.held.len());
    }
    if crashes.is_loop() {
        describe_crashes(&crashes, &mut survivor).map_err(Failure::history)?;
    }
    Ok(Some(survivor))
}

fn describe_crashes(crashes: &Crashes, survivor: &mut Survivor) -> io::Result<()> {
    println!("  crash loop  {crashes}");
    let fatal = crashes.fatal_entry().filter(|index| *index <= survivor.last).unwrap_or(0);
    let mut listing = LogListing::default();
    for entry in survivor.log.entries(fatal) {
        let entry = entry?;
        if entry.index < fatal {
            listing.skip(&entry);
            continue;
        }
        let lines = listing.lines(&entry);
        for line in lines.iter().take(WRITES_SHOWN_MAX) {
            println!("                {line:.200}");
        }
        if lines.len() > WRITES_SHOWN_MAX {
            println!("                and {} more", lines.len() - WRITES_SHOWN_MAX);
        }
    }
    if crashes.disables_indexes() {
        println!("              its next start builds no indexes");
    }
    Ok(())
}

/// Names the most complete directory of several.
fn compare(survivors: &[Survivor]) -> String {
    let foundings = survivors.iter().filter_map(|survivor| survivor.founding);
    let mut ids: Vec<u64> = foundings.map(|founding| founding.id).collect();
    ids.sort_unstable();
    ids.dedup();
    if ids.len() > 1 {
        return "They belong to different clusters, so none is the most complete.".into();
    }
    // A node that has lost promises may also have lost entries, so it ranks below any voter.
    let rank = |survivor: &Survivor| (survivor.is_voter(), survivor.end());
    let Some(highest) = survivors.iter().map(rank).max() else {
        return "None of them holds any data.".into();
    };
    let best = survivors.iter().filter(|survivor| rank(survivor) == highest);
    let best: Vec<String> = best.map(|survivor| survivor.dir.display().to_string()).collect();
    format!("Most complete: {}", best.join(", "))
}

/// Names the directory of which `recover --drop-damaged` keeps the longest log.
fn compare_damaged(dirs: &[PathBuf]) -> String {
    let salvage = |dir: &PathBuf| Some(Survivor::salvage(dir, Survey::of(dir).ok()??).ok()?.0);
    let rests: Vec<Survivor> = dirs.iter().filter_map(salvage).collect();
    let line = |it: &Survivor| {
        format!("{}: its log is intact up to entry {}\n", it.dir.display(), it.last)
    };
    rests.iter().map(line).collect::<String>() + &compare(&rests)
}
