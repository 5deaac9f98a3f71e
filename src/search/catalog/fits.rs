//! Whether an index has fitted into the memory of a group with tiering, as its leader has seen.
//!
//! The data alone does not tell a new or restored member whether its peers serve an index. So
//! these records travel with the definitions (`store/indexes/build_limit.rs`).

use std::collections::BTreeMap;

use bytes::Bytes;
use nodesync_base::codec::{ByteForm, Malformed, Reader};
use nodesync_base::types::GroupId;

use super::{Catalog, Contribution, NOT_TO_ALTER};
use crate::Error;

const FIT_SEED: u64 = 21;

impl Contribution {
    fn of_fit(key: &(Bytes, u32), fits: bool) -> Contribution {
        Contribution::of(&(key.clone(), fits).to_bytes(), FIT_SEED)
    }
}

impl Catalog {
    /// Whether the index with this name has fitted in a group. `None` if no leader has said so.
    pub fn has_fitted(&self, index: &Bytes, group: GroupId) -> Option<bool> {
        self.fits.get(&(index.clone(), group.0)).copied()
    }

    /// Records whether an index fits in a group. One that has fitted keeps that record, so that a
    /// start with too little memory does no lasting harm.
    ///
    /// # Errors
    /// There is no such index, or the catalog is full.
    pub fn note_fit(&mut self, index: &[u8], group: GroupId, fits: bool) -> Result<(), Error> {
        let (name, _) = self.definitions.get_key_value(index).ok_or(Error::new(NOT_TO_ALTER))?;
        let key = (name.clone(), group.0);
        let former = self.fits.get(&key).copied();
        let fits = fits || former == Some(true);
        let former = former.map(|former| Contribution::of_fit(&key, former));
        self.exchange(former.unwrap_or_default(), Contribution::of_fit(&key, fits))?;
        self.fits.insert(key, fits);
        Ok(())
    }

    /// Removes the records of an index that is dropped, or has to be built anew.
    pub(super) fn forget_fits(&mut self, index: &Bytes) {
        let of_index = (index.clone(), 0)..=(index.clone(), u32::MAX);
        for (key, fits) in Vec::from_iter(self.fits.extract_if(of_index, |_, _| true)) {
            self.subtract(Contribution::of_fit(&key, fits));
        }
    }

    /// Reads the end of the byte form.
    pub(super) fn take_fits(&mut self, reader: &mut Reader<'_>) -> Result<(), Malformed> {
        let all = BTreeMap::<(Bytes, u32), bool>::take(reader)?;
        let is_known = |((index, group), fits): (&(Bytes, u32), &bool)| {
            self.note_fit(index, GroupId(*group), *fits).is_ok()
        };
        (!all.is_empty() && all.iter().all(is_known)).then_some(()).ok_or(Malformed("fits"))
    }
}
