//! The audit log records each audited command with its result, which is known only at the reply. So
//! an audited request waits for all earlier replies. The next reply is then its own, and completes
//! its events.

use nodesync_commands::table::{Args, Reply};
use nodesync_protocol::command::{CommandSpec, call_event};
use nodesync_protocol::{AuditEvent, ConnState};

use crate::connection::transaction::Transaction;

/// The events of the request whose reply comes next, each with its position in the reply to EXEC.
#[derive(Default)]
pub(crate) struct AuditedRequest(Vec<(usize, AuditEvent)>);

impl AuditedRequest {
    /// Keeps the events of the first request in the input. False if the request must wait for
    /// earlier replies. The same request may come here again after a wait.
    #[cold]
    pub fn begin(
        &mut self,
        state: &ConnState,
        transaction: &mut Transaction,
        spec: &CommandSpec,
        args: Args<'_>,
        owes_replies: bool,
    ) -> bool {
        match call_event(state, spec, args) {
            Some(event) if transaction.is_open() => transaction.audit_next(event),
            None if spec.name != "exec" || !transaction.is_audited() => {}
            _ if owes_replies => return false,
            Some(event) => self.0 = vec![(0, event)],
            None => self.0 = transaction.take_audited(),
        }
        true
    }

    /// True if no event waits for a reply.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records the events, if there are any, with the results in this reply.
    #[inline]
    pub fn finish(&mut self, reply: &Reply) {
        if !self.0.is_empty() {
            self.record(reply);
        }
    }

    #[cold]
    fn record(&mut self, reply: &Reply) {
        for (position, event) in std::mem::take(&mut self.0) {
            let item = if let Reply::Array(items) = reply { items.get(position) } else { None };
            event.answered(item.unwrap_or(reply)).record();
        }
    }
}

impl Drop for AuditedRequest {
    /// A client must not escape the audit log by leaving before its reply.
    fn drop(&mut self) {
        self.0.drain(..).for_each(|(_, event)| event.record());
    }
}
