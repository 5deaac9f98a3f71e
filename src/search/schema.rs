//! The definition of an index: which keys it covers, and which of their fields it holds.
//!
//! | file | holds |
//! |---|---|
//! | `field`, `vector` | one field of a schema, and the options of a vector field |
//! | `language` | the languages of the stemmer |
//!
//! Each type reads and writes its own words of FT.CREATE. The byte form of a definition is these
//! words, so the parser validates what the log holds, and a new option needs no new format.

mod field;
mod language;
#[cfg(test)]
mod tests;
mod vector;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) use field::WEIGHT_MAX;
pub use field::{Field, FieldKind, TagOptions, TextOptions};
pub use language::Language;
pub use vector::{EF_MAX, algorithm_name, clamp_graph_options};

use nodesync_base::codec::{BorrowedForm, ByteForm, Malformed, Reader};
use nodesync_base::types::{Level, Version};
use nodesync_base::values::json::Path;

use super::expression::Expression;
use super::text::fold;
use super::words::{Words, is_keyword, keyword, quoted, unsupported};
use super::{Cutoffs, Error, WordPairs};

/// The most fields of an index, as in Redis.
pub const FIELDS_MAX: usize = 1024;
/// The most TEXT fields of an index, as in Redis.
pub const TEXT_FIELDS_MAX: usize = 128;
/// The most prefixes of an index. A build compares each key with all of them.
pub const PREFIXES_MAX: usize = 1024;
/// The most stop words of an index, as in Redis.
pub const STOP_WORDS_MAX: usize = 1024;
/// The most bytes in all words of a definition.
pub const DEFINITION_LEN_MAX: usize = 256 << 10;

/// Stands for the version of FT.CREATE, until the log has applied it.
const NOW: Version = Version(u64::MAX);

/// The longest hidden name that a temporary index gets at its end.
const HIDDEN_NAME_LEN: usize = 32;

/// The stop words of an index that names none, in ascending order. Redis documents this list.
const DEFAULT_STOP_WORDS: [&str; 33] = [
    "a", "an", "and", "are", "as", "at", "be", "but", "by", "for", "if", "in", "into", "is", "it",
    "no", "not", "of", "on", "or", "such", "that", "the", "their", "then", "there", "these",
    "they", "this", "to", "was", "will", "with",
];

/// The length of the longest of them.
const DEFAULT_STOP_WORD_LEN_MAX: usize = {
    let (mut longest, mut rest) = (0, DEFAULT_STOP_WORDS.as_slice());
    while let [word, others @ ..] = rest {
        (longest, rest) = (if word.len() > longest { word.len() } else { longest }, others);
    }
    longest
};

/// The hash fields to which FT.ADD writes the score, the language and the payload.
pub const OWN_FIELDS: [&str; 3] = ["__score", "__language", "__payload"];

/// The byte form of a definition with synonyms or SKIPINITIALSCAN begins with these parts and this
/// word. Otherwise its second word is ON.
const EXTENDED: &[u8] = b"EXTENDED";

/// For each `FT.SYNUPDATE … SKIPINITIALSCAN` its new pairs, and the documents that they leave out.
pub type LateSynonyms = Arc<Vec<(WordPairs, Cutoffs)>>;

/// The position of a field in [`Definition::fields`].
pub type FieldId = usize;

/// The type of the keys that an index covers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Source {
    #[default]
    Hash,
    Json,
}

