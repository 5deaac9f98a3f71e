//! CHANGES streams the changes of keys in the order of the Raft log. A client resumes that feed
//! from a position, which it gets and sends back as text. This file parses and prints such
//! positions, for one Raft group and for a whole cluster.

use std::collections::BTreeMap;
use std::fmt;

use nodesync_base::codec::{ByteForm, Malformed, Reader};
use nodesync_base::types::{GroupId, Index};
use nodesync_commands::table::parse_u64;

/// A client's position in the change feed of one Raft group.
///
/// The client has all changes up to a log index, and perhaps some of the changes after it. The text
/// form is `412`, or `412-3-500` (index, `changes`, `at`) within an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FeedPosition {
    /// The log index up to which the client has all changes.
    pub index: Index,
    /// The number of changes after `index` that the client has too.
    pub changes: usize,
    /// A long change may be sent in parts, as commands that replay it. `at` is the offset in the
    /// next change at which those commands continue.
    pub at: u64,
}

impl FeedPosition {
    /// The position after all changes up to `index`.
    pub fn behind(index: Index) -> FeedPosition {
        FeedPosition { index, ..FeedPosition::default() }
    }

    /// Reads the text form.
    pub(crate) fn parse(text: &[u8]) -> Option<FeedPosition> {
        let parts: Option<Vec<u64>> = text.split(|byte| *byte == b'-').map(parse_u64).collect();
        match parts?[..] {
            [index] => Some(FeedPosition::behind(index)),
            [index, changes, at] => {
                Some(FeedPosition { index, changes: changes.try_into().ok()?, at })
            }
            _ => None,
        }
    }
}

impl fmt::Display for FeedPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            FeedPosition { index, changes: 0, at: 0 } => write!(f, "{index}"),
            FeedPosition { index, changes, at } => write!(f, "{index}-{changes}-{at}"),
        }
    }
}

impl ByteForm for FeedPosition {
    fn put(&self, out: &mut Vec<u8>) {
        (self.index, (self.changes as u64, self.at)).put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<FeedPosition, Malformed> {
        let (index, (changes, at)): (Index, (u64, u64)) = ByteForm::take(reader)?;
        Ok(FeedPosition {
            index,
            changes: changes.try_into().map_err(|_| Malformed("position"))?,
            at,
        })
    }
}

/// The position of a client in the feed of each group. As text it is `1:412,2:97`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterPosition(pub BTreeMap<GroupId, FeedPosition>);

impl ClusterPosition {
    /// Reads the text form, which names each group at most once.
    pub fn parse(text: &[u8]) -> Option<ClusterPosition> {
        let mut positions = BTreeMap::new();
        for part in text.split(|byte| *byte == b',') {
            let colon = part.iter().position(|byte| *byte == b':')?;
            let group = GroupId(parse_u64(&part[..colon])?.try_into().ok()?);
            let position = FeedPosition::parse(&part[colon + 1..])?;
            if positions.insert(group, position).is_some() {
                return None;
            }
        }
        Some(ClusterPosition(positions))
    }
}

impl fmt::Display for ClusterPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts: Vec<String> = self.0.iter().map(|(group, at)| format!("{group}:{at}")).collect();
        f.write_str(&parts.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_reads_back() {
        for (text, position) in [
            ("412", FeedPosition::behind(412)),
            ("412-3-500", FeedPosition { index: 412, changes: 3, at: 500 }),
            ("412-0-1", FeedPosition { index: 412, changes: 0, at: 1 }),
        ] {
            assert_eq!(FeedPosition::parse(text.as_bytes()), Some(position));
            assert_eq!(position.to_string(), text);
        }
        for text in ["", "x", "-1", "412-", "412-3", "1-2-3-4", "1--2"] {
            assert_eq!(FeedPosition::parse(text.as_bytes()), None, "{text}");
        }
    }
}
