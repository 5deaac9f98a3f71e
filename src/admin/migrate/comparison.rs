//! The comparison before a switch. Writers must not wait while all keys are read, so it works as
//! the pre-copy of a live migration does: one pass reads all keys while writers go on, and each
//! further pass only those that have changed or differed since. The last pass is behind the fence.

use std::time::{Duration, Instant};

use nodesync_commands::rdb::{Format, Reason};
use nodesync_node::config::ConnectionInfo;

use super::source::Server;
use super::wait::{self, PROGRESS_INTERVAL, Pause, Replication};
use crate::admin::compare::{Comparison, Scope, TTL_TOLERANCE_MS};
use crate::admin::failure::Failure;

/// After a pass of at most this length, writers can wait for the next one.
const SHORT_PASS: Duration = Duration::from_millis(200);

/// A comparison of the cluster with a Redis, of which one follows the other.
pub struct LiveComparison {
    comparison: Comparison,
    redis: Server,
    /// The replication id of the Redis at the beginning.
    history: Option<String>,
}

impl LiveComparison {
    /// Connects to both. The node must have a feed.
    pub fn connect(nodes: &ConnectionInfo, redis: &Server) -> Result<LiveComparison, Failure> {
        let comparison = Comparison::connect(nodes, &redis.named(), TTL_TOLERANCE_MS)?.of_replica();
        let mut redis = Server::connect(&redis.address, &redis.login)?;
        Ok(LiveComparison { history: history_of(&mut redis)?, comparison, redis })
    }

    /// Makes passes while writers go on, until a further one would shorten their pause by little.
    /// Fails if they would then have to wait for longer than `timeout`.
    pub fn prepare(
        &mut self,
        link: &mut impl Replication,
        timeout: Duration,
    ) -> Result<(), Failure> {
        eprintln!("comparing all keys while writers go on");
        let mut previous = Duration::MAX;
        let length = loop {
            let length = self.pass(link, timeout)?;
            self.check_types()?;
            if length <= SHORT_PASS || length > previous - previous / 4 {
                break length;
            }
            previous = length;
        };
        if length > timeout {
            return Err(Failure::refused(format!(
                "writers would wait for about {length:.0?}, because each pass takes that long: \
                 write less, or raise --feed-memory or --timeout"
            )));
        }
        Ok(())
    }

    /// Makes one of those passes, and returns its length.
    fn pass(
        &mut self,
        link: &mut impl Replication,
        timeout: Duration,
    ) -> Result<Duration, Failure> {
        // A write up to this index that reached the replica after the pass would go unchecked.
        let index = self.comparison.feed_index()?;
        wait::catch_up(link, timeout)?;
        let (begun, mut shown_at) = (Instant::now(), Instant::now());
        self.comparison.take_baseline(index, &mut |count| {
            if shown_at.elapsed() > PROGRESS_INTERVAL {
                eprintln!("compared {count} keys in this pass");
                shown_at = Instant::now();
            }
            wait::check_interrupt()
        })?;
        Ok(begun.elapsed())
    }

    /// Makes the last pass while writers wait. Fails unless the servers are equal. `replica` names
    /// the one that follows.
    pub fn finish(mut self, pause: Pause, scope: Scope, replica: &str) -> Result<(), Failure> {
        self.comparison.set_timeout(pause.timeout);
        // A full copy replaces keys of the Redis that the feed does not name.
        if history_of(&mut self.redis)? != self.history {
            self.comparison.forget_baseline();
        }
        self.comparison.compare_all(scope, &|| pause.check("the comparison needs more time"))?;
        self.check_types()?;
        self.comparison.verdict().map_err(|mut failure| {
            if self.comparison.has_differences() {
                failure.text +=
                    &format!(". To replace {replica}'s data by a new copy, add --new-copy");
            }
            failure
        })?;
        // Redis does not replicate all of them, so only `nodesync compare` looks at them.
        eprintln!("not compared: the idle consumers and the delivery counts of streams");
        Ok(())
    }

    /// Fails if a key that was compared would stop the link of a replica.
    fn check_types(&mut self) -> Result<(), Failure> {
        if let Some(left_out) = self.comparison.outside_core() {
            return Err(Failure::refused(format!("no way back: {left_out}")));
        }
        if let Some(key) = self.comparison.expiring_fields()
            && self.redis.format_as_replica() == Format::Redis70
        {
            let (key, reason) = (key.escape_ascii(), Reason::ReplicaFieldExpiries);
            return Err(Failure::refused(format!("no way back: {key}: {reason}")));
        }
        Ok(())
    }
}

fn history_of(redis: &mut Server) -> Result<Option<String>, Failure> {
    Ok(redis.info()?.field("master_replid").map(str::to_owned))
}
