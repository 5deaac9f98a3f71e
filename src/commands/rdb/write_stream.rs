//! Writes a stream. `read_stream` lists the versions of the encoding.
//!
//! RESTORE can bring rows that contradict each other. So each count here is that of the items that
//! follow it, and the entries of a consumer are derived from those of its group.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::ops::Range;

use nodesync_base::values::{
    CollectionRef, Consumer, Group, Head, Pending, StreamId, StreamRef, Window,
};

use super::format::{Format, entry_flags};
use super::listpack::{ListpackWriter, is_disputed};
use super::output::Output;

/// The most entries of a node, and the bytes from which on it is full: the defaults of
/// `stream-node-max-entries` and `stream-node-max-bytes`.
const NODE_ENTRIES_MAX: usize = 100;
const NODE_BYTES: usize = 4 << 10;

/// True if the stream has used IDMP, or has an entry that XNACK has released.
pub fn needs_redis_88(stream: StreamRef<'_>) -> bool {
    let head = stream.head();
    let Head { last, deleted, added, .. } = head;
    head != Head { last, deleted, added, ..Head::default() } || has_released_entry(stream)
}

/// True if XNACK has left a pending entry without a consumer.
pub fn has_released_entry(stream: StreamRef<'_>) -> bool {
    stream.groups().any(|(name, _)| pending(stream, name).any(|(_, it)| it.owner.is_none()))
}

/// True if an entry has a string whose element in a listpack the servers read differently.
pub fn has_disputed_string(all: CollectionRef<'_>) -> bool {
    all.windows(stream_of(all).entries(), false).any(|window| {
        let shapes = stream_of(window.collection()).shapes();
        // Nearly all rows are too short for one.
        let mut rows = window.entries().filter(|row| row.second.len() > NODE_BYTES);
        rows.any(|row| shapes.read(row).1.flatten().any(is_disputed))
    })
}

