//! REPLICAOF without sockets: a [`Follower`] gets a copy and a stream, and a store applies its
//! proposals.

#[path = "../inputs/rdb/series_file.rs"]
mod series_file;

use bytes::Bytes;
use nodesync::clock::Now;
use nodesync::codec::ByteForm;
use nodesync::commands::{ChangeCatalog, Command, DeleteExpired, Evict, FollowStep, FtCreate, Get};
use nodesync::protocol::{ReplicationTranslator, Reply, SearchQuery, ServerInfo};
use nodesync::psync::{Position, Resync};
use nodesync::rdb::{Content, Decoder, Item, Key};
use nodesync::service::{Answer, Follower, FollowerAction, SearchEnd, SearchJob, Share};
use nodesync::store::{Applied, Snapshot, Writer};
use nodesync::testing::search::run_at_once;
use nodesync::types::groups::SlotSet;
use nodesync::types::{
    Database, Entry, Founding, Level, LinkStatus, MemoryLimit, NodeId, Outcome, Payload, Progress,
    Proposal, Rejected, RequestId, Source, Stamp, UnixTime, Version, Write,
};
use nodesync::values::ObjectRef;
use nodesync::values::json::Json;

use crate::psync::resp;

/// The time of the log at the beginning.
const START: UnixTime = UnixTime(10_000);

/// A store, with the stamp of its next entry.
struct Log {
    writer: Writer,
    stamp: Stamp,
}

impl Log {
    /// A store that has applied `REPLICAOF`.
    fn following() -> Log {
        let mut log = Log { writer: Writer::new(), stamp: Stamp::new(Version(1), START) };
        assert_eq!(log.start(), Outcome::Done);
        log
    }

    fn append(&mut self, payload: Payload) -> Applied {
        let index = self.writer.applied().index + 1;
        self.writer.apply(&Entry { index, term: 1, payload }, true).unwrap()
    }

    fn apply(&mut self, commands: Bytes) -> Outcome {
        let seq = self.writer.applied().index + 1;
        let id = RequestId { node: NodeId(1), boot: 1, seq };
        let proposal = Proposal { id, floor: seq, commands };
        match self.append(Payload::Batch { stamp: self.stamp, proposal }) {
            Applied::Done(mut outcomes) => outcomes.remove(0),
            other => panic!("{other:?}"),
        }
    }

    fn run<'a>(&mut self, command: impl Into<Command<'a>>) -> Outcome {
        self.apply(command.into().to_vec().into())
    }

    fn start(&mut self) -> Outcome {
        self.run(FollowStep::Start { host: "source".into(), port: 6379 }.command())
    }

    fn end(&mut self, is_forced: bool) -> Outcome {
        self.run(FollowStep::End { is_forced }.command())
    }

    fn get(&mut self, database: u8, key: &str) -> Outcome {
        self.run(Get { key: &Database(database).qualify(key.as_bytes()) })
    }

    fn source(&self) -> Source {
        Source::clone(&self.writer.store().following.source().unwrap())
    }

    /// Applies the proposals of a follower, and returns its first other need.
    fn serve(&mut self, follower: &mut Follower) -> FollowerAction {
        loop {
            match follower.next(&self.writer.store(), self.stamp.time) {
                FollowerAction::Propose(it) => {
                    follower.answered(&Answer::Outcomes(vec![self.apply(it)], 0))
                }
                need => return need,
            }
        }
    }

    /// A follower that has got the key `copied` as the first of a full copy.
    fn copying(&mut self) -> Follower {
        let mut follower = follower();
        assert!(matches!(self.serve(&mut follower), FollowerAction::Connect { .. }));
        follower.connected(Resync::Full(position(100)));
        let (database, value) = (Database::ZERO, Content::String("1".into()));
        let key = Key { database, name: "copied".into(), expiry: None, value, has_more: false };
        follower.take_item(Some(Item::Key(key)), START);
        assert_eq!(self.serve(&mut follower), FollowerAction::Item);
        follower
    }

    /// A follower that has got the whole copy.
    fn streaming(&mut self) -> Follower {
        let mut follower = self.copying();
        follower.take_item(None, START);
        assert_eq!(
            self.serve(&mut follower),
            FollowerAction::Bytes { applied: 100, may_wait: true }
        );
        follower
    }

    /// Gives commands to a follower, and applies them.
    fn stream(&mut self, follower: &mut Follower, lines: &[&str]) -> FollowerAction {
        follower.take_bytes(&resp(lines));
        self.serve(follower);
        follower.take_bytes(&[]);
        self.serve(follower)
    }
}

