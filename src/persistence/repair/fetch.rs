//! The end of a catch-up by digests that lacks the state. It learns which of its records the peer
//! has too, and receives the others.

use std::io::{self, Write};
use std::mem;

use nodesync_base::types::{Index, NodeId, Record, SnapshotMeta};
use nodesync_raft::wal::Disk;

use super::host::FetchedState;
use super::message::{BUCKETS_MAX, Request, Response, bucket_of, bucket_sums, is_set};
use crate::SnapshotWriter;

/// The average number of records in a bucket. If 1 % differ, sums and digests take about 1.6 bytes
/// for each key, which is near the minimum.
const BUCKET_RECORDS: usize = 8;

/// A catch-up from one peer.
pub struct Fetch<D: Disk> {
    pub peer: NodeId,
    /// The size of the peer's data, once it is known.
    pub peer_bytes: u64,
    /// The length of the received image.
    pub received_bytes: u64,
    meta: SnapshotMeta,
    /// This node's records in the order of slots and keys. `None` for those that the peer lacks.
    records: Vec<Option<Record>>,
    sums: Vec<u64>,
    /// For each bucket that is compared, true if it differs.
    differs: Vec<bool>,
    /// The records before this one are compared, or in `asked`.
    next_record: usize,
    /// The positions of the records in the latest request.
    asked: Vec<usize>,
    /// The most sums or digests of one request.
    numbers_max: usize,
    image: SnapshotWriter<D>,
}

impl<D: Disk> Fetch<D> {
    /// Sums up `records`. They need not be a consistent state: only those stay that the peer has.
    pub fn new(
        peer: NodeId,
        records: Vec<Record>,
        image: SnapshotWriter<D>,
        piece_bytes: usize,
    ) -> Fetch<D> {
        let buckets = (records.len() / BUCKET_RECORDS).clamp(1, BUCKETS_MAX);
        Fetch {
            peer,
            peer_bytes: 0,
            received_bytes: 0,
            meta: SnapshotMeta::default(),
            sums: bucket_sums(&mut records.iter(), buckets),
            records: records.into_iter().map(Some).collect(),
            differs: Vec::new(),
            next_record: 0,
            asked: Vec::new(),
            numbers_max: piece_bytes.div_ceil(size_of::<u64>()),
            image,
        }
    }

    /// The first request.
    pub fn open(&self, index_min: Index, bytes_max: u64) -> Request {
        Request::Open { index_min, buckets: self.sums.len() as u32, bytes_max }
    }

    /// Takes a response, and returns the next request. `None` once the image is whole.
    pub fn take(&mut self, response: Response) -> io::Result<Option<Request>> {
        match response {
            Response::Opened { index, term, bytes } => {
                (self.meta, self.peer_bytes) = (SnapshotMeta { index, term }, bytes);
            }
            Response::Differences(bits) if self.asked.is_empty() => {
                let count = self.next_sums().len();
                self.differs.extend((0..count).map(|at| is_set(&bits, at)));
            }
            Response::Differences(bits) => {
                for (at, position) in mem::take(&mut self.asked).into_iter().enumerate() {
                    self.records[position].take_if(|_| is_set(&bits, at));
                }
            }
            Response::Piece { data, is_last } => {
                self.image.write_all(&data)?;
                self.received_bytes += data.len() as u64;
                return Ok((!is_last).then_some(Request::Read));
            }
            Response::Refused(reason) => return Err(io::Error::other(reason)),
            Response::Copies(_)
            | Response::Vote(_)
            | Response::Page { .. }
            | Response::SearchOn => {
                return Err(io::Error::other("its response does not fit"));
            }
        }
        Ok(Some(self.next_request()))
    }

    fn next_sums(&self) -> &[u64] {
        let rest = &self.sums[self.differs.len()..];
        &rest[..rest.len().min(self.numbers_max)]
    }

    fn next_request(&mut self) -> Request {
        if !self.next_sums().is_empty() {
            return Request::Sums(self.next_sums().to_vec());
        }
        let mut digests = Vec::new();
        while digests.len() < self.numbers_max
            && let Some(Some(record)) = self.records.get(self.next_record)
        {
            if self.differs[bucket_of(record, self.sums.len())] {
                digests.push(record.digest());
                self.asked.push(self.next_record);
            }
            self.next_record += 1;
        }
        if digests.is_empty() { Request::Read } else { Request::Digests(digests) }
    }

    /// The result, after the last piece.
    pub fn finish(self) -> FetchedState<D> {
        let kept = self.records.into_iter().flatten().collect();
        FetchedState { from: self.peer, meta: self.meta, image: self.image, kept }
    }
}
