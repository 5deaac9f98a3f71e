//! The catalog: the definitions of all indexes, and their aliases. It is the only part of search
//! that is replicated. Every replica makes the same changes, so its limits and its errors are
//! frozen for feature level 8.

mod fits;
mod leases;
mod lexicon;
mod prefixes;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::codec::{ByteForm, Malformed, Reader, put_count};
use nodesync_base::types::{Level, Metadata};
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub use self::leases::Lease;
use self::prefixes::Prefixes;
use super::{Definition, Error, WordPairs};

/// The seeds that keep the digest of a definition apart from that of an alias.
const DEFINITION_SEED: u64 = 1;
const ALIAS_SEED: u64 = 2;

// The errors of Redis about names. Libraries compare whole lines, with the odd capital letter.
const INDEX_EXISTS: &str = "Index already exists";
const ALIAS_EXISTS: &str = "Alias already exists";
const NO_ALIAS: &str = "Alias does not exist";
const NOT_TO_ALTER: &str = "Unknown index name";
const NOT_TO_DROP: &str = "Unknown Index name";
const NOT_TO_ALIAS: &str = "Unknown index name (or name is an alias itself)";

/// The definitions of all indexes, and their aliases. A clone shares the definitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    definitions: BTreeMap<Bytes, Arc<Definition>>,
    prefixes: Prefixes,
    /// For each alias the name of its index.
    aliases: BTreeMap<Bytes, Bytes>,
    /// One for each temporary index, in the order of their names.
    leases: Vec<(Bytes, Lease)>,
    /// The dictionaries of FT.DICTADD, in the order of their names. None is empty.
    dictionaries: Vec<(Bytes, WordPairs)>,
    /// By the name of an index and the id of a group: whether it has fitted there.
    fits: BTreeMap<(Bytes, u32), bool>,
    /// The length of the byte forms of all these.
    bytes: usize,
    /// The wrapping sum of the digests of these byte forms.
    digest: u64,
}

/// The part of one definition or alias in the sums of its catalog.
#[derive(Clone, Copy, Default)]
struct Contribution {
    bytes: usize,
    digest: u64,
}

impl Contribution {
    fn of(encoded: &[u8], seed: u64) -> Contribution {
        Contribution { bytes: encoded.len(), digest: xxh3_64_with_seed(encoded, seed) }
    }

    fn of_definition(definition: &Definition) -> Contribution {
        let own = Contribution::of(&definition.to_bytes(), DEFINITION_SEED);
        // A temporary index must be able to expire in a full catalog.
        Contribution { bytes: own.bytes + definition.reserved_len(), ..own }
    }

    fn of_alias(alias: &Bytes, index: &Bytes) -> Contribution {
        Contribution::of(&(alias.clone(), index.clone()).to_bytes(), ALIAS_SEED)
    }
}

impl Catalog {
    /// The most indexes. A change of the catalog copies the list of all of them.
    pub const INDEXES_MAX: usize = 1_000;

    /// The most prefixes of all indexes.
    pub const PREFIXES_MAX: usize = 4_096;

    /// The most aliases.
    pub const ALIASES_MAX: usize = 1_000;

    /// The most bytes of a catalog. It travels to other groups as a whole.
    pub const BYTES_MAX: usize = 4 << 20;

    /// The longest name of an index or an alias.
    pub const NAME_LEN_MAX: usize = 1 << 10;

    /// The index with this name, or else the one with this alias.
    pub fn get(&self, name: &[u8]) -> Option<&Arc<Definition>> {
        self.definitions.get(name).or_else(|| self.definitions.get(self.aliases.get(name)?))
    }

    /// All definitions, in the order of their names.
    pub fn definitions(&self) -> impl ExactSizeIterator<Item = &Arc<Definition>> {
        self.definitions.values()
    }

