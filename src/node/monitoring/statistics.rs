//! The statistics of commands since the start or the latest CONFIG RESETSTAT: COMMANDSTATS,
//! ERRORSTATS and LATENCYSTATS of INFO, and LATENCY.
//!
//! Counting must not slow commands down. So each connection counts its own commands, and reports
//! them in one batch before it writes the replies. The table has shards, so that the threads of the
//! front end seldom share a lock or a cache line.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use foldhash::fast::RandomState;
use nodesync_base::clock::wall_micros;
use nodesync_protocol::{CallCount, CommandStats, Parameters, Reply, setting};
use nodesync_service::ErrorCounts;
use parking_lot::Mutex;

use super::distribution::Distribution;
use super::hot_keys::HotKeys;
use super::transactions::Transactions;

/// The number of shards of the table, each with a lock.
const SHARDS: usize = 8;

/// The number of threads that have got a shard.
static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// The shard to which this thread reports.
    static SHARD: usize = THREADS.fetch_add(1, Ordering::Relaxed) % SHARDS;
}

/// The event of LATENCY: a command that took longer than `latency-monitor-threshold`.
const COMMAND_EVENT: &str = "command";

/// The samples that an event keeps, as in Redis.
const SAMPLES_MAX: usize = 160;

/// The statistics of a node.
#[derive(Default)]
pub struct Statistics {
    shards: [Mutex<StatsShard>; SHARDS],
    errors: Mutex<ErrorCounts>,
    /// The time of the latest reply with the code `OOM`.
    last_oom: Mutex<Option<Instant>>,
    rate: Mutex<CommandRate>,
    samples: Mutex<LatencySamples>,
    /// `latency-monitor-threshold` in milliseconds. 0 means off.
    threshold_ms: AtomicU64,
    /// True for `latency-tracking no`.
    is_untracked: AtomicBool,
    /// The counts of HOTKEYS.
    pub hot_keys: HotKeys,
    /// The transactions across groups.
    pub transactions: Transactions,
}

/// One shard of the table: the commands that its threads have reported.
#[derive(Default)]
#[repr(align(64))] // a cache line
struct StatsShard {
    /// Keyed by the address and length of the name, which are quicker to hash and compare than its
    /// letters.
    commands: HashMap<(usize, usize), (&'static str, CommandUsage), RandomState>,
    /// The number of read keys that existed, and of those that did not.
    hits: u64,
    misses: u64,
}

/// The calls of one command.
#[derive(Clone, Debug, Default)]
pub struct CommandUsage {
    pub calls: u64,
    pub failed: u64,
    pub rejected: u64,
    pub micros: u64,
    latencies: LatencyBuckets,
}

/// The rate of commands, sampled about every second.
#[derive(Default)]
struct CommandRate {
    /// The time of the latest sample, and the number of calls up to then.
    sampled: Option<(Instant, u64)>,
    per_second: u64,
}

/// A histogram of latencies in microseconds. The width of a bucket is at most an eighth of its
/// values.
#[derive(Clone, Debug, Default)]
struct LatencyBuckets(Vec<u64>);

/// The samples of a LATENCY event, as (Unix seconds, milliseconds) with the latest last, and the
/// longest latency ever.
#[derive(Default)]
struct LatencySamples {
    latest: VecDeque<(i64, i64)>,
    max_ms: i64,
}

impl Statistics {
    /// Adds the answered commands of a client.
    pub fn record(&self, answered: &CommandStats) {
        let is_tracked = !self.is_untracked.load(Ordering::Relaxed);
        let threshold_ms = self.threshold_ms.load(Ordering::Relaxed);
        let mut slowest = Duration::ZERO;
        let mut shard = self.shards[SHARD.with(|shard| *shard)].lock();
        for count in &answered.calls {
            let entry = shard.commands.entry((count.name.as_ptr().addr(), count.name.len()));
            entry.or_insert_with(|| (count.name, CommandUsage::default())).1.add(count, is_tracked);
            slowest = slowest.max(count.took);
        }
        shard.hits += answered.hits;
        shard.misses += answered.misses;
        drop(shard);
        if threshold_ms > 0 && slowest.as_millis() >= threshold_ms.into() {
            self.samples.lock().add(slowest);
        }
        if !answered.errors.is_empty() {
            self.record_errors(answered);
        }
        if !answered.uses.is_empty() {
            self.hot_keys.record(&answered.uses);
        }
    }