fn stream_of(all: CollectionRef<'_>) -> StreamRef<'_> {
    all.stream().expect("the collection is a stream")
}

pub async fn write_stream(
    all: CollectionRef<'_>,
    format: Format,
    out: &mut Output<impl Write>,
) -> io::Result<()> {
    out.count(windows(all).map(|it| nodes(it.collection(), it.numbers.clone()).count()).sum())?;
    for window in windows(all) {
        for rows in nodes(window.collection(), window.numbers.clone()) {
            let (base, node) = pack_node(stream_of(window.collection()), rows, format);
            out.string(&raw_id(base))?;
            node.write(out).await?;
        }
    }
    let stream = stream_of(all);
    let head = stream.head();
    out.count(stream.entries().len())?;
    write_id(head.last, out)?;
    let has_counters = format != Format::Redis62;
    if has_counters {
        write_id(stream.ends().map_or(StreamId::MIN, |(first, _)| first), out)?;
        write_id(head.deleted, out)?;
        out.length(head.added)?;
    }
    out.count(stream.group_count())?;
    for (name, Group { last, read }) in stream.groups() {
        out.long_string(name).await?;
        write_id(last, out)?;
        if has_counters {
            // An unknown count is written as -1.
            out.length(read.unwrap_or(u64::MAX))?;
        }
        write_members(stream, name, format, out).await?;
    }
    if format == Format::Redis88 { write_producers(stream, out).await } else { Ok(()) }
}

/// Windows that end with a node, so that the bytes do not depend on which pages are cold.
fn windows(all: CollectionRef<'_>) -> impl Iterator<Item = Window<'_>> + Send {
    let mut rest = stream_of(all).entries();
    std::iter::from_fn(move || {
        let mut window = all.windows(rest.clone(), false).next()?;
        // Its last node may go on in the next window. A long row ends it, and is not read again.
        let last = window.numbers.end.saturating_sub(1)..window.numbers.end;
        if last.end < rest.end
            && stream_of(window.collection()).rows(last).all(|row| row.second.len() < NODE_BYTES)
        {
            let mut end = nodes(window.collection(), window.numbers.clone()).last()?.start;
            if end == rest.start {
                end = nodes(window.collection(), rest.clone()).next()?.end;
            }
            window.numbers.end = end;
        }
        rest.start = window.numbers.end;
        Some(window)
    })
}

/// Cuts these rows into nodes.
fn nodes(
    all: CollectionRef<'_>,
    numbers: Range<usize>,
) -> impl Iterator<Item = Range<usize>> + Send {
    let mut end = numbers.start;
    let mut rows = stream_of(all).rows(numbers);
    std::iter::from_fn(move || {
        let (start, mut bytes) = (end, 0);
        while end - start < NODE_ENTRIES_MAX
            && bytes < NODE_BYTES
            && let Some(row) = rows.next()
        {
            (end, bytes) = (end + 1, bytes + row.second.len());
        }
        (end > start).then_some(start..end)
    })
}

/// Entries as a listpack. The first one gives the node its id and its field names.
fn pack_node(
    stream: StreamRef<'_>,
    rows: Range<usize>,
    format: Format,
) -> (StreamId, ListpackWriter<'_>) {
    let shapes = stream.shapes();
    let entries = stream.rows(rows.clone()).map(|row| shapes.read(row));
    let (base, first) = entries.clone().next().expect("a node has an entry");
    let names: Vec<&[u8]> = first.map(|[name, _]| name).collect();
    let mut node = ListpackWriter::new(format);
    // The numbers of live and of deleted entries, then the names and a zero.
    node.integer(rows.len() as i64);
    node.integer(0);
    node.integer(names.len() as i64);
    names.iter().for_each(|name| node.string(name));
    node.integer(0);
    for (id, fields) in entries {
        let shares_names = fields.clone().map(|[name, _]| name).eq(names.iter().copied());
        let count = fields.clone().count() as i64;
        node.integer(if shares_names { entry_flags::SAME_FIELDS } else { 0 });
        node.integer(id.ms.wrapping_sub(base.ms).cast_signed());
        node.integer(id.seq.wrapping_sub(base.seq).cast_signed());
        // Each entry ends with the number of its other elements.
        if shares_names {
            fields.for_each(|[_, value]| node.string(value));
            node.integer(3 + count);
        } else {
            node.integer(count);
            fields.flatten().for_each(|word| node.string(word));
            node.integer(4 + 2 * count);
        }
    }
    (base, node)
}

fn pending<'a>(
    stream: StreamRef<'a>,
    group: &[u8],
) -> impl Iterator<Item = (StreamId, Pending<'a>)> + Send {
    stream.pending_within(group, None, StreamId::MIN..=StreamId::MAX)
}

/// The pending entries of a consumer.
#[derive(Default)]
struct Owned {
    count: usize,
    /// Their ids, unless the consumer's index has them all. Each reader would hold its own copy.
    unindexed: Option<Vec<StreamId>>,
}

/// The ids in a consumer's index that its group confirms.
fn indexed_ids(
    stream: StreamRef<'_>,
    group: &[u8],
    name: &[u8],
) -> impl Iterator<Item = StreamId> + Send {
    let indexed = stream.pending_within(group, Some(name), StreamId::MIN..=StreamId::MAX);
    indexed.filter(move |(_, it)| it.owner == Some(name)).map(|(id, _)| id)
}

/// The consumers of a group with their entries. Released entries belong to `nameless`.
fn owners<'a>(
    stream: StreamRef<'a>,
    group: &[u8],
    nameless: Option<&'a [u8]>,
) -> BTreeMap<Option<&'a [u8]>, Owned> {
    let mut owners: BTreeMap<_, Owned> =
        stream.consumers(group).map(|(name, _)| (Some(name), Owned::default())).collect();
    for (_, entry) in pending(stream, group) {
        owners.entry(entry.owner.or(nameless)).or_default().count += 1;
    }
    for (name, owned) in &mut owners {
        let indexed = name.map_or(0, |name| indexed_ids(stream, group, name).count());
        owned.unindexed = (indexed != owned.count).then(Vec::new);
    }
    for (id, entry) in pending(stream, group) {
        if let Some(Owned { unindexed: Some(ids), .. }) = owners.get_mut(&entry.owner.or(nameless))
        {
            ids.push(id);
        }
    }
    owners
}

