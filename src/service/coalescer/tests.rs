//! The parts and predecessors of coalesced writes.

use nodesync_base::types::{NodeId, Outcome, RequestId};

use super::*;

struct Nowhere;

impl Inbox for Nowhere {
    fn put(&self, _: Ticket, _: Answer) -> bool {
        false
    }

    fn wake(&self) {}
}

fn coalescer() -> Coalescer {
    Coalescer::new(Arc::new(Nowhere), Duration::from_secs(1), &Limits::default())
}

fn write(coalescer: &mut Coalescer, client: usize, run: &'static str, follows: bool) {
    coalescer.add(Requester { follows, ..Requester::new(client, 1) }, Request::Write(run.into()));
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
    assert!(!coalescer.may_follow(1, &long, 1) && !coalescer.is_due(Now(0)));
    coalescer.hurry(1);
    assert_eq!(propose(&mut coalescer, 2), b"b");
    assert!(coalescer.may_follow(1, &long, 1));
}

#[test]
fn a_new_client_gets_no_answer_of_the_one_that_had_its_place() {
    let (mut coalescer, mut own) = (coalescer(), Vec::new());
    write(&mut coalescer, 0, "sent", false);
    propose(&mut coalescer, 1);
    write(&mut coalescer, 0, "unsent", true);
    coalescer.forget(0);
    write(&mut coalescer, 0, "new", false);
    propose(&mut coalescer, 2);
    assert_eq!(coalescer.latest_write(0), Some(Predecessor { seq: 2, part: 1 }));
    for (ticket, numbers) in [(0, 1..2), (1, 2..4)] {
        let answer = Answer::Outcomes(numbers.map(Outcome::Integer).collect(), 1);
        coalescer.answered(ticket, answer).unwrap().split(|requester, answer| {
            if let (0, ClientAnswer::Outcomes(outcomes, _)) = (requester.client, answer) {
                own.extend(outcomes);
            }
        });
    }
    assert_eq!(own, [Outcome::Integer(3)]);
}

#[test]
fn congestion_ends_with_the_answer() {
    let mut coalescer = coalescer();
    coalescer.add(Requester::new(0, 1), Request::Write(vec![0; CONGESTED_BYTES].into()));
    propose(&mut coalescer, 1);
    assert!(coalescer.is_congested());
    assert!(coalescer.answered(0, Answer::Outcomes(Vec::new(), 1)).is_some());
    assert!(!coalescer.is_congested());
}
