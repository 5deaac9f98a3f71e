//! The inverted index of all TEXT fields: from words and stems to their posting lists.
//!
//! Positions run on from one field to the next, and stop words have none, as in Redis.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use nodesync_base::values::relocatable;

use super::postings::{Postings, put_varint, take_varint};
use crate::cache_file::{ItemReader, ItemWriter, MALFORMED, Section, require};
use crate::document::Values;
use crate::query::TextFields;
use crate::schema::{Definition, Field, Language};
use crate::shared::{CompactBytes, DocumentId, SharedMap};
use crate::{Budget, Error, text};

/// A shorter word of a document is not stemmed (Redis: `MINSTEMLEN`).
const STEMMED_LEN_MIN: usize = 4;

/// The distance between the strings of a JSON array (Redis: `MULTI_TEXT_SLOP`). The limit on the
/// indexed bytes of a document keeps all positions below 2^31.
const ELEMENT_GAP: u32 = 100;

/// The memory of a term beside its bytes: in [`Terms`], and in a dictionary that lacks it.
const TERM_MEMORY: usize = 224;

/// The copies of a packed occurrence: two in a list that grows by doubling, and two in the block
/// that [`Postings::set`] writes.
const PACKED_COPIES: usize = 4;

/// The most bytes of a packed occurrence.
const PACKED_LEN_MAX: usize = 6;

/// A block of postings with this length may become a long block by one more entry.
const LONG_POSTING_BYTES: usize = Budget::LONG_BLOCK_BYTES / 2;

/// Terms with their documents.
pub type Dictionary = SharedMap<CompactBytes, Postings>;

/// The inverted index.
#[derive(Clone)]
pub struct WordIndex {
    pub words: Dictionary,
    /// Under each stem, the occurrences of the words that differ from it. Also the phonetic codes.
    pub stems: Dictionary,
    /// The number of entries in all posting lists.
    pub posting_count: usize,
    /// How often an occurrence counts, by the ordinal of its field.
    pub weights: Arc<[u32]>,
    /// The NOSTEM fields.
    pub unstemmed: TextFields,
    heap_bytes: usize,
    had_long_posting: bool,
}

relocatable!(struct WordIndex { words, stems });

/// One occurrence of a term in a document.
#[derive(Clone, Copy)]
struct Occurrence {
    position: u32,
    ordinal: u8,
    weight: u32,
}

/// All occurrences of a term in a document. They are packed as they come: unpacked, they would take
/// twenty times the memory of a text of short words.
#[derive(Default)]
struct Occurrences {
    packed: Vec<u8>,
    last_position: u32,
    last_ordinal: u8,
    total_weight: u32,
}

type TermMap<'a> = BTreeMap<Cow<'a, [u8]>, Occurrences>;

/// The terms of one document.
#[derive(Default)]
pub struct Terms<'a> {
    words: TermMap<'a>,
    stems: TermMap<'a>,
}

impl WordIndex {
    pub fn new(definition: &Definition) -> WordIndex {
        let fields = || definition.fields.iter().filter_map(Field::text);
        let unstemmed = fields().filter(|it| !it.is_stemmed).map(|it| 1 << it.ordinal).sum();
        WordIndex {
            words: Dictionary::default(),
            stems: Dictionary::default(),
            posting_count: 0,
            weights: fields().map(|options| counted(options.weight)).collect(),
            unstemmed: TextFields(unstemmed),
            heap_bytes: 0,
            had_long_posting: false,
        }
    }

    pub fn memory(&self) -> usize {
        self.words.memory() + self.stems.memory() + self.heap_bytes
    }

    /// Replaces the terms of a document. Those that occur as before are not touched.
    pub fn replace(
        &mut self,
        id: DocumentId,
        old: &Terms<'_>,
        new: &Terms<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        for (is_stem, old, new) in [(false, &old.words, &new.words), (true, &old.stems, &new.stems)]
        {
            let mut old = old.iter().peekable();
            for (term, occurrences) in new {
                while let Some((gone, _)) = old.next_if(|it| it.0[..] < term[..]) {
                    self.set(is_stem, gone, id, &[], budget)?;
                }
                let former = old.next_if(|it| it.0[..] == term[..]);
                if former.is_none_or(|(_, former)| former.packed != occurrences.packed) {
                    self.set(is_stem, term, id, &occurrences.packed, budget)?;
                }
            }
            old.try_for_each(|(gone, _)| self.set(is_stem, gone, id, &[], budget))?;
        }
        Ok(())
    }

