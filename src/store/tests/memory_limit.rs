//! The memory limit of an entry, the work that a restart would repeat, and the budget of replies.

use std::cell::Cell;

use nodesync_base::types::libraries::LibraryEffects;
use nodesync_base::types::{
    Consumer, ExpireWhen, Expiry, FreeMemory, Level, MemoryLimit, Metadata, Outcome, Payload,
    ReplyBudget, ReplyFormat,
};
use nodesync_base::values::geo::{Area, Unit};
use nodesync_base::values::{Kind, Score, StreamId};
use nodesync_commands::*;

use super::{apply, entry, set};
use crate::records::slot::slot_of;
use crate::testing::requests;
use crate::{Applied, AppliedSizes, Snapshot, Writer};

const REFUSED: Outcome = Outcome::OUT_OF_MEMORY;

/// The number of elements in each collection of [`filled`].
const COUNT: usize = 500;

fn edit<'a>(key: &'a [u8], edit: Edit<'a>) -> Command<'a> {
    Command::EditCollection(EditCollection { key, edit })
}

fn on_stream<'a>(change: impl Into<StreamChange<'a>>) -> Command<'a> {
    edit(b"stream", StreamEdit::new(change).into())
}

/// A store with a string, two equal sets, a sorted set, a list and a stream, each of some 50 kB.
fn filled() -> Writer {
    let mut writer = Writer::new();
    let names: Vec<String> = (0..COUNT).map(|number| format!("{number:0100}")).collect();
    let names = || names.iter().map(String::as_bytes).collect::<Vec<_>>();
    apply(&mut writer, set(b"string", &names().concat()));
    for key in [&b"set"[..], b"twin"] {
        apply(&mut writer, edit(key, Edit::SAdd(SAdd { members: names() })));
    }
    let members = names().into_iter().map(|name| (Score::default(), name)).collect();
    let when = ScoredWhen::default();
    let counts_changes = false;
    let increments = false;
    let scores = Edit::ZAdd(ZAdd { members, when, counts_changes, increments });
    apply(&mut writer, edit(b"zset", scores));
    let push = Edit::Push(Push { elements: names(), end: End::Left, only_existing: false });
    apply(&mut writer, edit(b"list", push));
    for (name, seq) in names().into_iter().zip(1..) {
        let id = NewId::Exact(StreamId { ms: 1, seq });
        let words = vec![&b"field"[..], name];
        let add = XAdd { id, words, only_existing: false, trim: None, idmp: None };
        apply(&mut writer, on_stream(add));
    }
    let last = Some(StreamId::MIN);
    let read = None;
    let makes_stream = false;
    let group = XGroupCreate { group: b"group", last, read, makes_stream };
    apply(&mut writer, on_stream(group));
    writer.store().counters.take_work();
    writer
}

fn size(writer: &Writer) -> u64 {
    writer.store().stats().memory()
}

/// A limit this many bytes above the present size.
fn above(writer: &Writer, soft: u64, hard: u64) -> MemoryLimit {
    MemoryLimit::new(size(writer) + soft, size(writer) + hard)
}

fn apply_within(writer: &mut Writer, limit: MemoryLimit, commands: &[Command<'_>]) -> Vec<Outcome> {
    let mut entry = entry(writer, commands);
    let Payload::Batch { stamp, .. } = &mut entry.payload else { unreachable!() };
    stamp.memory = limit;
    match writer.apply(&entry, true).unwrap() {
        Applied::Done(outcomes) => outcomes,
        other => panic!("{other:?}"),
    }
}

fn encoded(commands: &[Command<'_>]) -> Vec<u8> {
    commands.iter().flat_map(Command::to_vec).collect()
}

fn transaction(commands: &[u8]) -> Command<'_> {
    Command::Exec(Exec { watched: Vec::new(), commands })
}

fn effects<'a>(writer: &Writer, commands: &'a [u8], allows_oom: bool) -> Command<'a> {
    let found = writer.store().libraries().digest();
    let libraries = Some(LibraryEffects { found, changes: Vec::new(), allows_oom }.into());
    Command::Scripted(Scripted::Effects { watched: Vec::new(), commands, libraries })
}

