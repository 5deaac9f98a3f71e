//! One field of a schema.

use bytes::Bytes;
use nodesync_base::types::Level;

use super::{Source, vector};
use crate::shape::CoordinateSystem;
use crate::vector::VectorOptions;
use crate::words::{Words, bad_arguments, keyword, quoted};
use crate::{Error, phonetic};

/// The greatest weight of a field or of a part of a query. It keeps every score finite.
pub const WEIGHT_MAX: f64 = 1e9;

/// A value of each document that the index holds.
#[derive(Clone, Debug, PartialEq)]
pub struct Field {
    /// The hash field or JSON path that has the value.
    pub path: Bytes,
    /// The name in queries: the word after AS, or else the path.
    pub name: Bytes,
    /// The type, with its options.
    pub kind: FieldKind,
    /// SORTABLE.
    pub is_sortable: bool,
    /// UNF: a sort compares the value as it is, not in lower case.
    pub is_unnormalized: bool,
    /// False after NOINDEX: no query matches the field.
    pub is_indexed: bool,
    /// INDEXMISSING: `ismissing` finds the documents without the field.
    pub indexes_missing: bool,
    /// INDEXEMPTY: `""` finds the documents in which the field is the empty string.
    pub indexes_empty: bool,
    /// WITHSUFFIXTRIE. It changes no result.
    pub has_suffix_trie: bool,
}

/// The type of a field.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum FieldKind {
    Text(TextOptions),
    Tag(TagOptions),
    Numeric,
    Geo,
    Shape(CoordinateSystem),
    Vector(VectorOptions),
}

/// The options of a TEXT field.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct TextOptions {
    /// The number of TEXT fields before this one.
    pub ordinal: u8,
    /// WEIGHT: how often each occurrence of a word counts.
    pub weight: f64,
    /// False after NOSTEM.
    pub is_stemmed: bool,
    /// PHONETIC.
    pub is_phonetic: bool,
}

impl TextOptions {
    /// The phonetic code under which the field indexes a word in lower case, if it does.
    pub fn sound_of(&self, word: &[u8]) -> Option<Vec<u8>> {
        let is_coded = self.is_phonetic && word.len() >= phonetic::CODED_LEN_MIN;
        if is_coded { phonetic::code(word) } else { None }
    }
}

/// The options of a TAG field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TagOptions {
    /// SEPARATOR. Without the option it is a comma for hashes, and JSON strings are not split.
    pub separator: Option<u8>,
    /// CASESENSITIVE.
    pub is_case_sensitive: bool,
}

impl FieldKind {
    /// The word in a schema.
    pub fn name(&self) -> &'static str {
        match self {
            FieldKind::Text(_) => "TEXT",
            FieldKind::Tag(_) => "TAG",
            FieldKind::Numeric => "NUMERIC",
            FieldKind::Geo => "GEO",
            FieldKind::Shape(_) => "GEOSHAPE",
            FieldKind::Vector(_) => "VECTOR",
        }
    }

    fn parse(name: &[u8], words: &mut Words<'_>, source: Source) -> Result<FieldKind, Error> {
        let name = quoted(name);
        let Some(word) = words.next() else {
            return Err(Error::new(format!("Field `{name}` does not have a type")));
        };
        Ok(match keyword(word).as_str() {
            "TEXT" => FieldKind::Text(TextOptions {
                ordinal: 0,
                weight: 1.0,
                is_stemmed: true,
                is_phonetic: false,
            }),
            "TAG" => {
                let separator = (source == Source::Hash).then_some(b',');
                FieldKind::Tag(TagOptions { separator, is_case_sensitive: false })
            }
            "NUMERIC" => FieldKind::Numeric,
            "GEO" => FieldKind::Geo,
            "VECTOR" => FieldKind::Vector(vector::parse(words)?),
            "GEOSHAPE" if words.accept("FLAT") => FieldKind::Shape(CoordinateSystem::Flat),
            "GEOSHAPE" => {
                words.accept("SPHERICAL");
                FieldKind::Shape(CoordinateSystem::Spherical)
            }
            _ => return Err(Error::new(format!("Invalid field type for field `{name}`"))),
        })
    }
}

