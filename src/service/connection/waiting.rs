//! The wait of the oldest run: which kind each piece of work needs.

use std::mem;
use std::time::Duration;

use nodesync_base::types::glob::Glob;
use nodesync_protocol::{NodeRequest, Reply};

use super::admission::{self, Hold};
use super::cold_window::ColdWindow;
use super::context::{Polled, RunContext, layout_revision};
use super::events::{AwaitedEvent, add_key_sizes, await_master};
use super::exchange::{Exchange, ask_groups, configure, propose};
use super::popping::PopWait;
use super::psync::PsyncWait;
use super::rdb::RdbTransfer;
use super::reading::ReadWait;
use super::scripting::JobWait;
use super::searching::SearchWait;
use super::writing::{StampWait, WriteWait};
use super::{Next, wrong_password_delay};
use crate::completion::ClientAnswer;
use crate::connection::session::Work;
use crate::feed::Following;
use crate::forwarding::forwarded::{
    ChangesQuery, ForwardedRequest, ListenRequest, RoutedCommand, SubscribersQuery,
};
use crate::node_view::NodeView;
use crate::pubsub::notifications::keyspace_topics;
use crate::shell::Request;
use crate::wait::{SyncWait, Wait};

const ONE_GROUP: &str = "ERR this cluster has one group: start another one with --extend";

/// What the oldest run waits for. A wait is polled until it asks for something, and then rests
/// until it takes the answer.
#[derive(Default)]
pub(super) enum RunWait {
    /// Nothing: the session has the next work.
    #[default]
    Idle,
    /// Work that has not begun.
    Held(Box<Work>),
    /// A command waits for the feature level.
    Level,
    Read(ReadWait),
    Write(WriteWait),
    Stamp(StampWait),
    Job(JobWait),
    Pop(Box<PopWait>),
    Search(Box<SearchWait>),
    Rdb(RdbTransfer),
    Psync(Box<PsyncWait>),
    Event(AwaitedEvent),
    Exchange(Exchange),
    ColdWindow(Box<ColdWindow>),
    /// The connection closes without a reply to its work.
    Disconnect,
}

impl RunWait {
    /// Continues the wait.
    pub fn poll(&mut self, cx: &mut RunContext, view: &impl NodeView) -> Polled {
        match self {
            RunWait::Held(work) => {
                let work = mem::replace(&mut **work, Work::Wait);
                *self = RunWait::Idle;
                self.begin(cx, view, work)
            }
            RunWait::Level => admission::await_level(cx, view),
            RunWait::Read(reading) => reading.poll(cx, view),
            RunWait::Write(writing) => writing.poll(cx, view),
            RunWait::Stamp(stamping) => stamping.poll(),
            RunWait::Job(scripting) => scripting.poll(cx, view),
            RunWait::Pop(popping) => popping.poll(cx, view),
            RunWait::Search(searching) => searching.poll(cx, view),
            RunWait::Rdb(transfer) => transfer.poll(cx, view),
            RunWait::Psync(replica) => replica.poll(cx, view),
            RunWait::Event(event) => event.poll(cx, view),
            RunWait::ColdWindow(window) => window.poll(cx, view),
            RunWait::Disconnect => Polled::Need(Next::Close),
            RunWait::Idle | RunWait::Exchange(_) => {
                unreachable!("it has nothing to continue")
            }
        }
    }

    /// Takes the answer to the wait's request. The next request comes only from the next poll.
    #[inline]
    pub fn take(
        &mut self,
        cx: &mut RunContext,
        view: &impl NodeView,
        answer: ClientAnswer<'_>,
    ) -> Polled {
        match self {
            RunWait::Level => admission::take_level(cx, view, &answer),
            RunWait::Read(reading) => reading.take(cx, view, answer),
            RunWait::Write(writing) => writing.take(cx, view, answer),
            RunWait::Stamp(stamping) => stamping.take(cx, view, &answer),
            RunWait::Job(scripting) => scripting.take(cx, view, answer),
            RunWait::Pop(popping) => popping.take(cx, view, answer),
            RunWait::Search(searching) => searching.take(cx, view, answer),
            RunWait::Rdb(_) => RdbTransfer::take(cx, view, &answer),
            RunWait::Psync(replica) => replica.take(cx, view, &answer),
            RunWait::Exchange(exchange) => exchange.take(cx, view, answer),
            RunWait::Idle
            | RunWait::Held(_)
            | RunWait::Event(_)
            | RunWait::ColdWindow(_)
            | RunWait::Disconnect => {
                unreachable!("it has made no request")
            }
        }
    }

