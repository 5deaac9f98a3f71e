//! Indexes from lines of text, random documents and queries, and the answers to expect, for tests.

#![allow(clippy::unwrap_used, reason = "only tests call it")]

mod check;
pub mod sample;
mod scan;

use std::collections::BTreeMap;
use std::sync::Arc;

use nodesync_base::types::{Record, UnixTime, Version};
use nodesync_base::values::json::Json;
use nodesync_base::values::{CollectionBuilder, Entry, Kind, Listed, Object};

use crate::index::{IndexLoader, LoadSource};
use crate::{Budget, Definition, Error, Index};
pub use check::check_against_scan;

/// The words of a line. `␣` is a blank within a word.
pub fn split(line: &str) -> Vec<Vec<u8>> {
    line.split(' ').map(|word| word.replace('␣', " ").into()).collect()
}

/// Words in the form that parsers take.
pub fn slices(words: &[Vec<u8>]) -> Vec<&[u8]> {
    words.iter().map(Vec::as_slice).collect()
}

/// The definition with these arguments of FT.CREATE.
pub fn parsed(line: &str) -> Result<Definition, Error> {
    Definition::parse(&slices(&split(line)))
}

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

/// An index with these arguments of FT.CREATE, and with a [`record`] for each line.
pub fn index(schema: &str, documents: impl IntoIterator<Item = impl AsRef<str>>) -> Index {
    let mut index = Index::new(Arc::new(parsed(schema).unwrap()));
    documents.into_iter().for_each(|line| index.put(record(line.as_ref()), UnixTime(1)));
    index
}

/// The file of an index, with a stamp that does not depend on the compiler.
pub fn saved_index(index: &Index) -> Vec<u8> {
    let mut file = Vec::new();
    index.save(0, &mut file).expect("memory takes each write");
    file
}

/// The part of such a file that fits these records.
///
/// # Errors
/// Why the file is refused.
pub fn load_index(
    definition: &Arc<Definition>,
    file: &[u8],
    records: &BTreeMap<Vec<u8>, Record>,
    time: UnixTime,
) -> Result<Index, Error> {
    let source = LoadSource {
        read: &|offset, bytes| std::io::Read::read_exact(&mut &file[offset as usize..], bytes),
        find: &|key, _| records.get(key).cloned(),
        time,
    };
    let mut loader = IndexLoader::new(Arc::clone(definition), 0, file.len() as u64);
    while !loader.step(&source, 100, &mut Budget::unlimited())? {}
    Ok(loader.index().clone())
}
