//! `nodesync archive log`: the restorable states, and the mass deletions or the changes of a key.
//!
//! A week of writes takes long to replay, and an operator looks for a recent accident. So the
//! stretches between two snapshots are replayed and printed from the newest to the oldest.

use std::cmp::Reverse;
use std::ffi::OsString;
use std::io::{self, ErrorKind, Write};
use std::path::PathBuf;

use clap::Args;
use nodesync_base::types::{Database, GroupId, Index, UnixTime};
use nodesync_persistence::archive::entry_time;
use nodesync_persistence::archive::history::{History, Limit, Outline, Replay, missing_group};

use super::archived::is_outage;
use super::choice::unfinished_restore;
use super::events::{Finder, KeyHistory, Line, LogPoint, MassDeletions};
use super::query::Query;
use super::source::Source;
use super::time;
use crate::admin::Failure;
use crate::admin::progress::Progress;
use crate::admin::secret_keys::SecretKeys;

/// The command line of `nodesync archive log`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  nodesync archive log nodesync-data/5000
  nodesync archive log s3://backups/nodesync --since \"2h ago\"
  nodesync archive log /mnt/backups/archive --key cart:17 --database 1")]
pub struct LogArgs {
    /// The directory of the archive, `s3://BUCKET/PREFIX`, or a node's data directory
    archive: PathBuf,

    /// List the changes of this key instead of the mass deletions
    #[arg(long)]
    key: Option<OsString>,

    /// The database of that key
    #[arg(long, value_name = "N", default_value_t = 0, requires = "key")]
    database: u8,

    /// List only the events from this time on: RFC 3339, or such as "2h ago"
    #[arg(long, value_name = "TIME")]
    since: Option<String>,

    /// List only this many of the newest events of each group
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: usize,

    /// List only the cluster with this id
    #[arg(long, value_name = "ID")]
    from_cluster: Option<String>,

    #[command(flatten)]
    keys: SecretKeys,
}

struct Listing {
    /// The stored name.
    key: Option<Vec<u8>>,
    since: UnixTime,
    limit: usize,
    names_groups: bool,
    faults: Vec<String>,
    /// The groups with a history, while the next replay is to look for others.
    archived_groups: Option<Vec<GroupId>>,
}

/// Runs the command.
pub fn run(args: &LogArgs) -> Result<(), Failure> {
    let since = args.since.as_deref().map(time::parse).transpose()?.unwrap_or_default();
    let key = args.key.as_ref().map(|key| Database(args.database).qualify(key.as_encoded_bytes()));
    let mut source =
        Source::open(&args.archive, &Query::new(args.from_cluster.as_deref(), &args.keys)?)?;
    let names_groups = source.logs.iter().any(|log| log.outline().identity.group != GroupId::FIRST);
    let mut listing = Listing {
        key,
        since,
        limit: args.limit,
        names_groups,
        faults: Vec::new(),
        archived_groups: None,
    };
    'clusters: for cluster in source.clusters().into_iter().rev() {
        let outlines =
            source.logs.iter().map(|log| log.outline()).filter(|it| it.identity.cluster == cluster);
        let groups: Vec<GroupId> = outlines.clone().map(|it| it.identity.group).collect();
        let latest = outlines.map(|it| it.complete_until).max().filter(|_| source.has_all_groups);
        for log in source.logs.iter_mut().filter(|log| log.outline().identity.cluster == cluster) {
            // Only the latest layout tells which groups a restore needs.
            listing.archived_groups =
                (Some(log.outline().complete_until) == latest).then(|| groups.clone());
            match listing.print_log(&mut **log) {
                // A reader such as `head` has seen enough.
                Err(error) if error.kind() == ErrorKind::BrokenPipe => break 'clusters,
                result => result?,
            }
        }
    }
    if listing.faults.is_empty() {
        return Ok(());
    }
    Err(Failure::data(format!("the list is incomplete:\n  {}", listing.faults.join("\n  "))))
}

