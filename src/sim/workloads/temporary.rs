//! A client creates a temporary index, uses it at all nodes, and leaves it alone. The index must
//! outlast each use by its idle time, and then go with its documents, except for a rewritten one.

use std::time::Duration;

use nodesync_base::clock::Now;

use super::cluster::Cluster;
use crate::features::Feature;
use crate::journal::Checked;
use crate::linearizability::Seen;
use crate::resp::{encoded, take_all};
use crate::state::{SimEvent, TAGS};

const IDLE_TIME: Duration = Duration::from_secs(1);

/// The longest pause between two turns, and the longest use of an index, in microseconds.
const PAUSE_MICROS: u64 = 40_000;
const USE_MICROS: u64 = 2_000_000;

/// The client hangs up after this time without all replies.
const REPLY_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The next request of that client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum TemporaryStep {
    #[default]
    Create,
    /// It queries the index until this time.
    Use(Now),
    /// It waits until the index is gone.
    Idle,
    /// It writes one document again.
    Rewrite,
    /// It waits until the other documents are gone.
    AwaitDeletion,
}

/// The client that uses one temporary index after the other.
///
/// Invariant: `used_at` is never later than the use that the cluster has seen, so an index that
/// ends within its idle time after it has ended too early.
#[derive(Debug, Default)]
pub struct TemporaryUser {
    client: usize,
    /// The name of the index, and the beginning of its keys.
    name: String,
    step: TemporaryStep,
    /// The number of replies that it waits for.
    awaited: usize,
    sent_at: Now,
    /// The time at which it has sent the latest command that has found the index.
    used_at: Now,
    /// True from the beginning of the run until an index has gone in calm.
    is_busy: bool,
}

impl TemporaryUser {
    /// Forgets its index, which a restored group may lack.
    pub fn start_over(&mut self) {
        self.step = TemporaryStep::Create;
        self.awaited = 0;
    }

    /// True until its last index has gone in calm.
    pub fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// Adds the client, and schedules its first turn.
    pub fn begin(&mut self, cluster: &mut impl Cluster) {
        self.client = cluster.new_client(0);
        self.is_busy = true;
        cluster.wake_after(Duration::ZERO, SimEvent::TemporaryTurn);
    }

    /// The client looks for its replies, or sends its next pipeline.
    pub fn turn(&mut self, cluster: &mut impl Cluster) -> Checked {
        if !self.is_busy {
            return Ok(());
        }
        let pause = Duration::from_micros(1 + cluster.rng().below(PAUSE_MICROS));
        cluster.wake_after(pause, SimEvent::TemporaryTurn);
        let client = self.client;
        let awaited = self.awaited;
        let may_come = cluster.is_connected(client) && cluster.now() < self.sent_at + REPLY_TIMEOUT;
        if awaited > 0 {
            match take_all(cluster.received(client), awaited) {
                Some(replies) => self.judge(cluster, &replies)?,
                None if may_come => {
                    return Ok(());
                }
                None => {}
            }
        }
        // Each pipeline goes to any node: a use at one must count at all.
        cluster.hang_up(client);
        self.awaited = 0;
        // A full memory may refuse each new index.
        if cluster.is_calm() && self.step == TemporaryStep::Create {
            self.is_busy = false;
            return Ok(());
        }
        cluster.move_to_any_node(client);
        if !cluster.dial(client) {
            return Ok(());
        }
        let lines = self.lines(cluster);
        cluster.trace(client, [62, 0, 0], || format!("is asked {lines:?}"));
        let bytes: Vec<u8> = lines.iter().flat_map(|line| encoded(line)).collect();
        cluster.write(client, &bytes, false);
        self.sent_at = cluster.now();
        self.awaited = lines.len();
        Ok(())
    }

    fn lines(&mut self, cluster: &impl Cluster) -> Vec<String> {
        if self.step == TemporaryStep::Create {
            let place = cluster.group().unwrap_or(0);
            self.name = format!("tmp{place}.{}", cluster.now().0);
        }
        let name = &self.name;
        let [kept, old @ ..] = TAGS.map(|tag| format!("{name}:{tag}"));
        let mut lines = match self.step {
            TemporaryStep::Create => {
                let keys = [name, &kept].into_iter().chain(&old);
                let create = format!("FT.CREATE {name} TEMPORARY 1 PREFIX 1 {name}: SCHEMA t TAG");
                keys.map(|key| format!("HSET {key} t old")).chain([create]).collect()
            }
            TemporaryStep::Use(_) => vec![format!("FT.SEARCH {name} * LIMIT 0 0")],
            // It tells whether the index exists, and does not count as a use.
            TemporaryStep::Idle => vec![format!("FT.ALTER {name} SCHEMA ADD t TAG")],
            TemporaryStep::Rewrite => vec![format!("HSET {kept} t new")],
            TemporaryStep::AwaitDeletion => {
                vec![format!("EXISTS {}", old.join(" ")), format!("EXISTS {kept}")]
            }
        };
        // This key is no document. It tells of a flush, which drops the index too.
        lines.push(format!("EXISTS {name}"));
        lines
    }

    fn judge(&mut self, cluster: &mut impl Cluster, replies: &[Result<Seen, String>]) -> Checked {
        let replies = match replies {
            [replies @ .., Ok(Seen::Integer(1))] => replies,
            [.., Ok(_)] => {
                self.step = TemporaryStep::Create;
                return Ok(());
            }
            _ => return Ok(()),
        };
        let has_groups = cluster.group().is_some();
        let how = format!("{self:?}: {replies:?}");
        match (self.step, replies) {
            (TemporaryStep::Create, [.., Ok(Seen::Done)]) if replies.iter().all(Result::is_ok) => {
                let until = cluster.now() + Duration::from_micros(cluster.rng().below(USE_MICROS));
                self.step = TemporaryStep::Use(until);
                self.used_at = self.sent_at;
            }
            (TemporaryStep::Use(_) | TemporaryStep::Idle, [Err(error)])
                if error.ends_with("no such index") || error == "Unknown index name" =>
            {
                self.step = TemporaryStep::Rewrite;
                if cluster.now() < self.used_at + IDLE_TIME {
                    return Err(("a temporary index outlasts each use", how));
                }
            }
            (TemporaryStep::Use(until), [reply]) => {
                if reply.is_ok() {
                    self.used_at = self.sent_at;
                }
                if cluster.is_calm() || cluster.now() >= until {
                    self.step = TemporaryStep::Idle;
                }
            }
            (TemporaryStep::Rewrite, [Ok(_)]) => self.step = TemporaryStep::AwaitDeletion,
            (TemporaryStep::Idle | TemporaryStep::Rewrite, [Err(error)])
                if error.starts_with("OOM") =>
            {
                self.step = TemporaryStep::Create;
            }
            // A document that moves to another group after the drop counts as written.
            (TemporaryStep::AwaitDeletion, [Ok(Seen::Integer(1..)), _])
                if has_groups && cluster.now() > self.used_at + 4 * IDLE_TIME =>
            {
                self.step = TemporaryStep::Create;
            }
            (TemporaryStep::AwaitDeletion, [_, Ok(Seen::Integer(0))]) => {
                return Err(("a document that is newer than the drop stays", how));
            }
            (TemporaryStep::AwaitDeletion, [Ok(Seen::Integer(0)), _]) => {
                self.step = TemporaryStep::Create;
                cluster.coverage().exercise(Feature::TemporaryIndexes);
            }
            _ => {}
        }
        Ok(())
    }
}
