//! The end of a catch-up by digests that has the state.
//!
//! A snapshot in memory keeps replaced values alive. So it lasts only for the comparison. The
//! differing records then go into a temporary file, which a slow peer may read at its own speed.

use std::io::{self, Read, Write};
use std::mem;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::codec::ByteForm;
use nodesync_base::types::{NodeId, Record};
use nodesync_base::values::cold;
use nodesync_raft::wal::{Disk, FileReader};
use nodesync_store::Snapshot;

use super::host::Host;
use super::message::{BUCKETS_MAX, RepairMessage, Request, Response, bucket_of, bucket_sums, pack};
use crate::SnapshotWriter;

/// A session ends after this time without a call.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// An earlier copy of a call has only waited while this node worked on the first one.
const REPEAT_PAUSE_MIN: Duration = Duration::from_millis(250);

/// A file of this length is written even if the disk has no headroom.
const FILE_BYTES_MIN: u64 = 1 << 20;

/// The calls of one peer.
pub struct Session<D: Disk> {
    pub peer: NodeId,
    /// The number of the latest call, and the encoded response, in case that it gets lost.
    latest: (u64, Bytes),
    answered_at: Now,
    stage: SourceStage<D>,
}

enum SourceStage<D: Disk> {
    Closed,
    Comparing(Box<Comparison>),
    /// Dropping the writer removes the file.
    Sending(SnapshotWriter<D>, FileReader<D>),
}

struct Comparison {
    snapshot: Snapshot,
    /// It is dropped after the snapshot.
    guard: Box<dyn Send>,
    bytes_max: u64,
    sums: Vec<u64>,
    /// For each bucket that is compared, true if it differs.
    differs: Vec<bool>,
    /// The sorted digests of the records in differing buckets, …
    digests: Vec<u64>,
    /// … and for each, true if the peer has that record.
    is_shared: Vec<bool>,
}

impl<D: Disk + 'static> Session<D> {
    pub fn new(peer: NodeId, now: Now) -> Session<D> {
        Session { peer, latest: (0, Bytes::new()), answered_at: now, stage: SourceStage::Closed }
    }

    pub fn has_expired(&self, now: Now) -> bool {
        now.since(self.answered_at) > IDLE_MAX
    }

    /// Ends the catch-up, unless the peer has made a call after the one with this number.
    pub fn close(&mut self, id: u64) {
        if id >= self.latest.0 {
            self.stage = SourceStage::Closed;
        }
    }

    /// Ends the catch-up if it holds a snapshot in memory.
    pub fn release_memory(&mut self) {
        if matches!(self.stage, SourceStage::Comparing(_)) {
            self.stage = SourceStage::Closed;
        }
    }

    /// The encoded response to a call. `None` for a copy that needs none.
    pub fn answer(
        &mut self,
        host: &mut dyn Host<D>,
        id: u64,
        request: Request,
        piece_bytes: usize,
    ) -> Option<Bytes> {
        if id > self.latest.0 {
            let response = self.respond(host, request, piece_bytes);
            let response = response.unwrap_or_else(|error| Response::Refused(error.to_string()));
            self.latest = (id, RepairMessage::Response(id, response).to_bytes());
        } else if id < self.latest.0 || host.now().since(self.answered_at) < REPEAT_PAUSE_MIN {
            return None;
        }
        self.answered_at = host.now();
        Some(self.latest.1.clone())
    }

    fn respond(
        &mut self,
        host: &mut dyn Host<D>,
        request: Request,
        piece_bytes: usize,
    ) -> io::Result<Response> {
        match (request, &mut self.stage) {
            (Request::Open { index_min, buckets, bytes_max }, stage) => {
                *stage = SourceStage::Closed;
                let taken = host.take_snapshot().filter(|(it, _)| it.meta().index >= index_min);
                let (snapshot, guard) = taken.ok_or_else(|| io::Error::other("it is behind"))?;
                let (meta, bytes) = (snapshot.meta(), snapshot.stats().memory());
                let buckets = (buckets as usize).clamp(1, BUCKETS_MAX);
                let sums = bucket_sums(&mut snapshot.records(), buckets);
                let (differs, digests, is_shared) = Default::default();
                let comparison =
                    Comparison { snapshot, guard, bytes_max, sums, differs, digests, is_shared };
                *stage = SourceStage::Comparing(Box::new(comparison));
                Ok(Response::Opened { index: meta.index, term: meta.term, bytes })
            }
            (Request::Sums(sums), SourceStage::Comparing(it)) => Ok(it.compare_sums(&sums)),
            (Request::Digests(all), SourceStage::Comparing(it)) => Ok(it.compare_digests(&all)),
            (Request::Read, _) => self.read(host, piece_bytes),
            _ => Err(has_ended()),
        }
    }

    fn read(&mut self, host: &dyn Host<D>, piece_bytes: usize) -> io::Result<Response> {
        let (file, mut reader) = match mem::replace(&mut self.stage, SourceStage::Closed) {
            SourceStage::Comparing(comparison) if comparison.has_all_sums() => {
                let mut file = host.snapshots().begin_for_backup()?;
                let space = host.status().disk_headroom.unwrap_or(u64::MAX).max(FILE_BYTES_MIN);
                let mut out =
                    Stoppable { out: &mut file, is_interrupted: &|| host.is_interrupted() };
                comparison.write_difference(&mut out, space)?;
                let reader = file.read()?;
                (file, reader)
            }
            SourceStage::Sending(file, reader) => (file, reader),
            SourceStage::Comparing(_) | SourceStage::Closed => return Err(has_ended()),
        };
        let (mut data, input): (_, &mut dyn Read) = (Vec::with_capacity(piece_bytes), &mut reader);
        let is_last = input.take(piece_bytes as u64).read_to_end(&mut data)? < piece_bytes;
        if !is_last {
            self.stage = SourceStage::Sending(file, reader);
        }
        Ok(Response::Piece { data: data.into(), is_last })
    }
}

