//! The world that a seed draws: its size, timings and limits, the habits of its clients, and the
//! kinds of faults that strike it.

use std::time::Duration;

use nodesync_base::rng::Rng;
use nodesync_base::types::{Index, Level, NodeId};
use nodesync_protocol::Limits;
use nodesync_raft::replica::Settings;
use nodesync_raft::replica::progress::Window;

use crate::faults::{self, Fault};
use crate::features::{Feature, Features};
use crate::options::Options;
use crate::scenario::Scenario;

/// The lowest bound on a node's memory in the runs that are short of it, in bytes.
const MEMORY_MAX: u64 = 60_000;

/// The bound on memory in the runs in which only tombstones are short of it, in bytes.
const AMPLE_MEMORY: u64 = 16 << 20;

/// The longest stay at an old feature level that a seed draws: the usual time of trouble.
const OLD_LEVEL_MAX: Duration = Duration::from_secs(6);

/// A time in which all nodes of a group start with the program of an older release.
#[derive(Clone, Copy, Debug)]
pub struct OldRelease {
    /// The newest feature level that the program knows.
    pub level: Level,
    /// The age of the run at which operators begin to replace it. In calm they always do.
    pub until: Duration,
}

/// The world that a seed draws.
#[derive(Clone, Debug)]
pub struct Plan {
    pub nodes: usize,
    /// The first ones found the cluster, the others join later.
    pub founders: usize,
    /// Some nodes begin with an older program.
    pub old_programs: bool,
    /// The releases that the group runs before the newest one, oldest first.
    pub old_releases: Vec<OldRelease>,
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
    /// Of 1000 snapshots, the number that find no space on the disk.
    pub snapshots_failed: u64,
    /// `None` for those of a server, within which every simulated snapshot is an image.
    pub snapshot_limits: Option<nodesync_persistence::Limits>,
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
    pub features: Features,
    /// The node that keeps its clients' messages in order with keyspace notifications.
    pub notifying_node: Option<usize>,
    /// In one of this many rounds the scripts take time; 0 for none.
    pub slow_script_every: u64,
    /// True if each connection counts as a user, so that its scripts take turns with the others.
    pub has_script_users: bool,
    /// The lowest bound on the memory of a node in calm; 0 for none.
    pub calm_memory_max: u64,
    /// A replica is told that its tombstones take this many times their memory.
    pub tombstone_weight: u64,
    /// True if searchers or a script flush database 0. Other clients use it only in calm then.
    pub flushes_documents: bool,
    /// True if a single group ends with a load of more data than memory.
    pub has_bulk_load: bool,
    /// True if a node keeps its settings of tiering at a start, instead of drawing new ones.
    pub keeps_tier_settings: bool,
    /// The least time of a long job on a reader thread.
    pub long_read: Duration,
    /// True if connections draw on the pool of their store, as in a server. The budgets of most
    /// runs are too small for their requests.
    pub connections_share_pool: bool,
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
            plan.slow_clients = 0;
            plan.snapshots_failed = 0;
            plan.rate_ppm_max = 0;
        }
        if options.strong_only {
            plan.eventual_share = 0;
        }
        plan
    }

    fn draw_freely(rng: &mut Rng, trouble: Duration) -> Plan {
        let millis = Duration::from_millis;
        let mut any = |values: &[u64]| values[rng.below(values.len() as u64) as usize];
        let settings = draw_settings(&mut any);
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
            snapshot_limits: None,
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
            features: Features::NONE,
            notifying_node: None,
            slow_script_every: 0,
            has_script_users: false,
            calm_memory_max: 0,
            tombstone_weight: 1,
            flushes_documents: false,
            has_bulk_load: false,
            keeps_tier_settings: false,
            long_read: Duration::ZERO,
            connections_share_pool: false,
            old_releases: Vec::new(),
        }
    }

    /// True if the run has this feature.
    pub fn has(&self, feature: Feature) -> bool {
        self.features.has(feature)
    }

    /// True if the seed lets tombstones end by their age.
    pub fn has_short_horizon(&self) -> bool {
        self.settings.tombstone_horizon < Duration::from_secs(60)
    }

    /// True unless requests must be shorter than a script.
    pub fn has_scripts(&self) -> bool {
        self.limits.request_bytes_max >= 1 << 10
    }

    /// True if operators change the roles of members.
    pub fn changes_roles(&self) -> bool {
        self.has(Feature::Standbys) || self.has(Feature::Maintenance)
    }

    /// True if clients query documents or time series.
    pub fn has_searchers(&self) -> bool {
        self.has_documents() || self.has(Feature::Labels)
    }

    /// True if those clients use indexes of documents.
    pub fn has_documents(&self) -> bool {
        self.has(Feature::Search)
            || self.has(Feature::SearchBatches)
            || self.has(Feature::IndexCache)
            || self.has(Feature::HybridSearch)
    }

    /// False if nodes run with `--keep-flushed 0`. A kept state would hold the disk space that must
    /// come back after a bulk load.
    pub fn keeps_flushes(&self) -> bool {
        !self.has_bulk_load || self.has(Feature::KeptFlushes)
    }

    /// True if the checks read all values of the snapshot at this index. With tiering that costs
    /// more than the snapshot, and a wrong value stays for the next ones.
    pub fn reads_back(&self, index: Index) -> bool {
        !self.has(Feature::Tiering) || index.is_multiple_of(3)
    }

    /// Sets the bounds of the log and of the files of snapshots.
    fn enable_storage(&mut self, seed: u64) {
        if self.has(Feature::Repair) {
            self.settings.fetch_bytes_min = 0;
        }
        // It takes a dozen snapshots at each node.
        self.has_bulk_load = self.has(Feature::Tiering) && seed.is_multiple_of(8);
        if self.has(Feature::EntryCache) {
            self.settings.log_cache_bytes = 100;
            self.settings.apply_backlog_bytes = 4_000;
        }
        if [Feature::KeyFiles, Feature::ValueFiles, Feature::Tiering].iter().any(|it| self.has(*it))
        {
            let mut rng = Feature::KeyFiles.parameters(seed);
            let file_bytes = 256 << rng.below(8);
            let lap_bytes_min = 16 << rng.below(5);
            // With tiering all values lie in blocks, and hundreds of files would slow a run down.
            let file_bytes = if self.has(Feature::Tiering) { 4 * file_bytes } else { file_bytes };
            self.snapshot_limits = Some(nodesync_persistence::Limits { file_bytes, lap_bytes_min });
        }
    }

    /// Turns features on. `place` is that of the group in a cluster of several.
    pub fn enable(&mut self, features: Features, seed: u64, place: Option<usize>) {
        self.features = features;
        self.enable_storage(seed);
        if self.has(Feature::Slowness) {
            self.settings.takeover_penalty = Duration::from_secs(1);
        } else {
            self.settings.is_election_timeout_fixed =
                Feature::Slowness.parameters(seed).chance(1, 3);
        }
        if self.has(Feature::SlowScripts) {
            self.slow_script_every = 10;
            self.has_script_users = Feature::SlowScripts.parameters(seed).chance(1, 2);
        }
        if self.has(Feature::Maxmemory) || self.has(Feature::Eviction) || self.has(Feature::Bursts)
        {
            self.settings.memory_max = MEMORY_MAX;
            self.settings.memory_reserve_min = 0;
        }
        if self.has(Feature::Tombstones) {
            let mut rng = Feature::Tombstones.parameters(seed);
            self.settings.purged_tombstones_max = 16 << rng.below(6);
            self.tombstone_weight = AMPLE_MEMORY >> (7 + rng.below(4));
            if self.settings.memory_max == 0 {
                self.settings.memory_max = AMPLE_MEMORY;
            }
        }
        // A script looks at each stream in the end, and any group may be asked.
        if self.has(Feature::Streams) && place.is_some() {
            self.limits.request_bytes_max = self.limits.request_bytes_max.max(1 << 10);
        }
        // Their requests are long.
        if self.has(Feature::Json)
            || self.features.has_pipeliners()
            || self.has_searchers()
            || self.has(Feature::TemporaryIndexes)
        {
            self.limits.request_bytes_max = self.limits.request_bytes_max.max(1 << 20);
        }
        // With several groups, database 0 holds the bank and the keys of all clients.
        if self.has_searchers() && place.is_none() {
            self.flushes_documents = Feature::Search.parameters(seed).chance(1, 3);
        }
        if self.has(Feature::BusyKeys) {
            self.limits.request_bytes_max = self.limits.request_bytes_max.max(1 << 10);
            self.clients = self.clients.max(4);
        }
        if self.features.has_pipeliners() {
            // Early faults or old programs would keep many clusters at the first feature level.
            self.quiet = self.quiet.max(Duration::from_secs(1));
            self.old_programs = false;
            self.notifying_node = self.has(Feature::ClusterFeed).then_some(0);
        }
        if self.has(Feature::TimeSeries) {
            self.limits.request_bytes_max = self.limits.request_bytes_max.max(1 << 20);
            self.quiet = self.quiet.max(Duration::from_secs(1));
            self.old_programs = false;
        }
        if self.has(Feature::Replicaof) {
            self.clients = 0;
        }
        self.enable_upgrades(seed, place);
    }

    /// True if the caches may evict keys among the faults.
    pub fn evicts(&self) -> bool {
        self.has(Feature::Eviction) || self.has(Feature::Quotas)
    }

    fn enable_upgrades(&mut self, seed: u64, place: Option<usize>) {
        if self.has(Feature::UpgradeFrom6) {
            let mut release = draw_early_release(seed, place);
            // These features rest below level 8, so the upgrade leaves them most of the trouble.
            let waiting = [
                Feature::Json,
                Feature::Maxmemory,
                Feature::Eviction,
                Feature::Quotas,
                Feature::UpgradeFrom8,
                Feature::UpgradeFrom9,
                Feature::UpgradeFrom10,
                Feature::HeavyTransactions,
            ];
            if waiting.into_iter().any(|feature| self.has(feature)) {
                release.until /= 3;
            }
            self.old_releases.push(release);
        }
        for (feature, level) in [
            (Feature::UpgradeFrom8, Level(8)),
            (Feature::UpgradeFrom9, Level(9)),
            (Feature::UpgradeFrom10, Level(10)),
        ] {
            if self.has(feature) {
                self.stay_at(level, feature.parameters(seed ^ place_bits(place)));
            }
        }
    }

    /// Lets the group run the release of this level after the older ones.
    fn stay_at(&mut self, level: Level, mut rng: Rng) {
        // No group goes back to an older program.
        self.old_releases.retain(|release| release.level < level);
        let since = self.old_releases.last().map_or(Duration::ZERO, |release| release.until);
        self.old_releases.push(OldRelease { level, until: since + draw_stay(&mut rng) });
    }

    /// The feature level that the group reaches before any upgrade.
    pub fn initial_level(&self) -> Level {
        self.old_releases.first().map_or(Level::NEWEST, |release| release.level)
    }

    /// Draws the time that bytes take between a client and its node.
    pub fn draw_client_delay(&self, rng: &mut Rng) -> Duration {
        Duration::from_micros(1 + rng.below(self.client_micros))
    }

    /// The error of one clock's speed, in millionths.
    pub fn draw_rate(&self, rng: &mut Rng) -> i64 {
        rng.below(2 * self.rate_ppm_max + 1).cast_signed() - self.rate_ppm_max.cast_signed()
    }
}

