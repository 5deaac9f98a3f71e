//! The thread `backup`, which makes scheduled backups (`--backup-every`) without an outside job.
//!
//! It writes a backup of the cluster into a directory or S3, and then removes the oldest backups.
//! The files have the format of `nodesync backup`. `backup_series.rs` tracks which files are this
//! node's.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use nodesync_groups::{BackupDelivery, SnapshotBytes};
use nodesync_persistence::archive::Recipients;
use nodesync_persistence::archive::objects::{self, ObjectStore};
use nodesync_raft::wal::FileDisk;
use nodesync_service::{Answer, Request};

use super::backup_series::BackupSeries;
use crate::clients::backup_stream::BackupStream;
use crate::clients::cluster_backup::ClusterBackup;
use crate::config::BackupPlan;
use crate::health::member::UNREADABLE_SOURCE;
use crate::server_commands::backup::begin_cluster;
use crate::server_commands::backup_writer::{self, NativeFormat, stopping};
use crate::state::shared::Shared;
use crate::threading::waiter::Waiter;

/// The interval at which the thread checks whether the node stops, or needs disk space.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The pause after a failed backup doubles up to this, unless the usual interval is shorter.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// Makes backups until the node ends.
pub fn run(shared: &Shared, plan: &BackupPlan) {
    let waiter = Arc::<Waiter>::default();
    // The first backup may be hours away, so report an unusable directory now.
    if let Err(error) = check(shared, plan)
        && !shared.stop.is_set()
    {
        log::error!(target: "FAILURE", "No backup can be written to {error}");
    }
    let Some(founding) = shared.await_founding() else { return };
    let (mut series, mut retry_pause) = (None::<BackupSeries<'_>>, Duration::from_millis(500));
    loop {
        let done = match &mut series {
            Some(series) => back_up(shared, series, &waiter).map(|()| plan.every),
            // The schedule continues from the newest backup's age: a node that restarts often needs
            // backups too.
            None => open_store(shared, plan)
                .and_then(|store| BackupSeries::open(shared, plan, store, founding))
                .map(|found| plan.every.saturating_sub(series.insert(found).age())),
        };
        if shared.stop.is_set() {
            return;
        }
        shared.backups.note_attempt(done.as_ref().err().map(io::Error::to_string));
        let pause = done.unwrap_or_else(|error| {
            log::error!(target: "FAILURE", "No backup: {error}");
            retry_pause = RETRY_INTERVAL.min(2 * retry_pause);
            retry_pause.min(plan.every)
        });
        let begun = Instant::now();
        while begun.elapsed() < pause {
            if shared.stop.wait_for(CHECK_INTERVAL) {
                return;
            }
            if let Some(series) = &mut series {
                series.give_way();
                series.update_record();
            }
        }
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

/// The source of a backup's bytes.
enum BackupSource {
    /// The backup of all Raft groups, with its length in bytes.
    Cluster(ClusterBackup, u64),
    /// A snapshot of this node's store.
    Snapshot(BackupStream),
}

impl BackupSource {
    /// Begins a backup of all groups, if there are several and their feature level (the version of
    /// the formats in use) allows it. Otherwise begins a backup of this node's snapshot.
    fn open(shared: &Shared, waiter: &Arc<Waiter>) -> io::Result<BackupSource> {
        // After a linearizable read, this node has all writes that were acknowledged before.
        let deadline = shared.clock.now() + shared.config.request_timeout;
        match shared.core.ask_and_wait(Request::Read, waiter, deadline) {
            Answer::MayRead => {}
            Answer::Unserved(reason) => return Err(io::Error::other(reason.to_string())),
            _ => return Err(io::Error::other("no answer to a read")),
        }
        if shared.store.has_groups() {
            let cluster = begin_cluster(shared);
            if let BackupDelivery::Ready(len) = next_delivery(shared, &cluster)? {
                return Ok(BackupSource::Cluster(cluster, len));
            }
        }
        let (ready, pending) = crossbeam_channel::bounded(1);
        backup_writer::start(shared, NativeFormat, move |stream| _ = ready.send(stream))?;
        pending.recv().map_err(|_| stopping())?.map(BackupSource::Snapshot)
    }

    /// The next piece; `None` after the last.
    fn next(&mut self, shared: &Shared) -> io::Result<Option<Bytes>> {
        match self {
            BackupSource::Snapshot(stream) => Ok(stream.next_piece()?.map(Bytes::from)),
            BackupSource::Cluster(cluster, _) => match next_delivery(shared, cluster)? {
                BackupDelivery::Piece(piece) => Ok(Some(piece)),
                _ => Ok(None),
            },
        }
    }
}

/// Waits for the next event of a cluster's backup. A failed backup becomes an error.
fn next_delivery(shared: &Shared, cluster: &ClusterBackup) -> io::Result<BackupDelivery> {
    while !shared.stop.is_set() {
        match cluster.next(CHECK_INTERVAL) {
            Some(BackupDelivery::Failed(reason)) => return Err(io::Error::other(reason)),
            Some(delivery) => {
                shared.groups.poke();
                return Ok(delivery);
            }
            None => {}
        }
    }
    Err(stopping())
}

/// Waits for the cluster's encryption keys. A node that has just started learns them within a
/// moment.
fn await_recipients(shared: &Shared) -> io::Result<Recipients> {
    let deadline = Instant::now() + shared.config.request_timeout;
    loop {
        match shared.recipients() {
            Some(recipients) => return Ok(recipients),
            None if shared.stop.wait_for(CHECK_INTERVAL) => return Err(stopping()),
            None if Instant::now() < deadline => {}
            None => return Err(io::Error::other("it is not known whether the cluster encrypts")),
        }
    }
}

/// Marks an error as the cluster's, so that its remedy does not blame `--backup-dir`.
fn of_source(error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{UNREADABLE_SOURCE}: {error}"))
}

/// Writes a backup, which appears only when it is complete. Then removes the oldest backups.
fn back_up(shared: &Shared, series: &mut BackupSeries<'_>, waiter: &Arc<Waiter>) -> io::Result<()> {
    let mut source = BackupSource::open(shared, waiter).map_err(of_source)?;
    let (mut left, scope) = match (&source, shared.store.layout()) {
        (BackupSource::Cluster(_, len), _) => (*len, ", of all groups".into()),
        (BackupSource::Snapshot(stream), Some(layout)) => {
            (stream.total(), format!(", of {}", layout.share()))
        }
        (BackupSource::Snapshot(stream), None) => (stream.total(), String::new()),
    };
    // Get the keys after the source: they must be at least as new as its state.
    let recipients = await_recipients(shared).map_err(of_source)?;
    let (store, name) = (Arc::clone(&series.store), series.next_name());
    let mut upload = store.create_long(&name, left)?;
    recipients.encrypt(&mut upload, &mut |out| {
        while let Some(piece) = source.next(shared).map_err(of_source)? {
            series.make_space(left)?;
            out.write_all(&piece)?;
            left = left.saturating_sub(piece.len() as u64);
            if shared.stop.is_set() {
                return Err(stopping());
            }
        }
        Ok(())
    })?;
    upload.finish()?;
    series.add(name.clone());
    log::info!(target: "NodeSync", "Backup written: {}{scope}", store.locate(&name));
    Ok(())
}