fn has_ended() -> io::Error {
    io::Error::other("it has given up the comparison")
}

impl Comparison {
    fn has_all_sums(&self) -> bool {
        self.differs.len() == self.sums.len()
    }

    fn compare_sums(&mut self, theirs: &[u64]) -> Response {
        let first = self.differs.len();
        self.differs.extend(self.sums[first..].iter().zip(theirs).map(|(own, other)| own != other));
        if self.has_all_sums() {
            let differs = &self.differs;
            self.snapshot.retain_records(&mut |record| differs[bucket_of(record, differs.len())]);
            self.digests = self.snapshot.records().map(Record::digest).collect();
            self.digests.sort_unstable();
            self.is_shared = vec![false; self.digests.len()];
        }
        Response::Differences(pack(&self.differs[first..]))
    }

    fn compare_digests(&mut self, theirs: &[u64]) -> Response {
        let mut is_stale = vec![true; theirs.len()];
        for (digest, is_stale) in theirs.iter().zip(&mut is_stale) {
            if let Ok(at) = self.digests.binary_search(digest) {
                (self.is_shared[at], *is_stale) = (true, false);
            }
        }
        Response::Differences(pack(&is_stale))
    }

    /// Writes the image without the peer's records. It has the counts and the digest of all.
    fn write_difference(mut self, out: &mut dyn Write, space: u64) -> io::Result<()> {
        let mut bytes = 0;
        self.snapshot.retain_records(&mut |record| {
            let found = self.digests.binary_search(&record.digest());
            let is_missing = !found.is_ok_and(|at| self.is_shared[at]);
            let len = (record.key().len() + record.value_weight()) as u64;
            bytes += if is_missing { Record::OVERHEAD_BYTES + len } else { 0 };
            is_missing
        });
        if bytes > self.bytes_max {
            return Err(io::Error::other(format!("too much differs ({bytes} bytes)")));
        }
        if bytes > space {
            return Err(io::Error::other(format!("its disk has no space for {bytes} bytes")));
        }
        let written = cold::catch(|| self.snapshot.write(out));
        drop(self.guard);
        written.map_err(io::Error::other)?.map(drop)
    }
}

/// A writer that fails once the node has more urgent work, or stops.
struct Stoppable<'a> {
    out: &'a mut dyn Write,
    is_interrupted: &'a dyn Fn() -> bool,
}

impl Write for Stoppable<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if (self.is_interrupted)() {
            return Err(io::Error::other("it was interrupted"));
        }
        self.out.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
