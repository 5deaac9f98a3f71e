//! Cuts the stream of a copy into its records and patches.
//!
//! A long record waits in pieces until its end arrives. Decoding frees them one by one, so that the
//! value is never held twice. That must also free them for a snapshot that is being written: it
//! then takes the same bytes from the decoded record.

use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::codec::{Malformed, StreamReader};
use nodesync_base::types::Record;
use nodesync_base::values::CHUNK_LEN;
use parking_lot::Mutex;

use crate::allocator_purge::purge_allocator;

/// The bytes of the length before each record.
pub(super) const LENGTH_LEN: usize = size_of::<u64>();

/// Stands in the length of a patch.
pub(super) const PATCH: u64 = 1 << 63;

/// Decoding purges the allocator each time it has freed this many pieces, or up to 4 MB.
const PIECES_PER_PURGE: usize = 256;

/// One unit of the stream.
pub(super) enum CopyItem {
    Record(Record),
    Patch(Vec<u8>),
}

/// The beginning of the next item. A clone sees no later change of the original.
#[derive(Clone, Debug, Default)]
pub(super) struct CopyReader {
    /// The item's length, as far as it has arrived.
    head: Vec<u8>,
    /// Clones share it, and each owns its first `body_len` bytes.
    body: Arc<Mutex<SharedBody>>,
    body_len: usize,
}

#[derive(Debug, Default)]
struct SharedBody {
    pieces: Vec<Bytes>,
    /// The bytes of all pieces that were ever added.
    len: usize,
    /// Replaces the pieces.
    decoded: Option<Record>,
}

/// Takes up to `len_max` bytes from the front.
fn take_front<'a>(bytes: &mut &'a [u8], len_max: usize) -> &'a [u8] {
    let (front, rest) = bytes.split_at(len_max.min(bytes.len()));
    *bytes = rest;
    front
}

impl CopyReader {
    /// The number of bytes that wait for the end of their item.
    pub fn pending_len(&self) -> usize {
        self.head.len() + self.body_len
    }

    /// Takes bytes up to the end of the next item. `None` once all are taken.
    pub fn read(&mut self, bytes: &mut &[u8]) -> Result<Option<CopyItem>, Malformed> {
        let missing = LENGTH_LEN - self.head.len();
        self.head.extend_from_slice(take_front(bytes, missing));
        let Some(head) = self.head.first_chunk() else { return Ok(None) };
        let head = u64::from_le_bytes(*head);
        let len = u32::try_from(head & !PATCH).map_err(|_| Malformed("record"))? as usize;
        let latest = take_front(bytes, len - self.body_len);
        if self.body_len + latest.len() < len {
            self.push(latest);
            return Ok(None);
        }
        let item = if head & PATCH != 0 {
            let mut patch = Vec::with_capacity(len);
            self.encode_body(&mut |piece| patch.extend_from_slice(piece));
            patch.extend_from_slice(latest);
            Ok(CopyItem::Patch(patch))
        } else if self.body_len == 0 {
            StreamReader::new(latest).within(len, "record", Record::read).map(CopyItem::Record)
        } else {
            self.push(latest);
            self.decode_body().map(CopyItem::Record)
        };
        self.head.clear();
        if mem::take(&mut self.body_len) > 0 {
            self.body = Arc::default();
        }
        item.map(Some)
    }

    fn push(&mut self, bytes: &[u8]) {
        // A clone has gone on by itself, or would retain an item of which it owns no byte.
        if self.body.lock().len != self.body_len || self.body_len == 0 {
            let mut own = SharedBody::default();
            self.encode_body(&mut |piece| own.push(piece));
            self.body = Arc::new(Mutex::new(own));
        }
        self.body.lock().push(bytes);
        self.body_len += bytes.len();
    }

    fn decode_body(&self) -> Result<Record, Malformed> {
        let mut body = self.body.lock();
        let mut pieces = mem::take(&mut body.pieces).into_iter().zip(1..);
        let next_piece = |buffer: &mut Vec<u8>| {
            let Some((piece, number)) = pieces.next() else { return Ok(false) };
            // The short pages of a filter or a document cannot reuse the memory of the pieces.
            if number % PIECES_PER_PURGE == 0 {
                purge_allocator();
            }
            buffer.extend_from_slice(&piece);
            Ok::<_, Malformed>(true)
        };
        let len = self.body_len;
        let record = StreamReader::over(next_piece, |it| it.within(len, "record", Record::read))??;
        body.decoded = Some(record.clone());
        Ok(record)
    }

