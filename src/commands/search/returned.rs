//! The fields of a hit: RETURN, or all of them.

use std::collections::BTreeSet;

use bytes::Bytes;
use nodesync_search::aggregate::NamedRow;
use nodesync_search::expression::Datum;
use nodesync_search::index::Match;
use nodesync_search::words::Words;
use nodesync_search::{Budget, Error};

use super::selection::{Selection, check_list_len};

/// A field in the reply.
#[derive(Debug)]
pub struct Column {
    /// Its name in the reply.
    pub name: Bytes,
    /// The name of a field or a distance, or a JSONPath.
    pub source: Bytes,
}

impl Column {
    fn of(name: &Bytes) -> Column {
        Column { name: name.clone(), source: name.clone() }
    }
}

/// The fields that a reply shows of each document.
#[derive(Debug)]
pub struct Returned {
    columns: Vec<Column>,
    distances: Vec<Bytes>,
    /// True without RETURN: all other fields of the document follow the columns.
    has_all: bool,
    dialect: u8,
}

/// Reads the arguments of RETURN.
pub fn read_columns(words: &mut Words<'_>) -> Result<Vec<Column>, Error> {
    let (mut words, mut columns) = (Words::new(words.list("RETURN")?), Vec::new());
    while let Some(source) = words.next() {
        let name = if words.accept("AS") { words.next() } else { Some(source) };
        let name = name.ok_or(Error::new("RETURN path AS name - must be accompanied with NAME"))?;
        check_list_len(columns.len() + 1, "fields after RETURN")?;
        let [name, source] = [name, source].map(Bytes::copy_from_slice);
        columns.push(Column { name, source });
    }
    Ok(columns)
}

impl Returned {
    /// `asked` are the columns of RETURN, and `sorted_by` is the name after SORTBY.
    pub fn new(
        asked: Option<Vec<Column>>,
        sorted_by: Option<&Bytes>,
        selection: &Selection,
    ) -> Returned {
        let distances: Vec<_> = selection.query.distance_names().into_iter().cloned().collect();
        // As in Redis, the distances come first, and then the field of SORTBY.
        let first: Vec<_> = distances.iter().chain(sorted_by).collect();
        let has_all = asked.is_none();
        let mut columns = asked.unwrap_or_else(|| first.iter().map(|it| Column::of(it)).collect());
        let mut seen = BTreeSet::new();
        columns.retain(|column| seen.insert(column.name.clone()));
        columns.sort_by_key(|column| {
            first.iter().position(|it| **it == column.name).unwrap_or(first.len())
        });
        Returned { columns, distances, has_all, dialect: selection.dialect }
    }

    pub fn column_count(&self) -> usize {
        self.columns.len()
    }

    /// The source of the column with this name. Any other name is its own source.
    pub fn source<'a>(&'a self, name: &'a [u8]) -> &'a [u8] {
        self.columns.iter().find(|column| column.name == name).map_or(name, |column| &column.source)
    }

    /// The values that a match has.
    pub fn load(&self, found: &Match<'_>, budget: &mut Budget<'_>) -> Result<NamedRow, Error> {
        let (document, mut row) = (found.document(), NamedRow::new());
        for Column { name, source } in &self.columns {
            let value = if self.distances.contains(source) {
                found.distance(source).map(Datum::Number)
            } else if source == "__key" {
                Some(Datum::string(document.key()))
            } else {
                document.returned(source, self.dialect, budget)?
            };
            if let Some(value) = value {
                budget.hold(size_of::<Bytes>() + name.len() + value.size())?;
                row.push((name.clone(), value));
            }
        }
        if self.has_all {
            let column_count = row.len();
            for (name, value) in document.all(self.dialect, budget)? {
                if !row[..column_count].iter().any(|column| column.0 == name) {
                    budget.hold(size_of::<Bytes>() + name.len() + value.size())?;
                    budget.push(&mut row, (name, value))?;
                }
            }
        }
        Ok(row)
    }
}
