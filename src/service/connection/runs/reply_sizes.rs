//! The bound on the replies in flight. Reads that travel with a write or a script build all their
//! replies at once, however slowly the client reads. So such a run ends, and no later run begins,
//! once the values to be read are long. A batch of only reads or only writes stays whole, and pays
//! for no estimate.

use std::sync::Arc;

use nodesync_commands::{Command, Expire, Query, Size};

/// The most bytes that the replies in flight should have, beside those of the last command.
pub(crate) const REPLY_BYTES_MAX: u64 = 4 << 20;

/// A plain batch of up to this many commands pays for no estimate either.
pub(crate) const UNESTIMATED_COMMANDS_MAX: usize = 16;

/// Finds the size of the value with a stored name.
pub type ValueSize = Arc<dyn Fn(&[u8]) -> Size + Send + Sync>;

/// True for the writes that reply as GET does: GETDEL and GETEX.
#[inline]
pub(crate) fn returns_string(write: &Command<'_>) -> bool {
    matches!(write, Command::GetDel(_) | Command::Expire(Expire { get: true, .. }))
}

/// About the length of the replies to these encoded commands.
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
                    || matches!(read, QueryCollection(it) if matches!(it.query, Query::Dump(_)));
                read.for_each_key(&mut |key| {
                    let size = value_size(key);
                    bytes += size.weight / if is_whole { 1 } else { size.count.max(1) };
                });
            }
        }
    }
    bytes
}
