//! Queues: lists, sets, sorted sets and streams whose elements are all different.
//!
//! A search for an order would have to guess how pushes that overlap took effect, long before the
//! pops tell. But where no two elements are equal, an impossible history has a few operations that
//! contradict each other by themselves, in one of a few ways (Henzinger, Sezgin and Vafeiadis,
//! *Aspect-Oriented Linearizability Proofs*, 2013; Emmi and Enea, *Sound, Complete, and Tractable
//! Linearizability Monitoring for Concurrent Collections*, 2018):
//!
//! - **Doubled.** An element leaves the queue more often than it has come, or comes from nowhere.
//! - **Lost.** An element has come, nobody has taken it, and in the end it is not there.
//! - **Passed over.** An element is certainly in the queue, and a client gets one that is behind
//!   it, or none.
//!
//! An operation without a known result may have taken elements. A client that waits for an element
//! may leave just when one is taken for it; then the node puts it back a little later. Such an
//! operation is an *excuse*: it explains why as many elements as it takes are missing, but no more.
//! So each element that needs an excuse must find one of its own.
//!
//! Left out: the place of an element that was given back, until it is taken again.

pub mod streams;

use std::collections::BTreeMap;

use nodesync_base::types::parse_integer;

use crate::linearizability::history::NEVER;
use crate::linearizability::{Action, Operation, Seen};

/// The type of a queue. It decides which element is taken next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueKind {
    /// The one that has come first.
    List,
    /// Any.
    Set,
    /// The one with the lowest score.
    SortedSet,
    /// The one that has come first, for a consumer group: see [`streams`].
    Stream,
}

/// A command on a queue. The queue of a list has a second list beside it, of the elements that are
/// worked on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueStep {
    /// LPUSH, SADD or ZADD INCR: puts in new elements. A sorted set takes them one by one.
    Put(Vec<Vec<u8>>),
    /// RPOP, SPOP or ZPOPMIN: takes up to this many elements.
    Take(u64),
    /// BRPOP or BZPOPMIN: takes an element, and waits for it up to this many milliseconds.
    Await(u64),
    /// LMOVE: takes an element to work on it.
    Begin,
    /// BLMOVE: the same, and waits for it.
    AwaitWork(u64),
    /// LREM: the work on this element is done.
    Finish(Vec<u8>),
    /// LMOVE: the element whose work has begun last is the next one again.
    GiveBack,
    /// XAUTOCLAIM: another consumer gets elements that are worked on. They stay so.
    Claim,
    /// All elements: those in the queue, and those that are worked on.
    Look,
}

use QueueKind::{List, Set, SortedSet, Stream};
use QueueStep::{Await, AwaitWork, Begin, Claim, Finish, GiveBack, Look, Put, Take};

impl QueueStep {
    /// The step that ends a client's work on an element: it `is_done`, or left to others.
    pub fn ending(kind: QueueKind, element: Vec<u8>, is_done: bool) -> QueueStep {
        match kind {
            _ if is_done => Finish(element),
            Stream => Claim,
            _ => GiveBack,
        }
    }
}

/// The score of an element, which is a number. A later one may have a lower score.
pub(super) fn score(element: &[u8]) -> i64 {
    parse_integer(element).unwrap_or_default().wrapping_mul(7_919).rem_euclid(1_009)
}

/// The keys behind a queue.
pub fn keys(kind: QueueKind, key: &[u8]) -> Vec<Vec<u8>> {
    let work = (kind == List).then(|| [key, b":work"].concat());
    [key.to_vec()].into_iter().chain(work).collect()
}

/// The commands of a step. The last one has the result.
pub fn commands(kind: QueueKind, step: &QueueStep, key: &[u8]) -> Vec<Vec<Vec<u8>>> {
    let work = &[key, b":work"].concat()[..];
    let command =
        |words: &[&[u8]]| -> Vec<Vec<u8>> { words.iter().map(|it| it.to_vec()).collect() };
    let seconds = |millis: &u64| format!("{}.{:03}", millis / 1_000, millis % 1_000).into_bytes();
    vec![match (kind, step) {
        (Stream, _) | (_, Claim) => return streams::commands(step, key),
        (List, Put(names)) => [command(&[b"LPUSH", key]), names.clone()].concat(),
        (Set, Put(names)) => [command(&[b"SADD", key]), names.clone()].concat(),
        (SortedSet, Put(names)) => {
            let score = names.first().map_or(0, |name| score(name)).to_string();
            [command(&[b"ZADD", key, b"INCR", score.as_bytes()]), names.clone()].concat()
        }
        (_, Take(count)) => {
            let name = [&b"RPOP"[..], b"SPOP", b"ZPOPMIN"][kind as usize];
            command(&[name, key, count.to_string().as_bytes()])
        }
        (SortedSet, Await(millis)) => command(&[b"BZPOPMIN", key, &seconds(millis)]),
        (_, Await(millis)) => command(&[b"BRPOP", key, &seconds(millis)]),
        (_, Begin) => command(&[b"LMOVE", key, work, b"RIGHT", b"LEFT"]),
        (_, AwaitWork(millis)) => {
            command(&[b"BLMOVE", key, work, b"RIGHT", b"LEFT", &seconds(millis)])
        }
        (_, Finish(name)) => command(&[b"LREM", work, b"1", name]),
        (_, GiveBack) => command(&[b"LMOVE", work, key, b"LEFT", b"RIGHT"]),
        (_, Look) => {
            let all = keys(kind, key).into_iter().map(|key| match kind {
                List | Stream => command(&[b"LRANGE", &key, b"0", b"-1"]),
                Set => command(&[b"SMEMBERS", &key]),
                SortedSet => command(&[b"ZRANGE", &key, b"0", b"-1"]),
            });
            let (begin, end) = (command(&[b"MULTI"]), command(&[b"EXEC"]));
            return [begin].into_iter().chain(all).chain([end]).collect();
        }
    }]
}

