//! Writes the value of one key.
//!
//! Lists, hashes, sets and sorted sets get their plain types, which every version reads. The server
//! that loads them chooses the encoding by its own settings.

use std::io::{self, Write};

use nodesync_base::types::{KeyType, UnixTime};
use nodesync_base::values::json::Json;
use nodesync_base::values::suggestions::Suggestions;
use nodesync_base::values::time_series::SeriesRef;
use nodesync_base::values::{CollectionRef, Content, Kind, ObjectRef, Score};

use super::format::{Format, types};
use super::item::Reason;
use super::modules::write_document;
use super::output::Output;
use super::series::{has_newer_rule, write_series};
use super::suggestions::write_suggestions;
use super::write_stream::{has_disputed_string, has_released_entry, needs_redis_88, write_stream};

/// A value on its way into a file or a payload.
#[derive(Clone, Copy)]
pub enum Writable<'a> {
    String(Content<'a>),
    Json(&'a Json),
    Suggestions(&'a Suggestions),
    /// A time series with its key, unless it goes into a payload.
    Series(SeriesRef<'a>, Option<&'a [u8]>),
    /// A collection in this format, without the fields that have expired at `now`.
    Collection {
        collection: CollectionRef<'a>,
        format: Format,
        now: UnixTime,
    },
}

/// The reason why a replica without modules cannot hold an object, if it reads this format. The
/// state of IDMP is no such reason: it holds no data, and stays behind.
pub fn replica_loss(object: ObjectRef<'_>, format: Format) -> Option<Reason> {
    let key_type = KeyType::Object(object.object_type());
    let Some(collection) = object.collection().filter(|_| key_type.is_core()) else {
        return Some(Reason::NotCore(key_type.name()));
    };
    match collection.stream() {
        None => (format == Format::Redis70 && collection.next_deadline(0).is_some())
            .then_some(Reason::ReplicaFieldExpiries),
        Some(stream) if has_released_entry(stream) => Some(Reason::ReleasedEntry),
        Some(_) => (format.pads_listpacks() && has_disputed_string(collection))
            .then_some(Reason::DisputedLength),
    }
}

impl Writable<'_> {
    pub fn type_number(self) -> u8 {
        let (collection, format, now) = match self {
            Writable::String(_) => return types::STRING,
            Writable::Json(_) | Writable::Series(..) | Writable::Suggestions(_) => {
                return types::MODULE_2;
            }
            Writable::Collection { collection, format, now } => (collection, format, now),
        };
        let has_expiries = collection.next_deadline(now.0).is_some();
        match (collection.kind(), format) {
            (Kind::TimeSeries, _) => unreachable!("a series has its own variant"),
            (Kind::List, _) => types::LIST,
            (Kind::Set, _) => types::SET,
            (Kind::SortedSet, _) => types::ZSET_2,
            (Kind::Hash, Format::Redis74 | Format::Redis88) if has_expiries => types::HASH_METADATA,
            (Kind::Hash, Format::Valkey9) if has_expiries => types::HASH_2,
            (Kind::Hash, _) => types::HASH,
            (Kind::Stream, Format::Redis62) => types::STREAM_LISTPACKS,
            (Kind::Stream, Format::Redis70) => types::STREAM_LISTPACKS_2,
            (Kind::Stream, Format::Redis74 | Format::Valkey9) => types::STREAM_LISTPACKS_3,
            (Kind::Stream, Format::Redis88) => types::STREAM_LISTPACKS_5,
        }
    }

    /// What its format cannot hold of it.
    pub fn loss(self) -> Option<Reason> {
        if let Writable::Series(series, _) = self {
            return has_newer_rule(series).then_some(Reason::NewerRule);
        }
        let Writable::Collection { collection, format, now } = self else { return None };
        if matches!(format, Format::Redis62 | Format::Redis70)
            && collection.next_deadline(now.0).is_some()
        {
            return Some(Reason::FieldExpiries);
        }
        let stream = collection.stream()?;
        if format != Format::Redis88 && needs_redis_88(stream) {
            return Some(Reason::StreamState);
        }
        (format.pads_listpacks() && has_disputed_string(collection))
            .then_some(Reason::DisputedLength)
    }

    /// Writes what follows the type and the key.
    pub async fn write(self, out: &mut Output<impl Write>) -> io::Result<()> {
        let (collection, format, now) = match self {
            Writable::String(string) => {
                out.count(string.len())?;
                for piece in string.pieces(0) {
                    out.long_bytes(piece).await?;
                }
                return Ok(());
            }
            Writable::Json(document) => return write_document(document, out).await,
            Writable::Suggestions(set) => return write_suggestions(set, out).await,
            Writable::Series(series, key) => return write_series(series, key, out).await,
            Writable::Collection { collection, format, now } => (collection, format, now),
        };
        if collection.kind() == Kind::Stream {
            return write_stream(collection, format, out).await;
        }
        if collection.kind() == Kind::Hash {
            return write_hash(collection, self.type_number(), now, out).await;
        }
        out.count(collection.count())?;
        // The highest score first: Redis then inserts each member at the head of its skip list.
        let has_scores = collection.kind() == Kind::SortedSet;
        for window in collection.windows(0..collection.count(), has_scores) {
            for entry in window.entries() {
                out.long_string(entry.first).await?;
                if has_scores {
                    out.bytes(&Score::unpack(entry.second).get().to_le_bytes())?;
                }
            }
        }
        Ok(())
    }
}

async fn write_hash(
    hash: CollectionRef<'_>,
    type_number: u8,
    now: UnixTime,
    out: &mut Output<impl Write>,
) -> io::Result<()> {
    let base = hash.next_deadline(now.0).unwrap_or_default();
    if type_number == types::HASH_METADATA {
        out.time(base)?;
    }
    out.count(hash.count() - hash.expired(now.0))?;
    for window in hash.windows(0..hash.count(), false) {
        for entry in window.entries() {
            let expiry = hash.deadline(entry.first);
            if expiry.is_some_and(|expiry| expiry < now.0) {
                continue;
            }
            if type_number == types::HASH_METADATA {
                // 0 is no expiry, so a distance from the base is written one higher.
                out.length(expiry.map_or(0, |expiry| expiry - base + 1))?;
            }
            out.long_string(entry.first).await?;
            out.long_string(entry.second).await?;
            if type_number == types::HASH_2 {
                out.optional_time(expiry)?;
            }
        }
    }
    Ok(())
}
