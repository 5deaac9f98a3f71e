//! HOTKEYS: the keys on which this node's clients spend the most time and bytes.
//!
//! Counting every key would take unbounded memory. So a ranking keeps a bounded number of keys, by
//! the weighted algorithm of Misra and Gries: when the ranking is full, every key loses the median
//! weight, and keys with nothing left are dropped. The ranking keeps each key that has more than
//! 1/512 of the total, and never reports more than a key's true weight.
//!
//! [`HotKeys::is_on`] also serves COMMANDLOG, which needs the same measurements from connections.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use nodesync_base::clock::wall_micros;
use nodesync_base::rng::Rng;
use nodesync_protocol::{HotKeysOptions, HotKeysRequest, KeyUse, Reply};
use parking_lot::Mutex;

/// The most keys in a ranking.
const KEYS_MAX: usize = 1024;

/// Reads the processor time of the process in user and in system mode, in seconds.
type ProcessorClock = fn() -> (f64, f64);

/// The current or latest tracking session of HOTKEYS on a node.
#[derive(Default)]
pub struct HotKeys {
    /// A bit for each feature that needs connections to measure their commands. While no bit is
    /// set, connections read nothing else here.
    reasons: AtomicU8,
    count: Mutex<Option<HotKeysSession>>,
}

struct HotKeysSession {
    options: HotKeysOptions,
    processor: ProcessorClock,
    begun_ms: u64,
    begun: ClockReading,
    ended: Option<ClockReading>,
    rng: Rng,
    /// The time and the bytes of all commands, also of those that were not sampled.
    micros: u64,
    bytes: u64,
    by_time: Ranking,
    by_bytes: Ranking,
}

#[derive(Clone, Copy)]
struct ClockReading {
    at: Instant,
    processor: (f64, f64),
}

#[derive(Default)]
struct Ranking {
    keys: HashMap<Box<[u8]>, Weights>,
    total: u64,
}

#[derive(Clone, Copy)]
struct Weights {
    /// The weight since the key has entered the ranking.
    counted: u64,
    /// `counted`, less the medians that were subtracted when the ranking was full.
    left: u64,
}

impl HotKeys {
    const COUNT: u8 = 1;
    const COMMANDLOG: u8 = 2;

    /// True while connections must report the keys and the lengths of their commands.
    pub fn is_on(&self) -> bool {
        self.reasons.load(Ordering::Relaxed) != 0
    }

    /// Sets whether COMMANDLOG needs the lengths of commands.
    pub fn set_logs_large(&self, is_on: bool) {
        self.set_reason(Self::COMMANDLOG, is_on);
    }

    fn set_reason(&self, reason: u8, is_on: bool) {
        if is_on {
            self.reasons.fetch_or(reason, Ordering::Relaxed);
        } else {
            self.reasons.fetch_and(!reason, Ordering::Relaxed);
        }
    }

    /// Counts answered requests.
    pub fn record(&self, uses: &[KeyUse]) {
        if let Some(count) = self.count.lock().as_mut().filter(|count| count.ended.is_none()) {
            uses.iter().for_each(|used| count.add(used));
        }
    }

    /// Ends the tracking session if its DURATION is over.
    pub fn end_if_due(&self) {
        let is_due = |count: &&mut HotKeysSession| {
            count.options.duration.is_some_and(|duration| count.begun.at.elapsed() >= duration)
        };
        if self.is_on()
            && let Some(count) = self.count.lock().as_mut().filter(is_due)
        {
            self.end(count);
        }
    }

    fn end(&self, count: &mut HotKeysSession) {
        count.ended.get_or_insert(ClockReading::now(count.processor));
        self.set_reason(Self::COUNT, false);
    }

    /// Answers a subcommand of HOTKEYS.
    pub fn answer(&self, request: HotKeysRequest, processor: ProcessorClock) -> Reply {
        self.end_if_due();
        let mut count = self.count.lock();
        match (request, count.as_mut().filter(|count| count.ended.is_none())) {
            (HotKeysRequest::Start(_), Some(_)) => {
                return Reply::error("ERR hotkey tracking session already in progress");
            }
            (HotKeysRequest::Reset, Some(_)) => {
                return Reply::error(
                    "ERR hotkey tracking session in progress, stop tracking first",
                );
            }
            (HotKeysRequest::Get, _) => {
                return count.as_ref().map_or(Reply::Null, HotKeysSession::report);
            }
            (HotKeysRequest::Stop, None) => return Reply::Null,
            (HotKeysRequest::Stop, Some(count)) => self.end(count),
            (HotKeysRequest::Reset, None) => *count = None,
            (HotKeysRequest::Start(options), None) => {
                *count = Some(HotKeysSession::new(options, processor));
                self.set_reason(Self::COUNT, true);
            }
        }
        Reply::OK
    }
}

impl ClockReading {
    fn now(processor: ProcessorClock) -> ClockReading {
        ClockReading { at: Instant::now(), processor: processor() }
    }
}

impl HotKeysSession {
    fn new(options: HotKeysOptions, processor: ProcessorClock) -> HotKeysSession {
        let (ended, micros, bytes, by_time, by_bytes) = Default::default();
        let (begun_ms, begun) = (wall_micros() / 1000, ClockReading::now(processor));
        let rng = Rng::new(begun_ms);
        HotKeysSession {
            options,
            processor,
            begun_ms,
            begun,
            ended,
            rng,
            micros,
            bytes,
            by_time,
            by_bytes,
        }
    }