/// All that FT.CREATE and FT.ALTER have said about an index.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Definition {
    /// The name of the index.
    pub name: Bytes,
    /// ON.
    pub source: Source,
    /// PREFIX. There is at least one, and the empty prefix covers all keys.
    pub prefixes: Vec<Bytes>,
    /// FILTER: the condition that a document must satisfy.
    pub filter: Option<Expression>,
    /// LANGUAGE: that of a document without one of its own.
    pub language: Language,
    /// LANGUAGE_FIELD: the hash field or JSON path with a document's language.
    pub language_field: Option<Bytes>,
    /// SCORE: that of a document without one of its own, from 0 to 1.
    pub score: f64,
    /// SCORE_FIELD: the hash field or JSON path with a document's score.
    pub score_field: Option<Bytes>,
    /// PAYLOAD_FIELD: the hash field that WITHPAYLOADS returns.
    pub payload_field: Option<Bytes>,
    /// STOPWORDS, in lower case; `None` for the default list.
    pub stop_words: Option<BTreeSet<Bytes>>,
    /// NOOFFSETS. It implies NOHL. Phrases and SLOP still work.
    pub no_offsets: bool,
    /// NOHL: queries cannot ask for HIGHLIGHT or SUMMARIZE.
    pub no_highlights: bool,
    /// NOFIELDS. Only FT.INFO shows it: queries can still name a field.
    pub no_fields: bool,
    /// NOFREQS: a word counts once in a document's score, however often it occurs.
    pub no_frequencies: bool,
    /// MAXTEXTFIELDS. Only FT.INFO shows it: every index can have [`TEXT_FIELDS_MAX`].
    pub max_text_fields: bool,
    /// TEMPORARY: the index and its documents go after this time without a use.
    pub idle_time: Option<Duration>,
    /// SKIPINITIALSCAN: the index leaves out the documents up to this version.
    pub skipped_up_to: Option<Version>,
    /// SCHEMA.
    pub fields: Vec<Field>,
    /// Each synonym in lower case, with a group. Only queries use them, so the definition that an
    /// index was built by may have older ones.
    pub synonyms: WordPairs,
    /// The synonyms that do not apply to older documents.
    pub late_synonyms: LateSynonyms,
}

/// The parser admits no NaN.
impl Eq for Definition {}

impl Definition {
    /// Reads the words after FT.CREATE.
    pub fn parse(words: &[&[u8]]) -> Result<Definition, Error> {
        Definition::clamp_and_parse(&mut words.to_vec())
    }

    /// Reads the words after FT.CREATE, and applies [`clamp_graph_options`] to their fields.
    pub fn clamp_and_parse(all: &mut [&[u8]]) -> Result<Definition, Error> {
        check_len(all.iter().map(|word| word.len()).sum())?;
        let mut words = Words::new(all);
        let name = Bytes::copy_from_slice(words.value("FT.CREATE")?);
        let mut definition = Definition { name, score: 1.0, ..Definition::default() };
        while !words.accept("SCHEMA") {
            let option = words.next().ok_or(Error::new("No schema found"))?;
            definition.read_option(option, &mut words)?;
        }
        if definition.prefixes.is_empty() {
            definition.prefixes.push(Bytes::new());
        }
        if definition.no_fields && definition.max_text_fields {
            return Err(Error::new("MAXTEXTFIELDS cannot be used with NOFIELDS"));
        }
        // FT.ALTER and an import add the skipped documents, which a drop would then delete.
        if definition.idle_time.is_some() && definition.skipped_up_to.is_some() {
            return Err(Error::new("TEMPORARY cannot be used with SKIPINITIALSCAN"));
        }
        let paths =
            [&definition.language_field, &definition.score_field, &definition.payload_field];
        paths.into_iter().flatten().try_for_each(|path| definition.check_path(path))?;
        let fields_start = all.len() - words.rest().len();
        clamp_graph_options(&mut all[fields_start..]);
        definition.with_fields(Words::new(&all[fields_start..]))
    }

    /// This definition with more fields. `words` are those after FT.ALTER and the index's name.
    pub fn altered(&self, words: &[&[u8]]) -> Result<Definition, Error> {
        check_len(words.iter().map(|word| word.len()).sum())?;
        let mut words = Words::new(words);
        if words.accept("SKIPINITIALSCAN") {
            return Err(depends_on_history("SKIPINITIALSCAN"));
        }
        if !words.accept("SCHEMA") {
            return Err(Error::new("ALTER must be followed by SCHEMA"));
        }
        if !words.accept("ADD") {
            return Err(Error::new("Unknown action passed to ALTER SCHEMA"));
        }
        let mut altered = self.clone();
        altered.include_skipped();
        altered.with_fields(words)
    }

    /// Ends every SKIPINITIALSCAN. Call it for the commands after which Redis scans all keys again.
    pub fn include_skipped(&mut self) {
        (self.skipped_up_to, self.late_synonyms) = (None, Arc::default());
    }

