//! A shell that fails, cancels a write, or stamps one.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use nodesync_base::rng::Rng;
use nodesync_base::types::{Entry, Payload, Proposal};
use nodesync_commands::{Command, FlushAll, Merge};
use nodesync_raft::replica::{Envelope, JobNo, Recovered, Settings, WalRecord};
use nodesync_store::Writer;

use super::*;
use crate::{CancelToken, CancellableInbox, CommandClassifier};

/// Counts the effects that leave the shell.
#[derive(Default)]
struct Left(usize);

impl Outside for Left {
    fn persist(&mut self, _: Vec<WalRecord>, _: Vec<Envelope>, _: JobNo) {
        self.0 += 1;
    }

    fn post(&mut self, _: Envelope) {
        self.0 += 1;
    }

    fn pull(&mut self, _: NodeId) {
        self.0 += 1;
    }

    fn apply(&mut self, _: ApplyWork) {
        self.0 += 1;
    }

    fn poke(&mut self, _: Alarm) {}
}

const LONG: Now = Now(60_000_000);

/// The shell of a cluster's only member, which founds the cluster and leads at its first alarm.
fn shell() -> Shell {
    let settings = Settings::new(NodeId(1), vec![NodeId(1)]);
    let replica =
        Replica::new(Now(0), settings, Recovered::default(), Rng::new(1), &CommandClassifier);
    Shell::new(replica, Writer::new().store())
}

/// One turn in which the election alarm rings: the number of effects, and the failure.
fn ring(shell: &mut Shell) -> (usize, Option<FatalError>) {
    let (mut left, mut after) = (Left::default(), AfterStep::default());
    shell.begin_turn();
    shell.step(LONG, Input::Alarm(Alarm::Heartbeat));
    shell.step(LONG, Input::Alarm(Alarm::Election));
    shell.route(&mut left, &mut after);
    (left.0, after.failure)
}

#[test]
fn nothing_leaves_a_replica_whose_invariant_is_broken() {
    assert!(ring(&mut shell()).0 > 0, "a sound one campaigns");
    let mut shell = shell();
    shell.effects.fatal = Some("two and two are five".into());
    let (left, failure) = ring(&mut shell);
    assert_eq!((left, failure), (0, Some(FatalError::Broken("two and two are five".into()))));
    assert_eq!(ring(&mut shell).0, 0, "nor in any later turn");
}

#[test]
fn nothing_leaves_after_a_turn_that_did_not_end() {
    let mut shell = shell();
    shell.begin_turn();
    shell.step(LONG, Input::Alarm(Alarm::Election));
    // The panic ends the thread, but its lock is free again.
    assert!(shell.pull(LONG, NodeId(1), 1).is_none());
    let (left, failure) = ring(&mut shell);
    assert!(left == 0 && matches!(failure, Some(FatalError::Broken(_))), "{left}, {failure:?}");
    assert_eq!(ring(&mut shell), (0, None), "nor in any later turn; it is reported once");
}

#[test]
fn an_eventual_write_is_newer_than_a_batch_that_has_risen_above_its_stamp() {
    // The leader's clock lags behind that of the node which has stamped the merged write.
    let merged = Write::new(Version::new(1 << 40, 1), b"k", Some(b"1"));
    let commands = Command::Merge(Merge { write: merged }).to_vec().into();
    let id = RequestId { node: NodeId(2), boot: 1, seq: 1 };
    let proposal = Proposal { id, floor: 1, commands };
    let payload = Payload::Batch { stamp: Stamp::default(), proposal };
    let (mut writer, mut shell) = (Writer::new(), shell());
    writer.apply(&Entry { index: 1, term: 1, payload }, false).unwrap();
    shell.store = writer.store();
    ring(&mut shell);
    shell.step(LONG, Input::Clock(LONG.0));

    let reply_to = ReplyTo { inbox: Arc::<Told>::default(), ticket: 0, deadline: LONG };
    let deletion = Write::new(Version::default(), b"k", None);
    shell.ask(LONG, Request::Stamp(vec![deletion]), reply_to);
    let [(_, stamped)] = &shell.effects.stamped[..] else { panic!("{:?}", shell.effects) };
    assert!(stamped[0].version() > writer.latest().version, "{stamped:?}");
}

/// An inbox that keeps the answers.
#[derive(Default)]
struct Told(AtomicU64);

impl crate::Inbox for Told {
    fn put(&self, _: crate::Ticket, answer: Answer) -> bool {
        assert!(matches!(answer, Answer::Unserved(_)), "{answer:?}");
        self.0.fetch_add(1, Ordering::Relaxed);
        false
    }

    fn wake(&self) {}
}

/// A client that has closed its connection once the flag is set.
impl CancelToken for AtomicBool {
    fn is_cancelled(&self) -> bool {
        self.load(Ordering::Relaxed)
    }
}

#[test]
fn a_write_that_is_cancelled_on_its_way_to_the_shell_is_answered_and_not_proposed() {
    for is_cancelled in [false, true] {
        let (mut shell, told) = (shell(), Arc::<Told>::default());
        ring(&mut shell);
        let token = Arc::new(AtomicBool::new(is_cancelled));
        let inbox = Arc::new(CancellableInbox { inbox: Arc::clone(&told) as _, token });
        let write = Request::Write(Command::FlushAll(FlushAll::default()).to_vec().into());
        let mut after = AfterStep::default();
        shell.begin_turn();
        let handle = shell.ask(LONG, write, ReplyTo { inbox, ticket: 0, deadline: LONG });
        shell.route(&mut Left::default(), &mut after);
        after.complete(&Writer::new().store(), |_| {});
        assert_eq!(shell.waits_for(handle), !is_cancelled);
        assert_eq!(told.0.load(Ordering::Relaxed), u64::from(is_cancelled));
    }
}

#[test]
fn a_failed_shell_answers_every_request_and_names_no_snapshot_to_rely_on() {
    let (mut shell, told) = (shell(), Arc::<Told>::default());
    assert!(shell.snapshot().is_some());
    shell.effects.unusable = Some(Unusable::Diverged(7));
    for (ticket, request) in [Request::Read, Request::Write(Bytes::new())].into_iter().enumerate() {
        let (mut left, mut after) = (Left::default(), AfterStep::default());
        shell.begin_turn();
        let inbox = Arc::clone(&told) as Arc<dyn crate::Inbox>;
        shell.ask(LONG, request, ReplyTo { inbox, ticket: ticket as u64, deadline: LONG });
        shell.route(&mut left, &mut after);
        after.complete(&Writer::new().store(), |_| {});
        assert_eq!(told.0.load(Ordering::Relaxed), ticket as u64 + 1);
    }
    assert!(shell.snapshot().is_none() && shell.waiting().len() == 0);
}
