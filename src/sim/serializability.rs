//! A checker for strict serializability of transactions over several keys, in the manner of Elle
//! (Kingsbury and Alvaro 2020).
//!
//! Each key is a list, and a write appends the id of its transaction. So a list shows the order of
//! its writes, and a read shows its place among them. No search is needed. A history is strictly
//! serializable if these dependencies (Adya 1999) form no cycle:
//!
//! - a write follows the previous write to its key;
//! - a read follows the last write that it has seen, and precedes the next one;
//! - a transaction follows each one that had returned before its call;
//! - a transaction follows the previous one of its pipeline.

use std::collections::BTreeMap;

/// The position of a transaction in its history.
pub type Id = usize;

/// The end of a transaction, as its client knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// It is done, and has returned at this moment.
    Done(u64),
    /// It may or may not be done.
    Unknown,
    /// It is certainly not done.
    Refused,
}

/// A transaction of a history. Keys are numbers.
#[derive(Clone, Debug)]
pub struct Transaction {
    /// The moment of the call; no two moments of a history are equal.
    pub invoked: u64,
    /// Its end.
    pub end: End,
    /// The previous transaction of its pipeline.
    pub follows: Option<Id>,
    /// The number of keys that it appends to.
    pub appends: usize,
    /// Keys, and the lengths of their lists before its own writes.
    pub reads: Vec<(usize, usize)>,
}

/// The reason why a history is not strictly serializable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Anomaly {
    /// A key has had both transactions at the same position: one write is lost, or was read before
    /// its abort.
    Diverged([Id; 2]),
    /// A list has an id that no transaction has.
    Invented(Id),
    /// A list has this transaction twice.
    DoneTwice(Id),
    /// A list has this transaction, which was refused.
    DoneThoughRefused(Id),
    /// Some writes of this transaction are missing.
    Partial(Id),
    /// This transaction has seen more writes than its key has got.
    ReadTooMuch(Id),
    /// Each of these transactions must precede the next one, and the last one the first.
    Cycle(Vec<Id>),
}

impl Anomaly {
    /// The transactions that show it.
    pub fn transactions(&self) -> &[Id] {
        match self {
            Anomaly::Diverged(ids) => ids,
            Anomaly::Cycle(ids) => ids,
            Anomaly::Invented(_) => &[],
            Anomaly::DoneTwice(id)
            | Anomaly::DoneThoughRefused(id)
            | Anomaly::Partial(id)
            | Anomaly::ReadTooMuch(id) => std::slice::from_ref(id),
        }
    }
}

/// Transactions, and the lists that they have seen. All lists begin empty.
#[derive(Debug, Default)]
pub struct History {
    /// By their ids.
    pub transactions: Vec<Transaction>,
    /// The longest list of each key. All others are its prefixes, so reads keep only a length.
    lists: BTreeMap<usize, Vec<Id>>,
}

impl History {
    /// Notes a list that a key has had.
    ///
    /// # Errors
    /// Neither this list nor an earlier one is a prefix of the other.
    pub fn observe(&mut self, key: usize, list: &[Id]) -> Result<(), Anomaly> {
        let longest = self.lists.entry(key).or_default();
        if let Some((known, seen)) = longest.iter().zip(list).find(|(known, seen)| known != seen) {
            return Err(Anomaly::Diverged([*known, *seen]));
        }
        longest.extend_from_slice(list.get(longest.len()..).unwrap_or_default());
        Ok(())
    }

    /// The longest list that a key has had.
    pub fn list(&self, key: usize) -> &[Id] {
        self.lists.get(&key).map_or(&[], Vec::as_slice)
    }

    /// Checks the history. The last transaction must have observed all keys at one moment.
    ///
    /// # Errors
    /// The first anomaly.
    pub fn check(&self) -> Result<(), Anomaly> {
        self.check_writes()?;
        let mut graph = Graph::new(self.transactions.len());
        for pair in self.lists.values().flat_map(|list| list.windows(2)) {
            graph.add(pair[0], pair[1]);
        }
        let mut returns = Vec::new();
        for (id, transaction) in self.transactions.iter().enumerate() {
            // A request with an unknown result may take effect after the rest of its pipeline.
            let is_done = |it: &Id| matches!(self.transactions[*it].end, End::Done(_));
            if let Some(previous) = transaction.follows.filter(is_done) {
                graph.add(previous, id);
            }
            let End::Done(returned) = transaction.end else { continue };
            returns.push((returned, id));
            self.add_reads(id, &mut graph)?;
        }
        returns.sort_unstable();
        self.add_real_time(&returns, &mut graph);
        let Some(mut cycle) = graph.cycle() else { return Ok(()) };
        cycle.retain(|node| *node < self.transactions.len());
        Err(Anomaly::Cycle(cycle))
    }

