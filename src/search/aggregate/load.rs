//! The properties of a match.

use bytes::Bytes;

use crate::document::DIALECT_OF_ARRAYS;
use crate::expression::Datum;
use crate::index::Match;
use crate::schema::{Definition, Field, FieldId, FieldKind, Source};
use crate::{Budget, Error};

/// The property with a document's key.
const KEY: &[u8] = b"__key";

/// Where the values of a column come from.
#[derive(Clone, Debug)]
pub enum Origin {
    Key,
    Score,
    /// The distance that the query yields under this name.
    Distance(Bytes),
    /// A field of the schema, another field of a hash, or a path; and the dialect to read it in.
    Field(Bytes, u8),
    /// A NUMERIC field, and its origin where the index does not hold exactly one number.
    Number(FieldId, Box<Origin>),
    /// A field as SORTBY sees it.
    SortKey(FieldId),
    /// `LOAD *`: a list of names, each with its value after it. It has the dialect too.
    All(u8),
    /// The list behind `matched_terms`.
    MatchedTerms,
    /// A copy of a score of FT.HYBRID, which only the merge knows.
    Fused(FusedColumn),
}

/// The first columns of each row of FT.HYBRID, in their order. No clause can change them.
#[derive(Clone, Copy, Debug)]
pub enum FusedColumn {
    Text,
    Distance,
    Similarity,
    Combined,
}

impl Origin {
    /// The origin of an argument of LOAD.
    pub fn named(name: &[u8], definition: &Definition, dialect: u8) -> Origin {
        if name == KEY {
            return Origin::Key;
        }
        let origin = Origin::Field(Bytes::copy_from_slice(name), dialect);
        // The index does not tell the JSON values `1` and `[1]` apart, and a reply does.
        if definition.source == Source::Hash { origin.by_index(definition) } else { origin }
    }

    /// The origin of a property that no LOAD names; `None` if it needs one.
    pub fn implied(name: &[u8], definition: &Definition, dialect: u8) -> Option<Origin> {
        let Some(id) = definition.field_id(name) else {
            return (name == KEY).then_some(Origin::Key);
        };
        // Without LOAD, Redis reads its copy of a SORTABLE string: in lower case for a hash, and
        // the first of several for JSON.
        let has_arrays = definition.source == Source::Json && dialect >= DIALECT_OF_ARRAYS;
        let reads_copy = has_copy(&definition.fields[id]) && !has_arrays;
        let origin =
            if reads_copy { Origin::SortKey(id) } else { Origin::named(name, definition, dialect) };
        Some(if dialect < DIALECT_OF_ARRAYS { origin.by_index(definition) } else { origin })
    }

    /// This origin, but a NUMERIC field comes from the index, which is much faster than the record.
    fn by_index(self, definition: &Definition) -> Origin {
        match &self {
            Origin::Field(name, _)
                if let Some(id) = definition.field_id(name)
                    && definition.fields[id].kind == FieldKind::Numeric =>
            {
                // Of the numbers in an array the first counts, as the only one does.
                let is_json = definition.source == Source::Json;
                Origin::Number(id, Box::new(if is_json { Origin::SortKey(id) } else { self }))
            }
            _ => self,
        }
    }

    /// The origin of the value to compute with, if that differs from the value that a reply shows.
    /// From dialect 3 on a reply shows all matches of a path as JSON, and Redis computes with the
    /// first.
    pub fn operand(&self, definition: &Definition) -> Option<Origin> {
        match self {
            Origin::Field(name, DIALECT_OF_ARRAYS..) if definition.source == Source::Json => {
                let first = Origin::Field(name.clone(), DIALECT_OF_ARRAYS - 1).by_index(definition);
                let copied =
                    definition.field_id(name).filter(|id| has_copy(&definition.fields[*id]));
                Some(copied.map_or(first, Origin::SortKey))
            }
            _ => None,
        }
    }

    /// The value of one match.
    pub fn load(&self, found: &Match<'_>, budget: &mut Budget<'_>) -> Result<Option<Datum>, Error> {
        // Adding 0 turns a negative zero into the positive one, with which it compares as equal.
        let number = |number: f64| Datum::Number(number + 0.0);
        Ok(match self {
            Origin::Key => Some(Datum::string(found.record.key())),
            Origin::MatchedTerms => found.terms(budget)?,
            Origin::Fused(_) => None,
            Origin::Score => Some(number(found.score)),
            Origin::Distance(name) => found.distance(name).map(number),
            Origin::Field(name, dialect) => found.document().datum(name, *dialect, budget)?,
            Origin::Number(id, otherwise) => match found.number(*id) {
                Some(number) => Some(Datum::Number(number)),
                None => otherwise.load(found, budget)?,
            },
            Origin::SortKey(id) => {
                let key = found.document().sort_key(*id, budget)?;
                key.map(|key| key.to_datum(budget)).transpose()?
            }
            Origin::All(dialect) => {
                let fields = found.document().all(*dialect, budget)?.into_iter();
                let items = fields.flat_map(|(name, value)| [Datum::String(name), value]);
                Some(Datum::List(budget.collect(items)?.into()))
            }
        })
    }
}

/// True for a SORTABLE string, of which Redis keeps a copy.
fn has_copy(field: &Field) -> bool {
    field.is_sortable && matches!(field.kind, FieldKind::Text(_) | FieldKind::Tag(_))
}
