//! A search must return only documents that its user may read. This filter tests a key against the
//! user's ACL key patterns.

use bytes::Bytes;
use nodesync_base::types::{Grants, KeyAccess};

/// The keys that match one of some patterns.
pub(super) struct KeyFilter(Grants);

impl KeyFilter {
    pub fn new(patterns: &[Bytes]) -> KeyFilter {
        let mut grants = Grants::default();
        for pattern in patterns {
            grants.keys.get_or_add(pattern, || KeyAccess::FULL);
        }
        KeyFilter(grants)
    }

    pub fn allows(&self, key: &[u8]) -> bool {
        self.0.allow_key(key, KeyAccess::FULL)
    }
}