/// The result of a step, from its reply: the elements that it has found, as a list. `None` if the
/// step must not get such a reply.
pub fn result(kind: QueueKind, step: &QueueStep, reply: &Seen) -> Option<Seen> {
    // Each element comes once. So a set must count it as new, and a sum is what was added.
    let has_score = |name: &[u8], found: &[u8]| *found == *score(name).to_string().as_bytes();
    let with_scores = |items: &[Seen]| {
        let names = items.chunks(2).map(|pair| match pair {
            [Seen::Value(name), Seen::Value(found)] if has_score(name, found) => {
                Some(Seen::Value(name.clone()))
            }
            _ => None,
        });
        names.collect::<Option<_>>().map(Seen::List)
    };
    match (step, reply) {
        _ if kind == Stream => streams::result(step, reply),
        (Put(_), Seen::Integer(_)) if kind == List => Some(Seen::Done),
        (Put(names), Seen::Integer(new)) => (*new == names.len() as i64).then_some(Seen::Done),
        (Put(names), Seen::Value(sum)) => has_score(names.first()?, sum).then_some(Seen::Done),
        (Finish(_), Seen::Integer(0 | 1)) => Some(reply.clone()),
        (Put(_) | Finish(_), _) => None,
        (Await(_), Seen::List(items)) if kind == SortedSet => with_scores(items.get(1..)?),
        (Await(_), Seen::List(items)) => Some(Seen::List(items.get(1..)?.to_vec())),
        (Take(_), Seen::List(items)) if kind == SortedSet => with_scores(items),
        (Take(_) | Look, Seen::List(_)) => Some(reply.clone()),
        (Begin | AwaitWork(_) | GiveBack, Seen::Value(_)) => Some(Seen::List(vec![reply.clone()])),
        (Look, _) => None,
        (_, Seen::Nil) => Some(Seen::List(Vec::new())),
        _ => None,
    }
}

/// The places of a few operations that contradict each other. None if the history is possible, or
/// is not that of a queue.
pub fn contradiction(operations: &[Operation]) -> Vec<usize> {
    let history = QueueHistory::new(operations);
    let doubled = history.elements.values().find_map(|element| history.doubled(element));
    let mut places = doubled.or_else(|| history.unexcused()).unwrap_or_default();
    places.sort_unstable();
    places.dedup();
    places
}

/// A command on a queue with its result.
struct Answered<'a> {
    /// The place of its operation.
    at: usize,
    step: &'a QueueStep,
    /// The elements that it has found in the queue.
    names: Vec<&'a [u8]>,
}

/// What a history tells of an element. Numbers are the places of operations.
#[derive(Debug, Default)]
struct Element {
    /// The operation that puts it in, and its place among the elements of that one.
    put: Option<(usize, usize)>,
    /// The first moment at which it has certainly come.
    known: Option<u64>,
    /// Those that have taken it out of the queue.
    taken: Vec<usize>,
    /// Those that have left it nowhere.
    removed: Vec<usize>,
    given_back: Vec<usize>,
    /// True if it may be finished.
    may_be_finished: bool,
    /// The number of times that it is there in the end: in the queue, and in work.
    left: [usize; 2],
}

/// The history of a queue, element by element.
struct QueueHistory<'a> {
    kind: QueueKind,
    operations: &'a [Operation],
    answered: Vec<Answered<'a>>,
    elements: BTreeMap<&'a [u8], Element>,
    excuses: Vec<Excuse>,
    /// The number of elements that may have been given back.
    lost_backs: usize,
    /// The last operation that has seen all elements.
    end: Option<usize>,
}

