//! The writer on cold values: the same results as on resident ones, exact counts, and no outcome
//! from a failed read.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use nodesync_base::codec::Reader;
use nodesync_base::rng::Rng;
use nodesync_base::types::{Failure, Level, Record, Spill};
use nodesync_base::values::cold::{Address, BlockReader, BlockRef, Unreadable, ValueFile};
use nodesync_commands::{DeleteExpired, Exec, Size};

use super::*;
use crate::testing::requests::{self, raise_level};
use crate::{ApplyError, Blocked, DamagedPage, LookAhead, Residency};

/// The state of all blocks of a test.
#[derive(Default)]
pub struct Device {
    pub reads: AtomicU64,
    pub is_broken: AtomicBool,
}

/// Spills values to a device.
pub struct DeviceSpill(pub Arc<Device>);

impl Spill for DeviceSpill {
    fn put_block(&self, content: &[u8]) -> std::io::Result<BlockRef> {
        Ok(block(content, &self.0))
    }
}

struct OneBlock(Vec<u8>, Arc<Device>);

impl BlockReader for OneBlock {
    fn read(&self, _: Address) -> Result<Vec<u8>, String> {
        self.1.reads.fetch_add(1, Relaxed);
        if self.1.is_broken.load(Relaxed) { Err("broken".into()) } else { Ok(self.0.clone()) }
    }

    fn report(&self, _: &Unreadable) {}

    fn count_blocking_read(&self) {}

    fn count_loaded(&self, _: i64) {}
}

pub(super) fn block(content: &[u8], device: &Arc<Device>) -> BlockRef {
    let file = ValueFile::new(0, Box::new(OneBlock(content.to_vec(), Arc::clone(device))));
    let len = content.len() as u32;
    BlockRef { file, address: Address { offset: 0, len, plain_len: len, checksum: 0 } }
}

pub(super) struct Node {
    pub writer: Writer,
    pub device: Arc<Device>,
    time: u64,
}

impl Node {
    fn new() -> Node {
        let mut writer = Writer::new();
        raise_level(&mut writer, Level::NEWEST);
        writer.want_changes(true);
        Node { writer, device: Arc::default(), time: 1 }
    }

    /// A node on which these requests have left only stubs.
    pub fn cold(requests: &str) -> Node {
        let mut node = Node::new();
        node.run(requests);
        node.writer.store().slots.base_records().iter().for_each(|record| node.demote(record));
        node
    }

    fn stub_of(&self, record: &Record) -> Record {
        let mut bytes = Vec::new();
        record.encode_value(&mut bytes);
        record.to_stub(block(Reader::new(&bytes).bytes("value").unwrap(), &self.device))
    }

    fn demote(&mut self, record: &Record) {
        self.writer.adopt(&[self.stub_of(record)]);
        self.writer.demote(record.key());
        assert!(self.stored(record.key()).is_stub());
    }

    fn stored(&self, key: &[u8]) -> Record {
        self.writer.store().stored(key).unwrap()
    }

    fn entry(&self, commands: &[u8]) -> Entry {
        let commands = Vec::from_iter(Command::decode_all(commands).flatten());
        let mut entry = entry(&self.writer, &commands);
        if let Payload::Batch { stamp, .. } = &mut entry.payload {
            stamp.time = UnixTime(self.time);
        }
        entry
    }

    fn apply(&mut self, commands: &[u8]) -> Result<Applied, ApplyError> {
        let mut applied = self.writer.apply(&self.entry(commands), true)?;
        if let Applied::Done(outcomes) = &mut applied {
            outcomes.iter_mut().for_each(|outcome| outcome.evaluate(&mut { usize::MAX }));
        }
        Ok(applied)
    }

    pub fn run(&mut self, requests: &str) -> Applied {
        self.apply(&encoded(requests)).unwrap()
    }

    pub fn take_reads(&self) -> u64 {
        self.device.reads.swap(0, Relaxed)
    }
}

/// A pipeline of the requests that `;` separates.
fn encoded(pipeline: &str) -> Vec<u8> {
    pipeline.split(';').flat_map(requests::encoded).collect()
}

fn sweep(keys: &[&[u8]]) -> Vec<u8> {
    Command::DeleteExpired(DeleteExpired { keys: keys.to_vec() }).to_vec()
}

