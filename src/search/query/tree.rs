//! A parsed query: its fields are resolved, and its parameters are put in.

use bytes::Bytes;
use nodesync_base::types::Version;
use nodesync_base::values::geo::{Point, Unit};

use crate::schema::{Definition, FieldId, LateSynonyms};
use crate::shape::Relation;
use crate::{Budget, Error, WordPairs};

/// A condition on documents.
///
/// The parser has checked that each field has the type that its node needs, has dropped the bare
/// stop words, and has folded words and tags as the index folds them. It has not stemmed.
#[derive(Clone, Debug, PartialEq)]
pub enum Query {
    /// `*`: every document.
    All,
    /// No document: the query has only stop words, or asks for a field that the index lacks.
    Nothing,
    /// `a b`.
    And(Vec<Query>),
    /// `(a b)=>{$slop: 1; $inorder: true}`: an intersection whose words must be close together.
    Near {
        /// The parts. Those without positions, such as tags, only have to match.
        parts: Vec<Query>,
        /// The most other words between the parts; `None` for any number.
        slop: Option<u32>,
        /// True if the parts must occur in this order.
        in_order: bool,
    },
    /// `a | b`.
    Or(Vec<Query>),
    /// `-a`.
    Not(Box<Query>),
    /// `~a`: every document, and a higher score for those that match.
    Optional(Box<Query>),
    /// `a=>{$weight: 2}`: a factor of the score.
    Weighted(f64, Box<Query>),
    /// A word or a pattern in one of these TEXT fields. The empty word is `""` (INDEXEMPTY).
    Text(TextFields, Pattern),
    /// `"a b"`: these words in a row, without stemming. There is at least one.
    Phrase(TextFields, Vec<Bytes>),
    /// `"the king"`: a phrase that the index cannot decide alone.
    Literal(Box<Literal>),
    /// `@f:{a | b*}`: any of these tags.
    Tags(FieldId, Vec<Pattern>),
    /// `@f:[1 (2]` or `@f>=1`.
    Numeric(FieldId, NumericRange),
    /// `@f:[lon lat radius unit]`.
    Geo(FieldId, Circle),
    /// `@f:[WITHIN $shape]`. The evaluation reads the text, because its check needs a budget.
    Shape(FieldId, Relation, Bytes),
    /// `ismissing(@f)`.
    Missing(FieldId),
    /// `@f:[VECTOR_RANGE radius $vector]`.
    VectorRange(Box<VectorRange>),
    /// `filter=>[KNN k @f $vector]`. It is only ever the root.
    Knn(Box<Knn>),
}

/// A phrase with stop words, or with breaks between ideographs. The text of a document decides.
#[derive(Clone, Debug, PartialEq)]
pub struct Literal {
    /// The fields that may have it.
    pub fields: TextFields,
    /// Its words, with the stop words. An empty word allows a break before the next one, which is
    /// not empty.
    pub words: Vec<Bytes>,
    /// The query for its indexed words.
    pub candidates: Query,
}

/// The words or tags that a leaf of a query matches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pattern {
    /// `a`: this tag; or this word, and the words with its stem unless the query is VERBATIM.
    Word(Bytes),
    /// `a*`.
    Prefix(Bytes),
    /// `*a`.
    Suffix(Bytes),
    /// `*a*`.
    Infix(Bytes),
    /// `w'a?b*'`, as a pattern of `types::glob`.
    Wildcard(Bytes),
    /// `%a%`: the words within this Levenshtein distance, which is from 1 to 3.
    Fuzzy(Bytes, u8),
    /// `a`, if it has synonyms or a PHONETIC field. It matches all that [`Pattern::Word`] matches.
    Expanded(Box<ExpandedWord>),
}

/// A word with synonyms or with a phonetic code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpandedWord {
    /// The word.
    pub word: Bytes,
    /// Its phonetic code.
    pub sound: Option<Vec<u8>>,
    /// All synonyms of the index, or none.
    pub synonyms: WordPairs,
    /// Those of them that do not apply to older documents.
    pub late_synonyms: LateSynonyms,
}

impl ExpandedWord {
    /// Its groups of synonyms.
    pub fn groups(&self) -> impl Iterator<Item = &[u8]> {
        self.synonyms.seconds_of(&self.word)
    }

    /// The version of this log up to which a word does not put its documents into a group.
    pub fn cutoff(&self, word: &[u8], group: &[u8], log: u64) -> Option<Version> {
        self.late_synonyms.iter().find(|(pairs, _)| pairs.contains((word, group)))?.1.of(log)
    }

