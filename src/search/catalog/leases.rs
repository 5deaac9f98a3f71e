//! The leases of temporary indexes.
//!
//! A lease holds no time. The leader measures how long it stays the same, and then drops its index
//! (`service/search/expiry.rs`). Deleting the documents takes many entries in all groups. So a
//! dropped temporary index lives on under a hidden name until they are gone.

use bytes::Bytes;
use nodesync_base::codec::{ByteForm, Malformed, Reader, byte_form};
use nodesync_base::types::Version;

use super::{Catalog, Contribution};
use crate::{Cutoffs, Definition, Error};

const LEASE_SEED: u64 = 20;

/// The state of a temporary index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lease {
    /// The change with this version has created, changed or renewed it last.
    Renewed(Version),
    /// It is dropped, and its documents up to these versions are being deleted.
    Ended(Cutoffs),
}

byte_form!(enum Lease { 0 Renewed(version), 1 Ended(cutoffs) });

impl Lease {
    /// The lease of the current change, until [`Catalog::stamp`].
    pub(super) const UNSTAMPED: Lease = Lease::Renewed(Version(0));
}

impl Catalog {
    /// The names of the temporary indexes in ascending order, each with its lease.
    pub fn leases(&self) -> &[(Bytes, Lease)] {
        &self.leases
    }

    /// The lease of the index with this name.
    pub fn lease(&self, name: &[u8]) -> Option<&Lease> {
        self.lease_position(name).ok().map(|at| &self.leases[at].1)
    }

    /// True for the hidden name of a dropped index.
    pub fn is_hidden(&self, name: &[u8]) -> bool {
        matches!(self.lease(name), Some(Lease::Ended(_)))
    }

    /// Renews the lease of an index, if it has one.
    pub fn renew(&mut self, name: &Bytes) {
        if let Some(Lease::Renewed(_)) = self.lease(name) {
            self.set_lease(name, Some(Lease::UNSTAMPED));
        }
    }

    /// Ends a change that has this version, and these cutoffs in all groups.
    ///
    /// # Errors
    /// The catalog is full.
    pub fn stamp(&mut self, version: Version, cutoffs: &Cutoffs) -> Result<(), Error> {
        for (name, _) in self.leases.clone().iter().filter(|it| it.1 == Lease::UNSTAMPED) {
            self.set_lease(name, Some(Lease::Renewed(version)));
        }
        let stamped = self.definitions().find_map(|it| it.stamped(version, cutoffs));
        stamped.map_or(Ok(()), |definition| self.put_definition(definition))
    }

    /// Gives a hidden name to the temporary index that a change of the `former` catalog has
    /// dropped, if there is one.
    ///
    /// # Errors
    /// The catalog is full.
    pub fn hide_dropped(
        &mut self,
        former: &Catalog,
        version: Version,
        cutoffs: &Cutoffs,
    ) -> Result<(), Error> {
        for (name, lease) in &former.leases {
            if matches!(lease, Lease::Renewed(_)) && self.lease(name).is_none() {
                let hidden = Bytes::from(format!("__dropped__:{}", version.0));
                let definition = former.definitions[name].without_synonyms();
                self.create(Definition { name: hidden.clone(), ..definition })?;
                self.set_lease(&hidden, Some(Lease::Ended(cutoffs.clone())));
            }
        }
        Ok(())
    }

    pub(super) fn set_lease(&mut self, name: &Bytes, lease: Option<Lease>) {
        let digest =
            |entry: &(Bytes, Lease)| Contribution::of(&entry.to_bytes(), LEASE_SEED).digest;
        let position = self.lease_position(name);
        if let Ok(at) = position {
            self.digest = self.digest.wrapping_sub(digest(&self.leases.remove(at)));
        }
        if let (Some(lease), Ok(at) | Err(at)) = (lease, position) {
            self.leases.insert(at, (name.clone(), lease));
            self.digest = self.digest.wrapping_add(digest(&self.leases[at]));
        }
    }

    /// Appends the leases. The definitions tell their number and their names.
    pub(super) fn put_leases(&self, out: &mut Vec<u8>) {
        self.leases.iter().for_each(|(_, lease)| lease.put(out));
    }

    pub(super) fn take_leases(&mut self, reader: &mut Reader<'_>) -> Result<(), Malformed> {
        for (name, _) in self.leases.clone() {
            self.set_lease(&name, Some(Lease::take(reader)?));
        }
        Ok(())
    }

    fn lease_position(&self, name: &[u8]) -> Result<usize, usize> {
        self.leases.binary_search_by(|(own, _)| own[..].cmp(name))
    }
}
