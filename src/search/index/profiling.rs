//! The names that FT.PROFILE gives to the parts of a query: those of Redis's iterators.

use super::cursor::Node;
use crate::ProfileEntry;
use crate::query::{Pattern, Query};
use crate::words::quoted;

/// The entry of a part with `count` matches; `None` if the entry of its only child says it all.
#[cold]
pub fn describe(query: &Query, node: &Node<'_>, count: u64) -> Option<ProfileEntry> {
    let term_count = if let Node::Terms(cursor) = node { cursor.terms.len() } else { 1 };
    let (kind, detail) = match query {
        Query::Weighted(..) => return None,
        Query::Text(_, pattern @ Pattern::Expanded(_)) => ("UNION", union_type(pattern)),
        Query::Text(..) | Query::Tags(..) if term_count == 1 => return None,
        Query::Text(..) | Query::Tags(..) if term_count == 0 => ("EMPTY", String::new()),
        Query::Text(_, pattern) => ("UNION", union_type(pattern)),
        Query::Tags(..) => ("UNION", "TAG".into()),
        Query::Or(_) => ("UNION", "UNION".into()),
        Query::And(_) | Query::Near { .. } | Query::Phrase(..) | Query::Literal(_) => {
            ("INTERSECT", String::new())
        }
        Query::All => ("WILDCARD", String::new()),
        Query::Nothing => ("EMPTY", String::new()),
        Query::Not(_) => ("NOT", String::new()),
        Query::Optional(_) => ("OPTIONAL", String::new()),
        Query::Numeric(_, range) => ("NUMERIC", format!("{} - {}", range.min, range.max)),
        Query::Geo(_, it) => ("GEO", format!("{},{}", it.centre.longitude, it.centre.latitude)),
        Query::Shape(..) => ("GEO-SHAPE", String::new()),
        Query::Missing(_) => ("MISSING", String::new()),
        Query::VectorRange(_) => ("METRIC - VECTOR DISTANCE", String::new()),
        Query::Knn(_) => ("VECTOR", String::new()),
    };
    Some(ProfileEntry::new(kind, detail, count))
}

fn union_type(pattern: &Pattern) -> String {
    let (kind, text) = match pattern {
        Pattern::Word(_) | Pattern::Expanded(_) => return "UNION".into(),
        Pattern::Prefix(text) | Pattern::Suffix(text) | Pattern::Infix(text) => ("PREFIX", text),
        Pattern::Wildcard(text) => ("WILDCARD", text),
        Pattern::Fuzzy(text, _) => ("FUZZY", text),
    };
    format!("{kind} - {}", quoted(text))
}
