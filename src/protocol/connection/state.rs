//! Commands such as AUTH, SELECT and HELLO change how a connection's later commands behave.
//! [`ConnState`] holds all such state, like Redis's `client` struct: the protocol, the user and its
//! rights, the database, the consistency mode and the subscriptions. Every command handler gets it.
//!
//! [`Profile`] is the part that other threads see, for CLIENT LIST. A *run* is a stretch of
//! pipelined commands that are executed and answered together. A *group* is a Raft group. The
//! *feature level* is the newest set of commands that all members understand.

use std::fmt;
use std::ops::Range;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use nodesync_base::types::{
    Consistency, Consumer, Database, EndpointKind, Level, Reserved, TopicKind, User, Users,
};
use nodesync_commands::Command;
use nodesync_commands::table::{Args, Reply, excerpt};
use parking_lot::Mutex;

use crate::connection::calls::{CallCounter, CommandStats};
use crate::connection::node_state::NodeState;
use crate::connection::topics::{SubscriptionChange, Topics};
use crate::connection::tracking::{Tracking, TrackingState};
use crate::framing::Protocol;
use crate::framing::push::CHANNEL;
use crate::framing::resp::RequestLimits;
use crate::psync::ReplicationOptions;
use crate::server::access::{AclDenial, DenialReason};
use crate::server::audit::{AuditEvent, AuditKind, AuditedClient};
use crate::server::client_slots::{ClientSlot, Headroom, SlotRefusal};
use crate::server::info::ServerInfo;

/// The prefix of the client name of a [slot-aware](Profile::is_slot_aware) connection.
pub const SLOT_AWARE: &str = "slot-aware";

/// The message that a client wants before its node stops (CLIENT MAINT_NOTIFICATIONS).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MoveNotice {
    /// No message.
    #[default]
    None,
    /// A message that the node stops. The client reconnects to the address that it already has.
    WithoutAddress,
    /// A message that the node stops, with the address of another node.
    Address(EndpointKind),
}

/// A connection's description of itself, for CLIENT LIST.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Profile {
    /// The user.
    pub user: AclUser,
    /// True if AUTH has succeeded, or if the user accepts any password.
    pub is_authenticated: bool,
    /// True once the client counts for `maxclients`. Until then, the node limits it as an
    /// unauthenticated connection.
    pub has_slot: bool,
    /// True if the client has connected to `--sentinel-port`.
    pub is_at_sentinel_port: bool,
    /// CLIENT SETNAME or HELLO SETNAME; may be empty.
    pub name: String,
    /// CLIENT SETINFO LIB-NAME; may be empty.
    pub library: String,
    /// CLIENT SETINFO LIB-VER; may be empty.
    pub library_version: String,
    /// The protocol that the connection speaks.
    pub protocol: Protocol,
    /// The selected database.
    pub database: Database,
    /// The mode that CONSISTENCY has set: strong (through the Raft leader), or eventual (on this
    /// node's copy).
    pub consistency: Consistency,
    /// CLIENT NO-EVICT: the node does not close the connection to free memory.
    pub is_kept: bool,
    /// CLIENT NO-TOUCH: reads that bypass the log do not count as an access to their keys.
    pub no_touch: bool,
    /// True from READONLY to READWRITE.
    pub is_readonly: bool,
    /// True once PSYNC has made the client a replica, which gets the stream of writes.
    pub is_replica: bool,
    /// CLIENT CAPA redirect.
    pub follows_redirects: bool,
    /// CLIENT CAPA cancel-on-close: the end of the connection cancels its commands.
    pub cancels_on_close: bool,
    /// The latest command, in lower case, such as `client|list`; empty at first.
    pub last_command: &'static str,
    /// The length of the latest request that was answered at once.
    pub request_bytes: usize,
    /// The number of accepted commands, including failed ones. Those with a wrong number of
    /// arguments do not count.
    pub commands: u64,
    /// The numbers of subscribed channels, patterns and shard channels, and 1 for MONITOR.
    pub topics: [usize; 4],
    /// The id of the client that gets invalidations, as [`Tracking::redirect_number`] gives it.
    /// `None` if the connection tracks no keys.
    pub redirect: Option<i64>,
    /// True if the client tracks all keys with certain prefixes.
    pub broadcasts: bool,
    /// The message that the client wants before the node stops.
    pub move_notice: MoveNotice,
    /// The number of commands since MULTI, while a transaction is open.
    pub queued: Option<usize>,
    /// Increases when a name, the subscriptions, the tracking, the database or the protocol may
    /// have changed.
    ///
    /// The connection compares this number, not the strings, to see whether it must publish the
    /// profile again. `last_command`, `commands`, `request_bytes` and `queued` do not increase it.
    pub revision: u64,
}

