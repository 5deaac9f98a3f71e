//! Recovery at the start of a node: opens the data directory, the log and the snapshot, and
//! rebuilds the store. Nothing is written for good before all three have been verified.
//!
//! Recovery also decides the node's *incarnation*, a number that identifies this copy of its
//! durable state. A node that has lost its log gets a new one, so that its peers do not trust it to
//! remember its votes.
//!
//! The directory's *identity* file names its node, its cluster and the *founders*, the cluster's
//! first members. `claim` writes that file. A *founding* identifies a cluster.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use nodesync_base::clock::wall_micros;
use nodesync_base::types::{
    Entry, Index, Level, Members, MemoryLimit, Metadata, NodeId, Payload, Record, SnapshotMeta,
};
use nodesync_client::tls::Certificates;
use nodesync_commands::Command;
use nodesync_persistence::archive::flushed::KeptFlushes;
use nodesync_persistence::{Pieces, Salvaged};
use nodesync_protocol::Password;
use nodesync_raft::replica::{HardState, Recovered, Settings, Standing, WalRecord};
use nodesync_raft::wal::{Crashes, DataDir, FileDisk, Identity, StartTrace, WalError, WalOptions};
use nodesync_store::{Writer, brings_users};

use super::soundness::{Findings, data_dir_error, load_error, wal_error};
use super::{crash_loop, join};
use crate::config::{Config, PeerAddress};
use crate::process::files::{FileSnapshots, FileWal};
use crate::process::tiering::set_limits;
use crate::threading::stop::Fatal;

/// The most pieces of a snapshot's key files that the thread `load` may read ahead.
const PIECES_AHEAD: usize = 16;

/// A node's durable state, opened.
pub struct Recovery {
    /// The members that the cluster was founded with.
    pub founders: Vec<NodeId>,
    /// Holds the directory's lock.
    pub data_dir: DataDir,
    /// The log, ready for records.
    pub log: FileWal,
    /// The snapshots' files.
    pub snapshots: FileSnapshots,
    /// The states that are kept from before a FLUSHALL or FLUSHDB.
    pub kept_flushes: KeptFlushes<FileDisk>,
    /// The store as of the snapshot. Its overlay has the eventual writes (acknowledged without
    /// Raft) that the log has not taken yet.
    pub writer: Writer,
    /// The members in the snapshot; `None` if they have not changed since the founding.
    pub members: Option<Members>,
    /// The readable records of a damaged snapshot. The store is empty then.
    pub salvaged: Vec<Record>,
    /// The replica's durable state.
    pub recovered: Recovered,
    /// The incarnation in which the node takes part.
    pub incarnation: u64,
    /// The last index of the log.
    pub last: Index,
    /// The time that recovery took.
    pub took: Duration,
    /// The record by which a later start notices a crash during the rest of this one.
    pub trace: StartTrace,
}