/// A follower whose batches end after each unit.
fn follower() -> Follower {
    let mut server_info = ServerInfo::new(NodeId(1), "test");
    server_info.limits.batch_commands_max = 1;
    Follower::new(ReplicationTranslator::new(server_info.into(), Level::NEWEST))
}

fn position(offset: u64) -> Position {
    Position { id: "a".repeat(40), offset }
}

fn text(text: &str) -> Outcome {
    Outcome::string(text.as_bytes())
}

#[track_caller]
fn assert_error(outcome: Outcome, part: &str) {
    let Outcome::Error(error) = outcome else { panic!("{outcome:?}") };
    assert!(String::from_utf8_lossy(&error).contains(part), "{error:?}");
}

#[test]
fn the_batch_of_a_deposed_leader_neither_repeats_nor_skips() {
    let mut log = Log::following();
    let mut former = log.streaming();
    log.stream(&mut former, &["SELECT 2"]);
    former.take_bytes(&resp(&["INCR n"]));
    let FollowerAction::Propose(late) = former.next(&log.writer.store(), START) else { panic!() };

    let (mut next, offset) = (follower(), 100 + resp(&["SELECT 2"]).len() as u64);
    assert_eq!(log.serve(&mut next), FollowerAction::Connect { from: Some(position(offset)) });
    // It would fit the offset that PSYNC is about to ask for.
    assert_eq!(log.apply(late.clone()), Outcome::Nil);
    next.connected(Resync::Partial(Position { id: "b".repeat(40), offset }));
    log.serve(&mut next);
    next.take_bytes(&resp(&["INCR n"]));
    let FollowerAction::Propose(own) = next.next(&log.writer.store(), START) else { panic!() };
    let outcomes = [own.clone(), own, late].map(|batch| log.apply(batch));
    assert_eq!(outcomes, [Outcome::Done, Outcome::Nil, Outcome::Nil]);
    assert_eq!(log.get(2, "n"), text("1"));
    assert!(matches!(log.source().progress, Progress::Streaming { id, .. } if id.starts_with('b')));
}

#[test]
fn readers_miss_an_expired_key_but_a_late_write_of_the_source_finds_it() {
    let mut log = Log::following();
    let mut follower = log.streaming();
    let writes = ["SET k 1 PXAT 5000", "HSETEX h PXAT 5000 FIELDS 1 f 1", "SET relative 1 PX 50"];
    log.stream(&mut follower, &writes);
    assert_eq!([log.get(0, "k"), log.get(0, "relative")], [Outcome::Nil, text("1")]);
    log.run(DeleteExpired { keys: vec![b"k", b"h"] });
    let writes = ["SWAPDB 0 1", "SELECT 1", "INCR k", "PEXPIREAT k 20000", "HPERSIST h FIELDS 1 f"];
    log.stream(&mut follower, &writes);
    assert_eq!(log.get(1, "k"), text("2"));
    assert!(matches!(log.get(1, "h"), Outcome::Object(_)));

    log.stamp.time = UnixTime(20_001);
    assert_eq!(log.end(false), Outcome::Done);
    let name = Database(1).qualify(b"k");
    assert_eq!(log.run(DeleteExpired { keys: vec![&name] }), Outcome::Integer(1));
}

