//! A search query inside MULTI … EXEC runs after the whole transaction, not at its position. That
//! is right only if the transaction's later commands cannot change the query's result. This file
//! checks that: they must neither change the index nor write a key that it covers.
//!
//! The check runs before EXEC, as the internal command
//! [`POSITION_ROW`](nodesync_commands::POSITION_ROW). Its `words` are the query's name, its index,
//! the encoded changes of the catalog before the query, those after it, and the encoded keys that
//! are written after it. The reply is the prefixes of the index if the query may run later, and
//! null otherwise.

use bytes::Bytes;
use nodesync_base::codec::Reader;
use nodesync_commands::Command;
use nodesync_protocol::Reply;
use nodesync_search::{Catalog, Definition};

/// The check in a cluster of one group, whose transactions may change the catalog of indexes.
pub(super) fn check_in_catalog(words: &[Bytes], catalog: &Catalog) -> Reply {
    let [name, index, earlier, later, keys] = words else { return Reply::Null };
    let at_query = changed(catalog, earlier);
    let at_end = changed(&at_query, later);
    if &name[..] == b"ft._list" {
        return verdict(at_query.names() == at_end.names(), None, keys);
    }
    if matches!(&name[..], b"ft.dictdump" | b"ft.spellcheck")
        && at_query.dictionaries() != at_end.dictionaries()
    {
        return Reply::Null;
    }
    let definition = at_query.get(index);
    verdict(definition == at_end.get(index), definition.map(|index| &**index), keys)
}

/// The check in a cluster of several Raft groups, where only the present definition of the index is
/// known. It fails if the transaction changes the catalog at all.
pub(super) fn check_by_definition(words: &[Bytes], definition: Option<&Definition>) -> Reply {
    let [_, _, earlier, later, keys] = words else { return Reply::Null };
    verdict(earlier.is_empty() && later.is_empty(), definition, keys)
}

/// The prefixes of the index if it `stays` as it is and covers none of the keys. Otherwise null.
fn verdict(stays: bool, definition: Option<&Definition>, keys: &[u8]) -> Reply {
    if !stays || definition.is_some_and(|index| covers_any(index, keys)) {
        return Reply::Null;
    }
    let prefixes = definition.iter().flat_map(|it| &it.prefixes);
    Reply::Array(prefixes.map(|prefix| Reply::bulk(prefix)).collect())
}

/// The catalog after encoded changes and flushes.
fn changed(catalog: &Catalog, changes: &[u8]) -> Catalog {
    let mut catalog = catalog.clone();
    for command in Command::decode_all(changes).flatten() {
        match command {
            // A change that fails here fails in the transaction too.
            Command::ChangeCatalog(change) => _ = change.apply_to(&mut catalog),
            _ => catalog = Catalog::default(),
        }
    }
    catalog
}

/// True if an index covers one of these encoded keys.
pub(super) fn covers_any(definition: &Definition, keys: &[u8]) -> bool {
    let mut reader = Reader::new(keys);
    std::iter::from_fn(|| reader.bytes("key").ok()).any(|key| definition.covers(key))
}