/// `K` and `L` stand for keys, and `V` for a value.
const REQUESTS: &str = "SET K V|SET K V PX 9|SET K V GET|SET K V KEEPTTL|APPEND K V|GET K|DEL K|\
    SETRANGE K 40000 x|GETDEL K|PEXPIRE K 20|PERSIST K|RENAME K L|COPY K L REPLACE|RPUSH K V|\
    LPOP K|LMOVE K L LEFT RIGHT|HSET K f V g 1|HSET K h 1; HPEXPIRE K 3 FIELDS 2 f h|HGETALL K|\
    HPEXPIRE K 7 FIELDS 1 g|SADD K V|SUNIONSTORE K K L|ZADD K 1 V|XADD K * f V|BF.ADD K V|\
    JSON.SET K $ [1]|JSON.ARRAPPEND K $ 2|MOVE K 1|DEL K L";

#[test]
fn residency_changes_no_outcome_no_change_and_no_digest() {
    let mut rng = Rng::new(1);
    let mut plain = Node::new();
    let mut tiered = Node::new();
    let requests = Vec::from_iter(REQUESTS.split('|'));
    for step in 1..=1_500 {
        let (one, other) = [("a", "b"), ("b", "c"), ("c", "a")][rng.below(3) as usize];
        let value = "v".repeat(1 + rng.below(400) as usize);
        let fill = |word| match word {
            "K" => one,
            "L" => other,
            "V" => &value,
            _ => word,
        };
        let words = requests[rng.below(requests.len() as u64) as usize].split(' ');
        let request = Vec::from_iter(words.map(fill)).join(" ");
        let commands = encoded(&request);
        let commands = match rng.below(8) {
            _ if step % 499 == 0 => encoded("SWAPDB 0 1"),
            _ if step % 700 == 0 => encoded("FLUSHDB"),
            0 => sweep(&[b"a", b"b", b"c"]),
            1 => Command::Exec(Exec { watched: Vec::new(), commands: &commands }).to_vec(),
            _ => commands.clone(),
        };
        (plain.time, tiered.time) = (step, step);
        assert_eq!(tiered.apply(&commands), plain.apply(&commands), "{step}: {request}");
        assert_eq!(tiered.writer.changes(), plain.writer.changes(), "{step}: {request}");
        let held = tiered.writer.store().stored(one.as_bytes()).filter(Record::has_value);
        match (held, rng.below(6)) {
            (None, _) => {}
            (Some(held), 0) => tiered.writer.adopt(&[tiered.stub_of(&held)]),
            (Some(held), 1) => _ = tiered.writer.promote(held.load().unwrap()),
            (Some(held), 2) => assert!(tiered.writer.heal(held.load().unwrap().plain().clone())),
            (Some(held), _) => tiered.demote(&held),
        }
        assert_eq!(tiered.writer.digest(), plain.writer.digest(), "{step}: {request}");
    }
    assert_eq!(snapshot_bytes(&tiered.writer), snapshot_bytes(&plain.writer));
    let store = tiered.writer.store();
    let mut recounted = Writer::new();
    drop(recounted.restore(tiered.writer.snapshot()));
    assert_eq!(store.published.residency.counts(), recounted.store().published.residency.counts());
    tiered.run("FLUSHALL");
    assert_eq!(
        (store.published.residency.counts(), store.published.residency.resident_bytes()),
        (Residency::default(), 0)
    );
    assert_eq!(store.loaded.bytes(), 0);
}

#[test]
fn a_stub_and_a_clean_record_have_the_metadata_of_the_plain_one() {
    let mut node = Node::new();
    node.run("SET s v; SET t v PX 5; RPUSH l a bb; BF.ADD b x; PEXPIRE b 5; HSET h f 1 g 2");
    node.run("HPEXPIRE h 2 FIELDS 1 f; COPY h i; HPEXPIRE i 4 FIELDS 1 g; PEXPIRE i 9");
    let metadata = |it: &Record| {
        let lives = Vec::from_iter((0..12).map(|now| it.is_live(UnixTime(now))));
        let sizes = (Size::of(Some(it)), it.encoded_len());
        let times = (it.version(), it.deadline(), it.first_deadline(), lives);
        format!("{:?}", (it.key(), it.key_type(), it.code(), it.digest(), sizes, times))
    };
    for plain in node.writer.store().slots.base_records() {
        let stub = node.stub_of(&plain);
        let clean = stub.with_resident(plain.clone());
        let mut bytes = Vec::new();
        clean.encode_stub(&mut bytes);
        let decode = |code, bytes: &[u8]| {
            let block = stub.block().unwrap().clone();
            Record::decode_stub(plain.version(), plain.key(), code, block, &mut Reader::new(bytes))
        };
        assert!(decode(plain.code() + 1, &bytes).is_err());
        assert!((0..bytes.len()).all(|len| decode(plain.code(), &bytes[..len]).is_err()));
        let decoded = decode(plain.code(), &bytes).unwrap();
        for record in [&stub, &clean, &decoded] {
            assert_eq!(metadata(record), metadata(&plain));
        }
        assert_eq!(node.take_reads(), 0);
        assert_eq!((decoded.load(), node.take_reads()), (Ok(plain), 1));
    }
}

