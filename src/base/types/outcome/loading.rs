//! Outcomes that are deferred, or share a partly cold collection.
//!
//! A client's connection reads those window by window. A script and a response to another group
//! need all of an outcome at once, in code that can neither wait nor fail, so they load it first.

use super::{Elements, Failure, Outcome};
use crate::values::cold;

impl Outcome {
    /// True if its reply or its byte form may need the disk.
    pub fn is_cold(&self) -> bool {
        match self {
            Outcome::Object(value) => value.record().is_partly_cold(),
            Outcome::Elements(elements) => elements.is_cold(),
            Outcome::Deferred(_) => true,
            Outcome::All(all) => all.iter().any(Outcome::is_cold),
            _ => false,
        }
    }

    /// True if it is the failure of a load, or a list with one.
    pub fn has_unreadable(&self) -> bool {
        match self {
            Outcome::All(all) => all.iter().any(Outcome::has_unreadable),
            outcome => matches!(outcome, Outcome::Failed(Failure::Unreadable)),
        }
    }

    /// Replaces each deferred read by its outcome, or by OOM once they have used up the `budget`.
    pub fn evaluate(&mut self, budget: &mut usize) {
        match self {
            Outcome::Deferred(read) if read.known_len() >= *budget => {
                *self = Outcome::OUT_OF_MEMORY
            }
            Outcome::Deferred(read) => {
                *self = read.outcome();
                *budget = budget.saturating_sub(self.quick_weight().max(self.own_bytes()));
            }
            Outcome::All(all) => all.iter_mut().for_each(|it| it.evaluate(budget)),
            _ => {}
        }
    }

    /// Loads the cold values and pages that it shows.
    ///
    /// # Errors
    /// A page is damaged, or the pages take more than `bytes_max`.
    pub fn load_pages(&mut self, bytes_max: usize) -> Result<(), Failure> {
        if !self.is_cold() {
            return Ok(());
        }
        self.evaluate(&mut { bytes_max });
        if let Outcome::Failed(failure @ (Failure::Unreadable | Failure::OUT_OF_MEMORY)) = *self {
            return Err(failure);
        }
        // The weight is only an estimate, but it saves the reads of a hopeless attempt.
        if self.weight() > bytes_max {
            return Err(Failure::OUT_OF_MEMORY);
        }
        let loaded = cold::catch(|| cold::within(bytes_max, || self.load_all()));
        loaded.map_err(|_| Failure::Unreadable)?.ok_or(Failure::OUT_OF_MEMORY)
    }

    fn load_all(&mut self) {
        match self {
            Outcome::Object(value) if value.record().is_partly_cold() => {
                *value = value.record().fully_loaded().share_object().expect("it is an object");
            }
            // This version of the collection keeps each page that was visited.
            Outcome::Elements(elements) => elements.entries().for_each(drop),
            Outcome::All(all) => all.iter_mut().for_each(Outcome::load_all),
            _ => {}
        }
    }
}

impl Elements {
    /// About the length of its byte form. Cold entries count with the mean length of all.
    pub(super) fn weight(&self) -> usize {
        match self.of.as_ref().filter(|_| self.is_cold()).and_then(|of| of.collection()) {
            Some(all) => self.count * (8 + all.len().div_ceil(all.count())),
            None => self.entries().map(|entry| 8 + entry.first.len() + entry.second.len()).sum(),
        }
    }
}
