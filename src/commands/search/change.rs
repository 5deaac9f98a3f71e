//! The operation that changes the definitions of indexes, and the trait of the commands in it.
//!
//! The log holds a command's words, and each replica changes its [`Catalog`] by them
//! (`store/apply/catalog.rs`).

use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::codec::ByteForm;
use nodesync_search::{Catalog, Cutoffs, Definition, Error};

use super::{CatalogChange, each_catalog_change};
use crate::prelude::*;

/// The tag of the operations of search.
pub const SEARCH: u8 = FAMILY_TAG_MIN + 9;

/// The work of one change, which copies the tables of a full catalog and may encode a large
/// definition: about a millisecond.
const CHANGE_WORK: u64 = 2 << 20;

family_row!("search", "@search");

// A script runs once and logs its writes, on the condition that its keys are unchanged. The catalog
// is no key, so a logged change could have another outcome than the script has seen.
pub const ADDS: &str = "write denyoom noscript";
pub const REMOVES: &str = "write noscript";

/// Returns the arguments, unless no catalog could hold them.
pub fn bounded(args: Args<'_>) -> Result<Args<'_>, Reply> {
    if args.end() > Catalog::BYTES_MAX { Err(refusal(Catalog::too_large())) } else { Ok(args) }
}

pub fn refusal(error: Error) -> Reply {
    Reply::error(error.0)
}

/// The indexes that one change affects.
pub type Affected<'c> = [Option<&'c Arc<Definition>>; 2];

/// A command that changes the catalog.
pub trait CatalogEdit {
    /// The feature level from which a log may hold it.
    fn level(&self) -> Level;

    /// True if it can add data, so that a full memory refuses it.
    fn grows(&self) -> bool;

    /// The existing indexes that it changes, or whose names or aliases it takes. The user needs the
    /// right to all their prefixes.
    fn affected<'c>(&self, catalog: &'c Catalog) -> Affected<'c>;

    /// Makes the change. An error is the reply, and leaves the catalog unchanged.
    fn apply(&self, catalog: &mut Catalog) -> Result<(), Error>;

    /// Its outcome, once it has made one catalog from the other.
    fn outcome(&self, _before: &Catalog, _after: &Catalog) -> Outcome {
        Outcome::Done
    }
}

impl CatalogChange<'_> {
    /// The feature level from which a log may hold it.
    pub fn level(&self) -> Level {
        each_catalog_change!(self, it => it.level())
    }

    /// Its outcome, once it has made one catalog from the other.
    pub fn outcome(&self, before: &Catalog, after: &Catalog) -> Outcome {
        each_catalog_change!(self, it => it.outcome(before, after))
    }

    /// Checks that it affects only indexes whose keys all have one of the `allowed` prefixes.
    ///
    /// # Errors
    /// The reply.
    pub fn check_within(&self, catalog: &Catalog, allowed: &[Bytes]) -> Result<(), Error> {
        let affected = each_catalog_change!(self, it => it.affected(catalog));
        affected.into_iter().flatten().try_for_each(|index| index.check_within(allowed))
    }

    /// Makes the change.
    ///
    /// # Errors
    /// The reply. The catalog is unchanged.
    pub fn apply(&self, catalog: &mut Catalog) -> Result<(), Error> {
        let affected = each_catalog_change!(self, it => it.affected(catalog));
        let used = affected.map(|index| index.map(|it| it.name.clone()));
        each_catalog_change!(self, it => it.apply(catalog))?;
        used.iter().flatten().for_each(|name| catalog.renew(name));
        Ok(())
    }
}

/// A change of the catalog → `Done`, `Integer` or `Error`. The metadata group runs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeCatalog<'a> {
    pub change: CatalogChange<'a>,
    /// The prefixes of the keys to which its user has the right. `None` for all keys. Only the log
    /// knows which index a name stands for when the change takes effect.
    pub allowed: Option<Box<[Bytes]>>,
    /// The cutoffs of the other groups, if the change treats older documents differently.
    pub cutoffs: Option<Box<Cutoffs>>,
}

scope!(ChangeCatalog<'a> = Scope::Metadata);
opcodes!(
    ChangeCatalog<'a> = opcode(SEARCH, 0), opcode(SEARCH, 1), opcode(SEARCH, 2), opcode(SEARCH, 3)
);
bindings!(ChangeCatalog<'_> {});

impl<'a> BorrowedForm<'a> for ChangeCatalog<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        let subtag = u8::from(self.allowed.is_some()) | (u8::from(self.cutoffs.is_some()) << 1);
        out.extend_from_slice(&[SEARCH, subtag]);
        self.change.encode(out);
        if let Some(allowed) = &self.allowed {
            ByteForm::put(&allowed.to_vec(), out);
        }
        if let Some(cutoffs) = &self.cutoffs {
            ByteForm::put(cutoffs, out);
        }
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        reader.u8("tag")?;
        let subtag = reader.u8("subtag")?;
        let change = CatalogChange::decode(reader)?;
        let allowed =
            (subtag & 1 != 0).then(|| <Vec<Bytes> as ByteForm>::take(reader)).transpose()?;
        let cutoffs = (subtag & 2 != 0).then(|| ByteForm::take(reader)).transpose()?;
        Ok(ChangeCatalog { cutoffs, ..ChangeCatalog::within(change, allowed) })
    }
}

impl<'a> ChangeCatalog<'a> {
    /// The operation with this command.
    pub fn new(change: impl Into<CatalogChange<'a>>) -> ChangeCatalog<'a> {
        ChangeCatalog::within(change.into(), None)
    }

    /// The operation of a user who has the right to the `allowed` prefixes.
    pub fn within(change: CatalogChange<'a>, allowed: Option<Vec<Bytes>>) -> ChangeCatalog<'a> {
        ChangeCatalog { change, allowed: allowed.map(Vec::into), cutoffs: None }
    }

    /// Makes the change, if its user has the right to it.
    ///
    /// # Errors
    /// The reply. The catalog is unchanged.
    pub fn apply_to(&self, catalog: &mut Catalog) -> Result<(), Error> {
        if let Some(allowed) = &self.allowed {
            self.change.check_within(catalog, allowed)?;
        }
        self.change.apply(catalog)
    }
}

impl<'a> Operation<'a> for ChangeCatalog<'a> {
    access!(Write by store);
    needs!(nothing);

    fn properties(&self) -> Properties {
        let level = self.change.level();
        let level = if self.allowed.is_some() { level.max(Level::TENANTS) } else { level };
        let level =
            if self.cutoffs.is_some() { level.max(Level::TEMPORARY_INDEXES) } else { level };
        Properties::new(level, self.cost_flags())
    }

    fn cost_flags(&self) -> CostFlags {
        if each_catalog_change!(&self.change, it => it.grows()) { LONG | GROWS } else { LONG }
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::of_work(CHANGE_WORK)
    }

    /// The asked node has checked the rights too, against its own copy of the catalog.
    fn downgrade(&self, log: Level) -> Option<Command<'a>> {
        (!log.rules().has_tenants && self.cutoffs.is_none())
            .then(|| ChangeCatalog::new(self.change.clone()).into())
    }
}