impl Recovery {
    /// Opens the directory of `config`.
    ///
    /// # Errors
    /// [`Fatal`], and nothing has been written, if the directory belongs to another node or
    /// cluster, is in use, or holds data that cannot be trusted.
    pub fn open(
        config: &Config,
        certificates: &Certificates,
        memory_max: u64,
    ) -> Result<Recovery, Fatal> {
        let started = Instant::now();
        let identity = Identity {
            cluster: config.cluster.clone(),
            members: founders_of(config, certificates)?,
            node: config.id,
        };
        let opened = DataDir::open(&config.dir, &identity, wall_micros() / 1000);
        let mut data_dir = opened.map_err(|e| data_dir_error(&e))?;
        warn_of_id_zero(config);
        let disk = Arc::new(FileDisk::new(&config.dir));
        let options = data_dir.log_options(config.segment_bytes as u64);
        let (snapshots, mut writer) = (FileSnapshots::new(Arc::clone(&disk)), Writer::new());
        set_limits(config, &writer.store(), &snapshots, memory_max, config.disk_max);
        writer.store().groups.set_spill(snapshots.spill());
        let mut users_changed_at = 0;
        let (mut log, mut recovered, salvaged) = crash_loop::trace_load(&config.dir, || {
            let (log, found) = open_log(config, disk, options, &mut users_changed_at)?;
            let salvaged = restore(&mut writer, &snapshots, config, found.snapshot)?;
            Ok::<_, Fatal>((log, found, salvaged))
        })?;
        let members = judge_and_join(config, &data_dir, &log, &mut recovered, &writer, &salvaged)?;
        // The users may have changed while this node was down, so do not use their old rights.
        let users = writer.store().users().clone();
        let are_unknown = salvaged.is_some() || users_changed_at > recovered.snapshot.index;
        if !users.get().is_default() || are_unknown {
            users.wait_for(Index::MAX);
        }
        // Everything is verified. From here on, the directory is written to.
        if let Some(founding) = recovered.hard.founding {
            let level = members.as_ref().map_or(Level::FIRST, Members::level);
            data_dir.note_cluster(founding, level);
        }
        if !config.peers.is_empty() {
            data_dir.note_peers(config.peers.iter().map(PeerAddress::to_string).collect());
        }
        let crashes = Crashes::take_from(&config.dir);
        // Free this space before the claim: on a full disk, the new identity file needs it.
        snapshots.remove_unfinished().map_err(|e| Fatal::Io(e.to_string()))?;
        data_dir.claim().map_err(|e| data_dir_error(&e))?;
        log_upgrade(config, &data_dir);
        let incarnation =
            incarnation(&data_dir, &mut log).map_err(|e| wal_error(&config.dir, &e))?;
        if !data_dir.has_begun() {
            data_dir.begin().map_err(|e| data_dir_error(&e))?;
        }
        let last = recovered.last_index();
        let kept_flushes = tidy_snapshots(config, &snapshots, &recovered)?;
        // An empty log has no entry that could crash the start.
        let trace =
            if last > 0 { StartTrace::begin(&config.dir, crashes) } else { StartTrace::default() };
        let (founders, took) = (data_dir.founders(), started.elapsed());
        Ok(Recovery {
            founders,
            data_dir,
            log,
            snapshots,
            kept_flushes,
            writer,
            members,
            salvaged: salvaged.map(|it| it.records).unwrap_or_default(),
            recovered,
            incarnation,
            last,
            took,
            trace,
        })
    }

    /// True if the directory has no state, and has promised nothing.
    pub fn is_empty(&self) -> bool {
        self.recovered.hard.standing == Standing::Blank && !self.is_seed()
    }

    /// True if the directory was restored or recovered, and has yet to found its cluster.
    pub fn is_seed(&self) -> bool {
        self.recovered.hard.standing == Standing::Blank && self.recovered.snapshot.index > 0
    }

    /// Makes these peers and the node `id` the founders of an empty directory, in place of those of
    /// an earlier start.
    ///
    /// # Errors
    /// The identity cannot be written.
    pub fn found_with(&mut self, id: NodeId, peers: &[PeerAddress]) -> Result<(), Fatal> {
        assert!(self.is_empty(), "the founders of a cluster never change");
        let mut founders = Vec::from_iter(peers.iter().map(|peer| peer.id).chain([id]));
        founders.sort_unstable();
        let peers = Vec::from_iter(peers.iter().map(PeerAddress::to_string));
        if founders == self.founders && peers == self.data_dir.peers() {
            return Ok(());
        }
        self.data_dir.note_founders(&founders);
        self.data_dir.note_peers(peers);
        self.founders = founders;
        self.data_dir.claim().map_err(|error| data_dir_error(&error))
    }
}

/// Checks that the log and the snapshot fit together, and returns the snapshot's members. Also
/// gives the replica and the store what each must know of the other's recovered state.
fn judge_and_join(
    config: &Config,
    data_dir: &DataDir,
    log: &FileWal,
    recovered: &mut Recovered,
    writer: &Writer,
    salvaged: &Option<Salvaged>,
) -> Result<Option<Members>, Fatal> {
    let (founding, members, latest) = match salvaged {
        Some(Salvaged { outline, .. }) => (outline.founding(), outline.members(), outline.latest()),
        None => (writer.founding(), writer.members(), writer.latest()),
    };
    let findings = Findings {
        identity: data_dir.founding(),
        log: recovered.hard.founding,
        snapshot: founding,
        has_lost_log: log.is_new() && data_dir.has_begun(),
        is_alone: config.starts_alone() && data_dir.founders() == [config.id],
    };
    let promises = findings.judge(&config.dir)?;
    writer.store().damage.resume(promises, recovered.last_index(), &writer.store().published);
    // A node that has lost its log has lost its votes too, so it must catch up with a leader first.
    if findings.has_lost_log && data_dir.founding().is_some() {
        recovered.hard.standing = Standing::RolledBack;
    }
    recovered.hard.founding = recovered.hard.founding.or(founding);
    writer.store().overlays().put(&recovered.held);
    // The versions that this node gives to new eventual writes must be higher than all that it has
    // given or seen (hybrid clock).
    recovered.logged = latest;
    Ok(members.cloned())
}

