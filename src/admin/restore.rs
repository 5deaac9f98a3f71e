//! `nodesync restore`: a directory that founds a new cluster, or one of its groups, from a backup.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use clap::Args;

use super::{Failure, input, seed};
use crate::config::{Config, NodeArgs};
use crate::store::{BackupFile, Snapshot};
use crate::types::groups::{GROUPS_MAX, Group, Layout};
use crate::types::{GroupId, Level, counted_keys, join_host_port};

/// The flags that say what becomes of a backup of several groups.
const CHOICES: &str = "For a new cluster add --groups 1, or --groups N --group NUMBER. To replace \
                       a group of your choice add --single-group NUMBER.";

/// The command line of `nodesync restore`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  nodesync restore monday.backup 5000 127.0.0.1:5001 127.0.0.1:5002
  nodesync restore monday.backup --groups 2 --group 1 5000
  nodesync restore monday.backup --groups 2 --group 2 5010 --extend 127.0.0.1:5000")]
pub struct RestoreArgs {
    /// The backup file, or `s3://BUCKET/NAME`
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
    node: NodeArgs,
}

/// Runs the command.
pub fn run(args: RestoreArgs) -> Result<(), Failure> {
    let RestoreArgs { file: path, groups, group, single_group, alone, node } = args;
    let config = Config::new(node).map_err(Failure::config)?;
    check_empty(&config.dir)?;
    let mut input = input::open(&path)?;
    let file = BackupFile::open(&mut input).map_err(Failure::snapshot(&path))?;
    let (snapshot, as_of, role) = if let Some(groups) = groups {
        let (snapshot, role) = resharded(&config, file, &path, group, groups)?;
        (snapshot, String::new(), role)
    } else {
        let (snapshot, choice) = match single_group {
            None if file.manifest().is_some() => origin_group(&config, file, &path, alone)?,
            group => (read_group(file, &path, group.map(GroupId))?, String::new()),
        };
        let as_of = format!(" as of index {}", snapshot.meta().index);
        let (snapshot, role) = seed::among_groups(&config, snapshot, alone);
        (snapshot, as_of, role + &choice)
    };
    let keys = snapshot.stats().keys;
    let group = snapshot.layout().map(|layout| layout.own);
    let founding = seed::sow(&config, snapshot)?;
    println!("Restored {}{as_of}.", counted_keys(keys));
    println!("{}{role}", seed::next_steps(&config, founding, group));
    Ok(())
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

/// The state of one of the `groups` of a new cluster, and the lines that say what follows.
fn resharded(
    config: &Config,
    file: BackupFile<'_>,
    path: &Path,
    group: Option<u32>,
    groups: u32,
) -> Result<(Snapshot, String), Failure> {
    let own = group.or((groups == 1).then_some(1)).filter(|own| (1..=groups).contains(own));
    let Some(own) = own else {
        return Err(Failure::usage(format!("--groups {groups} needs --group, from 1 to {groups}")));
    };
    if groups > 1 && config.level_max < Level::BOUNDS {
        return Err(Failure::usage("--groups needs feature level 8"));
    }
    // Such a node would wait for ever to be let in.
    if groups == 1 && config.extend.is_some() {
        return Err(Failure::usage("a cluster of one group extends no other: omit --extend"));
    }
    let read = file.read_resharded(GroupId(own), groups).map_err(Failure::snapshot(path))?;
    let Some(snapshot) = read else {
        let text = "it holds only one group of its cluster, so omit --groups";
        return Err(Failure::usage(format!("{}: {text}", path.display())));
    };
    let loss = seed::loss(config, &snapshot, groups == 1);
    let Some(layout) = snapshot.layout().filter(|_| groups > 1) else {
        return Ok((snapshot.alone(), loss));
    };
    let role = format!(
        "\nThis is {}. It serves once all groups are restored from this file with --groups \
         {groups}, and have met. Start the nodes of all groups but the first with --extend and the \
         address of a node of the first.{loss}",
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
