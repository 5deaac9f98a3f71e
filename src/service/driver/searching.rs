//! The part of a driver that serves the commands of [`search`](crate::service::search).
//!
//! No entry reads an index. So FT.DROPINDEX with DD asks for the keys page by page, deletes them
//! like any client, and drops the index last: after a failure the same command deletes the rest.

use std::sync::Arc;

use bytes::Bytes;

use super::listening::OTHER_RIGHTS;
use super::{Activity, Next, SessionDriver, administered, layout_revision};
use crate::commands::{
    ChangeCatalog, Command, Del, FtDropIndex, SearchHandler, delete_cursor_words, retry_in_batches,
};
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
pub(super) struct Searching {
    /// Its current query.
    call: Arc<SearchCall>,
    stage: SearchStage,
    has_deleted: bool,
    /// True while it computes batches for a cursor whose id the client has not got yet.
    opens_cursor: bool,
    /// The client's reply, while it deletes such a cursor.
    error: Option<Reply>,
}

enum SearchStage {
    /// The query is about to begin.
    Due,
    /// It waits for its ReadIndex, or for the shares of all groups.
    Asked,
    /// Its index may hold an overdue key, so it waits for a tick.
    Tick { is_asked: bool },
    /// A thread of search has its job.
    Job,
    /// It deletes these keys. Then it goes on with the `next` query, or drops the index.
    Deleting { keys: Vec<Bytes>, index: Bytes, next: Option<Arc<SearchCall>>, is_asked: bool },
}

impl Searching {
    fn continue_with(&mut self, call: Arc<SearchCall>) {
        (self.call, self.stage) = (call, SearchStage::Due);
    }

    fn submit(&mut self, view: &impl NodeView, job: SearchJob) {
        view.search(job);
        self.stage = SearchStage::Job;
    }
}

impl SessionDriver {
    /// Begins a command of search.
    pub(super) fn begin_search(&mut self, call: Arc<SearchCall>) -> Option<Next> {
        let searching = Searching {
            call,
            stage: SearchStage::Due,
            has_deleted: false,
            opens_cursor: false,
            error: None,
        };
        self.activity = Activity::Search(Box::new(searching));
        None
    }

    /// Continues a command of search. Returns the client's next need, if this command decides it.
    pub(super) fn search(&mut self, view: &impl NodeView, mut it: Box<Searching>) -> Option<Next> {
        loop {
            match &mut it.stage {
                SearchStage::Due => {
                    if let Some(request) = first_request(view, &it.call) {
                        it.stage = SearchStage::Asked;
                        return self.ask(Activity::Search(it), request);
                    }
                    let job = SearchJob::whole(view.now(), Arc::clone(&it.call));
                    it.submit(view, job);
                }
                SearchStage::Tick { is_asked: is_asked @ false } => {
                    *is_asked = true;
                    return self.ask(Activity::Search(it), Request::ReadAfterTick);
                }
                SearchStage::Job => match view.search_end() {
                    // The job has time-outs of its own, so this time only has to be far.
                    None => {
                        let until = view.now() + self.request_timeout;
                        return self.sleep(Activity::Search(it), Next::Wait(until));
                    }
                    Some(SearchEnd::Reply(reply)) => {
                        if self.end_query(&mut it, reply) {
                            self.note_time(view);
                            return None;
                        }
                    }
                    Some(SearchEnd::LongReply(reply, reserved)) => {
                        self.session.finish_ask(reply);
                        self.session.hold(reserved);
                        self.note_time(view);
                        return None;
                    }
                    Some(SearchEnd::Keys(keys, index, next)) => {
                        it.stage = SearchStage::Deleting { keys, index, next, is_asked: false };
                    }
                    Some(SearchEnd::Continue(call)) => it.continue_with(call),
                    Some(SearchEnd::Share(_)) => it.stage = SearchStage::Due,
                },
                // The deletion of a large index is long, so check before each entry.
                SearchStage::Deleting { is_asked: false, .. }
                    if self.session.has_other_rights() =>
                {
                    self.end_query(&mut it, Reply::error(OTHER_RIGHTS));
                    self.note_time(view);
                    return None;
                }
                SearchStage::Deleting { keys, index, next, is_asked: false } if keys.is_empty() => {
                    let Some(call) = next.take() else {
                        let change = FtDropIndex { index }.into();
                        let allowed = it.call.deletable.clone();
                        let mut drop = Command::from(ChangeCatalog { change, allowed });
                        drop.downgrade(view.level());
                        let drop = drop.to_vec();
                        return self.ask(Activity::Administer(1), Request::Write(drop.into()));
                    };
                    it.continue_with(call);
                }
                SearchStage::Deleting { keys, is_asked: is_asked @ false, .. } => {
                    *is_asked = true;
                    let commands = take_deletion(keys);
                    return self.ask(Activity::Search(it), Request::Write(commands));
                }
                SearchStage::Asked | SearchStage::Tick { .. } | SearchStage::Deleting { .. } => {
                    self.activity = Activity::Search(it);
                    return None;
                }
            }
        }
    }