    #[cold]
    fn record_errors(&self, answered: &CommandStats) {
        let new_words = self.errors.lock().add(&answered.errors);
        for word in new_words {
            log::info!(target: "NodeSync", "INFO errorstats counts errors with {word:?} as ERR");
        }
        let mut errors = answered.errors.iter();
        if errors.any(|(code, count)| code == "OOM" && *count > answered.quota_errors) {
            *self.last_oom.lock() = Some(Instant::now());
        }
    }

    /// Applies parameters that CONFIG SET has changed.
    pub fn configure(&self, parameters: &Parameters) {
        let threshold = parameters.read(setting::LATENCY_MONITOR_THRESHOLD).as_millis() as u64;
        self.threshold_ms.store(threshold, Ordering::Relaxed);
        self.hot_keys.set_logs_large(parameters.large_bytes_min() != [usize::MAX; 2]);
        self.is_untracked.store(!parameters.read(setting::LATENCY_TRACKING), Ordering::Relaxed);
    }

    /// CONFIG RESETSTAT. It does not reset SLOWLOG and LATENCY, which have commands for that.
    pub fn reset(&self) {
        self.shards.iter().for_each(|shard| *shard.lock() = StatsShard::default());
        *self.errors.lock() = ErrorCounts::default();
        *self.last_oom.lock() = None;
        *self.rate.lock() = CommandRate::default();
        self.transactions.reset_sums();
    }

    /// Measures the commands per second, if at least a second has passed. Called periodically.
    pub fn sample(&self) {
        self.hot_keys.end_if_due();
        let mut rate = self.rate.lock();
        let elapsed = rate.sampled.map(|(at, _)| at.elapsed());
        if elapsed.is_some_and(|elapsed| elapsed < Duration::from_secs(1)) {
            return;
        }
        let calls = self.calls();
        if let (Some((_, before)), Some(elapsed)) = (rate.sampled, elapsed) {
            let new = calls.saturating_sub(before);
            rate.per_second = (new as f64 / elapsed.as_secs_f64()).round() as u64;
        }
        rate.sampled = Some((Instant::now(), calls));
    }

    /// The commands per second as of the latest sample.
    pub fn per_second(&self) -> u64 {
        self.rate.lock().per_second
    }

    /// The number of calls of all commands.
    pub fn calls(&self) -> u64 {
        let calls =
            |shard: &StatsShard| shard.commands.values().map(|(_, usage)| usage.calls).sum::<u64>();
        self.shards.iter().map(|shard| calls(&shard.lock())).sum()
    }

    /// All commands together.
    pub fn total(&self) -> CommandUsage {
        let mut total = CommandUsage::default();
        for shard in &self.shards {
            shard.lock().commands.values().for_each(|(_, usage)| total.merge(usage));
        }
        total
    }

    /// The number of read keys that existed, and of those that did not.
    pub fn lookups(&self) -> (u64, u64) {
        let shards = self.shards.iter().map(|shard| shard.lock());
        shards.fold((0, 0), |(hits, misses), shard| (hits + shard.hits, misses + shard.misses))
    }

    /// The usage of each command, by name.
    pub fn commands(&self) -> BTreeMap<&'static str, CommandUsage> {
        let mut all = BTreeMap::<&'static str, CommandUsage>::new();
        for shard in &self.shards {
            for (name, usage) in shard.lock().commands.values() {
                all.entry(name).or_default().merge(usage);
            }
        }
        all
    }

    /// The number of replies by the first word of their error.
    pub fn errors(&self) -> BTreeMap<String, u64> {
        self.errors.lock().by_code().clone()
    }

    /// The seconds since the latest reply with the code `OOM`.
    pub fn seconds_since_oom(&self) -> Option<u64> {
        self.last_oom.lock().map(|time| time.elapsed().as_secs())
    }

