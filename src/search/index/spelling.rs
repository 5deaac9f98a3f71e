//! The words of an index that are spelled like a given one.

use bytes::Bytes;
use nodesync_base::codec::byte_form;

use super::contents::Index;
use super::options::KeyScope;
use super::patterns::Matcher;
use super::postings::Postings;
use super::words::occurs_in;
use crate::query::{Pattern, TextFields};
use crate::{Budget, Error};

/// A word that may be meant by a term of a query.
#[derive(Clone, Debug)]
pub struct SimilarWord {
    /// The word.
    pub word: Bytes,
    /// The documents that have it in any field.
    pub documents: u64,
    /// True if one of them has it in a field of the term.
    pub is_in_fields: bool,
}

byte_form!(struct SimilarWord { word, documents, is_in_fields });

impl Index {
    /// The number of documents in a scope, and for each term their words within an edit distance.
    /// A term that one of them has gets only itself. No other document affects the result.
    ///
    /// # Errors
    /// The budget has ended.
    pub fn similar_words(
        &self,
        terms: &[(TextFields, Bytes)],
        distance: u8,
        scope: &KeyScope<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<(u64, Vec<Vec<SimilarWord>>), Error> {
        let visible = self.in_scope(self.documents.to_bitmap(), scope, budget)?;
        let mut lists = Vec::new();
        for (fields, term) in terms {
            let counted = |word: &[u8], postings: &Postings, budget: &mut Budget<'_>| {
                let (mut documents, mut is_in_fields) = (0, false);
                postings.for_each(Some(&visible), budget, |_, occurrences| {
                    documents += 1;
                    is_in_fields = is_in_fields || occurs_in(occurrences, *fields);
                })?;
                if documents == 0 {
                    return Ok::<_, Error>(None);
                }
                budget.hold(2 * size_of::<SimilarWord>() + word.len())?;
                Ok(Some(SimilarWord { word: budget.copy(word)?, documents, is_in_fields }))
            };
            if let Some(postings) = self.words.words.get(&term[..].into())
                && let Some(same) = counted(term, postings, budget)?
            {
                lists.push(vec![same]);
                continue;
            }
            let pattern = Pattern::Fuzzy(term.clone(), distance);
            let (mut matcher, mut list) = (Matcher::new(&pattern), Vec::new());
            for (word, postings) in self.words.words.iter() {
                budget.spend(2)?;
                if !word.is_empty()
                    && matcher.accepts(word, budget)?
                    && let Some(similar) = counted(word, postings, budget)?
                {
                    budget.push(&mut list, similar)?;
                }
            }
            lists.push(list);
        }
        Ok((visible.len(), lists))
    }
}
