//! The record of a run: its trace, its diagram, and the first broken invariant.

use crate::recording::Recording;
use crate::state::SimRequest;
use crate::state::ids::id_of;
use crate::trace::Trace;
use crate::words;

/// The name of a broken invariant, and the facts that contradict it.
pub type Broken = (&'static str, String);

/// The result of a check.
pub type Checked = Result<(), Broken>;

/// Everything that a world reports about its run.
///
/// Invariants: the first failure stays, because later ones may only follow from it. The hash of the
/// trace does not depend on whether text or a diagram is recorded.
#[derive(Debug)]
pub struct Journal {
    trace: Trace,
    /// The events for a diagram, if the options ask for them.
    recording: Option<Recording>,
    /// The position of the world among several groups.
    group: Option<usize>,
    failure: Option<Broken>,
}

impl Journal {
    /// A journal that continues `trace`.
    pub fn new(trace: Trace, recording: Option<Recording>, group: Option<usize>) -> Journal {
        Journal { trace, recording, group, failure: None }
    }

    /// Adds an event of a node: in numbers for the hash, in words for the reader.
    pub fn note(
        &mut self,
        age_micros: u64,
        node: usize,
        what: [u64; 3],
        text: impl FnOnce() -> String,
    ) {
        let what = [what[0] << 8 | node as u64, what[1], what[2]];
        if let Some(recording) = &mut self.recording {
            recording.incident(age_micros, node, text());
            return self.trace.note(age_micros, what, String::new);
        }
        let id = id_of(node);
        self.trace.note(age_micros, what, || match self.group {
            None => format!("{id} {}", text()),
            Some(group) => format!("{group}/{id} {}", text()),
        });
    }

    /// Adds the end of the request with this number.
    pub fn note_end(&mut self, age_micros: u64, number: usize, request: &SimRequest) {
        self.note(age_micros, request.node, [31, number as u64, 0], || {
            format!("request {number} ends: {}", words::state(&request.state))
        });
    }

    /// Adds an event that concerns the whole group.
    pub fn note_group(&mut self, age_micros: u64, text: impl FnOnce() -> String) {
        let group = self.group.unwrap_or(0);
        self.trace.note(age_micros, [60, 0, 0], || format!("{group}/all {}", text()));
    }

    /// The trace so far.
    pub fn trace(&self) -> &Trace {
        &self.trace
    }

    /// The events for a diagram, if one is wanted.
    pub fn recording(&mut self) -> Option<&mut Recording> {
        self.recording.as_mut()
    }

    /// Records the result of a check.
    pub fn check(&mut self, result: Checked) {
        if let Err(broken) = result {
            self.failure.get_or_insert(broken);
        }
    }

    /// Records a broken invariant.
    pub fn fail(&mut self, invariant: &'static str, how: String) {
        self.check(Err((invariant, how)));
    }

    /// The first broken invariant.
    pub fn failure(&self) -> Option<&Broken> {
        self.failure.as_ref()
    }

    /// The kept lines of the trace, and the events for a diagram.
    pub fn finish(self) -> (Vec<String>, Recording) {
        (self.trace.into_lines(), self.recording.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_failure_stays() {
        let mut journal = Journal::new(Trace::new(0, false), None, None);
        for result in [Ok(()), Err("cause"), Err("effect"), Ok(())] {
            journal.check(result.map_err(|name| (name, String::new())));
        }
        assert_eq!(journal.failure().unwrap().0, "cause");
    }
}
