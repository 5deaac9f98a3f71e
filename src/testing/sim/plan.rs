//! The world that a seed draws: its size, timings and limits, the habits of its clients, and the
//! kinds of faults that strike it.

use std::time::Duration;

use crate::clock::Now;
use crate::protocol::Limits;
use crate::replica::Settings;
use crate::replica::progress::Window;
use crate::rng::Rng;
use crate::testing::sim::faults::{self, Fault};
use crate::testing::sim::options::Options;
use crate::types::{Level, NodeId};

/// True if the clients of this seed also use the commands of feature level 7. Tests and documents
/// name lower seeds, whose runs must stay as they are.
pub fn has_second_repertoire(seed: u64) -> bool {
    seed >= 1_000_000 && seed % 4 == 3
}

/// The [`Plan::slow_script_every`] of a seed. It is 0 for the seeds that tests and documents name
/// for other reasons.
pub fn slow_script_every(seed: u64) -> u64 {
    if has_second_repertoire(seed) && seed % 16 == 11 { 10 } else { 0 }
}

/// True if the nodes of this seed wake the clients that wait for their progress, as a server does.
/// In other seeds these clients look again regularly, which the driver must bear too: the runs of
/// the seeds that tests and documents name must stay as they are.
pub fn has_wake_ups(seed: u64) -> bool {
    seed >= 1_000_000 && seed % 8 == 5
}

/// True if the cluster of this seed follows a source, if it has one group. Tests and documents name
/// lower seeds, whose runs must stay as they are.
pub fn follows(seed: u64) -> bool {
    seed >= 2_000_000 && seed % 16 == 9
}

/// True if the clients of this seed also use JSON documents and sketches. Tests and documents name
/// other seeds, whose runs must stay as they are.
pub fn has_documents(seed: u64) -> bool {
    seed >= 8_000_000 && seed % 8 == 5
}

/// True if this seed has clients that search. A million seeds combine them with each other load.
/// Tests and documents name other seeds, whose runs must stay as they are.
pub fn has_search(seed: u64) -> bool {
    (9_000_000..10_000_000).contains(&seed) || seed >= 10_000_000 && seed % 8 == 5
}

/// True if the loops of this seed delay a request behind a single one, and its sweepers wait while
/// the log is busy. Tests and documents name other seeds, whose runs must stay as they are.
pub fn has_delays(seed: u64) -> bool {
    seed >= 11_000_000 && seed.is_multiple_of(2)
}

/// The world that a seed draws.
#[derive(Clone, Debug)]
pub struct Plan {
    pub nodes: usize,
    /// The first ones found the cluster, the others join later.
    pub founders: usize,
    /// Some nodes begin with an older program.
    pub old_programs: bool,
    /// All nodes of a group run programs of this feature level, until this time or the calm.
    pub held: Option<(Level, Now)>,
    /// One of this many looks of the operators changes the members; 0 for none.
    pub change_every: u64,
    pub clients: usize,
    /// A client with this many requests under way sends no other pipeline.
    pub pipeline: u64,
    /// The mean pause between two attempts of a client to send requests.
    pub think_micros: u64,
    /// The longest time that bytes travel between a client and its node.
    pub client_micros: u64,
    /// Of 100 batches of replies, the number that their client takes slowly.
    pub slow_clients: u64,
    pub request_timeout: Duration,
    /// The number of loops that serve a node's clients; 0: each client has a thread.
    pub loops: usize,
    pub limits: Limits,
    pub settings: Settings,
    pub travel: Travel,
    /// A thread wakes up less than this too late.
    pub wake_micros: u64,
    pub sync_micros: u64,
    pub apply_micros: u64,
    pub snapshot_micros: u64,
    /// Of 1000 snapshots, the number that find no room on the disk.
    pub snapshots_failed: u64,
    pub segment_bytes: u64,
    /// The greatest error of a monotonic clock's speed, in millionths.
    pub rate_ppm_max: u64,
    /// Of four requests, the number that come from eventual sessions.
    pub eventual_share: u64,
    pub append_bytes_max: usize,
    /// The memory of each node for the latest changes of keys.
    pub feed_bytes_max: usize,
    /// The time before the first fault.
    pub quiet: Duration,
    /// The time in which faults strike.
    pub trouble: Duration,
    /// The mean time between two faults.
    pub fault_every_micros: u64,
    /// The kinds that are on, one entry for each unit of weight.
    pub faults: Vec<Fault>,
    /// See [`has_second_repertoire`]. The number of the seed decides it, not a draw.
    pub second_repertoire: bool,
    /// In one of this many rounds the scripts take time; 0 for none. The seed's number decides it.
    pub slow_script_every: u64,
    /// See [`has_wake_ups`].
    pub has_wake_ups: bool,
    /// See [`has_delays`].
    pub has_delays: bool,
    /// True if two databases are caches (`clients/cache.rs`). The number of the seed decides it.
    pub evicts: bool,
    /// The lowest bound on the memory of a node in calm; 0 for none.
    pub calm_memory_max: u64,
    /// See [`follows`].
    pub follows: bool,
    /// True if clients also use JSON documents and sketches (`clients/documents.rs`).
    pub has_documents: bool,
    /// See [`has_search`].
    pub has_search: bool,
    /// True if those clients flush database 0. No other client has keys there then.
    pub flushes_documents: bool,
}

