//! The conditions on tags, numbers and places.

use nodesync_base::values::geo::{Point, Unit};

use super::parser::{Parser, indexed_field, needs_index_empty};
use super::scanner::unescape;
use super::tree::{Circle, NumericRange, Pattern, Query};
use crate::Error;
use crate::schema::{Definition, FieldKind};
use crate::shape::Relation;
use crate::text::fold;
use crate::words::{Words, parse_number, quoted};

/// One end of a numeric range.
#[derive(Clone, Copy)]
struct Bound {
    number: f64,
    is_excluded: bool,
}

impl Parser<'_> {
    /// Reads what follows `@name`. Returns `None` after the colon before a text.
    pub fn filter(&mut self, name: &[u8]) -> Result<Option<Query>, Error> {
        if !self.scanner.accept(":") {
            return self.comparison(name).map(Some);
        }
        if self.scanner.accept("{") {
            return self.tags(name).map(Some);
        }
        if !self.scanner.accept("[") {
            return Ok(None);
        }
        let query = self.range(name)?;
        self.scanner.expect("]").map(|()| Some(query))
    }

    /// Reads `ismissing(@name)`.
    pub fn missing(&mut self) -> Result<Query, Error> {
        self.scanner.word()?;
        self.scanner.expect("(")?;
        let name = self.field_name()?;
        self.scanner.expect(")")?;
        match self.indexed_field(&name) {
            Some((id, field)) if field.indexes_missing => Ok(Query::Missing(id)),
            _ => Err(Error::new(format!(
                "'ismissing' requires field '{}' to be defined with 'INDEXMISSING'",
                quoted(&name)
            ))),
        }
    }

    fn tags(&mut self, name: &[u8]) -> Result<Query, Error> {
        let field = self.indexed_field(name).filter(|(_, field)| field.tag().is_some());
        let is_case_sensitive =
            field.and_then(|it| it.1.tag()).is_some_and(|it| it.is_case_sensitive);
        let mut patterns = vec![self.tag(is_case_sensitive)?];
        while self.scanner.accept("|") {
            patterns.push(self.tag(is_case_sensitive)?);
        }
        self.scanner.expect("}")?;
        let Some((id, field)) = field else { return Ok(Query::Nothing) };
        if !field.indexes_empty && patterns.contains(&Pattern::Word("".into())) {
            return Err(needs_index_empty());
        }
        Ok(Query::Tags(id, patterns))
    }

    fn tag(&mut self, is_case_sensitive: bool) -> Result<Pattern, Error> {
        let normalized =
            |tag: Vec<u8>| if is_case_sensitive { tag } else { fold(&tag).into_owned() }.into();
        self.scanner.skip_blanks();
        if let Some(glob) = self.wildcard()? {
            return Ok(Pattern::Wildcard(normalized(glob)));
        }
        let is_suffix = self.scanner.accept("*");
        let tag = match self.scanner.rest().first() {
            Some(b'"' | b'\'') => unescape(self.scanner.string()?),
            Some(b'$') => unescape(self.scanner.parameter()?),
            _ => self.bare_tag()?,
        };
        Ok(Pattern::affixed(normalized(tag), is_suffix, self.scanner.accept_adjacent("*")))
    }

    /// A tag without quotes. As in Redis, one space stands for the white space between its words.
    /// Redis refuses or drops punctuation that is not escaped; here it is a part of the tag.
    fn bare_tag(&mut self) -> Result<Vec<u8>, Error> {
        let is_part = |byte: u8| !byte.is_ascii_whitespace() && !b"{|}*".contains(&byte);
        let mut tag = unescape(self.scanner.term(is_part)?);
        while self.scanner.skip_blanks().first().is_some_and(|&byte| is_part(byte)) {
            tag.push(b' ');
            tag.extend(unescape(self.scanner.term(is_part)?));
        }
        Ok(tag)
    }

    /// The content of brackets.
    fn range(&mut self, name: &[u8]) -> Result<Query, Error> {
        if self.syntax.dialect > 1 && self.scanner.accept_keyword("VECTOR_RANGE") {
            return self.vector_range(name);
        }
        if self.syntax.dialect > 1
            && let Some((_, relation)) =
                Relation::ALL.into_iter().find(|it| self.scanner.accept_keyword(it.0))
        {
            let text = self.scanner.parameter()?.to_vec().into();
            let field =
                self.indexed_field(name).filter(|it| matches!(it.1.kind, FieldKind::Shape(_)));
            return Ok(field.map_or(Query::Nothing, |(id, _)| Query::Shape(id, relation, text)));
        }
        let is_at_end = |parser: &mut Parser<'_>| parser.scanner.skip_blanks().starts_with(b"]");
        let min = self.bound("lower")?;
        if is_at_end(self) && !min.is_excluded {
            return Ok(numeric(self.definition, name, min, min));
        }
        let max = self.bound("upper")?;
        if is_at_end(self) || min.is_excluded || max.is_excluded {
            return Ok(numeric(self.definition, name, min, max));
        }
        let (radius, unit) = (self.scanner.argument()?, self.scanner.argument()?);
        let centre = Point { longitude: min.number, latitude: max.number };
        geo(self.definition, name, centre, radius, unit)
    }

    fn bound(&mut self, end: &str) -> Result<Bound, Error> {
        self.scanner.accept(",");
        let is_excluded = self.scanner.accept("(");
        let is_negated = self.scanner.accept("-$");
        let number = if is_negated || self.scanner.accept("+$") || self.scanner.accept("$") {
            bound(self.scanner.named_parameter()?, end)?
        } else {
            let text = self.scanner.argument()?;
            let number = parse_number(text).ok_or_else(|| self.scanner.syntax_error())?;
            Bound { number, is_excluded: false }
        };
        Ok(Bound {
            number: if is_negated { -number.number } else { number.number },
            is_excluded: is_excluded || number.is_excluded,
        })
    }

    /// Reads `>= 1` and the like.
    fn comparison(&mut self, name: &[u8]) -> Result<Query, Error> {
        let operator =
            ["==", "!=", ">=", "<=", ">", "<"].into_iter().find(|it| self.scanner.accept(it));
        let operator = operator.ok_or_else(|| self.scanner.syntax_error())?;
        let end = if operator.starts_with('<') { "upper" } else { "lower" };
        let bound = Bound { number: self.bound(end)?.number, is_excluded: operator.len() == 1 };
        let open = |number| Bound { number, is_excluded: false };
        let between = |min, max| numeric(self.definition, name, min, max);
        Ok(match operator {
            "==" => between(bound, bound),
            "!=" => Query::Not(Box::new(between(bound, bound))),
            ">=" | ">" => between(bound, open(f64::INFINITY)),
            _ => between(open(f64::NEG_INFINITY), bound),
        })
    }
}

