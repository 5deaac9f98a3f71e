//! The log judges writes by the quotas of their databases (`store/apply/quota.rs`). For two kinds
//! of writes that would be too late, so the connection looks at its node's figures first.
//!
//! - An *eventual* write has its reply before it is in the log, which must then take it. Near the
//!   quota it therefore goes through the log at once, like a strong write.
//! - The leader makes memory free for a long write before it appends the write, and may evict the
//!   keys of any database for that. So a long write that the log would refuse is not proposed.

use nodesync_base::types::{Database, Rejected};
use nodesync_commands::Command;
use nodesync_store::Store;

use super::Connection;

/// One run of eventual writes may take this fraction (1/n) of the headroom. The runs of other
/// clients count only once they are stamped.
const HEADROOM_PARTS: u64 = 8;

/// A batch of this length may be refused before the log. This node may not have applied the latest
/// deletions, so shorter batches get the log's exact verdict.
pub(super) const LONG_WRITE_BYTES: usize = 1 << 20;

impl Connection {
    /// True if the log must judge an eventual write, whose request has `len` bytes.
    pub(super) fn is_near_quota(&self, command: &Command<'_>, len: usize) -> bool {
        let quotas = self.state.server_info.config.quotas().filter(|it| it.has_any());
        let headroom = quotas.and_then(|it| it.headroom_of(command.written_database()?));
        let bytes = (self.runs.current.stamped_bytes() + len) as u64;
        headroom.is_some_and(|headroom| bytes * HEADROOM_PARTS > headroom) && command.grows()
    }
}

/// The refusal of a long batch, if one quota would refuse each of its commands.
#[cold]
pub(super) fn refusal_of_long_write(store: &Store, commands: &[u8]) -> Option<Rejected> {
    // Only the owner of the keys knows its sizes. A follower of a source has another error.
    if !store.has_quotas() || store.following.refuses_writes() || !store.groups.serves(commands) {
        return None;
    }
    let mut refusing = Command::decode_all(commands).map(|it| refusing_database(store, &it.ok()?));
    let first = refusing.next()??;
    refusing.all(|other| other == Some(first)).then_some(Rejected::OverQuota(first))
}

/// The database whose quota refuses a command, as far as this node knows.
fn refusing_database(store: &Store, command: &Command<'_>) -> Option<Database> {
    if let Command::Exec(exec) = command {
        return Command::decode_all(exec.commands)
            .map_while(Result::ok)
            .find_map(|inner| refusing_database(store, &inner));
    }
    let database = command.written_database().filter(|_| command.grows())?;
    let quota = store.quotas().of(database)?;
    let policy = store.policies().of(database);
    let is_full = store.quotas().bytes_of(database) >= quota.0
        && store.published.stats_of(database).evictable_by(policy) == 0;
    // Not even an empty database could take this value. Another command may store far less than
    // its length.
    let is_too_long =
        matches!(command, Command::Set(set) if set.value.len() as u64 > quota.size_max());
    (is_full || is_too_long).then_some(database)
}
