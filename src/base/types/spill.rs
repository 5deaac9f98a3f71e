//! A way to the disk for values that arrive faster than snapshots could take them.

use std::io::{self, ErrorKind};

use super::{COLD_LEN_MIN, Record};
use crate::values::cold::{self, BlockRef};

/// Writes values into files from which they can be read at once. They survive a crash only after a
/// snapshot has named or copied them.
pub trait Spill: Send + Sync {
    /// Writes one block.
    fn put_block(&self, content: &[u8]) -> io::Result<BlockRef>;

    /// Writes the string of a resident record as one block, or the encoding of its object.
    fn put_value(&self, record: &Record) -> io::Result<BlockRef> {
        let mut encoded = Vec::new();
        record.encode_value(&mut encoded);
        self.put_block(&encoded[size_of::<u32>()..][..record.encoded_value_len().unwrap_or(0)])
    }

    /// A shorter value stays in memory.
    fn value_len_min(&self) -> usize {
        COLD_LEN_MIN
    }

    /// A shorter collection goes cold as a whole.
    fn paged_len_min(&self) -> usize {
        32 << 10
    }

    /// The same record as a stub, or with cold pages.
    fn spill(&self, record: &Record) -> io::Result<Record> {
        if record.is_stub() || record.value_weight() < self.value_len_min().max(1) {
            return Ok(record.clone());
        }
        if let Some(block) = record.block() {
            return Ok(record.to_stub(block.clone()));
        }
        let len = record.encoded_value_len().unwrap_or(0);
        if record.is_large_object()
            && (len >= self.paged_len_min() || record.is_partly_cold())
            && let Some(mut held) = record.collection().map(|held| held.to_owned())
        {
            let spilled = cold::catch(|| held.spill(&mut |page| self.put_block(page)));
            spilled.map_err(|failure| io::Error::new(ErrorKind::InvalidData, failure))??;
            let (version, expiry) = (record.version(), record.deadline());
            return Ok(Record::of_collection(version, record.key(), held, expiry));
        }
        let fits_block = u32::try_from(len).is_ok();
        Ok(if fits_block { record.to_stub(self.put_value(record)?) } else { record.clone() })
    }
}