#[test]
fn the_log_refuses_strong_writes_and_drops_eventual_ones() {
    let mut log = Log::following();
    log.streaming();
    assert_eq!(log.run(Command::set(b"k", b"v")), Rejected::ReadOnly.into());
    let evict = Evict { victims: vec![(b"copied", Version(1))], floor: Version(0) };
    assert_eq!(log.run(evict), Rejected::ReadOnly.into());
    let eventual = [Write::new(Version(u64::MAX >> 1), b"k", Some(b"v"))];
    log.writer.store().overlays().put(&eventual);
    log.append(Payload::Merge(eventual[..].into()));
    assert_eq!((log.get(0, "k"), log.writer.store().slots.overlaid()), (Outcome::Nil, 0));
    assert_eq!([log.end(false), log.run(Command::set(b"k", b"v"))], [Outcome::Done, Outcome::Done]);
    assert_error(log.start(), "holds data");
}

#[test]
fn a_query_does_not_answer_from_a_part_of_a_copy() {
    let mut log = Log::following();
    log.writer.derive_indexes();
    log.streaming();
    let words = ["docs", "SCHEMA", "n", "TAG"].map(str::as_bytes).into();
    assert_eq!(log.run(ChangeCatalog::new(FtCreate { words })), Outcome::Done);
    let search = |log: &Log| {
        let store = log.writer.store();
        let words = ["FT.SEARCH", "docs", "*"].map(Bytes::from).into();
        let query = SearchQuery { words, readable: None, is_strong: true };
        let definition = store.catalog().get(b"docs").unwrap().to_bytes();
        run_at_once(SearchJob::share(Now(0), query, definition, SlotSet::new(true)), &store, Now(0))
    };
    log.copying();
    let (end, refusal) = (search(&log), Reply::Unserved(Rejected::Copying.into()));
    assert!(matches!(&end, SearchEnd::Reply(reply) if *reply == refusal), "{end:?}");
    log.streaming();
    assert!(matches!(search(&log), SearchEnd::Share(Share::Done { .. })));
}

#[test]
fn a_part_of_a_copy_is_neither_read_nor_kept_also_after_a_snapshot_or_a_restore() {
    let mut log = Log::following();
    let revision = log.writer.store().following.copy_revision();
    log.copying();
    assert_eq!(log.writer.store().stats().keys, 1);
    let mut bytes = Vec::new();
    log.writer.snapshot().write(&mut bytes).unwrap();
    let snapshot = Snapshot::read(&mut &bytes[..]).unwrap();
    let restored = snapshot.clone().refounded(Founding { id: 1, at_ms: 1 }, 50);
    for (snapshot, refusal) in [(snapshot, "is not complete"), (restored, "has stopped")] {
        let mut other = Log { writer: Writer::new(), stamp: log.stamp };
        other.writer.restore(snapshot);
        assert_eq!(other.writer.digest() == log.writer.digest(), refusal == "is not complete");
        assert_eq!(other.get(0, "copied"), Rejected::Copying.into());
        assert_error(other.end(false), refusal);
        assert_eq!([other.end(true), other.get(0, "copied")], [Outcome::Done, Outcome::Nil]);
    }

    log.streaming();
    let store = log.writer.store();
    assert!(
        !store.following.was_whole_since(revision)
            && store.following.was_whole_since(store.following.copy_revision())
    );
    assert_eq!((log.get(0, "copied"), log.source().full_copies), (text("1"), 2));
    let mut restored = Writer::new();
    restored.restore(log.writer.snapshot().refounded(Founding { id: 1, at_ms: 1 }, 50));
    assert_eq!((restored.store().following.source(), restored.store().stats().keys), (None, 1));
}

#[test]
fn a_command_that_cannot_be_done_stops_the_link_before_its_transaction() {
    for (line, reason) in [
        ("ARSET array 0 1", "'ARSET array' in database 0: NodeSync has no such command"),
        ("MOVE copied 16", "out of range"),
        ("EVAL return 0", "effects of scripts"),
        ("RESTORE k 0 damaged", "payload"),
        ("FUNCTION LOAD #!lua", "metadata"),
    ] {
        let mut log = Log::following();
        let mut follower = log.streaming();
        let lines = ["SET before 1", "MULTI", "SET within 1", line, "EXEC", "SET after 1"];
        assert_eq!(log.stream(&mut follower, &lines), FollowerAction::End);
        assert!(log.source().status.reason().unwrap().contains(reason), "{:?}", log.source());
        let held = ["before", "within", "after"].map(|key| log.get(0, key));
        assert_eq!(held, [text("1"), Outcome::Nil, Outcome::Nil]);
        assert_error(log.end(false), "has stopped");
        assert_eq!([log.end(true), log.get(0, "before")], [Outcome::Done, text("1")]);
    }
}

