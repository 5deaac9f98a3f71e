//! Judges the [mixed pipelines](crate::pipelines) on the keys of all groups by the committed
//! states.

use super::committed::CommittedStates;
use crate::groups::worlds::Worlds;
use crate::linearizability::Seen;

/// Compares the messages that the nodes of a group have just delivered with the committed data.
pub fn hear_pipeliners(worlds: &mut Worlds, committed: &CommittedStates, place: usize) {
    for message in worlds[place].workloads().pipeliners.take_messages() {
        if let Some(key) = worlds.pipelines.hear(&message)
            && let Some(list) = committed.settled_list(&key)
        {
            worlds.pipelines.read_after_message(&message, &list);
        }
    }
}

/// Judges all requests of the pipelines, while none of their keys moves or is locked.
pub fn judge_pipelines(worlds: &mut Worlds, committed: &CommittedStates) {
    let list = |key: &String| committed.served_value(key).map_or(Seen::Nil, Seen::Value);
    let lists: Vec<Seen> = worlds.pipelines.keys().concat().iter().map(list).collect();
    if let Err((invariant, how)) = worlds.pipelines.judge(&lists) {
        worlds.fail(invariant, how);
    }
}
