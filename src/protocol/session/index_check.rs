//! The check before some writes of search. The request stays in the input meanwhile.
//!
//! FT.ADD and FT.DEL need their index, which only the metadata group knows for sure. A newer kind
//! of definition needs all groups upgraded, or the old ones could not answer its queries. A change
//! that treats older documents differently needs the cutoffs of all groups.

use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::types::{Database, Level};
use nodesync_commands::table::{Args, Reply};
use nodesync_commands::{
    CUTOFFS_ROW, CatalogChange, Command, INDEX_CHECK_ROW, cutoffs_in, cutoffs_words,
    index_check_words,
};

use super::{Checked, InProgress, Session, Taken};
use crate::command::{CommandSpec, Handler, Question, SearchCall, changeable_prefixes};
use crate::connection::state::ConnState;

/// The latest check. Like requests that follow directly share it if they had arrived before it, so
/// that a pipeline of them takes few commits.
#[derive(Debug)]
pub(super) struct IndexCheck {
    words: Vec<Bytes>,
    /// The number of the connection's commands before the latest request that has used it.
    commands: u64,
    /// The bytes after that request that had arrived before the check.
    later_bytes: usize,
    /// `None` while it is under way.
    pub answer: Option<Reply>,
}

/// The words of the check that a request of `len` bytes still needs, or the error of its check.
#[cold]
pub(super) fn due_check(
    latest: &mut Option<Box<IndexCheck>>,
    conn: &ConnState,
    spec: &CommandSpec,
    args: Args<'_>,
    len: usize,
) -> Option<Result<Vec<Bytes>, Reply>> {
    let ("search", Handler::Store(parse)) = (spec.group, spec.handler) else { return None };
    // A wrong request gets its own error, as does one that this group's log may not hold.
    let command = parse(args).ok().filter(|it| it.command.level() <= conn.level)?.command;
    let words = match index_check_words(&command, args) {
        Some(_) if conn.next_database() != Database::ZERO => {
            let text = "ERR the documents of an index are in database 0: select it";
            return Some(Err(Reply::error(text)));
        }
        Some(words) => words,
        // A transaction can change the catalog only if there is no other group.
        None if conn.has_groups
            && conn.profile.queued.is_none()
            && let Some(words) = cutoffs_query(&command) =>
        {
            words
        }
        None if conn.has_groups && command.level() > Level::SEARCH => {
            vec![INDEX_CHECK_ROW.name.into()]
        }
        None => return None,
    };
    let Some(check) = latest.as_mut().filter(|it| it.words == words) else {
        return Some(Ok(words));
    };
    if conn.profile.commands == check.commands + 1 && len <= check.later_bytes {
        check.commands += 1;
        check.later_bytes -= len;
    }
    match check.answer.as_ref().filter(|_| conn.profile.commands == check.commands) {
        None => Some(Ok(words)),
        Some(Reply::Boolean(true) | Reply::Simple(_) | Reply::Bulk(_)) => None,
        Some(error) => Some(Err(error.clone())),
    }
}

/// The words of the query for the cutoffs that a command may need.
fn cutoffs_query(command: &Command<'_>) -> Option<Vec<Bytes>> {
    let Command::ChangeCatalog(it) = command else { return None };
    match &it.change {
        CatalogChange::FtDropIndex(drop) => Some(cutoffs_words(drop.index, true)),
        CatalogChange::FtSynUpdate(update) if update.skips_older() => {
            Some(cutoffs_words(update.index, false))
        }
        _ => None,
    }
}

impl IndexCheck {
    /// Gives the current request the cutoffs that its check has read, if any.
    #[cold]
    pub fn add_cutoffs(&self, command: &mut Command<'_>, conn: &ConnState) {
        if let Command::ChangeCatalog(change) = command
            && self.commands == conn.profile.commands
        {
            change.cutoffs = self.answer.as_ref().and_then(cutoffs_in);
        }
    }
}

impl Session {
    /// Begins the check of the first request in the input, or refuses that request.
    pub(super) fn check_index(
        &mut self,
        len: usize,
        spec: &'static CommandSpec,
        due: Result<Vec<Bytes>, Reply>,
    ) -> Taken {
        let words = match due {
            // An earlier request may create the index.
            Ok(_) if self.runs.owes_replies() => return Taken::NotYet,
            Ok(words) => words,
            Err(error) => {
                self.transaction.spoil();
                return self.reply_now(len, Some(spec), Err(error));
            }
        };
        self.index_check = Some(Box::new(IndexCheck {
            words: words.clone(),
            commands: self.conn.profile.commands,
            later_bytes: self.reader.len().saturating_sub(len),
            answer: None,
        }));
        self.in_progress = InProgress::Check(Checked::Index);
        let row = if words[0] == CUTOFFS_ROW.name { CUTOFFS_ROW } else { INDEX_CHECK_ROW };
        let user = self.conn.profile.user.clone();
        Taken::Ask(Question::Search(Arc::new(SearchCall {
            deletable: changeable_prefixes(user.rights(), spec).filter(|_| self.conn.is_limited),
            user,
            ..SearchCall::of_node(row, words)
        })))
    }
}
