//! Some commands need neither the log nor the store's keys, but the node itself: INFO, WAIT, BLPOP,
//! PSYNC, CONFIG SET. Such a command becomes a [`NodeRequest`]. This file answers it at once if the
//! node can, and otherwise begins the wait that it needs.

use std::mem;
use std::time::Duration;

use nodesync_base::types::glob::Glob;
use nodesync_protocol::{NodeRequest, Reply};

use super::events::{AwaitedEvent, add_key_sizes, await_master};
use super::exchange::{Exchange, ask_groups, configure};
use super::popping::PopWait;
use super::psync::PsyncWait;
use super::rdb::RdbTransfer;
use super::searching::SearchWait;
use super::{Wait, admission};
use crate::connection::{Connection, Next};
use crate::feed::ChangesCursor;
use crate::forwarding::forwarded::{
    ChangesQuery, ForwardedRequest, ListenRequest, RoutedCommand, SubscribersQuery,
};
use crate::node_view::NodeView;
use crate::pubsub::notifications::keyspace_topics;
use crate::shell::Request;

const ONE_GROUP: &str = "ERR this cluster has one group: start another one with --extend";

impl Wait {
    /// Answers the request of a [`Wait::NodeRequest`], or begins the wait that it needs.
    #[inline(never)]
    pub(super) fn begin_node_request(
        &mut self,
        conn: &mut Connection,
        view: &impl NodeView,
    ) -> Option<Next> {
        let Wait::NodeRequest(request) = mem::take(self) else {
            unreachable!("the caller has matched it");
        };
        let request = *request;
        if let Some(hold) = admission::hold_of_request(conn, view, &request) {
            return hold.apply_to_request(conn, view, request);
        }
        // CHANGES … CLUSTER may block, so the client gets its earlier replies first.
        let follows_cluster = matches!(request, NodeRequest::Changes { cluster: Some(_), .. });
        if follows_cluster && conn.responder.writer.new_len() > 0 {
            return conn.hold_request(request, view.now());
        }
        *self = match request {
            NodeRequest::Level => Wait::Level,
            NodeRequest::Wait { replicas, timeout_ms } => {
                Wait::Event(AwaitedEvent::replicas(conn, view, replicas, timeout_ms))
            }
            NodeRequest::WaitAof { is_local, replicas, timeout_ms } => {
                Wait::Event(AwaitedEvent::syncs(conn, view, is_local, replicas, timeout_ms))
            }
            NodeRequest::ChangeMembers(change) => {
                Wait::Event(AwaitedEvent::Members(change, view.now() + conn.request_timeout))
            }
            NodeRequest::Migrate(migration) => Wait::Event(AwaitedEvent::Migration(migration)),
            NodeRequest::Search(call) => Wait::Search(Box::new(SearchWait::new(call))),
            NodeRequest::Pop { pop, timeout, is_strong } => {
                Wait::Pop(Box::new(PopWait::new(pop, view.now(), timeout, is_strong)))
            }
            NodeRequest::Changes {
                database,
                since,
                cluster,
                pattern,
                in_commands,
                count,
                block_ms,
            } => {
                let deadline =
                    view.now() + Duration::from_millis(block_ms).min(conn.request_timeout);
                if let Some(since) = cluster {
                    let query =
                        ChangesQuery { database, pattern, in_commands, count: count as u32 };
                    let forwarded = ListenRequest::Changes { since, query, until: deadline };
                    return conn.exchange(Exchange::FollowCluster, ask_groups(forwarded));
                }
                let pattern = pattern.map(|pattern| Glob::new(&pattern));
                let cursor = ChangesCursor {
                    database,
                    since,
                    count,
                    pattern,
                    in_commands,
                    deadline,
                    group: None,
                };
                Wait::Event(AwaitedEvent::Change(Box::new(cursor)))
            }
            request => return conn.submit_node_request(view, request),
        };
        None
    }
}

