//! The parts and predecessors of coalesced writes, and requests that several loops share.

use std::sync::mpsc::{Receiver, Sender, channel};

use nodesync_base::types::{NodeId, Outcome, Rejected, RequestId};

use super::*;
use crate::ClientAnswer;

struct Nowhere;

impl Inbox for Nowhere {
    fn put(&self, _: Ticket, _: Answer) -> bool {
        false
    }

    fn wake(&self) {}
}

const TIMEOUT: Duration = Duration::from_secs(1);

fn coalescer() -> Coalescer {
    let mut coalescer = Coalescer::new(TIMEOUT, &Limits::default());
    coalescer.add_loop(Arc::new(Nowhere));
    coalescer
}

/// Each loop has ten numbers: the client 12 belongs to the loop 1.
fn client(number: usize) -> LoopClient {
    LoopClient { io_loop: number / 10, key: number % 10 }
}

fn write(coalescer: &mut Coalescer, number: usize, run: &'static str, follows: bool) {
    let requester = Requester { follows, ..Requester::new(client(number), 1) };
    coalescer.add(requester, Request::Write(run.into()));
}

/// Sends the only batch as the proposal `seq`, and returns its bytes.
fn propose(coalescer: &mut Coalescer, seq: u64) -> Vec<u8> {
    let mut proposed = Vec::new();
    coalescer.ask(Now(0), |requests| {
        let [(Request::Write(batch), _)] = &requests[..] else { panic!("{requests:?}") };
        proposed = batch.to_vec();
        vec![RequestHandle::Write(RequestId { node: NodeId(1), boot: 1, seq })]
    });
    proposed
}

fn after(seq: u64, part: u32) -> Vec<u8> {
    Command::After(After { predecessor: Predecessor { seq, part } }).to_vec()
}

#[test]
fn a_write_joins_the_unsent_part_of_its_client_and_names_a_sent_one() {
    let mut coalescer = coalescer();
    for (client, run, follows) in [(0, "a", false), (1, "b", false), (0, "A", true)] {
        write(&mut coalescer, client, run, follows);
    }
    assert_eq!(propose(&mut coalescer, 7), b"aAb");
    for (client, run, follows) in [(2, "c", false), (1, "b", true), (3, "d", false), (1, "B", true)]
    {
        write(&mut coalescer, client, run, follows);
    }
    let parts = [b"c".to_vec(), [after(7, 0), b"bB".to_vec()].concat(), b"d".to_vec()];
    assert_eq!(propose(&mut coalescer, 9), parts.join(Boundary::ENCODED));
    write(&mut coalescer, 3, "D", true);
    assert_eq!(propose(&mut coalescer, 10), [after(9, 2), b"D".to_vec()].concat());
}

#[test]
fn a_run_that_does_not_fit_beside_its_predecessor_ends_the_delay_of_that() {
    let (mut coalescer, long) = (coalescer(), Bytes::from(vec![0; LONG_BATCH_BYTES]));
    coalescer.delay_eagerly();
    write(&mut coalescer, 0, "a", false);
    propose(&mut coalescer, 1);
    write(&mut coalescer, 1, "b", false);
    assert!(!coalescer.may_follow(client(1), &long, 1) && !coalescer.is_due(Now(0)));
    coalescer.hurry(client(1));
    assert_eq!(propose(&mut coalescer, 2), b"b");
    assert!(coalescer.may_follow(client(1), &long, 1));
}

#[test]
fn a_new_client_gets_no_answer_of_the_one_that_had_its_place() {
    let (mut coalescer, mut own) = (coalescer(), Vec::new());
    write(&mut coalescer, 0, "sent", false);
    propose(&mut coalescer, 1);
    write(&mut coalescer, 0, "unsent", true);
    coalescer.forget(client(0));
    write(&mut coalescer, 0, "new", false);
    propose(&mut coalescer, 2);
    assert_eq!(coalescer.latest_write(client(0)), Some(Predecessor { seq: 2, part: 1 }));
    for (ticket, numbers) in [(0, 1..2), (1, 2..4)] {
        let answer = Answer::Outcomes(numbers.map(Outcome::Integer).collect(), 1);
        coalescer.answered(0, ticket, answer).unwrap().split(|requester, answer| {
            if let (0, ClientAnswer::Outcomes(outcomes, _)) = (requester.client.key, answer) {
                own.extend(outcomes);
            }
        });
    }
    assert_eq!(own, [Outcome::Integer(3)]);
}

#[test]
fn congestion_ends_with_the_answer() {
    let mut coalescer = coalescer();
    coalescer.add(Requester::new(client(0), 1), Request::Write(vec![0; CONGESTED_BYTES].into()));
    propose(&mut coalescer, 1);
    assert!(coalescer.is_congested());
    assert!(coalescer.answered(0, 0, Answer::Outcomes(Vec::new(), 1)).is_some());
    assert!(!coalescer.is_congested());
}

struct Mailbox(Sender<(Ticket, Answer)>);

impl Inbox for Mailbox {
    fn put(&self, ticket: Ticket, answer: Answer) -> bool {
        self.0.send((ticket, answer)).unwrap();
        false
    }