    /// A copy with the versions of the current change, if that has SKIPINITIALSCAN for this index.
    pub fn stamped(&self, version: Version, cutoffs: &Cutoffs) -> Option<Definition> {
        if self.skips_up_to_now() {
            return Some(Definition { skipped_up_to: Some(version), ..self.clone() });
        }
        let (_, own) = self.late_synonyms.last()?;
        let mut stamped = own.0.is_empty().then(|| self.clone())?;
        Arc::make_mut(&mut stamped.late_synonyms).last_mut()?.1 = cutoffs.clone();
        Some(stamped)
    }

    /// A copy without the parts that only queries use.
    pub fn without_synonyms(&self) -> Definition {
        Definition { synonyms: WordPairs::default(), late_synonyms: Arc::default(), ..self.clone() }
    }

    /// The feature level from which a log may hold it.
    pub fn level(&self) -> Level {
        let own = if self.synonyms.is_empty() { Level::SEARCH } else { Level::LEXICON };
        let has_history = self.idle_time.is_some() || self.skipped_up_to.is_some();
        let own = if has_history { own.max(Level::TEMPORARY_INDEXES) } else { own };
        self.fields.iter().map(Field::level).fold(own, Level::max)
    }

    /// True if both make the same index of the same documents.
    pub fn indexes_like(&self, other: &Definition) -> bool {
        self.without_synonyms() == other.without_synonyms()
    }

    /// True if [`Definition::adopt`] would change it.
    pub fn would_adopt(&self, written: &[&[u8]]) -> bool {
        let paths = [&self.score_field, &self.language_field, &self.payload_field];
        let mut unset = OWN_FIELDS.into_iter().zip(paths).filter(|(_, path)| path.is_none());
        self.source == Source::Hash && unset.any(|(own, _)| written.contains(&own.as_bytes()))
    }

    /// Reads the score, the language and the payload from those [`OWN_FIELDS`] that FT.ADD has
    /// written, unless it names other fields for them. Redis does the same.
    ///
    /// # Errors
    /// The definition has become too long.
    pub fn adopt(&mut self, written: &[&[u8]]) -> Result<(), Error> {
        let paths = [&mut self.score_field, &mut self.language_field, &mut self.payload_field];
        for (own, path) in OWN_FIELDS.into_iter().zip(paths) {
            if self.source == Source::Hash && written.contains(&own.as_bytes()) {
                path.get_or_insert(own.into());
            }
        }
        check_len(self.words().iter().map(Vec::len).sum())
    }

    /// The words after FT.CREATE that make this definition, but for its synonyms and
    /// SKIPINITIALSCAN. A version of this log would mean nothing to another cluster.
    pub fn words(&self) -> Vec<Vec<u8>> {
        let mut words = vec![self.name.to_vec(), "ON".into(), self.source.name().into()];
        words.extend(["PREFIX".into(), self.prefixes.len().to_string().into()]);
        words.extend(self.prefixes.iter().map(|prefix| prefix.to_vec()));
        words.extend(["LANGUAGE".into(), self.language.name().into()]);
        words.extend(["SCORE".into(), self.score.to_string().into()]);
        if let Some(filter) = &self.filter {
            words.extend(["FILTER".into(), filter.text().to_vec()]);
        }
        for (option, value) in [
            ("LANGUAGE_FIELD", &self.language_field),
            ("SCORE_FIELD", &self.score_field),
            ("PAYLOAD_FIELD", &self.payload_field),
        ] {
            if let Some(value) = value {
                words.extend([option.into(), value.to_vec()]);
            }
        }
        if let Some(stop_words) = &self.stop_words {
            words.extend(["STOPWORDS".into(), stop_words.len().to_string().into()]);
            words.extend(stop_words.iter().map(|word| word.to_vec()));
        }
        if let Some(idle_time) = self.idle_time {
            words.extend(["TEMPORARY".into(), idle_time.as_secs().to_string().into()]);
        }
        words.extend(self.flags().into_iter().map(Vec::from));
        words.push("SCHEMA".into());
        self.fields.iter().for_each(|field| field.put_words(&mut words));
        words
    }

    /// A hash of all that decides the contents of its index.
    pub fn digest(&self) -> u64 {
        let seed = self.skipped_up_to.unwrap_or_default().0;
        self.words().iter().fold(seed, |digest, word| xxh3_64_with_seed(word, digest))
    }

