//! Aggregations against replies of Redis, against a naive computation, and over any split.

mod batches;
mod bounds;
mod cursors;
mod properties;
mod replies;

use std::sync::Arc;

use super::*;
use crate::codec::ByteForm;
use crate::search::expression::Datum;
use crate::search::expression::tests::shown as shown_datum;
use crate::search::index::{Index, KeyScope, Options, Scorer};
use crate::search::query::Syntax;
use crate::search::schema::tests::{parsed, slices, split};
use crate::search::words::Words;
use crate::types::{Record, UnixTime, Version};
use crate::values::json::Json;
use crate::values::{CollectionBuilder, Entry, Kind, Listed, Object};

/// The record of `key field value …`, or of `key {…}`.
pub fn record(line: &str) -> Record {
    let words = split(line);
    let object = if let [_, text] = &words[..] {
        Json::parse(text).unwrap().into_object()
    } else {
        let mut hash = CollectionBuilder::new(Kind::Hash);
        words[1..]
            .chunks(2)
            .for_each(|pair| hash.push(Entry { first: &pair[0], second: &pair[1] }));
        Object::Collection(hash.build().unwrap())
    };
    Record::of_object(Version(1), &words[0], object, None)
}

pub fn index(schema: &str, documents: impl IntoIterator<Item = impl AsRef<str>>) -> Index {
    let mut index = Index::new(Arc::new(parsed(schema).unwrap()));
    documents.into_iter().for_each(|line| index.put(record(line.as_ref()), UnixTime(1)));
    index
}

/// A query and its pipeline.
fn parse(index: &Index, line: &str) -> Result<(Query, Aggregation), Error> {
    let owned = split(line);
    let all = slices(&owned);
    let (mut words, mut clauses) = (Words::new(&all[1..]), Clauses::default());
    let mut syntax = Syntax::default();
    while !words.rest().is_empty() {
        if !clauses.accept(&mut words)? {
            assert!(syntax.read_option(words.next().unwrap(), &mut words)?, "{line}");
        }
    }
    let query = Query::parse(all[0], index.definition(), &syntax)?;
    let aggregation = Aggregation::new(&clauses, index.definition(), &query, syntax.dialect)?;
    Ok((query, aggregation))
}

fn partial(index: &Index, line: &str, budget: &mut Budget<'_>) -> Result<PartialAggregate, Error> {
    let (query, aggregation) = parse(index, line)?;
    let scorer = aggregation.needs_scores().then_some(Scorer::TfIdf);
    let options = Options { scorer, ..Options::default() };
    let matches = index.find(&query, &options, &KeyScope::default(), &mut Budget::unlimited())?;
    aggregation.run(&matches, budget)
}

/// The result over some groups. All partial results but the first travel as bytes.
fn aggregate(groups: &[Index], line: &str) -> Result<Aggregate, Error> {
    let mut partials = Vec::new();
    for (position, index) in groups.iter().enumerate() {
        let partial = partial(index, line, &mut Budget::unlimited())?;
        let decoded = PartialAggregate::from_bytes(&partial.to_bytes()).unwrap();
        partials.push(if position == 0 { partial } else { decoded });
    }
    parse(&groups[0], line)?.1.merge(partials, &mut Budget::unlimited())
}

/// A result as `total: name=value …; …`, or its error.
fn shown(result: Result<Aggregate, Error>) -> String {
    let row = |row: &NamedRow| {
        let pairs = row.iter().map(|(name, value)| {
            format!("{}={}", String::from_utf8_lossy(name), shown_datum(value))
        });
        pairs.collect::<Vec<_>>().join(" ")
    };
    match result {
        Ok(Aggregate { total, rows }) => {
            format!("{total}: {}", rows.iter().map(row).collect::<Vec<_>>().join("; "))
        }
        Err(error) => error.to_string(),
    }
}
