//! Reads the byte form of a collection that may not fit into the memory. Its pages go to the disk
//! as they fill.

use std::io;

use super::form::{DEADLINES, for_each_entry, is_long, order_of};
use super::page::{Entry, Page, Width};
use super::pages::Pages;
use super::tree::{Order, PutBlock, Totals, Tree};
use super::{Collection, Kind, cold, hash, stream, table};
use crate::codec::{Malformed, Reader, StreamReader};

/// A tree writes its pages whenever it has grown by this many bytes.
const SPILLED_LEN: usize = 4 << 20;

/// The members of a sorted set are sorted in this many buckets, one at a time. A bucket then takes
/// less memory than the cold children of the set do.
const BUCKETS: usize = 32;

const BAD_ORDER: Malformed = Malformed("order of a collection");

/// The writer of blocks. The decoders know only `Malformed`, so its error waits here.
struct Output<'a> {
    put: PutBlock<'a>,
    error: Option<io::Error>,
}

impl Output<'_> {
    fn check(&mut self, result: io::Result<()>) -> Result<(), Malformed> {
        self.error = result.err();
        if self.error.is_some() { Err(Malformed("block of a collection")) } else { Ok(()) }
    }
}

/// A tree that grows at its end.
struct Appender {
    tree: Tree,
    /// The mark and the name of the last entry.
    last: (u64, Vec<u8>),
    /// The number of the first entry that may be in memory, and the bytes from there on.
    written: usize,
    unwritten_len: usize,
    unwritten_len_max: usize,
}

impl Appender {
    fn new(width: Width, order: Order, unwritten_len_max: usize) -> Appender {
        let tree = Tree::of_page(Page::default(), width, order);
        Appender { tree, last: (0, Vec::new()), written: 0, unwritten_len: 0, unwritten_len_max }
    }

    fn push(&mut self, entry: Entry<'_>, output: &mut Output<'_>) -> Result<(), Malformed> {
        let (order, number) = (self.tree.order(), self.tree.count());
        if order != Order::Place {
            let mark = order.mark(entry);
            if number > 0 && (mark, entry.first) <= (self.last.0, &self.last.1[..]) {
                return Err(BAD_ORDER);
            }
            self.last.0 = mark;
            entry.first.clone_into(&mut self.last.1);
        }
        self.tree.insert(number, entry);
        self.tree.spread_if_long();
        self.unwritten_len += entry.packed_len(self.tree.width());
        if self.unwritten_len < self.unwritten_len_max {
            return Ok(());
        }
        // The last page stays, because the next entry goes there.
        let result = self.tree.spill(self.written..number, output.put);
        (self.written, self.unwritten_len) = (number, 0);
        output.check(result)
    }
}

impl Collection {
    /// Reads the byte form like [`Collection::read`], and leaves a large collection cold. A sorted
    /// set also writes blocks that it needs only meanwhile.
    pub fn read_cold(
        kind: Kind,
        input: &mut StreamReader<'_>,
        put: PutBlock<'_>,
    ) -> io::Result<Result<Collection, Malformed>> {
        let mut output = Output { put, error: None };
        let mut read = cold::catch(|| read(kind, input, &mut output))
            .map_err(|it| io::Error::new(io::ErrorKind::InvalidData, it))?;
        if let Ok(collection) = &mut read {
            collection.spill(output.put)?;
        }
        output.error.map_or(Ok(read), Err)
    }
}

fn read(
    kind: Kind,
    input: &mut StreamReader<'_>,
    output: &mut Output<'_>,
) -> Result<Collection, Malformed> {
    const FIELD: &str = "size class of a collection";
    let (mut size_class, mut expiries) = (input.u8(FIELD)?, None);
    if Collection::has_deadlines_in(kind, &[size_class]) {
        expiries = Some(Collection::read_deadlines(input, Collection::read_entries)?);
        size_class &= !DEADLINES;
    }
    let is_large = Reader::new(&[size_class]).bool(FIELD)?;
    if !is_long(kind, is_large, input) {
        let small = Collection::read_entries(kind, input, size_class)?;
        return if let Some(set) = expiries { small.with_deadlines(set) } else { Ok(small) };
    }

    let mut entries = Appender::new(kind.width(), order_of(kind, is_large), SPILLED_LEN);
    let bucket = |_| Appender::new(Width::Two, Order::Place, SPILLED_LEN / 16);
    let bucket_count = if kind == Kind::SortedSet { BUCKETS } else { 0 };
    let mut buckets: Vec<Appender> = (0..bucket_count).map(bucket).collect();
    let mut expiring = 0;
    for_each_entry(kind, input, &mut |entry| {
        let is_sound = match kind {
            Kind::Stream => stream::is_sound_at(entries.tree.count(), entry),
            Kind::TimeSeries => table::may_stand_at(entries.tree.count(), entry),
            _ => true,
        };
        if !is_sound {
            return Err(BAD_ORDER);
        }
        let bucket = || (hash(entry.first) >> (u64::BITS - BUCKETS.ilog2())) as usize;
        if kind == Kind::SortedSet {
            buckets[bucket()].push(entry, output)?;
        }
        expiring += usize::from(expiries.as_ref().is_some_and(|set| set.as_ref().has(entry.first)));
        entries.push(entry, output)
    })?;
    let entries = entries.tree;
    if entries.count() == 0 || is_large && kind.is_queue() {
        return Err(BAD_ORDER);
    }
    let members = (kind == Kind::SortedSet).then(|| sort(buckets, output)).transpose()?;
    let Totals { digest, len } = entries.totals(0..entries.count());
    let collection = Collection { kind, digest, len, entries, members, deadlines: None };
    match expiries {
        Some(set) if set.as_ref().count() == expiring => collection.with_deadlines(set),
        Some(_) => Err(Malformed("deadline of a field")),
        None => Ok(collection),
    }
}

/// The entries of buckets with ascending ranges of hashes, in the order of those hashes.
fn sort(buckets: Vec<Appender>, output: &mut Output<'_>) -> Result<Tree, Malformed> {
    let mut members = Appender::new(Width::Two, Order::Hash, SPILLED_LEN);
    for Appender { mut tree, .. } in buckets {
        tree.promote();
        for entry in Pages::Tree(&tree.by_hash()).from(0) {
            members.push(entry, output)?;
        }
    }
    Ok(members.tree)
}
