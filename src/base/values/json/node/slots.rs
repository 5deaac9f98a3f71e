//! The large children of a container. The pages of its tree hold only bytes, so they refer to such
//! a child by the number of its slot. No reply, digest or encoding depends on these numbers.

use triomphe::Arc;

use super::Node;
use crate::values::{PathCopy, Relocatable, relocatable};

/// The slots of a group. A clone copies the list of groups, and a change one group.
const GROUP_LEN: usize = 128;

#[derive(Clone, Debug)]
enum Slot {
    Used(Node),
    /// It has the number of the next free slot.
    Free(Option<u32>),
}

impl Relocatable for Slot {
    fn relocated(&self, walk: &mut PathCopy<'_, '_>) -> Option<Slot> {
        let Slot::Used(node) = self else { return None };
        node.relocated(walk).map(Slot::Used)
    }
}

/// Nodes by number. A clone shares its groups.
#[derive(Clone, Debug, Default)]
pub struct Slots {
    groups: Vec<Arc<Vec<Slot>>>,
    first_free: Option<u32>,
}

relocatable!(struct Slots { groups });

impl Slots {
    pub fn get(&self, number: u32) -> &Node {
        match &self.groups[number as usize / GROUP_LEN][number as usize % GROUP_LEN] {
            Slot::Used(node) => node,
            Slot::Free(_) => unreachable!("no entry refers to a free slot"),
        }
    }

    /// Stores a node, and returns its number.
    pub fn insert(&mut self, node: Node) -> u32 {
        if let Some(number) = self.first_free {
            if let Slot::Free(next) = self.replace(number, Slot::Used(node)) {
                self.first_free = next;
            }
            return number;
        }
        match self.groups.last_mut() {
            Some(group) if group.len() < GROUP_LEN => Arc::make_mut(group).push(Slot::Used(node)),
            _ => self.groups.push(Arc::new(vec![Slot::Used(node)])),
        }
        let last = self.groups.len() - 1;
        (last * GROUP_LEN + self.groups[last].len() - 1) as u32
    }

    pub fn remove(&mut self, number: u32) -> Node {
        let next = self.first_free.replace(number);
        match self.replace(number, Slot::Free(next)) {
            Slot::Used(node) => node,
            Slot::Free(_) => unreachable!("no entry refers to a free slot"),
        }
    }

    fn replace(&mut self, number: u32, slot: Slot) -> Slot {
        let group = Arc::make_mut(&mut self.groups[number as usize / GROUP_LEN]);
        std::mem::replace(&mut group[number as usize % GROUP_LEN], slot)
    }
}
