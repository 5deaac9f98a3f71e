//! The wait of a search command (FT.SEARCH, FT.DROPINDEX and others). A search thread runs the
//! query as a job: see [`search`](crate::search). Before the job, a query may need a ReadIndex or
//! the partial results of all Raft groups. After the job, some commands need writes.
//!
//! Applying a log entry never reads an index. So FT.DROPINDEX with DD queries the keys page by
//! page, deletes them like any client, and drops the index last. After a failure, the same command
//! deletes the rest.

use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{Outcome, Rejected, Unknown, Unserved};
use nodesync_commands::{
    ChangeCatalog, Command, Del, FtAdoptFields, FtDropIndex, INDEX_CHECK_ROW, RenewIndex,
    SearchHandler, delete_cursor_words, retry_in_batches,
};
use nodesync_protocol::{Reply, SearchCall};

use super::OTHER_RIGHTS;
use super::exchange::reply_of;
use crate::completion::ClientAnswer;
use crate::connection::{Connection, Next};
use crate::forwarding::forwarded::ForwardedRequest;
use crate::node_view::NodeView;
use crate::search::{SearchEnd, SearchJob};
use crate::shell::Request;
use crate::write_chunks::DEL_KEYS_MAX;

/// A DEL takes no further key once its keys have this many bytes.
const DELETED_BYTES: usize = 1 << 20;

/// A search command that has no reply yet.
pub(crate) struct SearchWait {
    /// The current query. A command may need several.
    call: Arc<SearchCall>,
    stage: SearchStage,
    /// True once a DEL has succeeded. A later error then means that the command is partly done.
    has_deleted: bool,
    /// True once the command has tried to renew its temporary index, which it does only once.
    has_renewed: bool,
    /// True while the command computes batches for a cursor whose id the client has not got yet.
    opens_cursor: bool,
    /// The client's error reply, while the command deletes such a cursor.
    error: Option<Reply>,
}

enum SearchStage {
    /// The query begins. It may need a ReadIndex, or the partial results of all groups.
    Due,
    /// The index may hold a key that has expired by this node's clock. The query needs a *tick*
    /// first: a log entry with the present time.
    Tick,
    /// A search thread runs the query.
    Job,
    /// The command deletes these keys. Then it runs the `next` query, or drops the index.
    Deleting { keys: Vec<Bytes>, index: Bytes, next: Option<Arc<SearchCall>> },
    /// The command renews the lifetime of this temporary index. The renewal began at this time.
    Renewing(Bytes, Now),
    /// The command drops this index.
    Dropping(Bytes),
    /// The check before an FT.ADD has found that the index must first adopt the document's fields.
    Adopting,
}

impl SearchWait {
    pub fn new(call: Arc<SearchCall>) -> SearchWait {
        let stage = SearchStage::Due;
        SearchWait {
            call,
            stage,
            has_deleted: false,
            has_renewed: false,
            opens_cursor: false,
            error: None,
        }
    }

    /// Continues the command.
    pub fn poll(&mut self, conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
        match &mut self.stage {
            SearchStage::Due => match first_request(view, &self.call) {
                Some(request) => Some(Next::Ask(request)),
                None => self.submit(view, SearchJob::whole(view.now(), Arc::clone(&self.call))),
            },
            SearchStage::Tick => Some(Next::Ask(Request::ReadAfterTick)),
            SearchStage::Job => match view.search_end() {
                None => conn.sleep_until_woken(view),
                Some(SearchEnd::Reply(Reply::Boolean(false)))
                    if self.call.row == INDEX_CHECK_ROW =>
                {
                    self.enter(SearchStage::Adopting)
                }
                Some(SearchEnd::Reply(reply)) => self.end_query(conn, view, reply),
                Some(SearchEnd::LongReply(reply, reserved)) => {
                    conn.finish_ask(reply);
                    conn.responder.writer.hold(reserved);
                    conn.done(view)
                }
                Some(SearchEnd::Keys(keys, index, next)) => {
                    self.enter(SearchStage::Deleting { keys, index, next })
                }
                Some(SearchEnd::Continue(call)) => self.continue_with(call),
                Some(SearchEnd::Renew(index)) => {
                    self.enter(SearchStage::Renewing(index, view.now()))
                }
                Some(SearchEnd::Share(_)) => self.enter(SearchStage::Due),
            },
            // The deletion of a large index takes long, so check the user's rights before each
            // entry.
            SearchStage::Deleting { .. } if conn.state.has_other_rights() => {
                self.end_query(conn, view, Reply::error(OTHER_RIGHTS))
            }
            SearchStage::Deleting { keys, index, next } if keys.is_empty() => {
                let index = index.clone();
                match next.take() {
                    Some(call) => self.continue_with(call),
                    None => self.enter(SearchStage::Dropping(index)),
                }
            }
            SearchStage::Deleting { keys, .. } => {
                Some(Next::Ask(Request::Write(take_deletion(keys, self.call.author.clone()))))
            }
            SearchStage::Adopting => {
                let change = FtAdoptFields::after_check(&self.call.query.words).into();
                let adopt = ChangeCatalog::within(change, self.call.deletable.clone());
                Some(Next::Ask(Request::Write(Command::from(adopt).to_vec().into())))
            }
            SearchStage::Renewing(index, _) => {
                let renewal = Command::from(ChangeCatalog::new(RenewIndex { index }));
                Some(Next::Ask(Request::Write(renewal.to_vec().into())))
            }
            SearchStage::Dropping(index) => {
                let (change, allowed) = (FtDropIndex { index }.into(), self.call.deletable.clone());
                let mut drop = Command::from(ChangeCatalog::within(change, allowed));
                drop.downgrade(view.level());
                Some(Next::Ask(Request::Write(drop.to_vec().into())))
            }
        }
    }

