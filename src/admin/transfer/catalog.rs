//! The definitions of indexes with aliases, synonyms and dictionaries in the text forms: a command
//! in RESP, or an object whose only field has the command's arguments.

use std::io::{self, Write};

use nodesync_client::encode;
use nodesync_commands::{CatalogChange, FtAliasAdd, FtCreate, FtDictChange, FtSynUpdate};
use nodesync_search::Catalog;
use serde_json::{Map, Value};

use super::json_text::{bytes_of, field, name, text};
use crate::admin::indexes::synonym_commands;

/// The name of each command, with its field in JSON.
const CREATE: (&str, &str) = ("FT.CREATE", "index");
const ALIAS: (&str, &str) = ("FT.ALIASADD", "alias");
const SYNONYMS: (&str, &str) = ("FT.SYNUPDATE", "synonyms");
const DICTIONARY: (&str, &str) = ("FT.DICTADD", "dictionary");
const KINDS: [(&str, &str); 4] = [CREATE, ALIAS, SYNONYMS, DICTIONARY];

/// The commands that make a catalog.
pub fn commands(catalog: &Catalog) -> impl Iterator<Item = Vec<Vec<u8>>> {
    let indexes = catalog
        .definitions()
        .filter(|it| !catalog.is_hidden(&it.name))
        .map(|it| [vec![CREATE.0.into()], it.words()].concat());
    let add = |(alias, index): (&[u8], &[u8])| vec![ALIAS.0.into(), alias.into(), index.into()];
    let mut terms = Vec::new();
    for index in catalog.definitions() {
        let members = index.synonyms.iter().map(|(term, group)| (group.to_vec(), term.to_vec()));
        terms.extend(synonym_commands(&index.name, members.collect()));
    }
    for (name, words) in catalog.dictionaries() {
        let mut command = vec![DICTIONARY.0.into(), name.to_vec()];
        command.extend(words.iter().map(|(word, _)| word.to_vec()));
        terms.push(command);
    }
    indexes.chain(catalog.aliases().map(add)).chain(terms)
}

/// Writes these commands in RESP.
pub fn write_commands(catalog: &Catalog, out: &mut dyn Write) -> io::Result<()> {
    let mut bytes = Vec::new();
    commands(catalog).for_each(|command| encode(&command, &mut bytes));
    out.write_all(&bytes)
}

/// Writes a line for each of them.
pub fn write_objects(catalog: &Catalog, out: &mut dyn Write) -> io::Result<()> {
    commands(catalog).try_for_each(|command| {
        let (_, kind) =
            KINDS.into_iter().find(|it| command[0] == it.0.as_bytes()).unwrap_or(CREATE);
        let is_text = command.iter().all(|word| str::from_utf8(word).is_ok());
        let arguments = command[1..].iter().map(|word| text(word, is_text)).collect();
        writeln!(out, "{}", Value::Object(Map::from_iter([(name(kind, is_text), arguments)])))
    })
}

/// The command in an object, if that is a part of a catalog.
pub fn command_of(object: &Map<String, Value>) -> Option<Result<Vec<Vec<u8>>, String>> {
    // All objects of keys have a key and a value.
    let named = |kind: (_, _)| Some((kind, field(object, kind.1).ok()?));
    let found = (object.len() == 1).then(|| KINDS.into_iter().find_map(named));
    let ((command, kind), (arguments, is_base64)) = found??;
    let Value::Array(arguments) = arguments else {
        return Some(Err(format!("`{kind}` is the list of the arguments of {command}")));
    };
    let arguments = arguments.iter().map(|word| bytes_of(kind, word, is_base64));
    Some([Ok(command.into())].into_iter().chain(arguments).collect())
}

/// Adds the part of a catalog that a command makes. `None` for any other command.
pub fn add(command: &[Vec<u8>], catalog: &mut Catalog) -> Option<Result<(), String>> {
    let (name, arguments) = command.split_first()?;
    let is = |(command, _): (&str, &str)| name.eq_ignore_ascii_case(command.as_bytes());
    let change: CatalogChange<'_> = match arguments {
        _ if is(CREATE) => FtCreate { words: arguments.iter().map(Vec::as_slice).collect() }.into(),
        [alias, index] if is(ALIAS) => FtAliasAdd { alias, index }.into(),
        _ if is(ALIAS) => return Some(Err("an alias has its name, and that of its index".into())),
        [index, group, terms @ ..] if is(SYNONYMS) => {
            FtSynUpdate::new(index, group, terms.iter().map(Vec::as_slice).collect()).into()
        }
        [name, terms @ ..] if is(DICTIONARY) => {
            FtDictChange { name, adds: true, terms: terms.iter().map(Vec::as_slice).collect() }
                .into()
        }
        _ if is(SYNONYMS) || is(DICTIONARY) => return Some(Err("the terms are missing".into())),
        _ => return None,
    };
    Some(change.apply(catalog).map_err(|error| error.to_string()))
}