    /// Each transaction is done whole and once, or not at all, as its end says.
    fn check_writes(&self) -> Result<(), Anomaly> {
        let mut found = vec![0; self.transactions.len()];
        let mut latest_key = vec![None; self.transactions.len()];
        for (key, list) in &self.lists {
            for &id in list {
                *found.get_mut(id).ok_or(Anomaly::Invented(id))? += 1;
                if latest_key[id].replace(key) == Some(key) {
                    return Err(Anomaly::DoneTwice(id));
                }
            }
        }
        for (id, (transaction, found)) in self.transactions.iter().zip(found).enumerate() {
            match transaction.end {
                End::Refused | End::Unknown if found == 0 => {}
                End::Refused => return Err(Anomaly::DoneThoughRefused(id)),
                _ if found != transaction.appends => return Err(Anomaly::Partial(id)),
                _ => {}
            }
        }
        Ok(())
    }

    fn add_reads(&self, id: Id, graph: &mut Graph) -> Result<(), Anomaly> {
        for &(key, len) in &self.transactions[id].reads {
            let list = self.list(key);
            let (seen, later) = list.split_at_checked(len).ok_or(Anomaly::ReadTooMuch(id))?;
            if let Some(&last) = seen.last() {
                graph.add(last, id);
            }
            if let Some(&next) = later.first().filter(|next| **next != id) {
                graph.add(id, next);
            }
        }
        Ok(())
    }

    /// A chain with one node for each return keeps the number of these edges linear.
    fn add_real_time(&self, returns: &[(u64, Id)], graph: &mut Graph) {
        let first = self.transactions.len();
        for (nth, &(_, id)) in returns.iter().enumerate() {
            graph.predecessors.push(vec![id]);
            if nth > 0 {
                graph.add(first + nth - 1, first + nth);
            }
        }
        for (id, transaction) in self.transactions.iter().enumerate() {
            let earlier = returns.partition_point(|(returned, _)| *returned < transaction.invoked);
            if earlier > 0 {
                graph.add(first + earlier - 1, id);
            }
        }
    }
}

/// A directed graph.
struct Graph {
    predecessors: Vec<Vec<usize>>,
}

impl Graph {
    fn new(nodes: usize) -> Graph {
        Graph { predecessors: vec![Vec::new(); nodes] }
    }

    fn add(&mut self, from: usize, to: usize) {
        self.predecessors[to].push(from);
    }

