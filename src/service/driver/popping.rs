//! The part of a driver that serves BLPOP and its relatives.
//!
//! An element that is there is popped by an ordinary write. Otherwise the client joins the queues
//! of its keys, and the node pops for it: see [`pops`](crate::service::pops).

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use super::waiting::{UNBLOCKED, waiting_time};
use super::{Activity, Next, SessionDriver};
use crate::clock::Now;
use crate::protocol::{BlockingPop, Reply, Unblocked};
use crate::service::completion::ClientAnswer;
use crate::service::node_view::NodeView;
use crate::service::pops::{BlockedId, PopState, Popped};
use crate::service::shell::Request;
use crate::store::Store;
use crate::store::slot::slot_number;
use crate::types::{Awaited, Failure, Key, Outcome};

/// A client whose time is over while a pop for it is under way waits for that outcome, but no
/// longer than this. Otherwise the element would have to go back. It is enough for a new leader.
const PATIENCE: Duration = Duration::from_millis(500);

/// The memory of an entry in the queue of a key, approximately.
const QUEUE_ENTRY_BYTES: usize = 200;

/// A client's blocking pop.
pub(super) struct Popping {
    pop: Arc<BlockingPop>,
    /// `None`: it waits for ever.
    deadline: Option<Now>,
    stage: Stage,
    /// True once it has counted as blocked.
    has_waited: bool,
    /// True until the first request of a consumer, which is due also without an element.
    must_ask: bool,
    /// True until a strong XREAD has asked for a tick.
    may_tick: bool,
}

enum Stage {
    /// The keys must be looked at. `is_sure` if this node knows all elements that were there when
    /// the command came.
    Look { is_sure: bool },
    /// A request is under way.
    Asked,
    /// It has found no element, and this node's store would not know better.
    Missed,
    /// The client is in the queues of its keys.
    Queued(BlockedId),
    /// Its time is over, but a pop for it is under way. It waits until this time.
    Overdue(BlockedId, Now),
}

impl Popping {
    pub fn new(
        pop: Arc<BlockingPop>,
        now: Now,
        patience: Option<Duration>,
        is_strong: bool,
    ) -> Popping {
        let deadline = patience.map(|patience| now + patience);
        let (stage, must_ask) = (Stage::Look { is_sure: !is_strong }, pop.is_of_consumer());
        Popping { pop, deadline, stage, has_waited: false, must_ask, may_tick: is_strong }
    }

    /// The memory of the pop, with its entries in queues.
    pub fn own_bytes(&self) -> usize {
        let keys = self.pop.keys.iter().map(|key| key.len() + QUEUE_ENTRY_BYTES);
        self.pop.own_bytes() + keys.sum::<usize>()
    }
}

impl SessionDriver {
    /// True while the client is in the queues of keys, or has not taken the element that it got.
    pub fn is_blocked_on_keys(&self) -> bool {
        self.blocked_id().is_some()
    }

    fn blocked_id(&self) -> Option<BlockedId> {
        let Activity::Pop(popping) = &self.activity else { return None };
        let (Stage::Queued(id) | Stage::Overdue(id, _)) = popping.stage else { return None };
        Some(id)
    }

