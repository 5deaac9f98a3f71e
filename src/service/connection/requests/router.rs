//! The route of a store command. Its consistency decides that, with one exception: an eventual read
//! or blind write *piggybacks* on an unanswered write before it, and goes through the log too.

use nodesync_base::types::groups::key_slot;
use nodesync_base::types::{Consistency, Database};
use nodesync_commands::{Command, InDatabase, Scope};
use nodesync_protocol::connection::state::ConnState;

use crate::connection::runs::RunQueue;
use crate::connection::runs::run::{Route, stays_out_of_log};

/// Eventual writes with at most this many other commands between them alternate with those.
const ALTERNATION_GAP_MAX: u64 = 256;

/// The most eventual DBSIZEs of a connection in the log. Each may visit all slots during apply.
const EVENTUAL_SIZES_MAX: usize = 64;

/// Chooses the routes of a connection's commands. It affects only their cost: on each route that it
/// may choose, a command sees the effects of the commands before it.
#[derive(Default)]
pub(crate) struct Router {
    /// The number of commands up to the latest forwarded eventual write, if more had arrived.
    forwarded_stamp_end: Option<u64>,
}

/// The way of one command.
pub(crate) struct Choice {
    pub route: Route,
    /// If it piggybacks: the route that it would take by itself.
    pub own_route: Option<Route>,
}

impl Router {
    /// The way of a command whose request has `len` bytes. `mode` is the consistency of its WITH.
    /// The command gets the form that this way needs.
    #[inline(always)]
    pub fn choose(
        &self,
        command: &mut Command<'_>,
        mode: Option<Consistency>,
        len: usize,
        runs: &RunQueue,
        state: &ConnState,
    ) -> Choice {
        let consistency = mode.unwrap_or_else(|| state.consistency_of(command));
        let own = match Route::of(command, consistency) {
            // A standby holds no eventual writes. In a replica of Redis the log must refuse the
            // write, unless REPLICAOF NO ONE has come before it.
            Route::Stamp if state.node.is_at_standby || state.node.refuses_writes => Route::Update,
            Route::Stamp if mode.is_none() && self.is_update(command, len, runs, state) => {
                Route::Update
            }
            route => route,
        };
        let piggybacks = matches!(own, Route::ReadLocal | Route::Stamp)
            && (runs.current().writes_end() > 0 || runs.has_others())
            && mode.is_none()
            && !stays_out_of_log(command, len, state)
            && may_piggyback(len, runs, state)
            && adapt_to_log(command, runs, state);
        if piggybacks {
            Choice { route: Route::through_log(state), own_route: Some(own) }
        } else {
            Choice { route: own, own_route: None }
        }
    }

    /// Notes that the latest blind writes have taken a commit in another group.
    pub fn note_forwarded_stamp(&mut self, has_more_input: bool, state: &ConnState) {
        self.forwarded_stamp_end = has_more_input.then_some(state.profile.commands);
    }

    /// True if a blind write counts as an update, on which later commands can piggyback. In another
    /// group it takes a commit in any case. A run of nothing but blind writes stays as it is,
    /// because that goes to all groups at once.
    #[inline]
    fn is_update(
        &self,
        command: &Command<'_>,
        len: usize,
        runs: &RunQueue,
        state: &ConnState,
    ) -> bool {
        let Some(foreign_slots) = &state.node.foreign_slots else { return false };
        let run = runs.current();
        let blind = if run.route() == Route::Stamp { run.len() as u64 } else { 0 };
        let gap = |end: u64| state.profile.commands.saturating_sub(end + blind);
        let alternates = matches!(self.forwarded_stamp_end.map(gap), Some(1..=ALTERNATION_GAP_MAX));
        let mut is_foreign = false;
        if alternates && state.overlaps_runs() || may_piggyback(len, runs, state) {
            command.for_each_key(&mut |key| {
                is_foreign |= foreign_slots.get(key_slot(Database::split(key).1));
            });
        }
        is_foreign
    }
}

/// True if an eventual read or blind write goes through the log with a write before it. It has to
/// wait for that commit anyway, and by its own route the next write would wait too.
pub(crate) fn may_piggyback(len: usize, runs: &RunQueue, state: &ConnState) -> bool {
    state.overlaps_runs() && runs.may_follow_write(Route::through_log(state), len)
}

/// Lets an eventual command see the node's undrained writes in the log. False if it cannot.
fn adapt_to_log(command: &mut Command<'_>, runs: &RunQueue, state: &ConnState) -> bool {
    let (database, Command::DbSize(_)) = command.without_database() else {
        // The log gets only the undrained writes to keys that a command names.
        return matches!(command.scope(), Scope::NamedKeys);
    };
    let in_flight: usize = runs.iter().map(|run| run.piggybacked.sizes).sum();
    // Among groups, no single log has the count.
    let fits = in_flight < EVENTUAL_SIZES_MAX && !state.node.has_groups;
    if fits {
        *command = InDatabase::eventual_size(database).into();
    }
    fits
}

/// True if a WATCH may go through the log. Among groups, only one after a write does: a run of
/// reads may be forwarded as a whole.
pub(crate) fn may_log_watch(
    mode: Option<Consistency>,
    len: usize,
    runs: &RunQueue,
    state: &ConnState,
) -> bool {
    !state.node.has_groups
        || mode.is_none() && runs.may_follow_write(Route::through_log(state), len)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use nodesync_base::types::NodeId;
    use nodesync_commands::table::Args;

    use super::*;
    use nodesync_protocol::ServerInfo;
    use nodesync_protocol::admission::{admit, read};

    #[test]
    fn an_eventual_command_piggybacks_only_after_a_logged_write() {
        let mut state = ConnState::new(1, Arc::new(ServerInfo::new(NodeId(1), "1")));
        state.set_consistency(Consistency::Eventual);
        let mut runs = RunQueue::default();
        for (line, route, own_route) in [
            ("GET k", Route::ReadLocal, None),
            ("SET k v", Route::Stamp, None),
            ("INCR k", Route::Update, None),
            ("GET k", Route::Update, Some(Route::ReadLocal)),
            ("SET k v", Route::Update, Some(Route::Stamp)),
            ("WITH eventual GET k", Route::ReadLocal, None),
            ("KEYS *", Route::ReadLocal, None),
        ] {
            let (request, spans) = Args::join(&Vec::from_iter(line.split(' '))).unwrap();
            let call = admit(&state, Args::new(&request, &spans)).ok().unwrap();
            let mut names = Vec::new();
            let mut parsed =
                read(call.spec, call.args, Database::ZERO, &mut names, true, &state).unwrap();
            let choice = Router::default().choose(&mut parsed.command, call.mode, 9, &runs, &state);
            assert_eq!((choice.route, choice.own_route), (route, own_route), "{line}");
            if route == Route::Update {
                assert!(runs.current_mut().push(&parsed, route, 9, &state));
            }
        }
    }
}
