//! Keeps the pending entries of a stream whose messages were deleted or trimmed.
//!
//! XCLAIM makes an entry pending only if the stream has its message. So commands that build such a
//! stream add a placeholder for each missing message, and delete it after the claims. XADD needs
//! ascending ids, so the pending ids must be known before the first entry.

use std::collections::BTreeSet;

use nodesync_base::values::{Step, StreamId, StreamRef};

/// Adds placeholders to the steps of one stream.
pub struct Placeholders {
    /// The pending ids after the latest entry.
    ahead: BTreeSet<StreamId>,
    /// The ids of the placeholders so far.
    added: Vec<StreamId>,
    /// The number of placeholders before the first real entry.
    leading: usize,
    /// The number of real entries so far.
    entries: u64,
    /// The step that sets the real head.
    head: Step<'static>,
}

/// Takes a step, or fails.
type Put<'p, E> = &'p mut dyn FnMut(&Step<'_>) -> Result<(), E>;

impl Placeholders {
    /// For the stream with this head and these groups. Its entries do not matter.
    pub fn new(stream: StreamRef<'_>) -> Placeholders {
        let pending = |group| stream.pending_within(group, None, StreamId::MIN..=StreamId::MAX);
        let ahead = stream.groups().flat_map(|(group, _)| pending(group)).map(|(id, _)| id);
        let head = Step::of_head(&stream.head());
        Placeholders { ahead: ahead.collect(), added: Vec::new(), leading: 0, entries: 0, head }
    }

    /// Passes on the next step of the stream, after the placeholders that belong before it.
    pub fn pass<E>(&mut self, step: &Step<'_>, put: Put<'_, E>) -> Result<(), E> {
        let entry = if let Step::Add { id, .. } = step { Some(*id) } else { None };
        while let Some(&id) = self.ahead.first()
            && entry.is_none_or(|entry| id <= entry)
        {
            self.ahead.pop_first();
            if entry != Some(id) {
                put(&Step::Add { id, words: vec![b"", b""] })?;
                self.added.push(id);
                self.leading += usize::from(self.entries == 0);
            }
        }
        self.entries += u64::from(entry.is_some());
        match (step, self.added.last()) {
            // The stream exists already, and this step would empty it.
            (Step::Begin, Some(_)) => Ok(()),
            // The groups need the head, but XSETID refuses one that does not cover the entries.
            (&Step::SetHead { last, added, deleted }, Some(&top)) => {
                let added = added.max(self.entries + self.added.len() as u64);
                put(&Step::SetHead { last: last.max(top), added, deleted })
            }
            _ => put(step),
        }
    }

    /// Removes the placeholders, after the last step of the stream.
    pub fn finish<E>(self, put: Put<'_, E>) -> Result<(), E> {
        if self.added.is_empty() {
            return Ok(());
        }
        self.added[self.leading..].iter().try_for_each(|&id| put(&Step::Delete { id }))?;
        // XDEL would set the highest deleted id, which XSETID cannot reset in a trimmed stream.
        put(&Step::Keep { count: self.entries })?;
        put(&self.head)
    }
}
