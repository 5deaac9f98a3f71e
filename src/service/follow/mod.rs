//! REPLICAOF: the cluster follows a Redis, the *source*. The Raft leader acts as the source's
//! replica, and turns its full copy and its replication stream into batches for the log.
//!
//! ```text
//! claim ─▶ connect ─┬▶ +FULLRESYNC ─▶ items of the copy ─┐
//!             ▲     └▶ +CONTINUE ────────────────────────┴▶ bytes of the stream
//!             └──────────────── the connection is lost ◀────────────┘
//! ```
//!
//! The log holds everything that must survive a change of leader: the source, its replication id,
//! the offset and the selected database ([`Source`](nodesync_base::types::Source)). A new leader
//! first *claims* the link with a log entry. After the claim no batch of a former leader applies,
//! so the offset stands still, and PSYNC can ask for it. A full copy cannot be resumed: a new
//! connection starts it again.
//!
//! One batch is under way at a time, and the source gets acknowledgements only for applied batches.
//! So WAIT at the source counts this cluster once a majority has the writes on disk. While the
//! cluster is slow, the stream waits in the source's buffers.
//!
//! | file | idea |
//! |---|---|
//! | `draft` | the next batch: items and commands as operations |
//! | `libraries` | the changes of libraries, which need an interpreter |

mod draft;
mod libraries;

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::types::{
    Failure, Index, LinkStatus, Outcome, Progress, REQUEST_COPIES, Rejected, UnixTime, Unserved,
};
use nodesync_commands::rdb::Item;
use nodesync_commands::{FollowStep, SourceBatch};
use nodesync_protocol::psync::{CommandStream, Position, Resync};
use nodesync_protocol::{ReplicationTranslator, original_name};
use nodesync_store::Store;

use self::draft::DraftBatch;
use super::completion::Answer;

/// The pause before another connection, as in Redis.
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);

/// The pause before a refused proposal is retried, and before a link that has just worked is
/// reconnected.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The most characters of a failure's reason in the log.
const REASON_CHARS_MAX: usize = 500;

/// From this length on, the OOM report of a batch names its length, because the memory may be far
/// from full.
const LONG_BATCH_BYTES: usize = 1 << 20;

/// The action that a [`Follower`] needs from the node next.
#[derive(Debug, PartialEq, Eq)]
pub enum FollowerAction {
    /// Propose these commands, and pass the answer to [`Follower::answered`].
    Propose(Bytes),
    /// Call again after this time.
    Pause(Duration),
    /// Close the connection, if there is one, open a new one, and call [`Follower::connected`].
    Connect {
        /// The position that PSYNC asks for; `None` for a full copy.
        from: Option<Position>,
    },
    /// Read the next item of the full copy, and pass it to [`Follower::take_item`].
    Item,
    /// Read the next bytes of the stream, and pass them to [`Follower::take_bytes`].
    Bytes {
        /// The offset to acknowledge.
        applied: u64,
        /// False if only bytes that have arrived already are wanted.
        may_wait: bool,
    },
    /// The cluster follows no source, or the link has stopped.
    End,
}

/// The state of the Raft leader's link to the source; this is no Raft follower. A node drops it
/// when it no longer leads.
pub struct Follower {
    /// The number of the link, once this leader has claimed it. Each batch names its link.
    link: Option<Index>,
    stage: LinkState,
    /// The part of the source's data that the store holds after all `proposals`.
    progress: Progress,
    /// True if the leader had received more than its latest batch holds.
    is_behind: bool,
    draft: DraftBatch,
    /// Encoded proposals. Each waits for the answer to the one before it.
    proposals: VecDeque<Bytes>,
    /// The pause before the first proposal is retried.
    retry_pause: Option<Duration>,
    /// The latest reason of failure that was proposed, unless a batch has followed it.
    reported: Option<String>,
}

enum LinkState {
    Disconnected {
        pause: Option<Duration>,
    },
    Copying {
        /// The stream begins at this position, with `database` selected.
        start: Position,
        database: u32,
        /// The number of items so far; `None` while the store keeps its former data.
        items: Option<u64>,
    },
    Streaming {
        id: String,
        stream: Box<CommandStream>,
    },
}

impl Follower {
    /// The follower of a node that has become the leader.
    pub fn new(translator: ReplicationTranslator) -> Follower {
        Follower {
            link: None,
            stage: LinkState::Disconnected { pause: None },
            progress: Progress::Nothing,
            is_behind: true,
            draft: DraftBatch::new(translator),
            proposals: VecDeque::new(),
            retry_pause: None,
            reported: None,
        }
    }

