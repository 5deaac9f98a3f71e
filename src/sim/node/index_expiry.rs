//! The thread `index-expiry` of a node. It has its turns together with the sweep thread.

use std::sync::Arc;

use nodesync_service::{IndexUpkeep, ReplyTo, SearchContext};

use super::handle::Node;
use super::search::batch_len_max;
use crate::state::temporary::{ExpiryThread, KeptAnswer};

impl Node<'_> {
    /// Lets the thread take its answer and ask again. False if the node has no such thread.
    pub(super) fn expire_indexes(&mut self) -> bool {
        // Most runs have no temporary index, and each turn is followed by all checks of a step.
        let Some(process) = &mut self.machine.process else { return false };
        let level = process.shell.replica().committed_members().level();
        let thread = &mut process.search.get_mut().expiry;
        if thread.asked.is_none() && !IndexUpkeep::is_needed(&process.writer.store(), level) {
            *thread = ExpiryThread::default();
            return false;
        }
        let timeout = self.plan.request_timeout;
        let batch_len_max = batch_len_max(self.plan);
        let has_thread = self.turn(|process, now| {
            let store = process.writer.store();
            let thread = &mut process.search.get_mut().expiry;
            let mut answer = None;
            if let Some((handle, deadline, inbox)) = &thread.asked {
                answer = inbox.0.lock().take();
                if answer.is_none() && *deadline <= now {
                    answer = process.shell.cancel(now, *handle);
                }
                if answer.is_none() {
                    return true;
                }
            }
            if process.shell.replica().entry_time(now).is_none()
                || !IndexUpkeep::is_needed(&store, level)
            {
                *thread = ExpiryThread::default();
                return false;
            }
            let context = SearchContext {
                store: &store,
                cursors: &|| unreachable!("a drop opens no cursor"),
                now: &|| now,
                wait_max: timeout,
                query_time: timeout,
                cursor_bytes_max: &|| 64 << 20,
                reply_bytes_max: &|| usize::MAX,
                batch_len_max,
            };
            let request = thread.upkeep.next(&context, level, answer);
            thread.asked = request.map(|request| {
                let inbox = Arc::<KeptAnswer>::default();
                let deadline = now + timeout;
                let reply_to =
                    ReplyTo { inbox: Arc::<KeptAnswer>::clone(&inbox), ticket: 0, deadline };
                (process.shell.ask(now, request, reply_to), deadline, inbox)
            });
            true
        });
        has_thread == Some(true)
    }
}
