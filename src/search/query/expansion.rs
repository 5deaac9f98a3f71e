//! The synonyms and the sound of a query's word.

use std::sync::Arc;

use bytes::Bytes;

use super::tree::{ExpandedWord, Pattern, Query, TextFields};
use crate::schema::{Definition, Field};
use crate::words::{keyword, quoted};
use crate::{Error, WordPairs, phonetic};

/// EXPANDER: the further words that a word of a query matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Expander {
    All,
    Stems,
    Synonyms,
    Sounds,
    Verbatim,
}

impl Expander {
    /// The expander with this name in Redis.
    pub fn named(name: &[u8]) -> Result<Expander, Error> {
        match keyword(name).as_str() {
            "DEFAULT" => Ok(Expander::All),
            "SBSTEM" => Ok(Expander::Stems),
            "SYNONYM" => Ok(Expander::Synonyms),
            "PHONETIC" => Ok(Expander::Sounds),
            _ => Err(Error::new(format!("No such expander {}", quoted(name)))),
        }
    }

    /// True if it does the work of that expander.
    pub fn includes(self, other: Expander) -> bool {
        self == Expander::All || self == other
    }

    /// The pattern of a word in these fields.
    pub(super) fn expand(self, word: Bytes, fields: TextFields, index: &Definition) -> Pattern {
        let has_sound = self.includes(Expander::Sounds) && is_phonetic(fields, index);
        let sound = if has_sound { phonetic::code(&word) } else { None };
        let has_synonyms =
            self.includes(Expander::Synonyms) && index.synonyms.seconds_of(&word).next().is_some();
        if sound.is_none() && !has_synonyms {
            return Pattern::Word(word);
        }
        let synonyms = if has_synonyms { index.synonyms.clone() } else { WordPairs::default() };
        let late_synonyms = Arc::clone(&index.late_synonyms);
        Pattern::Expanded(Box::new(ExpandedWord { word, sound, synonyms, late_synonyms }))
    }
}

fn is_phonetic(fields: TextFields, index: &Definition) -> bool {
    let mut texts = index.fields.iter().filter_map(Field::text);
    texts.any(|text| text.is_phonetic && fields.contains(text.ordinal))
}

/// Applies `$phonetic` to each word of a part of a query. True is the default where it is possible.
pub fn set_phonetic(query: &mut Query, is_on: bool, index: &Definition) -> Result<(), Error> {
    match query {
        Query::Text(_, Pattern::Expanded(word)) if !is_on => word.sound = None,
        Query::Text(fields, _) if is_on && !is_phonetic(*fields, index) => {
            return Err(Error::new("field does not support phonetics"));
        }
        Query::And(parts) | Query::Or(parts) | Query::Near { parts, .. } => {
            parts.iter_mut().try_for_each(|part| set_phonetic(part, is_on, index))?;
        }
        Query::Not(part) | Query::Optional(part) | Query::Weighted(_, part) => {
            set_phonetic(part, is_on, index)?;
        }
        _ => {}
    }
    Ok(())
}
