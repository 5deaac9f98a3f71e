//! A change of one collection.

use std::borrow::Cow;

use nodesync_base::types::WorkingMemory;

use crate::each_edit;
use crate::prelude::*;

/// An edit that names more elements than this takes some milliseconds. A new version that shares
/// the other pages would take several times as long, and memory for a new page each.
pub const BULK_MIN: usize = 1024;

/// An edit of more bytes is propagated as several edits, so that a reader can take them one by one.
const PART_BYTES: usize = 64 << 10;

/// A change of one collection. The key keeps its expiry.
pub trait CollectionEdit<'a>: Opcodes + Bindings {
    /// Its type of collection, its feature level and its cost flags.
    fn properties(&self) -> EditProperties;

    /// An upper bound of its cost at `key`: see [`Operation::cost`].
    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost;

    /// Changes the collection, which is empty if its key does not exist. A failure changes nothing.
    fn apply(&self, collection: &mut Collection, at: EditContext<'_>) -> Result<Edited, Failure>;

    /// Appends encoded edits for CHANGES that make `changed` from the collection as it was. They
    /// have no chance, no conditions and no sums.
    fn propagate(&self, changed: CollectionRef<'_>, outcome: &Outcome, out: &mut Vec<u8>);

    /// Redis's command for an edit that `propagate` has written. `None` for an edit that is always
    /// propagated as another one.
    fn rewrite(&self, key: &'a [u8]) -> Option<Words<'a>>;

    /// Its [`Footprint::elements`]: the elements that it names, or 1 if it works at one position.
    fn named_elements(&self) -> usize;

    /// The most elements of `held` that it changes in different pages. It copies each of those
    /// pages that another version shares. `None` if only its run can tell.
    fn scattered_elements(&self, _held: CollectionRef<'_>) -> Option<usize> {
        let (EditProperties { kind, is_bulk, .. }, named) =
            (self.properties(), self.named_elements());
        // The elements of a list come and go side by side.
        (!is_bulk || named > 1 || kind == Kind::List).then_some(named)
    }

    /// The scattered elements that it would remove from a large collection, or may replace there.
    /// A transaction is refused by them, so a change needs a new feature level.
    fn removal(&self, held: CollectionRef<'_>) -> Removal {
        Removal::of_names(held, &self.fields())
    }

    /// The work for each element that it has named, added or removed in a collection. It counts
    /// towards the next snapshot, and against the budget of a transaction.
    fn element_work(&self) -> u64 {
        match self.properties().kind {
            // Their elements come and go side by side, so none needs a search of its own.
            Kind::List | Kind::Stream | Kind::TimeSeries => 4 * SCAN_WORK,
            Kind::Hash | Kind::Set | Kind::SortedSet => ELEMENT_WORK,
        }
    }

    /// The fields of a hash that it names. Those that have expired are removed before it runs.
    fn fields(&self) -> Vec<&'a [u8]>;

    /// The elements that it touches first, for prefetching.
    fn prefetch_hint(&self) -> PrefetchHint<'a> {
        PrefetchHint::Nothing
    }

    /// [`Operation::downgrade`].
    fn downgrade(&self, _log: Level) -> Option<Edit<'a>> {
        None
    }
}

/// The [`Properties`] of an edit.
#[derive(Clone, Copy, Debug)]
pub struct EditProperties {
    /// The type of collection that it changes.
    pub kind: Kind,
    /// The feature level from which on the log may hold it.
    pub level: Level,
    /// What it may cost beyond its own length.
    pub flags: CostFlags,
    /// True if it touches so many elements that no reader may wait for it.
    pub is_bulk: bool,
}

/// The result of [`CollectionEdit::removal`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Removal {
    /// The number of the elements.
    pub count: usize,
    /// Their packed length.
    pub len: usize,
}

