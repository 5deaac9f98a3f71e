//! The backup thread (`--backup-every`): writes a backup of the cluster into a directory or S3 now
//! and then, and removes the oldest ones. The files are those of `nodesync backup`.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::wall_micros;
use nodesync_base::types::UnixTime;
use nodesync_base::types::groups::Layout;
use nodesync_raft::wal::FileDisk;
use nodesync_service::groups::Delivery;
use nodesync_service::{Answer, Request};
use nodesync_storage::archive::objects::{self, ObjectStore};

use crate::clients::backup_stream::BackupStream;
use crate::clients::cluster_backup::ClusterBackup;
use crate::config::BackupPlan;
use crate::server_commands::backup::begin_cluster;
use crate::server_commands::backup_writer::{self, NativeFormat, stopping};
use crate::state::shared::Shared;
use crate::threading::waiter::Waiter;

/// The interval at which the thread looks whether the node stops, while it waits for other groups.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// The time after which a failed backup is tried again, unless the usual interval is shorter.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The end of the files' names.
const SUFFIX: &str = ".backup";

/// Makes backups until the node ends.
pub fn run(shared: &Shared, plan: &BackupPlan) {
    let waiter = Arc::<Waiter>::default();
    // The first backup may be hours away, so report an unusable directory now.
    if let Err(error) = check(shared, plan)
        && !shared.stop.is_set()
    {
        log::error!(target: "FAILURE", "No backup can be written to {error}");
    }
    let mut pause = plan.every;
    while !shared.stop.wait_for(pause) {
        let made = back_up(shared, plan, &waiter);
        if shared.stop.is_set() {
            return;
        }
        pause = match made {
            Ok(written) => {
                let now = wall_micros() / 1_000_000;
                shared.statistics.last_backup.store(now, Ordering::Relaxed);
                log::info!(target: "NodeSync", "Backup written: {written}");
                plan.every
            }
            Err(error) => {
                log::error!(target: "FAILURE", "No backup: {error}");
                plan.every.min(RETRY_INTERVAL)
            }
        };
    }
}

fn open_store(shared: &Shared, plan: &BackupPlan) -> io::Result<Arc<dyn ObjectStore>> {
    let stop = Arc::clone(&shared.stop);
    objects::open(&plan.dir, Some(Arc::new(move || stop.is_set())))
}

/// Checks the destination. An error begins with its name.
fn check(shared: &Shared, plan: &BackupPlan) -> io::Result<()> {
    if objects::is_s3(&plan.dir) {
        return open_store(shared, plan)?.children("").map(drop);
    }
    let checked = FileDisk::new(&plan.dir).check();
    checked.map_err(|error| io::Error::other(format!("{}: {error}", plan.dir.display())))
}

/// Where the bytes of a backup come from.
enum Source {
    Cluster(ClusterBackup),
    Snapshot(BackupStream),
}

impl Source {
    /// All groups if there are several and their level allows it; otherwise this node's snapshot.
    fn open(shared: &Shared, waiter: &Arc<Waiter>) -> io::Result<Source> {
        // After a linearizable read, this node has all writes that were acknowledged before.
        let deadline = shared.clock.now() + shared.config.request_timeout;
        match shared.core.ask_and_wait(Request::Read, waiter, deadline) {
            Answer::MayRead => {}
            Answer::Unserved(reason) => return Err(io::Error::other(reason.to_string())),
            _ => return Err(io::Error::other("no answer to a read")),
        }
        if shared.store.layout_revision() > 0 {
            let cluster = begin_cluster(shared);
            if let Delivery::Ready(_) = next_delivery(shared, &cluster)? {
                return Ok(Source::Cluster(cluster));
            }
        }
        let (ready, pending) = crossbeam_channel::bounded(1);
        backup_writer::start(shared, NativeFormat, move |stream| _ = ready.send(stream))?;
        pending.recv().map_err(|_| stopping())?.map(Source::Snapshot)
    }

    /// The next piece; `None` after the last.
    fn next(&mut self, shared: &Shared) -> io::Result<Option<Bytes>> {
        match self {
            Source::Snapshot(stream) => Ok(stream.next_piece()?.map(Bytes::from)),
            Source::Cluster(cluster) => match next_delivery(shared, cluster)? {
                Delivery::Piece(piece) => Ok(Some(piece)),
                _ => Ok(None),
            },
        }
    }
}

/// Waits for the next delivery. A failure is an error.
fn next_delivery(shared: &Shared, cluster: &ClusterBackup) -> io::Result<Delivery> {
    while !shared.stop.is_set() {
        match cluster.next(LOOK_INTERVAL) {
            Some(Delivery::Failed(reason)) => return Err(io::Error::other(reason)),
            Some(delivery) => {
                shared.groups.poke();
                return Ok(delivery);
            }
            None => {}
        }
    }
    Err(stopping())
}

/// Writes a backup. Returns its path and its scope, for the log.
fn back_up(shared: &Shared, plan: &BackupPlan, waiter: &Arc<Waiter>) -> io::Result<String> {
    let store = open_store(shared, plan)?;
    let source = Source::open(shared, waiter)?;
    let scope = match (&source, shared.store.layout()) {
        (Source::Cluster(_), _) => ", of all groups".into(),
        (Source::Snapshot(_), Some(layout)) => format!(", of {}", layout.share()),
        (Source::Snapshot(_), None) => String::new(),
    };
    // The time comes first, so that the names sort by it.
    let time = UnixTime(wall_micros() / 1000).to_string().replace([' ', ':'], "-");
    let name = time + &name_end(shared);
    copy(shared, source, &*store, &name)?;
    remove_oldest(shared, plan, &*store)?;
    Ok(format!("{}{scope}", store.locate(&name)))
}

/// The end of the names of this node's backups.
fn name_end(shared: &Shared) -> String {
    // Ids may repeat between groups. In a shared directory two such nodes would overwrite and
    // remove each other's files, so the one in the later group adds its group.
    let has_namesake = |layout: &Arc<Layout>| {
        let mut members = layout.groups.range(..layout.own).flat_map(|(_, group)| &group.members);
        members.any(|(id, _)| *id == shared.id)
    };
    match shared.store.layout().filter(has_namesake) {
        Some(layout) => format!("-{}-group{}{SUFFIX}", shared.id, layout.own),
        None => format!("-{}{SUFFIX}", shared.id),
    }
}

/// Copies the backup into the store, where it appears only when it is whole.
fn copy(
    shared: &Shared,
    mut source: Source,
    store: &dyn ObjectStore,
    name: &str,
) -> io::Result<()> {
    let mut upload = store.create(name)?;
    while let Some(piece) = source.next(shared)? {
        upload.write_all(&piece)?;
        if shared.stop.is_set() {
            return Err(stopping());
        }
    }
    upload.finish()
}

/// Removes this node's oldest backups beyond those to keep.
fn remove_oldest(shared: &Shared, plan: &BackupPlan, store: &dyn ObjectStore) -> io::Result<()> {
    let own = name_end(shared);
    let mut names = store.children("")?;
    names.retain(|name| name.ends_with(&own));
    let old = names.len().saturating_sub(plan.keep);
    names[..old].iter().try_for_each(|name| store.delete(name))
}