#[test]
fn a_record_that_comes_after_a_change_of_its_key_is_refused() {
    for change in [encoded("HSET h f 3"), encoded("DEL h"), encoded("FLUSHALL"), sweep(&[b"h"])] {
        let mut node = Node::cold("HSET h f 1 g 2; HPEXPIRE h 2 FIELDS 1 f");
        let stub = node.stored(b"h");
        node.time = 9;
        node.apply(&change).unwrap();
        let changed = node.writer.store().stored(b"h");
        changed.iter().filter(|it| it.has_value()).for_each(|it| node.demote(it));
        assert!(!node.writer.promote(stub.load().unwrap()));
        assert!(!node.writer.heal(stub.load().unwrap()));
        node.writer.adopt(&[stub]);
        assert_eq!(node.writer.store().stored(b"h"), changed);
    }
}

#[test]
fn a_damaged_key_can_be_replaced_and_deleted_and_it_expires() {
    let mut node = Node::cold("MSET a 1 b 2 c 3; SET d 4 PX 2; HSETEX h PX 2 FIELDS 1 f v");
    node.device.is_broken.store(true, Relaxed);
    node.time = 9;
    assert_eq!(
        node.apply(&sweep(&[b"c", b"d", b"h"])),
        Ok(Applied::Done(vec![Outcome::Integer(2)]))
    );
    node.run("SET a new; DEL b; FLUSHDB");
    assert_eq!(
        (node.take_reads(), node.writer.store().published.residency.counts()),
        (0, Residency::default())
    );
}

#[test]
fn a_write_to_a_damaged_key_changes_nothing_until_the_key_is_healed() {
    let mut node = Node::cold("SET k value");
    let store = node.writer.store();
    let good = node.stored(b"k").load().unwrap();
    node.device.is_broken.store(true, Relaxed);
    let failed_read = vec![Outcome::Failed(Failure::Unreadable), Outcome::Integer(1)];
    assert_eq!(node.run("GET k; INCR n"), Applied::Done(failed_read));

    let commands = encoded("INCR n; APPEND k !");
    let digest = node.writer.digest();
    assert!(store.plan_loads(&commands).unwrap().run(&store).is_err());
    let index = store.applied() + 1;
    assert_eq!(node.apply(&commands), Err(ApplyError::Unreadable { index }));
    assert_eq!(
        store.damage.blocked(),
        Some(Blocked { index, keys: vec![good.share_key()], is_torn: false })
    );
    assert_eq!(node.writer.digest(), digest);

    node.writer.note_changed_keys();
    assert!(node.writer.heal(good));
    let changed = node.writer.snapshot_with_changes().take_changed_keys().unwrap();
    assert_eq!(changed.sorted().len(), 1, "the next snapshot writes the good copy");
    let done = Applied::Done(vec![Outcome::Integer(2), Outcome::Integer(6)]);
    assert_eq!((node.apply(&commands), store.damage.blocked()), (Ok(done), None));
}

#[test]
fn a_rehearsal_finds_the_damage_that_no_plan_names() {
    let mut node = Node::cold("SET w:1 5");
    node.run("RPUSH list 1");
    let store = node.writer.store();
    node.device.is_broken.store(true, Relaxed);
    let commands = encoded("INCR n; SORT list BY w:* STORE sorted");
    for refused in [&commands, &encoded("SWAPDB 0 1")] {
        assert!(store.plan_loads(refused).unwrap().run(&store).is_err());
    }
    assert!(node.apply(&commands).is_err() && !node.writer.is_torn());
    node.device.is_broken.store(false, Relaxed);
    assert_eq!(node.apply(&commands), Ok(Applied::Done(vec![Outcome::Integer(1); 2])));
}

#[test]
fn the_client_the_readers_and_the_writer_share_one_read() {
    let mut node = Node::cold("MSET a 1 b 2; BF.ADD c x");
    let store = node.writer.store();
    let mut look_ahead = LookAhead::default();
    assert!(store.plan_loads(&encoded("SET a 2; DEL b")).is_none());
    let of_client = store.plan_loads(&encoded("INCR a")).unwrap().run(&store).unwrap();
    let entries = [node.entry(&encoded("INCR a; INCR b; BF.ADD c y"))];
    look_ahead.plan(&store, &entries).into_iter().for_each(|job| _ = job.run(&store));
    assert!(look_ahead.plan(&store, &entries).is_empty());
    drop(of_client);
    assert_eq!(node.take_reads(), 3);
    node.writer.apply(&entries[0], true).unwrap();
    look_ahead.release(&store);
    assert_eq!((node.take_reads(), store.loaded.bytes()), (0, 0));
}

