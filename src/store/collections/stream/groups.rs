//! Changes of a stream's consumer groups.

use super::query::{has_gap_behind, read_through};
use super::{Answer, Editor, entry, error, id_text, integer, no_group, no_key_or_group};
use crate::types::{Claim, Claimant, Delivered, Outcome, Recount};
use crate::values::{Consumer, Fields, Group, Pending, Step, StreamId};

/// A command returns no further entry once they have this weight. They are copied while the log
/// waits, and XCLAIM can name one long entry a million times.
pub const ROOM: u64 = 64 << 20;

/// The weight of an entry and of each of its words, beside their bytes. So a command returns up to
/// about 100,000 short entries. All replicas must count alike.
const ENTRY_WEIGHT: u64 = 512;
const WORD_WEIGHT: u64 = 64;

/// The most entries that one command delivers or claims.
pub const DELIVERED_MAX: u64 = ROOM / ENTRY_WEIGHT;

/// XAUTOCLAIM looks at up to this many times COUNT entries, as in Redis.
const ATTEMPTS_FACTOR: u64 = 10;

/// The most pending entries that one XAUTOCLAIM looks at. It returns the place to go on from.
const ATTEMPTS_MAX: u64 = 100_000;

/// The highest number of deliveries.
const COUNT_MAX: u64 = i64::MAX as u64;

const NO_KEY: &str = "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE \
                      you may want to use the MKSTREAM option to create an empty stream \
                      automatically.";