/// The ACL user of a connection, with its rights as of the latest command. Initially `default`.
#[derive(Clone, PartialEq, Eq)]
pub struct AclUser {
    name: Option<Arc<str>>,
    rights: Arc<User>,
}

impl Default for AclUser {
    fn default() -> AclUser {
        // Scripts often need a new connection, which should not have to build a user.
        static NO_RIGHTS: LazyLock<Arc<User>> = LazyLock::new(Arc::default);
        AclUser { name: None, rights: Arc::clone(&NO_RIGHTS) }
    }
}

impl AclUser {
    /// The user `name`.
    pub fn new(name: &str, rights: Arc<User>) -> AclUser {
        AclUser { name: (name != Users::DEFAULT).then(|| name.into()), rights }
    }

    /// The user's name.
    pub fn name(&self) -> &str {
        self.name.as_deref().unwrap_or(Users::DEFAULT)
    }

    /// The user's rights.
    pub fn rights(&self) -> &Arc<User> {
        &self.rights
    }
}

impl fmt::Debug for AclUser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Profile {
    /// True if the client's name declares it a Redis Cluster client, which queries each group
    /// itself.
    ///
    /// Only the name can tell. ioredis and node-redis send CLUSTER SLOTS on a separate connection,
    /// and some tools that are plain clients send it too.
    pub fn is_slot_aware(&self) -> bool {
        self.name.starts_with(SLOT_AWARE)
    }

    /// True if the client is StackExchange.Redis, and has connected to the main port.
    pub fn is_stack_exchange(&self) -> bool {
        self.library.starts_with("SE.Redis") && !self.is_at_sentinel_port
    }

    /// True if the connection gets [`Push::role_reminder`](crate::Push::role_reminder).
    pub fn takes_role_reminders(&self) -> bool {
        // In RESP2, StackExchange.Redis has a separate connection for subscriptions. In RESP3 it
        // obeys the message, but never subscribes to the channel.
        let [channels, ..] = self.topics;
        self.is_stack_exchange() && (self.protocol == Protocol::Resp3 || channels > 0)
    }
}

/// Whether the next replies are written (CLIENT REPLY).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyMode {
    /// All replies are written.
    On,
    /// All replies are dropped until CLIENT REPLY ON.
    Off,
    /// This many replies are dropped, including the one to CLIENT REPLY SKIP.
    Skip(u8),
}

/// The state of a connection that its commands read and change.
pub struct ConnState {
    /// A copy of the node's state, refreshed before requests are parsed.
    pub node: NodeState,
    /// The number of the connection on its node, as CLIENT ID returns it.
    pub id: u64,
    /// The identity, limits, users and settings that all connections of the node share.
    pub server_info: Arc<ServerInfo>,
    /// The part of the state that CLIENT LIST shows.
    pub profile: Profile,
    /// False if the client may call every command. Then no command needs a check of the rights.
    pub is_limited: bool,
    /// The client's slot. `None` if no limit applies, as for a script or an HTTP request.
    pub(crate) slot: Option<ClientSlot>,
    /// False while the node may not have the latest users.
    pub(crate) knows_users: bool,
    /// The revision of the cluster's users that this connection has applied.
    pub(crate) users_revision: u64,
    /// The names in the client's TLS certificate, if a certificate may log a client in.
    pub(crate) certified_names: Option<Vec<String>>,
    /// The client's identity in the audit log. `None` without such a log.
    pub audited: Option<Arc<AuditedClient>>,
    /// The audit event of a script's current command, if ACL has denied it. Admission has only a
    /// shared reference to the connection, hence the lock.
    pub(crate) script_denial: Mutex<Option<Box<AuditEvent>>>,
    /// The number of wrong passwords since the last right one.
    pub wrong_passwords: u32,
    /// True if the latest command had a wrong password, and its reply must still be delayed.
    pub owes_delay: bool,
    /// True if the connection closes as soon as its output is written.
    pub closing: bool,
    /// True from a RESET until the connection has dropped its open transaction.
    pub is_reset: bool,
    /// True if the latest SELECT named a database that does not exist.
    pub has_lost_database: bool,
    /// The database of the latest SELECT in the open transaction.
    pub queued_database: Option<Database>,
    /// The epochs (sequence numbers) of the transactions in flight that may still change the
    /// selected database.
    pub selecting: Range<u64>,
    /// True once a PUBLISH of this client has travelled inside a run. The messages of its scripts
    /// must not overtake that one.
    pub has_carried_message: bool,
    /// True once the node may have sent a Pub/Sub message of this client outside the log.
    pub has_direct_message: bool,
    /// The tracking options that stay in force until a pipelined CLIENT TRACKING OFF has its turn.
    /// The number counts the commands before the OFF.
    pub ending_tracking: Option<Box<(Tracking, u64)>>,
    /// The number of replaced tracking options that the node keeps for the requests in flight.
    pub former_trackings: usize,
    /// Whether the next replies are written.
    pub(crate) replies: ReplyMode,
    /// The counts of the commands.
    pub calls: CallCounter,
    /// The time for which DEBUG SLEEP delays this client.
    pub pause: Option<Duration>,
    /// The options of REPLCONF.
    pub(crate) replication: ReplicationOptions,
    /// The client's subscriptions.
    pub topics: Topics,
    /// The state of client-side caching (CLIENT TRACKING).
    pub caching: TrackingState,
    /// The number of commands refused for want of memory.
    pub refused_for_memory: u64,
    /// True if the commands come from a script of the client.
    pub(crate) is_script: bool,
}

