//! Blocked clients of one node, with a real store.

use std::task::Waker;

use nodesync_base::types::{
    Entry as LogEntry, Level, MemoryLimit, Payload, Proposal, Rejected, ReplyFormat, RequestId,
    Stamp, UnixTime, Unknown, Version,
};
use nodesync_base::values::{Entry, Kind, Score};
use nodesync_commands::{
    Command, Edit, EditCollection, End, FlushAll, LMove, PopFirst, Push, Query, QueryCollection,
    Range, ScoredWhen, ZAdd,
};
use nodesync_store::testing::requests::{apply, raise_level};
use nodesync_store::{Applied, Writer};

use super::*;
use crate::completion::Answer;

/// A node with its store, and the clients that wait there.
#[derive(Default)]
struct Node {
    pops: WaitingPops<&'static str>,
    writer: Writer,
    ids: BTreeMap<&'static str, BlockedId>,
    now: Now,
}

fn encoded(command: &Command<'_>) -> Bytes {
    let mut bytes = Vec::new();
    command.encode(&mut bytes);
    bytes.into()
}

fn words(text: &str) -> Vec<&[u8]> {
    text.split_whitespace().map(str::as_bytes).collect()
}

/// The elements in an outcome, as text.
fn texts(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Value(value) => String::from_utf8_lossy(value).into_owned(),
        Outcome::All(parts) => parts.iter().map(texts).collect::<Vec<_>>().join(": "),
        Outcome::Elements(elements) => {
            let text = |entry: Entry<'_>| String::from_utf8_lossy(entry.first).into_owned();
            elements.entries().map(text).collect::<Vec<_>>().join(" ")
        }
        other => format!("{other:?}"),
    }
}

impl Node {
    fn wait_for(
        &mut self,
        client: &'static str,
        names: &str,
        (kind, end, count): (Kind, End, u64),
    ) {
        let command = Command::PopFirst(PopFirst { kind, keys: words(names), end, count });
        let pop = Arc::new(BlockingPop::new(&command));
        self.ids.insert(client, self.pops.join(self.now, client, pop, false));
    }

    fn wait(&mut self, client: &'static str, names: &str) {
        self.wait_for(client, names, (Kind::List, End::Left, 1));
    }

    /// Applies commands as the next entry of the log.
    fn apply(&mut self, commands: Bytes) -> Vec<Outcome> {
        let index = self.writer.applied().index + 1;
        let id = RequestId { node: NodeId(1), boot: 1, seq: index };
        let proposal = Proposal { id, floor: index, commands };
        let stamp = Stamp::new(Version(index << 8), UnixTime(1_000));
        let payload = Payload::Batch { stamp, proposal };
        self.writer.want_filled(true);
        let applied = self.writer.apply(&LogEntry { index, term: 1, payload }, true).unwrap();
        self.pops.changed(self.writer.filled());
        let Applied::Done(outcomes) = applied else { panic!("{applied:?}") };
        outcomes
    }

    fn push(&mut self, key: &str, elements: &str) {
        let (elements, end) = (words(elements), End::Right);
        let edit = Edit::Push(Push { elements, end, only_existing: false });
        self.apply(encoded(&Command::EditCollection(EditCollection { key: key.as_bytes(), edit })));
    }

    fn list(&self, key: &str) -> String {
        let query = Query::Range(Range { start: 0, end: -1, shown: ReplyFormat::Names });
        let (key, kind) = (key.as_bytes(), Kind::List);
        texts(&self.writer.store().read(&Command::QueryCollection(QueryCollection {
            key,
            kind,
            query,
        })))
    }

    fn request(&mut self) -> Option<Bytes> {
        let store = self.writer.store();
        match self
            .pops
            .next_work(self.now, &store, UnixTime(1_000), Waker::noop())
            .requests
            .pop()?
        {
            (BATCH, Request::Write(commands)) => Some(commands),
            other => panic!("one group forwards nothing: {other:?}"),
        }
    }

    /// Serves clients until there is no request. Returns the clients in order, with their
    /// elements.
    fn serve(&mut self) -> String {
        let mut served = Vec::new();
        while let Some(request) = self.request() {
            let answer = Answer::Outcomes(self.apply(request), 1);
            for client in self.pops.answered(self.now, BATCH, answer).woken {
                served.push(format!("{client} {}", self.take(client)));
            }
        }
        served.join(", ")
    }