fn zunionstore(to: &[u8]) -> Command<'_> {
    let keys = vec![&b"zset"[..]];
    let weights = Vec::new();
    let aggregate = Aggregate::Sum;
    let how = SetOperator::Union;
    let to = Some(to);
    let shown = ReplyFormat::Names;
    Command::SortedSetAlgebra(SortedSetAlgebra {
        how,
        keys,
        weights,
        aggregate,
        adds_by_size: false,
        to,
        shown,
    })
}

fn join_twins(how: SetOperator) -> Command<'static> {
    Command::SetAlgebra(SetAlgebra { how, keys: vec![b"set", b"twin"], to: Some(b"to") })
}

fn zrangestore(last: i64) -> Command<'static> {
    let range = MemberRange::Ranks(0, last);
    let limit = Limit::default();
    Command::ZRangeStore(ZRangeStore {
        from: b"zset",
        to: b"to",
        selection: MemberSelection { range, is_reversed: false, limit }.into(),
    })
}

fn sort(options: SortOptions<'static>) -> Command<'static> {
    Sort { key: b"list", to: Some(b"to"), options: options.into() }.into()
}

fn xreadgroup() -> Command<'static> {
    let sources = vec![StreamSource { key: b"stream", from: ReadFrom::New }];
    let reader = Some(GroupConsumer { group: b"group", consumer: b"consumer" }.into());
    XRead { at: None, sources, count: u64::MAX, reader, needs_ack: true }.into()
}

/// Commands of a few bytes, each of which adds at least 20 kB to [`filled`].
fn amplifiers() -> Vec<Command<'static>> {
    let area = Area::Circle { radius: Score::new(20_000.0).unwrap() };
    let centre = Centre::Member(&[b'0'; 100]);
    let options = GeoOptions::default();
    let query = GeoQuery { centre, area, unit: Unit::Kilometres, options };
    let setrange = SetRange { key: b"to", offset: 50_000, value: b"x", len_max: u32::MAX };
    vec![
        zunionstore(b"to"),
        join_twins(SetOperator::Union),
        join_twins(SetOperator::Intersection),
        zrangestore(-1),
        sort(SortOptions::default()),
        sort(SortOptions { gets: vec![b"#", b"x*"], ..SortOptions::default() }),
        GeoSearch { from: b"zset", to: Some(b"to"), query: query.into() }.into(),
        Command::Move(Move { from: b"zset", to: b"to", replace: true, copy: true }),
        Command::BitOp(BitOp { how: Combine::Or, to: b"to", from: vec![b"string"] }),
        setrange.into(),
        Command::SetBit(SetBit { key: b"to", offset: 400_000, bit: true }),
        xreadgroup(),
    ]
}

#[test]
fn commands_of_one_entry_fill_the_memory_up_to_the_soft_limit() {
    let keys: Vec<String> = (0..20).map(|number| format!("to{number}")).collect();
    let mut commands: Vec<_> = keys.iter().map(|key| zunionstore(key.as_bytes())).collect();
    commands.extend([
        set(b"k", b"v"),
        Command::Del(Del { keys: vec![b"to0"], by: None }),
        set(b"k", b"v"),
    ]);
    let mut writer = filled();
    // Each union weighs 165 kB. As in Redis, the one that passes the limit is still done.
    let limit = above(&writer, 400_000, 1_000_000);
    let outcomes = apply_within(&mut writer, limit, &commands);
    let mut expected = vec![Outcome::Integer(COUNT as i64); 3];
    expected.extend(vec![REFUSED; 18]);
    expected.extend([Outcome::Integer(1), Outcome::Done]);
    assert_eq!(outcomes, expected);

    // An entry of an earlier feature level has no limit, and applies as it always did.
    assert!(!apply_within(&mut writer, MemoryLimit::NONE, &commands).contains(&REFUSED));
}

