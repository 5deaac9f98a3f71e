//! Which slots move where, so that the groups hold equal memory, or so that some hold none.

use std::collections::BTreeMap;

use nodesync_base::types::groups::{SlotRange, SlotSet};

/// Each slot weighs this many bytes more than its keys. So empty slots are spread, too.
const SLOT_BYTES: u64 = 16;

/// A difference below this part of a group's share is not worth a move.
const TOLERANCE_PART: u64 = 50;

/// One move of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlannedMove {
    pub slots: SlotRange,
    pub from: u32,
    pub to: u32,
}

/// The owner and the memory of each slot.
#[derive(Clone, Debug)]
pub struct Distribution {
    /// All groups, also those without slots.
    pub groups: Vec<u32>,
    /// By slot.
    pub owners: Vec<u32>,
    /// By slot, in bytes.
    pub memory: Vec<u64>,
}

impl Distribution {
    /// The slots of a group, ascending.
    pub fn slots_of(&self, group: u32) -> impl DoubleEndedIterator<Item = usize> {
        (0..self.owners.len()).filter(move |slot| self.owners[*slot] == group)
    }

    /// The sum of these weights for each group.
    fn loads(&self, weights: &[u64]) -> BTreeMap<u32, u64> {
        let load = |group| self.slots_of(group).map(|slot| weights[slot]).sum();
        self.groups.iter().map(|group| (*group, load(*group))).collect()
    }

    fn weights(&self) -> Vec<u64> {
        self.memory.iter().map(|bytes| bytes + SLOT_BYTES).collect()
    }

    /// The distribution in which the groups hold about the same memory.
    pub fn balanced(&self) -> Distribution {
        let (mut next, mut weights) = (self.clone(), self.weights());
        let share = share(&weights, self.groups.len());
        // A slot cannot be split. One that is above a share fills its group, and no more.
        weights.iter_mut().for_each(|weight| *weight = share.min(*weight));
        // Each hand-over lowers the sum of the squares of the loads, so this ends.
        while next.hand_over(&weights, share) {}
        next
    }

    /// Hands slots from a group above its share to the lightest one. False if none helps.
    fn hand_over(&mut self, weights: &[u64], share: u64) -> bool {
        let mut loads: Vec<(u32, u64)> = self.loads(weights).into_iter().collect();
        loads.sort_by_key(|(_, load)| *load);
        let (to, least) = loads[0];
        for &(from, load) in loads.iter().rev() {
            let mut wanted = load.saturating_sub(share).min(share.saturating_sub(least));
            let (tolerance, mut chosen) = (share / TOLERANCE_PART, Vec::new());
            // From the end, so that both groups keep few ranges.
            for slot in self.slots_of(from).rev() {
                // A heavier slot would leave the groups further from their shares than they are.
                if weights[slot] < 2 * wanted {
                    chosen.push(slot);
                    wanted = wanted.saturating_sub(weights[slot]);
                } else if wanted <= tolerance {
                    break;
                }
            }
            // The light slots between heavy ones would make many moves, and gain nothing.
            if chosen.iter().map(|slot| weights[*slot]).sum::<u64>() > tolerance {
                chosen.into_iter().for_each(|slot| self.owners[slot] = to);
                return true;
            }
        }
        false
    }

    /// The distribution in which these groups own nothing. Their slots fill up the lightest other
    /// groups, of which there must be one. No other slot moves.
    pub fn drained(&self, drained: &[u32]) -> Distribution {
        let (mut next, weights) = (self.clone(), self.weights());
        let slots = (0..weights.len()).filter(|slot| drained.contains(&self.owners[*slot]));
        let mut loads = self.loads(&weights);
        loads.retain(|group, _| !drained.contains(group));
        let mut rest: u64 = slots.clone().map(|slot| weights[slot]).sum();
        // The group that is being filled, and the load up to which it is.
        let mut filling: Option<(u32, u64)> = None;
        for slot in slots {
            let fits = |(to, level): &(u32, u64)| loads[to] + weights[slot] / 2 <= *level;
            let (to, level) = filling.filter(fits).unwrap_or_else(|| lightest(&loads, rest));
            (next.owners[slot], filling) = (to, Some((to, level)));
            *loads.entry(to).or_default() += weights[slot];
            rest -= weights[slot];
        }
        next
    }