impl Removal {
    /// The removal of these entries of a collection.
    pub fn of(held: CollectionRef<'_>, entries: &mut dyn Iterator<Item = Entry<'_>>) -> Removal {
        let mut removal = Removal::default();
        for entry in entries {
            removal.count += 1;
            removal.len += held.kind().packed_len(entry);
        }
        removal
    }

    fn of_names(held: CollectionRef<'_>, names: &[&[u8]]) -> Removal {
        Removal::of(held, &mut names.iter().filter_map(|name| held.entry(name)))
    }
}

/// What an edit may know beside its collection.
pub struct EditContext<'c> {
    /// The stored name of the key, for errors.
    pub key: &'c [u8],
    /// The time of the log. New expiries count from here. `ignores_time` in
    /// `store/apply/install.rs` must know each edit that reads it.
    pub now: UnixTime,
    /// Fields that expire before this time are gone. It differs from `now` only in a script.
    pub time_of_fields: UnixTime,
    /// The feature level of the log.
    pub level: Level,
    /// False if no client of this node waits for the outcome.
    pub wants_outcome: bool,
    /// The memory of this node, for a [`ReplyOverdraft`].
    pub memory: &'c WorkingMemory,
    /// The element that LMOVE pushes, if it is so long that it shares its memory.
    pub moved: Option<&'c Value>,
    /// The output of `propagate` if CHANGES has a reader, for an edit that propagates as it runs.
    pub propagated: Option<&'c mut Vec<u8>>,
}

/// The result of an edit.
#[derive(Debug)]
pub struct Edited {
    /// The outcome.
    pub outcome: Outcome,
    /// Redis's keyspace event; `None` if the collection is unchanged.
    pub event: Option<&'static str>,
    /// The work of its searches, which neither its length nor its result shows.
    pub work: u64,
    /// The elements that it has overwritten, if its footprint does not tell their number.
    pub rewritten: u64,
}

impl Edited {
    /// A change with this event.
    pub fn new(event: &'static str, outcome: Outcome) -> Edited {
        Edited { outcome, event: Some(event), work: 0, rewritten: 0 }
    }

    /// No change.
    pub fn nothing(outcome: Outcome) -> Edited {
        Edited { outcome, event: None, work: 0, rewritten: 0 }
    }

    /// A change of this many elements, which may be none. The number is the outcome.
    pub fn count(event: &'static str, changed: usize) -> Edited {
        Edited {
            outcome: Outcome::count(changed),
            event: (changed > 0).then_some(event),
            work: 0,
            rewritten: 0,
        }
    }

    /// The same result, after comparing this many elements.
    pub fn after_scanning(self, count: usize) -> Edited {
        Edited { work: count as u64 * SCAN_WORK, ..self }
    }
}

/// A request of Redis, word by word.
#[derive(Debug)]
pub struct Words<'w>(pub Vec<Cow<'w, [u8]>>);

impl<'w> Words<'w> {
    /// The name of a command and its key.
    pub fn new(name: &'static str, key: &'w [u8]) -> Words<'w> {
        Words(vec![name.as_bytes().into(), key.into()])
    }

    /// Adds words.
    pub fn all<W: Into<Cow<'w, [u8]>>>(mut self, words: impl IntoIterator<Item = W>) -> Words<'w> {
        self.0.extend(words.into_iter().map(Into::into));
        self
    }

    /// Adds a number or an option.
    pub fn text(self, text: impl ToString) -> Words<'w> {
        self.all([text.to_string().into_bytes()])
    }
}

/// Calls `put` with all items, in parts of `PART_BYTES` or one item.
pub fn in_parts<T: Clone>(items: &[T], len: impl Fn(&T) -> usize, mut put: impl FnMut(Vec<T>)) {
    let mut rest = items;
    while !rest.is_empty() {
        let mut bytes = 0;
        let is_beyond = |item| {
            bytes += len(item);
            bytes > PART_BYTES
        };
        let end = rest.iter().position(is_beyond).unwrap_or(rest.len()).max(1);
        put(rest[..end].to_vec());
        rest = &rest[end..];
    }
}