/// Removes the redundant snapshots, except those that are kept for the states before flushes.
fn tidy_snapshots(
    config: &Config,
    snapshots: &FileSnapshots,
    log: &Recovered,
) -> Result<KeptFlushes<FileDisk>, Fatal> {
    let failed = |error: std::io::Error| Fatal::Io(error.to_string());
    let (disk, seconds) = (Arc::new(FileDisk::new(&config.dir)), config.keep_flushed.as_secs());
    let kept = KeptFlushes::open(disk, snapshots, log.snapshot.index, seconds).map_err(failed)?;
    snapshots.remove_redundant(log.snapshot, log.last_index()).map_err(failed)?;
    Ok(kept)
}

/// Opens the log, and finds the highest index at which it changes the users.
fn open_log(
    config: &Config,
    disk: Arc<FileDisk>,
    options: WalOptions,
    users_changed_at: &mut Index,
) -> Result<(FileWal, Recovered), Fatal> {
    let password = config.password.as_ref().map(|text| Password::new(text.as_bytes()).digest());
    let mut see = |entry: &Entry| {
        if changes_users(entry, password) {
            *users_changed_at = entry.index.max(*users_changed_at);
        }
    };
    FileWal::open_with_cache(disk, options, Some(Settings::LOG_CACHE_BYTES), &mut see)
        .map_err(|error| wal_error(&config.dir, &error))
}

fn log_upgrade(config: &Config, data_dir: &DataDir) {
    if let Some(former) = data_dir.former_format() {
        let dir = config.dir.display();
        log::info!(
            target: "NodeSync",
            "Upgraded {dir} from format {former}: older programs cannot read it any more"
        );
    }
}

/// True if an entry may change the logins at a node whose password has this digest.
fn changes_users(entry: &Entry, password: Option<[u8; 32]>) -> bool {
    let Payload::Batch { proposal, .. } = &entry.payload else { return false };
    let own = password.as_ref().map(|digest| &digest[..]);
    Command::changes_users(&proposal.commands)
        || brings_users(&proposal.commands)
        || Command::password_declaration(&proposal.commands)
            .is_some_and(|declared| declared.value.as_deref() != own)
}

/// The id of a node that was started with port 0 and without an id. `port` is the one that it got.
pub fn choose_id(config: &Config, port: u16) -> NodeId {
    // The next start gets another port, but a directory belongs to one id.
    if let Some((owner, _)) = DataDir::owner(&config.dir) {
        return owner;
    }
    let is_free = |id: &NodeId| config.peers.iter().all(|peer| peer.id != *id);
    (port.max(1).into()..).map(NodeId).find(is_free).expect("a cluster has fewer members than ids")
}

/// The founding members according to the command line. An existing directory's record overrides
/// them.
fn founders_of(config: &Config, certificates: &Certificates) -> Result<Vec<NodeId>, Fatal> {
    match &config.join {
        Some(at) if !DataDir::exists(&config.dir) => join::founders(config, certificates, at),
        _ => Ok(config.members()),
    }
}

fn warn_of_id_zero(config: &Config) {
    if config.id == NodeId(0) {
        log::warn!(
            target: "NodeSync",
            "This node has id 0, which means \"no leader\" in metrics: replace it by a node with \
             another id"
        );
    }
}

/// The node's incarnation: that of its directory, or a new one if the directory has lost its log.
///
/// The node has lost its votes with its log, so the others must not treat it as the member that
/// they knew ([`nodesync_raft::replica::joining`]). The log of a new directory gets its first
/// record here, before any other node sees the incarnation. So an empty log later means a lost log.
fn incarnation(data_dir: &DataDir, log: &mut FileWal) -> Result<u64, WalError> {
    if !log.is_new() {
        return Ok(data_dir.incarnation());
    }
    // This is the first start, or all earlier starts have failed before `DataDir::begin`.
    if !data_dir.has_begun() {
        log.append(&[WalRecord::Hard(HardState::default())]);
        log.commit()?;
        return Ok(data_dir.incarnation());
    }
    log::warn!(target: "NodeSync", "This directory has lost its log: joining as if it were empty");
    Ok(getrandom::u64().map_err(std::io::Error::other)?)
}

