//! CLIENT TRACKING in a pipeline should not have to wait for the replies to earlier requests.
//!
//! A needless invalidation does no harm, but a missing one does. So the node begins to track as
//! soon as ON is parsed, and stops only when the reply to OFF is due. If ON replaces options, the
//! old and the new options both apply until the reply to ON is due.

use nodesync_commands::table::Reply;
use nodesync_protocol::NodeRequest;
use nodesync_protocol::command::{CommandSpec, CommandSpecExt, HandlerResponse, TABLE};

use super::RequestStatus;
use crate::connection::Connection;
use crate::connection::runs::deferred::Action;

/// The most sets of replaced options that the node keeps for a connection.
const FORMER_MAX: usize = 64;

/// Replaced options are kept only if their prefixes have at most this many bytes.
const FORMER_PREFIX_BYTES_MAX: usize = 1 << 10;

impl Connection {
    /// Takes a CLIENT TRACKING that follows unanswered requests.
    pub(super) fn track_ahead(&mut self, len: usize, spec: &'static CommandSpec) -> RequestStatus {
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
        // Only `launch_early` can pass a request to the node before that request's turn.
        if !self.runs.has_others() {
            return RequestStatus::NotYet;
        }
        let Some(former) = held.filter(|held| !wanted.covers(held)) else {
            self.defer(len, Some(spec), Action::Reply(Reply::OK));
            return RequestStatus::Ask(NodeRequest::Track(Some(wanted)));
        };
        let bytes: usize = former.prefixes.iter().flatten().map(|prefix| prefix.len()).sum();
        if self.state.former_trackings >= FORMER_MAX || bytes > FORMER_PREFIX_BYTES_MAX {
            return RequestStatus::NotYet;
        }
        self.defer(len, Some(spec), Action::EndFormerTracking);
        RequestStatus::Ask(NodeRequest::TrackAhead(wanted))
    }

    /// Takes the node's answer to the CLIENT TRACKING that [`Connection::launch_early`] has passed
    /// on.
    pub(super) fn finish_tracking(&mut self, request: NodeRequest, answer: Reply) {
        if answer == Reply::OK {
            self.state.former_trackings +=
                usize::from(matches!(request, NodeRequest::TrackAhead(_)));
            if let NodeRequest::Track(Some(wanted)) | NodeRequest::TrackAhead(wanted) = request {
                self.state.set_tracking(Some(wanted));
            }
        } else if let Some((_, deferred)) =
            self.runs.iter_mut().last().and_then(|run| run.deferred.back_mut())
        {
            deferred.action = Action::Reply(answer);
        }
    }
}
