//! A seed: the data directory of a node that founds a new cluster from a state. How the other
//! members join it, and why no other state can win, is in `replica/members/joining.rs`.
//!
//! The new log does not continue where the state ends. It begins after every index that the old
//! cluster can have reached since. Clients that follow the changes of keys still have an index of
//! the old log. It lies before the beginning of the new one, so they get `COMPACTED` and start
//! again with a complete copy. Otherwise they would miss changes without an error.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use nodesync_base::clock::wall_micros;
use nodesync_base::types::groups::Layout;
use nodesync_base::types::{Founding, GroupId, Index, Level, counted};
use nodesync_node::config::Config;
use nodesync_persistence::{Snapshots, verify};
use nodesync_raft::replica::{HardState, WalRecord};
use nodesync_raft::wal::{DataDir, FileDisk, Identity, OfflineLog, Survey, Wal};
use nodesync_store::{Resolution, Snapshot};

use super::backup::earlier_loss;
use super::{Failure, spill};

/// The most entries per second. No cluster is faster.
const ENTRIES_MAX: u64 = 1_000_000;

/// The remedy for a cluster of one group whose settings stem from its time as one of several.
const DROP_EXTEND: &str = "a cluster of one group extends no other: remove `extend` from the \
                           settings of all its nodes";

/// An index that no log with this state can have reached by now.
fn index_ahead(snapshot: &Snapshot, now_ms: u64) -> Index {
    // Without a write, the state is as old as its cluster.
    let founded_ms = snapshot.founding().map_or(0, |founding| founding.at_ms);
    let seconds = now_ms.saturating_sub(snapshot.written().0.max(founded_ms)) / 1000 + 1;
    snapshot.meta().index + seconds * ENTRIES_MAX
}

/// Makes the empty data directory of `config` a seed with the state of `snapshot`. Returns the new
/// cluster's id.
///
/// A crash must not leave a directory that looks empty, because the cluster would then begin
/// without the state. So the log is written first and the identity last: a node refuses a log
/// without an identity.
pub fn sow(config: &Config, snapshot: Snapshot) -> Result<Founding, Failure> {
    let now_ms = wall_micros() / 1000;
    let id = getrandom::u64().map_err(|error| Failure::io(error.to_string()))?;
    let founding = Founding { id: id | 1, at_ms: now_ms };
    let identity =
        Identity { cluster: config.cluster.clone(), members: config.members(), node: config.id };
    let mut data_dir = DataDir::open(&config.dir, &identity, now_ms)?;
    // The directory is locked only from here on, so check again that no node has used it.
    if data_dir.boots().len() > 1 {
        let dir = config.dir.display();
        return Err(Failure::refused(format!("{dir}: a node has started from it meanwhile")));
    }
    fill(config, &mut data_dir, snapshot, founding).inspect_err(|_| {
        // The directory was empty before, so remove all of it.
        let _ = fs::remove_dir_all(&config.dir);
    })?;
    Ok(founding)
}

fn fill(
    config: &Config,
    data_dir: &mut DataDir,
    snapshot: Snapshot,
    founding: Founding,
) -> Result<(), Failure> {
    let dir = config.dir.as_path();
    let disk = Arc::new(FileDisk::new(dir));
    let options = data_dir.log_options(config.segment_bytes as u64);
    let (mut log, _) = Wal::open(Arc::clone(&disk), options).map_err(Failure::log(dir))?;
    let index = index_ahead(&snapshot, founding.at_ms);
    let has_removals = snapshot.layout().is_some_and(Layout::has_removals);
    if has_removals && !config.level_max.rules().has_group_removal {
        return Err(Failure::usage("its cluster has removed a group, which needs feature level 8"));
    }
    let keeps_empty = keeps_restored_empty(config, &snapshot);
    let level = if has_removals || keeps_empty { Level::BOUNDS } else { Level::FIRST };
    let snapshot = if keeps_empty { snapshot } else { snapshot.without_restored_empty() };
    let snapshot = snapshot.refounded(founding, index);
    let meta = snapshot.meta();
    // The state belongs to this term, so the term has begun. The node itself has made no promise
    // yet.
    let hard = HardState { term: meta.term, founding: Some(founding), ..HardState::default() };
    log.append(&[WalRecord::Hard(hard), WalRecord::Snapshot(meta)]);
    log.close().map_err(Failure::log(dir))?;
    Snapshots::new(disk).write(snapshot, &|| Ok(())).map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => Failure::data(error.to_string()),
        _ => Failure::at(dir)(error),
    })?;
    data_dir.note_cluster(founding, level);
    data_dir.note_peers(config.peers.iter().map(ToString::to_string).collect());
    Ok(data_dir.begin()?)
}

/// True if the seed names slots that came back empty. Programs below level 8 refuse such a
/// snapshot. So the old cluster must have reached that level, and the new one must be allowed to.
fn keeps_restored_empty(config: &Config, snapshot: &Snapshot) -> bool {
    !snapshot.restored_empty().is_empty()
        && snapshot.level().min(config.level_max).rules().saves_restored_empty
}