#[test]
fn the_sweeper_learns_of_a_damaged_hash_before_it_proposes() {
    let node = Node::cold("HSET h f 1 g 2; HPEXPIRE h 2 FIELDS 1 f; PEXPIRE h 20");
    node.device.is_broken.store(true, Relaxed);
    let may_sweep = |time| node.writer.store().load_for_sweep(b"h", UnixTime(time)).is_some();
    assert_eq!([2, 9, 30].map(may_sweep), [true, false, true]);
}

#[test]
fn consumers_stop_before_known_damage_and_producers_go_on() {
    let mut node = Node::new();
    let mut blocks = 0;
    node.run(&format!("RPUSH q {}", vec!["e".repeat(500); 1_000].join(" ")));
    let broken = Arc::new(Device { is_broken: true.into(), ..Device::default() });
    let mut put = |content: &[u8]| {
        blocks += 1;
        Ok(block(content, if blocks == 4 { &broken } else { &node.device }))
    };
    assert!(node.writer.rearrange(b"q", &mut |list| list.spill(&mut put).unwrap()));
    let store = node.writer.store();
    assert_eq!(
        store.published.residency.counts().cold_bytes,
        node.stored(b"q").cold_bytes() as u64
    );
    let loads = |it| store.plan_loads(&encoded(it)).unwrap_or_default().run(&store).is_ok();
    assert!(loads("LPOP q"));
    store.damage.set_damaged(true);
    assert_eq!(["LPOP q", "RPUSH q e", "DEL q"].map(loads), [false, true, true]);
}

#[test]
fn a_write_that_changes_nothing_leaves_the_value_its_block() {
    let mut node = Node::cold("BF.ADD filter x");
    let stub = node.stored(b"filter");
    node.run("BF.ADD filter x; BF.ADD filter x");
    assert_eq!(node.stored(b"filter").block(), stub.block());
    node.run("BF.ADD filter y");
    assert_eq!(node.stored(b"filter").block(), None);
}

#[test]
fn a_damaged_collection_refuses_the_writes_that_could_wander_to_its_damage() {
    let mut node = Node::new();
    let mut addresses = Vec::new();
    let members = Vec::from_iter((0..500).map(|it| format!("{it} {it:0100}")));
    node.run(&format!("ZADD z {}", members.join(" ")));
    let device = Arc::new(Device::default());
    let mut put = |content: &[u8]| {
        let block = block(content, &device);
        addresses.push(block.address);
        Ok(block)
    };
    assert!(node.writer.rearrange(b"z", &mut |set| set.spill(&mut put).unwrap()));
    let store = node.writer.store();
    let loads = |it| store.plan_loads(&encoded(it)).unwrap_or_default().run(&store).is_ok();
    assert!(loads("ZPOPMIN z"));
    device.is_broken.store(true, Relaxed);
    assert!(loads("ZPOPMIN z"), "the first pop has its pages");
    store.damage.set_damaged(true);
    store.damage.set_damaged_pages(vec![DamagedPage { key: b"z".to_vec(), address: addresses[5] }]);
    assert_eq!(["ZPOPMIN z", "RENAME z y", "EXPIRE z 9"].map(loads), [false, false, true]);
    device.is_broken.store(false, Relaxed);
    assert!(loads("ZPOPMIN z"), "a stale report refuses nothing");
}

/// A node whose collection `q` is cold, and the device of its one broken block.
fn with_broken_page(requests: &str) -> (Node, Arc<Device>) {
    let mut node = Node::new();
    let mut blocks = 0;
    node.run(requests);
    let broken = Arc::new(Device { is_broken: true.into(), ..Device::default() });
    let mut put = |content: &[u8]| {
        blocks += 1;
        Ok(block(content, if blocks == 9 { &broken } else { &node.device }))
    };
    assert!(node.writer.rearrange(b"q", &mut |all| all.spill(&mut put).unwrap()));
    (node, broken)
}

/// A request for each number below 300, which takes the place of `#`. `%` is a long text.
fn numbered(request: &str) -> String {
    let one = |it: usize| request.replace('#', &it.to_string()).replace('%', &format!("{it:0300}"));
    Vec::from_iter((1..300).map(one)).join("; ")
}

