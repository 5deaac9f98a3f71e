//! The part of a driver that serves the commands of [`search`](crate::service::search).
//!
//! No entry reads an index. So FT.DROPINDEX with DD asks for the keys, deletes them like any
//! client, and drops the index last: after a failure the same command deletes the rest.

use std::sync::Arc;

use bytes::Bytes;

use super::{Activity, Next, SessionDriver, administered, layout_revision};
use crate::commands::{Command, Del, FtDropIndex, SearchHandler};
use crate::protocol::{Reply, SearchCall};
use crate::service::completion::ClientAnswer;
use crate::service::forwarded::ForwardedRequest;
use crate::service::node_view::NodeView;
use crate::service::search::{SearchEnd, SearchJob};
use crate::service::shell::Request;
use crate::service::write_chunks::DEL_KEYS_MAX;
use crate::types::{Outcome, Rejected, Unknown};

/// From this many bytes of keys on, an entry that deletes them takes no further one.
const DELETED_BYTES: usize = 1 << 20;

/// A command of search under way.
pub(super) enum Searching {
    /// It waits for its ReadIndex, or for the shares of all groups.
    Asked(Arc<SearchCall>),
    /// A thread of search has its job.
    Job(Arc<SearchCall>),
    /// It deletes these keys, and then drops the index.
    Deleting { keys: Vec<Bytes>, index: Bytes, is_asked: bool, has_deleted: bool },
}

impl SessionDriver {
    /// Begins a command of search.
    pub(super) fn begin_search(
        &mut self,
        view: &impl NodeView,
        call: Arc<SearchCall>,
    ) -> Option<Next> {
        let request = match call.row.handler {
            SearchHandler::Local(_) => None,
            _ if layout_revision(view) > 0 => {
                Some(Request::Forwarded(ForwardedRequest::Search(Arc::clone(&call))))
            }
            _ => call.query.is_strong.then_some(Request::Read),
        };
        match request {
            Some(request) => self.ask(Activity::Search(Box::new(Searching::Asked(call))), request),
            None => {
                self.submit_search(view, SearchJob::whole(view.now(), Arc::clone(&call)), call);
                None
            }
        }
    }

    fn submit_search(&mut self, view: &impl NodeView, job: SearchJob, call: Arc<SearchCall>) {
        view.search(job);
        self.activity = Activity::Search(Box::new(Searching::Job(call)));
    }

    /// Continues a command of search. Returns the client's next need, if this command decides it.
    pub(super) fn search(&mut self, view: &impl NodeView, mut it: Box<Searching>) -> Option<Next> {
        match &mut *it {
            Searching::Job(call) => match view.search_end() {
                // The job has time-outs of its own, so this time only has to be far.
                None => {
                    let until = view.now() + self.request_timeout;
                    self.sleep(Activity::Search(it), Next::Wait(until))
                }
                Some(SearchEnd::Reply(reply)) => {
                    self.session.finish_ask(reply);
                    self.note_time(view);
                    None
                }
                Some(SearchEnd::Keys(keys, index)) => {
                    *it = Searching::Deleting { keys, index, is_asked: false, has_deleted: false };
                    self.search(view, it)
                }
                Some(SearchEnd::Elsewhere | SearchEnd::Share(_)) => {
                    self.begin_search(view, Arc::clone(call))
                }
            },
            Searching::Deleting { keys, index, is_asked: false, .. } if keys.is_empty() => {
                let drop = FtDropIndex::command(index).to_vec();
                self.ask(Activity::Administer(1), Request::Write(drop.into()))
            }
            Searching::Deleting { keys, is_asked: is_asked @ false, .. } => {
                *is_asked = true;
                let commands = take_deletion(keys);
                self.ask(Activity::Search(it), Request::Write(commands))
            }
            Searching::Asked(_) | Searching::Deleting { .. } => {
                self.activity = Activity::Search(it);
                None
            }
        }
    }

    /// Takes the answer to the request of a command of search. True if that has ended the command.
    pub(super) fn take_search_answer(
        &mut self,
        view: &impl NodeView,
        searching: Searching,
        answer: ClientAnswer<'_>,
    ) -> bool {
        let reply = match (searching, answer) {
            (Searching::Asked(call), ClientAnswer::MayRead) => {
                self.submit_search(view, SearchJob::whole(view.now(), Arc::clone(&call)), call);
                return false;
            }
            (Searching::Asked(call), ClientAnswer::Shares(parts)) => {
                let job = SearchJob::merge(view.now(), Arc::clone(&call), parts);
                self.submit_search(view, job, call);
                return false;
            }
            (Searching::Deleting { keys, index, .. }, ClientAnswer::Outcomes(outcomes, _))
                if matches!(outcomes[..], [Outcome::Integer(_)]) =>
            {
                let deleting =
                    Searching::Deleting { keys, index, is_asked: false, has_deleted: true };
                self.activity = Activity::Search(Box::new(deleting));
                return false;
            }
            (Searching::Deleting { has_deleted: true, .. }, _) => {
                Reply::Unserved(Unknown::Partly.into())
            }
            (_, ClientAnswer::Outcomes(outcomes, _)) => administered(outcomes),
            (_, ClientAnswer::Reply(reply)) => *reply,
            (_, ClientAnswer::Unserved(unserved)) => Reply::Unserved(unserved),
            _ => Reply::Unserved(Rejected::Stopping.into()),
        };
        self.session.finish_ask(reply);
        true
    }
}

/// The encoded DEL of the last of these keys, which it removes from them.
fn take_deletion(keys: &mut Vec<Bytes>) -> Bytes {
    let (mut count, mut bytes) = (0, 0);
    while count < keys.len().min(DEL_KEYS_MAX) && bytes < DELETED_BYTES {
        count += 1;
        bytes += keys[keys.len() - count].len();
    }
    let taken = keys.split_off(keys.len() - count);
    Command::Del(Del { keys: taken.iter().map(|key| &key[..]).collect() }).to_vec().into()
}