    /// Begins a piece of work while nothing waits.
    pub fn begin(&mut self, cx: &mut RunContext, view: &impl NodeView, work: Work) -> Polled {
        if let Some(hold) = Hold::of(cx, view, &work) {
            return hold.apply(cx, view, work);
        }
        *self = match work {
            Work::Read => RunWait::Read(ReadWait::Strong),
            Work::ReadLocal => RunWait::Read(ReadWait::Local),
            Work::Stamp { writes } => RunWait::Stamp(StampWait::new(cx, view, writes)),
            Work::Script { .. } => RunWait::Job(JobWait::default()),
            Work::Ask(NodeRequest::Level) => RunWait::Level,
            Work::Write { commands, eventual, may_take_long } => {
                let (writing, first) =
                    WriteWait::begin(cx, view, commands, eventual, may_take_long);
                *self = RunWait::Write(writing);
                return first;
            }
            Work::Ask(question) => return self.begin_question(cx, view, question),
            Work::AwaitMemory => return admission::await_memory(cx, view),
            Work::Flush => return self.flush_or_relay(cx),
            Work::Wait => return Polled::Need(Next::Read),
            Work::WaitFor(time) => return Polled::Need(Next::ReadFor(time)),
            Work::Close => return Polled::Need(Next::Close),
            Work::Pause(pause) => {
                cx.session.note_time(pause);
                return Polled::Need(Next::Delay(pause));
            }
            Work::Delay { wrong_passwords } => {
                view.note_wrong_password();
                return Polled::Need(Next::Delay(wrong_password_delay(wrong_passwords)));
            }
            Work::Resume => unreachable!("the pipeline has that run"),
        };
        self.poll(cx, view)
    }

    /// Begins the wait of a question, if it has one.
    #[inline(never)]
    fn begin_question(
        &mut self,
        cx: &mut RunContext,
        view: &impl NodeView,
        question: NodeRequest,
    ) -> Polled {
        *self = match question {
            NodeRequest::Wait { replicas, timeout_ms } => {
                let now = view.now();
                let status = view.status();
                let wait = Wait::new(now, &status, replicas, timeout_ms, cx.request_timeout);
                RunWait::Event(AwaitedEvent::Replicas(wait))
            }
            NodeRequest::WaitAof { is_local, replicas, timeout_ms } => {
                let now = view.now();
                let status = view.status();
                let wait = Wait::new(now, &status, replicas, timeout_ms, cx.request_timeout);
                let undrained =
                    status.undrained.filter(|_| cx.has_stamped).map(|(_, newest)| newest);
                RunWait::Event(AwaitedEvent::Syncs(Box::new(SyncWait {
                    wait,
                    is_local,
                    undrained,
                })))
            }
            NodeRequest::Info { ref sections, .. }
                if view.store().is_some() && sections.iter().any(|name| name == "keysizes") =>
            {
                RunWait::Event(add_key_sizes(view, view.answer(cx.session.profile(), &question)))
            }
            NodeRequest::ChangeMembers(change) => {
                RunWait::Event(AwaitedEvent::Members(change, view.now() + cx.request_timeout))
            }
            NodeRequest::Migrate(migration) => RunWait::Event(AwaitedEvent::Migration(migration)),
            NodeRequest::Search(call) => RunWait::Search(Box::new(SearchWait::new(call))),
            NodeRequest::Pop { pop, timeout, is_strong } => {
                RunWait::Pop(Box::new(PopWait::new(pop, view.now(), timeout, is_strong)))
            }
            NodeRequest::Changes { .. } => return self.begin_changes(cx, view, question),
            NodeRequest::Rdb(it) => return self.after_read(RunWait::Rdb(RdbTransfer::new(it))),
            NodeRequest::Psync(it) => return self.after_read(RunWait::Psync(PsyncWait::new(*it))),
            NodeRequest::Save { waits, .. } => match view.answer(cx.session.profile(), &question) {
                Reply::Integer(number) => RunWait::Event(AwaitedEvent::Save(number, waits)),
                error => return cx.reply(view, error),
            },
            NodeRequest::ChangeUsers(commands) | NodeRequest::Follow(commands) => {
                return self.exchange(Exchange::Administer, propose(commands));
            }
            NodeRequest::AclFile { saves } => {
                let purpose = if saves { Exchange::SaveUsers } else { Exchange::Administer };
                return match view.answer(cx.session.profile(), &question) {
                    Reply::Bulk(it) => self.exchange(purpose, propose(it.to_vec().into())),
                    error => cx.reply(view, error),
                };
            }
            NodeRequest::ChangePolicy { command, others } => {
                configure(cx, view, &others.before);
                return self.exchange(Exchange::ChangePolicy(others), propose(command));
            }
            NodeRequest::MoveSlots(_) if layout_revision(view) == 0 => {
                return cx.reply(view, Reply::error(ONE_GROUP));
            }
            NodeRequest::MoveSlots(step) => {
                let request = ForwardedRequest::Write(RoutedCommand::decode_all(&step));
                let ask = Polled::Ask(Request::Forwarded(request), 1);
                return self.exchange(Exchange::Administer, ask);
            }
            NodeRequest::Sentinel(asked) if asked.chooses_node() => {
                return await_master(cx, view, question);
            }
            question => return self.answer(cx, view, question),
        };
        Polled::Continue
    }

