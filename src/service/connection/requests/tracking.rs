//! CLIENT TRACKING among requests in flight. An invalidation too many does no harm, but a missing
//! one does. So the node begins to track when ON is read, and stops only when OFF has its turn.
//! Options that ON replaces hold beside the new ones until ON has its turn.

use nodesync_commands::table::Reply;
use nodesync_protocol::command::{
    CommandSpec, CommandSpecExt, HandlerResponse, NodeRequest, TABLE,
};

use super::Taken;
use crate::connection::Connection;
use crate::connection::runs::deferred::Action;

/// The node keeps at most this many replaced options of a connection, …
const FORMER_MAX: usize = 64;

/// … each with at most this many bytes of prefixes.
const FORMER_PREFIX_BYTES_MAX: usize = 1 << 10;

impl Connection {
    /// Takes a CLIENT TRACKING that follows unanswered requests.
    pub(super) fn track_ahead(&mut self, len: usize, spec: &'static CommandSpec) -> Taken {
        let args = self.reader.request();
        let wanted = match spec.run(args, &mut self.state, TABLE) {
            Ok(HandlerResponse::Submit(NodeRequest::Track(wanted), _)) => wanted,
            response => return self.reply_now(len, Some(spec), response),
        };
        let ending = self.state.ending_tracking.as_ref().map(|it| &it.0);
        let held = self.state.caching.tracking.as_ref().or(ending);
        let Some(wanted) = wanted else {
            let number = self.state.profile.commands;
            let ending = held.map(|held| Box::new((held.clone(), number)));
            self.state.set_tracking(None);
            self.state.ending_tracking = ending;
            return self.defer(len, Some(spec), Action::EndTracking(number));
        };
        // Only `launch_early` can ask out of turn.
        if !self.runs.has_others() {
            return Taken::NotYet;
        }
        let Some(former) = held.filter(|held| !wanted.covers(held)) else {
            self.defer(len, Some(spec), Action::Reply(Reply::OK));
            return Taken::Ask(NodeRequest::Track(Some(wanted)));
        };
        let bytes: usize = former.prefixes.iter().flatten().map(|prefix| prefix.len()).sum();
        if self.state.former_trackings >= FORMER_MAX || bytes > FORMER_PREFIX_BYTES_MAX {
            return Taken::NotYet;
        }
        self.defer(len, Some(spec), Action::EndFormerTracking);
        Taken::Ask(NodeRequest::TrackAhead(wanted))
    }

    /// Takes the node's answer to the question that [`Connection::launch_early`] has asked.
    pub(crate) fn finish_tracking(&mut self, question: NodeRequest, answer: Reply) {
        if answer == Reply::OK {
            self.state.former_trackings +=
                usize::from(matches!(question, NodeRequest::TrackAhead(_)));
            if let NodeRequest::Track(Some(wanted)) | NodeRequest::TrackAhead(wanted) = question {
                self.state.set_tracking(Some(wanted));
            }
        } else if let Some(deferred) =
            self.runs.iter_mut().last().and_then(|run| run.last_deferred())
        {
            deferred.action = Action::Reply(answer);
        }
    }
}