impl Field {
    /// Reads the words after the field's path, up to the path of the next field.
    pub(super) fn parse(
        path: &[u8],
        words: &mut Words<'_>,
        source: Source,
    ) -> Result<Field, Error> {
        let mut name = path;
        if words.accept("AS") {
            name = words.next().ok_or(Error::new("AS requires an argument"))?;
        }
        // After an option, `AS AS TEXT` would read as an alias of that option.
        if keyword(path) == "AS" && is_type(name) && !is_shape(name) {
            return Err(Error::new("A field `AS` cannot have the name of a type"));
        }
        let mut field = Field {
            path: Bytes::copy_from_slice(path),
            name: Bytes::copy_from_slice(name),
            kind: FieldKind::parse(name, words, source)?,
            is_sortable: false,
            is_unnormalized: false,
            is_indexed: true,
            indexes_missing: false,
            indexes_empty: false,
            has_suffix_trie: false,
        };
        while !starts_field(*words) && field.read_option(words)? {}
        if field.indexes_missing && !field.is_indexed {
            let name = quoted(name);
            return Err(Error::new(format!(
                "Field `{name}` cannot be defined with both `NOINDEX` and `INDEXMISSING`"
            )));
        }
        // Redis normalizes only the strings of hashes, and no tag whose case counts.
        let is_case_sensitive = field.tag().is_some_and(|tag| tag.is_case_sensitive);
        let is_raw =
            source == Source::Json || is_case_sensitive || field.kind == FieldKind::Numeric;
        field.is_unnormalized = field.is_sortable && (field.is_unnormalized || is_raw);
        Ok(field)
    }

    /// Reads one option. Returns false if the next word is no option of this type of field.
    fn read_option(&mut self, words: &mut Words<'_>) -> Result<bool, Error> {
        let mut rest = *words;
        let option = keyword(rest.next().unwrap_or_default());
        match (option.as_str(), &mut self.kind) {
            ("INDEXMISSING", _) => self.indexes_missing = true,
            (_, FieldKind::Vector(_)) => return Ok(false),
            ("SORTABLE", _) => self.is_sortable = true,
            ("UNF", _) => self.is_unnormalized = true,
            ("NOINDEX", _) => self.is_indexed = false,
            ("INDEXEMPTY", FieldKind::Text(_) | FieldKind::Tag(_)) => self.indexes_empty = true,
            ("WITHSUFFIXTRIE", FieldKind::Text(_) | FieldKind::Tag(_)) => {
                self.has_suffix_trie = true
            }
            ("NOSTEM", FieldKind::Text(text)) => text.is_stemmed = false,
            ("PHONETIC", FieldKind::Text(text)) => {
                read_matcher(&mut rest)?;
                text.is_phonetic = true;
            }
            ("WEIGHT", FieldKind::Text(text)) => {
                text.weight = rest.number("weight")?;
                if !(0.0..=WEIGHT_MAX).contains(&text.weight) {
                    return Err(bad_arguments("weight", "Value is outside acceptable bounds"));
                }
            }
            ("CASESENSITIVE", FieldKind::Tag(tag)) => tag.is_case_sensitive = true,
            ("SEPARATOR", FieldKind::Tag(tag)) => tag.separator = Some(read_separator(&mut rest)?),
            _ => return Ok(false),
        }
        *words = rest;
        Ok(true)
    }

    /// Appends the words that make this field.
    pub(super) fn put_words(&self, words: &mut Vec<Vec<u8>>) {
        // With AS, a path that is spelled like an option is still read as a path.
        words.extend([
            self.path.to_vec(),
            "AS".into(),
            self.name.to_vec(),
            self.kind.name().into(),
        ]);
        match &self.kind {
            FieldKind::Text(text) => {
                words.extend(["WEIGHT".into(), text.weight.to_string().into()]);
                if text.is_phonetic {
                    words.extend(["PHONETIC".into(), "dm:en".into()]);
                }
            }
            FieldKind::Tag(TagOptions { separator: Some(separator), .. }) => {
                words.extend(["SEPARATOR".into(), vec![*separator]]);
            }
            FieldKind::Shape(system) => words.push(system.name().into()),
            FieldKind::Vector(options) => vector::put_words(options, words),
            _ => {}
        }
        // An export is for Redis too, which takes these three only after all other options.
        let mut flags = self.flags();
        flags.sort_by_key(|flag| matches!(*flag, "SORTABLE" | "UNF" | "NOINDEX"));
        words.extend(flags.into_iter().map(Vec::from));
    }