/// Reads the arguments of FT.SEARCH's option FILTER.
pub fn numeric_filter(words: &mut Words<'_>, definition: &Definition) -> Result<Query, Error> {
    let (Some(name), Some(min), Some(max)) = (words.next(), words.next(), words.next()) else {
        return Err(Error::new("FILTER requires 3 arguments"));
    };
    Ok(numeric(definition, name, bound(min, "lower")?, bound(max, "upper")?))
}

/// Reads the arguments of FT.SEARCH's option GEOFILTER.
pub fn geo_filter(words: &mut Words<'_>, definition: &Definition) -> Result<Query, Error> {
    if words.rest().len() < 5 {
        return Err(Error::new("GEOFILTER requires 5 arguments"));
    }
    let name = words.value("GEOFILTER")?;
    let centre = Point { longitude: words.number("<lon>")?, latitude: words.number("<lat>")? };
    geo(definition, name, centre, words.value("GEOFILTER")?, words.value("GEOFILTER")?)
}

fn bound(text: &[u8], end: &str) -> Result<Bound, Error> {
    let excluded = text.strip_prefix(b"(");
    match parse_number(excluded.unwrap_or(text)) {
        Some(number) => Ok(Bound { number, is_excluded: excluded.is_some() }),
        None => Err(Error::new(format!("Bad {end} range: {}", quoted(text)))),
    }
}

fn numeric(definition: &Definition, name: &[u8], min: Bound, max: Bound) -> Query {
    let range = NumericRange {
        min: min.number,
        max: max.number,
        excludes_min: min.is_excluded,
        excludes_max: max.is_excluded,
    };
    match indexed_field(definition, name) {
        Some((id, field)) if field.kind == FieldKind::Numeric => Query::Numeric(id, range),
        _ => Query::Nothing,
    }
}

fn geo(
    definition: &Definition,
    name: &[u8],
    centre: Point,
    radius: &[u8],
    unit: &[u8],
) -> Result<Query, Error> {
    let unit = Unit::named(unit).ok_or(Error::new("Invalid GeoFilter unit"))?;
    if !centre.is_on_map() {
        return Err(Error::new("Invalid GeoFilter lat/lon"));
    }
    let radius = parse_number(radius).filter(|radius| radius.is_finite() && *radius > 0.0);
    let radius = radius.ok_or(Error::new("Invalid GeoFilter radius"))?;
    Ok(match indexed_field(definition, name) {
        Some((id, field)) if field.kind == FieldKind::Geo => {
            Query::Geo(id, Circle { centre, radius, unit })
        }
        _ => Query::Nothing,
    })
}