/// Writes the pending entries and the consumers of a group.
async fn write_members(
    stream: StreamRef<'_>,
    group: &[u8],
    format: Format,
    out: &mut Output<impl Write>,
) -> io::Result<()> {
    // Older servers need a consumer for each entry. Without a name it keeps a released entry for
    // XAUTOCLAIM.
    let nameless = (format != Format::Redis88).then_some(&b""[..]);
    out.count(pending(stream, group).count())?;
    for (id, Pending { time, count, .. }) in pending(stream, group) {
        out.long_bytes(&raw_id(id)).await?;
        out.time(time)?;
        out.length(count)?;
    }
    let mut owners = owners(stream, group, nameless);
    let released = owners.remove(&None).and_then(|it| it.unindexed).unwrap_or_default();
    out.count(owners.len())?;
    for (name, owned) in owners {
        let name = name.unwrap_or_default();
        let Consumer { seen, active } =
            stream.consumer(group, name).unwrap_or(Consumer { seen: 0, active: None });
        out.long_string(name).await?;
        out.time(seen)?;
        if !matches!(format, Format::Redis62 | Format::Redis70) {
            out.optional_time(active)?;
        }
        if let Some(ids) = owned.unindexed {
            write_raw_ids(&ids, out).await?;
            continue;
        }
        out.count(owned.count)?;
        for id in indexed_ids(stream, group, name) {
            out.long_bytes(&raw_id(id)).await?;
        }
    }
    if format == Format::Redis88 { write_raw_ids(&released, out).await } else { Ok(()) }
}

/// Writes the state of IDMP.
async fn write_producers(stream: StreamRef<'_>, out: &mut Output<impl Write>) -> io::Result<()> {
    let head = stream.head();
    let mut producers: BTreeMap<&[u8], Vec<(&[u8], StreamId)>> = BTreeMap::new();
    for (id, [producer, message]) in stream.remembered() {
        producers.entry(producer).or_default().push((message, id));
    }
    out.length(head.once_seconds)?;
    out.length(head.once_count)?;
    out.count(producers.len())?;
    for (producer, messages) in producers {
        out.long_string(producer).await?;
        out.count(messages.len())?;
        for (message, id) in messages {
            out.long_string(message).await?;
            write_id(id, out)?;
        }
    }
    out.length(head.once_added)?;
    out.length(head.duplicates)
}

fn write_id(id: StreamId, out: &mut Output<impl Write>) -> io::Result<()> {
    out.length(id.ms)?;
    out.length(id.seq)
}

async fn write_raw_ids(ids: &[StreamId], out: &mut Output<impl Write>) -> io::Result<()> {
    out.count(ids.len())?;
    for id in ids {
        out.long_bytes(&raw_id(*id)).await?;
    }
    Ok(())
}

/// The id in the form in which Redis's radix trees have it as a key.
fn raw_id(id: StreamId) -> [u8; 16] {
    (u128::from(id.ms) << 64 | u128::from(id.seq)).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use nodesync_base::codec::resumable::run_to_end;
    use nodesync_base::testing::PageStore;
    use nodesync_base::values::{Collection, Kind, Step};

    use super::*;

    /// A stream whose entries have these lengths, resident and cold.
    fn both_forms(lens: &[usize]) -> [Collection; 2] {
        let mut resident = Collection::new(Kind::Stream);
        resident.stream_mut().take(&Step::Begin, 0);
        for (ms, len) in (0..).zip(lens) {
            resident.stream_mut().add(StreamId { ms, seq: 1 }, &[b"f", &vec![b'x'; *len][..]]);
        }
        let cold = PageStore::default().cold_copy(&resident);
        [resident, cold]
    }

    #[test]
    fn no_window_leaves_a_long_entry_that_it_has_read_to_the_next_one() {
        let [_, cold] = both_forms(&[200_000; 12]);
        let all = cold.as_ref();
        let read =
            Vec::from_iter(all.windows(stream_of(all).entries(), false).map(|it| it.numbers));
        assert!(read.len() > 1 && read[0].len() > 1, "{read:?}");
        assert_eq!(Vec::from_iter(windows(all).map(|it| it.numbers)), read);
    }

    #[test]
    fn a_cold_stream_of_long_and_short_entries_has_the_bytes_of_a_resident_one() {
        let [resident, cold] = both_forms(&[10, 200_000, 3_000].repeat(12)).map(|stream| {
            let (all, mut bytes) = (stream.as_ref(), Vec::<u8>::new());
            run_to_end(write_stream(all, Format::Redis70, &mut Output::new(&mut bytes))).unwrap();
            bytes
        });
        assert!(cold == resident);
    }
}