    /// LATENCY HISTOGRAM: for each command its calls, and how many took up to 1, 2, 4 … µs.
    pub fn histograms(&self, names: &[String]) -> Reply {
        let is_wanted = |name: &str| {
            // A command's name also selects its subcommands.
            let family = name.split('|').next();
            names.is_empty() || names.iter().any(|own| own == name || Some(&**own) == family)
        };
        let commands = self.commands().into_iter();
        let used = commands.filter(|(name, usage)| is_wanted(name) && usage.latencies.len() > 0);
        let entry = |(name, usage): (&'static str, CommandUsage)| {
            let counts = usage.latencies.by_powers_of_two().into_iter();
            let counts =
                counts.map(|(up_to, count)| (Reply::Integer(up_to), Reply::Integer(count)));
            let calls = ("calls", Reply::Integer(usage.latencies.len() as i64));
            (name, Reply::fields([calls, ("histogram_usec", Reply::Map(counts.collect()))]))
        };
        Reply::fields(used.map(entry))
    }

    /// LATENCY LATEST: event, time, latest and longest latency.
    pub fn latest(&self) -> Reply {
        let samples = self.samples.lock();
        let event = samples.latest.back().map(|&(at, ms)| {
            let numbers = [at, ms, samples.max_ms].map(Reply::Integer);
            Reply::Array([Reply::text(COMMAND_EVENT)].into_iter().chain(numbers).collect())
        });
        Reply::Array(event.into_iter().collect())
    }

    /// LATENCY HISTORY: time and latency of each sample.
    pub fn history(&self, event: &str) -> Reply {
        let samples = self.samples.lock();
        let known = samples.latest.iter().filter(|_| event == COMMAND_EVENT);
        let pair = |&(at, ms): &(i64, i64)| Reply::Array([at, ms].map(Reply::Integer).into());
        Reply::Array(known.map(pair).collect())
    }

    /// LATENCY RESET: the number of events that had samples.
    pub fn reset_events(&self, events: &[String]) -> Reply {
        if !events.is_empty() && !events.iter().any(|event| event == COMMAND_EVENT) {
            return Reply::Integer(0);
        }
        let samples = std::mem::take(&mut *self.samples.lock());
        Reply::Integer(i64::from(!samples.latest.is_empty()))
    }

    /// LATENCY DOCTOR
    pub fn doctor(&self) -> Reply {
        let threshold = self.threshold_ms.load(Ordering::Relaxed);
        let samples = self.samples.lock();
        Reply::Verbatim(match samples.latest.back() {
            None if threshold == 0 => "Latency monitoring is off. CONFIG SET \
                 latency-monitor-threshold <milliseconds> turns it on.\n"
                .into(),
            None => format!("No command has taken {threshold} ms.\n"),
            Some((_, latest)) => format!(
                "{} times commands have taken {threshold} ms or more, the latest {latest} ms, the \
                 longest {} ms. SLOWLOG GET names them.\n",
                samples.latest.len(),
                samples.max_ms
            ),
        })
    }
}

impl CommandUsage {
    fn add(&mut self, count: &CallCount, is_tracked: bool) {
        let micros = u64::try_from(count.took.as_micros()).unwrap_or(u64::MAX);
        self.calls += count.calls;
        self.failed += count.failed;
        self.rejected += count.rejected;
        self.micros = self.micros.saturating_add(micros.saturating_mul(count.calls));
        if is_tracked && count.calls > 0 {
            self.latencies.add(micros, count.calls);
        }
    }

    fn merge(&mut self, other: &CommandUsage) {
        self.calls += other.calls;
        self.failed += other.failed;
        self.rejected += other.rejected;
        self.micros = self.micros.saturating_add(other.micros);
        self.latencies.merge(&other.latencies);
    }

    /// A copy of the latencies.
    pub fn distribution(&self) -> Distribution {
        let used = self.latencies.0.iter().enumerate().filter(|(_, count)| **count > 0);
        let buckets =
            used.map(|(bucket, count)| (LatencyBuckets::highest(bucket), *count)).collect();
        Distribution { count: self.calls, micros: self.micros, buckets }
    }

    /// The number of calls in the histogram.
    pub fn tracked(&self) -> u64 {
        self.latencies.len()
    }

    /// The number of calls that took less than `micros`, which must be a power of two.
    pub fn below(&self, micros: u64) -> u64 {
        let buckets = self.latencies.0.iter().enumerate();
        buckets
            .filter(|(at, _)| LatencyBuckets::highest(*at) < micros)
            .map(|(_, count)| count)
            .sum()
    }