#[test]
fn a_result_beyond_the_hard_limit_is_refused_and_leaves_nothing() {
    let mut writer = filled();
    let mut twin = filled();
    for command in amplifiers() {
        let limit = above(&writer, 5_000, 10_000);
        let one = [command.clone()];
        assert_eq!(apply_within(&mut writer, limit, &one), [REFUSED], "{command:?}");
        apply_within(&mut twin, limit, &[]);
        assert_eq!(writer.digest(), twin.digest(), "{command:?}");
        assert_eq!(writer.store().stats(), twin.store().stats(), "{command:?}");
    }
}

#[test]
fn the_estimate_covers_the_growth_and_a_dry_run_changes_no_result() {
    for command in amplifiers() {
        let mut writer = filled();
        let mut twin = filled();
        let store = writer.store();
        let before = size(&writer);
        let cost = Estimate::new(AppliedSizes(Some(&store))).next(&command);
        let one = [command.clone()];
        let outcomes = apply_within(&mut twin, MemoryLimit::NONE, &one);
        let growth = size(&twin) - before;
        assert!((20_000..=cost.growth).contains(&growth), "{growth}, {cost:?}: {command:?}");

        // The estimate of the transaction is beyond the limit, and its result is not.
        let limit = above(&writer, 1, 1_000_000);
        let commands = encoded(&[vec![zrangestore(0); 10], one.to_vec()].concat());
        assert!(Estimate::new(AppliedSizes(Some(&store))).all(&commands).growth > 1_000_000);
        let [Outcome::All(all)] = &apply_within(&mut writer, limit, &[transaction(&commands)])[..]
        else {
            panic!("{command:?} was refused");
        };
        let mut twin = filled();
        let unlimited = apply_within(&mut twin, MemoryLimit::NONE, &[transaction(&commands)]);
        assert_eq!([Outcome::All(all.clone())], unlimited[..]);
        assert_eq!(writer.digest(), twin.digest(), "{command:?}: {outcomes:?}");
    }
}

#[test]
fn a_small_result_of_large_sources_is_not_refused() {
    let mut writer = filled();
    let limit = above(&writer, 5_000, 10_000);
    let outcomes =
        apply_within(&mut writer, limit, &[join_twins(SetOperator::Difference), zrangestore(9)]);
    assert_eq!(outcomes, [Outcome::Integer(0), Outcome::Integer(10)]);
}

#[test]
fn a_transaction_and_the_effects_of_a_script_are_judged_whole() {
    let mut writer = filled();
    let delete = Command::Del(Del { keys: vec![b"string"], by: None });
    let commands = encoded(&[delete, zunionstore(b"a"), zunionstore(b"b"), zunionstore(b"c")]);
    let before = writer.store().stats();
    let limit = above(&writer, 1, 400_000);
    for whole in [transaction(&commands), effects(&writer, &commands, true)] {
        assert_eq!(apply_within(&mut writer, limit, &[whole]), [REFUSED]);
        assert_eq!(writer.store().stats(), before);
    }
    // As in Redis, a transaction that has begun below the soft limit is not broken off above it.
    let limit = above(&writer, 1, 500_000);
    let outcomes = apply_within(&mut writer, limit, &[transaction(&commands)]);
    assert!(matches!(&outcomes[..], [Outcome::All(all)] if !all.contains(&REFUSED)));
}

#[test]
fn scripts_that_allow_oom_and_their_texts_stop_at_the_hard_limit() {
    let mut writer = filled();
    let limit = above(&writer, 0, 10_000);
    let push = Edit::Push(Push { elements: vec![&[0; 900]], end: End::Left, only_existing: false });
    let add = encoded(&[edit(b"list", push.clone())]);
    let run = |writer: &mut Writer, limit, commands: &[u8], allows_oom| {
        let effects = effects(writer, commands, allows_oom);
        apply_within(writer, limit, &[effects]) == [Outcome::Done]
    };
    assert!(!run(&mut writer, limit, &add, false));
    assert_eq!((0..20).filter(|_| run(&mut writer, limit, &add, true)).count(), 11);
    let load = Command::Scripted(Scripted::Load { sha: b"sha", text: &[0; 900], is_kept: true });
    assert!(!run(&mut writer, limit, &load.to_vec(), true));

    // Even above the hard limit a script may add as much as it has freed.
    let pop = edit(b"list", Edit::Pop(Pop { end: End::Left, count: None }));
    let exchange = encoded(&[pop, edit(b"list", push)]);
    assert!(run(&mut writer, MemoryLimit::new(0, 0), &exchange, true));
}