impl ConnState {
    /// A new connection of the user `default`, who may have to authenticate first.
    pub fn new(id: u64, server_info: Arc<ServerInfo>) -> ConnState {
        let mut conn = ConnState::without_user(id, server_info);
        conn.log_out();
        conn
    }

    /// A connection that has no rights until `act_as`.
    pub fn without_user(id: u64, server_info: Arc<ServerInfo>) -> ConnState {
        // Read the revision first. If the users become known in between, the connection then sees a
        // changed revision and looks again.
        let users_revision = server_info.access.users.revision();
        let knows_users = server_info.access.users.are_known();
        ConnState {
            node: NodeState::default(),
            id,
            profile: Profile { consistency: server_info.consistency, ..Profile::default() },
            is_limited: true,
            slot: None,
            knows_users,
            users_revision,
            certified_names: None,
            audited: None,
            script_denial: Mutex::default(),
            wrong_passwords: 0,
            owes_delay: false,
            closing: false,
            is_reset: false,
            has_lost_database: false,
            queued_database: None,
            selecting: 0..0,
            has_carried_message: false,
            has_direct_message: false,
            ending_tracking: None,
            former_trackings: 0,
            replies: ReplyMode::On,
            calls: CallCounter::default(),
            pause: None,
            replication: ReplicationOptions::default(),
            topics: Topics::default(),
            caching: TrackingState::default(),
            refused_for_memory: 0,
            is_script: false,
            server_info,
        }
    }

    /// The number of the connection on its node.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// True if the log may hold this command at the cluster's feature level.
    pub fn may_log(&self, command: &Command<'_>) -> bool {
        // Usually the cluster is at the newest level, so the command's level need not be computed.
        self.node.level >= Level::NEWEST || command.level() <= self.node.level
    }

    /// True if the connection may have several runs in flight.
    pub fn overlaps_runs(&self) -> bool {
        self.node.level.rules().has_pipelines
    }

    /// True if scripts may share a run with store commands.
    pub fn mixes_scripts(&self) -> bool {
        // With several groups, only plain commands take the forwarding path that tells a tracking
        // client not to cache the keys of other groups.
        self.overlaps_runs() && !(self.node.has_groups && self.caching.tracking.is_some())
    }

    /// True if even a WATCH without a `WatchId` may go through the log, in a run with other
    /// commands.
    pub fn logs_any_watch(&self) -> bool {
        self.overlaps_runs() && !self.node.has_groups
    }

    /// Returns to the user `default`. The client may then have to authenticate again.
    pub(crate) fn log_out(&mut self) {
        // Leave `users_revision` alone: a newer value would hide that `knows_users` is stale.
        let users = self.server_info.access.users.get();
        let default = users.get(Users::DEFAULT).unwrap_or_default();
        let is_open = !users.need_login(self.server_info.password_digest())
            && (self.knows_users || !self.server_info.access.has_declared_users);
        self.act_as(AclUser::new(Users::DEFAULT, default), is_open);
    }

