//! Reads a file that [`copy_entries`](crate::archive::flushed::copy_entries) has written.

use std::io::{self, ErrorKind, Read, Seek, SeekFrom};

use nodesync_base::codec::Reader;
use nodesync_base::types::{Entry, Index};

use crate::archive::flushed::NO_LOG;
use crate::archive::format;

/// A file of entries. Reads that continue each other need no search.
pub struct EntryFile<R> {
    input: R,
    /// The last index before `offset`.
    passed: Index,
    offset: u64,
}

impl<R: Read + Seek> EntryFile<R> {
    /// The entries in `input`.
    pub fn new(input: R) -> EntryFile<R> {
        EntryFile { input, passed: 0, offset: 0 }
    }

    /// The batch with the entry `first`. A cut or damaged file gives `InvalidData`.
    pub fn read(&mut self, first: Index) -> io::Result<Vec<Entry>> {
        if first <= self.passed {
            (self.passed, self.offset) = (0, 0);
        }
        let mut sealed = vec![0; self.seek_batch(first)?];
        self.input.read_exact(&mut sealed)?;
        let content = format::unseal(NO_LOG, &sealed.into()).map_err(damage)?;
        let (mut reader, mut entries) = (Reader::new(&content), Vec::new());
        while !reader.is_empty() {
            entries.push(Entry::decode(&mut reader, &content).map_err(|it| damage(it.0))?);
        }
        // No checksum covers the head of a batch.
        if !entries.iter().any(|entry| entry.index == first) {
            return Err(damage("damaged: a batch has other entries than it announces"));
        }
        Ok(entries)
    }

    /// Goes to the content of that batch, and returns its length.
    fn seek_batch(&mut self, first: Index) -> io::Result<usize> {
        let (end, mut head) = (self.input.seek(SeekFrom::End(0))?, [[0; 8]; 2]);
        let head_len = size_of::<[u64; 2]>() as u64;
        while let Some(rest) = end.checked_sub(self.offset + head_len) {
            self.input.seek(SeekFrom::Start(self.offset))?;
            self.input.read_exact(head.as_flattened_mut())?;
            let [last, len] = head.map(u64::from_le_bytes);
            if len > rest {
                break;
            }
            (self.passed, self.offset) = (last, self.offset + head_len + len);
            if last >= first {
                return Ok(len as usize);
            }
        }
        Err(damage("cut or damaged: it ends before its last entry"))
    }
}

fn damage(reason: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason)
}
