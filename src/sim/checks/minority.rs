//! While a majority is sound, a member that is slow, paused, restarting or catching up causes no
//! error and no eviction at the others. The group is short of memory or of disk space meanwhile,
//! but has enough for its data.

use std::time::Duration;

use nodesync_persistence::testing::cold::noise;

use crate::features::Feature;
use crate::node::memory::logical_memory;
use crate::oracle::evictions::CACHES;
use crate::stage::{RECOVERY_MAX, Stage};
use crate::state::node::SimNode;

const NO_ERROR: &str = "one member's trouble causes no error at the others";
const NO_EVICTION: &str = "one member's trouble causes no eviction at the others";

/// The position of the member in trouble. It has the lowest bound on memory.
const VICTIM: usize = 0;

/// The client writes this many keys in turn.
const KEYS: usize = 16;

/// The longest value. A shorter one is an eighth of a log segment.
const VALUE_LEN_MAX: usize = 2_000;

/// The memory that the nodes get beside their data, in bytes: mostly for the log.
const FREE_BYTES: u64 = 60_000;

/// The log segments that the disks have space for, beside the snapshots.
const FREE_SEGMENTS: u64 = 16;

/// The pause after each write. Each node measures its disk before a few segments are filled.
const PACE: Duration = Duration::from_millis(40);

/// The most writes in each half of a drawn trouble. A run with much data has spare space for
/// thousands, which would take many minutes to simulate.
const DRAWN_WRITES_MAX: usize = 300;

/// After this time each node has measured its memory and its disk.
const SETTLING: Duration = Duration::from_millis(1_500);

/// The trouble of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    Pause,
    Restart,
    EmptyDirectory,
    StalledDisk,
    StalledStore,
}

impl Trouble {
    pub const ALL: [Trouble; 5] = {
        use Trouble::*;
        [Pause, Restart, EmptyDirectory, StalledDisk, StalledStore]
    };
}

/// The resource of which the whole group has little.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    Memory,
    /// Memory, and the client's database evicts.
    CacheMemory,
    DiskSpace,
}

impl Shortage {
    pub const ALL: [Shortage; 3] = [Shortage::Memory, Shortage::CacheMemory, Shortage::DiskSpace];
}

/// The group serves beside a trouble and with a shortage that the seed draws.
pub(super) fn serve_beside_drawn_trouble(stage: &mut impl Stage) {
    let members = stage.oracle().members();
    let is_possible = members.voters() >= 3
        && members.voters() == stage.nodes().len()
        && members.level().rules().has_process_limit
        && !stage.plan().has(Feature::Replicaof)
        && stage.plan().limits.request_bytes_max >= 2 * VALUE_LEN_MAX;
    if is_possible && stage.plan().has(Feature::Slowness) && !stage.has_failed() {
        let trouble = Trouble::ALL[stage.below(Trouble::ALL.len() as u64) as usize];
        let shortage = Shortage::ALL[stage.below(Shortage::ALL.len() as u64) as usize];
        serve_beside(stage, trouble, shortage, DRAWN_WRITES_MAX);
    }
}

/// A client of the leader writes while the member is in trouble, and while it catches up. It
/// sends at most `writes_max` writes in each of these halves.
pub fn serve_beside(
    stage: &mut impl Stage,
    trouble: Trouble,
    shortage: Shortage,
    writes_max: usize,
) {
    stage.wait_for_idle_logs();
    let leader = stage.nodes().len() - 1;
    let case = format!("{trouble:?}, {shortage:?}");
    stage.note(VICTIM, [42, trouble as u64, shortage as u64], || format!("TROUBLE: {case}"));
    let client = stage.new_client(leader);
    if shortage == Shortage::CacheMemory {
        let policy = format!("CONFIG SET maxmemory-policy {}:allkeys-lru", CACHES[0]);
        for line in [policy, format!("SELECT {}", CACHES[0])] {
            stage.call(client, &line).ok();
        }
    }
    let value_len = match shortage {
        Shortage::DiskSpace => (stage.plan().segment_bytes as usize / 8).min(VALUE_LEN_MAX),
        Shortage::Memory | Shortage::CacheMemory => VALUE_LEN_MAX,
    };
    let spare_bytes = begin_shortage(stage, shortage, (KEYS * value_len) as u64);
    let evicted = evicted_keys(&stage.nodes()[leader]);
    // Each half of the writes is more log than the spare memory or space holds.
    let count_min = SETTLING.div_duration_f32(PACE) as usize * 2;
    let count = (spare_bytes as usize / value_len).clamp(count_min, writes_max);
    let write = |stage: &mut _, number: usize| write(stage, client, number, value_len, &case);

    begin_trouble(stage, trouble);
    (0..count).for_each(|number| write(stage, number));
    begin_catch_up(stage, trouble);
    (count..2 * count).for_each(|number| write(stage, number));
    end_trouble(stage);
    (0..2 * KEYS).for_each(|number| write(stage, number));

    let more = evicted_keys(&stage.nodes()[leader]).saturating_sub(evicted);
    if more > 0 {
        stage.fail(NO_EVICTION, format!("{case}: {more} keys"));
    }
    stage.plan_mut().calm_memory_max = 0;
    stage.nodes().iter().for_each(|machine| machine.disk.files.set_capacity(None));
    stage.wait("all nodes follow the highest again", RECOVERY_MAX, |view| {
        view.all_serve_under_the_highest()
    });
    let keys: Vec<_> = (0..KEYS).map(|key| format!("minority-{key}")).collect();
    stage.call(client, &format!("DEL {}", keys.join(" "))).ok();
}

