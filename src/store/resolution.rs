//! Ends the transactions and the move that a snapshot has caught half done, as the snapshots of the
//! deciding groups say. It applies the very steps that the group's log would have brought.

use std::io;

use nodesync_base::codec::byte_form;
use nodesync_base::types::Stamp;
use nodesync_base::types::groups::{
    Action, GossipReport, GroupStep, TransactionId, TransactionStep,
};
use nodesync_base::values::cold;
use nodesync_commands::GroupStepExt;

use crate::snapshot::Snapshot;
use crate::writer::Writer;

/// What the other groups had decided at the instant of a backup.
#[derive(Clone, Debug, Default)]
pub struct Resolution {
    /// The report of a group that had given slots to this one, which did not know it yet.
    pub giver: Option<GossipReport>,
    /// The transactions that had committed, ascending. All others are aborted.
    pub committed: Vec<TransactionId>,
}

byte_form!(struct Resolution { giver, committed });

impl Snapshot {
    /// The state without open transactions, and with the slots that the group was given. Its index
    /// stays. It may visit every record, but copies only the slots that change.
    ///
    /// # Errors
    /// A cold value that a committed transaction changes is damaged.
    pub fn resolved(self, resolution: &Resolution) -> io::Result<Snapshot> {
        let finish = |id| {
            let is_committed = resolution.committed.binary_search(&id).is_ok();
            let step = TransactionStep { id, floor: 0, action: Action::Finish { is_committed } };
            GroupStep::Transaction(Box::new(step))
        };
        let own = resolution.giver.clone().map(|report| GroupStep::Learn(Box::new(report)));
        let steps = self.open_transactions().into_iter().map(|open| finish(open.id)).chain(own);
        let commands: Vec<u8> = steps.flat_map(GroupStep::command).collect();
        if commands.is_empty() {
            return Ok(self);
        }
        let mut writer = Writer::new();
        drop(writer.restore(self));
        cold::catch(|| writer.run(None, Stamp::default(), &commands, false, None))?
            .expect("the steps are well formed");
        Ok(writer.snapshot())
    }
}
