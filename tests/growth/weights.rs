//! Compares the bytes that `maxmemory` counts for a value with those that it allocates.
//!
//! All members count a value alike, but the history of each copy decides its pages. So there are
//! two bounds. No copy allocates more than the count, unless level 10 counted too little as well.
//! And the count exceeds the copy that commands have built by at most a quarter, but for the
//! two allowances below. `--nocapture` prints the figures.

use std::collections::BTreeMap;

use nodesync::allocations;
use nodesync::codec::StreamReader;
use nodesync::rng::Rng;
use nodesync::types::{Level, Record, Version};
use nodesync::values::{
    Allocation, Collection, Entry, Group, Head, Kind, Pending, Placement, Relocation, Score,
    StreamId,
};
use nodesync_base::testing::PageStore;

const KEY: &[u8] = b"sixteen-byte-key";

/// A record's share of the store's tables, which `Record::OVERHEAD_BYTES` includes.
const TABLE_BYTES: usize = 24;

/// A member of a sorted set may count this many bytes beyond the quarter. The count cannot tell
/// equal members from [`Lengths::Mixed`] ones, which allocate that much more.
const MIX_BYTES: usize = 136;

/// A value may count this many for the branches that it needs only with more elements.
const BRANCH_BYTES: usize = 384;

/// The lengths of the elements of one value.
#[derive(Clone, Copy, Debug)]
enum Lengths {
    Equal(usize),
    Between(usize, usize),
    /// One in this many has the second length. The others have the first one.
    Mixed(usize, usize, usize),
}

/// The lengths lie on both sides of the limits of pages, and of the allocator's size classes.
const LENGTHS: [Lengths; 18] = [
    Lengths::Equal(8),
    Lengths::Equal(60),
    Lengths::Equal(150),
    Lengths::Equal(191),
    Lengths::Equal(218),
    Lengths::Equal(300),
    Lengths::Equal(400),
    Lengths::Equal(510),
    Lengths::Equal(1_000),
    Lengths::Equal(1_030),
    Lengths::Equal(4_100),
    Lengths::Equal(8_000),
    Lengths::Equal(40_000),
    Lengths::Between(100, 300),
    Lengths::Between(10, 2_000),
    Lengths::Mixed(191, 513, 2),
    Lengths::Mixed(191, 4_100, 20),
    Lengths::Mixed(10, 20_000, 50),
];

const COUNTS: [usize; 4] = [1, 8, 100, 1_000];

/// Values with more bytes are left out.
const VALUE_BYTES_MAX: usize = 600_000;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Type {
    List,
    Hash,
    /// The values are long, and all fields expire.
    ExpiringHash,
    /// The names are long, and all fields expire.
    ExpiringNames,
    Set,
    SortedSet,
    Stream,
    /// All entries are pending in a group.
    StreamWithGroup,
}

/// The way in which a copy has got its elements.
#[derive(Clone, Copy, Debug, PartialEq)]
enum History {
    /// By commands, with rising scores and expiries.
    Ascending,
    Shuffled,
    /// By commands that have added a third more elements, and removed scattered ones.
    Pruned,
    /// The same with five times the elements.
    Thinned,
    /// By commands that have replaced scattered elements, each about twice.
    Churned,
    /// From a snapshot, a backup or a peer.
    Loaded,
    /// From a snapshot straight to the disk, and into the memory when tiering ended.
    Promoted,
}

const HISTORIES: [History; 7] = [
    History::Ascending,
    History::Shuffled,
    History::Pruned,
    History::Thinned,
    History::Churned,
    History::Loaded,
    History::Promoted,
];

#[derive(Clone, Copy, Debug)]
struct Value {
    of: Type,
    lengths: Lengths,
    count: usize,
}

impl Lengths {
    fn of(self, number: usize) -> usize {
        match self {
            Lengths::Equal(len) => len,
            Lengths::Between(min, max) => {
                min + Rng::new(number as u64).below((max - min) as u64) as usize
            }
            Lengths::Mixed(_, long, period) if number.is_multiple_of(period) => long,
            Lengths::Mixed(short, ..) => short,
        }
    }
}

impl Value {
    fn kind(self) -> Kind {
        match self.of {
            Type::List => Kind::List,
            Type::Hash | Type::ExpiringHash | Type::ExpiringNames => Kind::Hash,
            Type::Set => Kind::Set,
            Type::SortedSet => Kind::SortedSet,
            Type::Stream | Type::StreamWithGroup => Kind::Stream,
        }
    }

