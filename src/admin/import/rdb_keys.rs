//! The keys and libraries of RDB data: a file, the beginning of an AOF, or a master's full copy.

use std::io::Read;

use nodesync_base::values::Object;
use nodesync_commands::rdb::{self, Decoder};

use super::found::Found;
use super::target::Target;
use crate::admin::Failure;
use crate::admin::transfer::{Content, Item, PART_BYTES};

/// A collection is held in memory up to this size, and goes in parts beyond it.
const WHOLE_BYTES_MAX: usize = 16 << 20;

/// Takes a key of a database, or a part of its value.
pub type Put<'a> = dyn FnMut(&mut Target, &mut Found, u32, Item) -> Result<(), Failure> + 'a;

/// Calls `put` with each key, and reads no byte after the RDB data. `name` is for messages. Returns
/// the database that is selected in a stream of replication that follows.
pub fn read(
    input: &mut impl Read,
    name: &str,
    target: &mut Target,
    found: &mut Found,
    put: &mut Put<'_>,
) -> Result<u32, Failure> {
    let failed = |error, position: u64| match error {
        rdb::Error::Io(error) => Failure::io(format!("{name}: {error}")),
        error => Failure::data(format!("{name}: byte {position}: {error}")),
    };
    let part_len = target.value_bytes_max.clamp(PART_BYTES, WHOLE_BYTES_MAX);
    let mut decoder = Decoder::new(input).map_err(|error| failed(error, 0))?.in_parts(part_len);
    let mut selected = 0;
    while let Some(item) = decoder.next() {
        match item.map_err(|error| failed(error, decoder.position()))? {
            rdb::Item::Key(rdb::Key { database, name, expiry, value, has_more }) => {
                let value = match value {
                    rdb::Content::String(string) => Content::Text(string),
                    rdb::Content::Collection(collection) => Content::Elements(collection),
                    rdb::Content::Suggestions(set) => Content::Object(Object::Suggestions(set)),
                    rdb::Content::Json(document) => Content::Object(Object::Json(document)),
                    rdb::Content::Own(object) => Content::Object(object),
                };
                let item = Item { key: name, value, deadline: expiry, has_more };
                put(target, found, database.0.into(), item)?;
            }
            rdb::Item::Library(code) => found.libraries.push(code),
            rdb::Item::Catalog(catalog) => found.catalog = catalog,
            aux @ rdb::Item::Aux { .. } => selected = aux.stream_database().unwrap_or(selected),
            rdb::Item::LeftOut(left_out) => found.leave_out(left_out),
        }
    }
    Ok(selected)
}