#[test]
fn work_beyond_the_length_of_a_command_is_counted_for_the_next_snapshot() {
    let pop = |count| Edit::SPop(SPop { count, seed: 1 });
    let span = MemberRange::Ranks(0, -1).into();
    let element = &b"none"[..];
    let mut long = amplifiers();
    // These share the pages or the zeros of their result.
    long.retain(|it| !matches!(it, Command::Move(_) | Command::SetRange(_) | Command::SetBit(_)));
    long.extend([
        join_twins(SetOperator::Difference),
        edit(b"set", pop(Some(COUNT as u64))),
        edit(b"zset", Edit::ZRemRange(ZRemRange { range: span })),
        edit(b"list", Edit::LRem(LRem { count: 0, element })),
        edit(b"list", Edit::LInsert(LInsert { pivot: element, element, is_after: true })),
        edit(b"list", Edit::LTrim(LTrim { start: 0, end: 0 })),
    ]);
    for command in long {
        let mut writer = filled();
        apply(&mut writer, command.clone());
        assert!(writer.store().counters.take_work() >= 30 * COUNT as u64, "{command:?}");
    }
    let mut writer = filled();
    apply(&mut writer, edit(b"set", pop(None)));
    apply(&mut writer, set(b"k", b"v"));
    assert_eq!(writer.store().counters.take_work(), 0);
}

#[test]
fn one_clients_long_replies_leave_another_client_its_own() {
    let mut writer = Writer::new();
    let long = vec![0; 4 << 20];
    let medium = vec![0; 1 << 20];
    let fields = vec![(&b"long"[..], &long[..]), (b"medium", &medium)];
    apply(&mut writer, edit(b"hash", Edit::HSet(HSet { fields, only_new: false })));
    apply(&mut writer, set(b"short", b"v"));
    writer.store().working_memory().set_batch_replies_max(64 << 20);
    let hget = |name| {
        Command::QueryCollection(QueryCollection {
            key: b"hash",
            kind: Kind::Hash,
            query: Query::Lookup(Lookup { name }),
        })
    };
    let other = encoded(&[hget(b"medium"), Command::Get(Get { key: b"short" })]);
    // With 15 reads the first client leaves a little, with 60 nothing.
    for reads in [15, 16, 60] {
        let greedy = encoded(&[vec![hget(b"medium"); 3], vec![hget(b"long"); reads]].concat());
        let both = [transaction(&greedy), transaction(&other)];
        let outcomes = apply_within(&mut writer, MemoryLimit::NONE, &both);
        let [Outcome::All(greedy), Outcome::All(other)] = &outcomes[..] else { panic!() };
        let dropped =
            |all: &[Outcome]| all.iter().filter(|it| **it == ReplyBudget::DROPPED).count();
        assert_eq!((dropped(greedy), dropped(other)), (reads.saturating_sub(16), 0));
    }
}