impl Listing {
    /// Only an error of the output or of the secret key is returned.
    fn print_log(&mut self, log: &mut dyn History) -> io::Result<()> {
        let (outline, mut left) = (log.outline().clone(), self.limit);
        print_ranges(&outline)?;
        self.faults
            .extend(outline.origins_for(Limit::Index(outline.last)).err().map(|it| it.to_string()));
        let group =
            if self.names_groups { format!("{}:", outline.identity.group) } else { String::new() };
        for (at, origin) in outline.origins.iter().enumerate().rev() {
            let next = outline.origins.get(at + 1);
            if next.is_some_and(|next| next.time < self.since) {
                break;
            }
            let (end, mut lines) = (next.map_or(outline.last, |next| next.index), Vec::new());
            let fault =
                if left > 0 { self.find(log, origin.index, end, &mut lines).err() } else { None };
            let mut fault = fault.filter(|error| !outline.is_expected_gap(at, error));
            fault.take_if(|it| it.kind() == ErrorKind::Unsupported).map_or(Ok(()), Err)?;
            self.faults.extend(fault.as_ref().map(ToString::to_string));
            if left == self.limit && !lines.is_empty() {
                print_row(["TIME", "INDEX", "USER", "EVENT"])?;
            }
            lines.reverse();
            lines.sort_by_key(|line| Reverse(line.at.index));
            for Line { at, user, text } in lines.iter().take(left) {
                let user = user.as_deref().unwrap_or("-").escape_debug().to_string();
                print_row([&time::exact(at.time), &format!("{group}{}", at.index), &user, text])?;
            }
            if left == 0 || lines.len() > left {
                return print("  older events are not listed: see --limit");
            }
            if fault.as_ref().is_some_and(is_outage) {
                return Ok(());
            }
            left -= lines.len();
        }
        match &self.key {
            _ if left < self.limit => Ok(()),
            Some(key) => {
                print(&format!("  no change of that key found in database {}", Database::of(key)))
            }
            None => print("  no mass deletion found"),
        }
    }

    /// Replays from `origin` to `end`. After an error, `lines` has the events before it.
    fn find(
        &mut self,
        log: &mut dyn History,
        origin: Index,
        end: Index,
        lines: &mut Vec<Line>,
    ) -> io::Result<()> {
        let archived_groups = self.archived_groups.take();
        let mut replay = Replay::begin(log, origin)?;
        replay.writer.want_changes(true);
        let mut finder: Box<dyn Finder + '_> = match &self.key {
            Some(key) => Box::new(KeyHistory::new(key, &replay.writer)),
            None => Box::new(MassDeletions::default()),
        };
        let result = loop {
            let entry = match replay.step(Limit::Index(end)) {
                Ok(Some((entry, _))) => entry,
                ended => break ended.map(drop),
            };
            if let Some(time) = entry_time(&entry) {
                finder.see(LogPoint { index: entry.index, time }, &replay.writer, lines);
            }
            // A counter may change millions of times. One line beyond the limit shows the cut.
            if lines.len() / 2 > self.limit {
                lines.sort_by_key(|line| line.at.index);
                lines.drain(..lines.len() - self.limit - 1);
            }
        };
        if let Some((groups, layout)) = archived_groups.zip(replay.writer.store().layout()) {
            let mut owners = layout.owners.runs().map(|(_, owner)| owner.group);
            if let Some(text) = unfinished_restore(&layout) {
                Progress::erase();
                eprintln!("warning: {text}");
            } else if let Some(lost) = owners.find(|it| !groups.contains(it)) {
                self.faults.push(missing_group(&layout, lost).to_string());
            }
        }
        finder.finish(lines);
        lines.retain(|line| line.at.time >= self.since);
        result
    }
}

fn print_ranges(outline: &Outline) -> io::Result<()> {
    let Outline { identity, location, ranges, .. } = outline;
    print(&format!("Cluster {:016x}, group {}, in {location}", identity.cluster, identity.group))?;
    let point = |(index, at): &(Index, UnixTime)| format!("{} (index {index})", time::exact(*at));
    for range in ranges.iter().rev() {
        print(&format!("  restorable from {} to {}", point(range.start()), point(range.end())))?;
    }
    Ok(())
}

fn print_row([time, index, user, event]: [&str; 4]) -> io::Result<()> {
    print(&format!("  {time:<24}  {index:>12}  {user:<12}  {event}"))
}

fn print(line: &str) -> io::Result<()> {
    Progress::erase();
    writeln!(io::stdout(), "{line}")
}
