//! The texts of scripts and functions count against `maxmemory`, but no policy evicts them. So a
//! client that keeps loading scripts would drive out every key. `maxmemory-scripts` bounds them.
//!
//! The node that would log a new text decides, so the log needs no rule. A client library loads its
//! scripts at their first use, and must not fail because another user has filled the bound. So the
//! last part of the bound is kept for the users that have added little.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

/// The bound divided by this is kept for the users that have added little, …
const RESERVE_DIVISOR: usize = 8;

/// … which is at most the bound divided by this, at this node.
const ALLOWANCE_DIVISOR: usize = 32;

/// About the memory of a text beside its bytes: its SHA-1, and the head of its record.
const TEXT_BYTES: usize = 64;

/// A text that a client wants to add.
#[derive(Clone, Copy, Debug)]
pub struct NewText<'a> {
    /// The client's user.
    pub user: &'a str,
    /// The SHA-1 of the text.
    pub sha: &'a [u8],
    /// The bytes that the text adds.
    pub len: usize,
    /// `maxmemory-scripts`; 0 for no limit.
    pub bytes_max: usize,
}

/// The texts that each user has added through this node while a bound was set, since the latest
/// SCRIPT FLUSH. They are no part of the replicated state.
#[derive(Default)]
pub(crate) struct ScriptAuthors(Mutex<BTreeMap<String, Authored>>);

#[derive(Default)]
struct Authored {
    bytes: usize,
    /// The digests of the texts within the allowance. A script may run, and so ask, several times.
    texts: BTreeSet<u64>,
}

impl ScriptAuthors {
    pub fn clear(&self) {
        self.0.lock().clear();
    }

    /// The user that has added the most bytes, with their number.
    pub fn largest(&self) -> Option<(String, usize)> {
        let authors = self.0.lock();
        let (user, author) = authors.iter().max_by_key(|(_, author)| author.bytes)?;
        (author.bytes > 0).then(|| (user.clone(), author.bytes))
    }

    /// True if a text fits beside `used` bytes. Then it counts for its user.
    pub fn admit(&self, text: NewText<'_>, used: usize) -> bool {
        let NewText { user, sha, len, bytes_max } = text;
        let bytes = len + TEXT_BYTES;
        let mut authors = self.0.lock();
        let author = authors.entry(user.to_owned()).or_default();
        let is_new = !author.texts.contains(&xxh3_64(sha));
        let authored = author.bytes + if is_new { bytes } else { 0 };
        let has_added_little = authored <= bytes_max / ALLOWANCE_DIVISOR;
        let reserve = if has_added_little { 0 } else { bytes_max / RESERVE_DIVISOR };
        if used + bytes + reserve > bytes_max {
            return false;
        }
        author.bytes = authored;
        author.texts.extend(has_added_little.then(|| xxh3_64(sha)));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_the_bound_is_for_users_that_have_added_little() {
        let (authors, mut used) = (ScriptAuthors::default(), 0);
        let mut add = |user, number: usize| {
            let sha = &number.to_le_bytes();
            let text = NewText { user, sha, len: 1_000 - TEXT_BYTES, bytes_max: 64_000 };
            let is_admitted = authors.admit(text, used);
            used += if is_admitted { 1_000 } else { 0 };
            is_admitted
        };
        assert_eq!((0..99).filter(|number| add("hog", *number)).count(), 56);
        let added = [100, 100, 101, 102].map(|number| add("app", number));
        assert_eq!(added, [true, true, true, false], "a repeated text counts once");
        assert_eq!(authors.largest(), Some(("hog".into(), 56_000)));
    }
}
