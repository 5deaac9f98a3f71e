//! Tracks the Redis replicas that a node serves, so that a replica can resume its stream with PSYNC
//! after a lost connection. The node keeps no sent bytes: it regenerates them from its latest
//! changes, starting at a *checkpoint*. This file also measures each replica's lag, and delays full
//! copies that keep failing.
//!
//! Each connection has a *history* with a replication id of its own, even a connection that
//! resumes. Two connections place their PINGs differently, so their offsets agree only up to the
//! point where one has continued the other. Redis handles the new id as it does after the promotion
//! of a replica.
//!
//! A *kept* replica is a Redis that `nodesync migrate` keeps for switching back. Its replication id
//! also names its cluster. If that cluster is lost, the replica has the only copy of the data, and
//! a new cluster at the same address must not overwrite it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::Index;
use nodesync_commands::rdb::Format;
use nodesync_protocol::psync::Psync;

/// The distance between checkpoints. A resumption regenerates about this many bytes of the stream,
/// plus one page.
const CHECKPOINT_BYTES: u64 = 64 << 10;

/// The most checkpoints of a history. They cover at least 64 MB or a quarter of an hour. A replica
/// can lack only the bytes that were on their way when its connection broke.
const CHECKPOINTS_MAX: usize = 1024;

/// The most histories without a connection.
const ENDED_MAX: usize = 16;

/// A replica asks again every second. After a failed copy, the node waits this many times as long
/// as the attempt took, so that failing attempts use a twentieth of one thread.
const BACK_OFF_FACTOR: u32 = 20;

/// The longest back-off, so that the node notices when the cause of a failure is gone.
const BACK_OFF_MAX: Duration = Duration::from_secs(60);

/// A failure that is not repeated within this time is forgotten: its replica has given up.
const ERROR_KEPT: Duration = Duration::from_secs(60);

/// The pause after the second copy in a row that a replica has not loaded. Each further copy
/// doubles the pause.
const UNLOADED_PAUSE: Duration = Duration::from_secs(2);

/// The position and the hexadecimal digits of the mark in the replication id of a kept replica. The
/// cluster's id follows the mark. One in four billion random ids of Redis has the mark by chance.
const KEPT_MARK: (usize, &str) = (16, "6b657074");

/// A replication offset at which the stream holds exactly the entries up to a log index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    pub index: Index,
    pub offset: u64,
}

/// Identifies a history within this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HistoryId(u64);

/// A connected replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaLink {
    /// The client id of the replica's connection.
    pub client: u64,
    /// The port on which the replica listens.
    pub port: u16,
    /// The stream has all entries up to this log index.
    pub index: Index,
    /// The length of the stream so far.
    pub offset: u64,
    /// The offset that the replica has applied. `None` until it has loaded its full copy.
    pub acknowledged: Option<u64>,
    /// The time since which the node has had writes that the replica has not acknowledged.
    pub behind_since: Option<Now>,
    /// The time at which the replica last acknowledged, or took a part of its full copy.
    pub heard_at: Now,
}

/// An event to write to the node's log file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaEvent {
    /// A full copy begins.
    Copied,
    /// A stream continues.
    Resumed,
    /// A replica is refused or dropped, for this reason.
    Failed(String),
}

/// The Redis replicas of a node: connected ones, and recent ones that may resume.
#[derive(Debug, Default)]
pub struct RedisReplicas {
    /// The number of full copies that have begun.
    pub full_copies: u64,
    /// The number of streams that have continued.
    pub resumptions: u64,
    /// A part of each replication id, which distinguishes this process from all others.
    seed: u64,
    latest_id: u64,
    histories: BTreeMap<HistoryId, History>,
    /// The histories without a connection, the oldest first.
    ended: VecDeque<HistoryId>,
    /// The time and the reason of the latest failure, unless a link has begun since then.
    error: Option<(Now, String)>,
    /// The pause after a full copy that the node has failed to write.
    back_off: Option<BackOff>,
    unloaded: Option<UnloadedCopies>,
    news: Option<ReplicaEvent>,
}

/// No full copy in this RDB format is tried before a time, because the latest one has failed.
#[derive(Debug)]
struct BackOff {
    format: Format,
    until: Now,
    reason: String,
}