#[test]
fn no_chain_of_edits_tears_the_state() {
    let list = numbered("RPUSH q %");
    let set = numbered("SADD q %");
    let stream = numbered("XADD q 1-# f %") + "; XGROUP CREATE q g 0";
    let cases = [
        (&list, numbered("LPOP q"), true),
        (&list, numbered("RPOP q; INCR n"), true),
        (&list, numbered("LMOVE q other LEFT LEFT"), true),
        (&stream, numbered("XREADGROUP GROUP g c COUNT 1 STREAMS q >; XACK q g 1-#"), true),
        (&list, numbered("LTRIM q 1 -1"), false),
        (&list, format!("RENAME q r; {}", numbered("LPOP r")), false),
        (&set, numbered("SPOP q"), false),
        (&numbered("ZADD q # %"), numbered("ZPOPMIN q"), false),
    ];
    for (fill, edits, is_planned) in cases {
        let pipeline = encoded(&edits);
        let transaction = Command::Exec(Exec { watched: Vec::new(), commands: &pipeline }).to_vec();
        for commands in [&pipeline, &transaction] {
            let (mut node, broken) = with_broken_page(fill);
            let store = node.writer.store();
            let digest = node.writer.digest();
            let is_met = || store.plan_loads(commands).unwrap().run(&store).is_err();
            assert!(!is_planned || is_met(), "{edits:.40}");
            assert!(node.apply(commands).is_err() && !node.writer.is_torn(), "{edits:.40}");
            assert_eq!(node.writer.digest(), digest);
            broken.is_broken.store(false, Relaxed);
            assert!(node.apply(commands).is_ok());
        }
    }
}

#[test]
fn a_damaged_key_takes_edits_after_its_deletion_in_the_same_request() {
    let mut node = Node::cold("SET k value");
    let store = node.writer.store();
    node.device.is_broken.store(true, Relaxed);
    store.damage.set_damaged(true);
    let plan = store.plan_loads(&encoded("INCR n; INCR k; INCR k; DEL k; INCR k")).unwrap();
    assert_eq!(Vec::from_iter(plan.run(&store).unwrap_err().into_iter().flatten()), [1, 2]);
    assert_eq!(node.run("DEL k; INCR k"), Applied::Done(vec![Outcome::Integer(1); 2]));
}

#[test]
fn a_promised_entry_never_runs_and_leaves_the_node_only_as_a_void_one() {
    let mut node = Node::cold("SET k value");
    let mut replay = Node::cold("SET k value");
    let store = node.writer.store();
    let entry = node.entry(&encoded("INCR n; APPEND k !"));
    let release = || store.damage.release(vec![entry.clone()], &store.published).unwrap();
    assert!(
        !store.damage.try_promise(entry.index, Some(1), &store.published),
        "the writer has not tried it"
    );
    node.device.is_broken.store(true, Relaxed);
    assert!(node.writer.apply(&entry, true).is_err() && release().is_empty());
    assert!(store.damage.try_promise(entry.index, Some(1), &store.published));
    node.device.is_broken.store(false, Relaxed);
    assert!(node.writer.apply(&entry, true).is_err());

    let mut promises = store.damage.promises();
    assert!(promises.amend(vec![entry.clone()], entry.index).is_err());
    promises.set_void(entry.index, 0);
    store.damage.set_promises(promises);
    assert_eq!(node.writer.apply(&entry, true), Ok(Applied::Void));
    replay.writer.apply(&release()[0], false).unwrap();
    assert_eq!((node.writer.digest(), store.stored(b"n")), (replay.writer.digest(), None));
    let Payload::Batch { proposal, .. } = &entry.payload else { unreachable!() };
    assert_eq!(store.completions.version_of(proposal.id), None, "no successor may run");
    let copy = Entry { index: entry.index + 1, ..entry.clone() };
    assert_eq!(node.writer.apply(&copy, true), Ok(Applied::Duplicate));
}

#[test]
fn the_plan_of_a_delivery_reads_no_page_to_find_its_group() {
    let (node, _) = with_broken_page(&(numbered("XADD q 1-# f %") + "; XGROUP CREATE q g 1-200"));
    let store = node.writer.store();
    let commands = encoded("XREADGROUP GROUP g c STREAMS q >");
    node.take_reads();
    for has_damage in [false, true] {
        store.damage.set_damaged(has_damage);
        assert_eq!((store.plan_loads(&commands).is_some(), node.take_reads()), (true, 0));
    }
}