    /// A cycle in the order of its edges, by a depth-first search against them.
    fn cycle(&self) -> Option<Vec<usize>> {
        let mut visited_edges = vec![0; self.predecessors.len()];
        let mut depths = vec![None; self.predecessors.len()];
        for root in 0..self.predecessors.len() {
            let mut path = vec![root];
            while let Some(&node) = path.last() {
                depths[node] = Some(path.len() - 1);
                let Some(&next) = self.predecessors[node].get(visited_edges[node]) else {
                    depths[node] = None;
                    path.pop();
                    continue;
                };
                visited_edges[node] += 1;
                if let Some(depth) = depths[next] {
                    return Some(path.drain(depth..).rev().collect());
                }
                path.push(next);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::End::{Done, Refused, Unknown};
    use super::*;

    fn transaction(
        invoked: u64,
        end: End,
        appends: usize,
        reads: &[(usize, usize)],
    ) -> Transaction {
        Transaction { invoked, end, follows: None, appends, reads: reads.to_vec() }
    }

    /// Checks transactions that have left these lists. A cycle comes back sorted.
    fn check(transactions: &[Transaction], lists: &[&[Id]]) -> Result<(), Anomaly> {
        let mut history = History { transactions: transactions.to_vec(), ..History::default() };
        for (key, list) in lists.iter().enumerate() {
            history.observe(key, list)?;
        }
        let mut verdict = history.check();
        if let Err(Anomaly::Cycle(ids)) = &mut verdict {
            ids.sort_unstable();
        }
        verdict
    }

    #[test]
    fn a_concurrent_reader_may_see_all_of_a_transaction_or_none_but_not_half() {
        let verdict = |first, second| {
            let reader = transaction(2, Done(3), 0, &[(0, first), (1, second)]);
            check(&[transaction(1, Done(4), 2, &[(0, 0)]), reader], &[&[0], &[0]])
        };
        assert_eq!((verdict(0, 0), verdict(1, 1)), (Ok(()), Ok(())));
        assert_eq!(verdict(1, 0), Err(Anomaly::Cycle(vec![0, 1])));
        assert_eq!(verdict(2, 1), Err(Anomaly::ReadTooMuch(1)));
    }

    #[test]
    fn a_read_sees_each_write_that_returned_before_its_call_and_none_from_the_future() {
        let verdict = |invoked, len| {
            let reader = transaction(invoked, Done(invoked + 1), 0, &[(0, len)]);
            let bystander = transaction(11, Done(21), 0, &[]);
            check(&[transaction(10, Done(20), 1, &[]), reader, bystander], &[&[0]])
        };
        assert_eq!((verdict(15, 0), verdict(30, 1)), (Ok(()), Ok(())));
        assert_eq!(verdict(30, 0), Err(Anomaly::Cycle(vec![0, 1])));
        assert_eq!(verdict(1, 1), Err(Anomaly::Cycle(vec![0, 1])));
    }

    #[test]
    fn two_keys_have_their_common_writes_in_the_same_order() {
        let both = [transaction(1, Done(3), 2, &[]), transaction(2, Done(4), 2, &[])];
        assert_eq!(check(&both, &[&[1, 0], &[1, 0]]), Ok(()));
        assert_eq!(check(&both, &[&[0, 1], &[1, 0]]), Err(Anomaly::Cycle(vec![0, 1])));
    }

    #[test]
    fn write_skew_is_a_cycle() {
        let both = [transaction(1, Done(3), 1, &[(1, 0)]), transaction(2, Done(4), 1, &[(0, 0)])];
        assert_eq!(check(&both, &[&[0], &[1]]), Err(Anomaly::Cycle(vec![0, 1])));
    }

    #[test]
    fn a_later_reader_sees_the_unknown_write_that_an_earlier_one_has_seen_on_another_key() {
        let all = [
            transaction(1, Unknown, 2, &[]),
            transaction(2, Done(3), 0, &[(0, 1)]),
            transaction(4, Done(5), 0, &[(1, 0)]),
        ];
        assert_eq!(check(&all[..2], &[&[0], &[0]]), Ok(()));
        assert_eq!(check(&all, &[&[0], &[0]]), Err(Anomaly::Cycle(vec![0, 1, 2])));
    }

    #[test]
    fn a_pipeline_keeps_its_order_unless_a_result_is_unknown() {
        let verdict = |end| {
            let second = Transaction { follows: Some(0), ..transaction(2, Done(7), 1, &[]) };
            let reader = transaction(3, Done(4), 0, &[(0, 0), (1, 1)]);
            check(&[transaction(1, end, 1, &[]), second, reader], &[&[0], &[1]])
        };
        assert_eq!(verdict(Unknown), Ok(()));
        assert_eq!(verdict(Done(6)), Err(Anomaly::Cycle(vec![0, 1, 2])));
    }

    #[test]
    fn a_transaction_is_done_whole_and_once_or_not_at_all() {
        let verdict = |end, lists: &[&[Id]]| check(&[transaction(1, end, 2, &[])], lists);
        assert_eq!((verdict(Unknown, &[]), verdict(Refused, &[])), (Ok(()), Ok(())));
        assert_eq!(verdict(Done(2), &[]), Err(Anomaly::Partial(0)));
        assert_eq!(verdict(Unknown, &[&[0]]), Err(Anomaly::Partial(0)));
        assert_eq!(verdict(Done(2), &[&[0, 0]]), Err(Anomaly::DoneTwice(0)));
        assert_eq!(verdict(Refused, &[&[0], &[0]]), Err(Anomaly::DoneThoughRefused(0)));
        assert_eq!(verdict(Unknown, &[&[7]]), Err(Anomaly::Invented(7)));
    }

    #[test]
    fn each_list_of_a_key_is_a_prefix_of_the_longest() {
        let mut history = History::default();
        for list in [&[3][..], &[3, 1, 2], &[3, 1], &[]] {
            assert_eq!(history.observe(0, list), Ok(()));
        }
        assert_eq!(history.observe(0, &[3, 1, 4]), Err(Anomaly::Diverged([2, 4])));
    }
}
