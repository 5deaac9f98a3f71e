//! The languages of the stemmer.

use std::borrow::Cow;

use frostem::{Algorithm, Stemmer};

use crate::Error;
use crate::words::is_keyword;

/// A longer word is its own stem: some rules take quadratic time.
const STEMMED_LEN_MAX: usize = 64;

/// The languages of Redis with their rules, the default first.
const LANGUAGES: [(&str, Algorithm); 29] = [
    ("english", Algorithm::English),
    ("arabic", Algorithm::Arabic),
    ("armenian", Algorithm::Armenian),
    ("basque", Algorithm::Basque),
    ("catalan", Algorithm::Catalan),
    // Chinese words have no endings, but a Chinese text may have English words.
    ("chinese", Algorithm::English),
    ("danish", Algorithm::Danish),
    // Redis has the rules that Snowball 3 has replaced as its default.
    ("dutch", Algorithm::DutchPorter),
    ("finnish", Algorithm::Finnish),
    ("french", Algorithm::French),
    ("german", Algorithm::German),
    ("greek", Algorithm::Greek),
    ("hindi", Algorithm::Hindi),
    ("hungarian", Algorithm::Hungarian),
    ("indonesian", Algorithm::Indonesian),
    ("irish", Algorithm::Irish),
    ("italian", Algorithm::Italian),
    ("lithuanian", Algorithm::Lithuanian),
    ("nepali", Algorithm::Nepali),
    ("norwegian", Algorithm::Norwegian),
    ("portuguese", Algorithm::Portuguese),
    ("romanian", Algorithm::Romanian),
    ("russian", Algorithm::Russian),
    ("serbian", Algorithm::Serbian),
    ("spanish", Algorithm::Spanish),
    ("swedish", Algorithm::Swedish),
    ("tamil", Algorithm::Tamil),
    ("turkish", Algorithm::Turkish),
    ("yiddish", Algorithm::Yiddish),
];

/// A language whose words the index can reduce to their stems. The default is English.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Language(u8);

impl Language {
    /// The language with this name, in upper or lower case.
    pub fn named(name: &[u8]) -> Option<Language> {
        LANGUAGES.iter().position(|it| is_keyword(name, it.0)).map(|at| Language(at as u8))
    }

    /// Reads the argument of LANGUAGE. `unknown` is the error for any other word.
    pub fn parse(name: &[u8], unknown: &'static str) -> Result<Language, Error> {
        Language::named(name).ok_or(Error::new(unknown))
    }

    /// The name in lower case.
    pub fn name(self) -> &'static str {
        LANGUAGES[usize::from(self.0)].0
    }

    /// True for the language whose words have no separators.
    pub fn is_chinese(self) -> bool {
        self.name() == "chinese"
    }

    /// The stem of a word in lower case, by Snowball's rules.
    pub fn stem(self, word: &[u8]) -> Cow<'_, [u8]> {
        let text = str::from_utf8(word).ok().filter(|_| word.len() <= STEMMED_LEN_MAX);
        match text.map(|text| Stemmer::new(LANGUAGES[usize::from(self.0)].1).stem(text)) {
            Some(Cow::Owned(stem)) if !stem.is_empty() => Cow::Owned(stem.into_bytes()),
            _ => Cow::Borrowed(word),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stem(language: &str, word: &str) -> String {
        let stem = Language::named(language.as_bytes()).unwrap().stem(word.as_bytes());
        String::from_utf8(stem.into_owned()).unwrap()
    }

    #[test]
    fn each_language_has_its_own_rules() {
        for (name, rules) in LANGUAGES {
            assert!(rules.name().starts_with(name) || name == "chinese", "{name}");
        }
        assert_eq!(Language::default().name(), "english");
        assert_eq!([stem("English", "running"), stem("german", "kindern")], ["run", "kind"]);
    }

    /// Older rules of Snowball slice these words beyond their ends.
    #[test]
    fn greek_words_whose_endings_are_replaced_have_stems() {
        for word in ["αντίθετε", "ίσαίσα"] {
            assert!(word.len() >= stem("greek", word).len());
        }
    }
}
