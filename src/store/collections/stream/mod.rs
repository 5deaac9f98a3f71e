//! Commands on streams: `entries` and `groups` change one, `query` and `info` read one, and `read`
//! reads several. The rules, the order of the checks and the texts of the errors are Redis's.

mod entries;
mod groups;
mod info;
mod query;
mod read;

pub(in crate::store) use entries::TRIM_LOOKUPS_MAX;
pub(in crate::store) use groups::DELIVERED_MAX;
pub(in crate::store) use query::query;
pub(super) use read::read;

use super::edit::Edited;
use super::text;
use crate::store::cost::ELEMENT_WORK;
use crate::types::{CollectionEdit, Database, Outcome, StreamChange, StreamEdit, UnixTime};
use crate::values::{Collection, Step, StreamId, StreamMut, StreamRef};

/// What a change of a stream needs to know beside the stream.
pub struct Occasion<'a> {
    /// The stored name of the key, for errors.
    pub key: &'a [u8],
    /// The time of the log.
    pub now: UnixTime,
    /// False if nobody waits for the outcome. Then it has no entries.
    pub wants_outcome: bool,
    /// Takes the byte forms of the steps that repeat the change, if anybody follows changes.
    pub steps: Option<&'a mut Vec<u8>>,
}

/// A stream while a command changes it. All checks come before the first change.
struct Editor<'a> {
    stream: StreamMut<'a>,
    occasion: Occasion<'a>,
    /// The time of the change, in milliseconds.
    now: u64,
    /// Redis's name of what was done; `None` while the stream is as before.
    event: Option<&'static str>,
    /// What the command may still return: see `groups`.
    room: u64,
    /// The entries and pending entries that it has looked up or changed without being told to.
    visited: usize,
}

/// An outcome, or the outcome with an error.
type Answer = Result<Outcome, Outcome>;

/// Changes a stream, which has no rows if its key does not exist.
pub fn edit(stream: &mut Collection, edit: &StreamEdit<'_>, occasion: Occasion<'_>) -> Edited {
    let (now, room) = (edit.at.unwrap_or(occasion.now).0, groups::ROOM);
    let occasion = Occasion { steps: occasion.steps.map(|steps| &mut *steps), ..occasion };
    let mut editor =
        Editor { stream: stream.stream_mut(), occasion, now, event: None, room, visited: 0 };
    let (Ok(outcome) | Err(outcome)) = editor.change(&edit.change);
    // Without a step, followers would take the whole stream as new.
    if editor.event.is_some() && editor.occasion.steps.as_ref().is_some_and(|it| it.is_empty()) {
        let head = editor.held().head();
        editor.tell(|| Step::of_head(&head));
    }
    Edited { outcome, event: editor.event, work: editor.visited as u64 * ELEMENT_WORK }
}

impl Editor<'_> {
    fn change(&mut self, change: &StreamChange<'_>) -> Answer {
        use StreamChange::*;
        match *change {
            Add { only_existing: true, .. } if !self.held().exists() => Ok(Outcome::Nil),
            Add { id, ref words, trim, once, .. } => self.add(id, words, trim, once),
            Trim(trim) => Ok(integer(self.trim(trim, "xtrim"))),
            Delete { ref ids } => Ok(integer(ids.iter().filter(|id| self.delete(**id)).count())),
            DeleteEach { ref ids, references, group } => {
                let each = ids.iter().map(|id| self.delete_with(*id, references, group));
                Ok(Outcome::All(each.map(Outcome::Integer).collect()))
            }
            SetHead { last, added, deleted } => self.set_head(last, added, deleted),
            Configure { seconds, count } => self.configure(seconds, count),
            CreateGroup { group, last, read, makes_stream } => {
                self.create_group(group, last, read, makes_stream)
            }
            MoveGroup { group, last, read } => self.move_group(group, last, read),
            DestroyGroup { group } => self.destroy_group(group),
            CreateConsumer(claimant) => self.create_consumer(claimant),
            DeleteConsumer(claimant) => self.delete_consumer(claimant),
            Deliver { to, behind, count, needs_ack } => self.deliver(to, behind, count, needs_ack),
            Acknowledge { group, ref ids } => {
                Ok(integer(ids.iter().filter(|id| self.acknowledge(group, **id)).count()))
            }
            Release { group, ref ids, recount, force } => self.release(group, ids, recount, force),
            Claim { claim, ref ids, force, last } => self.claim(claim, ids, force, last),
            ClaimFrom { claim, start, count } => self.claim_from(claim, start, count),
            Step(ref step) => {
                self.take("xstep", step.clone());
                Ok(Outcome::Done)
            }
        }
    }

    fn held(&self) -> StreamRef<'_> {
        self.stream.as_ref()
    }

    /// Takes a step, and tells it.
    fn take(&mut self, event: &'static str, step: Step<'_>) {
        self.stream.take(&step, self.now);
        self.event = Some(event);
        self.tell(|| step);
    }

    /// Tells a step that has been taken.
    fn tell<'s>(&mut self, step: impl FnOnce() -> Step<'s>) {
        if let Some(steps) = &mut self.occasion.steps {
            let edit = StreamEdit { at: None, change: StreamChange::Step(step()) };
            CollectionEdit::Stream(edit.into()).encode(steps);
        }
    }
}

fn integer(number: usize) -> Outcome {
    Outcome::Integer(number as i64)
}

/// A count or a time. Replies have no higher integers.
fn number(number: u64) -> Outcome {
    Outcome::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}

fn id_text(id: StreamId) -> Outcome {
    text(id.to_string().as_bytes())
}

fn error(text: &str) -> Outcome {
    Outcome::Error(text.as_bytes().into())
}

/// The error for a missing key or group, with an addition behind their names.
fn no_key_or_group(key: &[u8], group: &[u8], addition: &str) -> Outcome {
    let [key, group] = [Database::split(key).1, group].map(String::from_utf8_lossy);
    error(&format!("NOGROUP No such key '{key}' or consumer group '{group}'{addition}"))
}

/// The error for a missing group of a key that exists.
fn no_group(key: &[u8], group: &[u8]) -> Outcome {
    let [key, group] = [Database::split(key).1, group].map(String::from_utf8_lossy);
    error(&format!("NOGROUP No such consumer group '{group}' for key name '{key}'"))
}

/// An entry in an outcome. `fields` is `None` for a deleted one.
fn entry<'f>(id: StreamId, fields: Option<impl Iterator<Item = [&'f [u8]; 2]>>) -> Outcome {
    let words = fields.map(|fields| Outcome::Names(fields.flatten().map(Into::into).collect()));
    Outcome::All(vec![id_text(id), words.unwrap_or(Outcome::Nil)])
}