fn write(stage: &mut impl Stage, client: usize, number: usize, value_len: usize, case: &str) {
    if stage.has_failed() {
        return;
    }
    // Value files are compressed, so equal letters would hardly fill a disk.
    let line = format!("SET minority-{} {}", number % KEYS, noise(number, value_len));
    if let Err(error) = stage.call(client, &line) {
        stage.fail(NO_ERROR, format!("{case}, write {number}: {error}{}", stage.view().describe()));
    }
    stage.pass(PACE);
}

fn evicted_keys(machine: &SimNode) -> u64 {
    let process = machine.process.as_ref();
    process.map_or(0, |it| it.writer.store().counters.evicted())
}

/// Leaves all nodes little more than the data needs after this `growth`. Returns the spare bytes.
fn begin_shortage(stage: &mut impl Stage, shortage: Shortage, growth: u64) -> u64 {
    let sizes = stage.nodes().iter().filter_map(|machine| {
        let store = machine.process.as_ref()?.writer.store();
        Some(logical_memory(&store) + store.tombstone_memory().snapshot_bytes)
    });
    let data = sizes.max().unwrap_or(0) + growth;
    let spare_bytes = if shortage == Shortage::DiskSpace {
        let spare_bytes = FREE_SEGMENTS * stage.plan().segment_bytes + 4 * data;
        let used = stage.nodes().iter().map(|machine| machine.disk.files.used_bytes()).max();
        let capacity = used.map(|used| used + spare_bytes);
        stage.nodes().iter().for_each(|machine| machine.disk.files.set_capacity(capacity));
        spare_bytes
    } else {
        let spare_bytes = data / 4 + FREE_BYTES;
        stage.plan_mut().calm_memory_max = data + spare_bytes;
        spare_bytes
    };
    // The member's process is near its limit, but holds all that data.
    set_free_memory(stage, Some(2 * (data + spare_bytes)));
    stage.pass(SETTLING);
    spare_bytes
}

fn begin_trouble(stage: &mut impl Stage, trouble: Trouble) {
    match trouble {
        Trouble::Pause => stage.machines()[VICTIM].paused = true,
        Trouble::Restart | Trouble::EmptyDirectory => stage.node(VICTIM).kill(),
        Trouble::StalledDisk => {
            stage.machines()[VICTIM].disk_stalled_until = stage.now() + SETTLING * 4;
        }
        Trouble::StalledStore => stage.threads(VICTIM).stall_apply(true),
    }
}

/// The member runs, but its store does not get on, and its process is full.
fn begin_catch_up(stage: &mut impl Stage, trouble: Trouble) {
    match trouble {
        Trouble::Pause => stage.threads(VICTIM).resume(),
        Trouble::Restart => stage.node(VICTIM).start(),
        Trouble::EmptyDirectory => {
            stage.node(VICTIM).wipe();
            stage.node(VICTIM).start();
        }
        // A slow snapshot keeps the replaced values. With tiering the write buffer bounds those.
        Trouble::StalledDisk | Trouble::StalledStore => {
            let Some(process) = &stage.nodes()[VICTIM].process else { return };
            if process.shell.replica().status().has_tiered_peer || process.writer.store().has_cold()
            {
                return;
            }
            process.gauge.set_holds_old_values(true);
        }
    }
    stage.threads(VICTIM).stall_apply(true);
    set_free_memory(stage, Some(0));
}

fn end_trouble(stage: &mut impl Stage) {
    if let Some(process) = &stage.nodes()[VICTIM].process {
        process.gauge.set_holds_old_values(false);
    }
    set_free_memory(stage, None);
    stage.threads(VICTIM).stall_apply(false);
}

fn set_free_memory(stage: &impl Stage, bytes: Option<u64>) {
    if let Some(process) = &stage.nodes()[VICTIM].process {
        process.gauge.set_free(bytes);
    }
}