/// Consecutive full copies after which a replica has left without an acknowledgement. Redis 6.2
/// does so because it cannot read the file, and a node cannot distinguish it from 7.0.
#[derive(Debug)]
struct UnloadedCopies {
    /// The port on which the replica listens.
    port: u16,
    count: u32,
    /// The replica gets no further copy before this time.
    retry_at: Now,
}

impl UnloadedCopies {
    /// The reason to report, from the second copy on. A single failure may be due to the network.
    fn reason(&self) -> Option<String> {
        let UnloadedCopies { port, count, .. } = *self;
        (count > 1).then(|| {
            format!(
                "the replica with the port {port} has loaded none of its last {count} full \
                 copies: see its log. Redis before 7.0 cannot read them"
            )
        })
    }
}

#[derive(Debug)]
struct History {
    format: Format,
    /// True for the stream of SYNC, which a tool reads. A tool is no replica, and never resumes.
    is_of_tool: bool,
    /// The id of the cluster, if the cluster keeps this replica for switching back.
    keeper: Option<u64>,
    /// The offset at the end of the latest change that was sent.
    changes_end: u64,
    /// An offset, and a time at which the stream had all of the node's writes within that offset.
    complete: Option<(u64, Now)>,
    /// Between two checkpoints the stream has only entries, and perhaps a PING at the very end.
    checkpoints: VecDeque<Checkpoint>,
    link: ReplicaLink,
}

impl RedisReplicas {
    /// A node without replicas. `seed` must be random.
    pub fn new(seed: u64) -> RedisReplicas {
        RedisReplicas { seed, ..RedisReplicas::default() }
    }

    /// The connected replicas, each with its replication id.
    pub fn links(&self) -> Vec<(String, ReplicaLink)> {
        let replicas = self.connected().filter(|(_, history)| !history.is_of_tool);
        replicas.map(|(id, history)| (self.replication_id(*id), history.link)).collect()
    }

    /// The clients that get a stream. The node wakes them each second, so that they get a PING.
    pub fn clients(&self) -> Vec<u64> {
        self.connected().map(|(_, history)| history.link.client).collect()
    }

    fn connected(&self) -> impl Iterator<Item = (&HistoryId, &History)> {
        self.histories.iter().filter(|(id, _)| !self.ended.contains(id))
    }

    /// The reason why a replica was just refused or dropped, unless a link has begun since then.
    pub fn error(&self, now: Now) -> Option<String> {
        let latest = self.error.as_ref().filter(|(at, _)| now < *at + ERROR_KEPT);
        // The beginning of yet another copy does not end this reason.
        let unloaded = self.unloaded.as_ref().filter(|copies| now < copies.retry_at + ERROR_KEPT);
        latest.map(|(_, reason)| reason.clone()).or_else(|| unloaded?.reason())
    }

    /// The event of the latest call, if it had one.
    pub fn take_news(&mut self) -> Option<ReplicaEvent> {
        self.news.take()
    }

    /// The 40 hexadecimal digits by which Redis knows a history.
    pub(crate) fn replication_id(&self, id: HistoryId) -> String {
        let keeper = self.histories.get(&id).and_then(|history| history.keeper);
        let keeper = keeper.map(digits_of_keeper).unwrap_or_default();
        format!("{:016x}{keeper:0>16}{:08x}", self.seed, id.0 as u32)
    }

    /// Notes that this cluster keeps the replica of a new history, which changes its replication
    /// id.
    pub(crate) fn keep(&mut self, id: HistoryId, cluster: Option<u64>) {
        self.histories.entry(id).and_modify(|history| history.keeper = cluster);
    }

    /// True if the replica is kept by another cluster, and has that cluster's data.
    pub(crate) fn is_kept_by_other(asked: &Psync, cluster: Option<u64>) -> bool {
        let (at, mark) = KEPT_MARK;
        let rest = asked.from.as_ref().and_then(|from| from.id.get(at..)).unwrap_or_default();
        rest.starts_with(mark) && cluster.is_none_or(|id| !rest.starts_with(&digits_of_keeper(id)))
    }

