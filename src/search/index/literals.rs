//! Looks for a phrase in the text of a document, because the index lacks its stop words.

use bytes::Bytes;

use crate::document::Document;
use crate::query::Literal;
use crate::schema::Definition;
use crate::text::{self, Breaks};
use crate::{Budget, Error};

/// True if one string of the literal's fields has its words in a row.
pub fn has_literal(
    document: Document<'_>,
    definition: &Definition,
    literal: &Literal,
    budget: &mut Budget<'_>,
) -> Result<bool, Error> {
    budget.spend(10 + definition.fields.len() as u64 / 4)?;
    document.reserve_for_special_fields(budget)?;
    let is_chinese = document.language().is_chinese();
    for field in definition.fields.iter().filter(|field| field.is_indexed) {
        if field.text().is_some_and(|it| literal.fields.contains(it.ordinal))
            && document.any_string(field, budget, &|string, budget| {
                has_words(string, &literal.words, is_chinese, budget)
            })?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

fn has_words(
    string: &[u8],
    words: &[Bytes],
    is_chinese: bool,
    budget: &mut Budget<'_>,
) -> Result<bool, Error> {
    budget.spend(string.len() as u64 / 16)?;
    // For each match under way, the number of words that it has passed.
    let (mut partials, mut breaks) = (Vec::new(), Breaks::default());
    for span in text::spans(string, is_chinese) {
        budget.spend((2 + partials.len() as u64) * (1 + span.len() as u64 / 64))?;
        budget.reserve(2 * span.len())?;
        let follows_break = is_chinese && breaks.is_before(string, &span);
        let word = text::try_word(&string[span], budget)?;
        partials.push(0);
        partials.retain_mut(|passed: &mut usize| {
            let has_break = words[*passed].is_empty();
            let may_follow = !follows_break || has_break || *passed == 0;
            *passed += 1 + usize::from(has_break);
            may_follow && words[*passed - 1][..] == word[..]
        });
        if partials.contains(&words.len()) {
            return Ok(true);
        }
    }
    Ok(false)
}