impl Connection {
    /// Begins a request whose first step is to ask the node or the shell.
    fn submit_node_request(&mut self, view: &impl NodeView, request: NodeRequest) -> Option<Next> {
        match request {
            NodeRequest::Rdb(content) => self.after_read(Wait::Rdb(RdbTransfer::new(content))),
            NodeRequest::Psync(psync) => self.after_read(Wait::Psync(PsyncWait::new(*psync))),
            NodeRequest::Info { ref sections, .. }
                if sections.iter().any(|name| name == "keysizes") =>
            {
                self.begin_wait(Wait::Event(add_key_sizes(
                    view,
                    view.answer(self.profile(), &request),
                )))
            }
            NodeRequest::Save { waits, .. } => match view.answer(self.profile(), &request) {
                Reply::Integer(number) => {
                    self.begin_wait(Wait::Event(AwaitedEvent::Save(number, waits)))
                }
                error => self.reply(view, error),
            },
            NodeRequest::ChangeUsers(commands) => {
                self.exchange(Exchange::ChangeUsers, Request::Write(commands))
            }
            NodeRequest::Follow(commands) => {
                self.exchange(Exchange::Administer, Request::Write(commands))
            }
            NodeRequest::AclFile { saves } => {
                let purpose = if saves { Exchange::SaveUsers } else { Exchange::LoadUsers };
                match view.answer(self.profile(), &request) {
                    Reply::Bulk(commands) => {
                        self.exchange(purpose, Request::Write(commands.to_vec().into()))
                    }
                    error => self.reply(view, error),
                }
            }
            NodeRequest::ChangePolicy { command, others } => {
                configure(self, view, &others.before);
                self.exchange(Exchange::ChangePolicy(others), Request::Write(command))
            }
            NodeRequest::MoveSlots(_) if !view.store().has_groups() => {
                self.reply(view, Reply::error(ONE_GROUP))
            }
            NodeRequest::MoveSlots(step) => {
                let forwarded = ForwardedRequest::Write(RoutedCommand::decode_all(&step));
                self.exchange(Exchange::Administer, Request::Forwarded(forwarded))
            }
            NodeRequest::Sentinel(asked) if asked.chooses_node() => {
                await_master(self, view, request)
            }
            NodeRequest::Listen(listening, reply) => {
                // A client that has stopped listening would take a late message for a reply.
                view.listen(&listening, &mut |push| _ = self.push(push));
                if listening.begins
                    && view.store().has_groups()
                    && keyspace_topics(&listening).is_some()
                {
                    let forwarded = ListenRequest::Notifications(reply);
                    return self.exchange(Exchange::AskGroups, ask_groups(forwarded));
                }
                self.finish_ask(reply);
                None
            }
            request => self.answer(view, request),
        }
    }

    /// Answers a request at once, unless it concerns the other groups too.
    fn answer(&mut self, view: &impl NodeView, request: NodeRequest) -> Option<Next> {
        if let Some(forwarded) = self.for_all_groups(view, &request) {
            return self.exchange(Exchange::AskGroups, ask_groups(forwarded));
        }
        let reply = view.answer(self.profile(), &request);
        if reply == Reply::OK
            && let NodeRequest::Track(tracking) = request
        {
            self.state.set_tracking(tracking);
        }
        self.finish_ask(reply);
        if view.has_closed_itself() {
            self.state.close();
        }
        self.done(view)
    }

    /// The request to all groups that PUBSUB needs, or CONFIG SET of `notify-keyspace-events`.
    /// CONFIG SET takes effect in this function, and only its reply waits. `None` for other
    /// commands.
    fn for_all_groups(&self, view: &impl NodeView, request: &NodeRequest) -> Option<ListenRequest> {
        // A slot-aware client asks each node itself.
        if !view.store().has_groups() || self.profile().is_slot_aware() {
            return None;
        }
        match request {
            NodeRequest::Configure(changes)
                if changes.iter().any(|(name, _)| *name == "notify-keyspace-events") =>
            {
                Some(ListenRequest::Notifications(view.answer(self.profile(), request)))
            }
            request => SubscribersQuery::of(request).map(ListenRequest::Subscribers),
        }
    }

    /// Begins a wait whose first request is a ReadIndex.
    pub(super) fn after_read(&mut self, wait: Wait) -> Option<Next> {
        self.wait = wait;
        Some(Next::Ask(Request::Read))
    }

    /// Begins the wait for one request to the shell.
    pub(super) fn exchange(&mut self, purpose: Exchange, request: Request) -> Option<Next> {
        self.wait = Wait::Exchange(purpose);
        Some(Next::Ask(request))
    }
}
