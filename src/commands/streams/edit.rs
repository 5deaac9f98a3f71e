//! A change of one stream.

use nodesync_base::values::{Head, Step, StreamId, StreamMut, StreamRef};

use super::outcomes::{Answer, ran};
use super::{StreamChange, each_change};
use crate::collections::{CollectionEdit, EditContext, EditProperties, Edited, Removal, Words};
use crate::prelude::*;

/// A command returns no further entry once its entries have this weight. They are copied while the
/// log waits, and XCLAIM can name one long entry a million times.
pub const REPLY_BUDGET: u64 = 64 << 20;

/// The most bytes that a stream's head, a group or a consumer takes beside its names.
pub const ROW_BYTES: u64 = 256;

/// A command in a [`StreamChange`]. The methods are those of [`CollectionEdit`].
pub trait ChangesStream<'a>: Bindings {
    /// Its cost flags, and whether it is a bulk edit: [`short`], [`bulk`] or [`bulk_if`].
    fn properties(&self) -> EditProperties;

    /// An upper bound of its cost at `key`.
    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost;

    /// Changes the stream. All checks come before the first change.
    fn apply(&self, editor: &mut Editor<'_>) -> Answer;

    /// [`CollectionEdit::scattered_elements`]. The few rows of a short change count as one.
    fn scattered_rows(&self) -> Option<usize> {
        (!self.properties().is_bulk).then_some(1)
    }

    /// The entries that it deletes by their ids.
    fn deleted_ids(&self) -> &[StreamId] {
        &[]
    }

    /// The work for each row that it adds or removes. Most rows come and go side by side.
    fn element_work(&self) -> u64 {
        4 * SCAN_WORK
    }
}

/// The properties of a change that touches few rows.
pub fn short(flags: CostFlags) -> EditProperties {
    bulk_if(false, flags)
}

/// The properties of a change that may touch so many rows that no reader may wait for it.
pub fn bulk(flags: CostFlags) -> EditProperties {
    bulk_if(true, flags)
}

/// The properties of a change whose arguments decide between [`bulk`] and [`short`].
pub fn bulk_if(is_bulk: bool, flags: CostFlags) -> EditProperties {
    EditProperties { kind: Kind::Stream, level: Level::STREAMS, flags, is_bulk }
}

/// The size of one row with `len` bytes of names or values.
pub fn row_size(len: usize) -> Size {
    Size::of_elements(Kind::Stream, 1, len as u64 + ROW_BYTES)
}

/// Parses to a change of the stream at `key`.
pub fn change<'a>(key: &'a [u8], change: impl Into<StreamChange<'a>>) -> Parsed<'a> {
    plain(Edit::from(StreamEdit::new(change)).at(key))
}

/// A change of a stream at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamEdit<'a> {
    /// `None` for the time of the log. The effects of a script keep the time that it has seen.
    pub at: Option<UnixTime>,
    pub change: Box<StreamChange<'a>>,
}

encoding!(StreamEdit<'a> = 32 { at, change });
bindings!(StreamEdit<'_>, |it, visit| {
    visit(Binding::Time(&mut it.at));
    each_change!(&mut *it.change, it => it.for_each_binding(visit));
});

impl<'a> StreamEdit<'a> {
    /// This change at the time of the log.
    pub fn new(change: impl Into<StreamChange<'a>>) -> StreamEdit<'a> {
        StreamEdit { at: None, change: Box::new(change.into()) }
    }
}

impl<'a> CollectionEdit<'a> for StreamEdit<'a> {
    fn properties(&self) -> EditProperties {
        each_change!(&*self.change, it => it.properties())
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        each_change!(&*self.change, it => it.cost(key, estimate))
    }