/// The behaviour of all links, as the seed draws it.
#[derive(Clone, Debug)]
pub struct Travel {
    pub delay_min_micros: u64,
    pub delay_spread_micros: u64,
    /// Of 1000 messages, the number that are held up by at most `spike_micros`.
    pub spikes: u64,
    pub spike_micros: u64,
    /// Of 1000 messages, the number that are lost.
    pub lost: u64,
    /// Of 1000 messages, the number that arrive twice.
    pub doubled: u64,
    /// Messages of one connection may overtake each other.
    pub reorder: bool,
}

impl Plan {
    /// Draws a world, within `options`. A value that an option decides is drawn all the same: so an
    /// option changes nothing but its own value.
    pub fn draw(rng: &mut Rng, options: &Options) -> Plan {
        let mut plan = Plan::draw_freely(rng, options.trouble);
        plan.nodes = options.nodes.unwrap_or(plan.nodes);
        plan.founders = plan.founders.min(plan.nodes);
        plan.faults.retain(|fault| !options.without.contains(fault));
        if options.gentle {
            plan.travel = Travel { lost: 0, doubled: 0, spikes: 0, reorder: false, ..plan.travel };
            (plan.slow_clients, plan.snapshots_failed, plan.rate_ppm_max) = (0, 0, 0);
        }
        if options.strong_only {
            plan.eventual_share = 0;
        }
        plan
    }