    /// The checkpoint from which to regenerate the stream that a replica asks for. `None` if the
    /// replica needs a full copy.
    pub(crate) fn checkpoint(&self, asked: &Psync) -> Option<Checkpoint> {
        let from = asked.from.as_ref()?;
        let (_, history) =
            self.histories.iter().find(|(id, _)| self.replication_id(**id) == from.id)?;
        // The replica may have been replaced by an older Redis, which reads another format.
        let is_its_own = history.format == asked.format && from.offset <= history.link.offset;
        let mut checkpoints = history.checkpoints.iter().rev().filter(|_| is_its_own);
        checkpoints.find(|checkpoint| checkpoint.offset <= from.offset).copied()
    }

    /// Begins the history of a connection: after a full copy, or at the offset where it `resumes`.
    pub(crate) fn begin(
        &mut self,
        client: u64,
        asked: &Psync,
        start: Checkpoint,
        resumes: Option<u64>,
        now: Now,
    ) -> HistoryId {
        let is_of_tool = asked.tool.is_some();
        if !is_of_tool {
            let (count, news) = match resumes {
                Some(_) => (&mut self.resumptions, ReplicaEvent::Resumed),
                None => (&mut self.full_copies, ReplicaEvent::Copied),
            };
            *count += 1;
            (self.error, self.news) = (None, Some(news));
        }
        if resumes.is_some() {
            self.unloaded.take_if(|copies| copies.port == asked.port);
        }
        self.latest_id += 1;
        let offset = resumes.unwrap_or(start.offset);
        let link = ReplicaLink {
            client,
            port: asked.port,
            index: start.index,
            offset,
            acknowledged: resumes,
            behind_since: Some(now),
            heard_at: now,
        };
        let history = History {
            format: asked.format,
            is_of_tool,
            keeper: None,
            changes_end: offset,
            complete: None,
            checkpoints: [start].into(),
            link,
        };
        self.histories.insert(HistoryId(self.latest_id), history);
        HistoryId(self.latest_id)
    }

    /// Notes that a stream has `offset` bytes, and that its latest whole page or PING ends at
    /// `end`.
    pub(crate) fn advance(&mut self, id: HistoryId, offset: u64, end: Checkpoint, is_ping: bool) {
        let Some(History { checkpoints, link, .. }) = self.histories.get_mut(&id) else { return };
        (link.index, link.offset) = (end.index, offset);
        if is_ping
            || checkpoints.back().is_none_or(|last| last.offset + CHECKPOINT_BYTES <= end.offset)
        {
            checkpoints.push_back(end);
        }
        if checkpoints.len() > CHECKPOINTS_MAX {
            checkpoints.pop_front();
        }
    }

    /// Notes whether the node has just sent changes, or has found none left to send. This measures
    /// the replica's lag.
    pub(crate) fn note_look(&mut self, id: HistoryId, has_changes: bool, now: Now) {
        let Some(history) = self.histories.get_mut(&id) else { return };
        if has_changes {
            history.changes_end = history.link.offset;
            history.link.behind_since.get_or_insert(now);
        } else if history.link.behind_since.is_some() {
            history.complete.get_or_insert((history.changes_end, now));
        }
    }

    /// Notes that a replica has taken a part of its full copy.
    pub(crate) fn note_copied(&mut self, id: HistoryId, now: Now) {
        self.histories.entry(id).and_modify(|history| history.link.heard_at = now);
    }

    /// Notes the offset that a replica has applied.
    pub(crate) fn acknowledge(&mut self, id: HistoryId, offset: u64, now: Now) {
        let Some(History { link, complete, changes_end, .. }) = self.histories.get_mut(&id) else {
            return;
        };
        if link.acknowledged.replace(offset).is_none() {
            self.unloaded.take_if(|copies| copies.port == link.port);
        }
        link.heard_at = now;
        if let Some((_, time)) = complete.take_if(|(end, _)| *end <= offset) {
            link.behind_since = (offset < *changes_end).then_some(time);
        }
    }

    /// Notes that the connection of a history has ended. The replica may resume later.
    pub(crate) fn end(&mut self, id: HistoryId, now: Now) {
        let Some(history) = self.histories.get(&id) else { return };
        if history.is_of_tool {
            self.histories.remove(&id);
            return;
        }
        // Only a server names a port. A tool may leave once it has the file.
        if history.link.acknowledged.is_none() && history.link.port != 0 {
            self.note_unloaded(history.link.port, now);
        }
        self.ended.push_back(id);
        if self.ended.len() > ENDED_MAX
            && let Some(oldest) = self.ended.pop_front()
        {
            self.histories.remove(&oldest);
        }
    }