    /// The definitions that cover a key.
    pub fn covering<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = &'a Arc<Definition>> {
        self.prefixes.covering(key).map(|name| &self.definitions[name])
    }

    /// The most indexes that cover one key.
    pub fn overlap_max(&self) -> usize {
        self.prefixes.overlap_max()
    }

    /// The names of the indexes, in ascending order.
    pub fn names(&self) -> Vec<Bytes> {
        self.definitions.keys().filter(|name| !self.is_hidden(name)).cloned().collect()
    }

    /// All aliases in their order, each with the name of its index.
    pub fn aliases(&self) -> impl ExactSizeIterator<Item = (&[u8], &[u8])> {
        self.aliases.iter().map(|(alias, index)| (&alias[..], &index[..]))
    }

    /// True if there is no index, and so no alias.
    pub fn is_empty(&self) -> bool {
        self.definitions.is_empty()
    }

    /// FT.CREATE.
    ///
    /// # Errors
    /// The name is taken, or the catalog is full. No error of any method changes the catalog.
    pub fn create(&mut self, definition: Definition) -> Result<(), Error> {
        if self.definitions.contains_key(&definition.name) {
            return Err(Error::new(INDEX_EXISTS));
        }
        check_name(&definition.name)?;
        check_limit(self.definitions.len(), Catalog::INDEXES_MAX, "indexes")?;
        let prefixes: usize = self.definitions().map(|it| it.prefixes.len()).sum();
        let last = prefixes + definition.prefixes.len() - 1;
        check_limit(last, Catalog::PREFIXES_MAX, "prefixes of indexes")?;
        let (name, lease) =
            (definition.name.clone(), definition.idle_time.map(|_| Lease::UNSTAMPED));
        self.put_definition(definition)?;
        self.set_lease(&name, lease);
        Ok(())
    }

    /// FT.ALTER, with the words after the name of the index.
    ///
    /// # Errors
    /// There is no such index, the words are wrong, or the catalog is full.
    pub fn alter(&mut self, name: &[u8], words: &[&[u8]]) -> Result<(), Error> {
        let definition = self.get(name).ok_or_else(|| Error::new(NOT_TO_ALTER))?;
        self.put_definition(definition.altered(words)?)
    }

    /// FT.DROPINDEX: removes an index with its aliases.
    ///
    /// # Errors
    /// There is no such index.
    pub fn drop_index(&mut self, name: &[u8]) -> Result<(), Error> {
        let definition = self.get(name).cloned().ok_or_else(|| Error::new(NOT_TO_DROP))?;
        let name = &definition.name;
        self.definitions.remove(name);
        self.prefixes.remove(name);
        self.set_lease(name, None);
        self.forget_fits(name);
        self.subtract(Contribution::of_definition(&definition));
        let aliases: Vec<_> = self.aliases.extract_if(.., |_, index| index == name).collect();
        for (alias, index) in aliases {
            self.subtract(Contribution::of_alias(&alias, &index));
        }
        Ok(())
    }

    /// FT.ALIASADD. As in Redis, an index with the name of the alias hides it.
    ///
    /// # Errors
    /// There is no such index, the alias is taken, or the catalog is full.
    pub fn add_alias(&mut self, alias: &[u8], index: &[u8]) -> Result<(), Error> {
        let index = self.aliased(index)?;
        if self.aliases.contains_key(alias) {
            return Err(Error::new(ALIAS_EXISTS));
        }
        self.put_alias(alias, index)
    }

    /// FT.ALIASUPDATE: adds an alias, or moves it to another index.
    ///
    /// # Errors
    /// There is no such index, the alias is the name of an index, or the catalog is full.
    pub fn update_alias(&mut self, alias: &[u8], index: &[u8]) -> Result<(), Error> {
        self.check_not_hidden(alias)?;
        self.put_alias(alias, self.aliased(index)?)
    }

    /// FT.ALIASDEL.
    ///
    /// # Errors
    /// There is no such alias, or an index hides it.
    pub fn delete_alias(&mut self, alias: &[u8]) -> Result<(), Error> {
        self.check_not_hidden(alias)?;
        let removed = self.aliases.remove_entry(alias);
        let (alias, index) = removed.ok_or_else(|| Error::new(NO_ALIAS))?;
        self.subtract(Contribution::of_alias(&alias, &index));
        Ok(())
    }

    /// The name of an index that may get an alias.
    fn aliased(&self, index: &[u8]) -> Result<Bytes, Error> {
        let name = self.definitions.get_key_value(index).map(|(name, _)| name.clone());
        name.ok_or_else(|| Error::new(NOT_TO_ALIAS))
    }

    /// Redis looks for the alias at the index that its name finds, which may be another one.
    fn check_not_hidden(&self, alias: &[u8]) -> Result<(), Error> {
        let is_its_own = self.aliases.get(alias).is_some_and(|index| index == alias);
        if self.definitions.contains_key(alias) && !is_its_own {
            return Err(Error::new("Alias does not belong to provided spec"));
        }
        Ok(())
    }

    fn put_definition(&mut self, definition: Definition) -> Result<(), Error> {
        let name = definition.name.clone();
        let former = self.definitions.get(&name).map(|former| Contribution::of_definition(former));
        self.exchange(former.unwrap_or_default(), Contribution::of_definition(&definition))?;
        if self.definitions.get(&name).is_some_and(|former| !former.indexes_like(&definition)) {
            self.forget_fits(&name);
        }
        // No change of an index changes its prefixes.
        if former.is_none() {
            self.prefixes.add(&definition);
        }
        self.definitions.insert(name, Arc::new(definition));
        Ok(())
    }

    fn put_alias(&mut self, alias: &[u8], index: Bytes) -> Result<(), Error> {
        check_name(alias)?;
        let alias = Bytes::copy_from_slice(alias);
        let former = self.aliases.get(&alias).map(|former| Contribution::of_alias(&alias, former));
        if former.is_none() {
            check_limit(self.aliases.len(), Catalog::ALIASES_MAX, "aliases")?;
        }
        self.exchange(former.unwrap_or_default(), Contribution::of_alias(&alias, &index))?;
        self.aliases.insert(alias, index);
        Ok(())
    }

    /// Counts one contribution in the place of another, if the catalog has the bytes for it.
    fn exchange(&mut self, former: Contribution, next: Contribution) -> Result<(), Error> {
        if self.bytes - former.bytes + next.bytes > Catalog::BYTES_MAX {
            return Err(Catalog::too_large());
        }
        self.subtract(former);
        self.bytes += next.bytes;
        self.digest = self.digest.wrapping_add(next.digest);
        Ok(())
    }

    fn subtract(&mut self, contribution: Contribution) {
        self.bytes -= contribution.bytes;
        self.digest = self.digest.wrapping_sub(contribution.digest);
    }

    /// True for the error of a change whose name is taken already, or missing. A replica of Redis
    /// ignores these in the stream of its master.
    pub fn is_moot(error: &str) -> bool {
        [INDEX_EXISTS, ALIAS_EXISTS, NO_ALIAS, NOT_TO_ALTER, NOT_TO_DROP, NOT_TO_ALIAS]
            .contains(&error)
    }

    /// The error of a change that would pass [`Catalog::BYTES_MAX`].
    pub fn too_large() -> Error {
        let bytes_max = Catalog::BYTES_MAX;
        Error::new(format!("ERR the definitions of all indexes may have at most {bytes_max} bytes"))
    }
}