    /// The words of a group. The budget holds the memory for a term of each.
    pub fn members(&self, group: &[u8], budget: &mut Budget<'_>) -> Result<Vec<&[u8]>, Error> {
        budget.spend(self.synonyms.len() as u64)?;
        let mut members = Vec::new();
        for (word, _) in self.synonyms.iter().filter(|pair| pair.1 == group) {
            budget.hold(128 + word.len())?;
            budget.push(&mut members, word)?;
        }
        Ok(members)
    }
}

impl Pattern {
    /// The pattern of `text` with a star before it, after it, on both sides or on neither.
    pub(super) fn affixed(text: Bytes, has_star_before: bool, has_star_after: bool) -> Pattern {
        match (has_star_before, has_star_after) {
            (false, false) => Pattern::Word(text),
            // An empty parameter must not match every term. The empty glob matches none.
            _ if text.is_empty() => Pattern::Wildcard(text),
            (false, true) => Pattern::Prefix(text),
            (true, false) => Pattern::Suffix(text),
            (true, true) => Pattern::Infix(text),
        }
    }
}

/// A set of TEXT fields: one bit for each field's ordinal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TextFields(pub u128);

impl TextFields {
    /// All TEXT fields.
    pub const ALL: TextFields = TextFields(u128::MAX);

    /// The TEXT fields among those with these names. An empty list stands for all fields.
    pub fn named(names: &[impl AsRef<[u8]>], definition: &Definition) -> TextFields {
        if names.is_empty() {
            return TextFields::ALL;
        }
        let fields = names.iter().filter_map(|name| definition.field_id(name.as_ref()));
        let texts = fields.map(|id| &definition.fields[id]).filter_map(|field| field.text());
        TextFields(texts.fold(0, |fields, text| fields | 1 << text.ordinal))
    }

    /// True if it has the field with this ordinal.
    pub fn contains(self, ordinal: u8) -> bool {
        self.0 >> ordinal & 1 == 1
    }
}

/// An interval of numbers. Its ends may be infinite and are never NaN. It is empty if `min > max`.
#[derive(Clone, Copy, Debug, PartialEq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct NumericRange {
    pub min: f64,
    pub max: f64,
    pub excludes_min: bool,
    pub excludes_max: bool,
}

impl NumericRange {
    /// True if `number` lies in the interval.
    pub fn contains(&self, number: f64) -> bool {
        (number > self.min || (number == self.min && !self.excludes_min))
            && (number < self.max || (number == self.max && !self.excludes_max))
    }
}

/// The places within a distance of a centre.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Circle {
    /// The centre, which is on the map.
    pub centre: Point,
    /// The radius in `unit`, which is positive and finite.
    pub radius: f64,
    /// The unit of the radius.
    pub unit: Unit,
}

/// The documents with a vector within a distance of a given one.
#[derive(Clone, Debug, PartialEq)]
pub struct VectorRange {
    /// The VECTOR field.
    pub field: FieldId,
    /// The given vector, which has the field's type and dimensions.
    pub vector: Bytes,
    /// The greatest distance. It is not negative.
    pub radius: f64,
    /// `$EPSILON`.
    pub epsilon: Option<f64>,
    /// `$YIELD_DISTANCE_AS`: the name of the distance in results.
    pub distance_name: Option<Bytes>,
}

/// The `k` documents nearest to a vector, among those that match a filter.
#[derive(Clone, Debug, PartialEq)]
pub struct Knn {
    /// The query before `=>`.
    pub filter: Query,
    /// The number of documents. It may be 0, or far more than the index has.
    pub k: usize,
    /// The VECTOR field.
    pub field: FieldId,
    /// The vector, which has the field's type and dimensions.
    pub vector: Bytes,
    /// EF_RUNTIME.
    pub ef_runtime: Option<usize>,
    /// The name of the distance in results: the word after AS, or else `__FIELD_score`.
    pub distance_name: Bytes,
}

impl Query {
    /// The queries directly below this one.
    pub fn children(&self) -> &[Query] {
        match self {
            Query::And(parts) | Query::Or(parts) | Query::Near { parts, .. } => parts,
            Query::Not(part) | Query::Optional(part) | Query::Weighted(_, part) => {
                std::slice::from_ref(part)
            }
            Query::Knn(knn) => std::slice::from_ref(&knn.filter),
            Query::Literal(literal) => std::slice::from_ref(&literal.candidates),
            _ => &[],
        }
    }

    /// The names of the distances that the query yields. That of KNN is the first.
    pub fn distance_names(&self) -> Vec<&Bytes> {
        let mut names = match self {
            Query::Knn(knn) => vec![&knn.distance_name],
            Query::VectorRange(range) => range.distance_name.iter().collect(),
            _ => Vec::new(),
        };
        names.extend(self.children().iter().flat_map(Query::distance_names));
        names
    }
}