    fn apply(&self, stream: &mut Collection, context: EditContext<'_>) -> Result<Edited, Failure> {
        let (stream, now) = (stream.stream_mut(), self.at.unwrap_or(context.now).0);
        let mut editor = Editor {
            stream,
            meter: context.wants_outcome.then(|| ReplyOverdraft::new(context.memory)),
            context,
            now,
            event: None,
            budget: REPLY_BUDGET,
            visited: 0,
            rewritten: 0,
        };
        let outcome = ran(each_change!(&*self.change, it => it.apply(&mut editor)))?;
        // Without a step, a reader of CHANGES would take the whole stream as new.
        let has_no_step = editor.context.propagated.as_ref().is_some_and(|steps| steps.is_empty());
        if editor.event.is_some() && has_no_step {
            let head = editor.held().head();
            editor.propagate(|| Step::of_head(&head));
        }
        let Editor { event, visited, rewritten, .. } = editor;
        Ok(Edited { outcome, event, work: visited as u64 * ELEMENT_WORK, rewritten })
    }

    /// The `Editor` has propagated each step while it took it.
    fn propagate(&self, _: CollectionRef<'_>, _: &Outcome, _: &mut Vec<u8>) {}

    fn rewrite(&self, key: &'a [u8]) -> Option<Words<'a>> {
        let StreamChange::StreamStep(propagated) = &*self.change else { return None };
        Some(Words(propagated.step.command(key)))
    }

    /// Also for a change with a list of IDs: the `Editor` counts the rows that it overwrites.
    fn named_elements(&self) -> usize {
        1
    }

    fn scattered_elements(&self, _: CollectionRef<'_>) -> Option<usize> {
        each_change!(&*self.change, it => it.scattered_rows())
    }

    fn removal(&self, held: CollectionRef<'_>) -> Removal {
        let ids = each_change!(&*self.change, it => it.deleted_ids());
        let count = held.stream().map_or(0, |it| ids.iter().filter(|id| it.has(**id)).count());
        // Each counts with the mean length of a row.
        Removal { count, len: count * held.len().div_ceil(held.count().max(1)) }
    }

    fn fields(&self) -> Vec<&'a [u8]> {
        Vec::new()
    }

    fn element_work(&self) -> u64 {
        each_change!(&*self.change, it => it.element_work())
    }
}

/// A stream while a command changes it. It has no rows if its key does not exist.
pub struct Editor<'e> {
    pub stream: StreamMut<'e>,
    pub context: EditContext<'e>,
    /// The time of the change, in milliseconds.
    pub now: u64,
    /// Its [`Event::Collection`]; `None` while the stream is unchanged. Redis announces no
    /// deliveries, so only CHANGES has them.
    pub event: Option<&'static str>,
    /// What is left of [`REPLY_BUDGET`].
    pub budget: u64,
    /// Bounds the copies of entries. `None` if no client of this node waits for them.
    pub meter: Option<ReplyOverdraft<'e>>,
    /// The entries and pending entries that the command has touched without naming them.
    pub visited: usize,
    /// The pending entries that the command has written.
    pub rewritten: u64,
}

impl Editor<'_> {
    /// The stream as it is now.
    pub fn held(&self) -> StreamRef<'_> {
        self.stream.as_ref()
    }

    /// The head of a stream that must exist.
    pub fn existing_head(&self) -> Result<Head, Outcome> {
        let held = self.held();
        held.exists().then(|| held.head()).ok_or(Outcome::Failed(Failure::NoSuchKey))
    }

    /// Takes a step, and propagates it.
    pub fn take(&mut self, event: &'static str, step: Step<'_>) {
        self.stream.take(&step, self.now);
        self.event = Some(event);
        self.propagate(|| step);
    }

    /// Propagates a step that has been taken, if CHANGES has a reader.
    pub fn propagate<'s>(&mut self, step: impl FnOnce() -> Step<'s>) {
        if let Some(steps) = &mut self.context.propagated {
            StreamEdit::new(StreamStep { step: step() }).encode(steps);
        }
    }
}

/// A propagated step → `Done`. Only CHANGES and the full copy of REPLICAOF hold these.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamStep<'a> {
    pub step: Step<'a>,
}

encoding!(StreamStep<'a> = 16 { step });
bindings!(StreamStep<'_> {});

impl<'a> ChangesStream<'a> for StreamStep<'a> {
    fn properties(&self) -> EditProperties {
        bulk(CHEAP)
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.add(key, Kind::Stream, row_size(0))
    }

    fn apply(&self, editor: &mut Editor<'_>) -> Answer {
        editor.take("xstep", self.step.clone());
        Ok(Outcome::Done)
    }
}
