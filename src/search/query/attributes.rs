//! What follows `=>`: the attributes of a part, and KNN. Also VECTOR_RANGE, which needs attributes.

use std::collections::BTreeSet;

use bytes::Bytes;
use nodesync_base::types::parse_integer;

use super::expansion::set_phonetic;
use super::parser::{Parsed, Parser, indexed_field};
use super::phrases::loose_phrase;
use super::scanner::{is_word_byte, unescape};
use super::tree::{Knn, Query, VectorRange};
use crate::Error;
use crate::schema::{Definition, EF_MAX, FieldId, WEIGHT_MAX};
use crate::vector::{Algorithm, Metric};
use crate::words::{is_keyword, keyword, parse_number, quoted, unsupported};

/// The most conditions on vectors in a query that yield a distance. Each result holds them all.
const DISTANCES_MAX: usize = 16;

/// `$name: value`.
#[derive(Clone, Copy)]
struct Attribute<'a> {
    name: &'a [u8],
    value: &'a [u8],
}

impl Attribute<'_> {
    fn invalid(self) -> Error {
        let name = quoted(self.name).to_ascii_lowercase();
        Error::new(format!("Invalid value ({}) for `{name}`", quoted(self.value)))
    }

    fn unknown(self) -> Error {
        Error::new(format!("Invalid attribute {}", quoted(self.name)))
    }

    fn number(self, max: f64) -> Result<f64, Error> {
        parse_number(self.value).filter(|it| (0.0..=max).contains(it)).ok_or_else(|| self.invalid())
    }

    fn integer(self, min: i64, max: i64) -> Result<i64, Error> {
        parse_integer(self.value)
            .filter(|it| (min..=max).contains(it))
            .ok_or_else(|| self.invalid())
    }

    fn flag(self) -> Result<bool, Error> {
        match keyword(self.value).as_str() {
            "TRUE" | "1" => Ok(true),
            "FALSE" | "0" => Ok(false),
            _ => Err(self.invalid()),
        }
    }
}