    /// The next action. `clock` is the node's wall clock.
    pub fn next(&mut self, store: &Store, clock: UnixTime) -> FollowerAction {
        let Some(source) = store.following.source().filter(|source| source.needs_link()) else {
            return FollowerAction::End;
        };
        if let Some(pause) = self.retry_pause.take() {
            return FollowerAction::Pause(pause);
        }
        // REPLICAOF has named another source, or the claim of a former leader has come late.
        if self.link != Some(source.link) {
            self.give_up_link();
            return FollowerAction::Propose(encoded(FollowStep::Claim));
        }
        if self.proposals.is_empty() {
            self.read_stream(clock);
        }
        if let Some(commands) = self.proposals.front() {
            return FollowerAction::Propose(commands.clone());
        }
        if let LinkState::Disconnected { pause } = &mut self.stage
            && let Some(pause) = pause.take()
        {
            return FollowerAction::Pause(pause);
        }
        match (&self.stage, &self.progress) {
            (LinkState::Streaming { stream, .. }, &Progress::Streaming { offset: applied, .. }) => {
                FollowerAction::Bytes { applied, may_wait: stream.offset() == applied }
            }
            (LinkState::Copying { .. }, _) => FollowerAction::Item,
            _ => {
                self.progress = source.progress.clone();
                let from = match self.progress.clone() {
                    Progress::Streaming { id, offset, .. } => Some(Position { id, offset }),
                    Progress::Nothing | Progress::Copying { .. } | Progress::Own => None,
                };
                FollowerAction::Connect { from }
            }
        }
    }

    /// The memory that the source's writes need on their way into the log, in bytes.
    pub fn working_bytes(&self) -> usize {
        let arriving = match &self.stage {
            LinkState::Streaming { stream, .. } => (stream.received() - stream.offset()) as usize,
            LinkState::Copying { .. } | LinkState::Disconnected { .. } => 0,
        };
        let proposed: usize = self.proposals.iter().map(Bytes::len).sum();
        REQUEST_COPIES * (arriving + self.draft.bytes() + proposed)
    }

    /// Takes the answer to [`FollowerAction::Propose`].
    pub fn answered(&mut self, answer: &Answer) {
        let outcome = match answer {
            Answer::Outcomes(outcomes, _) => outcomes.first().cloned(),
            Answer::Unserved(Unserved::Rejected(rejected)) => Some((*rejected).into()),
            _ => None,
        };
        match outcome {
            Some(Outcome::Integer(link)) => self.link = Some(link.cast_unsigned()),
            Some(Outcome::Done) => _ = self.proposals.pop_front(),
            // Keep the connection: a new one might need another full copy.
            Some(Outcome::Failed(failure)) => {
                // A batch is void if it needs a value that is damaged at all members. Retry slowly,
                // because each attempt stops the log until the members have agreed to skip it.
                let is_void = failure == Failure::Unserved(Rejected::Unreadable.into());
                self.retry_pause = Some(if is_void { RECONNECT_PAUSE } else { RETRY_PAUSE });
                let lack_of_memory = self.lack_of_memory();
                let shortage = match failure {
                    _ if is_void => Some("a write needs a value that is damaged in this cluster"),
                    Failure::OUT_OF_MEMORY => Some(lack_of_memory.as_str()),
                    Failure::Unserved(why) if why.is_oom() => Some("this cluster is at maxdisk"),
                    _ => None,
                };
                if let Some(report) = shortage.and_then(|text| self.report(text)) {
                    self.proposals.push_front(report);
                }
            }
            // The proposal has come too late, or may still be applied. A new claim settles which.
            _ => self.give_up_link(),
        }
    }

    /// Takes the source's answer to the PSYNC of [`FollowerAction::Connect`].
    pub fn connected(&mut self, resync: Resync) {
        match (resync, &self.progress) {
            (Resync::Partial(position), &Progress::Streaming { database, .. }) => {
                self.begin_stream(position, database);
            }
            (Resync::Partial(_), _) => self.lost("the source continues a stream that never began"),
            (Resync::Full(start), _) => {
                self.stage = LinkState::Copying { start, database: 0, items: None };
            }
        }
    }

    /// Takes an item for [`FollowerAction::Item`]; `None` at the end of the copy.
    pub fn take_item(&mut self, item: Option<Item>, clock: UnixTime) {
        // Keep the former data until the first item arrives: the source may take minutes to begin.
        if let LinkState::Copying { items: items @ None, .. } = &mut self.stage {
            *items = Some(0);
            self.draft.empty_the_store();
            self.propose(Progress::EMPTIED, true);
        }
        let LinkState::Copying { start, database, items: Some(items) } = &mut self.stage else {
            return;
        };
        let Some(item) = item else {
            let (start, database) = (start.clone(), *database);
            return self.begin_stream(start, database);
        };
        *database = item.stream_database().unwrap_or(*database);
        *items += 1;
        let progress = Progress::Copying { items: *items };
        match self.draft.add_item(item, clock) {
            Err(reason) => self.stop(&reason),
            Ok(()) if self.draft.is_full() => self.propose(progress, true),
            Ok(()) => {}
        }
    }

