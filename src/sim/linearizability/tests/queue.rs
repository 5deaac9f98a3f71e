//! Histories of simulated queues: the sound ones must be possible, and the others not.

use nodesync_base::rng::Rng;

use crate::linearizability::queue::QueueKind::{List, Set, SortedSet};
use crate::linearizability::queue::QueueStep::*;
use crate::linearizability::queue::{QueueKind, QueueStep, commands, result, score};
use crate::linearizability::tests::*;

/// A mistake of a queue, which it makes once.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Mistake {
    Doubles,
    Loses,
    TakesTheSecond,
}

struct Queue<'a> {
    kind: QueueKind,
    /// The next one comes first.
    waiting: Vec<Vec<u8>>,
    work: Vec<Vec<u8>>,
    /// Elements that were taken for clients that had left.
    held: Vec<Vec<u8>>,
    rng: &'a mut Rng,
    mistake: Option<Mistake>,
}

impl Queue<'_> {
    fn put(&mut self, name: Vec<u8>, is_new: bool) {
        let place = match self.kind {
            SortedSet => self.waiting.partition_point(|other| score(other) < score(&name)),
            _ if is_new => self.waiting.len(),
            _ => 0,
        };
        self.waiting.insert(place, name);
    }

    fn take(&mut self) -> Option<Vec<u8>> {
        let len = self.waiting.len();
        let mistake = if len > 2 && self.rng.chance(1, 4) { self.mistake.take() } else { None };
        if mistake == Some(Mistake::Loses) {
            self.waiting.remove(0);
        }
        let len = self.waiting.len();
        let place = match self.kind {
            Set => self.rng.below(len.max(1) as u64) as usize,
            _ => usize::from(mistake == Some(Mistake::TakesTheSecond)),
        };
        let taken = (place < len).then(|| self.waiting.remove(place))?;
        if mistake == Some(Mistake::Doubles) {
            self.waiting.insert(0, taken.clone());
        }
        Some(taken)
    }

    fn act(&mut self, step: &QueueStep) -> Seen {
        let found: Vec<Vec<u8>> = match step {
            Put(names) => {
                names.iter().for_each(|name| self.put(name.clone(), true));
                return Seen::Done;
            }
            Finish(name) => {
                let place = self.work.iter().position(|other| other == name);
                place.map(|place| self.work.remove(place));
                return Seen::Integer(place.is_some().into());
            }
            QueueStep::Claim => return Seen::Done,
            Look => {
                let mut lists = vec![listed(&self.waiting), listed(&self.work)];
                lists.truncate(if self.kind == List { 2 } else { 1 });
                return Seen::List(lists);
            }
            // The client has left, or its time is over: what comes now goes back later.
            Await(_) if self.rng.chance(1, 5) => {
                let held = self.take();
                self.held.extend(held);
                Vec::new()
            }
            Take(count) => (0..*count).map_while(|_| self.take()).collect(),
            Await(_) => self.take().into_iter().collect(),
            Begin | AwaitWork(_) => {
                let taken = self.take();
                self.work.splice(0..0, taken.clone());
                taken.into_iter().collect()
            }
            GiveBack if self.work.is_empty() => Vec::new(),
            GiveBack => {
                let name = self.work.remove(0);
                self.put(name.clone(), false);
                vec![name]
            }
        };
        listed(&found)
    }
}

fn listed(names: &[Vec<u8>]) -> Seen {
    Seen::List(names.iter().cloned().map(Seen::Value).collect())
}