/// An operation that may have taken an element from this time on, and what has become of it then.
#[derive(Clone, Copy, Debug)]
struct Excuse {
    since: u64,
    fates: &'static [Fate],
}

/// What has become of an element that somebody has taken unseen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Gone,
    IsBack,
    InWork,
}

/// An element that was not in the queue, though no known operation has taken it.
struct Need {
    fate: Fate,
    /// It was not there at this time, …
    before: u64,
    /// … as these operations show.
    shown_by: Vec<usize>,
}

/// The elements in a result.
fn names(seen: &Seen) -> Vec<&[u8]> {
    match seen {
        Seen::Value(name) => vec![name],
        Seen::List(items) => items.iter().flat_map(names).collect(),
        _ => Vec::new(),
    }
}

impl<'a> QueueHistory<'a> {
    fn new(operations: &'a [Operation]) -> QueueHistory<'a> {
        let is_look = |action: &(Action, _)| matches!(action, (Action::Queue(_, Look), Some(_)));
        let looks = operations.iter().enumerate().filter(|(_, it)| it.actions.iter().any(is_look));
        let end = looks.max_by_key(|(_, look)| look.invoked).map(|(at, _)| at);
        let (elements, answered, excuses) = Default::default();
        let kind = List;
        let mut history =
            QueueHistory { kind, operations, answered, elements, excuses, lost_backs: 0, end };
        for (at, operation) in operations.iter().enumerate() {
            for (action, seen) in &operation.actions {
                let Action::Queue(kind, step) = action else { continue };
                history.kind = *kind;
                history.note_excuse(operation, step, seen.as_ref());
                history.note(at, step, seen.as_ref());
            }
        }
        history
    }

    /// Notes the elements that an operation may have taken unseen.
    fn note_excuse(&mut self, operation: &Operation, step: &QueueStep, seen: Option<&Seen>) {
        use Fate::{Gone, InWork, IsBack};
        let (fates, count): (&[Fate], _) = match (step, seen) {
            (Take(count), None) => (&[Gone], *count),
            (Await(_), None) => (&[Gone, IsBack], 1),
            // Its time was over, and the node puts back what comes later.
            (Await(_), Some(seen)) if names(seen).is_empty() => (&[IsBack], 1),
            (Begin | AwaitWork(_), None) => (&[InWork, IsBack], 1),
            (AwaitWork(_), Some(seen)) if names(seen).is_empty() => (&[InWork, IsBack], 1),
            (GiveBack, None) => return self.lost_backs += 1,
            _ => return,
        };
        let excuse = Excuse { since: operation.invoked, fates };
        self.excuses.extend((0..count).map(|_| excuse));
    }

    fn note(&mut self, at: usize, step: &'a QueueStep, seen: Option<&'a Seen>) {
        let returned = self.operations[at].returned;
        match (step, seen) {
            (Put(names), _) => {
                for (place, name) in names.iter().enumerate() {
                    let element = self.see(name, returned);
                    element.put = Some((at, place));
                }
            }
            (Finish(name), Some(Seen::Integer(1))) => self.see(name, returned).removed.push(at),
            (Finish(name), None) => self.see(name, None).may_be_finished = true,
            (Finish(_) | Claim, _) | (_, None) => {}
            (Look, Some(lists)) => {
                let lists = if let Seen::List(lists) = lists { &lists[..] } else { &[] };
                let is_end = self.end == Some(at);
                for (place, list) in lists.iter().enumerate() {
                    for name in names(list) {
                        self.see(name, returned).left[place] += usize::from(is_end);
                    }
                }
                let names = lists.first().map(names).unwrap_or_default();
                self.answered.push(Answered { at, step, names });
            }
            (GiveBack, Some(seen)) => {
                names(seen).iter().for_each(|it| self.see(it, returned).given_back.push(at));
            }
            (Take(_) | Await(_) | Begin | AwaitWork(_), Some(seen)) => {
                let names = names(seen);
                for name in &names {
                    let element = self.see(name, returned);
                    element.taken.push(at);
                    if matches!(step, Take(_) | Await(_)) {
                        element.removed.push(at);
                    }
                }
                self.answered.push(Answered { at, step, names });
            }
        }
    }

    /// An element that was certainly put in by this time, if there is one.
    fn see(&mut self, name: &'a [u8], by: Option<u64>) -> &mut Element {
        let element = self.elements.entry(name).or_default();
        element.known = element.known.into_iter().chain(by).min();
        element
    }

    /// Operations that show an element too often, or before it has come.
    fn doubled(&self, element: &Element) -> Option<Vec<usize>> {
        let Element { put, taken, removed, given_back, left: [waiting, working], .. } = element;
        let came = 1 + given_back.len() + self.lost_backs;
        let is_early =
            put.is_none_or(|(put, _)| element.known < Some(self.operations[put].invoked));
        let is_twice = removed.len() + waiting + working > 1 || taken.len() + waiting > came;
        if element.known.is_none() || !is_early && !is_twice {
            return None;
        }
        let end = self.end.filter(|_| waiting + working > 0);
        let put = put.map(|(put, _)| put);
        Some([&taken[..], removed, given_back].concat().into_iter().chain(put).chain(end).collect())
    }

    /// Matches excuses with the elements that need one. Returns the operations that show an element
    /// without excuse.
    fn unexcused(&self) -> Option<Vec<usize>> {
        let needs: Vec<Need> = self.elements.iter().filter_map(|it| self.need(it)).collect();
        let mut used_by = vec![None; self.excuses.len()];
        let mut places = 0..needs.len();
        let unexcused = places.find(|need| {
            let mut tried = vec![false; self.excuses.len()];
            !self.find_excuse(&needs, *need, &mut used_by, &mut tried)
        })?;
        Some(needs[unexcused].shown_by.clone())
    }

    /// Finds an excuse that is free, or whose user can have another one (Kuhn's algorithm).
    fn find_excuse(
        &self,
        needs: &[Need],
        need: usize,
        used_by: &mut [Option<usize>],
        tried: &mut [bool],
    ) -> bool {
        let Need { fate, before, .. } = needs[need];
        for (at, excuse) in self.excuses.iter().enumerate() {
            if tried[at] || excuse.since >= before || !excuse.fates.contains(&fate) {
                continue;
            }
            tried[at] = true;
            if used_by[at].is_none_or(|other| self.find_excuse(needs, other, used_by, tried)) {
                used_by[at] = Some(need);
                return true;
            }
        }
        false
    }

    /// The excuse that an element needs, if any.
    fn need(&self, (name, element): (&&'a [u8], &Element)) -> Option<Need> {
        let ((put, _), known) = (element.put?, element.known?);
        let Element { taken, removed, given_back, left: [waiting, working], .. } = element;
        let first_taken = taken.iter().copied().min_by_key(|at| self.operations[*at].invoked);
        // Until then the element was in the queue.
        let until = first_taken.map_or(NEVER, |at| self.operations[at].invoked);
        let passed = self.answered.iter().filter_map(|answered| {
            let returned = self.operations[answered.at].returned?;
            let behind = self.passes_over(answered, name, element)?;
            // It may come behind another one in the very result that takes it.
            let is_taken = taken.len() == 1 && answered.names.contains(name);
            let is_late = returned >= until && !is_taken;
            (!is_late).then(|| (returned, [answered.at].into_iter().chain(behind)))
        });
        let passed = passed.min_by_key(|(returned, _)| *returned);
        let may_be_back = given_back.len() + self.lost_backs > 0;
        let is_lost = self.end.is_some_and(|end| known < self.operations[end].invoked)
            && removed.is_empty()
            && waiting + working == 0
            && !element.may_be_finished;
        let is_moved = *working > 0 && taken.len() <= given_back.len();
        let end = self.end.filter(|_| is_lost || *working + *waiting > 0);
        let mut shown_by: Vec<usize> = [put].into_iter().chain(first_taken).chain(end).collect();
        if is_lost || is_moved {
            let fate = if is_lost { Fate::Gone } else { Fate::InWork };
            // Only the worker that has it can finish it.
            let before = if taken.is_empty() || may_be_back { NEVER } else { 0 };
            return Some(Need { fate, before, shown_by });
        }
        let (before, shown) = passed?;
        shown_by.extend(shown);
        Some(Need { fate: Fate::IsBack, before, shown_by })
    }

    /// If this result shows that the element was not in the queue: the operation that has put in
    /// what was found instead, if there is one.
    fn passes_over(
        &self,
        answered: &Answered<'_>,
        name: &[u8],
        element: &Element,
    ) -> Option<Option<usize>> {
        let invoked = self.operations[answered.at].invoked;
        let was_there = element.known.is_some_and(|known| known < invoked);
        let has_it = answered.names.contains(&name);
        let found_less = match answered.step {
            Take(count) => (answered.names.len() as u64) < *count,
            Begin => answered.names.is_empty(),
            Look => return (was_there && !has_it).then_some(None),
            _ => false,
        };
        if found_less && was_there && !has_it {
            return Some(None);
        }
        let before = answered.names.iter().take_while(|other| **other != name);
        let mut behind = before.filter_map(|other| {
            let (put, place) = self.elements.get(other)?.put?;
            let is_behind = match self.kind {
                Set => false,
                SortedSet => was_there && score(name) < score(other),
                List | Stream => match element.put {
                    Some((own, own_place)) if own == put => own_place < place,
                    _ => element.known.is_some_and(|known| known < self.operations[put].invoked),
                },
            };
            is_behind.then_some(put)
        });
        behind.next().map(Some)
    }
}
