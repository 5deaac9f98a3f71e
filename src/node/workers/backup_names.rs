//! The names of scheduled backups, and which of them a node may delete. Several nodes, and even
//! copies of a cluster, may write to one directory, and none may delete the backups of another.
//!
//! A name is `<time>-<log id>-<node>.backup`, and the files that differ only in their times are a
//! *series*. A node that has moved, or whose directory is new, may belong to a copy of the cluster.
//! Its backups must not displace those of the original, so it begins a series with a random id
//! after the log id. The node *inherits* an earlier series only once that series has ended, and
//! then deletes its files like its own.

use std::time::Duration;

use nodesync_base::types::{Founding, GroupId, NodeId, UnixTime};
use nodesync_persistence::archive::objects::Object;

/// The parts from which one node's backup names are made.
pub struct BackupNames {
    /// The id of the Raft log, drawn when the cluster was founded. A copy of the cluster has it
    /// too.
    pub log: u64,
    /// The id of the node's series. A node's first series has the id of the log.
    pub series: u64,
    pub node: NodeId,
    /// The node's Raft group, if a node of an earlier group has the same id.
    pub group: Option<GroupId>,
    /// The current members of the node's group.
    pub members: Vec<NodeId>,
}

impl BackupNames {
    /// The name of a new backup. The time comes first, so that the names sort by it.
    pub fn at(&self, time: UnixTime) -> String {
        let log =
            if self.series == self.log { String::new() } else { format!("-{:016x}", self.log) };
        time.to_string().replace([' ', ':'], "-") + &log + &self.own_end()
    }

    /// The common suffix of this node's names. It omits the log id before a random series id,
    /// because release 0.4.0 did not write it.
    pub fn own_end(&self) -> String {
        format!("-{:016x}{}", self.series, self.node_part())
    }

    /// True for a name that an earlier release has given this node's id, in any cluster.
    pub fn lacks_ids(&self, name: &str) -> bool {
        series_of(name) == Some(&self.node_part())
    }

    fn node_part(&self) -> String {
        let group = self.group.map(|id| format!("-group{id}")).unwrap_or_default();
        format!("-{}{group}.backup", self.node)
    }

    /// The node that has written this backup of the same log, and the id of its series.
    pub fn writer_of(&self, name: &str) -> Option<(NodeId, u64)> {
        let fields = series_of(name)?.strip_prefix('-')?.strip_suffix(".backup")?.split('-');
        let fields: Vec<&str> = fields.filter(|field| !field.starts_with("group")).collect();
        let (log, series, node) = match fields[..] {
            [log, node] => (log, log, node),
            [log, series, node] => (log, series, node),
            _ => return None,
        };
        let writer = (NodeId(node.parse().ok()?), Founding::parse_id(series)?);
        (Founding::parse_id(log)? == self.log).then_some(writer)
    }

    /// True for a backup of a former member, or of this node before its present series.
    pub fn is_of_predecessor(&self, name: &str) -> bool {
        self.writer_of(name).is_some_and(|(node, series)| {
            // A node that is still in its first series has no earlier one: a series with a random
            // id belongs to a copy or a successor.
            let is_earlier = self.series != self.log || series == self.log;
            if node == self.node { is_earlier } else { !self.members.contains(&node) }
        })
    }
}

/// The part of a name after its time.
pub fn series_of(name: &str) -> Option<&str> {
    Some(name.split_once("-UTC")?.1)
}

/// True if `series` has missed two backups, and has none that is newer than the oldest of `own`.
/// Both lists are sorted by name. The interval of the series' writer is unknown, and counts as at
/// least `every`.
pub fn has_ended(series: &[Object], own: &[Object], every: Duration, now: UnixTime) -> bool {
    let Some((last, earlier)) = series.split_last() else { return true };
    let gap_ms =
        earlier.last().map_or(0, |previous| last.modified.0.saturating_sub(previous.modified.0));
    let is_silent = now.0 > last.modified.0 + 2 * gap_ms.max(every.as_millis() as u64);
    is_silent && own.first().is_none_or(|first| last.name < first.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(series: u64, node: u32) -> BackupNames {
        let members = vec![NodeId(1), NodeId(2)];
        BackupNames { log: 0xa, series, node: NodeId(node), group: None, members }
    }

    #[test]
    fn predecessors_are_former_members_and_earlier_series_of_the_same_node() {
        let (first, moved) = (names(0xa, 1), names(0xb, 1));
        for (writer, of_first, of_moved) in [
            (names(0xa, 2), false, false),
            (names(0xc, 2), false, false),
            (names(0xa, 3), true, true),
            (BackupNames { group: Some(GroupId(2)), ..names(0xc, 3) }, true, true),
            (names(0xc, 1), false, true),
            (BackupNames { log: 0xd, ..names(0xd, 3) }, false, false),
        ] {
            let name = writer.at(UnixTime(0));
            assert_eq!(first.is_of_predecessor(&name), of_first, "{name}");
            assert_eq!(moved.is_of_predecessor(&name), of_moved, "{name}");
        }
        assert!(moved.is_of_predecessor(&first.at(UnixTime(0))));
        assert!(!moved.at(UnixTime(0)).ends_with(&first.own_end()));
    }

    #[test]
    fn a_series_that_is_slower_than_the_own_one_has_not_ended() {
        let file = |hour: u64| {
            let modified = UnixTime(hour * 3_600_000);
            Object { name: names(0xa, 1).at(modified), len: 1, modified }
        };
        let (daily, hour) = ([file(0), file(24)], Duration::from_secs(3_600));
        assert!(!has_ended(&daily, &[file(40)], hour, file(47).modified));
        assert!(has_ended(&daily, &[file(40)], hour, file(73).modified));
        assert!(!has_ended(&daily, &[file(20)], hour, file(73).modified));
    }
}