    /// The moves that lead to `next`, each of a longest range.
    pub fn moves_to(&self, next: &Distribution) -> Vec<PlannedMove> {
        let mut moves: Vec<PlannedMove> = Vec::new();
        let changed =
            |slot: &u16| self.owners[usize::from(*slot)] != next.owners[usize::from(*slot)];
        for slot in SlotRange::ALL.slots().filter(changed) {
            let [from, to] = [self, next].map(|it| it.owners[usize::from(slot)]);
            match moves.last_mut() {
                Some(last) if (last.slots.last + 1, last.from, last.to) == (slot, from, to) => {
                    last.slots.last = slot;
                }
                _ => {
                    let slots = SlotRange { first: slot, last: slot };
                    moves.push(PlannedMove { slots, from, to });
                }
            }
        }
        moves
    }

    /// Gives a group these slots.
    pub fn assign(&mut self, slots: &SlotSet, group: u32) {
        slots.slots().for_each(|slot| self.owners[usize::from(slot)] = group);
    }
}

/// The load of each group in a perfect balance, apart from groups that one heavier slot fills.
fn share(weights: &[u64], mut groups: usize) -> u64 {
    let mut ascending = weights.to_vec();
    ascending.sort_unstable();
    let mut total: u64 = weights.iter().sum();
    while let Some(heaviest) = ascending.pop_if(|heaviest| *heaviest > total / groups as u64) {
        (total, groups) = (total - heaviest, groups - 1);
    }
    total / groups as u64
}

/// The lightest group, and the load to which `rest` raises all groups that are below that load.
fn lightest(loads: &BTreeMap<u32, u64>, rest: u64) -> (u32, u64) {
    let mut ascending: Vec<(u64, u32)> = loads.iter().map(|(group, it)| (*it, *group)).collect();
    ascending.sort_unstable();
    let level = |count: usize| {
        let sum: u64 = ascending[..count].iter().map(|(load, _)| load).sum();
        (sum + rest).div_ceil(count as u64)
    };
    (ascending[0].1, (1..=ascending.len()).map(level).min().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use nodesync_base::rng::Rng;

    use super::*;

    const MB: u64 = 1 << 20;

    /// Group 1 owns all slots, and these have keys.
    fn cluster(groups: u32, memory: &[(usize, u64)]) -> Distribution {
        let (groups, owners) = ((1..=groups).collect(), vec![1; 16_384]);
        let mut cluster = Distribution { groups, owners, memory: vec![0; 16_384] };
        memory.iter().for_each(|(slot, bytes)| cluster.memory[*slot] = *bytes);
        cluster
    }

    fn megabytes(cluster: &Distribution) -> Vec<u64> {
        cluster.loads(&cluster.memory).values().map(|bytes| (bytes + MB / 2) / MB).collect()
    }

    #[test]
    fn an_empty_cluster_is_split_into_equal_ranges() {
        let before = cluster(2, &[]);
        let slots = SlotRange { first: 8_192, last: 16_383 };
        assert_eq!(before.moves_to(&before.balanced()), [PlannedMove { slots, from: 1, to: 2 }]);
    }

    #[test]
    fn a_heavy_slot_gets_a_group_of_its_own_and_the_others_share_the_rest() {
        let light = (0..60).map(|at| (at * 100, MB));
        let memory: Vec<_> = light.chain([(7, 500 * MB), (9_000, 400 * MB)]).collect();
        let mut loads = megabytes(&cluster(4, &memory).balanced());
        loads.sort_unstable();
        assert_eq!(loads, [30, 30, 400, 500]);
    }

    #[test]
    fn empty_slots_between_heavy_ones_go_with_them() {
        let before = cluster(2, &(0..21).map(|at| (16_000 + at * 10, MB)).collect::<Vec<_>>());
        let moves = before.moves_to(&before.balanced());
        assert!(matches!(moves[..], [only] if only.slots.last == 16_383), "{moves:?}");
    }

    #[test]
    fn plans_are_even_short_and_final() {
        let mut rng = Rng::new(1);
        for groups in 2..8 {
            let skewed = |slot| (slot, rng.below(if slot < 3_000 { 200_000 } else { 20_000 }));
            let before = cluster(groups, &(0..16_384).map(skewed).collect::<Vec<_>>());
            let balanced = before.balanced();
            let drained = balanced.drained(&[1]);
            for (loads, empty) in [(megabytes(&balanced), 0), (megabytes(&drained), 1)] {
                let (none, rest) = loads.split_at(empty);
                let is_even = rest.iter().all(|load| load.abs_diff(rest[0]) <= rest[0] / 20);
                assert!(is_even && none.iter().all(|load| *load == 0), "{loads:?}");
            }
            assert!(before.moves_to(&balanced).len() <= 2 * groups as usize);
            assert_eq!(balanced.moves_to(&balanced.balanced()), []);
            assert!(balanced.moves_to(&drained).iter().all(|planned| planned.from == 1));
            assert_eq!(drained.slots_of(1).count(), 0);
        }
    }
}
