//! Aggregations against replies of Redis, against a naive computation, and over any split.

mod batches;
mod bounds;
mod cursors;
mod properties;
mod replies;

use std::sync::Arc;

use nodesync_base::codec::ByteForm;
use nodesync_base::types::UnixTime;

use super::*;
use crate::expression::Datum;
use crate::expression::tests::shown as shown_datum;
use crate::index::{Index, KeyScope, Options, Scorer};
use crate::query::Syntax;
use crate::testing::{index, record, slices, split};
use crate::words::Words;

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
