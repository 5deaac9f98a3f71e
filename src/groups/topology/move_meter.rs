//! Operators want to know how fast hash slots move to another Raft group, and when the move ends.
//! The source's leader counts the bytes that it sends, and estimates the rest from the memory of
//! the remaining slots. A move proceeds in batches of slots (*portions*). The figures decide
//! nothing.

use std::time::Duration;

use nodesync_base::clock::Now;

use crate::wire::message::MoveProgress;

/// The shortest time over which the rate is averaged. A single chunk leaves in no time.
const SPAN_MIN: Duration = Duration::from_millis(100);

/// The bytes that a leader has copied since its latest failed attempt.
#[derive(Debug, Default)]
pub(crate) struct MoveMeter {
    /// The move's rate limit in bytes per second; 0 for none.
    limit: u64,
    /// The time of the first chunk under this limit, and the bytes sent since then.
    span: Option<(Now, u64)>,
    portion: CopiedBytes,
    /// The sum of the earlier batches. It gives the ratio of bytes on the wire to bytes in memory.
    earlier: CopiedBytes,
    /// The memory of the batches after the current one.
    later_memory: u64,
}

#[derive(Debug, Default)]
struct CopiedBytes {
    memory: u64,
    sent_bytes: u64,
}

impl MoveMeter {
    /// Begins a batch whose records take `memory` bytes. `later_memory` bytes remain after it.
    pub fn begin_portion(&mut self, memory: u64, later_memory: u64) {
        let done = std::mem::replace(&mut self.portion, CopiedBytes { memory, sent_bytes: 0 });
        self.earlier.memory += done.memory;
        self.earlier.sent_bytes += done.sent_bytes;
        self.later_memory = later_memory;
    }

    /// Counts a chunk that is sent under this rate limit.
    pub fn add_chunk(&mut self, now: Now, bytes: usize, limit: u64) {
        // The mean under an earlier limit says nothing about the rest of the move.
        if std::mem::replace(&mut self.limit, limit) != limit {
            self.span = None;
        }
        self.span.get_or_insert((now, 0)).1 += bytes as u64;
        self.portion.sent_bytes += bytes as u64;
    }

    /// The rate and the remaining time. `None` before the first byte.
    pub fn progress(&self, now: Now) -> Option<MoveProgress> {
        let (since, sent) = self.span.filter(|(_, sent)| *sent > 0)?;
        let (sent, elapsed) = (sent as f64, now.since(since).max(SPAN_MIN).as_secs_f64());
        let limit = if self.limit > 0 { self.limit as f64 } else { f64::INFINITY };
        let rate = (sent / elapsed).min(limit);
        let wire = |memory: u64| match self.earlier {
            CopiedBytes { memory: 0, .. } | CopiedBytes { sent_bytes: 0, .. } => memory as f64,
            CopiedBytes { memory: all, sent_bytes } => {
                memory as f64 * sent_bytes as f64 / all as f64
            }
        };
        let of_portion = (wire(self.portion.memory) - self.portion.sent_bytes as f64).max(0.0);
        // The rate limit pauses after each chunk, so the latest chunk's pause may still be ahead.
        let seconds = (sent + of_portion + wire(self.later_memory)) / rate - elapsed;
        let (bytes_per_second, seconds_left) = (rate.round() as u64, seconds.ceil() as u64);
        Some(MoveProgress { bytes_per_second, seconds_left })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Now {
        Now::default() + Duration::from_secs(seconds)
    }

    fn figures(meter: &MoveMeter, seconds: u64) -> Option<(u64, u64)> {
        meter
            .progress(at(seconds))
            .map(|progress| (progress.bytes_per_second, progress.seconds_left))
    }

    #[test]
    fn the_time_left_follows_the_limit_and_the_size_on_the_wire() {
        let mut meter = MoveMeter::default();
        meter.begin_portion(2_000, 8_000);
        assert_eq!(figures(&meter, 0), None);
        meter.add_chunk(at(0), 1_000, 100);
        assert_eq!(figures(&meter, 4), Some((100, 96)), "the pause after the chunk counts");
        meter.begin_portion(2_000, 6_000);
        assert_eq!(figures(&meter, 10), Some((100, 40)), "records take half of their memory");
        assert_eq!(figures(&meter, 20), Some((50, 80)), "the copy is slower than its limit");
        meter.add_chunk(at(20), 1_000, 0);
        assert_eq!(figures(&meter, 21), Some((1_000, 3)), "the limit is lifted");
    }
}
