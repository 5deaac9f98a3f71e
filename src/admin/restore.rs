//! `nodesync restore`: a directory that founds a new cluster, or one of its groups, from a backup
//! or from a past state.

use std::ffi::OsString;
use std::fs;
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use clap::parser::ValueSource;
use nodesync_base::types::groups::{GROUPS_MAX, Group, Layout};
use nodesync_base::types::{GroupId, counted_keys, join_host_port};
use nodesync_node::config::{Config, NodeArgs};
use nodesync_store::{BackupFile, Snapshot};

use super::past::PastArgs;
use super::secret_keys::open_backup;
use super::{Failure, owner, seed, spill};

/// The flags that say what becomes of a backup of several groups.
const CHOICES: &str = "For a new cluster add --groups 1, or --groups N --group NUMBER. To replace \
                       a group of your choice add --single-group NUMBER.";

/// Stands for the file if the state comes from `--archive`. No real argument has a zero byte.
const OMITTED: &str = "\0";

/// The command line of `nodesync restore`.
#[derive(Debug, Args)]
#[command(override_usage = "nodesync restore [OPTIONS] <FILE> [PORT] [PEER]...
       nodesync restore [OPTIONS] --archive <LOCATION> [PORT] [PEER]...")]
#[command(after_help = "Examples:
  nodesync restore monday.backup 5000 127.0.0.1:5001 127.0.0.1:5002
  nodesync restore monday.backup --groups 2 --group 1 5000
  nodesync restore monday.backup --groups 2 --group 2 5010 --extend 127.0.0.1:5000
  nodesync restore --archive /mnt/backups/archive --at 2026-12-31T14:05:00Z 5000")]
pub struct RestoreArgs {
    /// The backup file, or `s3://BUCKET/NAME`. Omit it to restore from --archive
    file: PathBuf,

    /// Spread the keys over a new cluster of this many groups, each restored by its own command
    #[arg(long, value_name = "N", conflicts_with_all = ["alone", "single_group"])]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=GROUPS_MAX as i64))]
    groups: Option<u32>,

    /// The group of the new cluster that this node founds, from 1 to --groups
    #[arg(long, value_name = "NUMBER", requires = "groups")]
    group: Option<u32>,

    /// Replace this group in its running cluster, instead of the one at which the backup was made
    #[arg(long, value_name = "NUMBER")]
    single_group: Option<u32>,

    /// Restore one group's backup as a separate cluster that owns all slots
    #[arg(long)]
    alone: bool,
    #[command(flatten)]
    past: PastArgs,
    #[command(flatten)]
    node: NodeArgs,
}

/// Adds a word for the file to a `restore` from an archive, because clap would take the port for
/// it. `words` begin with the name of the program, whose command line is `line`.
pub fn fill_omitted_file(line: &clap::Command, words: &mut Vec<OsString>) {
    let command = words.get(1).filter(|name| *name == "restore");
    let Some(command) = command.and_then(|name| line.find_subcommand(name)) else { return };
    let lenient = command.clone().ignore_errors(true);
    let Ok(typed) = lenient.try_get_matches_from(&words[1..]) else { return };
    // A node's settings may name its archive beside a backup, so the first word decides.
    let is_file = |path: &PathBuf| {
        let word = path.to_string_lossy();
        let is_address = word.parse::<u16>().is_ok() || word.contains(':') && !word.contains('/');
        !is_address || path.is_file()
    };
    let is_typed = |id: &str| typed.value_source(id) == Some(ValueSource::CommandLine);
    if ["archive", "at", "before"].into_iter().any(is_typed)
        && !typed.get_one::<PathBuf>("file").is_some_and(is_file)
    {
        words.insert(2, OMITTED.into());
    }
}

/// Runs the command.
pub fn run(args: RestoreArgs) -> Result<(), Failure> {
    let RestoreArgs { file: mut path, groups, group, single_group, alone, past, node } = args;
    let config = Config::new(node).map_err(Failure::config)?;
    check_empty(&config.dir)?;
    let own = groups.map(|groups| new_group(&config, group, groups)).transpose()?;
    let mut input = match config.archive.as_ref().filter(|_| path == Path::new(OMITTED)) {
        Some(archive) => {
            path.clone_from(&archive.location);
            past_state(&past, &path, groups, single_group)?
        }
        None if past.is_given() => {
            return Err(Failure::usage("a backup has one state: omit the file to read --archive"));
        }
        None if path.is_dir() => {
            return Err(Failure::at(&path)("a directory is no backup: write --archive before it"));
        }
        None => open_backup(&path, &past.keys.read()?)?,
    };
    let file = BackupFile::open(&mut input).map_err(Failure::snapshot(&path))?;
    let file = file.spilling(spill::for_node(&config));
    let (snapshot, as_of, role) = if let Some((own, groups)) = own.zip(groups) {
        let (snapshot, role) = resharded(&config, file, &path, own, groups)?;
        (snapshot, String::new(), role)
    } else {
        let (snapshot, choice) = match single_group {
            None if file.manifest().is_some() => origin_group(&config, file, &path, alone)?,
            group => (read_group(file, &path, group.map(GroupId))?, String::new()),
        };
        let as_of = format!(" as of index {}", snapshot.meta().index);
        let (snapshot, role) = seed::among_groups(&config, snapshot, alone)?;
        (snapshot, as_of, role + &choice)
    };
    drop(input);
    let keys = snapshot.stats().keys;
    let group = snapshot.layout().map(|layout| layout.own);
    let founding = owner::keep(&config.dir, || seed::sow(&config, snapshot))?;
    println!("Restored {}{as_of}.", counted_keys(keys));
    println!("{}{role}", seed::next_steps(&config, founding, group));
    Ok(())
}

