//! Merges the key files of a snapshot: the newest entry of each key, by slots and keys.

use super::files::{FileSource, LoadError};
use super::key_file::{EntryKind, KeyFileReader};
use super::manifest::Manifest;

/// Reads all key files side by side.
pub(super) struct Merge {
    /// From the newest file to the oldest.
    readers: Vec<KeyFileReader>,
    /// The readers that have not ended, in descending order of slot, key and age.
    queue: Vec<usize>,
    /// The slot and the key of the latest entry. Further entries of that key are older.
    latest: Option<(u32, Vec<u8>)>,
}

impl Merge {
    pub fn new(manifest: &Manifest) -> Merge {
        let readers = manifest.key_files.iter().rev().map(KeyFileReader::new).collect();
        let mut merge = Merge { readers, queue: Vec::new(), latest: None };
        (0..merge.readers.len()).for_each(|reader| merge.enqueue(reader));
        merge
    }

    /// The reader that stands at the body of the next record; `None` after the last.
    pub fn next(
        &mut self,
        source: &dyn FileSource,
    ) -> Result<Option<&mut KeyFileReader>, LoadError> {
        while let Some(&first) = self.queue.last() {
            let (reader, latest) = (&self.readers[first], self.latest.as_ref());
            let is_seen =
                latest.is_some_and(|(slot, key)| *slot == reader.slot && *key == reader.key);
            if reader.has_begun() && !is_seen {
                let (slot, key) = self.latest.get_or_insert_default();
                *slot = reader.slot;
                key.clone_from(&reader.key);
                if reader.kind != EntryKind::Removed {
                    return Ok(self.current());
                }
            }
            self.queue.pop();
            if self.readers[first].advance(source)? {
                self.enqueue(first);
            }
        }
        Ok(None)
    }

    /// The reader that the latest call of [`Merge::next`] has returned.
    pub fn current(&mut self) -> Option<&mut KeyFileReader> {
        self.readers.get_mut(*self.queue.last()?)
    }

    fn enqueue(&mut self, reader: usize) {
        let rank = |at: usize| (self.readers[at].slot, &self.readers[at].key[..], at);
        let is_later = |other: &usize| rank(*other) > rank(reader);
        // Most entries follow one of the same file, in the complete copy of a slot.
        if self.queue.last().is_none_or(is_later) {
            self.queue.push(reader);
        } else {
            let place = self.queue.partition_point(is_later);
            self.queue.insert(place, reader);
        }
    }
}