    fn add(&mut self, KeyUse { keys, micros, bytes }: &KeyUse) {
        self.micros += micros;
        self.bytes += bytes;
        if self.rng.below(self.options.ratio.into()) > 0 {
            return;
        }
        // As in Redis, the keys of a command share its cost.
        let shares = keys.len() as u64;
        for key in keys {
            if self.options.by_time {
                self.by_time.add(key, micros.div_ceil(shares));
            }
            if self.options.by_bytes {
                self.by_bytes.add(key, bytes / shares);
            }
        }
    }

    /// The reply to HOTKEYS GET.
    fn report(&self) -> Reply {
        let HotKeysOptions { by_time, by_bytes, count, ratio, .. } = self.options;
        let (begun, end) = (self.begun, self.ended.unwrap_or(ClockReading::now(self.processor)));
        let number = |number: u64| Reply::Integer(number.cast_signed());
        let millis = |time: Duration| number(time.as_millis() as u64);
        let since = |begun: f64, end: f64| number(((end - begun) * 1000.0) as u64);
        let all_slots = Reply::Array(vec![Reply::Array(vec![number(0), number(16_383)])]);
        let fields = [
            (true, "tracking-active", number(self.ended.is_none().into())),
            (true, "sample-ratio", number(ratio.into())),
            (true, "selected-slots", all_slots),
            (true, "all-commands-all-slots-us", number(self.micros)),
            (true, "net-bytes-all-commands-all-slots", number(self.bytes)),
            (true, "collection-start-time-unix-ms", number(self.begun_ms)),
            (true, "collection-duration-ms", millis(end.at - begun.at)),
            (by_time, "total-cpu-time-user-ms", since(begun.processor.0, end.processor.0)),
            (by_time, "total-cpu-time-sys-ms", since(begun.processor.1, end.processor.1)),
            (by_bytes, "total-net-bytes", number(self.by_bytes.total)),
            (by_time, "by-cpu-time-us", self.by_time.top(count)),
            (by_bytes, "by-net-bytes", self.by_bytes.top(count)),
        ];
        let shown = fields.into_iter().filter(|(is_shown, ..)| *is_shown);
        Reply::Array(vec![Reply::fields(shown.map(|(_, name, value)| (name, value)))])
    }
}

impl Ranking {
    fn add(&mut self, key: &[u8], weight: u64) {
        self.total += weight;
        if let Some(Weights { counted, left }) = self.keys.get_mut(key) {
            (*counted, *left) = (*counted + weight, *left + weight);
            return;
        }
        if self.keys.len() >= KEYS_MAX {
            let mut weights: Vec<u64> = self.keys.values().map(|weights| weights.left).collect();
            let median = *weights.select_nth_unstable(KEYS_MAX / 2).1;
            self.keys.retain(|_, weights| {
                weights.left = weights.left.saturating_sub(median);
                weights.left > 0
            });
        }
        self.keys.insert(key.into(), Weights { counted: weight, left: weight });
    }

    /// The `count` heaviest keys, each followed by its weight.
    fn top(&self, count: usize) -> Reply {
        let mut keys: Vec<_> =
            self.keys.iter().map(|(key, weights)| (Reverse(weights.counted), key)).collect();
        keys.sort_unstable();
        let pairs = keys
            .into_iter()
            .take(count)
            .map(|(Reverse(weight), key)| [Reply::bulk(key), Reply::Integer(weight.cast_signed())]);
        Reply::Array(pairs.flatten().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_gets_hot_late_is_found_among_many_others() {
        let mut ranking = Ranking::default();
        for number in 0..100_000_u32 {
            ranking.add(&number.to_le_bytes(), 10);
            if number >= 50_000 && number % 100 == 0 {
                ranking.add(b"hot", 10);
            }
            assert!(ranking.keys.len() <= KEYS_MAX);
        }
        let Reply::Array(top) = ranking.top(1) else { panic!("it is a list") };
        assert_eq!(top[0], Reply::bulk(b"hot"));
        assert!(matches!(top[1], Reply::Integer(4_500..=5_000)), "{top:?}");
    }

    #[test]
    fn a_count_ends_with_its_duration_and_keeps_its_results() {
        let (hot_keys, duration) = (HotKeys::default(), Some(Duration::ZERO));
        let options =
            HotKeysOptions { by_time: true, by_bytes: true, count: 1, duration, ratio: 1 };
        let answer = |request| hot_keys.answer(request, || (0.0, 0.0));
        let uses = [KeyUse { keys: vec![b"a"[..].into(), b"b"[..].into()], micros: 4, bytes: 20 }];
        assert_eq!(answer(HotKeysRequest::Start(options)), Reply::OK);
        hot_keys.record(&uses);
        assert_eq!(answer(HotKeysRequest::Stop), Reply::Null, "it has ended by itself");
        assert!(!hot_keys.is_on());
        hot_keys.record(&uses);
        let top = hot_keys.count.lock().as_ref().map(|count| count.by_bytes.top(1));
        assert_eq!(top, Some(Reply::Array(vec![Reply::bulk(b"a"), Reply::Integer(10)])));
        assert_eq!(answer(HotKeysRequest::Reset), Reply::OK);
        assert_eq!(answer(HotKeysRequest::Get), Reply::Null);
    }
}
