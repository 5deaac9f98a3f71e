//! The rule for a setting of the whole cluster that each node also has in its own file: an edit
//! takes effect, and an unchanged file never undoes a later change.
//!
//! The cluster remembers the values that its nodes have declared, and loads only one that is news.

use std::collections::BTreeMap;

use crate::codec::byte_form;

/// The most declarations that a cluster keeps for one setting.
const RECORDS_MAX: usize = 4096;

/// A node has declared the value with this digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Declaration {
    /// The incarnation of its data directory. Ids may repeat among groups.
    pub node: u64,
    pub digest: u64,
    pub was_loaded: bool,
}

/// The declarations for one setting, the latest last.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Declarations(Vec<Declaration>);

byte_form!(struct Declaration { node, digest, was_loaded });
byte_form!(Declarations(Vec<Declaration>));

impl Declarations {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The digest of the latest value that this node has declared.
    pub fn latest_of(&self, node: u64) -> Option<u64> {
        self.0.iter().rfind(|it| it.node == node).map(|it| it.digest)
    }

    /// The digests of the values that were loaded, and of each node's latest one.
    pub fn digests(&self) -> impl Iterator<Item = u64> {
        self.0.iter().map(|it| it.digest)
    }

    /// True if this value is an edit that has not taken effect yet.
    pub fn is_news(&self, node: u64, digest: u64) -> bool {
        // If the value was loaded since this node's last one, the node only follows the others. An
        // earlier load does not count: then the operator has gone back to that value.
        let mut since = self.0.iter().rev().take_while(|it| it.node != node);
        let follows = since.any(|it| it.was_loaded && it.digest == digest);
        !follows && self.latest_of(node) != Some(digest)
    }

    pub fn remember(&mut self, record: Declaration) {
        let all = &mut self.0;
        all.retain(|it| it.node != record.node || it.was_loaded && *it != record);
        all.push(record);
        if all.len() > RECORDS_MAX {
            // Without its latest record, a node's unchanged file could pass for news.
            let latest: BTreeMap<u64, usize> = all.iter().map(|it| it.node).zip(0..).collect();
            let superseded = (0..all.len()).find(|at| latest[&all[*at].node] != *at);
            all.remove(superseded.unwrap_or(0));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_loads_do_not_displace_the_record_of_a_quiet_node() {
        let mut all = Declarations::default();
        all.remember(Declaration { node: 1, digest: u64::MAX, was_loaded: true });
        for digest in 0..RECORDS_MAX as u64 + 3 {
            all.remember(Declaration { node: 2, digest, was_loaded: true });
        }
        assert_eq!(all.0.len(), RECORDS_MAX);
        assert!(!all.is_news(1, u64::MAX));
    }
}