    /// Takes the answer to the request of a command of search. True if that has ended the command.
    pub(super) fn take_search_answer(
        &mut self,
        view: &impl NodeView,
        mut it: Searching,
        answer: ClientAnswer<'_>,
    ) -> bool {
        let reply = match (&mut it.stage, answer) {
            (SearchStage::Asked, ClientAnswer::MayRead) if meets_overdue(view, &it.call) => {
                it.stage = SearchStage::Tick { is_asked: false };
                None
            }
            (SearchStage::Asked | SearchStage::Tick { .. }, ClientAnswer::MayRead) => {
                it.submit(view, SearchJob::whole(view.now(), Arc::clone(&it.call)));
                None
            }
            (SearchStage::Asked, ClientAnswer::Shares(parts)) => {
                it.submit(view, SearchJob::merge(view.now(), Arc::clone(&it.call), parts));
                None
            }
            (SearchStage::Deleting { is_asked, .. }, ClientAnswer::Outcomes(outcomes, _))
                if matches!(outcomes[..], [Outcome::Integer(_)]) =>
            {
                (*is_asked, it.has_deleted) = (false, true);
                None
            }
            (_, ClientAnswer::Outcomes(outcomes, _)) => Some(administered(outcomes)),
            (_, ClientAnswer::Reply(reply)) => Some(*reply),
            (_, ClientAnswer::Unserved(unserved)) => Some(Reply::Unserved(unserved)),
            _ => Some(Reply::Unserved(Rejected::Stopping.into())),
        };
        let has_ended = reply.is_some_and(|reply| self.end_query(&mut it, reply));
        if !has_ended {
            self.activity = Activity::Search(Box::new(it));
        }
        has_ended
    }

    /// Takes the reply to a query, or the error of a deletion. True if that has ended the command.
    fn end_query(&mut self, it: &mut Searching, reply: Reply) -> bool {
        if let Some(words) = retry_in_batches(it.call.row, &it.call.query.words, &reply) {
            it.opens_cursor = true;
            it.continue_with(Arc::new(it.call.continued_by(words)));
            return false;
        }
        // No client could delete this cursor, so it would hold its memory until it expires.
        if it.opens_cursor
            && !matches!(reply, Reply::Array(_))
            && let Some(words) = delete_cursor_words(&it.call.query.words)
        {
            (it.opens_cursor, it.error) = (false, Some(reply));
            it.continue_with(Arc::new(it.call.continued_by(words)));
            return false;
        }
        let reply = it.error.take().unwrap_or(reply);
        let reply = if it.has_deleted { Reply::Unserved(Unknown::Partly.into()) } else { reply };
        self.session.finish_ask(reply);
        true
    }
}

/// The request that a query needs before its job.
fn first_request(view: &impl NodeView, call: &Arc<SearchCall>) -> Option<Request> {
    let is_only_group = || {
        let layout = view.store().and_then(|store| store.layout());
        layout.is_some_and(|layout| layout.remaining().eq([layout.own]))
    };
    match call.row.handler {
        SearchHandler::Position if is_only_group() => Some(Request::Read),
        SearchHandler::Local(_) => None,
        _ if layout_revision(view) > 0 => {
            Some(Request::Forwarded(ForwardedRequest::Search(Arc::clone(call))))
        }
        _ => call.query.is_strong.then_some(Request::Read),
    }
}

/// True if a query may find a key that has expired by this node's clock alone.
fn meets_overdue(view: &impl NodeView, call: &SearchCall) -> bool {
    view.store().is_some_and(|store| store.index_has_overdue(call.query.index(), view.clock()))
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