/// A state of the archive at `location`, in the form of a backup.
fn past_state(
    past: &PastArgs,
    location: &Path,
    groups: Option<u32>,
    single_group: Option<u32>,
) -> Result<Box<dyn Read + Send>, Failure> {
    if groups > Some(1) && past.at.as_ref().is_some_and(|time| time.trim().ends_with("ago")) {
        return Err(Failure::usage("all groups need the same state: give --at an absolute time"));
    }
    past.open(location, single_group.map(GroupId), &|count| {
        if count > 1 && groups.is_none() {
            return Err(Failure::usage(format!(
                "{} holds {count} groups. {CHOICES}",
                location.display()
            )));
        }
        Ok(())
    })
}

/// The state of a group, or the only one in the file.
fn read_group(
    file: BackupFile<'_>,
    path: &Path,
    group: Option<GroupId>,
) -> Result<Snapshot, Failure> {
    let text = "it lacks that group: see `nodesync backup inspect`";
    let read = file.read_group(group).map_err(Failure::snapshot(path))?;
    read.ok_or_else(|| Failure::usage(format!("{}: {text}", path.display())))
}

/// The state of the group that was asked for a backup of all groups, and a line that says so.
fn origin_group(
    config: &Config,
    file: BackupFile<'_>,
    path: &Path,
    is_alone: bool,
) -> Result<(Snapshot, String), Failure> {
    let count = file.manifest().map_or(1, |manifest| manifest.0.len());
    let holds = format!("{} holds {count} groups", path.display());
    // A guess could found a second cluster with all keys beside the one that runs.
    let Some(origin) = file.origin() else {
        return Err(Failure::usage(format!("{holds}. {CHOICES}")));
    };
    let snapshot = read_group(file, path, Some(origin))?;
    let holds = format!("{holds} and was made at group {origin}");
    // With the wrong file, the repair of a lost group would replace a healthy one by old data.
    if !is_alone && let Some(other) = snapshot.layout().and_then(|it| other_group_at(config, it)) {
        let text = format!("{holds}, but these addresses belong to group {other}. {CHOICES}");
        return Err(Failure::usage(text));
    }
    Ok((snapshot, format!("\n{holds}, so only that group is restored. {CHOICES}")))
}

/// A group other than the layout's own that has a member at the address of this node or of a peer.
fn other_group_at(config: &Config, layout: &Layout) -> Option<GroupId> {
    let own = match &config.advertise {
        Some(address) => join_host_port(&address.host, address.port.unwrap_or(config.port)),
        None => join_host_port(&config.bind.to_string(), config.port),
    };
    let addresses: Vec<String> = config.peers.iter().map(|it| it.address()).chain([own]).collect();
    let is_there = |group: &Group| group.members.iter().any(|(_, at)| addresses.contains(at));
    let mut others = layout.groups.iter().filter(|(id, _)| **id != layout.own);
    others.find(|(_, group)| is_there(group)).map(|(id, _)| *id)
}

/// The one of the `groups` of a new cluster that this node founds.
fn new_group(config: &Config, group: Option<u32>, groups: u32) -> Result<GroupId, Failure> {
    let own = group.or((groups == 1).then_some(1)).filter(|own| (1..=groups).contains(own));
    let Some(own) = own else {
        return Err(Failure::usage(format!("--groups {groups} needs --group, from 1 to {groups}")));
    };
    if groups > 1 && !config.level_max.rules().saves_restored_empty {
        return Err(Failure::usage("--groups needs feature level 8"));
    }
    // Such a node would wait for ever to be let in.
    if groups == 1 && config.extend.is_some() {
        return Err(Failure::usage("a cluster of one group extends no other: omit --extend"));
    }
    Ok(GroupId(own))
}

/// The state of one of the `groups` of a new cluster, and the lines that say what follows.
fn resharded(
    config: &Config,
    file: BackupFile<'_>,
    path: &Path,
    own: GroupId,
    groups: u32,
) -> Result<(Snapshot, String), Failure> {
    let read = file.read_resharded(own, groups).map_err(Failure::snapshot(path))?;
    let Some(snapshot) = read else {
        let text = "it holds only one group of its cluster, so omit --groups";
        return Err(Failure::usage(format!("{}: {text}", path.display())));
    };
    let loss = seed::loss(config, &snapshot, groups == 1);
    let Some(layout) = snapshot.layout().filter(|_| groups > 1) else {
        return Ok((snapshot.alone(), loss));
    };
    let role = format!(
        "\nThis is {}. It serves once all groups are restored from this state with \
         --groups {groups}, and have met. Start the nodes of all groups but the first with \
         --extend and the address of a node of the first.{loss}",
        layout.share()
    );
    Ok((snapshot, role))
}

/// Refuses a directory that is not empty.
fn check_empty(dir: &Path) -> Result<(), Failure> {
    let is_empty = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => true,
        files => files.map_err(Failure::at(dir))?.next().is_none(),
    };
    if is_empty {
        return Ok(());
    }
    Err(Failure::refused(format!(
        "{}: not empty; a backup is restored into a new directory only: move this one away",
        dir.display()
    )))
}