    fn wake(&self) {}
}

/// A coalescer of three loops, with the mail of each.
struct ThreeLoops(Coalescer, [Receiver<(Ticket, Answer)>; 3]);

impl ThreeLoops {
    fn new() -> ThreeLoops {
        let mut coalescer = Coalescer::new(TIMEOUT, &Limits::default());
        let mail = [(); 3].map(|()| {
            let (sender, mail) = channel();
            coalescer.add_loop(Arc::new(Mailbox(sender)));
            mail
        });
        ThreeLoops(coalescer, mail)
    }

    /// Sends the only request that is due.
    fn ask(&mut self, seq: u64) -> (Request, ReplyTo) {
        let mut asked = Vec::new();
        self.0.ask(Now(0), |requests| {
            asked = requests;
            vec![RequestHandle::Write(RequestId { node: NodeId(1), boot: 1, seq })]
        });
        assert_eq!(asked.len(), 1);
        asked.remove(0)
    }

    /// Lets a loop take its mail, and describes what each of its clients gets.
    fn take_mail(&mut self, io_loop: usize) -> Vec<String> {
        let mut got = Vec::new();
        for (ticket, answer) in self.1[io_loop].try_iter() {
            let Some(answer) = self.0.answered(io_loop, ticket, answer) else { continue };
            answer.split(|requester, own| got.push(format!("{}: {own:?}", requester.client.key)));
        }
        got
    }
}

#[test]
fn the_writes_of_several_loops_share_a_batch_and_each_loop_gets_its_own_outcomes() {
    let mut loops = ThreeLoops::new();
    for (client, run, follows) in
        [(20, "a", false), (0, "b", false), (21, "c", false), (20, "A", true), (1, "d", false)]
    {
        write(&mut loops.0, client, run, follows);
    }
    let (Request::Write(batch), reply_to) = loops.ask(7) else { panic!("another request") };
    assert_eq!(batch, "bdaAc");
    assert_eq!(loops.0.latest_write(client(21)), Some(Predecessor { seq: 7, part: 0 }));
    assert_eq!(loops.0.latest_write(client(10)), None);

    let outcomes = (1..=5).map(Outcome::Integer).collect();
    reply_to.inbox.put(reply_to.ticket, Answer::Outcomes(outcomes, 9));
    let got = |key, number| format!("{key}: Outcomes([Integer({number})], 9)");
    assert_eq!(loops.take_mail(2), [got(0, 3), got(0, 4), got(1, 5)]);
    assert!(loops.take_mail(1).is_empty());
    assert_eq!(loops.take_mail(0), [got(0, 1), got(1, 2)]);
    assert_eq!(loops.0.deadline(0), None);
}

#[test]
fn a_write_waits_until_the_siblings_in_other_loops_have_their_answers() {
    let mut loops = ThreeLoops::new();
    loops.0.delay_eagerly();
    write(&mut loops.0, 0, "a", false);
    write(&mut loops.0, 10, "b", false);
    let (_, reply_to) = loops.ask(1);
    write(&mut loops.0, 20, "c", false);
    // Only the loop of the waiting write wakes up for the end of the delay.
    assert!(loops.0.deadline(2) < loops.0.deadline(0));
    reply_to.inbox.put(reply_to.ticket, Answer::Outcomes(vec![Outcome::Done; 2], 1));
    loops.take_mail(0);
    assert!(!loops.0.is_due(Now(0)));
    loops.take_mail(1);
    assert!(loops.0.is_due(Now(0)));
}

#[test]
fn a_shared_request_is_cancelled_once_and_each_client_gets_one_answer() {
    let mut loops = ThreeLoops::new();
    for number in [10, 0] {
        loops.0.add(Requester::new(client(number), 0), Request::Read);
    }
    let (_, reply_to) = loops.ask(1);
    reply_to.inbox.put(reply_to.ticket, Answer::MayRead);
    assert_eq!(loops.take_mail(0), ["0: MayRead"]);

    let (overdue, refusal) = (Now(0) + TIMEOUT, Rejected::NoLeader.into());
    let mut answers = loops.0.take_overdue(overdue).cancel(|_| Some(Answer::Unserved(refusal)));
    assert_eq!(answers.iter().count(), 1);
    answers.deliver();
    assert!(loops.0.take_overdue(overdue).is_empty());
    assert!(loops.take_mail(0).is_empty());
    assert_eq!(loops.take_mail(1), ["0: MayRead"]);
}

#[test]
fn a_request_without_an_answer_keeps_nothing_of_later_ones() {
    let mut loops = ThreeLoops::new();
    loops.0.add(Requester::new(client(0), 0), Request::Read);
    loops.ask(1);
    for seq in 2..100 {
        loops.0.add(Requester::new(client(1), 0), Request::Read);
        let (_, reply_to) = loops.ask(seq);
        reply_to.inbox.put(reply_to.ticket, Answer::MayRead);
        assert_eq!(loops.take_mail(0).len(), 1);
    }
    assert_eq!((loops.0.waiting.len(), loops.0.timed.len()), (1, 1));
}