#[test]
fn a_write_whose_values_find_no_memory_is_answered_unknown_as_a_whole() {
    use nodesync_commands::table::{Reply, ReplyShape};
    let value = "v".repeat(700_000);
    for (write, shape) in [
        ("HGETEX h EX 999 FIELDS 2 a b", ReplyShape::Plain),
        ("HGETDEL h FIELDS 2 a b", ReplyShape::Plain),
        ("XREADGROUP GROUP new c STREAMS s >", ReplyShape::Keyed),
        ("XREADGROUP GROUP new c STREAMS t u > >", ReplyShape::Keyed),
        ("XCLAIM s old c 0 1 2", ReplyShape::Plain),
        ("XAUTOCLAIM s old c 0 0", ReplyShape::Plain),
    ] {
        let mut writer = Writer::new();
        requests::run(&mut writer, &format!("HSET h a {value} b {value}"));
        for entry in ["s 1", "s 2", "t 1", "u 1"] {
            requests::run(&mut writer, &format!("XADD {entry} f {value}"));
        }
        for group in ["s old", "s new", "t new", "u new"] {
            requests::run(&mut writer, &format!("XGROUP CREATE {group} 0"));
        }
        requests::run(&mut writer, "XREADGROUP GROUP old former STREAMS s >");
        writer.store().working_memory().set_gauge(Box::new(|| FreeMemory::exactly(0)));
        let reply = shape.reply(requests::run(&mut writer, write), usize::MAX);
        assert!(reply == Reply::of(ReplyBudget::DROPPED), "{write}");
    }
}

#[test]
fn a_long_logged_message_is_lost_at_a_node_without_memory_for_its_copy() {
    for (free_bytes, published) in [(3 << 20, 1), (1 << 20, 0)] {
        let mut writer = Writer::new();
        let free = move || FreeMemory::exactly(free_bytes);
        writer.store().working_memory().set_gauge(Box::new(free));
        let publish =
            Scripted::Publish { is_sharded: false, channel: b"c", message: &[7; 2 << 20] };
        assert_eq!(apply(&mut writer, publish.into()), Outcome::Done);
        assert_eq!(writer.published().len(), published);
    }
}

#[test]
fn the_values_that_a_transaction_replaces_count_until_its_end() {
    let mut writer = filled();
    let keys = [&b"a"[..], b"b", b"c"];
    for key in keys {
        apply(&mut writer, zunionstore(key));
    }
    let limit = above(&writer, 1, 400_000);
    let others = encoded(&keys.map(zunionstore));
    assert_eq!(apply_within(&mut writer, limit, &[transaction(&others)]), [REFUSED]);
    // The transaction's own earlier results are freed at once.
    let same = encoded(&vec![zunionstore(b"a"); 10]);
    assert_ne!(apply_within(&mut writer, limit, &[transaction(&same)]), [REFUSED]);
}

#[test]
fn results_that_replace_each_other_do_not_wait_for_another_thread() {
    let mut writer = filled();
    let round =
        [zunionstore(b"to"), zunionstore(b"to"), Command::Del(Del { keys: vec![b"to"], by: None })];
    apply_within(&mut writer, MemoryLimit::NONE, &[round.clone(), round].concat());
    assert!(writer.take_garbage().is_none());
    apply(&mut writer, Command::Del(Del { keys: vec![b"zset"], by: None }));
    assert!(writer.take_garbage().is_some());
}

fn expire(key: &[u8]) -> Command<'_> {
    Command::Expire(Expire {
        key,
        expiry: Expiry::After(60_000),
        when: ExpireWhen::Always,
        get: false,
    })
}

fn rename<'a>(from: &'a [u8], to: &'a [u8]) -> Command<'a> {
    Command::Move(Move { from, to, replace: true, copy: false })
}

#[test]
fn the_copies_of_a_transaction_count_against_the_hard_limit() {
    let mut writer = Writer::new();
    let keys: Vec<_> = (0..700_u32).map(u32::to_le_bytes).collect();
    for key in &keys {
        apply(&mut writer, set(key, &[0; 30_000]));
    }
    let append = |key| Command::Append(Append { key, value: b"x", len_max: u32::MAX });
    let expires: Vec<_> = keys.iter().map(|key| expire(key)).collect();
    let appends: Vec<_> = keys.iter().map(|key| append(key)).collect();
    for commands in [expires, appends] {
        let mut is_refused = |count: usize, free| {
            let limit = above(&writer, 1, free);
            let commands = encoded(&commands[..count]);
            apply_within(&mut writer, limit, &[transaction(&commands)]) == [REFUSED]
        };
        // All values have 21 MB, and 500 of them less than the 16 MB that are always allowed.
        assert!(is_refused(700, 20_000_000));
        assert!(!is_refused(500, 100_000) && !is_refused(700, 22_000_000));
    }
}

