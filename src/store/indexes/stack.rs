//! The records that wait for a builder. One slot may hold millions, and a full node may have no
//! block for a list of them all.

use nodesync_base::types::Record;

const PAGE_LEN: usize = 4096;

/// A stack in pages, of which none is empty.
#[derive(Default)]
pub(super) struct RecordStack(Vec<Vec<Record>>);

impl RecordStack {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn len(&self) -> usize {
        self.0.iter().map(Vec::len).sum()
    }

    pub fn push(&mut self, record: Record) {
        match self.0.last_mut() {
            Some(page) if page.len() < PAGE_LEN => page.push(record),
            _ => self.0.push(vec![record]),
        }
    }

    pub fn extend(&mut self, records: impl IntoIterator<Item = Record>) {
        records.into_iter().for_each(|record| self.push(record));
    }

    pub fn pop(&mut self) -> Option<Record> {
        let record = self.0.last_mut()?.pop();
        self.0.pop_if(|page| page.is_empty());
        record
    }

    pub fn retain(&mut self, keeps: impl Fn(&Record) -> bool) {
        self.0.retain_mut(|page| {
            page.retain(&keeps);
            !page.is_empty()
        });
    }

    /// Sorts the few records of a simulated node.
    pub fn sort_by_key(&mut self) {
        let mut all: Vec<Record> = self.0.drain(..).flatten().collect();
        all.sort_unstable_by(|one, other| one.key().cmp(other.key()));
        self.extend(all);
    }
}