    fn take(&mut self, client: &str) -> String {
        match self.pops.state(self.ids[client], false) {
            PopState::Popped(Ok(outcome)) => texts(&outcome),
            other => format!("{other:?}"),
        }
    }

    fn leave(&mut self, client: &str) {
        self.pops.leave(self.ids[client]);
    }
}

#[test]
fn clients_are_served_in_the_order_in_which_they_came() {
    let mut node = Node::default();
    for client in ["c1", "c2", "c3"] {
        node.wait(client, "a");
    }
    assert_eq!(node.serve(), "", "there is no element");
    node.push("other", "x");
    assert_eq!(node.pops.next_at(), None);
    node.push("a", "1 2");
    let request = node.request().expect("two can be served");
    // An element that arrives meanwhile waits for the answer.
    node.push("a", "3");
    assert_eq!(node.request(), None);
    let outcomes = node.apply(request);
    assert_eq!(outcomes.len(), 2);
    assert_eq!(
        node.pops.answered(node.now, BATCH, Answer::Outcomes(outcomes, 1)).woken,
        ["c1", "c2"]
    );
    assert_eq!([node.take("c1"), node.take("c2")], ["a: 1", "a: 2"]);
    assert_eq!(node.serve(), "c3 a: 3");
    assert_eq!(node.pops.state(node.ids["c3"], false), PopState::Nothing);
    assert!(node.pops.is_empty() && node.pops.queues.by_key().is_empty());
}

#[test]
fn a_pop_that_the_only_group_sends_back_joins_the_next_batch() {
    let mut node = Node::default();
    node.wait("c1", "a");
    node.push("a", "1");
    let sent_back = Outcome::Elsewhere(node.request().unwrap().to_vec().into());
    let answer = Answer::Outcomes(vec![sent_back], 1);
    assert!(node.pops.answered(node.now, BATCH, answer).woken.is_empty());
    assert_eq!(node.serve(), "c1 a: 1");
}

#[test]
fn the_first_pop_of_a_later_client_serves_the_earlier_one() {
    let mut node = Node::default();
    node.wait("c1", "a");
    let pop = Arc::clone(&node.pops.clients[&node.ids["c1"]].pop);
    node.ids.insert("c2", node.pops.join(node.now, "c2", Arc::clone(&pop), true));
    for (client, element) in [("c1", "1"), ("c2", "2")] {
        node.now += FIRST_POP_AFTER;
        let work =
            node.pops.next_work(node.now, &node.writer.store(), UnixTime(1_000), Waker::noop());
        let [(ticket, Request::Forwarded(_))] = work.requests[..] else { panic!("{work:?}") };
        node.push("a", element);
        let answer = Answer::Outcomes(node.apply(pop.command.clone()), 1);
        assert_eq!(node.pops.answered(node.now, ticket, answer).woken, [client]);
        assert_eq!(node.take(client), format!("a: {element}"));
    }
    assert!(node.pops.is_empty());
}

#[test]
fn a_client_with_several_keys_is_served_once_and_leaves_all_queues() {
    let mut node = Node::default();
    node.wait("c1", "b a");
    node.wait("c2", "a");
    node.push("a", "1");
    node.push("b", "2");
    // The first key of the command wins, so the element of the other key is free again.
    assert_eq!(node.serve(), "c1 b: 2, c2 a: 1");
    assert!(node.pops.is_empty() && node.pops.queues.by_key().is_empty());
}

#[test]
fn clients_get_only_what_they_wait_for() {
    let mut node = Node::default();
    node.wait_for("set", "a", (Kind::SortedSet, End::Left, 1));
    node.wait_for("many", "a", (Kind::List, End::Right, 2));
    node.wait("one", "a");
    node.push("a", "1 2 3");
    assert_eq!(node.serve(), "many a: 3 2, one a: 1");
    let members =
        [(1.0, &b"m"[..]), (2.0, b"n")].map(|(score, name)| (Score::new(score).unwrap(), name));
    let (when, counts_changes, increments) = (ScoredWhen::default(), false, false);
    let edit = Edit::ZAdd(ZAdd { members: members.into(), when, counts_changes, increments });
    node.apply(encoded(&Command::EditCollection(EditCollection { key: b"a", edit })));
    assert_eq!(node.serve(), "set a: m");
}