    /// The options without an argument that are set, in the order of FT.INFO.
    pub fn flags(&self) -> Vec<&'static str> {
        field::names_of_set(&[
            ("NOFREQS", self.no_frequencies),
            ("NOFIELDS", self.no_fields),
            ("NOOFFSETS", self.no_offsets),
            ("NOHL", self.no_highlights),
            ("MAXTEXTFIELDS", self.max_text_fields),
        ])
    }

    /// Checks that each key which the index can cover has one of the `allowed` prefixes.
    ///
    /// # Errors
    /// The reply to a user who has the right to only those.
    pub fn check_within(&self, allowed: &[Bytes]) -> Result<(), Error> {
        if self.prefixes.iter().all(|own| allowed.iter().any(|start| own.starts_with(start))) {
            return Ok(());
        }
        Err(Error::new("NOPERM No permissions to access a key"))
    }

    /// The most bytes by which it grows when it is dropped, and gets a hidden name.
    pub fn reserved_len(&self) -> usize {
        self.idle_time.map_or(0, |_| HIDDEN_NAME_LEN.saturating_sub(self.name.len()))
    }

    /// True if `key` has one of the prefixes.
    pub fn covers(&self, key: &[u8]) -> bool {
        self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    /// The prefixes that cover the same keys, so that no key has two of them. Ascending.
    pub fn distinct_prefixes(&self) -> Vec<&Bytes> {
        let mut prefixes = Vec::from_iter(&self.prefixes);
        prefixes.sort_unstable();
        prefixes.dedup_by(|longer, kept| longer.starts_with(kept));
        prefixes
    }

    /// True if SKIPINITIALSCAN keeps a document of this version out.
    pub fn skips(&self, version: Version) -> bool {
        Some(version) <= self.skipped_up_to
    }

    /// True if it has SKIPINITIALSCAN, and the log has not given it a version yet.
    pub fn skips_up_to_now(&self) -> bool {
        self.skipped_up_to == Some(NOW)
    }

    /// The field that queries call `name`.
    pub fn field_id(&self, name: &[u8]) -> Option<FieldId> {
        self.fields.iter().position(|field| field.name == name)
    }

    /// The field with this name, or else the first one with this path.
    pub fn find(&self, name: &[u8]) -> Option<FieldId> {
        self.field_id(name).or_else(|| self.fields.iter().position(|field| field.path == name))
    }

    /// True if the index leaves out this word, which is in lower case.
    pub fn is_stop_word(&self, word: &[u8]) -> bool {
        match &self.stop_words {
            Some(stop_words) => stop_words.contains(word),
            // Most words are longer.
            None if word.len() > DEFAULT_STOP_WORD_LEN_MAX => false,
            None => DEFAULT_STOP_WORDS.binary_search_by(|it| it.as_bytes().cmp(word)).is_ok(),
        }
    }

    fn read_option(&mut self, word: &[u8], words: &mut Words<'_>) -> Result<(), Error> {
        let option = keyword(word);
        let mut value = || words.value(&option).map(Bytes::copy_from_slice);
        match option.as_str() {
            "ON" => self.source = Source::named(&value()?)?,
            "FILTER" => self.filter = Some(Expression::parse(&value()?)?),
            "LANGUAGE" => self.language = Language::parse(&value()?, "Invalid language")?,
            "LANGUAGE_FIELD" => self.language_field = Some(value()?),
            "SCORE_FIELD" => self.score_field = Some(value()?),
            "PAYLOAD_FIELD" => self.payload_field = Some(value()?),
            "SCORE" => {
                let score = words.number("SCORE").ok().filter(|it| (0.0..=1.0).contains(it));
                self.score = score.ok_or(Error::new("Invalid score"))?;
            }
            "PREFIX" => {
                let prefixes = words.list("PREFIX")?;
                check_count(prefixes.len(), PREFIXES_MAX, "prefixes")?;
                self.prefixes = prefixes.iter().map(|it| Bytes::copy_from_slice(it)).collect();
            }
            "STOPWORDS" => {
                let list = words.list("STOPWORDS")?;
                check_count(list.len(), STOP_WORDS_MAX, "stop words")?;
                self.stop_words =
                    Some(list.iter().map(|it| fold(it).into_owned().into()).collect());
            }
            // A highlight marks positions, so it needs them.
            "NOOFFSETS" => (self.no_offsets, self.no_highlights) = (true, true),
            "NOHL" => self.no_highlights = true,
            "NOFIELDS" => self.no_fields = true,
            "NOFREQS" => self.no_frequencies = true,
            "MAXTEXTFIELDS" => self.max_text_fields = true,
            "TEMPORARY" => self.idle_time = Some(Duration::from_secs(words.unsigned(&option)?)),
            "SKIPINITIALSCAN" => self.skipped_up_to = Some(NOW),
            "INDEXALL" | "ASYNC" => return Err(unsupported(&option)),
            _ => return Err(Error::new(format!("Unknown argument `{}`", quoted(word)))),
        }
        Ok(())
    }

    /// Adds the fields in `words`, and checks the whole.
    fn with_fields(mut self, mut words: Words<'_>) -> Result<Definition, Error> {
        if words.rest().is_empty() {
            return Err(Error::new("Fields arguments are missing"));
        }
        let mut text_count = self.fields.iter().filter(|field| field.text().is_some()).count();
        while let Some(path) = words.next() {
            let mut field = Field::parse(path, &mut words, self.source)?;
            if self.field_id(&field.name).is_some() {
                let name = quoted(&field.name);
                return Err(Error::new(format!("Duplicate field in schema - {name}")));
            }
            self.check_path(path)?;
            check_count(self.fields.len() + 1, FIELDS_MAX, "fields")?;
            if let FieldKind::Text(options) = &mut field.kind {
                check_count(text_count + 1, TEXT_FIELDS_MAX, "TEXT fields")?;
                options.ordinal = text_count as u8;
                text_count += 1;
            }
            self.fields.push(field);
        }
        // The log holds these words, which spell out the defaults. They must parse again.
        check_len(self.reserved_len() + self.words().iter().map(Vec::len).sum::<usize>())?;
        Ok(self)
    }

    fn check_path(&self, path: &[u8]) -> Result<(), Error> {
        if self.source == Source::Json && Path::parse(path).is_err() {
            return Err(Error::new(format!("Invalid JSONPath '{}'", quoted(path))));
        }
        Ok(())
    }
}