    /// Continues a blocking pop. Returns the client's next need until it has its reply.
    pub(super) fn pop(&mut self, view: &impl NodeView, mut popping: Box<Popping>) -> Option<Next> {
        match popping.stage {
            Stage::Look { .. }
                if popping.has_waited && self.session.refuse_unpermitted(&popping.pop) =>
            {
                self.count_wait(view);
                None
            }
            Stage::Look { is_sure: true }
                if popping.pop.only_reads() && !needs_log(view, &popping.pop) =>
            {
                let meets_overdue =
                    |it: &Store| it.meets_overdue(&popping.pop.command, view.clock());
                if popping.may_tick && view.store().is_some_and(meets_overdue) {
                    (popping.stage, popping.may_tick) = (Stage::Asked, false);
                    return self.ask(Activity::Pop(popping), Request::ReadAfterTick);
                }
                let outcome = view.read(&popping.pop.decoded(), view.clock());
                let popping = self.finish_unless_nil(view, popping, outcome)?;
                self.join_queues(view, popping, false)
            }
            // Its own pop could take an element that is on its way to an earlier client.
            Stage::Look { .. } if !popping.must_ask && is_behind_others(view, &popping.pop) => {
                self.join_queues(view, popping, true)
            }
            Stage::Look { is_sure } => {
                let is_due = mem::take(&mut popping.must_ask) || needs_log(view, &popping.pop);
                let request = if is_due || may_pop(view, &popping.pop) {
                    Request::Write(popping.pop.command.clone())
                } else if is_sure {
                    return self.join_queues(view, popping, false);
                } else {
                    // An element may be in the log that this node has not applied yet.
                    Request::Read
                };
                popping.stage = Stage::Asked;
                self.ask(Activity::Pop(popping), request)
            }
            Stage::Missed => self.join_queues(view, popping, false),
            Stage::Asked => {
                self.activity = Activity::Pop(popping);
                None
            }
            Stage::Queued(id) => self.wait_in_queues(view, popping, id),
            Stage::Overdue(id, until) => match view.pop_state(id, true) {
                PopState::Popped(popped) => self.end_pop(view, popped),
                PopState::Forwarded if waiting_time(view) < Now(u64::MAX) => {
                    self.sleep(Activity::Pop(popping), Next::WaitWhileOpen(None))
                }
                PopState::UnderWay | PopState::Forwarded if view.now() < until => {
                    self.sleep(Activity::Pop(popping), Next::WaitWhileOpen(Some(until)))
                }
                PopState::UnderWay | PopState::Forwarded | PopState::Nothing | PopState::Denied => {
                    view.leave_queues(id);
                    self.end_without_element(view)
                }
            },
        }
    }

    fn join_queues(
        &mut self,
        view: &impl NodeView,
        mut popping: Box<Popping>,
        must_ask: bool,
    ) -> Option<Next> {
        popping.stage = Stage::Queued(view.block_on_keys(&popping.pop, must_ask));
        self.pop(view, popping)
    }

    fn wait_in_queues(
        &mut self,
        view: &impl NodeView,
        mut popping: Box<Popping>,
        id: BlockedId,
    ) -> Option<Next> {
        let is_over = popping.deadline.is_some_and(|deadline| view.now() >= deadline);
        if is_over || view.is_stopping() || view.unblocked().is_some() {
            popping.stage = Stage::Overdue(id, view.now() + PATIENCE);
            return self.pop(view, popping);
        }
        match view.pop_state(id, false) {
            PopState::Popped(popped) => return self.end_pop(view, popped),
            PopState::Denied => return self.look_again(view, popping),
            PopState::Nothing | PopState::UnderWay | PopState::Forwarded => {}
        }
        let until = popping.deadline;
        self.sleep(Activity::Pop(popping), Next::WaitWhileOpen(until))
    }

    /// Begins a pop anew whose client has left its queues.
    fn look_again(&mut self, view: &impl NodeView, mut popping: Box<Popping>) -> Option<Next> {
        (popping.stage, popping.has_waited) = (Stage::Look { is_sure: false }, true);
        self.pop(view, popping)
    }

    /// Ends a blocking pop whose time is over.
    fn end_without_element(&mut self, view: &impl NodeView) -> Option<Next> {
        // Nil would mean that there was no element. The client can ask another node.
        if view.is_stopping() {
            return Some(Next::Close);
        }
        let is_error = view.unblocked() == Some(Unblocked::WithError);
        // For all forms alike, also those whose reply is a single element.
        let nothing = if is_error { Reply::error(UNBLOCKED) } else { Reply::NullArray };
        self.session.finish_ask(nothing);
        self.count_wait(view);
        None
    }

