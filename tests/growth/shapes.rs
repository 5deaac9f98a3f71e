//! Entries on data of extreme shapes allocate no more than was counted for them. The writer checks
//! that itself (`store/apply/allocation_check.rs`), so this test only has to be large and varied.
//!
//! Each write runs on fresh data, in surroundings that a seed draws. `NODESYNC_LONG=1` draws more.

use std::panic::{AssertUnwindSafe, catch_unwind};

use nodesync::allocations;
use nodesync::commands::{Command, Exec};
use nodesync::rng::Rng;
use nodesync::store::{Applied, Writer};
use nodesync::testing::cold::{spill_changed, spill_in_memory};
use nodesync::testing::replay::with_parsed;
use nodesync::testing::requests::{apply, entry_at, raise_level};
use nodesync::types::{Entry, FreeMemory, Level, MemoryLimit, Outcome, Payload, Purge};

use crate::language::requests;

/// With this many keys or elements, 35 uncounted bytes for each exceed the slack.
const COUNT: usize = 30_000;

/// The requests that make some data, and writes to it. `language.rs` explains them, and `@` stands
/// for the long start of a name.
const SHAPES: &[(&str, &[&str])] = &[
    (
        "MSET n{# v}",
        &[
            "SWAPDB 0 1",
            "FLUSHDB",
            "DEL n{#}",
            "MSET n{# w}",
            "MSETEX $n n{new# w} EX 100",
            "n{EXPIRE # 100 ;}",
            "n{MOVE # 1 ;}",
            "n{RENAME # new# ;}",
            "n{GETSET # w ;}",
        ],
    ),
    ("MSET n{# v} ; SWAPDB 0 1 ; MSET n{# w}", &["SWAPDB 0 1", "FLUSHALL"]),
    ("MSET n{$tag# v}", &["SWAPDB 0 1", "DEL n{$tag#}", "MSET n{$tag:# v}"]),
    ("MSET k{@# v}", &["SWAPDB 0 1", "DEL k{@#}", "k{APPEND @# w ;}", "k{COPY @# new@# ;}"]),
    ("k{HSET doc:@# n # ;}", &["SWAPDB 0 1", "DEL k{doc:@#}", "k{HINCRBY doc:@# n 1 ;}"]),
    ("n{HSET doc:# n # ;}", &["SWAPDB 0 1", "DEL n{doc:#}", "n{HINCRBY doc:# n 1 ;}"]),
    ("k{TS.CREATE @# LABELS n # ;}", &["SWAPDB 0 1", "DEL k{@#}"]),
    ("SET big $long", &["APPEND big v", "k{SETRANGE big #000 v ;}", "BITOP NOT new big"]),
    ("RPUSH big n{$line#}", &["LPOP big $half", "LTRIM big 0 9", "SORT big ALPHA STORE new"]),
    ("SADD big n{$line#}", &["SPOP big $half", "SREM big n{$line#}", "SUNIONSTORE new big big"]),
    (
        "ZADD big n{# member-#}",
        &["ZPOPMIN big $half", "ZREMRANGEBYRANK big 9 -9", "ZADD big n{0 member-#}", "SWAPDB 0 1"],
    ),
    (
        "HSET doc:big n{field-# #}",
        &["HEXPIRE doc:big 100 FIELDS $n n{field-#}", "HGETDEL doc:big FIELDS $n n{field-#}"],
    ),
    ("n{XADD big #-1 f v ;}", &["XTRIM big MAXLEN 9", "XDEL big n{#-1}"]),
    ("n{SADD # $line ;}", &["SWAPDB 0 1"]),
];

/// Everything beside its data that changes what an entry allocates.
#[derive(Clone, Copy, Debug)]
struct Surroundings {
    level: Level,
    /// For listeners, tracking and the feed.
    lists_changes: bool,
    lists_fields: bool,
    has_blocked_clients: bool,
    has_index: bool,
    has_snapshot: bool,
    is_cold: bool,
    /// The limit leaves so little memory that admission must measure the write.
    is_full: bool,
    is_transaction: bool,
    wants_outcomes: bool,
}

