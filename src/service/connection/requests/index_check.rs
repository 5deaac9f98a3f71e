//! Some search commands that write depend on facts that this node may not have. The connection
//! first fetches those facts with a *check*, while the request stays in the input.
//!
//! - FT.ADD and FT.DEL need their index, which only the metadata group knows for sure.
//! - A newer kind of index definition needs all Raft groups upgraded, or the old groups could not
//!   answer its queries.
//! - A change that treats older documents differently needs each group's *cutoff*: its latest
//!   version before the change.

use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::types::{Database, Level};
use nodesync_commands::table::{Args, Reply};
use nodesync_commands::{
    CUTOFFS_ROW, CatalogChange, Command, INDEX_CHECK_ROW, cutoffs_in, cutoffs_words,
    index_check_words,
};
use nodesync_protocol::command::{CommandSpec, Handler, changeable_prefixes};
use nodesync_protocol::{ConnState, NodeRequest, SearchCall};

use super::RequestStatus;
use crate::connection::{AnswerUse, Connection};

/// The latest check of a connection. Consecutive requests that need the same check share it, so
/// that a pipeline of them takes few commits.
///
/// Invariant: a request uses only a check that has begun after the request had arrived.
#[derive(Default)]
pub(crate) struct IndexChecks {
    latest: Option<Box<IndexCheck>>,
}

struct IndexCheck {
    /// The check as a search command.
    words: Vec<Bytes>,
    /// The number of the connection's commands before the latest request that has used the check.
    commands: u64,
    /// The length of the input after that request that had arrived before the check began.
    later_bytes: usize,
    /// `None` while the check is in flight.
    answer: Option<Reply>,
}

impl IndexChecks {
    /// The words of the check that a request of `len` bytes still needs, or the error of its check.
    /// `None` if the request may go on.
    #[cold]
    pub fn due(
        &mut self,
        spec: &CommandSpec,
        args: Args<'_>,
        len: usize,
        state: &ConnState,
    ) -> Option<Result<Vec<Bytes>, Reply>> {
        let Handler::Store(parse) = spec.handler else { return None };
        if spec.group != "search" {
            return None;
        }
        // An invalid request gets its own error later. So does a command that this group's log may
        // not hold.
        let command = parse(args).ok().filter(|parsed| state.may_log(&parsed.command))?.command;
        let words = match index_check_words(&command, args) {
            Some(_) if state.next_database() != Database::ZERO => {
                let text = "ERR the documents of an index are in database 0: select it";
                return Some(Err(Reply::error(text)));
            }
            Some(words) => words,
            // A transaction can change the catalog only if there is no other group.
            None if state.node.has_groups
                && state.profile.queued.is_none()
                && let Some(words) = cutoffs_query(&command) =>
            {
                words
            }
            None if state.node.has_groups && command.level() > Level::SEARCH => {
                vec![INDEX_CHECK_ROW.name.into()]
            }
            None => return None,
        };
        let Some(check) = self.latest.as_mut().filter(|check| check.words == words) else {
            return Some(Ok(words));
        };
        if state.profile.commands == check.commands + 1 && len <= check.later_bytes {
            check.commands += 1;
            check.later_bytes -= len;
        }
        match check.answer.as_ref().filter(|_| state.profile.commands == check.commands) {
            None => Some(Ok(words)),
            Some(Reply::Boolean(true) | Reply::Simple(_) | Reply::Bulk(_)) => None,
            Some(error) => Some(Err(error.clone())),
        }
    }

    /// Takes the node's answer to the latest check.
    pub fn take_answer(&mut self, answer: Reply) {
        self.latest.as_mut().expect("a check has begun").answer = Some(answer);
    }

    /// Gives the current request the cutoffs that its check has read, if any.
    #[inline]
    pub fn add_cutoffs(&self, command: &mut Command<'_>, state: &ConnState) {
        if let Some(check) = &self.latest
            && let Command::ChangeCatalog(change) = command
            && check.commands == state.profile.commands
        {
            change.cutoffs = check.answer.as_ref().and_then(cutoffs_in);
        }
    }
}

/// The words of the query for the cutoffs that a command may need.
fn cutoffs_query(command: &Command<'_>) -> Option<Vec<Bytes>> {
    let Command::ChangeCatalog(catalog) = command else { return None };
    match &catalog.change {
        CatalogChange::FtDropIndex(drop) => Some(cutoffs_words(drop.index, true)),
        CatalogChange::FtSynUpdate(update) if update.skips_older() => {
            Some(cutoffs_words(update.index, false))
        }
        _ => None,
    }
}

impl Connection {
    /// Begins the check of the first request in the input, or refuses that request.
    pub(super) fn check_index(
        &mut self,
        len: usize,
        spec: &'static CommandSpec,
        due: Result<Vec<Bytes>, Reply>,
    ) -> RequestStatus {
        let words = match due {
            // An earlier request may create the index.
            Ok(_) if self.runs.owes_replies() => return RequestStatus::NotYet,
            Ok(words) => words,
            Err(error) => {
                self.transaction.spoil();
                return self.reply_now(len, Some(spec), Err(error));
            }
        };
        let later_bytes = self.reader.len().saturating_sub(len);
        let commands = self.profile().commands;
        let check = IndexCheck { words: words.clone(), commands, later_bytes, answer: None };
        self.index_checks.latest = Some(Box::new(check));
        self.answer_use = AnswerUse::IndexCheck;
        let row = if words[0] == CUTOFFS_ROW.name { CUTOFFS_ROW } else { INDEX_CHECK_ROW };
        let user = self.profile().user.clone();
        RequestStatus::Ask(NodeRequest::Search(Arc::new(SearchCall {
            deletable: changeable_prefixes(user.rights(), spec).filter(|_| self.state.is_limited),
            user,
            ..SearchCall::of_node(row, words)
        })))
    }
}