#[test]
fn a_transaction_pays_for_the_part_of_a_large_collection_that_it_changes() {
    let mut writer = Writer::new();
    let members: Vec<_> = (0..20_000).map(|number| format!("{number:0900}")).collect();
    let members = members.iter().map(String::as_bytes).collect();
    apply(&mut writer, edit(b"set", Edit::SAdd(SAdd { members })));
    let mut is_refused = |count| {
        let pop = edit(b"renamed", Edit::SPop(SPop { count: Some(count), seed: 1 }));
        let commands = encoded(&[rename(b"set", b"renamed"), pop, rename(b"renamed", b"set")]);
        let limit = above(&writer, 0, 100_000);
        apply_within(&mut writer, limit, &[transaction(&commands)]) == [REFUSED]
    };
    assert_eq!([100, 4_500].map(&mut is_refused), [false, true]);
}

#[test]
fn a_long_string_shares_its_bytes_with_its_version_in_a_transaction() {
    for command in [expire(b"string"), rename(b"string", b"other")] {
        let mut writer = filled();
        let store = writer.store();
        let commands = encoded(&[command, zunionstore(b"too much")]);
        let limit = above(&writer, 1, 1_000);
        // The dry run has left the string in chunks, and the real run would share them.
        assert_eq!(apply_within(&mut writer, limit, &[transaction(&commands)]), [REFUSED]);
        assert!(store.slots[slot_of(b"string")].read().base.get(b"string").unwrap().is_chunked());
    }
}

#[test]
fn the_caller_may_wait_before_each_write_of_a_transaction_and_of_its_dry_run() {
    let mut writer = filled();
    let calls = Cell::new(0);
    let commands = encoded(&[expire(b"string"), expire(b"set"), expire(b"list")]);
    let mut entry = entry(&writer, &[transaction(&commands)]);
    let Payload::Batch { stamp, .. } = &mut entry.payload else { unreachable!() };
    stamp.memory = above(&writer, 1, 1_000);
    writer.apply_throttled(&entry, false, Some(&|_| calls.set(calls.get() + 1))).unwrap();
    assert_eq!(calls.get(), 2 * 3);
}

#[test]
fn versions_that_share_their_pages_do_not_wait_for_another_thread() {
    let pop = |key| edit(key, Edit::SPop(SPop { count: Some(130), seed: 1 }));
    let copy = Command::Move(Move { from: b"set", to: b"copy", replace: true, copy: true });
    for commands in [
        vec![copy, pop(b"copy"), Command::Del(Del { keys: vec![b"copy"], by: None })],
        vec![expire(b"set"), pop(b"set")],
        vec![rename(b"set", b"other"), pop(b"other")],
    ] {
        let mut writer = filled();
        apply_within(&mut writer, MemoryLimit::NONE, &commands);
        assert!(writer.take_garbage().is_none(), "{commands:?}");
    }
}

#[test]
fn a_read_whose_result_the_node_has_no_memory_for_is_refused() {
    let store = filled().store();
    let reads = amplifiers().into_iter().filter_map(|mut command| {
        match &mut command {
            Command::SetAlgebra(SetAlgebra { to, .. })
            | Command::SortedSetAlgebra(SortedSetAlgebra { to, .. }) => {
                *to = None;
            }
            Command::Sort(Sort { to, .. }) | Command::GeoSearch(GeoSearch { to, .. }) => *to = None,
            _ => return None,
        }
        Some(command)
    });
    for read in reads {
        let run = || store.applied_view(store.time()).read_large(&read, store.read(&read));
        store.working_memory().set_max(1 << 20);
        assert!(!matches!(run().unwrap(), Outcome::Failed(_)), "{read:?}");
        let others = store.working_memory().force(Consumer::Reply, 1 << 20);
        assert!(run().is_err(), "{read:?}");
        drop(others);
        store.working_memory().set_max(10_000);
        assert_eq!(run(), Ok(REFUSED), "{read:?}");
    }
}