    /// The latency in microseconds that `percent` of the calls did not exceed. `None` without
    /// calls.
    pub fn percentile(&self, percent: f64) -> Option<u64> {
        let len = self.latencies.len();
        let wanted = ((percent / 100.0 * len as f64).ceil() as u64).max(1);
        let mut below = 0;
        let reached = self.latencies.0.iter().position(|count| {
            below += count;
            below >= wanted
        });
        reached.map(LatencyBuckets::highest)
    }
}

impl LatencyBuckets {
    fn add(&mut self, micros: u64, calls: u64) {
        // Up to 7 µs, each value has a bucket. From there on, each power of two has eight.
        let micros = micros.min(u32::MAX.into());
        let shift = 60u32.saturating_sub(micros.leading_zeros());
        let bucket = 8 * shift as usize + (micros >> shift) as usize;
        if self.0.len() <= bucket {
            self.0.resize(bucket + 1, 0);
        }
        self.0[bucket] += calls;
    }

    fn merge(&mut self, other: &LatencyBuckets) {
        // Requests wait for the shard's lock meanwhile, so grow once and then only add.
        self.0.resize(self.0.len().max(other.0.len()), 0);
        self.0.iter_mut().zip(&other.0).for_each(|(sum, count)| *sum += count);
    }

    fn len(&self) -> u64 {
        self.0.iter().sum()
    }

    /// The highest latency in a bucket.
    fn highest(bucket: usize) -> u64 {
        let shift = (bucket / 8).saturating_sub(1);
        let top = (bucket - 8 * shift) as u64;
        ((top + 1) << shift) - 1
    }

    /// For each power of two, the number of calls up to it. Leaves out powers that add no call.
    fn by_powers_of_two(&self) -> Vec<(i64, i64)> {
        let mut counts: Vec<(i64, i64)> = Vec::new();
        let mut sum = 0;
        for (bucket, count) in self.0.iter().enumerate().filter(|(_, count)| **count > 0) {
            sum += *count as i64;
            let up_to = LatencyBuckets::highest(bucket).max(1).next_power_of_two() as i64;
            match counts.last_mut() {
                Some(last) if last.0 == up_to => last.1 = sum,
                _ => counts.push((up_to, sum)),
            }
        }
        counts
    }
}

impl LatencySamples {
    /// Adds a sample. As in Redis, only the longest latency of each second is kept.
    fn add(&mut self, took: Duration) {
        let at = (wall_micros() / 1_000_000) as i64;
        let ms = took.as_millis() as i64;
        self.max_ms = self.max_ms.max(ms);
        match self.latest.back_mut() {
            Some(last) if last.0 == at => last.1 = last.1.max(ms),
            _ => self.latest.push_back((at, ms)),
        }
        if self.latest.len() > SAMPLES_MAX {
            self.latest.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_at_most_an_eighth_above_its_latency() {
        for micros in (0..100).chain((7..32).map(|power| (1 << power) + 3)) {
            let mut usage = CommandUsage::default();
            usage.latencies.add(micros, 5);
            for percent in [0.0, 50.0, 100.0] {
                let found = usage.percentile(percent).expect("there are calls");
                assert!(found >= micros && found <= micros + micros / 8, "{micros}: {found}");
            }
        }
        assert_eq!(CommandUsage::default().percentile(50.0), None);
        let mut usage = CommandUsage::default();
        [3, 4, 7, 8, 1 << 20].into_iter().for_each(|micros| usage.latencies.add(micros, 1));
        assert_eq!([1, 4, 8, 16, 1 << 20, 1 << 21].map(|end| usage.below(end)), [0, 1, 3, 4, 4, 5]);
    }

    #[test]
    fn percentiles_and_powers_of_two_follow_the_calls() {
        let mut usage = CommandUsage::default();
        for (micros, calls) in [(1, 50), (3, 40), (100, 9), (5_000, 1)] {
            usage.latencies.add(micros, calls);
        }
        let percentiles = [50.0, 90.0, 99.0, 99.9].map(|percent| usage.percentile(percent));
        assert_eq!(percentiles, [Some(1), Some(3), Some(103), Some(5_119)]);
        let counts = usage.latencies.by_powers_of_two();
        assert_eq!(counts, [(1, 50), (4, 90), (128, 99), (8192, 100)]);
        assert_eq!(*usage.distribution().buckets, [(1, 50), (3, 40), (103, 9), (5_119, 1)]);
    }
}