    fn note_unloaded(&mut self, port: u16, now: Now) {
        let earlier = self
            .unloaded
            .take()
            .filter(|copies| copies.port == port)
            .map_or(0, |copies| copies.count);
        let pause = match earlier.checked_sub(1) {
            None => Duration::ZERO,
            Some(doublings) => (UNLOADED_PAUSE * (1 << doublings.min(10))).min(BACK_OFF_MAX),
        };
        let unloaded = UnloadedCopies { port, count: earlier + 1, retry_at: now + pause };
        self.news = unloaded.reason().map(ReplicaEvent::Failed);
        self.unloaded = Some(unloaded);
    }

    /// Notes that a replica is refused or dropped. Its history goes, so it needs a full copy next
    /// time.
    pub(crate) fn fail(&mut self, id: Option<HistoryId>, now: Now, reason: &str) {
        self.histories.retain(|own, _| Some(*own) != id);
        self.error = Some((now, reason.into()));
        self.news = Some(ReplicaEvent::Failed(reason.into()));
    }

    /// Notes that a full copy in this format has failed, after an attempt of this length.
    pub(crate) fn back_off(&mut self, format: Format, now: Now, took: Duration, reason: &str) {
        let pause = (took * BACK_OFF_FACTOR).min(BACK_OFF_MAX);
        self.back_off = Some(BackOff { format, until: now + pause, reason: reason.into() });
    }

    /// The reason why this replica gets no full copy yet: the node has just failed to write one, or
    /// the replica to load one.
    pub(crate) fn recent_failure(&self, asked: &Psync, now: Now) -> Option<String> {
        let failed = self
            .back_off
            .as_ref()
            .filter(|pause| pause.format == asked.format && now < pause.until);
        let unloaded = self.unloaded.as_ref().filter(|copies| copies.port == asked.port);
        failed
            .map(|pause| pause.reason.clone())
            .or_else(|| unloaded.filter(|copies| now < copies.retry_at)?.reason())
    }
}

/// The 16 digits of a replication id that name this cluster.
fn digits_of_keeper(cluster: u64) -> String {
    format!("{}{:08x}", KEPT_MARK.1, cluster as u32)
}

#[cfg(test)]
mod tests {
    use nodesync_protocol::psync::Position;

    use super::*;

    const NEW: Psync =
        Psync { from: None, port: 6379, format: Format::Redis70, is_valkey: false, tool: None };
    const START: Checkpoint = Checkpoint { index: 10, offset: 0 };

    fn resuming(replicas: &RedisReplicas, id: HistoryId, offset: u64) -> Psync {
        Psync { from: Some(Position { id: replicas.replication_id(id), offset }), ..NEW }
    }

    #[test]
    fn a_replica_resumes_at_the_latest_checkpoint_of_its_own_history() {
        let mut replicas = RedisReplicas::new(7);
        let id = replicas.begin(1, &NEW, START, None, Now(0));
        let pinged = Checkpoint { index: 11, offset: 114 };
        replicas.advance(id, 100, Checkpoint { index: 11, offset: 100 }, false);
        replicas.advance(id, 114, pinged, true);
        replicas.advance(id, 200, Checkpoint { index: 12, offset: 200 }, false);
        let found =
            [100, 114, 200, 201].map(|at| replicas.checkpoint(&resuming(&replicas, id, at)));
        assert_eq!(found, [Some(START), Some(pinged), Some(pinged), None]);

        let asked = resuming(&replicas, id, 200);
        assert_eq!(replicas.checkpoint(&Psync { format: Format::Valkey9, ..asked.clone() }), None);
        let mut restarted = RedisReplicas::new(8);
        let other = restarted.begin(1, &NEW, START, None, Now(0));
        restarted.advance(other, 200, START, false);
        assert_eq!(restarted.checkpoint(&asked), None);
        replicas.fail(Some(id), Now(0), "a reason");
        assert_eq!(
            (replicas.checkpoint(&asked), replicas.error(Now(0))),
            (None, Some("a reason".into()))
        );
        assert_eq!(replicas.error(Now(0) + ERROR_KEPT), None);
    }

