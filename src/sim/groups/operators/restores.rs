//! An operator backs up single groups, and restores them after a loss of all their machines. A
//! restore takes the group's slots back in time, so the histories of their keys are not judged.

use std::collections::BTreeMap;
use std::sync::Arc;

use nodesync_base::types::Founding;
use nodesync_base::types::groups::{Layout, Ownership, SlotRange, SlotSet};
use nodesync_store::slot::slot_number;
use nodesync_store::testing::replay::values;
use nodesync_store::{Snapshot, Writer};

use crate::groups::oracle::committed::CommittedStates;
use crate::groups::oracle::pipelines::judge_pipelines;
use crate::groups::running::RunningGroups;
use crate::groups::worlds::Worlds;
use crate::linearizability::Operation;
use crate::stage::Stage;
use crate::state::{Address, Death, TAGS, is_pair};
use crate::workloads::cluster::Cluster;
use crate::workloads::pipeliners::workload;
use crate::world::World;

/// The most restores of a run.
const RESTORES_MAX: usize = 2;

/// The backups of single groups, and the effects of restores on the history.
pub struct RestoreOperator {
    /// One of each group.
    backups: Vec<Option<Snapshot>>,
    /// For each restore: its moment in the history, and the slots that it took back in time.
    forfeits: Vec<(u64, SlotSet)>,
}

impl RestoreOperator {
    /// No backup yet.
    pub fn new(groups: usize) -> RestoreOperator {
        RestoreOperator { backups: vec![None; groups], forfeits: Vec::new() }
    }

    /// Keeps the committed state of a group for its next restore.
    pub fn back_up(&mut self, committed: &CommittedStates, place: usize) {
        self.backups[place] = Some(committed[place].snapshot());
    }

    /// The operator may back up a group. Returns the place of a group that is to be restored.
    pub fn take_turn(&mut self, groups: &mut RunningGroups) -> Option<usize> {
        let Address { group, .. } = groups.worlds.any_node();
        // An old backup has missed more moves.
        let every = if self.backups[group].is_some() { 150 } else { 10 };
        // The last group of a cluster is restored as a new cluster.
        let has_others =
            groups.oracle.committed.layout(group).is_some_and(|it| it.groups.len() > 1);
        if groups.worlds.plan.restore_every > 0
            && groups.worlds.one_in(every)
            && groups.oracle.committed.all_have_entered()
            && has_others
        {
            self.back_up(&groups.oracle.committed, group);
        }
        let is_due = groups.worlds.one_in(groups.worlds.plan.restore_every);
        (is_due && groups.worlds.restores() < RESTORES_MAX).then_some(group)
    }

    /// All machines of a group are lost, and new ones begin with its backup. Returns false if
    /// it has no backup.
    pub fn restore(&mut self, groups: &mut RunningGroups, place: usize) -> bool {
        let (Some(backup), Some(layout)) =
            (self.backups[place].take(), groups.oracle.committed.layout(place))
        else {
            return false;
        };
        restart_pipeliners(groups);
        groups.worlds.iter_mut().for_each(|world| world.workloads().temporary.start_over());
        groups.worlds.iter_mut().for_each(|world| world.workloads().samplers.forget());
        groups.act(place, |world| {
            (0..world.nodes().len()).for_each(|node| world.node(node).die(Death::PowerCut))
        });
        groups.disconnect(place);
        groups.worlds.note(place, || format!("IS RESTORED from index {}", backup.meta().index));
        groups.worlds.coverage.count("groups restored");
        // Only the slots that another group holds, and keeps, are safe. A group that was just
        // restored itself may hold slots which it had given to this one.
        let is_sure = |(at, other): &(usize, Arc<Layout>)| {
            *at != place && other.ownership == Ownership::Valid
        };
        let mut forfeit = SlotSet::of(SlotRange::ALL);
        for (_, other) in groups.oracle.committed.layouts().filter(is_sure) {
            let leaving = other.leaving.filter(|leaving| leaving.to.group == layout.own);
            let leaving = leaving.map(|leaving| SlotSet::of(leaving.slots)).unwrap_or_default();
            forfeit = forfeit.without(&other.held().without(&leaving));
        }
        self.forfeits.push((groups.worlds.latest_moment(), forfeit));

        let former = &groups.worlds[place];
        let plan = former.plan().clone();
        let trace = former.journal().trace().clone();
        let at_ms =
            (former.view().wall(0) / 1_000).max(layout.groups[&layout.own].founding.at_ms + 1);
        let founding = Founding { id: groups.worlds.rng.bits() | 1, at_ms };
        let index = backup.meta().index;
        let backup = backup.refounded(founding, index);
        check_alone(&mut groups.worlds, &backup);
        groups.oracle.restore(place, layout.own, backup.clone());
        groups.worlds.restore(place, plan, trace, backup);
        true
    }

    /// Drops the history of each key that clients had used before a restore took it back in time.
    pub fn excuse(&self, histories: &mut BTreeMap<Vec<u8>, Vec<Operation>>) {
        histories.retain(|key, history| {
            let keys = if is_pair(key) { vec![&b"{a}"[..], b"{b}"] } else { vec![&key[..]] };
            !self.forfeits.iter().any(|(moment, slots)| {
                keys.iter().any(|key| slots.get(slot_number(key)))
                    && history.iter().any(|operation| operation.invoked <= *moment)
            })
        });
    }
}

/// With `--alone` the same backup founds a separate cluster. It serves every slot, and has the
/// keys of the group's own slots: none of a copy that was arriving.
fn check_alone(worlds: &mut Worlds, backup: &Snapshot) {
    let held = backup.layout().map(|layout| layout.held()).unwrap_or_default();
    let [mut in_place, mut alone] = [(); 2].map(|()| Writer::new());
    in_place.restore(backup.clone());
    alone.restore(backup.clone().alone());
    let store = alone.store();
    let keys = values(&alone);
    let serves_all = TAGS.iter().all(|tag| store.groups.serves_key(tag.as_bytes()));
    let are_own = keys.keys().all(|key| held.get(slot_number(key)));
    if !serves_all || !are_own || keys != values(&in_place) {
        let how = format!("{:?}, {:?}", store.layout(), keys.keys());
        worlds.fail("a backup alone owns all slots, with the keys of its group", how);
    }
}

/// A restore takes keys back in time, so the clients begin anew with other keys.
fn restart_pipeliners(groups: &mut RunningGroups) {
    let count = groups.worlds.len();
    let features = groups.worlds[0].plan().features;
    if features.has_pipeliners() {
        (0..count).for_each(|place| groups.act(place, World::disconnect_pipeliners));
        let keys = groups.worlds.pipelines.keys().concat();
        if keys.iter().all(|key| groups.oracle.committed.settled_list(key).is_some()) {
            judge_pipelines(&mut groups.worlds, &groups.oracle.committed);
        }
        groups.worlds.pipelines = workload(count, features, groups.worlds.restores() + 1);
    }
}