    /// Answers a question at once, unless it concerns the other groups too.
    fn answer(
        &mut self,
        cx: &mut RunContext,
        view: &impl NodeView,
        question: NodeRequest,
    ) -> Polled {
        if let NodeRequest::Listen(listening, reply) = question {
            // A client that has stopped listening would take a late message for a reply.
            view.listen(&listening, &mut |push| _ = cx.session.push(push));
            let has_groups = layout_revision(view) > 0;
            if listening.begins && has_groups && keyspace_topics(&listening).is_some() {
                let request = ListenRequest::Notifications(reply);
                return self.exchange(Exchange::AskGroups, ask_groups(request));
            }
            cx.session.finish_ask(reply);
            return Polled::Done;
        }
        if let Some(request) = for_all_groups(cx, view, &question) {
            return self.exchange(Exchange::AskGroups, ask_groups(request));
        }
        let reply = view.answer(cx.session.profile(), &question);
        if let (NodeRequest::Track(tracking), true) = (question, reply == Reply::OK) {
            cx.session.conn_mut().set_tracking(tracking);
        }
        cx.session.finish_ask(reply);
        if view.has_closed_itself() {
            cx.session.conn_mut().close();
        }
        cx.done(view)
    }

    fn begin_changes(
        &mut self,
        cx: &RunContext,
        view: &impl NodeView,
        asked: NodeRequest,
    ) -> Polled {
        // The call may block, so the client gets its earlier replies first.
        if matches!(asked, NodeRequest::Changes { cluster: Some(_), .. })
            && cx.session.responder().new_output() > 0
        {
            return Polled::hold(Work::Ask(asked), view.now());
        }
        let NodeRequest::Changes {
            database,
            since,
            cluster,
            pattern,
            in_commands,
            count,
            block_ms,
        } = asked
        else {
            unreachable!("the caller has matched it");
        };
        let deadline = view.now() + Duration::from_millis(block_ms).min(cx.request_timeout);
        if let Some(since) = cluster {
            let query = ChangesQuery { database, pattern, in_commands, count: count as u32 };
            let request = ListenRequest::Changes { since, query, until: deadline };
            return self.exchange(Exchange::FollowCluster, ask_groups(request));
        }
        let pattern = pattern.map(|pattern| Glob::new(&pattern));
        let following =
            Following { database, since, count, pattern, in_commands, deadline, group: None };
        *self = RunWait::Event(AwaitedEvent::Change(Box::new(following)));
        Polled::Continue
    }

    /// Writes the output, or asks for the next window of a remote or cold reply once it is written.
    #[cold]
    fn flush_or_relay(&mut self, cx: &mut RunContext) -> Polled {
        if let Some(reply) = cx.session.await_cold_window() {
            *self = RunWait::ColdWindow(Box::new(ColdWindow::new(reply)));
            return Polled::Continue;
        }
        let Some(id) = cx.session.await_window() else { return Polled::Need(Next::Flush) };
        let request = ForwardedRequest::Window(id, cx.session.profile().protocol);
        self.exchange(Exchange::Window, Polled::Ask(Request::Forwarded(request), 0))
    }

    /// Begins a wait with a ReadIndex.
    fn after_read(&mut self, wait: RunWait) -> Polled {
        *self = wait;
        Polled::Ask(Request::Read, 0)
    }

    fn exchange(&mut self, exchange: Exchange, ask: Polled) -> Polled {
        *self = RunWait::Exchange(exchange);
        ask
    }
}

/// The request that answers a question for all groups, if it is one of PUBSUB, or CONFIG SET of
/// `notify-keyspace-events`. The latter is done here, and only its reply waits.
fn for_all_groups(
    cx: &RunContext,
    view: &impl NodeView,
    question: &NodeRequest,
) -> Option<ListenRequest> {
    // A slot-aware client asks each node itself.
    if layout_revision(view) == 0 || cx.session.profile().is_slot_aware() {
        return None;
    }
    match question {
        NodeRequest::Configure(changes)
            if changes.iter().any(|(name, _)| *name == "notify-keyspace-events") =>
        {
            Some(ListenRequest::Notifications(view.answer(cx.session.profile(), question)))
        }
        question => SubscribersQuery::of(question).map(ListenRequest::Subscribers),
    }
}
