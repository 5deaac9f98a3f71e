//! The part of a driver that finds out whether its own group serves a request. If not, the request
//! becomes a [`ForwardedRequest`]. In a cluster of one group this costs the load of one number.

use std::borrow::Cow;

use super::{Activity, Next, SessionDriver};
use crate::protocol::Reply;
use crate::service::completion::ClientAnswer;
use crate::service::forwarded::{ForwardedRequest, RoutedCommand};
use crate::service::node_view::NodeView;
use crate::service::shell::Request;
use crate::store::Store;
use crate::types::groups::SlotSet;
use crate::types::{Key, Outcome};

impl SessionDriver {
    /// Returns the request itself, or its forwarded form. That is only a shortcut: the shell also
    /// forwards the commands that the log finds to be elsewhere.
    pub(super) fn route(&mut self, view: &impl NodeView, request: Request) -> Request {
        let Some(store) = view.store().filter(|store| store.layout_revision() > 0) else {
            return request;
        };
        let forwarded = match request {
            Request::Write(batch) => {
                let layout = store.hold_layout();
                match layout.and_then(|layout| RoutedCommand::unless_served(&layout, &batch)) {
                    Some(commands) => self.forwarded_write(commands),
                    None => return Request::Write(batch),
                }
            }
            Request::Stamp(writes) if !store.serves_writes(&writes) => {
                ForwardedRequest::Stamp(writes)
            }
            Request::Read
                if matches!(self.activity, Activity::Read)
                    && (!store.serves(&self.reads()) || store.is_blocked(&self.reads())) =>
            {
                self.forwarded_read(view, false)
            }
            Request::Forwarded(forwarded) => forwarded,
            request => return request,
        };
        self.uncached = self.session.run_keys().read.clone();
        Request::Forwarded(forwarded)
    }

    /// Tells the session of a slot-aware client for which slots it answers MOVED.
    #[cold]
    pub(super) fn note_foreign_slots(&mut self, view: &impl NodeView) {
        let Some(store) = view.store() else { return };
        let revision = store.layout_revision();
        if std::mem::replace(&mut self.redirects_revision, revision) != revision
            && let Some(layout) = store.layout()
        {
            // The source of arriving slots may send clients here already: they must not go back.
            let arriving = layout.arriving.map(|it| SlotSet::of(it.slots)).unwrap_or_default();
            let foreign = SlotSet::new(true).without(&layout.held().or(&arriving));
            self.session.set_foreign_slots(foreign);
        }
    }

    /// The encoded reads under way.
    pub(super) fn reads(&self) -> Cow<'_, [u8]> {
        match self.session.unlogged_read_under_way() {
            Some(command) => command.to_vec().into(),
            None => self.session.reads_under_way().into(),
        }
    }

    /// The forwarded request for the reads under way.
    fn forwarded_read(&mut self, view: &impl NodeView, is_eventual: bool) -> ForwardedRequest {
        self.track(view);
        self.activity = Activity::Read;
        let mut commands = RoutedCommand::decode_all(&self.session.reads_for_other_group().into());
        // A slot-aware client asks each group, and adds up their replies.
        let store = view.store().filter(|_| self.profile().is_slot_aware());
        if let Some(own) = store.and_then(Store::layout).map(|layout| layout.held()) {
            commands.iter_mut().for_each(|command| command.limit_to(&own));
        }
        RoutedCommand::set_renderings(&mut commands, self.session.renderings());
        ForwardedRequest::Read { commands, is_eventual }
    }

    /// The forwarded request for commands that go through the log.
    fn forwarded_write(&self, mut commands: Vec<RoutedCommand>) -> ForwardedRequest {
        let done = match &self.activity {
            Activity::Write(_) => 0,
            Activity::WriteLong(chunks) => chunks.commands_done(),
            // The driver itself reads these outcomes.
            _ => return ForwardedRequest::Write(commands),
        };
        RoutedCommand::set_renderings(&mut commands, self.session.renderings().skip(done));
        ForwardedRequest::Write(commands)
    }

    /// Writes the output, or asks for the next window of a remote reply if the output is written.
    #[cold]
    pub(super) fn flush_or_relay(&mut self) -> Option<Next> {
        let Some(id) = self.session.await_window() else { return Some(Next::Flush) };
        let request = ForwardedRequest::Window(id, self.profile().protocol);
        self.ask(Activity::Window, Request::Forwarded(request))
    }

    /// Takes the next window of a remote reply.
    #[cold]
    pub(super) fn take_window(&mut self, answer: &ClientAnswer<'_>) {
        match answer {
            ClientAnswer::Reply(reply) => match &**reply {
                Reply::Bulk(window) => self.session.finish_window(Some(&window[..])),
                _ => self.session.finish_window(None),
            },
            // The client would take an error for a part of the reply.
            _ => self.activity = Activity::Disconnect,
        }
    }

    /// Sends the reads under way to their groups.
    pub(super) fn read_elsewhere(
        &mut self,
        view: &impl NodeView,
        is_eventual: bool,
    ) -> Option<Next> {
        Some(Next::Ask(Request::Forwarded(self.forwarded_read(view, is_eventual))))
    }

    /// Takes the outcomes of the first reads. The others become new work.
    pub(super) fn finish_reads(&mut self, outcomes: Vec<Outcome>) {
        let mut outcomes = outcomes.into_iter();
        self.session.finish_read(Ok(&mut |_, needs_rest| {
            *needs_rest = outcomes.len() <= 1;
            outcomes.next().expect("a forwarded read brings at least one outcome")
        }));
    }

    /// Tells a client that caches keys to forget those that a forwarded request has read. This node
    /// hears of no change in another group.
    pub(super) fn forbid_caching(&mut self, view: &impl NodeView) {
        if !self.uncached.is_empty() {
            let keys: Vec<Key> = std::mem::take(&mut self.uncached);
            view.invalidate(&keys);
        }
    }
}
