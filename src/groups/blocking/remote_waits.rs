//! A client of this node may block, as in BLPOP, on a key of another Raft group. This file asks
//! that group to watch the key, and passes its reports to the blocked clients, which then pop as
//! usual. `watchers` is the other end. A *want* is the kind of element that a blocked client waits
//! for.
//!
//! One member of each group remembers this node's wants, so a call carries only their changes. The
//! member holds the latest call until a key has elements, or for [`HOLD`]. So any number of idle
//! clients cost two calls a second. After any failure, a member gets all wants anew.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{GroupId, Key};
use nodesync_service::Wants;
use nodesync_store::slot::slot_number;

use super::watchers::HOLD;
use crate::calls::{CallResult, Context, OWN, Purpose};
use crate::compat::watches::Watches;
use crate::wire::message::{Addressed, Body, Call, WATCH_BYTES, WantsChange};

/// The pause after a first failure. Each further failure doubles it, up to [`HOLD`].
const PAUSE_MIN: Duration = Duration::from_millis(5);

/// The wants of this node's clients at other groups.
#[derive(Debug, Default)]
pub(crate) struct RemoteWaits {
    groups: BTreeMap<GroupId, GroupWaits>,
    /// The calls to groups that are too old to remember wants: one call for each key.
    watches: Watches,
    last_number: u64,
}

/// The wants at one group.
#[derive(Debug, Default)]
struct GroupWaits {
    keys: BTreeMap<Key, Wants>,
    /// The keys whose wants the member does not know yet.
    changed: BTreeSet<Key>,
    member: Option<WatchingMember>,
    /// The keys that no member watches. At `retry_at` they go to the group that then seems to own
    /// them.
    unwatched: BTreeMap<Key, Wants>,
    retry_at: Option<Now>,
    failures: u32,
}

/// The member that keeps the wants.
#[derive(Debug)]
struct WatchingMember {
    address: String,
    /// The number in the purpose of all calls to this member.
    number: u64,
    open_calls: usize,
}

impl RemoteWaits {
    /// Replaces the wants at some keys.
    pub fn change(&mut self, cx: &Context<'_>, changes: impl IntoIterator<Item = (Key, Wants)>) {
        for (key, wants) in changes {
            for waits in self.groups.values_mut() {
                waits.unwatched.remove(&key);
                waits.changed.extend(waits.keys.remove_entry(&key).map(|(key, _)| key));
            }
            if !wants.is_empty() {
                let waits = self.groups.entry(cx.hints.owner(slot_number(&key))).or_default();
                waits.changed.insert(key.clone());
                waits.keys.insert(key, wants);
            }
        }
    }

    /// Makes the calls that are due.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        let now = cx.node.now();
        let mut due = Vec::new();
        for waits in self.groups.values_mut() {
            if waits.retry_at.take_if(|at| *at <= now).is_some() {
                due.extend(mem::take(&mut waits.unwatched));
            }
        }
        self.change(cx, due);
        for (group, waits) in &mut self.groups {
            let is_held = waits.member.as_ref().is_some_and(|member| member.open_calls > 0);
            if !is_held && waits.keys.is_empty() {
                waits.forget_member();
                continue;
            }
            match cx.hints.level(*group) {
                _ if is_held && waits.changed.is_empty() => {}
                Some(level) if level.rules().serves_listeners => {
                    waits.call(cx, *group, &mut self.last_number);
                }
                Some(_) => {
                    waits.forget_member();
                    for (key, wants) in mem::take(&mut waits.keys) {
                        self.last_number += 1;
                        let call = self.watches.begin(self.last_number, key, wants, HOLD);
                        let purpose = Purpose::Wait(*group, self.last_number);
                        cx.call(*group, call, purpose, cx.node.now() + HOLD + HOLD / 5);
                    }
                }
                None => waits.fail(now),
            }
        }
    }

    /// Takes the result of a call.
    pub fn ended(&mut self, cx: &mut Context<'_>, group: GroupId, number: u64, ended: CallResult) {
        if let Some(report) = self.watches.end(number) {
            return cx.node.report_elements(vec![report]);
        }
        let Some(waits) = self.groups.get_mut(&group) else { return };
        let Some(member) = waits.member.as_mut().filter(|member| member.number == number) else {
            return;
        };
        member.open_calls -= 1;
        let Ok(Body::Elements { filled, elsewhere }) = ended else {
            return waits.fail(cx.node.now());
        };
        waits.unwatched.extend(elsewhere.iter().filter_map(|key| waits.keys.remove_entry(key)));
        if waits.unwatched.is_empty() {
            waits.failures = 0;
        } else {
            waits.retry_later(cx.node.now());
        }
        if !filled.is_empty() {
            filled.iter().for_each(|(key, _)| _ = waits.keys.remove(key));
            cx.node.report_elements(filled);
        }
    }

    /// The time at which [`RemoteWaits::tick`] has work.
    pub fn next_at(&self) -> Option<Now> {
        self.groups.values().filter_map(|waits| waits.retry_at).min()
    }
}

impl GroupWaits {
    /// Sends the changed wants. Without changes, sends an empty call for the member to hold.
    fn call(&mut self, cx: &mut Context<'_>, group: GroupId, last_number: &mut u64) {
        let now = cx.node.now();
        let (to, addresses) = if group == cx.hints.own() {
            (cx.own_log(), vec![OWN.to_owned()])
        } else {
            cx.hints.members(now, group).unwrap_or_default()
        };
        let Some(address) = addresses.into_iter().next() else { return self.fail(now) };
        // The wants move to the preferred member, usually the leader, which knows of an element
        // first.
        self.member.take_if(|member| member.address != address);
        let mut is_first = self.member.is_none();
        if is_first {
            self.changed = self.keys.keys().cloned().collect();
            *last_number += 1;
        }
        let member = self.member.get_or_insert(WatchingMember {
            address,
            number: *last_number,
            open_calls: 0,
        });
        loop {
            let mut changes = Vec::new();
            let mut bytes = 0;
            while bytes < WATCH_BYTES
                && let Some(key) = self.changed.pop_first()
            {
                let wants = self.keys.get(&key).into_iter().flatten();
                let wants =
                    wants.map(|(awaited, since)| (awaited.clone(), now.0.saturating_sub(since.0)));
                let change = WantsChange { wants: wants.collect(), key };
                bytes += change.key.len() + size_of_val(&change.wants[..]);
                changes.push(change);
            }
            let call = Call::AwaitElements { is_first: mem::take(&mut is_first), changes };
            let purpose = Purpose::Wait(group, member.number);
            member.open_calls += 1;
            cx.call_at(
                vec![member.address.clone()],
                Addressed { to, call },
                purpose,
                cx.after(HOLD) + HOLD,
            );
            if self.changed.is_empty() {
                return;
            }
        }
    }

    /// Abandons the member: it may have missed a change, or its report may be lost.
    fn fail(&mut self, now: Now) {
        self.forget_member();
        self.unwatched.append(&mut self.keys);
        self.retry_later(now);
    }

    /// The next member gets all wants anew, so no change is left to report.
    fn forget_member(&mut self) {
        self.member = None;
        self.changed.clear();
    }

    fn retry_later(&mut self, now: Now) {
        if self.retry_at.is_none() {
            self.retry_at = Some(now + HOLD.min(PAUSE_MIN * (1 << self.failures.min(8))));
            self.failures += 1;
        }
    }
}
