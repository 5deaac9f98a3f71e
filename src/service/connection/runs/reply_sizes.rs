//! Reads that share a log entry with a write, or a job with a script, build all their replies at
//! once, however slowly the client reads. That could take unbounded memory. So the connection
//! estimates the replies from the sizes of the stored values, and takes no further request while
//! the estimate is too high. A batch of only reads or only writes needs no estimate.

use std::sync::Arc;

use nodesync_commands::{Command, Expire, Query, Size};

/// The most bytes that the replies in flight should have, without the last command's reply.
pub(crate) const REPLY_BYTES_MAX: u64 = 4 << 20;

/// A batch of up to this many plain store commands needs no estimate.
pub(crate) const UNESTIMATED_COMMANDS_MAX: usize = 16;

/// Looks up the size of a value by its stored key, which includes the database.
pub type ValueSize = Arc<dyn Fn(&[u8]) -> Size + Send + Sync>;

/// True for the writes that reply as GET does: GETDEL and GETEX.
#[inline]
pub(crate) fn returns_string(write: &Command<'_>) -> bool {
    matches!(write, Command::GetDel(_) | Command::Expire(Expire { get: true, .. }))
}

/// Estimates the length of the replies to these encoded commands.
pub(crate) fn reply_bytes(commands: &[u8], value_size: &ValueSize) -> u64 {
    use Command::{BitCount, Exec, Exists, GetBit, QueryCollection, StrLen, Ttl, Watch};
    let mut bytes = 0;
    for command in Command::decode_all(commands).flatten() {
        match &command {
            Exec(exec) => bytes += reply_bytes(exec.commands, value_size),
            BitCount(_) | Exists(_) | GetBit(_) | StrLen(_) | Ttl(_) | Watch(_) => {}
            write if write.is_write() && !returns_string(write) => {}
            read => {
                // Other reads take few elements, or share a range of them with the store.
                let is_whole = read.is_timed()
                    || matches!(read, QueryCollection(get) if matches!(get.query, Query::Dump(_)));
                read.for_each_key(&mut |key| {
                    let size = value_size(key);
                    bytes += size.weight / if is_whole { 1 } else { size.count.max(1) };
                });
            }
        }
    }
    bytes
}
