//! A node may have many clients that wait in BLPOP or XREAD, so each must cost little memory.
//!
//! Such a client is *parked*: its [`ConnState`] shrinks to a [`ParkedConn`], which has only the
//! fields that outlast a command. The full state is rebuilt when the client wakes.

use std::mem;
use std::sync::Arc;

use nodesync_base::types::UnixTime;

use super::calls::{CallCounter, ParkedCalls};
use super::node_state::NodeState;
use super::state::{ConnState, Profile, ReplyMode};
use super::topics::Topics;
use super::tracking::TrackingState;
use crate::psync::ReplicationOptions;
use crate::server::audit::AuditedClient;
use crate::server::client_slots::ClientSlot;
use crate::server::info::ServerInfo;

/// The fields of a [`ConnState`] that outlast a command.
pub struct ParkedConn {
    id: u64,
    server_info: Arc<ServerInfo>,
    clock: UnixTime,
    profile: Profile,
    is_limited: bool,
    slot: Option<ClientSlot>,
    knows_users: bool,
    users_revision: u64,
    audited: Option<Arc<AuditedClient>>,
    wrong_passwords: u32,
    has_lost_database: bool,
    has_carried_message: bool,
    has_direct_message: bool,
    replies: ReplyMode,
    calls: ParkedCalls,
    replication: ReplicationOptions,
    rare: Option<Box<RareState>>,
}

/// The fields that are empty for most blocked clients.
#[derive(Default)]
struct RareState {
    certified_names: Option<Vec<String>>,
    topics: Topics,
    caching: TrackingState,
}

impl ConnState {
    /// True if parking loses nothing.
    ///
    /// Each field that a [`ParkedConn`] lacks must have its initial value, or be set again before
    /// each command.
    pub fn may_park(&self) -> bool {
        // The pattern names all fields, so that a new one cannot be forgotten here.
        let ConnState {
            ending_tracking: None,
            former_trackings: 0,
            owes_delay: false,
            closing: false,
            is_reset: false,
            is_script: false,
            queued_database: None,
            pause: None,
            selecting,
            calls,
            // `node` is refreshed before parsing. Of `refused_for_memory` only differences matter.
            node: _,
            refused_for_memory: _,
            // Only the connection of a script sets this field.
            script_denial: _,
            // `ParkedConn` keeps the remaining fields.
            id: _,
            server_info: _,
            profile: _,
            is_limited: _,
            slot: _,
            knows_users: _,
            users_revision: _,
            certified_names: _,
            audited: _,
            wrong_passwords: _,
            has_lost_database: _,
            has_carried_message: _,
            has_direct_message: _,
            replies: _,
            replication: _,
            topics: _,
            caching: _,
        } = self
        else {
            return false;
        };
        selecting.is_empty() && calls.may_park()
    }

    /// Moves the state out of a connection that [may park](ConnState::may_park).
    pub fn park(&mut self) -> ParkedConn {
        let is_rare = self.certified_names.is_some()
            || self.topics.own_bytes() > 0
            || self.caching.tracking.is_some();
        let rare = is_rare.then(|| RareState {
            certified_names: self.certified_names.take(),
            topics: mem::take(&mut self.topics),
            caching: mem::take(&mut self.caching),
        });
        ParkedConn {
            id: self.id,
            server_info: Arc::clone(&self.server_info),
            clock: self.node.clock,
            profile: mem::take(&mut self.profile),
            is_limited: self.is_limited,
            slot: self.slot.take(),
            knows_users: self.knows_users,
            users_revision: self.users_revision,
            audited: self.audited.take(),
            wrong_passwords: self.wrong_passwords,
            has_lost_database: self.has_lost_database,
            has_carried_message: self.has_carried_message,
            has_direct_message: self.has_direct_message,
            replies: self.replies,
            calls: self.calls.park(),
            replication: mem::take(&mut self.replication),
            rare: rare.map(Box::new),
        }
    }
}

impl ParkedConn {
    /// The heap memory of the parked state.
    pub fn own_bytes(&self) -> usize {
        let Profile { name, library, library_version, .. } = &self.profile;
        let rare = |rare: &RareState| {
            size_of::<RareState>() + rare.topics.own_bytes() + rare.caching.own_bytes()
        };
        // The node keeps a copy of the names for CLIENT LIST.
        2 * (name.len() + library.len() + library_version.len())
            + self.calls.own_bytes()
            + self.rare.as_deref().map_or(0, rare)
    }

    /// Rebuilds the state that the connection had before it was parked.
    pub fn unpark(self) -> ConnState {
        let RareState { certified_names, topics, caching } =
            self.rare.map(|rare| *rare).unwrap_or_default();
        ConnState {
            node: NodeState { clock: self.clock, ..NodeState::default() },
            profile: self.profile,
            is_limited: self.is_limited,
            slot: self.slot,
            knows_users: self.knows_users,
            users_revision: self.users_revision,
            certified_names,
            audited: self.audited,
            wrong_passwords: self.wrong_passwords,
            has_lost_database: self.has_lost_database,
            has_carried_message: self.has_carried_message,
            has_direct_message: self.has_direct_message,
            replies: self.replies,
            calls: CallCounter::unpark(self.calls),
            replication: self.replication,
            topics,
            caching,
            ..ConnState::without_user(self.id, self.server_info)
        }
    }
}