#[test]
fn a_client_keeps_its_position_if_another_node_was_faster_or_the_log_refuses() {
    let mut node = Node::default();
    node.wait("c1", "a");
    node.wait("c2", "a");
    node.push("a", "1 2");
    let late = node.request().expect("both can be served");
    node.apply(encoded(&Command::FlushAll(FlushAll::default())));
    let outcomes = node.apply(late);
    assert!(node.pops.answered(node.now, BATCH, Answer::Outcomes(outcomes, 1)).woken.is_empty());
    assert_eq!(node.request(), None);
    node.push("a", "3");
    node.request().expect("one can be served");
    let refused = Answer::Unserved(Rejected::NoLeader.into());
    assert!(node.pops.answered(node.now, BATCH, refused).woken.is_empty());
    assert_eq!(node.request(), None, "it would be refused again");
    node.now = node.pops.next_at().expect("there is a next time");
    node.request().expect("it is tried again");
    let lost = Answer::Unserved(Unknown::ResultLost.into());
    assert_eq!(node.pops.answered(node.now, BATCH, lost).woken, ["c1"]);
    assert!(node.take("c1").contains("ResultLost"));
    assert_eq!(node.serve(), "c2 a: 3");
}

#[test]
fn elements_of_clients_that_have_left_go_back_where_they_were() {
    let mut node = Node::default();
    node.wait("c1", "a");
    node.wait("c2", "a");
    node.wait_for("c3", "a", (Kind::List, End::Left, 2));
    node.wait_for("c4", "a", (Kind::List, End::Right, 2));
    node.leave("c1");
    node.push("a", "1 2 3 4 5 6");
    let request = node.request().expect("three can be served");
    assert_eq!(node.pops.state(node.ids["c3"], true), PopState::UnderWay);
    ["c2", "c3", "c4"].into_iter().for_each(|client| node.leave(client));
    let outcomes = node.apply(request);
    assert_eq!(node.list("a"), "4");
    assert!(node.pops.answered(node.now, BATCH, Answer::Outcomes(outcomes, 1)).woken.is_empty());
    assert_eq!((node.serve(), node.list("a")), (String::new(), "1 2 3 4 5 6".into()));
    assert!(node.pops.is_empty());
}

#[test]
fn an_element_goes_back_into_a_full_database_unless_a_member_is_too_old() {
    for (level, left) in [(Level::PUT_BACK, "1 2"), (Level::RELEASED, "2")] {
        let mut node = Node::default();
        raise_level(&mut node.writer, level);
        node.wait("c1", "a");
        node.push("a", "1 2");
        node.push("filler", &"x".repeat(100_000));
        let request = node.request().expect("it can be served");
        node.leave("c1");
        let outcomes = node.apply(request);
        assert!(
            node.pops.answered(node.now, BATCH, Answer::Outcomes(outcomes, 1)).woken.is_empty()
        );

        let back = node.request().expect("the element goes back");
        assert!(Command::decode_all(&back).flatten().all(|command| command.level() <= level));
        apply(&mut node.writer, back.into(), MemoryLimit::new(100_000, 400_000));
        assert_eq!(node.list("a"), left);
    }
}

#[test]
fn others_are_served_while_there_is_no_memory_to_put_an_element_back() {
    let mut node = Node::default();
    node.wait("c1", "a");
    node.push("a", "1 2");
    let request = node.request().expect("it can be served");
    let outcomes = node.apply(request);
    assert_eq!(node.pops.answered(node.now, BATCH, Answer::Outcomes(outcomes, 1)).woken, ["c1"]);
    // The client is served, but leaves before it takes its element.
    node.leave("c1");
    node.request().expect("the element goes back");
    let full = || Answer::Unserved(Rejected::OutOfMemory.into());
    assert!(node.pops.answered(node.now, BATCH, full()).woken.is_empty());
    node.wait("c2", "a");
    assert_eq!(node.serve(), "c2 a: 2");
    assert_eq!((node.list("a"), node.pops.next_at()), (String::new(), Some(node.pops.return_at)));
    node.now = node.pops.return_at;
    assert_eq!((node.serve(), node.list("a")), (String::new(), "1".into()));

    let from = (&b"a"[..], End::Left);
    let pop = Command::LMove(LMove { from, to: (b"b", End::Left) });
    let pop = BlockingPop::new(&pop);
    let id = node.pops.join(node.now, "move", Arc::new(pop), false);
    node.request().expect("it can be served");
    assert_eq!(node.pops.answered(node.now, BATCH, full()).woken, ["move"]);
    let refused = PopState::Popped(Err(Rejected::OutOfMemory.into()));
    assert_eq!(node.pops.state(id, false), refused);
}