impl<'a> Parser<'a> {
    /// Reads `=>{…}` if that is next.
    fn attributes(&mut self) -> Result<Vec<Attribute<'a>>, Error> {
        let mut attributes = Vec::new();
        self.scanner.peek();
        let after_arrow = self.scanner.rest().strip_prefix(b"=>").unwrap_or_default();
        if !after_arrow.trim_ascii_start().starts_with(b"{") {
            return Ok(attributes);
        }
        self.scanner.expect("=>")?;
        self.scanner.expect("{")?;
        while self.scanner.accept("$") {
            let name = self.scanner.term(is_word_byte)?;
            self.scanner.expect(":")?;
            attributes.push(Attribute { name, value: self.scanner.argument()? });
            if !self.scanner.accept(";") {
                break;
            }
        }
        self.scanner.expect("}").map(|()| attributes)
    }

    /// Applies the attributes after a part of the query.
    pub fn with_attributes(&mut self, query: Option<Query>) -> Parsed {
        let attributes = self.attributes()?;
        let Some(mut query) = query else { return Ok(None) };
        let (mut weight, mut slop, mut in_order) = (None, None, false);
        let mut is_phonetic = None;
        for attribute in attributes {
            match (keyword(attribute.name).as_str(), &mut query) {
                ("WEIGHT", _) => weight = Some(attribute.number(WEIGHT_MAX)?),
                // -1 stands for any distance.
                ("SLOP", _) => slop = attribute.integer(-1, u32::MAX.into())?.try_into().ok(),
                ("INORDER", _) => in_order = attribute.flag()?,
                ("PHONETIC", _) => is_phonetic = Some(attribute.flag()?),
                ("YIELD_DISTANCE_AS", Query::VectorRange(range)) => {
                    range.distance_name = Some(unescape(attribute.value).into());
                }
                ("EPSILON", Query::VectorRange(range)) => {
                    self.check_is_graph(range.field)?;
                    range.epsilon = Some(attribute.number(f64::MAX)?);
                }
                _ => return Err(attribute.unknown()),
            }
        }
        if let Some(is_on) = is_phonetic {
            set_phonetic(&mut query, is_on, self.definition)?;
        }
        if slop.is_some() || in_order {
            query = self.near(query, slop, in_order);
        }
        Ok(Some(match weight {
            Some(weight) => Query::Weighted(weight, Box::new(query)),
            None => query,
        }))
    }

    /// A part of the query with `$slop` and `$inorder`. They mean nothing for a single term.
    fn near(&self, query: Query, slop: Option<u32>, in_order: bool) -> Query {
        match query {
            Query::And(parts) => {
                // Dialect 1 binds the words side by side into a part of their own.
                let spliced = parts.into_iter().flat_map(|part| match part {
                    Query::And(words) if self.syntax.dialect == 1 => words,
                    part => vec![part],
                });
                Query::Near { parts: spliced.collect(), slop, in_order }
            }
            Query::Phrase(fields, words) if let Some(slop) = slop => {
                loose_phrase(fields, &words, slop, self.definition)
            }
            Query::Literal(literal) if let Some(slop) = slop => {
                loose_phrase(literal.fields, &literal.words, slop, self.definition)
            }
            Query::Weighted(weight, part) => {
                Query::Weighted(weight, Box::new(self.near(*part, slop, in_order)))
            }
            query => query,
        }
    }

    /// Reads `[KNN k @field $vector …]` and its attributes.
    pub fn knn(&mut self, filter: Query) -> Result<Query, Error> {
        self.scanner.expect("[")?;
        if !self.scanner.accept_keyword("KNN") {
            return Err(self.scanner.syntax_error());
        }
        let k = parse_integer(self.scanner.argument()?).and_then(|k| usize::try_from(k).ok());
        let k = k.ok_or_else(|| self.scanner.syntax_error())?;
        let name = self.field_name()?;
        let (field, vector) = self.vector(&name)?;
        let distance_name = [b"__", &name[..], b"_score"].concat().into();
        let mut knn = Knn { filter, k, field, vector, ef_runtime: None, distance_name };
        let mut attributes = Vec::new();
        while !self.scanner.accept("]") {
            let name = self.scanner.term(is_word_byte)?;
            let name = if is_keyword(name, "AS") { b"YIELD_DISTANCE_AS" } else { name };
            attributes.push(Attribute { name, value: self.scanner.argument()? });
        }
        attributes.extend(self.attributes()?);
        let mut policy = FilterPolicy::default();
        for attribute in attributes {
            match keyword(attribute.name).as_str() {
                "YIELD_DISTANCE_AS" => knn.distance_name = unescape(attribute.value).into(),
                "EF_RUNTIME" => {
                    self.check_is_graph(field)?;
                    knn.ef_runtime = Some(attribute.integer(1, EF_MAX as i64)? as usize);
                }
                "HYBRID_POLICY" if is_keyword(attribute.value, "ADHOC_BF") => {
                    policy.is_exact = true
                }
                "HYBRID_POLICY" if is_keyword(attribute.value, "BATCHES") => {}
                "HYBRID_POLICY" => return Err(attribute.invalid()),
                "BATCH_SIZE" => policy.batch_size = Some(attribute.integer(1, i64::MAX)? as usize),
                option @ ("SHARD_K_RATIO" | "WEIGHT") => {
                    return Err(unsupported(&format!("{option} of KNN")));
                }
                _ => return Err(invalid_option()),
            }
        }
        policy.apply_to(&mut knn, self.definition);
        Ok(Query::Knn(Box::new(knn)))
    }

    /// Reads the radius and the vector after VECTOR_RANGE.
    pub fn vector_range(&mut self, name: &[u8]) -> Result<Query, Error> {
        let text = self.scanner.argument()?;
        let radius = parse_number(text).ok_or_else(|| self.scanner.syntax_error())?;
        if radius < 0.0 {
            return Err(Error::new(format!(
                "Error parsing vector similarity query: negative radius ({radius}) given in a \
                 range query"
            )));
        }
        let (field, vector) = self.vector(name)?;
        let range = VectorRange { field, vector, radius, epsilon: None, distance_name: None };
        Ok(Query::VectorRange(Box::new(range)))
    }

    /// Reads the parameter with a vector for the field `name`.
    fn vector(&mut self, name: &[u8]) -> Result<(FieldId, Bytes), Error> {
        let blob = self.scanner.parameter()?;
        let (id, _) = vector_field(name, blob, self.definition)?;
        Ok((id, Bytes::copy_from_slice(blob)))
    }

    fn check_is_graph(&self, field: FieldId) -> Result<(), Error> {
        match self.definition.fields[field].vector().map(|options| options.algorithm) {
            Some(Algorithm::Hnsw(_)) => Ok(()),
            _ => Err(invalid_option()),
        }
    }

    /// Fails if a distance has the name of a field or of another distance.
    pub fn check_distance_names(&self, query: &Query) -> Result<(), Error> {
        let names = query.distance_names();
        if names.len() > DISTANCES_MAX {
            return Err(Error::new(format!("A query is limited to {DISTANCES_MAX} distances")));
        }
        let mut seen = BTreeSet::new();
        for name in names {
            let complaint = if self.definition.field_id(name).is_some() {
                "already exists in schema"
            } else if !seen.insert(name) {
                "specified more than once"
            } else {
                continue;
            };
            return Err(Error::new(format!("Property `{}` {complaint}", quoted(name))));
        }
        Ok(())
    }
}

/// The options that tune Redis's search of a graph behind a filter. Here they widen the beam.
#[derive(Default)]
pub struct FilterPolicy {
    /// True for the policy ADHOC_BF.
    pub is_exact: bool,
    /// BATCH_SIZE. Redis takes this many neighbours at once, so a large batch misses fewer.
    pub batch_size: Option<usize>,
}

impl FilterPolicy {
    /// Raises the EF_RUNTIME of a query as far as the options need.
    pub fn apply_to(&self, knn: &mut Knn, definition: &Definition) {
        // A beam as wide as any index makes the search a scan.
        let width_min = if self.is_exact { Some(EF_MAX) } else { self.batch_size };
        if let Some(width_min) = width_min
            && let Some(options) = definition.fields[knn.field].vector()
            && let Algorithm::Hnsw(graph) = options.algorithm
        {
            let width = knn.ef_runtime.unwrap_or(graph.ef_runtime);
            knn.ef_runtime = Some(width.max(width_min).min(EF_MAX));
        }
    }
}

/// The VECTOR field with this name and its metric, if a query's vector fits it.
pub fn vector_field(
    name: &[u8],
    blob: &[u8],
    definition: &Definition,
) -> Result<(FieldId, Metric), Error> {
    let field = indexed_field(definition, name).and_then(|(id, field)| Some((id, field.vector()?)));
    let Some((id, options)) = field else {
        return Err(Error::new(format!("Expected a VECTOR field near {}", quoted(name))));
    };
    if blob.len() != options.blob_len() {
        return Err(Error::new(format!(
            "Error parsing vector similarity query: query vector blob size ({}) does not match \
                 index's expected size ({}).",
            blob.len(),
            options.blob_len()
        )));
    }
    Ok((id, options.metric))
}

fn invalid_option() -> Error {
    Error::new("Error parsing vector similarity parameters: Invalid option")
}