    /// Changes to the user that the client's certificate names, if the node knows its users.
    pub(crate) fn log_in_by_certificate(&mut self) {
        let (Some(names), true) = (&self.certified_names, self.knows_users) else { return };
        let found = self.server_info.access.users.get().first_enabled(names);
        if let Some((name, user)) = found {
            let account = AclUser::new(name, user);
            return self.act_as(account, true);
        }
        // As in Redis, the user stays `default`, and the client may still send AUTH.
        let name = names.first().map_or("", String::as_str);
        self.log_denial(DenialReason::Certificate, b"", name.as_bytes());
        self.audit_login("", name, "NOUSER");
    }

    /// Switches to `user`. With `is_authenticated`, the client needs no further AUTH.
    ///
    /// If the limits leave no slot for that user, admission asks again before the next command.
    pub(crate) fn act_as(&mut self, user: AclUser, is_authenticated: bool) {
        if let Some(slot) = &mut self.slot
            && (!is_authenticated || slot.take(user.name(), Headroom::default()).is_err())
        {
            slot.release_user();
        }
        let (profile, has_slot) =
            (&mut self.profile, self.slot.as_ref().is_some_and(ClientSlot::is_taken));
        if (&profile.user, profile.is_authenticated, profile.has_slot)
            != (&user, is_authenticated, has_slot)
        {
            (profile.user, profile.is_authenticated) = (user, is_authenticated);
            profile.has_slot = has_slot;
            profile.revision += 1;
        }
        // Admission checks the port and the slot with the rights, so most clients pay for neither.
        self.is_limited = !self.profile.user.rights().is_unlimited() || !self.knows_users;
        self.is_limited |= self.profile.is_at_sentinel_port || self.lacks_slot();
    }

    /// Switches to `user`, if the limits with this headroom leave a slot for it.
    pub(crate) fn log_in_within(
        &mut self,
        user: AclUser,
        headroom: Headroom,
    ) -> Result<(), SlotRefusal> {
        if let Some(slot) = &mut self.slot {
            slot.take(user.name(), headroom)?;
        }
        self.act_as(user, true);
        Ok(())
    }

    /// True if the client is authenticated, but has got no slot for its user.
    #[inline]
    pub(crate) fn lacks_slot(&self) -> bool {
        self.slot.as_ref().is_some_and(|slot| !slot.has_user()) && self.profile.is_authenticated
    }

    /// True if `maxclients` would refuse an ordinary login of this client.
    #[cold]
    pub(crate) fn is_node_full(&self) -> bool {
        self.slot.as_ref().is_some_and(ClientSlot::is_node_full)
    }

    /// Counts a refusal for INFO, and returns its reply.
    pub(crate) fn refuse_slot(&self, refusal: &SlotRefusal) -> Reply {
        self.slot.as_ref().expect("only a slot refuses").slots().refuse(refusal)
    }

    /// True if the node acts as a Sentinel on the port of this connection.
    pub(crate) fn has_sentinel(&self) -> bool {
        self.profile.is_at_sentinel_port || self.server_info.sentinel.is_on_main_port
    }

    /// True if this connection may find the master without authentication.
    pub(crate) fn has_open_discovery(&self) -> bool {
        self.server_info.sentinel.has_open_discovery && self.has_sentinel()
    }

    /// The consistency of `command`, if it comes without WITH.
    pub fn consistency_of(&self, command: &Command<'_>) -> Consistency {
        // READONLY (Redis Cluster) allows stale reads, and does not change writes. WATCH is never
        // stale, because a stale state would only make the transaction fail.
        let may_be_stale = !command.is_write() && !matches!(command, Command::Watch(_));
        let eventual_read = self.profile.is_readonly && may_be_stale;
        if eventual_read { Consistency::Eventual } else { self.profile.consistency }
    }

    /// A random seed for the current command. No other command of this node gets the same.
    pub(crate) fn lot(&self) -> u64 {
        self.node.clock.0 ^ self.id.rotate_left(40) ^ self.profile.commands.rotate_left(20)
    }

    /// The connection's id as a RESP integer.
    pub(crate) fn id_number(&self) -> i64 {
        i64::try_from(self.id).unwrap_or(i64::MAX)
    }

    /// True if the next reply is to be written. Each call uses up one reply of CLIENT REPLY SKIP.
    pub fn wants_reply(&mut self) -> bool {
        match self.replies {
            ReplyMode::On => true,
            ReplyMode::Off => false,
            ReplyMode::Skip(left) => {
                self.replies = if left > 1 { ReplyMode::Skip(left - 1) } else { ReplyMode::On };
                false
            }
        }
    }