    /// The options without an argument that are set, in the order of FT.INFO.
    pub fn flags(&self) -> Vec<&'static str> {
        names_of_set(&[
            ("CASESENSITIVE", self.tag().is_some_and(|tag| tag.is_case_sensitive)),
            ("SORTABLE", self.is_sortable),
            ("UNF", self.is_unnormalized),
            ("NOSTEM", self.text().is_some_and(|text| !text.is_stemmed)),
            ("NOINDEX", !self.is_indexed),
            ("WITHSUFFIXTRIE", self.has_suffix_trie),
            ("INDEXEMPTY", self.indexes_empty),
            ("INDEXMISSING", self.indexes_missing),
        ])
    }

    /// The feature level from which a log may hold it.
    pub fn level(&self) -> Level {
        match self.kind {
            FieldKind::Text(TextOptions { is_phonetic: true, .. }) => Level::LEXICON,
            FieldKind::Shape(_) => Level::SHAPES,
            _ => Level::SEARCH,
        }
    }

    /// The options, if this is a TEXT field.
    pub fn text(&self) -> Option<&TextOptions> {
        if let FieldKind::Text(options) = &self.kind { Some(options) } else { None }
    }

    /// The options, if this is a TAG field.
    pub fn tag(&self) -> Option<&TagOptions> {
        if let FieldKind::Tag(options) = &self.kind { Some(options) } else { None }
    }

    /// The options, if this is a VECTOR field.
    pub fn vector(&self) -> Option<&VectorOptions> {
        if let FieldKind::Vector(options) = &self.kind { Some(options) } else { None }
    }
}

/// True if the next words are `PATH AS NAME TYPE`, or `weight TYPE`. A field may be called like an
/// option, and `weight` is a common name.
fn starts_field(words: Words<'_>) -> bool {
    match words.rest() {
        // Released logs may have an option before a field `AS` with the name `geoshape`.
        [_, path, alias, name, kind, ..]
            if [path, alias].iter().all(|it| keyword(it) == "AS")
                && is_shape(name)
                && is_type(kind) =>
        {
            false
        }
        [_, alias, _, kind, ..] if keyword(alias) == "AS" && is_type(kind) => true,
        [path, kind, ..] => matches!(&*keyword(path), "WEIGHT" | "SEPARATOR") && is_type(kind),
        _ => false,
    }
}

fn is_type(word: &[u8]) -> bool {
    ["TEXT", "TAG", "NUMERIC", "GEO", "GEOSHAPE", "VECTOR"].contains(&keyword(word).as_str())
}

fn is_shape(word: &[u8]) -> bool {
    keyword(word) == "GEOSHAPE"
}

/// Reads the argument of PHONETIC. As in Redis, all its languages have the same codes.
fn read_matcher(words: &mut Words<'_>) -> Result<(), Error> {
    match words.next() {
        Some(b"dm:en" | b"dm:fr" | b"dm:pt" | b"dm:es") => Ok(()),
        Some(_) => Err(Error::new(
            "Matcher Format: <2 chars algorithm>:<2 chars language>. Support algorithms: double \
             metaphone (dm). Supported languages: English (en), French (fr), Portuguese (pt) and \
             Spanish (es)",
        )),
        None => Err(Error::new("PHONETIC requires an argument")),
    }
}

fn read_separator(words: &mut Words<'_>) -> Result<u8, Error> {
    match words.next() {
        Some(&[separator]) => Ok(separator),
        Some(word) => Err(Error::new(format!(
            "Tag separator must be a single character. Got `{}`",
            quoted(word)
        ))),
        None => Err(Error::new("SEPARATOR requires an argument")),
    }
}

/// The names of the flags that are true.
pub(super) fn names_of_set(flags: &[(&'static str, bool)]) -> Vec<&'static str> {
    flags.iter().filter(|(_, is_set)| *is_set).map(|(name, _)| *name).collect()
}