    /// Takes the answer to the request of a blocking pop.
    pub(super) fn take_pop(
        &mut self,
        view: &impl NodeView,
        popping: Box<Popping>,
        answer: ClientAnswer<'_>,
    ) {
        let has_popped = matches!(answer, ClientAnswer::Outcomes(..));
        let popped = match answer {
            ClientAnswer::Outcomes(mut outcomes, _) => outcomes.pop().unwrap_or(Outcome::Nil),
            ClientAnswer::Unserved(unserved) => Outcome::Failed(Failure::Unserved(unserved)),
            _ => Outcome::Nil,
        };
        if let Some(mut popping) = self.finish_unless_nil(view, popping, popped) {
            let has_missed = has_popped && needs_log(view, &popping.pop);
            popping.stage = if has_missed { Stage::Missed } else { Stage::Look { is_sure: true } };
            self.activity = Activity::Pop(popping);
        }
    }

    /// Replies with the outcome of an attempt. Returns the pop instead if it has found nothing.
    fn finish_unless_nil(
        &mut self,
        view: &impl NodeView,
        mut popping: Box<Popping>,
        outcome: Outcome,
    ) -> Option<Box<Popping>> {
        match outcome {
            Outcome::Nil => {}
            // From now on `$` means this moment.
            Outcome::Names(ids) => popping.pop = Arc::new(popping.pop.behind(&ids)),
            outcome => {
                if popping.has_waited {
                    view.end_wait();
                }
                self.session.finish_pop(Ok(outcome));
                return None;
            }
        }
        Some(popping)
    }

    /// Ends the wait of a blocking pop with what the node has popped.
    fn end_pop(&mut self, view: &impl NodeView, popped: Popped) -> Option<Next> {
        self.session.finish_pop(popped);
        self.count_wait(view);
        None
    }

    /// Counts a pop that has waited, without the time of its wait, as Redis does. Nobody may find
    /// the client served and its command not counted.
    fn count_wait(&mut self, view: &impl NodeView) {
        self.session.note_time(Duration::ZERO);
        self.report(view);
        view.end_wait();
    }

    /// Leaves the queues, because the client has left.
    pub(super) fn leave_queues(&mut self, view: &impl NodeView) {
        if let Some(id) = self.blocked_id() {
            view.leave_queues(id);
        }
    }
}

/// True if another group owns one of the keys.
fn is_elsewhere(view: &impl NodeView, pop: &BlockingPop) -> bool {
    let Some(layout) = view.store().and_then(Store::layout) else { return false };
    let mut is_elsewhere = false;
    pop.decoded().for_each_key(&mut |key| is_elsewhere |= !layout.holds(slot_number(key)));
    is_elsewhere
}

/// True if the pop takes elements that other clients of this node wait for, and needs another
/// group.
fn is_behind_others(view: &impl NodeView, pop: &BlockingPop) -> bool {
    !pop.only_reads() && is_elsewhere(view, pop) && view.has_blocked_clients(&pop.keys)
}

/// True if the pop is likely to get an element at once, or an error. False while other clients
/// are blocked on its keys.
fn may_pop(view: &impl NodeView, pop: &BlockingPop) -> bool {
    if pop.only_reads() {
        return false;
    }
    let count = |(key, awaited): (&Key, &Awaited)| view.read(&awaited.count(key), view.clock());
    match pop.wants().map(count).find(|count| *count != Outcome::Integer(0)) {
        Some(Outcome::Integer(_)) => !view.has_blocked_clients(&pop.keys),
        is_wrong_type => is_wrong_type.is_some(),
    }
}

/// True if this node cannot tell whether a pop should wait: another group has its keys, a
/// transaction has locked one, or the cluster follows a source, and its log would refuse the pop.
fn needs_log(view: &impl NodeView, pop: &BlockingPop) -> bool {
    let is_refused = |store: &Store| match pop.only_reads() {
        true => store.is_copying(),
        false => store.is_following(),
    };
    let is_locked = |store: &Store| store.is_blocked(&pop.command);
    is_elsewhere(view, pop) || view.store().is_some_and(|it| is_refused(it) || is_locked(it))
}