    /// The database of the next command.
    ///
    /// A queued SELECT applies to the rest of its transaction. It applies to the connection only if
    /// the transaction is executed.
    pub fn next_database(&self) -> Database {
        self.queued_database.unwrap_or(self.profile.database)
    }

    /// Selects a database.
    pub fn select(&mut self, database: Database) {
        self.profile.revision += u64::from(self.profile.database != database);
        self.profile.database = database;
    }

    /// Sets the connection's consistency mode.
    pub fn set_consistency(&mut self, consistency: Consistency) {
        self.profile.revision += u64::from(self.profile.consistency != consistency);
        self.profile.consistency = consistency;
    }

    /// Sets the protocol.
    pub fn set_protocol(&mut self, protocol: Protocol) {
        self.profile.protocol = protocol;
        self.profile.revision += 1;
    }

    /// Updates the profile after a change of the subscriptions.
    pub(crate) fn note_topics(&mut self) {
        self.profile.topics = TopicKind::ALL.map(|kind| self.topics.of(kind).len());
        self.profile.revision += 1;
    }

    /// The change that removes all subscriptions and the key tracking of this client from the node.
    pub fn unsubscribe_all_change(&self) -> SubscriptionChange {
        let ends_tracking = self.caching.tracking.is_some() || self.ending_tracking.is_some();
        SubscriptionChange {
            begins: false,
            topics: self.topics.all(),
            ends_tracking,
            ..SubscriptionChange::default()
        }
    }

    /// Ends all subscriptions and the tracking of keys.
    pub(crate) fn unsubscribe_all(&mut self) -> SubscriptionChange {
        let listening = self.unsubscribe_all_change();
        self.topics = Topics::default();
        self.note_topics();
        if listening.ends_tracking {
            self.set_tracking(None);
        }
        listening
    }

    /// Sets the tracking options of the client, after the node has accepted them.
    pub fn set_tracking(&mut self, tracking: Option<Tracking>) {
        self.profile.redirect =
            tracking.as_ref().map(|tracking| Tracking::redirect_number(Some(tracking)));
        self.profile.broadcasts =
            tracking.as_ref().is_some_and(|tracking| tracking.prefixes.is_some());
        self.profile.revision += 1;
        (self.caching, self.ending_tracking) = (TrackingState::new(tracking), None);
    }

    /// Sets whether READONLY is in effect.
    pub(crate) fn set_readonly(&mut self, is_readonly: bool) {
        self.profile.is_readonly = is_readonly;
        self.profile.revision += 1;
    }

    /// True in RESP2's subscriber mode, where a message looks like a reply.
    pub(crate) fn is_resp2_subscriber(&self) -> bool {
        self.profile.protocol == Protocol::Resp2 && self.profile.topics != [0; 4]
    }

    /// True if the client can receive invalidations.
    ///
    /// In RESP2 and in the line protocol it would take them for replies, unless it has subscribed
    /// to `__redis__:invalidate`.
    pub fn can_receive_invalidations(&self) -> bool {
        self.profile.protocol == Protocol::Resp3
            || self.topics.of(TopicKind::Channel).contains(CHANNEL.as_bytes())
    }

    /// Records a call of the command `name`.
    pub fn note_call(&mut self, name: &'static str) {
        self.profile.last_command = name;
        self.profile.commands += 1;
        self.calls.begin(name);
    }