impl Editor<'_> {
    pub(super) fn create_group(
        &mut self,
        group: &[u8],
        last: Option<StreamId>,
        read: Option<u64>,
        makes_stream: bool,
    ) -> Answer {
        if !makes_stream && !self.held().exists() {
            return Err(error(NO_KEY));
        }
        if self.held().group(group).is_some() {
            return Err(error("BUSYGROUP Consumer Group name already exists"));
        }
        let place = self.place(last, read);
        self.take("xgroup-create", Step::SetGroup { group, place, is_new: true });
        Ok(Outcome::Done)
    }

    pub(super) fn move_group(
        &mut self,
        group: &[u8],
        last: Option<StreamId>,
        read: Option<u64>,
    ) -> Answer {
        self.check_group(group)?;
        let place = self.place(last, read);
        self.take("xgroup-setid", Step::SetGroup { group, place, is_new: false });
        Ok(Outcome::Done)
    }

    fn place(&self, last: Option<StreamId>, read: Option<u64>) -> Group {
        let head = self.held().head();
        Group { last: last.unwrap_or(head.last), read: read.map(|read| read.min(head.added)) }
    }

    pub(super) fn destroy_group(&mut self, group: &[u8]) -> Answer {
        match self.check_group(group) {
            Ok(()) => self.take("xgroup-destroy", Step::RemoveGroup { group }),
            Err(_) if self.held().exists() => return Ok(integer(0)),
            Err(no_key) => return Err(no_key),
        }
        Ok(integer(1))
    }

    pub(super) fn create_consumer(&mut self, Claimant { group, consumer }: Claimant<'_>) -> Answer {
        self.check_group(group)?;
        let is_new = self.held().consumer(group, consumer).is_none();
        if is_new {
            self.take("xgroup-createconsumer", Step::AddConsumer { group, consumer });
        }
        Ok(integer(is_new.into()))
    }

    pub(super) fn delete_consumer(&mut self, Claimant { group, consumer }: Claimant<'_>) -> Answer {
        self.check_group(group)?;
        let pending = self.held().pending_count(group, Some(consumer));
        if self.held().consumer(group, consumer).is_some() {
            self.take("xgroup-delconsumer", Step::RemoveConsumer { group, consumer });
        }
        Ok(integer(pending))
    }

    /// The errors of XGROUP for a missing key or group.
    fn check_group(&self, name: &[u8]) -> Result<(), Outcome> {
        match self.held().group(name) {
            Some(_) => Ok(()),
            None if self.held().exists() => Err(no_group(self.occasion.key, name)),
            None => Err(error(NO_KEY)),
        }
    }

    /// The group of a consumer's command.
    fn group(&self, name: &[u8], addition: &str) -> Result<Group, Outcome> {
        self.held().group(name).ok_or_else(|| no_key_or_group(self.occasion.key, name, addition))
    }

    /// Notes that a consumer has asked, and perhaps got entries. It is made if it is new.
    fn meet(&mut self, by: Claimant<'_>, has_got: bool, event: &'static str) {
        let Claimant { group, consumer } = by;
        let known = self.held().consumer(group, consumer);
        let active = if has_got { Some(self.now) } else { known.and_then(|known| known.active) };
        self.stream.set_consumer(group, consumer, Consumer { seen: self.now, active });
        self.event = Some(if known.is_some() { event } else { "xgroup-createconsumer" });
        if known.is_none() {
            self.tell(|| Step::AddConsumer { group, consumer });
        }
    }

    /// XREADGROUP for one stream.
    pub(super) fn deliver(
        &mut self,
        to: Claimant<'_>,
        behind: Option<StreamId>,
        count: u64,
        needs_ack: bool,
    ) -> Answer {
        let group = self.group(to.group, super::read::IN_XREADGROUP)?;
        let count = usize::try_from(count.min(DELIVERED_MAX)).unwrap_or(usize::MAX);
        let entries = match behind {
            Some(behind) => self.deliver_again(to, behind, count),
            None => self.deliver_new(to, group, count, needs_ack),
        };
        self.visited += entries.len().saturating_sub(1);
        self.meet(to, needs_ack && behind.is_none() && !entries.is_empty(), "xreadgroup");
        Ok(if behind.is_none() && entries.is_empty() {
            Outcome::Nil
        } else {
            Outcome::All(entries)
        })
    }

    fn deliver_new(
        &mut self,
        to: Claimant<'_>,
        mut place: Group,
        count: usize,
        needs_ack: bool,
    ) -> Vec<Outcome> {
        let (held, mut ids, mut entries) = (self.stream.as_ref(), Vec::new(), Vec::new());
        let (head, shapes) = (held.head(), held.shapes());
        let first = held.ids(held.entries()).next().unwrap_or_default();
        for row in held.rows(held.entries_behind(place.last)).take(count) {
            let (id, fields) = shapes.read(row);
            place.read = match place.read {
                // Otherwise a trim or XDEL may have taken entries that the group has not counted.
                Some(read) if place.last >= first && !has_gap_behind(&head, place.last) => {
                    Some(read.saturating_add(1))
                }
                _ => read_through(held, id),
            };
            place.last = id;
            ids.push(id);
            entries.push(shown(id, Some(fields), self.occasion.wants_outcome, &mut self.room));
            if self.room == 0 {
                break;
            }
        }
        if !ids.is_empty() {
            self.stream.set_group(to.group, place);
            self.tell(|| Step::SetGroup { group: to.group, place, is_new: false });
        }
        let pending = Pending { owner: Some(to.consumer), time: self.now, count: 1 };
        ids.iter().filter(|_| needs_ack).for_each(|id| self.set_pending(to.group, *id, pending));
        entries
    }

    /// Returns a consumer's own pending entries.
    fn deliver_again(&mut self, to: Claimant<'_>, behind: StreamId, count: usize) -> Vec<Outcome> {
        let Some(start) = behind.next() else { return Vec::new() };
        let owned = self.held().pending_within(to.group, Some(to.consumer), start..=StreamId::MAX);
        let owned: Vec<_> = owned.take(count).map(|(id, pending)| (id, pending.count)).collect();
        let mut entries = Vec::new();
        for (id, count) in owned {
            entries.push(self.entry(id));
            if self.held().has(id) {
                let (owner, count) = (Some(to.consumer), count.saturating_add(1).min(COUNT_MAX));
                self.set_pending(to.group, id, Pending { owner, time: self.now, count });
            }
            if self.room == 0 {
                break;
            }
        }
        entries
    }

    fn entry(&mut self, id: StreamId) -> Outcome {
        shown(id, self.stream.as_ref().fields(id), self.occasion.wants_outcome, &mut self.room)
    }

    fn set_pending(&mut self, group: &[u8], id: StreamId, pending: Pending<'_>) {
        self.stream.set_pending(group, id, pending);
        self.tell(|| Step::SetPending { group, id, pending });
    }

    /// XACK of one entry; true if it was pending.
    pub(super) fn acknowledge(&mut self, group: &[u8], id: StreamId) -> bool {
        let was_pending = self.stream.remove_pending(group, id);
        if was_pending {
            self.event = self.event.or(Some("xack"));
            self.tell(|| Step::RemovePending { group, id });
        }
        was_pending
    }

    /// XNACK.
    pub(super) fn release(
        &mut self,
        group: &[u8],
        ids: &[StreamId],
        recount: Recount,
        force: bool,
    ) -> Answer {
        self.group(group, "")?;
        let mut released = 0;
        for &id in ids {
            let count = self.held().pending(group, id).map(|pending| pending.count);
            let Some(count) = count.or((force && self.held().has(id)).then_some(0)) else {
                continue;
            };
            let count = match recount {
                Recount::Lower => count.saturating_sub(1),
                Recount::Keep => count,
                Recount::To(count) => count,
            };
            // At time 0 it has been idle long enough for any claim.
            self.set_pending(group, id, Pending { owner: None, time: 0, count });
            (self.event, released) = (Some("xnack"), released + 1);
        }
        Ok(integer(released))
    }

    /// XCLAIM.
    pub(super) fn claim(
        &mut self,
        claim: Claim<'_>,
        ids: &[StreamId],
        force: bool,
        last: StreamId,
    ) -> Answer {
        let group = claim.by.group;
        let place = self.group(group, "")?;
        if last > place.last {
            let place = Group { last, ..place };
            self.take("xclaim", Step::SetGroup { group, place, is_new: false });
        }
        let mut claimed = Vec::new();
        for &id in ids {
            if !self.held().has(id) {
                self.acknowledge(group, id);
            } else if self.room > 0 {
                claimed.extend(self.claim_one(&claim, id, force));
            }
        }
        self.meet(claim.by, !claimed.is_empty(), "xclaim");
        Ok(Outcome::All(claimed))
    }

    /// XAUTOCLAIM.
    pub(super) fn claim_from(&mut self, claim: Claim<'_>, start: StreamId, count: u64) -> Answer {
        let group = claim.by.group;
        self.group(group, "")?;
        let attempts = count.saturating_mul(ATTEMPTS_FACTOR).min(ATTEMPTS_MAX) as usize;
        let pending = self.held().pending_within(group, None, start..=StreamId::MAX);
        let mut ids = pending.take(attempts + 1).map(|(id, _)| id).collect::<Vec<_>>().into_iter();
        let (mut claimed, mut deleted) = (Vec::new(), Vec::new());
        for id in ids.by_ref().take(attempts) {
            self.visited += 1;
            if self.held().has(id) {
                claimed.extend(self.claim_one(&claim, id, false));
            } else {
                self.acknowledge(group, id);
                deleted.push(id_text(id));
            }
            if (claimed.len() + deleted.len()) as u64 >= count || self.room == 0 {
                break;
            }
        }
        self.meet(claim.by, !claimed.is_empty(), "xautoclaim");
        let next = id_text(ids.next().unwrap_or_default());
        Ok(Outcome::All(vec![next, Outcome::All(claimed), Outcome::All(deleted)]))
    }

    /// Gives an entry that exists to the claimant, if it is pending and has been idle long enough.
    fn claim_one(&mut self, claim: &Claim<'_>, id: StreamId, force: bool) -> Option<Outcome> {
        let count = match self.held().pending(claim.by.group, id) {
            Some(pending) if self.now.saturating_sub(pending.time) < claim.idle_min => return None,
            Some(pending) => pending.count,
            None => force.then_some(1)?,
        };
        let count = claim.count.unwrap_or(count.saturating_add((!claim.only_ids).into()));
        let time = match claim.delivered {
            Delivered::Ago(millis) => self.now.checked_sub_signed(millis),
            Delivered::At(time) => u64::try_from(time).ok(),
        };
        let time = time.map_or(self.now, |time| time.min(self.now));
        let pending = Pending { owner: Some(claim.by.consumer), time, count: count.min(COUNT_MAX) };
        self.set_pending(claim.by.group, id, pending);
        Some(if claim.only_ids { id_text(id) } else { self.entry(id) })
    }
}

/// An entry for an outcome. Its weight is taken from `room`, whether the outcome is wanted or not.
fn shown(id: StreamId, fields: Option<Fields<'_>>, is_wanted: bool, room: &mut u64) -> Outcome {
    let words = fields.clone().into_iter().flatten().flatten();
    let weight = words.map(|word| WORD_WEIGHT + word.len() as u64).sum::<u64>();
    *room = room.saturating_sub(ENTRY_WEIGHT + weight);
    if is_wanted { entry(id, fields) } else { Outcome::Nil }
}