    /// Writes each block of each dictionary.
    pub fn save(&self, out: &mut ItemWriter<'_>) -> io::Result<()> {
        for (at, dictionary) in [&self.words, &self.stems].into_iter().enumerate() {
            for (term, postings) in dictionary.iter() {
                for block in postings.blocks() {
                    out.item(Section::Terms, at)?;
                    out.bytes(term)?;
                    out.bytes(block)?;
                }
            }
        }
        Ok(())
    }

    /// Appends the kept documents of a saved block to the dictionary with this number.
    pub fn load_block(
        &mut self,
        at: usize,
        item: &mut ItemReader<'_>,
        is_kept: impl Fn(DocumentId) -> bool,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        let dictionary = [&mut self.words, &mut self.stems].into_iter().nth(at).ok_or(MALFORMED)?;
        let (term, mut fresh) = (CompactBytes::copy(item.bytes()?, budget)?, Postings::default());
        let (block, postings) = (item.bytes()?, dictionary.last_mut(&term).unwrap_or(&mut fresh));
        let old_len = postings.len();
        self.had_long_posting |= block.len() >= LONG_POSTING_BYTES;
        self.heap_bytes += postings.push_block(block, is_kept, budget)?;
        self.posting_count += postings.len() - old_len;
        if fresh.len() > 0 {
            self.heap_bytes += CompactBytes::heap_bytes(term.len());
            require(dictionary.push(term, fresh))?;
        }
        Ok(())
    }

    /// True if a change of these short terms of a document copies a long block of another one.
    pub fn has_long_block(&self, id: DocumentId, terms: &Terms<'_>) -> bool {
        let is_in = |dictionary: &Dictionary, terms: &TermMap<'_>| {
            terms.keys().any(|term| {
                let term = CompactBytes::from(&term[..]);
                dictionary.get(&term).is_some_and(|it| it.block_len(id) >= LONG_POSTING_BYTES)
            })
        };
        self.had_long_posting
            && (is_in(&self.words, &terms.words) || is_in(&self.stems, &terms.stems))
    }

    fn set(
        &mut self,
        is_stem: bool,
        term: &[u8],
        id: DocumentId,
        occurrences: &[u8],
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        self.had_long_posting |= occurrences.len() >= LONG_POSTING_BYTES;
        let dictionary = if is_stem { &mut self.stems } else { &mut self.words };
        let term_bytes = CompactBytes::heap_bytes(term.len());
        let (term, mut fresh) = (CompactBytes::copy(term, budget)?, Postings::default());
        let postings = dictionary.get_mut(&term).unwrap_or(&mut fresh);
        let old_len = postings.len();
        self.heap_bytes =
            self.heap_bytes.saturating_add_signed(postings.set(id, occurrences, budget)?);
        self.posting_count = self.posting_count + postings.len() - old_len;
        if postings.len() == 0 {
            dictionary.remove(&term);
            self.heap_bytes -= term_bytes;
        } else if old_len == 0 {
            dictionary.insert(term, fresh);
            self.heap_bytes += term_bytes;
        }
        Ok(())
    }
}

impl Occurrences {
    /// Each occurrence is its distance from the previous one, and a bit that says whether the
    /// ordinal of another field follows.
    fn push(&mut self, Occurrence { position, ordinal, weight }: Occurrence) {
        let is_other_field = ordinal != self.last_ordinal;
        let step = (position - self.last_position) << 1 | u32::from(is_other_field);
        put_varint(&mut self.packed, step);
        self.packed.extend(is_other_field.then_some(ordinal));
        (self.last_position, self.last_ordinal) = (position, ordinal);
        self.total_weight = self.total_weight.saturating_add(weight);
    }
}

