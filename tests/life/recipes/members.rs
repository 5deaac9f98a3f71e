//! Members and groups come, move and go.

use crate::checks::status_names;
use crate::common::Port;
use crate::operator::Operator;

/// The most members of a group.
pub const MEMBERS_MAX: usize = 4;

/// The exit code of a node that was removed.
const REMOVED: i32 = 77;

/// Draws a machine of a group whose size fits.
fn any_member(operator: &mut Operator, fits: impl Fn(usize) -> bool) -> usize {
    let site = &operator.site;
    let members = (0..site.machines.len()).filter(|at| fits(site.peers(*at).len() + 1));
    operator.any(&Vec::from_iter(members))
}

fn any_peer(operator: &mut Operator, at: usize) -> usize {
    operator.any(&operator.site.peers(at))
}

/// Writes the file of an empty node. The operator may use `join`, and may forget the key.
fn write_file(operator: &mut Operator, at: usize) {
    let (peer, is_old) = (any_peer(operator, at), operator.is_before_upgrade());
    let (joins, forgets_key) = (operator.chance(1, 2) || is_old, operator.chance(1, 3) && !is_old);
    operator.note(format!("  its file: join {joins}, no encrypt-to {forgets_key}"));
    let site = &mut operator.site;
    if joins {
        let address = site.machines[peer].address();
        site.machines[at].join(&address);
    } else {
        site.name_peers(at);
    }
    // A restore of a backup from before a rotation needs the present key in some file.
    if forgets_key && site.peers(at).iter().all(|peer| site.machines[*peer].has("encrypt-to")) {
        site.machines[at].unset("encrypt-to");
    }
}

/// Lists the present members in each file of the group that has `peers`.
fn update_peers(operator: &mut Operator, group: u32) {
    for at in operator.site.members(group) {
        if operator.site.machines[at].has("peers") {
            operator.step(format!("edit the peers of {}", operator.site.machines[at]));
            operator.site.name_peers(at);
        }
    }
    operator.tell_clients();
}

/// operations.md, "Adding a machine".
pub fn add(operator: &mut Operator) {
    let asked = any_member(operator, |size| size < MEMBERS_MAX);
    let (site, group) = (&operator.site, operator.site.machines[asked].group);
    let is_free = |id: &u32| site.members(group).iter().all(|at| site.machines[*at].id != *id);
    // The id may be that of a removed member, and may be the highest.
    let id = operator.any(&Vec::from_iter((9..=16).filter(is_free)));
    let at = operator.site.add_machine(id, group);
    write_file(operator, at);
    operator.start(at);
    operator.run_at(asked, &format!("member promote {id}"));
    operator.tell_clients();
    // 0.4.0 wants a restart after this edit, and its manual does not ask for the edit.
    if !operator.is_before_upgrade() {
        status_names(operator, asked, "setting_differs");
        update_peers(operator, group);
    }
}

/// recovery.md, "One lost or damaged directory", with and without `member replace`.
pub fn replace(operator: &mut Operator) {
    let at = any_member(operator, |size| size >= 3);
    let (asked, id) = (any_peer(operator, at), operator.site.machines[at].id);
    operator.note(format!("  {} loses its disk", operator.site.machines[at]));
    operator.site.machines[at].kill();
    operator.site.machines[at].lose_directory();
    status_names(operator, asked, "member_down");
    if operator.chance(2, 3) || operator.is_before_upgrade() {
        operator.run_once_at(asked, &format!("member replace {id}"), "is no member");
    }
    write_file(operator, at);
    operator.start(at);
}

/// operations.md, "Removing a machine".
pub fn remove(operator: &mut Operator) {
    let at = any_member(operator, |size| size >= 3);
    let asked = any_peer(operator, at);
    // It may end at any moment from now on, so it is beyond the faults and the checks.
    let mut machine = operator.site.machines.remove(at);
    operator.note(format!("  {machine} leaves"));
    let asked = asked - usize::from(asked > at);
    operator.run_once_at(asked, &format!("member remove {}", machine.id), "is no member");
    assert_eq!(machine.wait_for_end().code(), Some(REMOVED), "the exit code of {machine}");
    update_peers(operator, machine.group);
}

/// Gives a stopped node another port.
fn relocate(operator: &mut Operator, at: usize, is_advertised: bool) -> Port {
    let machine = &mut operator.site.machines[at];
    let former = std::mem::replace(&mut machine.port, Port::take());
    machine.set("port", machine.port.number);
    if is_advertised {
        machine.set_text("advertise", machine.address());
    } else {
        machine.unset("advertise");
    }
    former
}

/// A node takes its directory to another address.
pub fn move_one(operator: &mut Operator) {
    let at = operator.any_running();
    operator.step(format!("stop and move {}", operator.site.machines[at]));
    operator.wait_until_healthy(at);
    operator.site.machines[at].stop();
    let _former = relocate(operator, at, true);
    operator.start(at);
    update_peers(operator, operator.site.machines[at].group);
}

/// archive.md, for a cluster whose addresses have all changed.
pub fn move_all(operator: &mut Operator) {
    operator.step("stop and move all nodes");
    operator.wait_until_healthy(0);
    operator.site.machines.iter_mut().for_each(|machine| machine.stop());
    let order = operator.shuffled();
    let _former = Vec::from_iter(order.iter().map(|at| relocate(operator, *at, false)));
    order.iter().for_each(|at| operator.site.name_peers(*at));
    extend_first_group(operator);
    operator.tell_clients();
    order.iter().for_each(|at| operator.start(*at));
    status_names(operator, order[0], "archive_failing");
    operator.run_at(order[0], "member confirm-move");
}

/// Points the `extend` of all further groups at a node of the first.
pub fn extend_first_group(operator: &mut Operator) {
    let first = operator.site.groups()[0];
    let extended = operator.any(&operator.site.members(first));
    let address = operator.site.machines[extended].address();
    for machine in &mut operator.site.machines {
        if machine.group == first {
            machine.unset("extend");
        } else {
            machine.set_text("extend", &address);
        }
    }
}

/// sharding.md, "Adding a group" and "Moving slots".
pub fn add_group(operator: &mut Operator) {
    /// The group until it has its number.
    const UNNUMBERED: u32 = u32::MAX;
    let asked = operator.any_running();
    operator.start_group(UNNUMBERED, Some(asked));
    operator.site.has_had_groups = true;
    let founders = operator.site.members(UNNUMBERED);
    let known = operator.site.machines[asked].group;
    let number = operator.wait("the group gets its number", |site| {
        let number = site.info(founders[0])?.number("group_id");
        number.filter(|number| *number > known.into()).ok_or_else(|| format!("{number:?}"))
    });
    founders.iter().for_each(|at| operator.site.machines[*at].group = number as u32);
    operator.run_at(asked, &format!("slots move 0-8191 --to {number}"));
}

/// sharding.md, "Removing a group". It may be the first one.
pub fn remove_group(operator: &mut Operator) {
    let leaving = operator.any(&operator.site.groups());
    let stays = |at: &usize| operator.site.machines[*at].group != leaving;
    let asked = operator.any(&Vec::from_iter((0..operator.site.machines.len()).filter(stays)));
    operator.run_at(asked, &format!("slots drain --yes {leaving}"));
    operator.run_at(asked, &format!("slots remove {leaving}"));
    operator.step(format!("stop the nodes of group {leaving}"));
    let left = operator.site.machines.extract_if(.., |machine| machine.group == leaving);
    left.for_each(|mut machine| machine.stop());
    operator.tell_clients();
}
