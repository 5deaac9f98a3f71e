//! Chooses how a store command travels: through the Raft log, or for eventual consistency as a
//! local read or a *stamped* write. A stamped write is *blind* (it ignores the stored value), so
//! one node can give it a version without a commit.
//!
//! The command's consistency decides the route, with one exception. After an unanswered write, an
//! eventual read or blind write *piggybacks*: it goes through the log too, and shares that commit.
//!
//! | consistency | commands | route |
//! |---|---|---|
//! | strong | a run with a write in it | through the log, as one batch |
//! | strong | a run of reads | from the store, after a ReadIndex |
//! | eventual | SET without options, MSET, DEL, UNLINK | stamped with a version by one node |
//! | eventual | every other write, FLUSHALL included | through the log, as one batch |
//! | eventual | reads | from the state of this node |
//!
//! Several runs that need a majority may be in flight together. Any other run waits for those
//! before it. So each command of a pipeline takes effect after the earlier ones, in any mix of
//! modes. But a strong run of nothing but reads sees a stamped write only once the log has it.

use nodesync_base::types::groups::key_slot;
use nodesync_base::types::{Consistency, Database};
use nodesync_commands::{Command, InDatabase, Scope};

use crate::connection::Connection;
use crate::connection::runs::run::{Route, Run, stays_out_of_log};
use crate::node_view::NodeView;

/// Blind writes count as alternating with other commands if at most this many lie between them.
const ALTERNATION_GAP_MAX: u64 = 256;

/// The most eventual DBSIZEs of a connection in the log. Each may visit all slots during apply.
const EVENTUAL_SIZES_MAX: usize = 64;

/// The route of one command.
pub(super) struct RouteChoice {
    pub route: Route,
    /// The route that a piggybacking command would take by itself. `None` for other commands.
    pub own_route: Option<Route>,
}

impl Connection {
    /// Chooses the route of a command, and rewrites the command if that route requires it.
    ///
    /// `len` is the length of its request, and `mode` the consistency of a WITH prefix.
    #[inline(always)]
    pub(super) fn choose_route(
        &self,
        command: &mut Command<'_>,
        mode: Option<Consistency>,
        len: usize,
    ) -> RouteChoice {
        let Connection { runs, state, .. } = self;
        let consistency = mode.unwrap_or_else(|| state.consistency_of(command));
        let own = match Route::of(command, consistency) {
            // A standby holds no eventual writes. In a replica of Redis the log must refuse the
            // write, unless REPLICAOF NO ONE has come before it.
            Route::Stamp if state.node.is_at_standby || state.node.refuses_writes => Route::Update,
            Route::Stamp if self.is_near_quota(command, len) => Route::Update,
            Route::Stamp if mode.is_none() && self.is_update(command, len) => Route::Update,
            route => route,
        };
        let piggybacks = matches!(own, Route::ReadLocal | Route::Stamp)
            && (runs.current.writes_end() > 0 || runs.has_others())
            && mode.is_none()
            && !stays_out_of_log(command, len, state)
            && self.may_piggyback(len)
            && self.adapt_to_log(command);
        if piggybacks {
            RouteChoice { route: Route::through_log(state), own_route: Some(own) }
        } else {
            RouteChoice { route: own, own_route: None }
        }
    }

    /// True if a blind write should go through the log, so that later commands can piggyback on it.
    ///
    /// That holds only for a key of another group, where the write needs a commit in any case. A
    /// run of nothing but blind writes keeps its route, because such a run goes to all groups at
    /// once.
    #[inline]
    fn is_update(&self, command: &Command<'_>, len: usize) -> bool {
        let Connection { runs, state, .. } = self;
        let Some(foreign_slots) = &state.node.foreign_slots else { return false };
        let run = &runs.current;
        let blind = if run.route() == Route::Stamp { run.len() as u64 } else { 0 };
        let gap = |end: u64| state.profile.commands.saturating_sub(end + blind);
        let alternates = matches!(self.forwarded_stamp_end.map(gap), Some(1..=ALTERNATION_GAP_MAX));
        let mut is_foreign = false;
        if alternates && state.overlaps_runs() || self.may_piggyback(len) {
            command.for_each_key(&mut |key| {
                is_foreign |= foreign_slots.get(key_slot(Database::split(key).1));
            });
        }
        is_foreign
    }

    /// True if an eventual read or blind write may share the commit of an earlier write. The
    /// command must wait for that commit anyway, and on its own route it would also hold up the
    /// next write.
    pub(super) fn may_piggyback(&self, len: usize) -> bool {
        self.state.overlaps_runs()
            && self.runs.may_follow_write(Route::through_log(&self.state), len)
    }

    /// True if the node's *undrained* eventual writes, which are not in the log yet, must precede
    /// the run's commands there. A strong write needs that too after the client's own eventual
    /// write, or it would change the older value and then win over that write.
    pub(crate) fn sees_undrained(&self, view: &impl NodeView, run: &Run) -> bool {
        run.is_eventual() || self.has_stamped && view.store().slots.overlaid() > 0
    }

    /// Adapts an eventual command so that, in the log, it sees this node's stamped writes that are
    /// not committed yet. False if that is impossible.
    fn adapt_to_log(&self, command: &mut Command<'_>) -> bool {
        let (database, Command::DbSize(_)) = command.without_database() else {
            // The log gets those writes only for the keys that a command names.
            return matches!(command.scope(), Scope::NamedKeys);
        };
        let in_flight: usize = self.runs.iter().map(|run| run.piggybacked.sizes).sum();
        // With several groups, no single log has the count.
        let fits = in_flight < EVENTUAL_SIZES_MAX && !self.state.node.has_groups;
        if fits {
            *command = InDatabase::eventual_size(database).into();
        }
        fits
    }

    /// True if a WATCH may go through the log. With several groups, it may only after a write,
    /// because a run of reads may be forwarded as a whole.
    pub(super) fn may_log_watch(&self, mode: Option<Consistency>, len: usize) -> bool {
        !self.state.node.has_groups
            || mode.is_none() && self.runs.may_follow_write(Route::through_log(&self.state), len)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use nodesync_base::types::NodeId;
    use nodesync_commands::table::Args;

    use super::*;
    use nodesync_protocol::ServerInfo;
    use nodesync_protocol::admission::{admit, read};

    #[test]
    fn an_eventual_command_piggybacks_only_after_a_logged_write() {
        let server_info = Arc::new(ServerInfo::new(NodeId(1), "1"));
        let mut conn = Connection::new(1, server_info, Duration::from_secs(1));
        conn.state.set_consistency(Consistency::Eventual);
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
            let call = admit(&conn.state, Args::new(&request, &spans)).ok().unwrap();
            let mut names = Vec::new();
            let mut parsed =
                read(call.spec, call.args, Database::ZERO, &mut names, true, &conn.state).unwrap();
            let choice = conn.choose_route(&mut parsed.command, call.mode, 9);
            assert_eq!((choice.route, choice.own_route), (route, own_route), "{line}");
            if route == Route::Update {
                assert!(conn.runs.current.push(&parsed, route, 9, &conn.state));
            }
        }
    }
}