impl Surroundings {
    fn draw(rng: &mut Rng) -> Surroundings {
        Surroundings {
            level: if rng.chance(1, 2) { Level::RELEASED } else { Level::NEWEST },
            lists_changes: rng.chance(1, 2),
            lists_fields: rng.chance(1, 2),
            has_blocked_clients: rng.chance(1, 2),
            has_index: rng.chance(1, 2),
            has_snapshot: rng.chance(1, 4),
            is_cold: rng.chance(1, 6),
            is_full: rng.chance(1, 3),
            is_transaction: rng.chance(1, 3),
            wants_outcomes: rng.chance(1, 2),
        }
    }

    /// A store with the data of these encoded commands.
    fn prepare(self, data: &[u8]) -> Writer {
        let mut writer = Writer::new();
        raise_level(&mut writer, self.level);
        writer.derive_indexes();
        if self.has_index {
            run(&mut writer, "FT.CREATE docs PREFIX 1 doc: SCHEMA n NUMERIC");
        }
        // The spill needs the changes.
        writer.want_changes(self.is_cold);
        apply(&mut writer, data.to_vec(), MemoryLimit::NONE);
        if self.is_cold {
            spill_changed(&mut writer, &*spill_in_memory());
        }
        writer.want_changes(self.lists_changes);
        writer.want_subkeys(self.lists_fields);
        writer.want_filled(self.has_blocked_clients);
        writer.note_changed_keys();
        // The next entry would free the lists of the fill, and hide as many new bytes.
        run(&mut writer, "SET other v");
        writer
    }

    /// Applies a write as one entry, and then forgets its tombstones.
    fn write(self, writer: &mut Writer, write: &str) {
        let _snapshot = self.has_snapshot.then(|| writer.snapshot());
        let mut commands = encoded(write);
        if self.is_transaction {
            commands = Command::from(Exec { watched: Vec::new(), commands: &commands }).to_vec();
        }
        let mut entry = entry_at(writer, commands, 0);
        if self.is_full
            && let Payload::Batch { stamp, .. } = &mut entry.payload
        {
            let size = writer.store().bounded_bytes() + (8 << 20);
            stamp.memory = MemoryLimit { process: size, ..MemoryLimit::new(size, 2 * size) };
            let free = || FreeMemory::exactly(8 << 20);
            writer.store().working_memory().set_gauge(Box::new(free));
        }
        let Ok(Applied::Done(outcomes)) = writer.apply(&entry, self.wants_outcomes) else {
            panic!("it is not applied");
        };
        // A write that has failed would check nothing.
        let has_failed = |it: &Outcome| matches!(it, Outcome::Failed(_) | Outcome::Error(_));
        assert!(self.is_full || !outcomes.iter().any(has_failed), "{:?}", outcomes[0]);

        run(writer, "SET other w");
        let (floor, purge) = (writer.latest().version, Purge::Bounded(64 << 10));
        let payload = Payload::Checkpoint { floor, purge };
        writer
            .apply(&Entry { index: writer.applied().index + 1, term: 1, payload }, false)
            .unwrap();
    }
}

/// The encoded commands of requests.
pub fn encoded(text: &str) -> Vec<u8> {
    let (mut commands, long_start) = (Vec::new(), "n".repeat(1_000));
    let has_long_names = text.contains('@');
    for request in requests(text, COUNT) {
        let mut words = request.words;
        if has_long_names {
            words.iter_mut().for_each(|word| *word = word.replace('@', &long_start));
        }
        let words = Vec::from_iter(words.iter().map(String::as_bytes));
        with_parsed(&words, |command| command.encode(&mut commands)).expect(text);
    }
    commands
}

/// Applies requests as one entry without a limit, and returns the first outcome.
pub fn run(writer: &mut Writer, text: &str) -> Outcome {
    apply(writer, encoded(text), MemoryLimit::NONE)
}

#[test]
fn no_entry_allocates_more_than_was_counted() {
    assert!(allocations::is_checked(), "run it through Cargo");
    let rounds = if std::env::var("NODESYNC_LONG").is_ok_and(|it| it == "1") { 8 } else { 1 };
    let (mut rng, mut faults) = (Rng::new(1), Vec::new());
    for (data, writes) in SHAPES.repeat(rounds) {
        let fill = encoded(data);
        for write in writes {
            let surroundings = Surroundings::draw(&mut rng);
            let check = || surroundings.write(&mut surroundings.prepare(&fill), write);
            if catch_unwind(AssertUnwindSafe(check)).is_err() {
                faults.push(format!("{data} => {write} in {surroundings:?}"));
            }
        }
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}
