//! The texts of scripts, by their SHA-1. They are a part of the state, so a client may load a
//! script at one node and call it at any other one, also after a restart.
//!
//! `SCRIPT LOAD` keeps a text until `SCRIPT FLUSH`. Of the texts of `EVAL` only the latest stay, as
//! in Redis 7.4: some programs make a new text for each call.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::BufMut;
use nodesync_base::codec::{Malformed, Reader, put_bytes};
use nodesync_base::types::{Record, Value, Version};
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::script_bound::ScriptAuthors;
use crate::records::map::Map;

/// The most texts of `EVAL`, …
const RECENT_MAX: usize = 500;

/// … and their most bytes, unless there is only one.
const RECENT_BYTES_MAX: usize = 64 << 20;

/// The versions of the records say whether their texts are kept.
const KEPT: Version = Version(1);
const RECENT: Version = Version(0);

/// The scripts as of the last applied entry. A snapshot shares them until the next change.
#[derive(Default)]
pub struct SharedScripts {
    current: RwLock<Arc<Scripts>>,
    pub(crate) authors: ScriptAuthors,
}

impl SharedScripts {
    #[inline]
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, Arc<Scripts>> {
        self.current.read()
    }

    #[inline]
    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, Arc<Scripts>> {
        self.current.write()
    }

    /// Forgets all texts.
    pub(crate) fn flush(&self) {
        *self.write() = Arc::default();
        self.authors.clear();
    }

    /// The user that has added the most text through this node under `maxmemory-scripts`, with the
    /// bytes of that text.
    pub fn top_user(&self) -> Option<(String, usize)> {
        self.authors.largest()
    }

    /// The number of known scripts.
    pub fn count(&self) -> usize {
        self.read().count()
    }

    /// The text of the script with this SHA-1.
    pub fn get(&self, sha: &[u8]) -> Option<Value> {
        self.read().get(sha)
    }

    /// The text of each script, and true if SCRIPT LOAD has brought it.
    pub fn texts(&self) -> Vec<(Value, bool)> {
        self.read().texts()
    }
}

/// The known scripts.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scripts {
    /// Each text as the value of its SHA-1.
    texts: Map,
    /// Those that are not kept, the oldest first.
    recent: VecDeque<Record>,
    bytes: usize,
    recent_bytes: usize,
    /// The wrapping sum of the digests of all names.
    digest: u64,
}

impl Scripts {
    /// The text with this SHA-1.
    pub fn get(&self, sha: &[u8]) -> Option<Value> {
        self.texts.get(sha)?.share_value()
    }

    /// The number of texts.
    pub fn count(&self) -> usize {
        self.texts.len()
    }

    /// About the memory of all texts.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// A digest of the names; 0 if there are none.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// Adds a text. A known one keeps its age, and stays kept if it is.
    pub fn load(&mut self, sha: &[u8], text: &[u8], is_kept: bool) {
        match self.texts.get(sha).map(Record::version) {
            Some(RECENT) if is_kept => {
                let place = self.recent.iter().position(|record| record.key() == sha);
                self.forget(place.expect("each text is kept or recent"));
            }
            Some(_) => return,
            None => {}
        }
        let record = Record::new(if is_kept { KEPT } else { RECENT }, sha, Some(text));
        self.bytes += record.encoded_len();
        self.digest = self.digest.wrapping_add(digest(&record));
        if !is_kept {
            self.recent_bytes += record.encoded_len();
            self.recent.push_back(record.clone());
        }
        self.texts.put(record);
        while self.recent.len() > RECENT_MAX
            || self.recent_bytes > RECENT_BYTES_MAX && self.recent.len() > 1
        {
            self.forget(0);
        }
    }

    /// Adds all texts of `other`.
    pub fn load_all(&mut self, other: &Scripts) {
        for text in other.in_order() {
            self.load(text.key(), text.value().unwrap_or_default(), text.version() == KEPT);
        }
    }

    /// Each text, and true if it is kept. Loading them in this order keeps their ages.
    pub fn texts(&self) -> Vec<(Value, bool)> {
        self.in_order().filter_map(|it| Some((it.share_value()?, it.version() == KEPT))).collect()
    }

    /// Forgets the recent text at this place.
    fn forget(&mut self, place: usize) {
        let Some(record) = self.recent.remove(place) else { return };
        self.texts.remove(record.key());
        self.bytes -= record.encoded_len();
        self.recent_bytes -= record.encoded_len();
        self.digest = self.digest.wrapping_sub(digest(&record));
    }

    /// The kept texts by SHA-1, then the others by age. Equal states have the same order.
    fn in_order(&self) -> impl Iterator<Item = &Record> {
        let mut kept: Vec<&Record> = self.texts.iter().filter(|it| it.version() == KEPT).collect();
        kept.sort_unstable_by_key(|record| record.key());
        kept.into_iter().chain(&self.recent)
    }

    /// The byte form of each script: 1 if it is kept u8, then SHA-1 and text behind their lengths
    /// u32.
    pub fn encoded(&self) -> impl Iterator<Item = Vec<u8>> {
        self.in_order().map(|record| {
            let mut out = Vec::new();
            out.put_u8(u8::from(record.version() == KEPT));
            put_bytes(&mut out, record.key());
            put_bytes(&mut out, record.value().unwrap_or_default());
            out
        })
    }

    /// Adds a script from its byte form.
    pub fn decode(&mut self, reader: &mut Reader<'_>) -> Result<(), Malformed> {
        let is_kept = reader.bool("kind of a script")?;
        let sha = reader.bytes("name of a script")?;
        let text = reader.bytes("script")?;
        if self.texts.contains(sha) {
            return Err(Malformed("a script comes twice"));
        }
        self.load(sha, text, is_kept);
        Ok(())
    }
}

fn digest(record: &Record) -> u64 {
    xxh3_64_with_seed(record.key(), record.version().0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(number: usize) -> Vec<u8> {
        number.to_string().into_bytes()
    }

    #[test]
    fn the_oldest_texts_of_eval_give_way_and_loaded_ones_stay() {
        let mut scripts = Scripts::default();
        scripts.load(b"loaded", b"a", true);
        scripts.load(b"loaded", b"a", false);
        scripts.load(b"later loaded", b"b", false);
        scripts.load(b"later loaded", b"b", true);
        (0..RECENT_MAX + 2).for_each(|number| scripts.load(&name(number), b"c", false));
        let known = [&b"loaded"[..], b"later loaded", b"1", b"2", b"501"];
        assert_eq!(known.map(|sha| scripts.get(sha).is_some()), [true, true, false, true, true]);

        let mut read = Scripts::default();
        for bytes in scripts.encoded() {
            read.decode(&mut Reader::new(&bytes)).unwrap();
        }
        assert!(read.encoded().eq(scripts.encoded()));
        assert_eq!((read.digest(), read.bytes()), (scripts.digest(), scripts.bytes()));
        read.load(b"one more", b"d", false);
        assert!(read.get(b"2").is_none() && read.get(b"3").is_some(), "their ages have stayed");
    }

    #[test]
    fn long_texts_of_eval_give_way_sooner() {
        let mut scripts = Scripts::default();
        let text = vec![b' '; RECENT_BYTES_MAX / 2];
        (0..3).for_each(|number| scripts.load(&name(number), &text, false));
        assert_eq!([1, 2].map(|number| scripts.get(&name(number)).is_some()), [false, true]);
    }
}