#[test]
fn each_pending_entry_that_is_overwritten_counts_as_a_copy_from_its_level_on() {
    // More than the 16 MB of copies that a transaction may always hold.
    let mut writer = Writer::new();
    let value = "v".repeat(4_000);
    let ids: Vec<String> = (1..=4_500).map(|id| id.to_string()).collect();
    ids.iter().for_each(|id| _ = requests::run(&mut writer, &format!("XADD s {id} f {value}")));
    let group =
        XGroupCreate { group: b"g", last: Some(StreamId::MIN), read: None, makes_stream: false };
    apply(&mut writer, edit(b"s", StreamEdit::new(group).into()));
    let claim = format!("XCLAIM s g c 0 {} FORCE JUSTID", ids.join(" "));
    let nack = format!("XNACK s g FAIL IDS 4500 {}", ids.join(" "));
    for (level, counts_each) in [(Level::BOUNDS, false), (Level::BUDGETS, true)] {
        requests::raise_level(&mut writer, level);
        requests::run(&mut writer, &claim);
        let is_refused = |writer: &mut Writer, request: &str| {
            let limit = above(writer, 1 << 20, 1 << 20);
            requests::apply(writer, requests::encoded(&format!("{request}; DEL k")), limit)
                == REFUSED
        };
        assert!(!is_refused(&mut writer, "XCLAIM s g c 0 1 2 3"));
        assert_eq!(is_refused(&mut writer, &claim), counts_each);
        assert_eq!(is_refused(&mut writer, "XAUTOCLAIM s g c 0 0 COUNT 4500 JUSTID"), counts_each);
        // The first XNACK removes rows, which every level counts.
        requests::run(&mut writer, &nack);
        assert_eq!(is_refused(&mut writer, &nack), counts_each);
    }
}

#[test]
fn the_writer_frees_flushed_data_itself_only_if_new_data_needs_the_memory() {
    for (free, is_left) in [(0, false), (1 << 30, true)] {
        let mut writer = filled();
        writer.store().working_memory().set_gauge(Box::new(move || FreeMemory::exactly(free)));
        let limit = above(&writer, 1 << 20, 2 << 20);
        apply_within(&mut writer, limit, &[FlushAll::default().into(), zunionstore(b"to")]);
        assert_eq!(writer.take_garbage().is_some_and(|it| it.is_large()), is_left);
    }
}

#[test]
fn a_long_field_counts_less_from_its_level_on_and_after_a_restart() {
    const LEN: u64 = 100_000;
    let mut writer = Writer::new();
    requests::raise_level(&mut writer, Level::BUDGETS);
    requests::run(&mut writer, &format!("HSET h id 1 text {}", "x".repeat(LEN as usize)));
    let limit = MemoryLimit::new(LEN * 5 / 4, 2 * LEN);
    assert_eq!(writer.store().measure().data, size(&writer));
    assert_eq!(requests::apply(&mut writer, requests::encoded("SET k v"), limit), REFUSED);

    requests::raise_level(&mut writer, Level::NEWEST);
    let counted = writer.store().measure().data;
    assert!((LEN..limit.soft).contains(&counted), "{counted}");
    let mut bytes = Vec::new();
    writer.snapshot().write(&mut bytes).unwrap();
    let mut restarted = Writer::new();
    drop(restarted.restore(Snapshot::read(&mut &bytes[..]).unwrap()));
    for writer in [&mut writer, &mut restarted] {
        assert_eq!(writer.store().measure().data, counted);
        assert_eq!(requests::apply(writer, requests::encoded("SET k v"), limit), Outcome::Done);
        requests::run(writer, "HDEL h text");
        assert_eq!(writer.store().measure().data, size(writer));
    }
}
