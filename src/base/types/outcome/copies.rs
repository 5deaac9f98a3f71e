//! The memory of an outcome that it does not share with the store.

use super::{Outcome, Value};

impl Outcome {
    /// About the memory that only this outcome keeps.
    pub fn own_bytes(&self) -> usize {
        self.bytes_beside(Value::is_shared)
    }

    /// About the memory that it does not share with the store, even if it has clones.
    pub fn copied_bytes(&self) -> usize {
        self.bytes_beside(|value| value.is_shared() && value.has_key())
    }

    /// Calls a function for each value that it keeps in memory, but not for names of keys.
    pub fn for_each_value(&self, visit: &mut dyn FnMut(&Value)) {
        match self {
            Outcome::Value(value) | Outcome::Object(value) => visit(value),
            Outcome::Streamed(string) => visit(string.source()),
            Outcome::Elements(elements) => elements.of.iter().for_each(visit),
            Outcome::Deferred(read) => read.for_each_share(visit),
            Outcome::Values(values) => values.iter().flatten().for_each(visit),
            Outcome::All(all) => all.iter().for_each(|it| it.for_each_value(visit)),
            _ => {}
        }
    }

    fn bytes_beside(&self, is_stored: impl Fn(&Value) -> bool + Copy) -> usize {
        let own = |value: &Value| if is_stored(value) { 0 } else { value.record_bytes() };
        match self {
            Outcome::Value(value) | Outcome::Object(value) => own(value),
            Outcome::Streamed(string) => own(string.source()),
            Outcome::Elements(elements) => elements.of.as_ref().map_or(0, own),
            Outcome::Deferred(read) => read.own_bytes(),
            Outcome::Values(all) => {
                size_of_val(&all[..]) + all.iter().flatten().map(own).sum::<usize>()
            }
            Outcome::Names(all) | Outcome::Page(_, all) => {
                size_of_val(&all[..]) + all.iter().map(own).sum::<usize>()
            }
            Outcome::All(all) => {
                size_of_val(&all[..])
                    + all.iter().map(|it| it.bytes_beside(is_stored)).sum::<usize>()
            }
            _ => 0,
        }
    }
}
