//! The words or tags of a dictionary that a pattern matches. Redis stops after 200 of them; here
//! only the query's budget limits them, so no document is left out silently.

use memchr::memmem::Finder;
use nodesync_base::types::glob::{Glob, Place};

use crate::query::Pattern;
use crate::shared::{CompactBytes, SharedMap};
use crate::{Budget, Error};

/// The steps of a glob between two reports to the budget.
const GLOB_STEPS: u64 = 4096;

/// About the memory that a query keeps for each term.
const TERM_BYTES: usize = 64;

/// Appends the `item` of each term that matches to a list, in ascending order.
pub fn expand<'a, V: Clone, T>(
    dictionary: &'a SharedMap<CompactBytes, V>,
    pattern: &Pattern,
    budget: &mut Budget<'_>,
    list: &mut Vec<T>,
    item: &dyn Fn(&'a CompactBytes, &'a V) -> T,
) -> Result<(), Error> {
    if let Pattern::Word(word) = pattern {
        if let Some((term, value)) = dictionary.get_key_value(&CompactBytes::copy(word, budget)?) {
            budget.push(list, item(term, value))?;
        }
        return budget.spend(20);
    }
    let Matcher { prefix, mut test } = Matcher::new(pattern);
    for (term, value) in dictionary.iter_from(&prefix[..].into()) {
        if !term.starts_with(&prefix) {
            break;
        }
        budget.spend(2 + term.len() as u64 / 16)?;
        // Only `""` finds the empty string.
        if !term.is_empty() && test.accepts(term, budget)? {
            budget.hold(TERM_BYTES)?;
            budget.push(list, item(term, value))?;
        }
    }
    Ok(())
}

/// A compiled pattern that is not a plain word.
pub struct Matcher<'a> {
    prefix: Vec<u8>,
    test: Test<'a>,
}

impl<'a> Matcher<'a> {
    /// Compiles a pattern.
    pub fn new(pattern: &'a Pattern) -> Matcher<'a> {
        let (prefix, test) = Test::of(pattern);
        Matcher { prefix, test }
    }

    /// True if it matches this term.
    ///
    /// # Errors
    /// The budget has ended.
    pub fn accepts(&mut self, term: &[u8], budget: &mut Budget<'_>) -> Result<bool, Error> {
        budget.spend(term.len() as u64 / 16)?;
        Ok(term.starts_with(&self.prefix) && self.test.accepts(term, budget)?)
    }
}

/// What a pattern asks of a term beside its prefix.
enum Test<'a> {
    Nothing,
    Suffix(&'a [u8]),
    Infix(Box<Finder<'a>>),
    Glob(Glob),
    Fuzzy(Levenshtein),
}

impl<'a> Test<'a> {
    /// The prefix of all matches, and the test.
    fn of(pattern: &'a Pattern) -> (Vec<u8>, Test<'a>) {
        match pattern {
            Pattern::Word(prefix) | Pattern::Prefix(prefix) => (prefix.to_vec(), Test::Nothing),
            Pattern::Expanded(expanded) => (expanded.word.to_vec(), Test::Nothing),
            Pattern::Suffix(suffix) => (Vec::new(), Test::Suffix(suffix)),
            Pattern::Infix(infix) => (Vec::new(), Test::Infix(Box::new(Finder::new(infix)))),
            Pattern::Wildcard(pattern) => {
                let glob = Glob::new(pattern);
                (glob.beginning(), Test::Glob(glob))
            }
            Pattern::Fuzzy(word, distance) => {
                let (word, distance_max) = (letters(word).collect(), usize::from(*distance));
                (Vec::new(), Test::Fuzzy(Levenshtein { word, distance_max, row: Vec::new() }))
            }
        }
    }

    fn accepts(&mut self, term: &[u8], budget: &mut Budget<'_>) -> Result<bool, Error> {
        match self {
            Test::Nothing => Ok(true),
            Test::Suffix(suffix) => Ok(term.ends_with(suffix)),
            Test::Infix(finder) => Ok(finder.find(term).is_some()),
            Test::Fuzzy(levenshtein) => levenshtein.is_near(term, budget),
            Test::Glob(glob) => {
                let mut place = Place::default();
                loop {
                    let mut steps = GLOB_STEPS;
                    let verdict = glob.resume(term, &mut place, &mut steps);
                    budget.spend((GLOB_STEPS - steps) / 4)?;
                    if let Some(is_match) = verdict {
                        return Ok(is_match);
                    }
                }
            }
        }
    }
}

/// The edit distance to one word, in letters (Wagner and Fischer, with one row).
struct Levenshtein {
    word: Vec<u32>,
    distance_max: usize,
    row: Vec<usize>,
}

impl Levenshtein {
    fn is_near(&mut self, term: &[u8], budget: &mut Budget<'_>) -> Result<bool, Error> {
        if letters(term).count().abs_diff(self.word.len()) > self.distance_max {
            return Ok(false);
        }
        self.row.clear();
        self.row.extend(0..=self.word.len());
        for letter in letters(term) {
            budget.spend(1 + self.word.len() as u64 / 4)?;
            let mut diagonal = self.row[0];
            self.row[0] += 1;
            for (at, own) in self.word.iter().enumerate() {
                let replaced = diagonal + usize::from(*own != letter);
                diagonal = self.row[at + 1];
                self.row[at + 1] = replaced.min(diagonal + 1).min(self.row[at] + 1);
            }
            // The least value of a row never falls in later rows.
            if self.row.iter().all(|distance| *distance > self.distance_max) {
                return Ok(false);
            }
        }
        Ok(self.row[self.word.len()] <= self.distance_max)
    }
}

/// Each letter of UTF-8 as a number. Other bytes are grouped in the same way.
fn letters(word: &[u8]) -> impl Iterator<Item = u32> {
    let letters = word.chunk_by(|_, next| next & 0xc0 == 0x80);
    letters.map(|bytes| bytes.iter().fold(0, |number, byte| number << 8 | u32::from(*byte)))
}
