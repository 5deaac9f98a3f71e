//! The Redis or Valkey that the cluster follows (REPLICAOF). `apply/follow.rs` applies its writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use nodesync_base::codec::{ByteForm, byte_form};
use nodesync_base::types::{Index, Rejected, Source};
use nodesync_commands::{Command, EnvelopeKind, Scope};
use parking_lot::RwLock;
use xxhash_rust::xxh3::xxh3_64;

/// The part of a migration that outlasts its source and its fence.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Switchover {
    /// The entry that has begun the present revision of source and fence; 0 before the first one.
    /// A REPLICAOF that names another revision is late, and changes nothing.
    pub revision: Index,
    /// `HOST:PORT` of the Redis that is to stay a replica of the cluster.
    pub kept_replica: Option<String>,
}

byte_form!(struct Switchover { revision, kept_replica });

impl Switchover {
    /// True in a cluster that has never had REPLICAOF at a level with revisions.
    pub(crate) fn is_unused(&self) -> bool {
        *self == Switchover::default()
    }

    pub(crate) fn digest(&self) -> u64 {
        if self.is_unused() { 0 } else { xxh3_64(&self.to_bytes()) }
    }
}

/// The source of a store, and the progress of its full copy.
///
/// Invariant: the copy revision is odd whenever the slots may hold only a part of a full copy.
#[derive(Default)]
pub struct Following {
    source: RwLock<Option<Arc<Source>>>,
    pub(crate) switchover: RwLock<Switchover>,
    /// True if there is a source. It is all that the writer reads if there is none.
    refuses_writes: AtomicBool,
    /// True if that source is no fence.
    is_following: AtomicBool,
    /// Counts the beginnings and ends of full copies, so it is odd during one.
    copy_revision: AtomicU64,
}

impl Following {
    /// Replaces the source, while `change_records` brings the slots in line with it.
    pub(crate) fn replace<T>(&self, next: Option<Source>, change_records: impl FnOnce() -> T) -> T {
        let is_whole = next.as_ref().is_none_or(|source| source.progress.is_whole());
        // Before the records: a reader that finds a changed one under its slot's lock sees this.
        if !is_whole {
            self.copy_revision.fetch_or(1, Ordering::Release);
        }
        let result = change_records();
        self.refuses_writes.store(next.is_some(), Ordering::Release);
        self.is_following.store(next.as_ref().is_some_and(|it| !it.is_fence()), Ordering::Release);
        *self.source.write() = next.map(Arc::new);
        if is_whole && self.copy_revision.load(Ordering::Relaxed) % 2 == 1 {
            self.copy_revision.fetch_add(1, Ordering::Release);
        }
        result
    }

    /// True while the cluster follows a source, also if the link is down or stopped. The log then
    /// drops eventual writes. Under a fence it takes them: they were acknowledged before it.
    #[inline]
    pub fn is_following(&self) -> bool {
        self.is_following.load(Ordering::Acquire)
    }

    /// True while the cluster follows a source, or is fenced.
    #[inline]
    pub fn refuses_writes(&self) -> bool {
        self.refuses_writes.load(Ordering::Acquire)
    }

    /// The source as of the last applied entry.
    pub fn source(&self) -> Option<Arc<Source>> {
        self.source.read().clone()
    }

    /// The revision and the kept replica as of the last applied entry.
    pub fn switchover(&self) -> Switchover {
        self.switchover.read().clone()
    }

    /// Grows when the store begins to wait for a full copy, and when that is whole. It is odd in
    /// between. A reader takes it before it reads, for [`Following::was_whole_since`].
    #[inline]
    pub fn copy_revision(&self) -> u64 {
        self.copy_revision.load(Ordering::Acquire)
    }

    /// True if no read since this copy revision has seen a part of a full copy.
    #[inline]
    pub fn was_whole_since(&self, revision: u64) -> bool {
        revision.is_multiple_of(2) && self.copy_revision() == revision
    }

    /// True while the store waits for a full copy, or for the rest of one.
    pub fn is_copying(&self) -> bool {
        !self.copy_revision().is_multiple_of(2)
    }

    /// Why a command may not run, if the reason is a source or a fence.
    pub fn refusal(&self, command: &Command<'_>) -> Option<Rejected> {
        if !self.refuses_writes() {
            return None;
        }
        if !command.is_write() {
            return self.is_copying().then_some(Rejected::Copying);
        }
        let is_refused = match command.scope() {
            // An eviction may have been proposed before REPLICAOF.
            Scope::NamedKeys | Scope::AllKeys(_) | Scope::Cleanup => true,
            Scope::Envelope(EnvelopeKind::Transaction(_)) if command.changes_libraries() => true,
            Scope::Envelope(EnvelopeKind::Transaction(commands)) => {
                let mut commands = Command::decode_all(commands).map_while(Result::ok);
                return commands.find_map(|command| self.refusal(&command));
            }
            Scope::Envelope(EnvelopeKind::Forwarded) => command.is_on_keys(),
            // No second group may come: the source's writes would belong to both.
            Scope::Envelope(EnvelopeKind::GroupStep) => true,
            Scope::Envelope(EnvelopeKind::Source(_)) => false,
            // Users, members and settings may change. The store drops a merged write by itself.
            Scope::Metadata | Scope::Control | Scope::Preamble => false,
        };
        is_refused.then_some(Rejected::ReadOnly)
    }
}