    /// Takes the answer to the command's request.
    pub fn take(
        &mut self,
        conn: &mut Connection,
        view: &impl NodeView,
        answer: ClientAnswer<'_>,
    ) -> Option<Next> {
        match (&self.stage, answer) {
            (SearchStage::Due, ClientAnswer::MayRead) if meets_overdue(view, &self.call) => {
                self.enter(SearchStage::Tick)
            }
            (_, ClientAnswer::MayRead) => {
                self.submit(view, SearchJob::whole(view.now(), Arc::clone(&self.call)))
            }
            (_, ClientAnswer::Shares(parts)) => {
                self.submit(view, SearchJob::merge(view.now(), Arc::clone(&self.call), parts))
            }
            (SearchStage::Deleting { .. }, ClientAnswer::Outcomes(outcomes, _))
                if matches!(outcomes[..], [Outcome::Integer(_)]) =>
            {
                self.has_deleted = true;
                None
            }
            (SearchStage::Renewing(index, since), answer) => {
                match reply_of(answer) {
                    reply if reply == Reply::OK => {
                        view.store().indexes().note_renewal(index.clone(), *since);
                    }
                    _ if !self.call.query.is_strong => {}
                    // A query changes nothing, so its reply must not say that the outcome is
                    // unknown.
                    Reply::Unserved(Unserved::Unknown(_)) => {
                        return self.end_query(conn, view, Reply::Unserved(Rejected::Busy.into()));
                    }
                    error => return self.end_query(conn, view, error),
                }
                self.has_renewed = true;
                self.enter(SearchStage::Due)
            }
            (SearchStage::Dropping(_) | SearchStage::Adopting, answer) => {
                conn.reply(view, reply_of(answer))
            }
            (_, answer) => self.end_query(conn, view, reply_of(answer)),
        }
    }

    fn enter(&mut self, stage: SearchStage) -> Option<Next> {
        self.stage = stage;
        None
    }

    fn continue_with(&mut self, call: Arc<SearchCall>) -> Option<Next> {
        self.call = call;
        self.enter(SearchStage::Due)
    }

    fn submit(&mut self, view: &impl NodeView, job: SearchJob) -> Option<Next> {
        // An eventual client does not wait for an election.
        let may_propose = self.call.query.is_strong || view.leader().is_some();
        view.search(job.with_renewal(may_propose && !self.has_renewed));
        self.enter(SearchStage::Job)
    }

    /// Takes the reply to a query, or the error of a deletion.
    fn end_query(
        &mut self,
        conn: &mut Connection,
        view: &impl NodeView,
        reply: Reply,
    ) -> Option<Next> {
        if let Some(words) = retry_in_batches(self.call.row, &self.call.query.words, &reply) {
            self.opens_cursor = true;
            return self.continue_with(Arc::new(self.call.continued_by(words)));
        }
        // No client could delete this cursor, so it would hold its memory until it expires.
        if self.opens_cursor
            && !matches!(reply, Reply::Array(_))
            && let Some(words) = delete_cursor_words(&self.call.query.words)
        {
            (self.opens_cursor, self.error) = (false, Some(reply));
            return self.continue_with(Arc::new(self.call.continued_by(words)));
        }
        let reply = self.error.take().unwrap_or(reply);
        let reply = if self.has_deleted { Reply::Unserved(Unknown::Partly.into()) } else { reply };
        conn.reply(view, reply)
    }
}

/// The request that a query needs before its job.
fn first_request(view: &impl NodeView, call: &Arc<SearchCall>) -> Option<Request> {
    let is_only_group = || {
        let layout = view.store().layout();
        layout.is_some_and(|layout| layout.remaining().eq([layout.own]))
    };
    match call.row.handler {
        SearchHandler::Position if is_only_group() => Some(Request::Read),
        SearchHandler::Local(_) => None,
        _ if view.store().has_groups() => {
            Some(Request::Forwarded(ForwardedRequest::Search(Arc::clone(call))))
        }
        _ => call.query.is_strong.then_some(Request::Read),
    }
}

/// True if a query may find a key that has expired by this node's clock alone.
fn meets_overdue(view: &impl NodeView, call: &SearchCall) -> bool {
    let store = view.store();
    if call.query.is_by_labels() {
        return store.overdue().any_in_database(call.scope.database, view.clock());
    }
    store.index_has_overdue(call.query.index(), view.clock())
}

/// Removes the last keys from `keys`, as many as one entry may delete, and encodes their DEL.
fn take_deletion(keys: &mut Vec<Bytes>, by: Option<String>) -> Bytes {
    let (mut count, mut bytes) = (0, 0);
    while count < keys.len().min(DEL_KEYS_MAX) && bytes < DELETED_BYTES {
        count += 1;
        bytes += keys[keys.len() - count].len();
    }
    let taken = keys.split_off(keys.len() - count);
    Command::Del(Del { keys: taken.iter().map(|key| &key[..]).collect(), by }).to_vec().into()
}