#[test]
fn a_wait_ends_with_what_has_just_come() {
    let mut node = Node::default();
    node.wait("c1", "a b");
    node.wait("c2", "a");
    node.push("a", "1");
    assert_eq!(node.pops.state(node.ids["c1"], true), PopState::Nothing);
    assert_eq!(node.pops.queues.by_key().len(), 1);
    let request = node.request().expect("it can be served");
    let outcomes = node.apply(request);
    assert_eq!(node.pops.answered(node.now, BATCH, Answer::Outcomes(outcomes, 1)).woken, ["c2"]);
    assert!(matches!(node.pops.state(node.ids["c2"], true), PopState::Popped(Ok(_))));
    assert!(node.pops.is_empty());
}

#[test]
fn very_many_clients_are_served_in_parts_and_a_new_state_is_looked_at() {
    let mut node = Node::default();
    (0..2_500).for_each(|_| node.wait("x", "a"));
    assert_eq!(node.request(), None);
    let elements = vec!["e"; 5_000].join(" ");
    let mut other = Node::default();
    other.push("a", &elements);
    node.writer = other.writer;
    node.pops.all_changed();
    let mut served = Vec::new();
    while let Some(request) = node.request() {
        let outcomes = node.apply(request);
        served.push(node.pops.answered(node.now, BATCH, Answer::Outcomes(outcomes, 1)).woken.len());
    }
    assert_eq!(served, [1_000, 1_000, 500]);
}

#[test]
fn a_waiting_client_has_its_turn_before_other_groups_without_a_missed_pop() {
    use nodesync_store::Found;

    let (mut node, key) = (Node::default(), Key::from(&b"jobs"[..]));
    let queue = Awaited::Elements(Kind::List).queue(&key);
    let ahead_after_pop_of = |node: &mut Node, caller| {
        node.pops.note_pops(node.now, None, &[PopAttempt { queue, caller, found: Found::Here }]);
        node.pops.rivals_of_callers(&key, queue)[0]
    };
    let (own, other) = (None, Some((2, NodeId(2))));
    node.pops.follow_turns();
    assert_eq!(ahead_after_pop_of(&mut node, other), 0, "no client waits here");
    node.wait("worker", "jobs");
    let ahead = [other, own, other, other].map(|caller| ahead_after_pop_of(&mut node, caller));
    assert_eq!(ahead, [1, 0, 1, 1]);
}

#[cfg(debug_assertions)] // Only such a build counts steps.
#[test]
fn a_consumer_that_blocks_does_not_look_at_the_other_groups_of_its_stream() {
    use nodesync_base::values::steps;
    use nodesync_store::testing::requests;

    let steps_beside = |groups: usize| {
        let (mut node, mut last) = (Node::default(), 0);
        for group in 0..=groups {
            node.apply(requests::encoded(&format!("XGROUP CREATE s {group} $ MKSTREAM")).into());
        }
        for group in 0..=groups {
            let poll = requests::encoded(&format!("XREADGROUP GROUP {group} c STREAMS s >"));
            let poll = Command::decode_all(&poll).next().unwrap().unwrap();
            node.pops.join(node.now, "consumer", Arc::new(BlockingPop::new(&poll)), false);
            let (store, before) = (node.writer.store(), steps::counted());
            let work = node.pops.next_work(node.now, &store, UnixTime(1_000), Waker::noop());
            assert!(work.requests.is_empty());
            last = steps::counted() - before;
        }
        last
    };
    let (few, many) = (steps_beside(100), steps_beside(400));
    assert!(many < 2 * few + 500, "{few} and {many} steps");
}

#[test]
fn a_consumer_that_blocks_leaves_work_only_if_an_entry_has_come_since_its_poll() {
    use nodesync_store::testing::requests;

    let mut node = Node::default();
    node.apply(requests::encoded("XGROUP CREATE s g $ MKSTREAM").into());
    let block = |node: &mut Node| {
        let poll = requests::encoded("XREADGROUP GROUP g c STREAMS s >");
        let pop = Arc::new(BlockingPop::new(&Command::decode_all(&poll).next().unwrap().unwrap()));
        let id = node.pops.join(node.now, "consumer", Arc::clone(&pop), false);
        node.pops.look_after_join(node.now, &node.writer.store(), UnixTime(1_000), &pop);
        id
    };
    let idle = block(&mut node);
    assert_eq!(node.pops.next_at(), None);
    node.pops.leave(idle);
    node.apply(requests::encoded("XADD s 1-1 field value").into());
    block(&mut node);
    assert!(node.request().is_some());
}
