//! The parts of a catalog from feature level 9 on, and its copy for a group below that level.

use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::codec::{ByteForm, Malformed, Reader};
use nodesync_base::types::Level;

use super::{Catalog, Contribution, NOT_TO_ALTER, check_limit, check_name};
use crate::text::fold;
use crate::{Cutoffs, Definition, Error, WordPairs};

const DICTIONARY_SEED: u64 = 3;

const FITS: &str = "a part of a catalog is within its limits";

impl Catalog {
    /// The most dictionaries.
    pub const DICTIONARIES_MAX: usize = 1_000;

    /// Changes a copy of a definition, and puts it in the definition's place.
    ///
    /// # Errors
    /// There is no such index, the change fails, or the catalog is full.
    pub fn edit(
        &mut self,
        index: &[u8],
        change: &dyn Fn(&mut Definition) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let former = self.get(index).ok_or_else(|| Error::new(NOT_TO_ALTER))?;
        let mut definition = Definition::clone(former);
        change(&mut definition)?;
        self.put_definition(definition)
    }

    /// FT.SYNUPDATE. `skips_older` stands for SKIPINITIALSCAN.
    ///
    /// # Errors
    /// There is no such index, or the terms exceed a limit.
    pub fn add_synonyms(
        &mut self,
        index: &[u8],
        group: &[u8],
        terms: &[&[u8]],
        skips_older: bool,
    ) -> Result<(), Error> {
        let folded: Vec<_> = terms.iter().map(|term| fold(term)).collect();
        let terms: Vec<&[u8]> = folded.iter().map(|term| &term[..]).collect();
        self.edit(index, &|definition| {
            let mut added = terms.clone();
            added.retain(|term| !term.is_empty() && !definition.synonyms.contains((term, group)));
            definition.synonyms = definition.synonyms.changed(&added, group, true)?;
            if !skips_older {
                definition.include_skipped();
            } else if !added.is_empty() {
                // `Catalog::stamp` fills in the cutoffs.
                let late = (WordPairs::default().changed(&added, group, true)?, Cutoffs::default());
                Arc::make_mut(&mut definition.late_synonyms).push(late);
            }
            Ok(())
        })
    }

    /// Ends the SKIPINITIALSCAN of each FT.CREATE. Returns false if there was none.
    pub fn include_skipped_documents(&mut self) -> bool {
        let skipping = self.definitions().filter(|it| it.skipped_up_to.is_some());
        let skipping: Vec<_> = skipping.cloned().collect();
        for definition in &skipping {
            let whole = Definition { skipped_up_to: None, ..Definition::clone(definition) };
            self.put_definition(whole).expect(FITS);
        }
        !skipping.is_empty()
    }

    /// All dictionaries, in the order of their names. Their terms are the first words of the pairs.
    pub fn dictionaries(&self) -> &[(Bytes, WordPairs)] {
        &self.dictionaries
    }

    /// The terms of a dictionary. A missing one is empty.
    pub fn dictionary(&self, name: &[u8]) -> WordPairs {
        self.find_dictionary(name).map(|at| self.dictionaries[at].1.clone()).unwrap_or_default()
    }

    /// Replaces the terms of a dictionary.
    ///
    /// # Errors
    /// The name is too long, or the catalog is full.
    pub fn put_dictionary(&mut self, name: &[u8], terms: WordPairs) -> Result<(), Error> {
        check_name(name)?;
        let (found, new) = (self.find_dictionary(name), (Bytes::copy_from_slice(name), terms));
        let of = |it: &(Bytes, WordPairs)| Contribution::of(&it.to_bytes(), DICTIONARY_SEED);
        match found {
            Ok(at) if new.1.is_empty() => {
                let former = self.dictionaries.remove(at);
                self.subtract(of(&former));
            }
            Ok(at) => {
                self.exchange(of(&self.dictionaries[at]), of(&new))?;
                self.dictionaries[at] = new;
            }
            Err(_) if new.1.is_empty() => {}
            Err(at) => {
                check_limit(self.dictionaries.len(), Catalog::DICTIONARIES_MAX, "dictionaries")?;
                self.exchange(Contribution::default(), of(&new))?;
                self.dictionaries.insert(at, new);
            }
        }
        Ok(())
    }

    fn find_dictionary(&self, name: &[u8]) -> Result<usize, usize> {
        self.dictionaries.binary_search_by(|(own, _)| own[..].cmp(name))
    }

    /// Reads their part of the byte form. It is empty only if another part follows.
    pub(super) fn take_dictionaries(&mut self, reader: &mut Reader<'_>) -> Result<(), Malformed> {
        let all = Vec::<(Bytes, WordPairs)>::take(reader)?;
        let fits = all.iter().all(|(name, terms)| self.put_dictionary(name, terms.clone()).is_ok());
        let is_sound = fits && !(all.is_empty() && reader.is_empty()) && all == self.dictionaries;
        is_sound.then_some(()).ok_or(Malformed("dictionaries"))
    }

    /// The index that the first of these words names, and the dictionaries that any of them names.
    pub fn part_named(&self, words: &[Bytes]) -> Catalog {
        let mut part = Catalog::default();
        if let Some(name) = words.first()
            && let Some(index) = self.get(name)
        {
            part.create(Definition::clone(index)).expect(FITS);
            if index.name != *name {
                part.add_alias(name, &index.name).expect(FITS);
            }
        }
        for word in words {
            if self.find_dictionary(word).is_ok() && part.find_dictionary(word).is_err() {
                part.put_dictionary(word, self.dictionary(word)).expect(FITS);
            }
        }
        part
    }

    /// The catalog without the parts that a group at this feature level cannot read, if it has any.
    pub fn downgraded(&self, level: Level) -> Option<Catalog> {
        let rules = level.rules();
        if !rules.has_index_fits && !self.fits.is_empty() {
            let mut older = self.clone();
            self.definitions.keys().for_each(|name| older.forget_fits(name));
            return Some(older.downgraded(level).unwrap_or(older));
        }
        // A group without search gets no catalog, and one with the lexicon reads the rest of it.
        if !rules.has_search || rules.has_lexicon {
            return None;
        }
        let is_newer = |it: &&Arc<Definition>| it.level() > level;
        if self.dictionaries.is_empty() && !self.definitions().any(|it| is_newer(&it)) {
            return None;
        }
        let mut older = self.clone();
        for (name, _) in &self.dictionaries {
            older.put_dictionary(name, WordPairs::default()).expect(FITS);
        }
        for definition in self.definitions().filter(is_newer) {
            older.drop_index(&definition.name).expect("the copy has each index");
        }
        Some(older)
    }
}