#[test]
fn a_write_that_fails_in_the_store_stops_the_link_until_another_full_copy() {
    let mut log = Log::following();
    let mut first = log.streaming();
    assert_eq!(log.stream(&mut first, &["LPUSH copied x"]), FollowerAction::End);
    let reason = log.source().status.reason().unwrap();
    assert!(reason.contains("'copied' in database 0") && reason.contains("WRONGTYPE"), "{reason}");
    assert_eq!(log.start(), Outcome::Done);
    assert_eq!(log.serve(&mut follower()), FollowerAction::Connect { from: None });
}

#[test]
fn at_the_memory_limit_the_link_waits_and_says_so() {
    let mut log = Log::following();
    let mut follower = log.streaming();
    log.stamp.memory = MemoryLimit::new(1, 1);
    follower.take_bytes(&resp(&["INCR n"]));
    for _ in 0..3 {
        assert!(matches!(log.serve(&mut follower), FollowerAction::Pause(_)));
    }
    assert!(log.source().status.reason().unwrap().contains("memory"));
    log.stamp.memory = MemoryLimit::NONE;
    log.stream(&mut follower, &[]);
    let source = log.source();
    assert_eq!((source.status, source.behind_since), (LinkStatus::Up, None));
    assert_eq!(log.get(0, "n"), text("1"));
}

#[test]
fn a_series_of_the_copy_arrives_in_parts_and_its_rules_go_on() {
    let mut log = Log::following();
    let mut follower = log.copying();
    let items = Decoder::new(series_file::SERIES_FILE).unwrap().in_parts(1);
    for item in items.map(Result::unwrap).map(Some).chain([None]) {
        follower.take_item(item, START);
        log.serve(&mut follower);
    }
    log.stream(&mut follower, &["TS.ADD raw 217 9", "TS.INCRBY counter 2"]);
    let snapshot = log.writer.snapshot();
    for (key, timestamp, value) in
        [("avg", 107, 5.0), ("twa", 107, 5.485), ("counter", START.0, 2.0)]
    {
        let record = snapshot.records().find(|record| record.key() == key.as_bytes()).unwrap();
        let last = record.collection().unwrap().series().unwrap().last().unwrap();
        assert_eq!((last.timestamp, last.value), (timestamp, value), "{key}");
    }
}

#[test]
fn a_refused_sample_among_others_stops_the_link() {
    let mut log = Log::following();
    let mut follower = log.streaming();
    assert_ne!(
        log.stream(&mut follower, &["TS.CREATE a", "TS.MADD a 4 1 a 5 1"]),
        FollowerAction::End
    );
    assert_eq!(log.stream(&mut follower, &["TS.MADD a 6 1 a 5 2"]), FollowerAction::End);
    let reason = log.source().status.reason().unwrap();
    assert!(reason.contains("'a' in database 0") && reason.contains("BLOCK"), "{reason}");
}

#[test]
fn a_document_of_the_copy_takes_the_commands_of_the_stream() {
    let mut log = Log::following();
    let mut follower = log.copying();
    let value = Content::Json(Json::parse(br#"{"n":1,"list":[]}"#).unwrap());
    let key = Key { database: Database(2), name: "d".into(), expiry: None, value, has_more: false };
    for item in [Some(Item::Key(key)), None] {
        follower.take_item(item, START);
        log.serve(&mut follower);
    }
    log.stream(&mut follower, &["SELECT 2", "JSON.NUMINCRBY d $.n 2", "JSON.ARRAPPEND d $.list 7"]);
    let (snapshot, name) = (log.writer.snapshot(), Database(2).qualify(b"d"));
    let record = snapshot.records().find(|record| record.key() == &name[..]).unwrap();
    let Some(ObjectRef::Json(document)) = record.object() else { panic!("{record:?}") };
    assert_eq!(document.to_text(), br#"{"n":3,"list":[7]}"#);
}
