//! The results of plain writes in flight, for the scripts that follow them.
//!
//! No stage has run such a write, and other clients' writes share its entry and its version. So a
//! transaction runs it on a copy, inherits the result, and lets the log check the key's
//! [content](KeyState::Content). A wrong prediction costs a conflict.

use std::sync::Arc;

use nodesync_base::types::{KeyState, NodeId, Record, RequestId, Version};
use nodesync_commands::{Command, Scope};

use super::OptimisticTransaction;
use super::staged::StagedWrites;

/// The source of predicted records. No proposal has this id.
pub(super) const SOURCE: RequestId = RequestId { node: NodeId(0), boot: 0, seq: u64::MAX };

impl OptimisticTransaction {
    /// Lets it find the needed keys as these encoded commands will probably leave them.
    pub fn predict(&mut self, commands: &[u8], is_needed: &dyn Fn(&[u8]) -> bool) {
        let mut writes = Vec::new();
        select_writes(commands, &|key| is_needed(key) && !self.is_staged(key), &mut writes);
        if writes.is_empty() {
            return;
        }
        let mut copy =
            OptimisticTransaction::new(Arc::clone(&self.store), self.accounting.time(), false);
        copy.build_on(Vec::new());
        for write in writes {
            // Nothing bounds the time and the memory of the copy.
            let cost = write.cost_flags();
            if cost.amplifies || cost.takes_long || copy.run(write).is_err() {
                return;
            }
        }
        let end = copy.savepoint();
        let mut records = copy.finish_at(end).staged;
        // A higher version would make a record one of the transaction's own writes.
        let version = Version(self.first_version.0.saturating_sub(1));
        records.retain_mut(|staged| {
            let record = &staged.record;
            let key = staged.record.key();
            let live = Some(record).filter(|record| record.has_value());
            let is_usable = !self.is_staged(key) && KeyState::of_content(live, false).is_some();
            staged.record = match live {
                Some(live) => Record::with_value_of(live, version, key, live.deadline()),
                None => Record::new(Version::default(), key, None),
            };
            is_usable
        });
        self.in_flight.push(Arc::new(StagedWrites { id: SOURCE, records }));
    }
}

/// Adds the writes that name a needed key. A transaction is expected to pass its WATCH.
fn select_writes<'a>(
    commands: &'a [u8],
    is_needed: &dyn Fn(&[u8]) -> bool,
    writes: &mut Vec<Command<'a>>,
) {
    for command in Command::decode_all(commands).flatten() {
        if let Command::Exec(exec) = &command {
            select_writes(exec.commands, is_needed, writes);
        } else if command.is_write() && command.scope() == Scope::NamedKeys {
            let mut names_one = false;
            command.for_each_key(&mut |key| names_one = names_one || is_needed(key));
            writes.extend(names_one.then_some(command));
        }
    }
}
