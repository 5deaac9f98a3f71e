//! Changes of a string that depend on its value.
//!
//! All of a short string is copied into a new record. A string that is long afterwards is in
//! chunks, and a change copies only those that it touches.

use std::borrow::Cow;
use std::iter;
use std::ops::Range;

use nodesync_base::types::{CHUNKED_LEN_MIN, Chunks, Content};

use crate::prelude::*;

/// A new value, as its difference from the old one. The old value is cut to `len` bytes, or
/// extended by zeros, and `bytes` are written at `at`.
#[derive(Debug, PartialEq, Eq)]
pub struct Patch<'v> {
    pub len: usize,
    pub at: usize,
    pub bytes: Cow<'v, [u8]>,
}

/// A value after a change.
pub enum NewValue<'v> {
    /// The old value with a patch.
    Patched(Patch<'v>),
    /// A long value, which shares its unchanged chunks with the old one.
    Chunked(Chunks),
}

impl<'a> NewValue<'a> {
    /// A value that keeps nothing of the old one.
    pub fn whole(value: Cow<'a, [u8]>) -> NewValue<'a> {
        NewValue::Patched(Patch { len: value.len(), at: 0, bytes: value })
    }
}

impl Patch<'_> {
    /// Writes the new value into `to`, which has `len` zeros.
    fn write(&self, old: Content<'_>, to: &mut [u8]) {
        let kept = old.len().min(self.len);
        let end = self.at + self.bytes.len();
        // Bytes that are written over are not copied: APPEND copies each byte once.
        old.read(0, &mut to[..kept.min(self.at)]);
        if end < kept {
            old.read(end, &mut to[end..kept]);
        }
        to[self.at..end].copy_from_slice(&self.bytes);
    }
}

/// Changes the string at a key, which keeps its expiry. `change` gets the value if the key exists.
/// It returns the new value, or `None` to leave it, and the outcome.
pub fn edit_string<'v>(
    keys: &mut impl Keyspace,
    event: Event,
    key: &[u8],
    change: impl FnOnce(Option<Content<'_>>) -> Result<(Option<NewValue<'v>>, Outcome), Failure>,
) -> Ran {
    edit_ranges(keys, event, key, None::<iter::Empty<_>>, change)
}

/// [`edit_string`] for a change that may name the ranges that it writes, because its new value
/// does not show them.
pub fn edit_ranges<'v>(
    keys: &mut impl Keyspace,
    event: Event,
    key: &[u8],
    written: Option<impl Iterator<Item = Range<usize>>>,
    change: impl FnOnce(Option<Content<'_>>) -> Result<(Option<NewValue<'v>>, Outcome), Failure>,
) -> Ran {
    let held = keys.find_string(key)?.map(|held| keys.before_change(held));
    let (new, outcome) = change(held.as_ref().and_then(Record::content))?;
    if let Some(new) = new {
        let patched = match &new {
            NewValue::Patched(patch) => patch.at..patch.at + patch.bytes.len(),
            NewValue::Chunked(value) => 0..value.len(),
        };
        let record = record_of(keys.version(), key, held.as_ref(), new);
        let delta = match (keys.wants_delta().then(|| record.content()).flatten(), written) {
            (None, _) => None,
            (Some(value), Some(written)) => Delta::patch(key, value, written),
            (Some(value), None) => Delta::patch(key, value, iter::once(patched)),
        };
        keys.with_delta(delta, |keys| _ = keys.put(event, record));
    }
    Ok(outcome)
}

fn record_of(
    version: nodesync_base::types::Version,
    key: &[u8],
    held: Option<&Record>,
    new: NewValue<'_>,
) -> Record {
    let old = held.and_then(Record::content).unwrap_or_default();
    let expiry = held.and_then(Record::deadline);
    match new {
        NewValue::Patched(patch) if patch.len < CHUNKED_LEN_MIN => {
            Record::filled(version, key, patch.len, expiry, |to| patch.write(old, to))
        }
        // Only numbers cut a value, and they are short.
        NewValue::Patched(patch) => {
            let mut value = old.to_chunks();
            value.grow(patch.len);
            value.write(patch.at, &patch.bytes);
            Record::chunked(version, key, value, expiry)
        }
        NewValue::Chunked(value) => Record::chunked(version, key, value, expiry),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_cuts_extends_and_overwrites() {
        let patched = |old: &[u8], len, at, bytes: &[u8]| {
            let mut to = vec![0; len];
            Patch { len, at, bytes: Cow::Borrowed(bytes) }.write(Content::Whole(old), &mut to);
            to
        };
        assert_eq!(patched(b"abc", 5, 3, b"de"), b"abcde");
        assert_eq!(patched(b"abcde", 5, 1, b"XY"), b"aXYde");
        assert_eq!(patched(b"abc", 6, 5, b"f"), b"abc\0\0f");
        assert_eq!(patched(b"abc", 4, 2, b"XY"), b"abXY");
        assert_eq!(patched(b"12345", 2, 0, b"67"), b"67");
        assert_eq!(patched(b"abc", 3, 0, b""), b"abc");
        assert_eq!(patched(b"", 2, 0, b"ab"), b"ab");
    }
}