impl<'a> Terms<'a> {
    /// The terms in the values of a document's fields. The budget holds their memory, and that
    /// which they will take in an index.
    pub fn of(
        values: &'a [Values<'_>],
        definition: &Definition,
        language: Language,
        budget: &mut Budget<'_>,
    ) -> Result<Terms<'a>, Error> {
        let (mut terms, mut position) = (Terms::default(), 0);
        for (field, values) in definition.fields.iter().zip(values) {
            let Some(options) = field.text() else { continue };
            let (ordinal, weight) = (options.ordinal, counted(options.weight));
            for (number, string) in values.strings().iter().enumerate() {
                position += if number > 0 { ELEMENT_GAP - 1 } else { 0 };
                if string.is_empty() && field.indexes_empty {
                    // It is no word, so it adds nothing to the length of the document.
                    let occurrence = Occurrence { position, ordinal, weight: 0 };
                    add(&mut terms.words, Cow::default(), occurrence, budget)?;
                }
                // The whole string may be one word, which is unescaped and folded.
                budget.reserve(2 * string.len())?;
                let (is_chinese, mut breaks) = (language.is_chinese(), text::Breaks::default());
                for span in text::spans(string, is_chinese) {
                    // A break takes a position, so that the ideographs around it form no word.
                    position += u32::from(is_chinese && breaks.is_before(string, &span));
                    let word = text::try_word(&string[span], budget)?;
                    if definition.is_stop_word(&word) {
                        continue;
                    }
                    let occurrence = Occurrence { position, ordinal, weight };
                    if options.is_stemmed
                        && word.len() >= STEMMED_LEN_MIN
                        && let Some(stem) = stem(&word, language)
                    {
                        add(&mut terms.stems, stem.into(), occurrence, budget)?;
                    }
                    if let Some(sound) = options.sound_of(&word) {
                        add(&mut terms.stems, sound.into(), occurrence, budget)?;
                    }
                    add(&mut terms.words, word, occurrence, budget)?;
                    position += 1;
                }
                // The end of a field is a break too.
                position += u32::from(is_chinese);
            }
        }
        Ok(terms)
    }

    /// The number of words, each times the weight of its field.
    pub fn weighted_len(&self) -> u32 {
        self.words.values().map(|it| it.total_weight).fold(0, u32::saturating_add)
    }

    /// The highest frequency of one term.
    pub fn frequency_max(&self) -> u32 {
        let all = self.words.values().chain(self.stems.values());
        all.map(|it| it.total_weight).max().unwrap_or_default()
    }
}

fn add<'a>(
    terms: &mut TermMap<'a>,
    term: Cow<'a, [u8]>,
    occurrence: Occurrence,
    budget: &mut Budget<'_>,
) -> Result<(), Error> {
    let term_bytes = TERM_MEMORY + 2 * term.len();
    let occurrences = terms.entry(term).or_default();
    let old_len = occurrences.packed.len();
    if old_len >= LONG_POSTING_BYTES / 2 {
        budget.allocate(&mut occurrences.packed, PACKED_LEN_MAX)?;
    }
    occurrences.push(occurrence);
    let packed_bytes = PACKED_COPIES * (occurrences.packed.len() - old_len);
    budget.hold(packed_bytes + if old_len == 0 { term_bytes } else { 0 })
}

/// How often an occurrence in a field of this weight counts. Redis rounds down, to at least 1.
fn counted(weight: f64) -> u32 {
    (weight as u32).max(1)
}

/// The position and the field's ordinal of each packed occurrence.
pub fn unpack(mut packed: &[u8]) -> impl Iterator<Item = (u32, u8)> {
    let (mut position, mut ordinal) = (0, 0);
    std::iter::from_fn(move || {
        let step = take_varint(&mut packed)?;
        position += step >> 1;
        if step & 1 == 1 {
            ordinal = *packed.split_off_first()?;
        }
        Some((position, ordinal))
    })
}

/// True if one of the packed occurrences is in these fields.
#[inline]
pub fn occurs_in(packed: &[u8], fields: TextFields) -> bool {
    fields == TextFields::ALL || unpack(packed).any(|(_, ordinal)| fields.contains(ordinal))
}

/// The stem of a folded word, if it differs from the word.
pub fn stem(word: &[u8], language: Language) -> Option<Vec<u8>> {
    Some(language.stem(word)).filter(|stem| **stem != *word).map(Cow::into_owned)
}