    /// The name and the content of an element. Only hashes and streams have both.
    fn element(self, number: usize) -> (Vec<u8>, Vec<u8>) {
        let name = format!("{number:08}").into_bytes();
        let mut content = vec![0; self.lengths.of(number)];
        content[..name.len()].copy_from_slice(&name);
        match self.of {
            Type::ExpiringNames | Type::Set | Type::SortedSet => (content, name),
            _ => (name, content),
        }
    }

    fn add(self, held: &mut Collection, number: usize, score: u64) {
        let (name, content) = self.element(number);
        match self.kind() {
            Kind::List => held.insert(held.as_ref().count(), &content),
            Kind::Hash => _ = held.put(Entry::two(&name, &content)),
            Kind::Set => _ = held.put(Entry::one(&name)),
            Kind::SortedSet => _ = held.set_score(&name, Score::new(score as f64).unwrap()),
            _ => held.stream_mut().add(id(number), &[b"field", &content]),
        }
        if matches!(self.of, Type::ExpiringHash | Type::ExpiringNames) {
            held.set_deadline(&name, Some((1 << 40) + score));
        } else if self.of == Type::StreamWithGroup {
            let pending = Pending { owner: Some(b"consumer"), time: 1 << 40, count: 1 };
            held.stream_mut().set_group(b"group", Group { last: id(number), read: None });
            held.stream_mut().set_pending(b"group", id(number), pending);
        }
    }

    /// Removes the element with this number. A list removes the one at this position.
    fn remove(self, held: &mut Collection, number: usize, position: usize) {
        let (name, _) = self.element(number);
        match self.kind() {
            Kind::List => held.remove_range(position..position + 1),
            Kind::Hash | Kind::Set => _ = held.remove(&name),
            Kind::SortedSet => _ = held.remove_member(&name),
            _ => {
                held.stream_mut().remove_pending(b"group", id(number));
                held.stream_mut().remove_entry(id(number));
            }
        }
    }

    /// Adds `total` elements, and removes scattered ones whenever there are more than `count_max`.
    fn by_commands(self, total: usize, count_max: usize, is_ascending: bool) -> Collection {
        let (mut held, mut rng, mut live) = (Collection::new(self.kind()), Rng::new(7), Vec::new());
        if self.kind() == Kind::Stream {
            held.stream_mut().set_head(Head::default());
        }
        for number in 0..total {
            let score = if is_ascending { number as u64 } else { rng.below(1 << 20) };
            self.add(&mut held, number, (1 << 20) + score);
            live.push(number);
            while live.len() > if number + 1 < total { count_max } else { self.count } {
                let position = rng.below(live.len() as u64) as usize;
                self.remove(&mut held, live.remove(position), position);
            }
        }
        held
    }

    fn copy(self, history: History) -> Collection {
        let (count, kind) = (self.count, self.kind());
        let encoded = || Vec::from_iter(self.copy(History::Shuffled).as_ref().pieces()).concat();
        match history {
            History::Ascending => self.by_commands(count, count, true),
            History::Shuffled => self.by_commands(count, count, false),
            History::Pruned => self.by_commands(count + count / 3, usize::MAX, false),
            History::Thinned => self.by_commands(5 * count, usize::MAX, false),
            History::Churned => self.by_commands(3 * count, count, false),
            History::Loaded => Collection::decode(kind, &encoded()).unwrap(),
            History::Promoted => {
                let (disk, bytes) = (PageStore::default(), encoded());
                let put = &mut |block: &[u8]| Ok(disk.put(block));
                let cold = Collection::read_cold(kind, &mut StreamReader::new(&bytes), put);
                let mut held = cold.unwrap().unwrap();
                held.promote();
                held
            }
        }
    }
}

fn id(number: usize) -> StreamId {
    StreamId { ms: (1 << 40) + number as u64, seq: 0 }
}

/// The lengths of the allocations that a record shows to defragmentation, by their addresses.
#[derive(Default)]
struct Census(BTreeMap<usize, usize>);

impl Placement for Census {
    fn should_move(&mut self, allocation: Allocation) -> bool {
        self.0.insert(allocation.address, allocation.len);
        false
    }

