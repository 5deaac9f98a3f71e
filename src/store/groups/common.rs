//! What all groups have in common: users, libraries of functions, eviction policies and the
//! definitions of indexes. They change in the log of the metadata group, and the other groups take
//! a copy.
//!
//! Without libraries the byte form is that of the users, or no bytes if none was ever changed.
//! Otherwise [`MARK`] and the libraries come before that. If there are policies, [`POLICIES_MARK`]
//! and the policies come before these. If there are indexes, [`CATALOG_MARK`] and the catalog come
//! first, behind its length.

use std::sync::Arc;

use bytes::Bytes;

use crate::codec::{ByteForm, Malformed, Reader, put_bytes};
use crate::search::Catalog;
use crate::store::Store;
use crate::types::groups::{GossipReport, Layout};
use crate::types::libraries::Libraries;
use crate::types::{EvictionPolicies, Level, Users};

/// The byte form of users begins with a count that never gets this high.
const MARK: [u8; 8] = [u8::MAX; 8];

/// Another such count.
const POLICIES_MARK: [u8; 8] = [u8::MAX - 1; 8];

/// A third one.
const CATALOG_MARK: [u8; 8] = [u8::MAX - 2; 8];

/// The encoded catalog of an encoded copy, and its other bytes.
fn split_catalog(encoded: &[u8]) -> Result<(Option<&[u8]>, &[u8]), Malformed> {
    let Some(marked) = encoded.strip_prefix(&CATALOG_MARK) else { return Ok((None, encoded)) };
    let mut reader = Reader::new(marked);
    Ok((Some(reader.bytes("catalog")?), reader.rest()))
}

/// The policies of an encoded copy without a catalog, and its other bytes.
fn split_policies(encoded: &[u8]) -> Result<(Option<EvictionPolicies>, &[u8]), Malformed> {
    let Some(marked) = encoded.strip_prefix(&POLICIES_MARK) else { return Ok((None, encoded)) };
    let mut reader = Reader::new(marked);
    Ok((Some(EvictionPolicies::take(&mut reader)?), reader.rest()))
}

/// The users, the libraries, the eviction policies and the catalog of a store.
pub struct Common {
    users: Arc<Users>,
    libraries: Arc<Libraries>,
    policies: Option<EvictionPolicies>,
    catalog: Arc<Catalog>,
}

impl Common {
    /// The byte form.
    pub fn encode(&self) -> Bytes {
        let mut encoded = Vec::new();
        if !self.catalog.is_empty() {
            encoded.extend(CATALOG_MARK);
            put_bytes(&mut encoded, &self.catalog.to_bytes());
        }
        if let Some(policies) = &self.policies {
            encoded.extend(POLICIES_MARK);
            policies.put(&mut encoded);
        }
        if !self.libraries.is_empty() {
            encoded.extend(MARK);
            self.libraries.put(&mut encoded);
        }
        if !self.users.are_none() {
            self.users.encode(&mut encoded);
        }
        encoded.into()
    }
}

impl Store {
    /// What groups have in common as of the last applied entry, or a later one, for a group at this
    /// feature level. A released program would log policies and catalog, and fail to read them.
    pub fn common(&self, level: Level) -> Common {
        let policies = self.policies.get().filter(|_| level >= Level::BOUNDS);
        let catalog = if level >= Level::SEARCH { self.catalog() } else { Arc::default() };
        Common { users: self.users.get(), libraries: self.libraries(), policies, catalog }
    }

    /// The digest of [`Store::common`]. If there are only users, it is theirs.
    pub fn common_digest(&self, level: Level) -> u64 {
        let policies = if level >= Level::BOUNDS { self.policies.digest() } else { 0 };
        let catalog = if level >= Level::SEARCH { self.catalog().digest() } else { 0 };
        self.users.digest() ^ self.libraries().digest() ^ policies ^ catalog
    }

    /// True if a report has policies or indexes, and is as old as the copy that this layout has.
    /// That copy may have come without them, before this group reached their level.
    pub fn completes_common(layout: &Layout, report: &GossipReport) -> bool {
        let is_marked =
            |copy: &Bytes| [POLICIES_MARK, CATALOG_MARK].iter().any(|it| copy.starts_with(it));
        report.layout.keeps_metadata()
            && !layout.keeps_metadata()
            && report.metadata_version() == layout.metadata_version()
            && report.users.as_ref().is_some_and(is_marked)
    }

    /// The part of an encoded copy that a log at this feature level may hold.
    pub fn downgrade_common(encoded: Bytes, level: Level) -> Bytes {
        let encoded = match split_catalog(&encoded) {
            Ok((Some(_), rest)) if level < Level::SEARCH => encoded.slice_ref(rest),
            _ => encoded,
        };
        let encoded = match split_policies(&encoded) {
            Ok((Some(_), rest)) if level < Level::BOUNDS => encoded.slice_ref(rest),
            _ => encoded,
        };
        let knows_libraries = level >= Level::STREAMS;
        let Some(marked) = encoded.strip_prefix(&MARK).filter(|_| !knows_libraries) else {
            return encoded;
        };
        let mut reader = Reader::new(marked);
        match Libraries::take(&mut reader) {
            Ok(_) => encoded.slice_ref(reader.rest()),
            Err(_) => encoded.clone(),
        }
    }

    /// Replaces them by an encoded copy.
    pub(super) fn take_common(&self, encoded: &[u8]) -> Result<(), Malformed> {
        let (catalog, encoded) = split_catalog(encoded)?;
        let catalog = catalog.map(Catalog::from_bytes).transpose()?;
        let (policies, encoded) = split_policies(encoded)?;
        let marked = encoded.strip_prefix(&MARK);
        let reader = &mut Reader::new(marked.unwrap_or(encoded));
        let libraries = marked.map(|_| Libraries::take(reader)).transpose()?;
        let users = if reader.is_empty() { Users::default() } else { Users::decode(reader)? };
        *self.libraries.write() = Arc::new(libraries.unwrap_or_default());
        self.policies.set(policies);
        self.take_catalog(catalog.unwrap_or_default());
        self.users.set(Arc::new(users));
        Ok(())
    }
}