/// Loads the snapshot that the log relies on. If the snapshot is damaged and peers can repair it,
/// the store stays empty and applies nothing until the repair is done.
fn restore(
    writer: &mut Writer,
    snapshots: &FileSnapshots,
    config: &Config,
    meta: SnapshotMeta,
) -> Result<Option<Salvaged>, Fatal> {
    if meta.index == 0 {
        return Ok(None);
    }
    // Refuse data that needs `--maxdisk` (values on disk instead of in memory): the node would run
    // out of memory, or its low limit would make the leader evict most keys.
    let max = writer.store().memory.max();
    let hard_limit = max.saturating_add(MemoryLimit::reserve(max, MemoryLimit::RESERVE_MIN));
    if max > 0
        && snapshots.tiering().is_none()
        && let Some(bytes) = snapshots.tiered_bytes(meta).filter(|bytes| *bytes > hard_limit)
    {
        return Err(Fatal::Config(format!(
            "{} has {} MB of data from a run with --maxdisk, and --maxmemory is {} MB: set \
             --maxdisk again, or raise --maxmemory",
            config.dir.display(),
            bytes >> 20,
            max >> 20
        )));
    }
    match snapshots.resume(meta, read_ahead) {
        Ok(snapshot) => {
            writer.restore(snapshot);
            writer.note_changed_keys();
            Ok(None)
        }
        Err(failed) => {
            let salvaged =
                snapshots.salvage(meta, &failed).ok_or_else(|| load_error(&config.dir, &failed))?;
            log::error!(target: "FAILURE", "{failed}. This node serves once a peer has mended it");
            writer.block_until_restore(meta.index + 1);
            Ok(Some(salvaged))
        }
    }
}

/// Merges the snapshot's key files on a separate thread, because they take more work than a single
/// image. The thread ends after the last piece, or when the result is dropped.
fn read_ahead(mut pieces: Pieces) -> std::io::Result<Pieces> {
    let (sender, receiver) = crossbeam_channel::bounded(PIECES_AHEAD);
    thread::Builder::new().name("load".into()).spawn(move || {
        loop {
            let piece = pieces();
            let has_more = piece.as_ref().is_ok_and(|piece| !piece.is_empty());
            if sender.send(piece).is_err() || !has_more {
                return;
            }
        }
    })?;
    Ok(Box::new(move || receiver.recv().expect("the thread sends its last piece or an error")))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::Arc;

    use nodesync_base::types::NodeId;
    use nodesync_raft::wal::{FileDisk, Identity, Wal, WalOptions};

    use super::*;

    #[test]
    fn a_failed_first_start_is_not_taken_for_a_lost_log() {
        let scratch = tempfile::tempdir().unwrap();
        let identity = Identity { cluster: "c".into(), members: vec![NodeId(1)], node: NodeId(1) };
        let open = || {
            let data_dir = DataDir::open(scratch.path(), &identity, 1).unwrap();
            data_dir.claim().unwrap();
            let disk = Arc::new(FileDisk::new(scratch.path()));
            let (log, _) = Wal::open(disk, WalOptions::new(data_dir.incarnation())).unwrap();
            (data_dir, log)
        };
        // The first start creates the directory, and then has no disk space for the log.
        let (data_dir, _) = open();
        let first = data_dir.incarnation();
        drop(data_dir);
        let (mut data_dir, mut log) = open();
        assert_eq!(incarnation(&data_dir, &mut log).unwrap(), first);
        data_dir.begin().unwrap();
        drop((data_dir, log));
        for file in fs::read_dir(scratch.path()).unwrap() {
            let path = file.unwrap().path();
            if path.to_string_lossy().contains("wal-") {
                fs::remove_file(path).unwrap();
            }
        }
        let (data_dir, mut log) = open();
        assert_ne!(incarnation(&data_dir, &mut log).unwrap(), first, "a lost log was not noticed");
    }
}