    fn draw_freely(rng: &mut Rng, trouble: Duration) -> Plan {
        let millis = Duration::from_millis;
        let mut any = |values: &[u64]| values[rng.below(values.len() as u64) as usize];
        let election_timeout = millis(any(&[150, 300, 300, 600]));
        let settings = Settings {
            heartbeat_interval: election_timeout / any(&[4, 6, 10]) as u32,
            election_timeout,
            disk_timeout: election_timeout * any(&[2, 3, 5]) as u32,
            takeover_delay: election_timeout * any(&[1, 2, 4]) as u32,
            window: Window {
                messages_max: any(&[1, 2, 8, 256]) as usize,
                bytes_max: any(&[200, 2_000, 1 << 20]) as usize,
            },
            pending_bytes_max: any(&[300, 5_000, 1 << 20]) as usize,
            unwritten_bytes_max: any(&[300, 5_000, 1 << 20]) as usize,
            snapshot_log_bytes: any(&[500, 2_000, 5_000, 20_000]) as usize,
            log_retain_bytes: any(&[0, 0, 300, 5_000]) as usize,
            drain_interval: millis(any(&[1, 10, 100])),
            backlog_bytes_max: any(&[1_000, 20_000, 1 << 20]) as usize,
            checkpoint_interval: millis(any(&[300, 1_000, 5_000])),
            tombstone_horizon: Duration::from_secs(any(&[1, 86_400, 86_400, 86_400, 86_400])),
            ..Settings::new(NodeId(0), Vec::new())
        };
        let travel = draw_travel(&mut any);
        Plan {
            nodes: any(&[1, 3, 3, 3, 3, 5, 5, 5, 7]) as usize,
            clients: any(&[2, 4, 8, 16]) as usize,
            pipeline: any(&[1, 1, 3]),
            think_micros: any(&[5_000, 20_000, 60_000]),
            client_micros: any(&[20, 500, 5_000]),
            slow_clients: any(&[0, 0, 2, 20]),
            request_timeout: millis(any(&[300, 1_000, 3_000])),
            loops: any(&[0, 1, 1, 2]) as usize,
            limits: draw_limits(&mut any),
            settings,
            travel,
            wake_micros: any(&[50, 500, 5_000]),
            sync_micros: any(&[20, 200, 2_000, 10_000]),
            apply_micros: any(&[20, 200, 5_000]),
            snapshot_micros: any(&[500, 20_000, 200_000]),
            snapshots_failed: any(&[0, 50, 300]),
            segment_bytes: any(&[2_000, 8_000, 64_000]),
            rate_ppm_max: any(&[0, 100, 10_000, 100_000]),
            eventual_share: any(&[0, 1, 1, 2, 3]),
            append_bytes_max: any(&[1, 100, 1_000, 1 << 20]) as usize,
            feed_bytes_max: any(&[500, 5_000, 1 << 20]) as usize,
            quiet: millis(any(&[0, 500, 1_000, 1_500])),
            trouble,
            fault_every_micros: any(&[50_000, 150_000, 400_000, 1_000_000]),
            founders: any(&[1, 2, 3, 9, 9, 9, 9, 9]) as usize,
            change_every: any(&[0, 0, 0, 3, 20]),
            old_programs: any(&[0, 0, 0, 1]) == 1,
            faults: faults::draw(rng),
            second_repertoire: false,
            slow_script_every: 0,
            has_wake_ups: false,
            has_delays: false,
            evicts: false,
            calm_memory_max: 0,
            follows: false,
            has_documents: false,
            has_search: false,
            flushes_documents: false,
            held: None,
        }
    }

    /// Lets the clients use documents, whose requests are long.
    pub fn add_documents(&mut self) {
        self.has_documents = true;
        self.limits.request_bytes_max = self.limits.request_bytes_max.max(1 << 20);
    }

    /// Adds clients that search, whose requests are long.
    pub fn add_search(&mut self) {
        self.has_search = true;
        self.limits.request_bytes_max = self.limits.request_bytes_max.max(1 << 20);
    }

    /// The error of one clock's speed, in millionths.
    pub fn draw_rate(&self, rng: &mut Rng) -> i64 {
        rng.below(2 * self.rate_ppm_max + 1).cast_signed() - self.rate_ppm_max.cast_signed()
    }
}

/// The ways of the network. `any` draws one of its values.
fn draw_travel(any: &mut impl FnMut(&[u64]) -> u64) -> Travel {
    Travel {
        delay_min_micros: any(&[20, 50, 200, 2_000]),
        delay_spread_micros: any(&[20, 500, 5_000, 30_000]),
        spikes: any(&[0, 0, 5, 50]),
        spike_micros: any(&[50_000, 500_000]),
        lost: any(&[0, 0, 0, 5, 30, 150]),
        doubled: any(&[0, 0, 0, 10, 100]),
        reorder: any(&[0, 0, 1]) == 1,
    }
}

fn draw_limits(any: &mut impl FnMut(&[u64]) -> u64) -> Limits {
    Limits {
        batch_commands_max: any(&[1, 2, 4096, 4096]) as usize,
        batch_bytes_max: any(&[300, 1 << 20, 1 << 20]) as usize,
        output_bytes_max: any(&[1, 10, 1 << 20, 1 << 20]) as usize,
        stamp_writes_max: any(&[1, 2, 1024, 1024]) as usize,
        request_bytes_max: any(&[300, 1 << 20, 1 << 20, 1 << 20]) as usize,
        ..Limits::default()
    }
}
