//! Back pressure on the links between groups ([`Feature::LongCalls`]).

use nodesync_base::codec::ByteForm;
use nodesync_groups::{Addressed, Call, GroupInput, LongCall};

use super::federation::Federation;
use crate::features::Feature;
use crate::stage::Stage;
use crate::state::Address;
use crate::state::call_reader::{CallReader, LONG_CALL_LENS};
use crate::workloads::cluster::Cluster;

impl Federation {
    /// A message reaches a node. During the trouble, half of the calls that write count as long.
    pub fn receive_message(&mut self, at: Address, input: GroupInput) {
        match input {
            GroupInput::Call { way, number, ref bytes } if self.has_long_calls() => {
                let is_long = !self.calm && is_write(bytes) && self.rng.chance(1, 2);
                let len = LONG_CALL_LENS[self.rng.below(LONG_CALL_LENS.len() as u64) as usize];
                let head = is_long.then_some(LongCall { way, number, len });
                self.read_calls_after(at, |reader| reader.receive(way, input, head));
            }
            _ => self.act(at.group, |world| world.nodes()[at.node].tell_groups(input)),
        }
    }

    /// Passes an event to a node's reader, and then lets the node read its links.
    pub fn read_calls_after(&mut self, at: Address, event: impl FnOnce(&mut CallReader)) {
        if !self.has_long_calls() {
            return;
        }
        let world = &mut self.worlds[at.group];
        let Some(process) = &mut world.machines()[at.node].process else { return };
        let reader = &mut process.call_reader;
        event(reader);
        let inputs = reader.read();
        let excess =
            (!reader.is_within_budget()).then(|| format!("{at:?}: {:?}", reader.long_calls));
        if reader.has_unread_calls() {
            world.coverage().exercise(Feature::LongCalls);
        }
        if let Some(how) = excess {
            self.fail("only a single long call exceeds the budget", how);
        }
        for input in inputs {
            self.act(at.group, |world| world.nodes()[at.node].tell_groups(input));
        }
    }

    fn has_long_calls(&self) -> bool {
        self.worlds[0].plan().has(Feature::LongCalls)
    }
}

fn is_write(bytes: &[u8]) -> bool {
    let call = Addressed::from_bytes(bytes).map(|it| it.call);
    matches!(call, Ok(Call::Write { .. } | Call::RenderedWrite { .. } | Call::Job { .. }))
}