    /// Takes bytes for [`FollowerAction::Bytes`]. An empty slice means that no more have arrived.
    pub fn take_bytes(&mut self, bytes: &[u8]) {
        let LinkState::Streaming { id, stream } = &mut self.stage else { return };
        if !bytes.is_empty() {
            return stream.push(bytes);
        }
        let reached = reached(id, stream);
        if reached != self.progress || self.is_behind {
            self.propose(reached, false);
        }
    }

    /// Notes that the connection has failed or could not be made, for this reason.
    pub fn lost(&mut self, reason: &str) {
        let has_streamed = matches!(self.stage, LinkState::Streaming { .. }) && !self.is_behind;
        self.disconnect(Some(if has_streamed { RETRY_PAUSE } else { RECONNECT_PAUSE }));
        let report = self.report(reason);
        self.proposals.extend(report);
    }

    /// Stops the link: the source has sent something that this cluster cannot hold, and would send
    /// it again on a new connection.
    pub fn stop(&mut self, reason: &str) {
        self.disconnect(Some(RECONNECT_PAUSE));
        let status = LinkStatus::Stopped(reason.chars().take(REASON_CHARS_MAX).collect());
        let link = self.link.unwrap_or_default();
        self.proposals.push_back(encoded(FollowStep::Report { link, status }));
    }

    fn begin_stream(&mut self, Position { id, offset }: Position, database: u32) {
        let stream = Box::new(CommandStream::new(offset, database).with_renames(original_name));
        self.propose(reached(&id, &stream), true);
        self.stage = LinkState::Streaming { id, stream };
    }

    /// Adds the commands that have arrived to the draft, and proposes it if it is full.
    fn read_stream(&mut self, clock: UnixTime) {
        let LinkState::Streaming { id, stream } = &mut self.stage else { return };
        while !self.draft.is_full() {
            let (offset, database) = (stream.offset(), stream.database());
            let added = match stream.next_unit() {
                Ok(None) => return,
                Ok(Some(unit)) => self.draft.add_unit(&unit, clock),
                Err(malformed) => Err(format!("the source has sent {malformed}")),
            };
            if let Err(reason) = added {
                // The cluster keeps every write that the source made before this unit.
                let before = Progress::Streaming { id: id.clone(), offset, database };
                self.propose(before, true);
                return self.stop(&reason);
            }
        }
        let reached = reached(id, stream);
        self.propose(reached, true);
    }

    /// Queues the draft as a batch, after which the store has the progress `to`.
    fn propose(&mut self, to: Progress, is_behind: bool) {
        let (commands, libraries) = self.draft.take();
        let from = std::mem::replace(&mut self.progress, to.clone());
        let (link, commands) = (self.link.unwrap_or_default(), &commands[..]);
        let batch = SourceBatch { link, from, to, is_behind, libraries, commands };
        self.proposals.push_back(encoded(FollowStep::Apply(batch)));
        (self.is_behind, self.reported) = (is_behind, None);
    }

    /// The reason to report if the next proposal gets OOM.
    fn lack_of_memory(&self) -> String {
        match self.proposals.front().map_or(0, Bytes::len) {
            ..LONG_BATCH_BYTES => "the memory of this cluster is full".into(),
            len => format!(
                "the memory of this cluster is too full for a write of {len} bytes, which needs \
                 twice its length: raise maxmemory"
            ),
        }
    }

    /// The proposal that records why the link is down, unless the log has that reason already.
    fn report(&mut self, reason: &str) -> Option<Bytes> {
        let reason: String = reason.chars().take(REASON_CHARS_MAX).collect();
        let is_new = self.reported.replace(reason.clone()).is_none_or(|former| former != reason);
        let (link, status) = (self.link?, LinkStatus::Down(reason));
        is_new.then(|| encoded(FollowStep::Report { link, status }))
    }

    fn disconnect(&mut self, pause: Option<Duration>) {
        self.stage = LinkState::Disconnected { pause };
        self.draft.take();
    }

    fn give_up_link(&mut self) {
        self.disconnect(None);
        self.proposals.clear();
        (self.link, self.reported) = (None, None);
    }
}

/// The progress of a store that has all units of a stream so far.
fn reached(id: &str, stream: &CommandStream) -> Progress {
    Progress::Streaming { id: id.to_owned(), offset: stream.offset(), database: stream.database() }
}

fn encoded(step: FollowStep<'_>) -> Bytes {
    step.command().to_vec().into()
}

impl fmt::Debug for Follower {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "link {:?} at {:?}", self.link, self.progress)
    }
}