/// The release with which a group begins under [`Feature::UpgradeFrom6`].
fn draw_early_release(seed: u64, place: Option<usize>) -> OldRelease {
    let mut rng = Feature::UpgradeFrom6.parameters(seed ^ place_bits(place));
    let stay = draw_stay(&mut rng);
    let levels: &[Level] = match place {
        // The first group begins with all slots, and none moves down a level. So only a first group
        // that stays behind gets the commands of newer ones.
        Some(0) => return OldRelease { level: Level::GROUPS, until: OLD_LEVEL_MAX + stay },
        Some(_) => &[Level::GROUPS, Level::STREAMS, Level::NEWEST],
        None => &[Level::GROUPS, Level::STREAMS],
    };
    OldRelease { level: levels[rng.below(levels.len() as u64) as usize], until: stay }
}

/// Bits that give each group of a cluster its own generator.
fn place_bits(place: Option<usize>) -> u64 {
    place.map_or(0, |place| (place as u64 + 1) << 48)
}

/// The time for which a group stays at an old feature level.
fn draw_stay(rng: &mut Rng) -> Duration {
    Duration::from_millis(rng.below(OLD_LEVEL_MAX.as_millis() as u64))
}

/// The settings of all replicas. `any` draws one of its values.
fn draw_settings(any: &mut impl FnMut(&[u64]) -> u64) -> Settings {
    let millis = Duration::from_millis;
    let election_timeout = millis(any(&[150, 300, 300, 600]));
    Settings {
        heartbeat_interval: election_timeout / any(&[4, 6, 10]) as u32,
        election_timeout,
        disk_timeout: election_timeout * any(&[2, 3, 5]) as u32,
        takeover_delay: election_timeout * any(&[1, 2, 4]) as u32,
        // Leaders die all the time here, and each run waits for the highest node in the end.
        takeover_penalty: millis(20),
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
        // Mostly longer than in a server, because simulated clients read far less often.
        read_hedge_delay: millis(any(&[5, 30, 30])),
        // With a low bound followers need snapshots, and an outage of the archive leaves a gap.
        retained_log_max: [None, None, Some(5_000), Some(0)][any(&[0, 1, 2, 3]) as usize],
        ..Settings::new(NodeId(0), Vec::new())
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

/// The settings of the replicas in a scenario.
fn settings_for(drawn: &Plan, scenario: Scenario) -> Settings {
    let mut settings = Settings {
        snapshot_log_bytes: if scenario == Scenario::Snapshots { 10_000 } else { 1 << 20 },
        log_retain_bytes: 0,
        retained_log_max: (scenario == Scenario::Snapshots).then_some(0),
        memory_reserve_min: 0,
        ..Settings::new(NodeId(0), Vec::new())
    };
    if scenario != Scenario::SickLeader {
        settings.takeover_penalty = drawn.settings.takeover_penalty;
    }
    // A checkpoint would drop the tombstones that the scenario is about.
    if scenario == Scenario::WatchAcrossMove {
        settings.checkpoint_interval = Duration::from_secs(60);
    }
    // Only the disk's headroom then bounds the log that is retained for the member.
    if scenario == Scenario::MinorityDisk {
        settings.log_retain_bytes = 1 << 30;
        settings.snapshot_log_bytes = drawn.segment_bytes as usize;
    }
    if scenario == Scenario::SpaceOfTransfer {
        settings.snapshot_log_bytes = 20_000;
    }
    if scenario == Scenario::PartlyStamped {
        settings.backlog_bytes_max = 1_000;
    }
    if scenario == Scenario::Purge {
        settings.checkpoint_interval = Duration::from_millis(200);
    }
    settings
}

/// The plan of a group in a scenario: three sound members without clients. Only short delays
/// remain of the plan that the seed has drawn.
pub fn for_scenario(drawn: Plan, scenario: Scenario, place: usize) -> Plan {
    let settings = settings_for(&drawn, scenario);
    let is_slow = matches!(scenario, Scenario::SlowFailovers | Scenario::SlowGroups);
    let travel = Travel {
        delay_spread_micros: drawn.travel.delay_spread_micros.min(500),
        spikes: 0,
        lost: 0,
        // Each append that overtakes another would cost seconds.
        reorder: drawn.travel.reorder && !is_slow,
        ..drawn.travel
    };
    let old_level = match (scenario, place) {
        (Scenario::Tenants | Scenario::Lexicon, _) => Some(Level::SEARCH),
        (Scenario::RestoredAfterMoves, _) => Some(Level::STREAMS),
        (Scenario::ForeignDirectory | Scenario::LateUpgrade, _) => Some(Level::FIRST),
        // No slot moves down a level, so only the first group can stay behind with its keys.
        (Scenario::FeatureLevels | Scenario::SearchAfterUpgrade, 0) => Some(Level::STREAMS),
        (Scenario::OlderCommands, 0) => Some(Level::TRANSACTIONS),
        _ => None,
    };
    let old_release = old_level.map(|level| OldRelease { level, until: Duration::MAX });
    let has_newcomers = matches!(scenario, Scenario::RivalChanges | Scenario::RivalRemoval);
    // One flushes its keys, and the other follows a source, which takes an empty cluster.
    let needs_no_seed = matches!(scenario, Scenario::LateUpgrade | Scenario::Switchover);
    let request_seconds = match (scenario, place) {
        (Scenario::ColdReplies, 0) => 1,
        _ if is_slow => 10,
        _ => 5,
    };
    Plan {
        nodes: if has_newcomers { 5 } else { 3 },
        founders: 3,
        old_releases: Vec::from_iter(old_release),
        flushes_documents: drawn.flushes_documents || needs_no_seed,
        old_programs: false,
        quiet: Duration::ZERO,
        trouble: Duration::ZERO,
        feed_bytes_max: 1 << 20,
        change_every: 0,
        clients: 0,
        slow_clients: 0,
        request_timeout: Duration::from_secs(request_seconds),
        limits: Limits::default(),
        settings,
        travel,
        sync_micros: drawn.sync_micros.min(2_000),
        segment_bytes: if scenario == Scenario::SpaceOfTransfer {
            8_000
        } else {
            drawn.segment_bytes
        },
        snapshots_failed: 0,
        rate_ppm_max: drawn.rate_ppm_max.min(100),
        faults: Vec::new(),
        slow_script_every: 0,
        has_script_users: false,
        long_read: Duration::from_secs(if scenario == Scenario::SlowReads { 7 } else { 0 }),
        connections_share_pool: scenario == Scenario::MemoryWaits,
        ..drawn
    }
}