    fn note_move(&mut self, _: Allocation, _: Allocation) {}
}

/// The bytes of one copy.
#[derive(Debug)]
struct Bytes {
    allocated: usize,
    counted: usize,
    counted_at_10: usize,
}

impl Bytes {
    fn of(mut record: Record) -> Bytes {
        let (mut census, mut resume_at) = (Census::default(), Some(0));
        while let Some(at) = resume_at {
            resume_at = Relocation::new(&mut census).value(at, |it| record.relocate(it));
        }
        let weight = KEY.len() + record.value_weight() + Record::OVERHEAD_BYTES as usize;
        let discount = |level: Level| record.weight_discount().at(level.rules()) as usize;
        let [counted_at_10, counted] = [Level(10), Level::NEWEST].map(|it| weight - discount(it));
        let freed = -allocations::measure(|| drop(record)).retained as usize;
        // The record pads its own allocation.
        assert!(freed.abs_diff(census.0.values().sum()) < 8, "the census misses allocations");
        let rounded: usize = census.0.into_values().map(mimalloc::good_size).sum();
        Bytes { allocated: rounded + TABLE_BYTES, counted, counted_at_10 }
    }

    /// True unless a discount has taken the count below the allocated bytes.
    fn is_covered(&self) -> bool {
        self.counted >= self.allocated.min(self.counted_at_10)
    }
}

/// Compares each copy of a value. Returns the bounds that it breaks.
fn faults(value: Value) -> Vec<String> {
    let record = |history| Record::of_collection(Version(1), KEY, value.copy(history), None);
    let copies = HISTORIES.map(|history| Bytes::of(record(history)));
    let percents = copies.each_ref().map(|it| it.counted * 100 / it.allocated);
    let [_, shuffled, pruned, ..] = &copies;
    let [before, counted, allocated] =
        [shuffled.counted_at_10, shuffled.counted, shuffled.allocated].map(|it| it / value.count);
    println!("{value:?}: counts {counted} (before {before}) for {allocated}; in % {percents:?}");
    let uncovered = HISTORIES.iter().zip(&copies).filter(|(_, bytes)| !bytes.is_covered());
    let mut faults = Vec::from_iter(uncovered.map(|it| format!("{value:?} is too light: {it:?}")));

    // With few elements, chance decides how full the pages are. So the better of two copies counts.
    let has_scores = matches!(value.of, Type::SortedSet | Type::ExpiringNames);
    let allowance = BRANCH_BYTES + if has_scores { value.count * MIX_BYTES } else { 0 };
    let is_close = |it: &Bytes| it.counted <= it.allocated + it.allocated / 4 + allowance;
    if matches!(value.lengths, Lengths::Equal(_)) && !is_close(shuffled) && !is_close(pruned) {
        faults.push(format!("{value:?} is too heavy: {shuffled:?}"));
    }
    faults
}

fn compare(types: &[Type]) {
    let mut found = Vec::new();
    for &of in types {
        for (lengths, count) in LENGTHS.iter().flat_map(|it| COUNTS.map(|count| (*it, count))) {
            if (0..count).map(|number| lengths.of(number)).sum::<usize>() <= VALUE_BYTES_MAX {
                found.extend(faults(Value { of, lengths, count }));
            }
        }
    }
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn sets_and_sorted_sets_count_what_they_allocate() {
    compare(&[Type::Set, Type::SortedSet]);
}

#[test]
fn hashes_count_what_they_allocate() {
    compare(&[Type::Hash, Type::ExpiringHash, Type::ExpiringNames]);
}

#[test]
fn lists_and_streams_count_what_they_allocate() {
    compare(&[Type::List, Type::Stream, Type::StreamWithGroup]);
}

#[test]
fn strings_count_what_they_allocate() {
    for len in [0, 8, 64, 400, 1_000, 4_100, 40_000, 3_000_000] {
        let whole = Record::new(Version(1), KEY, Some(&vec![0; len]));
        // A long string that has been changed is in chunks.
        for record in [Record::with_value_of(&whole, Version(2), KEY, None), whole] {
            let bytes = Bytes::of(record);
            println!("a string of {len}: {bytes:?}");
            assert!(bytes.is_covered() && bytes.counted <= bytes.allocated / 4 * 5, "{bytes:?}");
        }
    }
}