fn check_name(name: &[u8]) -> Result<(), Error> {
    let len_max = Catalog::NAME_LEN_MAX;
    if name.len() > len_max {
        let text = format!("ERR the name of an index or alias may have at most {len_max} bytes");
        return Err(Error::new(text));
    }
    Ok(())
}

/// Fails if there is no place for one more.
fn check_limit(count: usize, count_max: usize, plural: &str) -> Result<(), Error> {
    if count >= count_max {
        return Err(Error::new(format!("ERR a cluster may have at most {count_max} {plural}")));
    }
    Ok(())
}

impl Metadata for Catalog {
    const LEVEL: Level = Level::SEARCH;
    const TRIGGERS_GOSSIP: bool = true;

    type Local = ();

    fn digest(&self) -> u64 {
        self.digest
    }

    fn memory(&self) -> usize {
        self.bytes
    }

    /// An index knows its definition by its address, so an unchanged one is not built again.
    fn share_with(mut self: Arc<Catalog>, former: &Arc<Catalog>) -> Arc<Catalog> {
        if self == *former {
            return Arc::clone(former);
        }
        for (name, definition) in &mut Arc::make_mut(&mut self).definitions {
            if let Some(same) = former.definitions.get(name).filter(|it| *it == definition) {
                *definition = Arc::clone(same);
            }
        }
        self
    }
}

impl ByteForm for Catalog {
    /// The list of definitions by name, the map of aliases, the leases, the dictionaries, and the
    /// map of fits. The last two are left out as far as they are empty.
    fn put(&self, out: &mut Vec<u8>) {
        put_count(out, self.definitions.len());
        self.definitions().for_each(|definition| definition.put(out));
        self.aliases.put(out);
        self.put_leases(out);
        if !self.dictionaries.is_empty() || !self.fits.is_empty() {
            self.dictionaries.put(out);
        }
        if !self.fits.is_empty() {
            self.fits.put(out);
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Catalog, Malformed> {
        let mut catalog = Catalog::default();
        for _ in 0..reader.count(1, "indexes")? {
            let definition = Definition::take(reader)?;
            let last = catalog.definitions.keys().next_back();
            if last.is_some_and(|last| *last >= definition.name) {
                return Err(Malformed("order of indexes"));
            }
            catalog.create(definition).map_err(|_| Malformed("limits of indexes"))?;
        }
        for (alias, index) in BTreeMap::<Bytes, Bytes>::take(reader)? {
            catalog.add_alias(&alias, &index).map_err(|_| Malformed("alias of an index"))?;
        }
        catalog.take_leases(reader)?;
        if !reader.is_empty() {
            catalog.take_dictionaries(reader)?;
        }
        if !reader.is_empty() {
            catalog.take_fits(reader)?;
        }
        Ok(catalog)
    }
}

#[cfg(test)]
mod tests;