/// An edit of the collection at a key. It fails with `WrongType` on another type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EditCollection<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The edit.
    pub edit: Edit<'a>,
}

scope!(EditCollection<'a> = keys { key });
encoding!(EditCollection<'a> = 38 { key, edit });
bindings!(EditCollection<'_>, |it, visit| {
    each_edit!(&mut it.edit, edit => edit.for_each_binding(visit));
});

/// Parses to an edit of the collection at the first argument.
pub(crate) fn edit<'a>(args: Args<'a>, edit: impl Into<Edit<'a>>) -> Parsed<'a> {
    plain(edit.into().at(args.at(1)))
}

impl<'a> Operation<'a> for EditCollection<'a> {
    access!(Write);

    fn needs(&self, visit: Needs<'_>) {
        visit(self.key, Need::Edit(&self.edit));
    }

    fn properties(&self) -> Properties {
        let EditProperties { level, flags, .. } = self.edit.properties();
        Properties::new(level, flags)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        each_edit!(&self.edit, it => it.cost(self.key, estimate))
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        keys.edit(self.key, &self.edit)
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::elements(self.edit.named_elements())
    }

    fn fields(&self) -> Option<Vec<&'a [u8]>> {
        Some(self.edit.fields())
    }

    fn downgrade(&self, log: Level) -> Option<Command<'a>> {
        each_edit!(&self.edit, it => it.downgrade(log)).map(|edit| edit.at(self.key))
    }
}

impl<'a> Edit<'a> {
    /// The command that makes this edit at a key.
    pub fn at(self, key: &'a [u8]) -> Command<'a> {
        EditCollection { key, edit: self }.into()
    }

    /// [`CollectionEdit::properties`].
    #[inline]
    pub fn properties(&self) -> EditProperties {
        each_edit!(self, it => it.properties())
    }

    /// [`CollectionEdit::apply`].
    pub fn apply(&self, to: &mut Collection, at: EditContext<'_>) -> Result<Edited, Failure> {
        each_edit!(self, it => it.apply(to, at))
    }

    /// [`CollectionEdit::propagate`].
    pub fn propagate(&self, changed: CollectionRef<'_>, outcome: &Outcome, out: &mut Vec<u8>) {
        each_edit!(self, it => it.propagate(changed, outcome, out));
    }

    /// [`CollectionEdit::rewrite`].
    pub fn rewrite(&self, key: &'a [u8]) -> Option<Words<'a>> {
        each_edit!(self, it => it.rewrite(key))
    }

    /// [`CollectionEdit::fields`].
    pub fn fields(&self) -> Vec<&'a [u8]> {
        each_edit!(self, it => it.fields())
    }

    /// [`CollectionEdit::prefetch_hint`].
    pub fn prefetch_hint(&self) -> PrefetchHint<'a> {
        each_edit!(self, it => it.prefetch_hint())
    }

    /// [`CollectionEdit::scattered_elements`].
    pub fn scattered_elements(&self, held: CollectionRef<'_>) -> Option<usize> {
        each_edit!(self, it => it.scattered_elements(held))
    }

    /// [`CollectionEdit::named_elements`].
    pub fn named_elements(&self) -> usize {
        each_edit!(self, it => it.named_elements())
    }

    /// [`CollectionEdit::removal`].
    pub fn removal(&self, held: CollectionRef<'_>) -> Removal {
        each_edit!(self, it => it.removal(held))
    }

    /// The work that it has done in a large collection on the elements that it has named, added or
    /// removed. The length of the command accounts for the first element.
    pub fn work(&self, count_before: usize, count_after: usize) -> u64 {
        let (named, each) = each_edit!(self, it => (it.named_elements(), it.element_work()));
        named.max(count_before.abs_diff(count_after)).saturating_sub(1) as u64 * each
    }
}
