//! The huge values of stubs that are in use. All users of a stub share one copy, as they would
//! share a resident value: the process may have no memory for a second one.
//!
//! The table belongs to the process, because a stub loads itself without its store. A record has no
//! weak references, so a node [sweeps](sweep) the table. A tool does not, and shares nothing.

use parking_lot::Mutex;

use super::Record;
use crate::types::UnixTime;
use crate::values::cold::{self, Unreadable};

/// A value of this weight is huge.
pub const BYTES_MIN: usize = 16 << 20;

/// An unused value stays for this long, because further requests may have waited for its load.
const LINGER_MS: u64 = 1_000;

static TABLE: Mutex<LoadTable> = Mutex::new(LoadTable { loads: Vec::new(), swept_at: None });

/// Held during a load. It comes before the lock of the table.
static LOADING: Mutex<()> = Mutex::new(());

struct LoadTable {
    loads: Vec<HugeLoad>,
    swept_at: Option<UnixTime>,
}

struct HugeLoad {
    /// A backup may have a stub of its own, and a moved block gets a new one.
    stubs: Vec<Record>,
    plain: Record,
    wanted_at: Option<UnixTime>,
    /// True if a reply has held the value since it was last unused.
    is_in_reply: bool,
}

impl LoadTable {
    fn find(&mut self, stub: &Record) -> Option<&mut HugeLoad> {
        let is_same = |it: &Record| it.block() == stub.block() && it.is_same(stub);
        self.loads.iter_mut().find(|load| load.stubs.iter().any(is_same))
    }

    fn insert(&mut self, stub: &Record, plain: &Record, wanted_at: Option<UnixTime>) {
        if let Some(load) = self.loads.iter_mut().find(|it| it.plain.address() == plain.address()) {
            load.wanted_at = load.wanted_at.max(wanted_at);
            if load.stubs.iter().all(|it| it.address() != stub.address()) {
                load.stubs.push(stub.clone());
            }
        } else if self.swept_at.is_some() {
            let (stubs, plain) = (vec![stub.clone()], plain.clone());
            self.loads.push(HugeLoad { stubs, plain, wanted_at, is_in_reply: false });
        }
    }
}

/// True for the stub of a huge value.
#[inline]
pub(super) fn covers(record: &Record) -> bool {
    record.is_stub() && record.value_weight() >= BYTES_MIN
}

/// The value of a stub, if it is huge and loaded.
pub fn get(stub: &Record) -> Option<Record> {
    let mut table = covers(stub).then(|| TABLE.lock())?;
    let (plain, now) = (table.find(stub)?.plain.clone(), table.swept_at);
    table.insert(stub, &plain, now);
    Some(plain)
}

/// The shared value of a huge stub. Its first user calls `read`.
#[cold]
pub(super) fn load(
    stub: &Record,
    read: &dyn Fn() -> Result<Record, Unreadable>,
) -> Result<Record, Unreadable> {
    if let Some(plain) = get(stub) {
        return Ok(plain);
    }
    // This read fails at once, and its thread must not wait for the lock.
    if cold::declines_read() {
        return read();
    }
    let _loading = LOADING.lock();
    if let Some(plain) = get(stub) {
        return Ok(plain);
    }
    free_unused(None);
    let (plain, mut table) = (read()?, TABLE.lock());
    let now = table.swept_at;
    table.insert(stub, &plain, now);
    Ok(plain)
}

/// Call it before `new` replaces the same record in another form, whose value may be in use.
pub fn hand_over(old: &Record, new: &Record) {
    if covers(new)
        && let Some(record) = if old.is_stub() { get(old) } else { Some(old.clone()) }
    {
        TABLE.lock().insert(new, record.plain(), None);
    }
}

/// Notes that a reply holds the record at this [address](Record::address). True if that is the
/// value of this stub, and the largest loaded value in any reply.
pub fn note_in_reply(stub: &Record, address: usize) -> bool {
    let Some(mut table) = covers(stub).then(|| TABLE.lock()) else { return false };
    let Some(load) = table.find(stub).filter(|load| load.plain.address() == address) else {
        return false;
    };
    load.is_in_reply = true;
    // A value that only lingers, or that a backup reads, must not cost a client its reply.
    let in_replies = table.loads.iter().filter(|load| load.is_in_reply && load.plain.is_shared());
    // Among equals the oldest wins, so that a further load ends no reply.
    let largest = in_replies.rev().max_by_key(|load| load.plain.value_weight());
    largest.is_some_and(|load| load.plain.address() == address)
}

/// The weight of the loaded values.
pub fn bytes() -> u64 {
    TABLE.lock().loads.iter().map(|load| load.plain.value_weight() as u64).sum()
}

/// Frees the values that are no longer in use. Call it at least at each heartbeat.
pub fn sweep(now: UnixTime) {
    free_unused(Some(now));
}

/// Without a time, no value lingers.
fn free_unused(now: Option<UnixTime>) {
    let mut table = TABLE.lock();
    table.swept_at = now.or(table.swept_at);
    let is_unused = |load: &mut HugeLoad| {
        let idle_ms = now.zip(load.wanted_at).map_or(u64::MAX, |(now, at)| now.0.abs_diff(at.0));
        load.stubs.retain(Record::is_shared);
        load.is_in_reply &= load.plain.is_shared();
        load.stubs.is_empty() || !load.plain.is_shared() && idle_ms >= LINGER_MS
    };
    let unused = Vec::from_iter(table.loads.extract_if(.., is_unused));
    // Client loops take this lock, and freeing takes long.
    drop(table);
    drop(unused);
}