    #[test]
    fn only_the_id_of_a_kept_replica_binds_it_to_its_cluster() {
        let mut replicas = RedisReplicas::new(7);
        let [plain, kept] = [1, 2].map(|client| replicas.begin(client, &NEW, START, None, Now(0)));
        replicas.keep(kept, Some(5));
        for (id, expected) in [(plain, [false; 3]), (kept, [false, true, true])] {
            let asked = resuming(&replicas, id, 0);
            let is_foreign = |cluster| RedisReplicas::is_kept_by_other(&asked, cluster);
            assert_eq!([Some(5), Some(6), None].map(is_foreign), expected);
            assert_eq!(replicas.replication_id(id).len(), 40);
            assert_eq!(replicas.checkpoint(&asked), Some(START));
        }
    }

    #[test]
    fn only_the_latest_histories_outlive_their_connections() {
        let mut replicas = RedisReplicas::new(7);
        let ids = [(); ENDED_MAX + 2].map(|()| replicas.begin(1, &NEW, START, None, Now(0)));
        ids[1..].iter().for_each(|id| replicas.end(*id, Now(0)));
        let is_kept = |at: usize| replicas.checkpoint(&resuming(&replicas, ids[at], 0)).is_some();
        assert_eq!([0, 1, 2].map(is_kept), [true, false, true]);
        assert_eq!(replicas.links().len(), 1);
    }

    #[test]
    fn a_failed_copy_is_not_tried_again_for_a_multiple_of_its_time() {
        let (mut replicas, took) = (RedisReplicas::new(7), Duration::from_secs(1));
        replicas.back_off(Format::Redis70, Now(0), took, "a reason");
        let at = |format, seconds| {
            replicas.recent_failure(&Psync { format, ..NEW }, Now(0) + took * seconds)
        };
        assert_eq!(at(Format::Redis70, 19).as_deref(), Some("a reason"));
        assert_eq!([at(Format::Redis70, 20), at(Format::Valkey9, 0)], [None, None]);
    }

    #[test]
    fn copies_that_a_replica_never_loads_back_off_until_it_acknowledges_one() {
        let (mut replicas, mut now) = (RedisReplicas::new(7), Now(0));
        let mut pauses = Vec::new();
        for _ in 0..8 {
            let id = replicas.begin(1, &NEW, START, None, now);
            assert_eq!(replicas.error(now).is_some(), pauses.len() >= 2);
            replicas.end(id, now);
            assert_eq!(replicas.recent_failure(&Psync { port: 1, ..NEW }, now), None);
            let ended = now;
            while replicas.recent_failure(&NEW, now).is_some() {
                now += Duration::from_secs(1);
            }
            pauses.push(now.since(ended).as_secs());
        }
        assert_eq!(pauses, [0, 2, 4, 8, 16, 32, 60, 60]);
        let id = replicas.begin(1, &NEW, START, None, now);
        replicas.acknowledge(id, 0, now);
        assert_eq!(replicas.error(now), None);
    }

    #[test]
    fn a_replica_lags_since_the_latest_time_whose_writes_it_has_acknowledged() {
        let mut replicas = RedisReplicas::new(7);
        let id = replicas.begin(1, &NEW, START, None, Now(1));
        let mut look = |offset, has_changes, acknowledged: Option<u64>, now| {
            replicas.advance(id, offset, START, false);
            replicas.note_look(id, has_changes, Now(now));
            if let Some(offset) = acknowledged {
                replicas.acknowledge(id, offset, Now(now));
            }
            replicas.links()[0].1.behind_since.map(|since| since.0)
        };
        assert_eq!([look(0, false, None, 2), look(0, false, Some(0), 3)], [Some(1), None]);
        // A PING is no write.
        assert_eq!([look(14, false, None, 4), look(50, true, None, 5)], [None, Some(5)]);
        assert_eq!([look(50, false, None, 6), look(90, true, Some(14), 7)], [Some(5), Some(5)]);
        assert_eq!([look(90, false, Some(50), 8), look(90, false, Some(90), 9)], [Some(6), None]);
    }
}