    /// The `context` field of ACL LOG for the current command.
    fn context(&self) -> &'static str {
        match self.profile.queued {
            _ if self.is_script => "lua",
            Some(_) => "multi",
            None => "toplevel",
        }
    }

    /// An event of this connection that has no result yet. `None` without an audit log.
    pub(crate) fn audit_event(&self, kind: AuditKind, command: &'static str) -> Option<AuditEvent> {
        let event = AuditEvent::new(self.audited.clone()?, self.node.clock, kind, self.context());
        Some(AuditEvent {
            client_name: excerpt(self.profile.name.as_bytes()).into_owned(),
            user: excerpt(self.profile.user.name().as_bytes()).into_owned(),
            command,
            ..event
        })
    }

    /// Records a failed login in the audit log. A login by certificate has no command.
    pub(crate) fn audit_login(&self, command: &'static str, user: &str, result: &'static str) {
        if let Some(event) = self.audit_event(AuditKind::Login, command) {
            let user = excerpt(user.as_bytes()).into_owned();
            AuditEvent { user, result: result.into(), ..event }.record();
        }
    }

    /// Records in ACL LOG that `user` was refused `object`.
    pub(crate) fn log_denial(&self, reason: DenialReason, object: &[u8], user: &[u8]) {
        let context = self.context();
        let client = format!("id={} name={}", self.id, self.profile.name);
        // Unauthenticated clients choose these texts, so they are cut.
        let (object, user) = (excerpt(object).into_owned(), excerpt(user).into_owned());
        let refusal = AclDenial { reason, context, object, user, client, at: self.node.clock };
        self.server_info.access.note(refusal);
    }

    /// Counts a wrong password. The client must wait for the reply, and after too many the
    /// connection closes.
    pub(crate) fn note_wrong_password(&mut self) {
        self.wrong_passwords += 1;
        self.owes_delay = true;
        self.closing |= self.wrong_passwords >= self.server_info.limits.wrong_passwords_max;
    }

    /// Reserves working memory for the current command, even beyond the budget.
    ///
    /// The command runs on this thread and cannot wait, so it is never refused. Other work waits
    /// for the memory instead.
    pub fn count_scratch(&self, bytes: usize) -> Reserved {
        self.server_info.limits.working_memory.force(Consumer::Request, bytes)
    }

    /// The limits on a RESP request. The caller passes `precedes_payload`, which needs the command
    /// table.
    pub fn bounds(&self, precedes_payload: fn(Args<'_>) -> bool) -> RequestLimits {
        let limits = &self.server_info.limits;
        let bounds = RequestLimits {
            arguments_max: limits.arguments_max,
            value_bytes_max: limits.value_bytes_max,
            precedes_payload,
            request_bytes_max: limits.request_bytes_max,
            complaint: "invalid",
            survives_long_words: true,
        };
        if self.profile.is_authenticated {
            return bounds;
        }
        // As in Redis, an unauthenticated client may announce only short requests. Otherwise anyone
        // could take the node's memory without a password.
        RequestLimits {
            arguments_max: bounds.arguments_max.min(limits.unauthenticated_arguments_max),
            value_bytes_max: bounds.value_bytes_max.min(limits.unauthenticated_value_bytes_max),
            precedes_payload: |_| false,
            complaint: "unauthenticated",
            survives_long_words: false,
            ..bounds
        }
    }
}

/// The methods for the node and for the connection's loop.
impl ConnState {
    /// Logs a new connection in by the names in its client's verified certificate.
    pub fn certify(&mut self, names: Vec<String>) {
        self.certified_names = Some(names);
        self.log_in_by_certificate();
    }

    /// Subjects a new connection to `maxclients` and `maxclients-per-user`. Call it after
    /// [`certify`](Self::certify), or the connection would first count for `default`.
    pub fn limit_by(&mut self, slot: ClientSlot) {
        self.slot = Some(slot);
        self.act_as(self.profile.user.clone(), self.profile.is_authenticated);
    }

    /// Gives a new connection its address for the audit log, if the node has such a log.
    pub fn audit_as(&mut self, address: impl FnOnce() -> String) {
        self.audited = self.server_info.access.audited(address);
    }

    /// Limits a new connection at `--sentinel-port` to the commands of a Sentinel, for its whole
    /// life. `command/sentinel.rs` lists them.
    pub fn serve_only_sentinel(&mut self) {
        self.profile.is_at_sentinel_port = true;
        self.profile.revision += 1;
        // The rights check also checks the port, so unrestricted users pay for neither.
        self.is_limited = true;
    }

    /// Closes the connection once all replies so far are written.
    pub fn close(&mut self) {
        self.closing = true;
    }

    /// Sets whether the node counts hot keys, or logs large commands.
    #[inline]
    pub fn set_counts_keys(&mut self, counts_keys: bool) {
        self.calls.counts_keys = counts_keys;
    }

    /// The answered commands that are not yet in the node's statistics.
    #[inline]
    pub fn answered(&self) -> &CommandStats {
        &self.calls.answered
    }

    /// Clears the answered commands, after the node has counted them.
    pub fn forget_answered(&mut self) {
        self.calls.answered.clear();
    }

    /// The number of commands that were refused because there was no memory for them.
    #[inline]
    pub fn refused_for_memory(&self) -> u64 {
        self.refused_for_memory
    }
}