/// The history that some clients see of a queue, with one of `lost` results lost.
fn history(seed: u64, kind: QueueKind, mistake: Option<Mistake>, lost: u64) -> Vec<Operation> {
    let (mut rng, mut choices) = (Rng::new(seed), Rng::new(!seed));
    let (waiting, work, held) = Default::default();
    let mut queue = Queue { kind, waiting, work, held, rng: &mut rng, mistake };
    let (mut open, mut done): (Vec<(Operation, bool)>, Vec<Operation>) = Default::default();
    let (mut moment, mut next, mut begun) = (0, 0, Vec::new());
    while done.len() < 60 {
        moment += 1;
        if open.len() < 5 {
            let is_list = kind == List;
            let step = match choices.below(12) {
                0..6 => {
                    let count = if kind == SortedSet { 1 } else { 1 + choices.below(2) };
                    let names = (0..count).map(|at| (next + at).to_string().into_bytes()).collect();
                    next += count;
                    Put(names)
                }
                6 => Await(5),
                7 if is_list => Begin,
                8 if is_list => AwaitWork(5),
                9 if !begun.is_empty() => Finish(begun.swap_remove(0)),
                10 if is_list => GiveBack,
                _ => Take(1 + choices.below(2)),
            };
            let actions = vec![(Action::Queue(kind, step), None)];
            open.push((Operation { invoked: moment, returned: None, actions }, false));
        }
        if choices.chance(1, 3) && !queue.held.is_empty() {
            let name = queue.held.remove(0);
            queue.put(name, false);
        }
        let at = choices.below(open.len() as u64) as usize;
        let (operation, has_happened) = &mut open[at];
        let (Action::Queue(_, step), seen) = &mut operation.actions[0] else { unreachable!() };
        if !*has_happened && !choices.chance(1, 2 * lost) {
            *seen = Some(queue.act(step));
            *has_happened = true;
            continue;
        }
        let (mut operation, has_happened) = open.swap_remove(at);
        if has_happened && !choices.chance(1, 2 * lost) {
            operation.returned = Some(moment);
            if let (Action::Queue(_, Begin | AwaitWork(_)), Some(Seen::List(found))) =
                &operation.actions[0]
                && let [Seen::Value(name)] = &found[..]
            {
                begun.push(name.clone());
            }
        } else {
            operation.actions[0].1 = None;
        }
        done.push(operation);
    }
    for (mut operation, _) in open {
        operation.actions[0].1 = None;
        done.push(operation);
    }
    for name in std::mem::take(&mut queue.held) {
        queue.put(name, false);
    }
    let look = (Action::Queue(kind, Look), Some(queue.act(&Look)));
    let (invoked, returned) = (moment + 1, Some(moment + 2));
    done.push(Operation { invoked, returned, actions: vec![look] });
    done.sort_by_key(|operation| operation.invoked);
    done
}

#[test]
fn what_a_sound_queue_shows_is_possible() {
    for kind in [List, Set, SortedSet] {
        for (seed, lost) in (0..nodesync_base::testing::rounds(1_500))
            .flat_map(|seed| [(seed, 5), (seed, 50), (seed, 1 << 40)])
        {
            let history = history(seed, kind, None, lost);
            let part = explain(history.clone(), 0);
            let lines: String = part.iter().map(|operation| format!("{operation}\n")).collect();
            assert!(part.is_empty(), "{kind:?}, seed {seed}, lost {lost}:\n{lines}");
        }
    }
}

#[test]
fn a_mistake_of_a_queue_is_found_and_explained_by_a_few_operations() {
    for mistake in [Mistake::Doubles, Mistake::Loses, Mistake::TakesTheSecond] {
        for kind in [List, Set, SortedSet] {
            if kind == Set && mistake == Mistake::TakesTheSecond {
                continue;
            }
            let mut found = 0;
            for seed in 0..200 {
                let part = explain(history(seed, kind, Some(mistake), 100), 0);
                assert!(part.len() <= 16, "{part:?}");
                found += usize::from(!part.is_empty());
                assert_eq!(check(part.clone(), 0) == Verdict::Impossible, !part.is_empty());
            }
            // Most histories can be explained: a client without a reply may have taken the element.
            assert!(found > 10, "{mistake:?} of a {kind:?}: {found} of 200");
        }
    }
}

fn spelt(kind: QueueKind, step: &QueueStep) -> String {
    let words = commands(kind, step, b"q").concat();
    words.iter().map(|word| String::from_utf8_lossy(word)).collect::<Vec<_>>().join(" ")
}

#[test]
fn steps_are_spelt_as_the_protocol_wants_them_and_replies_are_understood() {
    let one = || vec![b"1".to_vec()];
    for (kind, step, words) in [
        (List, Put(vec![b"1".to_vec(), b"2".to_vec()]), "LPUSH q 1 2"),
        (Set, Put(one()), "SADD q 1"),
        (SortedSet, Put(one()), "ZADD q INCR 856 1"),
        (Set, Take(2), "SPOP q 2"),
        (SortedSet, Await(1_050), "BZPOPMIN q 1.050"),
        (List, AwaitWork(5), "BLMOVE q q:work RIGHT LEFT 0.005"),
        (List, Finish(b"1".to_vec()), "LREM q:work 1 1"),
        (List, GiveBack, "LMOVE q:work q LEFT RIGHT"),
        (Set, Look, "MULTI SMEMBERS q EXEC"),
    ] {
        assert_eq!(spelt(kind, &step), words);
    }
    let list = |texts: &[&str]| Seen::List(texts.iter().map(|text| value(text)).collect());
    let pop = [(SortedSet, Await(5), list(&["q", "1", "856"])), (List, Begin, value("1"))];
    for (kind, step, reply) in pop {
        assert_eq!(result(kind, &step, &reply), Some(list(&["1"])));
    }
    // The element was there already.
    assert_eq!(result(Set, &Put(one()), &Seen::Integer(0)), None);
    assert_eq!(result(SortedSet, &Put(one()), &value("1712")), None);
    assert_eq!(result(SortedSet, &Take(1), &list(&["1", "1712"])), None);
}
