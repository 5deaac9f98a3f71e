//! Commands on collections: `query` reads one, `edit` changes one, `across` joins several, and
//! `apply` brings changes into the base. `fields` has the deadlines of the fields of hashes,
//! `stream` all about streams.
//!
//! A small collection is copied for a change, like a text. A large one is changed in place, under
//! the lock of its slot: a change of one entry takes about a microsecond. A change of many entries
//! copies the pages that it touches instead, so that no reader waits for it. So does every change
//! while a snapshot or a reader holds the collection, which keeps its own version.

mod across;
mod apply;
mod edit;
mod fields;
mod query;
mod repeat;
mod stream;

use super::admission::Headroom;
use crate::types::{Across, Elements, Failure, Outcome, Record, Shown, Value, Version};
use crate::values::{Collection, CollectionRef, Entry, Kind};

pub(super) use fields::{for_each_field, query_at};
pub(super) use query::{query, range_of, whole};
pub(super) use stream::{DELIVERED_MAX, TRIM_LOOKUPS_MAX, query as query_stream};

use edit::edit;
use repeat::repeat;

/// The collection of a record, if that is of this type; `None` without a record.
fn of_kind(held: Option<&Record>, kind: Kind) -> Result<Option<CollectionRef<'_>>, Failure> {
    let Some(record) = held else { return Ok(None) };
    let collection = record.collection().filter(|held| held.kind() == kind);
    collection.map(Some).ok_or(Failure::WrongType)
}

/// The entries as a reply, all or in the reverse order. They may repeat.
fn listed(
    kind: Kind,
    entries: &mut dyn Iterator<Item = Entry<'_>>,
    (shown, is_reversed): (Shown, bool),
) -> Outcome {
    let collection = Collection::listed(kind, entries);
    let count = collection.as_ref().count();
    if count == 0 {
        return Outcome::Elements(Elements::none(shown));
    }
    let of = Record::of_collection(Version::default(), &[], collection, None).share_collection();
    let start = if is_reversed { count } else { 0 };
    Outcome::Elements(Elements { of, start, count, is_reversed, shown })
}

/// A copy of some bytes as an outcome.
fn text(bytes: &[u8]) -> Outcome {
    Outcome::Value(Value::from(bytes))
}

/// The outcome of a command on several collections that only reads them; `held` are its keys'
/// records of one moment.
pub(super) fn read_across(
    command: &Across<'_>,
    held: &[Option<Record>],
    headroom: Headroom,
) -> Outcome {
    let joined = match command {
        Across::Streams(read) => return stream::read(read, held).unwrap_or_else(|error| error),
        Across::CountCommon { kind, limit, .. } => {
            return across::count_common(held, *kind, *limit);
        }
        Across::JoinSets { how, .. } => {
            across::join_sets(held, *how, headroom).map(|joined| across::shown(&joined, Shown::Set))
        }
        Across::JoinSorted { how, weights, aggregate, shown, .. } => {
            let joined = across::join_sorted(held, *how, weights, *aggregate, headroom);
            joined.map(|joined| across::shown(&joined, *shown))
        }
        _ => unreachable!("other commands write"),
    };
    joined.unwrap_or_else(Outcome::Failed)
}
