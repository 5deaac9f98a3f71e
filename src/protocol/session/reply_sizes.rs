//! The bound on the replies in flight. Reads that travel with a write or a script build all their
//! replies at once, however slowly the client reads. So a mixed run ends, and no later run begins,
//! once the values to be read are long. A plain batch stays whole, and pays for no estimate.

use std::sync::Arc;

use nodesync_commands::{Command, Query, Size};

use super::Session;

/// The most bytes that the replies in flight should have, beside those of the last command.
const REPLY_BYTES_MAX: u64 = 4 << 20;

/// Finds the size of the value with a stored name.
pub type ValueSize = Arc<dyn Fn(&[u8]) -> Size + Send + Sync>;

impl Session {
    /// Lets the session look up the sizes of values. Without that, all replies count as short.
    pub fn set_sizes(&mut self, value_size: ValueSize) {
        self.value_size = Some(value_size);
    }

    /// True if the next request must wait for the replies so far. Updates the run's estimate.
    #[inline(never)]
    pub(super) fn expects_long_replies(&mut self) -> bool {
        let Some(value_size) = &self.value_size else { return false };
        let more = reply_bytes(self.run.take_unestimated(), value_size);
        self.run.reply_bytes += more;
        self.run.reply_bytes + self.other_reply_bytes >= REPLY_BYTES_MAX
    }
}

/// About the length of the replies to these encoded commands.
fn reply_bytes(commands: &[u8], value_size: &ValueSize) -> u64 {
    use Command::{BitCount, Exec, Exists, GetBit, QueryCollection, StrLen, Ttl, Watch};
    let mut bytes = 0;
    for command in Command::decode_all(commands).flatten() {
        match &command {
            Exec(exec) => bytes += reply_bytes(exec.commands, value_size),
            BitCount(_) | Exists(_) | GetBit(_) | StrLen(_) | Ttl(_) | Watch(_) => {}
            write if write.is_write() => {}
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
