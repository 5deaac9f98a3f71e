//! Scrubbing: reads the latest snapshot and the log in the background, so that damage is found
//! while memory or a peer still has a good copy.
//!
//! A pass begins at a random file, so that frequent restarts leave no file unchecked. After damage
//! in the log, the log begins a new segment, and a snapshot releases the earlier ones.

use std::io::ErrorKind;
use std::time::Duration;

use nodesync_raft::wal::{Disk, LogScrubber, data_file_hash, snapshot_name, snapshot_of};
use xxhash_rust::xxh3::Xxh3;

use super::files::{LoadError, StoredFile, read_exact};
use super::snapshots::Snapshots;

/// The bytes of one read.
const READ_LEN: u64 = 256 << 10;

/// The time between two looks for a removed segment, also if scrubbing is off.
const LOOK_MICROS: u64 = 1_000_000;

/// The most reads of one step.
const STEP_READS: usize = 32;

/// Goes through the files at an even rate. It pins none, so it delays no removal.
pub struct Scrubber {
    interval_micros: u64,
    /// Chooses the first file of a pass. A node that restarts often still reaches all files.
    seed: u64,
    /// The beginning of the latest pass.
    begun_at: Option<u64>,
    /// The rest of the pass. The last file is the current one.
    files: Vec<StoredFile>,
    /// The length of all files of the pass, and of the finished ones.
    total_bytes: u64,
    done_bytes: u64,
    /// The bytes read of the current file, and their hash.
    offset: u64,
    hash: Xxh3,
    /// The latest segment of the log that was verified, and the time for the next one.
    log_position: Option<(u64, u64)>,
    next_look_micros: u64,
}

/// The result of one step.
#[derive(Debug, Default)]
pub struct Scrubbed {
    /// The bytes read.
    pub bytes: u64,
    /// True if the last file of a pass was among them.
    pub has_ended_pass: bool,
    /// A fault, and the number of its file if that is a value file. The next snapshot leaves it.
    pub damage: Option<(LoadError, Option<u32>)>,
}

impl Scrubber {
    /// A scrubber that takes this time for each pass. With zero it makes none.
    pub fn new(interval: Duration, seed: u64) -> Scrubber {
        let interval_micros = u64::try_from(interval.as_micros()).unwrap_or(u64::MAX);
        let (begun_at, files, total_bytes, done_bytes, offset, hash) = Default::default();
        Scrubber {
            interval_micros,
            seed,
            begun_at,
            files,
            total_bytes,
            done_bytes,
            offset,
            hash,
            log_position: None,
            next_look_micros: 0,
        }
    }

    /// Reads the bytes that are due at this time of a monotonic clock.
    pub fn step<D: Disk + 'static>(&mut self, of: &Snapshots<D>, now_micros: u64) -> Scrubbed {
        let (mut result, interval) = (Scrubbed::default(), self.interval_micros);
        let passed = self.begun_at.map_or(u64::MAX, |at| now_micros.saturating_sub(at));
        if self.files.is_empty() {
            if interval > 0 && passed >= interval {
                self.begun_at = Some(now_micros);
                result.damage = self.begin_pass(of).err().map(|error| (error, None));
            }
            return result;
        }
        let due = u128::from(self.total_bytes) * u128::from(passed) / u128::from(interval);
        for _ in 0..STEP_READS {
            let Some(file) = self.files.last().cloned() else { break };
            let len = (file.len - self.offset).min(READ_LEN);
            if u128::from(self.done_bytes + self.offset + len) > due || result.damage.is_some() {
                break;
            }
            let read = self.read(of, &file, len);
            result.bytes += if read.is_ok() { len } else { 0 };
            if read.is_err() || self.offset == file.len {
                self.files.pop();
                (self.done_bytes, self.offset) = (self.done_bytes + file.len, 0);
                self.hash.reset();
            }
            // A later snapshot may have removed the file.
            if let Err(error) = read
                && latest_files(of).is_ok_and(|files| files.contains(&file))
            {
                result.damage = Some((error, of.condemn(&file.name)));
            }
        }
        result.has_ended_pass = self.files.is_empty();
        result
    }

    /// Verifies the next segment of the log, if one is due. Returns the bytes read, or its damage.
    pub fn step_log<D: Disk>(
        &mut self,
        log: &LogScrubber<D>,
        now_micros: u64,
    ) -> Result<u64, String> {
        if now_micros >= self.next_look_micros {
            self.next_look_micros = now_micros + LOOK_MICROS;
            log.removed().map(|number| log.verify(number)).transpose()?;
        }
        if self.interval_micros == 0 || self.log_position.is_some_and(|(_, due)| now_micros < due) {
            return Ok(0);
        }
        let all = log.segments();
        // A start has just read the whole log.
        let next = self.log_position.and_then(|(latest, _)| {
            all.iter().find(|number| **number > latest).or(all.first()).copied()
        });
        let pause = self.interval_micros / all.len().max(1) as u64;
        self.log_position = Some((next.unwrap_or(0), now_micros.saturating_add(pause)));
        next.map_or(Ok(0), |number| log.verify(number))
    }

    fn begin_pass<D: Disk + 'static>(&mut self, of: &Snapshots<D>) -> Result<(), LoadError> {
        self.files = latest_files(of)?;
        let first = self.seed % self.files.len().max(1) as u64;
        self.files.rotate_left(first as usize);
        (self.total_bytes, self.done_bytes) = (self.files.iter().map(|file| file.len).sum(), 0);
        Ok(())
    }

    /// Reads the next bytes of the current file, and checks the file after its last ones.
    fn read<D: Disk + 'static>(
        &mut self,
        of: &Snapshots<D>,
        file: &StoredFile,
        len: u64,
    ) -> Result<(), LoadError> {
        let (name, offset) = (&file.name, self.offset);
        self.offset += len;
        let is_last = self.offset == file.len;
        let Some(expected) = data_file_hash(name) else {
            // A root file has checksums in place of a hash, and is read at once.
            let Some(meta) = snapshot_of(name).filter(|_| is_last) else { return Ok(()) };
            let pinned = of.pin(meta).map_err(|error| LoadError::of(name, error))?;
            return pinned.check(file);
        };
        let mut piece = vec![0; len as usize];
        read_exact(&*of.disk, name, offset, &mut piece)?;
        // The next pass must read the device again, and other files need the page cache more.
        if let Ok(open) = of.disk.open_to_read(name) {
            of.disk.forget(&open, offset, len);
        }
        self.hash.update(&piece);
        if is_last && self.hash.digest() != expected {
            return Err(LoadError::corrupt(name, 0, "hash of the file"));
        }
        Ok(())
    }
}

/// The files of the latest snapshot. Only damage to its manifest is an error.
fn latest_files<D: Disk + 'static>(of: &Snapshots<D>) -> Result<Vec<StoredFile>, LoadError> {
    let Some(meta) = of.list().unwrap_or_default().pop() else { return Ok(Vec::new()) };
    match of.pin(meta) {
        Err(error) if error.kind() == ErrorKind::InvalidData => {
            Err(LoadError::corrupt(&snapshot_name(meta), 0, "manifest"))
        }
        pinned => Ok(pinned.map(|it| it.files().to_vec()).unwrap_or_default()),
    }
}
