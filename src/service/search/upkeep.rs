//! A leader's background work on search indexes. It reports to the *catalog* whether each index
//! fits into its Raft group's memory, and it lets temporary indexes expire. The catalog holds the
//! definitions of all indexes. One group, the *metadata group*, keeps it, and the others have
//! copies. One request is under way at a time.

use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::Level;
use nodesync_commands::{ChangeCatalog, Command, NoteIndexFit};
use nodesync_store::{FitReport, Store};

use super::expiry::IndexExpiry;
use super::job::SearchContext;
use crate::completion::Answer;
use crate::forwarding::forwarded::{ForwardedRequest, RoutedCommand};
use crate::shell::Request;

/// The pause before a report is repeated. It may have been refused, or the copy of the catalog may
/// be on its way from the metadata group.
const REPORT_PAUSE: Duration = Duration::from_secs(1);

/// The state of a leader's work on indexes. A node that stops leading drops it.
#[derive(Debug, Default)]
pub struct IndexUpkeep {
    expiry: IndexExpiry,
    /// The digest of the index in the latest report, and the time of that report.
    reported: Option<(u64, Now)>,
    /// True if the latest request was a report.
    is_reporting: bool,
}

impl IndexUpkeep {
    /// The time between two calls of [`IndexUpkeep::next`] while there is nothing to ask.
    pub const PAUSE: Duration = Duration::from_millis(25);

    /// True if the leader of this store has work on indexes at this feature level, the newest
    /// format that all members understand.
    pub fn is_needed(store: &Store, level: Level) -> bool {
        IndexExpiry::is_needed(store) || due_report(store, level).is_some()
    }

    /// The next request. `answer` answers the request that the previous call has returned.
    pub fn next(
        &mut self,
        cx: &SearchContext<'_>,
        level: Level,
        answer: Option<Answer>,
    ) -> Option<Request> {
        // The answer to a report is not needed: the catalog shows whether the report has arrived.
        let answer = answer.filter(|_| !self.is_reporting);
        let report = if answer.is_none() { self.report(cx, level) } else { None };
        self.is_reporting = report.is_some();
        if report.is_none() && IndexExpiry::is_needed(cx.store) {
            return self.expiry.next(cx, answer);
        }
        report
    }

    fn report(&mut self, cx: &SearchContext<'_>, level: Level) -> Option<Request> {
        let FitReport { definition, group, fits } = due_report(cx.store, level)?;
        let (digest, now) = (definition.digest(), (cx.now)());
        if self.reported.is_some_and(|(latest, at)| latest == digest && now < at + REPORT_PAUSE) {
            return None;
        }
        self.reported = Some((digest, now));
        let note = NoteIndexFit { index: &definition.name, digest, group: group.0, fits };
        let commands = Bytes::from(Command::from(ChangeCatalog::new(note)).to_vec());
        Some(if cx.store.layout().is_none_or(|layout| layout.keeps_metadata()) {
            Request::Write(commands)
        } else {
            Request::Forwarded(ForwardedRequest::Write(RoutedCommand::decode_all(&commands)))
        })
    }
}

fn due_report(store: &Store, level: Level) -> Option<FitReport> {
    // With REPLICAOF, the log takes only the changes of the Redis that the cluster follows.
    (level.rules().has_index_fits && !store.following.refuses_writes())
        .then(|| store.fit_report())?
}