/// The state to found a cluster with, and for one group of several a line that says what follows.
pub fn among_groups(
    config: &Config,
    snapshot: Snapshot,
    is_alone: bool,
) -> io::Result<(Snapshot, String)> {
    let Some((own, share)) = snapshot.layout().map(|layout| (layout.own, layout.share())) else {
        return Ok((snapshot, String::new()));
    };
    // No other group would confirm it. Under the old cluster's name it would compete for the slots
    // with groups that have come since.
    if snapshot.layout().is_some_and(|layout| layout.groups.len() == 1) {
        let loss = loss(config, &snapshot, true);
        let role = format!("\nIt is a cluster of one group: start it without --extend.{loss}");
        return Ok((snapshot.resolved(&Resolution::default())?.alone(), role));
    }
    let held = format!("\nIt holds only {share}.");
    let loss = loss(config, &snapshot, is_alone);
    if is_alone {
        let mut role = format!("{held} It owns all slots: the others are empty.{loss}");
        if let count @ 1.. = snapshot.in_doubt() {
            role +=
                &format!("\nIt aborts {} in doubt.", counted(count, "transaction", "transactions"));
        }
        // No group is left to ask. The eventual writes that waited for the locks take effect.
        return Ok((snapshot.resolved(&Resolution::default())?.alone(), role));
    }
    let mut role = format!(
        "{held}\nIt takes the place of group {own}, and serves its slots once all other groups \
         have confirmed them. Slots that have moved to the group since then come back empty: \
         `nodesync status` names them. For a separate cluster, repeat this with --alone.{loss}"
    );
    // The other groups take the metadata of the latest founding, however old its content is.
    if snapshot.layout().is_some_and(Layout::keeps_metadata) {
        role += &format!(
            "\nWARNING: group {own} keeps the users, passwords, functions, indexes and settings of \
             the whole cluster. Once this node starts, they go back to this state in ALL groups: \
             deleted users can log in again. First save the present ones at a node of another \
             group, with `ACL LIST` and `nodesync backup --single-group`."
        );
    }
    Ok((snapshot, role))
}

/// A line on the slots that came back empty in an earlier restore, if there are any.
pub fn loss(config: &Config, snapshot: &Snapshot, is_alone: bool) -> String {
    let report = if !is_alone && keeps_restored_empty(config, snapshot) {
        "`nodesync status` names them until `nodesync slots accept`."
    } else {
        "The new cluster does not report them."
    };
    let loss = earlier_loss(&snapshot.restored_empty());
    loss.map(|loss| format!("\n{loss} {report}")).unwrap_or_default()
}

/// Fails if the node has `--extend`, and its directory is the unused seed of a whole cluster. Such
/// a node would end, because only a group without keys may enter another cluster.
pub fn check_extend(config: &Config) -> Result<(), String> {
    let unused_seed = || {
        let disk = Arc::new(FileDisk::new(&config.dir));
        let (options, _) = Survey::identify(&config.dir).ok()??;
        let log = OfflineLog::open(Arc::clone(&disk), options).ok()?;
        // Without entries, the snapshot is the whole state. Other snapshots are not worth a read.
        let meta = log.snapshot();
        let has_entries = log.commit() > log.base() || log.uncertain() > 0;
        if meta.index == 0 || has_entries {
            return None;
        }
        verify(disk, meta, spill::for_streaming()).ok()
    };
    match config.extend.as_ref().and_then(|_| unused_seed()) {
        Some(seed) if seed.layout.is_none() && seed.stats.keys > 0 => {
            Err(format!("{} has a whole cluster, and {DROP_EXTEND}", config.dir.display()))
        }
        _ => Ok(()),
    }
}

/// The next steps: how the new cluster starts, or the `group` if it is one of several.
pub fn next_steps(config: &Config, founding: Founding, group: Option<GroupId>) -> String {
    let peers: Vec<String> = config.peers.iter().map(|peer| peer.address()).collect();
    let (dir, id) = (Path::display(&config.dir), config.id);
    let how = match (&config.extend, group) {
        (None, _) => "as usual".into(),
        // The directory does not keep this flag.
        (Some(_), Some(_)) => "with the same --extend".into(),
        (Some(_), None) => format!("without --extend, because {DROP_EXTEND}"),
    };
    let founded = match group {
        Some(group) => format!("group {group}, with the id {founding}"),
        None => format!("cluster {founding}"),
    };
    let start = format!("{dir} now founds {founded}.\nNext: start node {id} {how}.");
    if config.join.is_some() {
        return format!(
            "{start}\nIts settings have `join` and no peers, so it begins as the only member. \
             Start the others with EMPTY data directories: they join it. Each of them must name \
             node {id} in its `peers`, or have `join`. Otherwise they found an empty cluster."
        );
    }
    if peers.is_empty() {
        return format!(
            "{start}\nNo peers were named, so it begins as the only member. Empty nodes join it if \
             they name it as a peer. If this state has a password, they need it in --requirepass."
        );
    }
    format!(
        "{start}\nStart {} with EMPTY data directories: they get the data from it. The cluster \
         serves once all members have met.",
        peers.join(", ")
    )
}