    /// Calls `put` with the pending bytes.
    pub fn encode(&self, put: &mut dyn FnMut(&[u8])) {
        put(&self.head);
        self.encode_body(put);
    }

    fn encode_body(&self, put: &mut dyn FnMut(&[u8])) {
        let mut number = 0;
        let mut offset = 0;
        while offset < self.body_len {
            // `put` may wait for a disk, so it runs without the lock.
            let piece = self.body.lock().pieces.get(number).cloned();
            let Some(piece) = piece else { return self.encode_decoded(offset, put) };
            put(&piece);
            number += 1;
            offset += piece.len();
        }
    }

    /// Calls `put` with the body from `offset` on, after a clone has decoded it.
    fn encode_decoded(&self, offset: usize, put: &mut dyn FnMut(&[u8])) {
        let mut skipped = offset;
        let mut wanted = self.body_len - offset;
        let record = self.body.lock().decoded.clone();
        // The bytes were malformed. Other garbage of their length takes their place.
        let Some(record) = record else { return (0..wanted).for_each(|_| put(&[u8::MAX])) };
        let mut put_wanted = |mut piece: &[u8]| {
            skipped -= take_front(&mut piece, skipped).len();
            let piece = take_front(&mut piece, wanted);
            wanted -= piece.len();
            put(piece);
        };
        let mut head = Vec::new();
        record.encode_head(&mut head);
        put_wanted(&head);
        record.stream_value(&mut put_wanted);
    }
}

impl SharedBody {
    fn push(&mut self, bytes: &[u8]) {
        // Longer blocks take nearly twice their length in addresses, and the chunks of the value
        // could not reuse them.
        self.pieces.extend(bytes.chunks(CHUNK_LEN).map(Bytes::copy_from_slice));
        self.len += bytes.len();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use nodesync_base::types::Version;

    use super::*;

    fn stream_of(record: &Record) -> Vec<u8> {
        let mut stream = (record.encoded_len() as u64).to_le_bytes().to_vec();
        record.encode_head(&mut stream);
        record.stream_value(&mut |piece: &[u8]| stream.extend_from_slice(piece));
        stream
    }

    #[test]
    fn the_memory_of_decoded_pieces_returns_to_the_kernel_on_the_way() {
        thread_local!(static PURGES: Cell<usize> = const { Cell::new(0) });
        crate::set_allocator_purge(|| PURGES.set(PURGES.get() + 1));
        let stream = stream_of(&Record::new(Version(1), b"key", Some(&vec![1; 13 << 20])));
        let (mut reader, (mut first, mut rest)) = (CopyReader::default(), stream.split_at(100));
        assert!(reader.read(&mut first).unwrap().is_none());
        assert!(reader.read(&mut rest).unwrap().is_some());
        assert_eq!(PURGES.get(), 3);
    }

    #[test]
    fn a_snapshot_keeps_its_bytes_without_retaining_their_pieces() {
        let value: Vec<u8> = (0..100_000_u32).flat_map(u32::to_le_bytes).collect();
        let record = Record::new(Version(1), b"key", Some(&value));
        let stream = stream_of(&record);
        for cut in [0, 3, LENGTH_LEN, 11, 50_000, stream.len() - 1] {
            let (first, mut rest) = stream.split_at(cut);
            let mut reader = CopyReader::default();
            assert!(reader.read(&mut &first[..]).unwrap().is_none());
            let mut snapshot = reader.clone();
            let mut written = Vec::new();
            snapshot.encode(&mut |piece| {
                written.extend_from_slice(piece);
                // The record is complete when half of the snapshot is written.
                if written.len() >= cut / 2 {
                    reader.read(&mut rest).unwrap();
                }
            });
            assert!(written == first && snapshot.body.lock().pieces.is_empty(), "{cut}");
            // A store that has restored the snapshot gets the same entries.
            let item = snapshot.read(&mut &stream[cut..]).unwrap();
            assert!(matches!(item, Some(CopyItem::Record(it)) if it.content() == record.content()));
            assert_eq!((snapshot.pending_len(), reader.pending_len()), (0, 0));
        }
    }
}