impl ByteForm for Definition {
    fn put(&self, out: &mut Vec<u8>) {
        let own = self.words();
        let (mut extension, mut words) = (Vec::new(), Vec::new());
        if !self.synonyms.is_empty() || self.skipped_up_to.is_some() {
            self.synonyms.put(&mut extension);
            self.late_synonyms.put(&mut extension);
            self.skipped_up_to.put(&mut extension);
            words.extend([&extension[..], EXTENDED]);
        }
        words.extend(own.iter().map(Vec::as_slice));
        words.encode(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Definition, Malformed> {
        let words = Vec::<&[u8]>::decode(reader)?;
        let (((synonyms, late), skipped_up_to), words) = match &words[..] {
            [extension, EXTENDED, words @ ..] => (ByteForm::from_bytes(extension)?, words),
            words => (((WordPairs::default(), Vec::new()), None), words),
        };
        let parsed = Definition::parse(words).map_err(|_| Malformed("definition of an index"))?;
        Ok(Definition { synonyms, late_synonyms: Arc::new(late), skipped_up_to, ..parsed })
    }
}

impl Source {
    /// The word after ON.
    pub fn name(self) -> &'static str {
        match self {
            Source::Hash => "HASH",
            Source::Json => "JSON",
        }
    }

    fn named(word: &[u8]) -> Result<Source, Error> {
        let source =
            [Source::Hash, Source::Json].into_iter().find(|it| is_keyword(word, it.name()));
        source.ok_or_else(|| Error::new(format!("Invalid rule type: {}", quoted(word))))
    }
}

fn check_count(count: usize, max: usize, what: &str) -> Result<(), Error> {
    if count > max {
        return Err(Error::new(format!("Schema is limited to {max} {what}")));
    }
    Ok(())
}

fn check_len(len: usize) -> Result<(), Error> {
    check_count(len, DEFINITION_LEN_MAX, "bytes")
}

fn depends_on_history(option: &str) -> Error {
    Error::new(format!(
        "{option} is not supported: every node derives an index from its definition and the keys"
    ))
}
