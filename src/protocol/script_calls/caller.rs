//! A script's `redis.call` must behave like a command of its client, although the script runs on
//! another thread or node. A [`Caller`] is a copy of the client's identity and rights. It gives
//! each script a [`ScriptConn`], whose calls pass the same admission checks and the same command
//! table as those of a real connection.
//!
//! A *job* is the scripts of one pipeline or MULTI. Each script gets its own random seed. Its calls
//! also yield their lines for MONITOR, and their events for the audit log.

use std::sync::Arc;

use nodesync_base::types::{Database, Level, Outcome, Rejected, UnixTime};
use nodesync_commands::Command;
use nodesync_commands::table::{Args, Reply, Span};
use nodesync_lua::{CallWords, Stopped};

use crate::admission::{AdmissionError, Call, admit, admit_as, check_level, find_enabled, read};
use crate::command::{
    self, CommandSpec, CommandSpecExt, Handler, HandlerResponse, NodeRequest, TABLE, shown,
};
use crate::connection::calls::MonitorLine;
use crate::connection::node_state::NodeState;
use crate::connection::state::{AclUser, ConnState};
use crate::framing::Protocol;
use crate::server::audit::{AuditEvent, AuditLog, AuditedClient};
use crate::server::info::{Limits, ServerInfo};
use crate::server::setting;

const NOT_ALLOWED: &str = "ERR This Redis command is not allowed from script";

/// Capacity for a usual call, so that the spans of a script need not grow in steps.
const REQUEST_WORDS: usize = 16;

/// The distances between the random seeds of a connection's jobs, and of a job's copies. Their
/// multiples lie far apart: they are the fractions of the golden ratio and of the root of two.
const JOB_STRIDE: u64 = 0x9e37_79b9_7f4a_7c15;
const COPY_STRIDE: u64 = 0x6a09_e667_f3bc_c909;

/// Executes a script's commands on the store and on the node.
pub trait CallTarget {
    /// Performs a command on keys.
    fn execute(&mut self, command: Command<'_>) -> Result<Outcome, Stopped>;

    /// Notes that the script is about to see the expiries in this outcome as points in time.
    fn show_expiries(&mut self, outcome: &Outcome) -> Result<(), Stopped>;

    /// Answers a request to the node. `None` if a script may not make the request.
    fn answer(&mut self, request: &NodeRequest) -> Result<Option<Reply>, Stopped>;
}

/// The kinds of commands that the running script may call.
#[derive(Clone, Copy, Debug)]
pub struct Permits {
    /// True if the script may call commands that write.
    pub may_write: bool,
    /// True if the script may call commands that add data.
    pub may_grow: bool,
}

/// The client of a job, as it was when the job was made.
#[derive(Clone, Debug)]
pub struct Caller {
    id: u64,
    server_info: Arc<ServerInfo>,
    user: AclUser,
    knows_users: bool,
    /// The feature level of the cluster: the version of commands that all members understand.
    pub level: Level,
    clock: UnixTime,
    /// The random state, which makes [`ConnState::lot`] differ from script to script.
    draws: u64,
    /// The refusal of new data, if the job has met one: memory or disk space is missing.
    pub growth_refusal: Option<Rejected>,
    /// True if the messages of the scripts must follow those that the client's node has sent
    /// outside the log.
    pub relays_messages: bool,
    audited: Option<Arc<AuditedClient>>,
    /// True if the job goes to a Raft group of an older version, which could not decode the
    /// client's address.
    pub(crate) omits_address: bool,
}

/// The connection by which one script calls commands.
pub struct ScriptConn {
    conn: ConnState,
    /// The words of the current call.
    spans: Vec<Span>,
    /// True unless the current call was refused before it ran.
    is_admitted: bool,
    /// True once a command may have changed the state of the connection.
    has_run_connection_command: bool,
    /// The error for a command that adds data, if the script may not add any.
    oom_reason: Rejected,
}

impl Caller {
    /// Copies the client of this connection, for its job with the number `job`.
    pub fn new(conn: &ConnState, job: u64) -> Caller {
        let ConnState { id, knows_users, .. } = *conn;
        let NodeState { level, clock, growth_refusal, .. } = conn.node;
        let (server_info, user) = (Arc::clone(&conn.server_info), conn.profile.user.clone());
        // The count of commands would be no good seed: jobs that are sent again share that count,
        // and the clock.
        let draws = job.wrapping_mul(JOB_STRIDE);
        Caller {
            id,
            server_info,
            user,
            knows_users,
            level,
            clock,
            draws,
            growth_refusal,
            relays_messages: conn.has_carried_message
                || conn.has_direct_message && level.rules().orders_messages,
            audited: conn.audited.clone(),
            omits_address: false,
        }
    }

    /// The user's name, the client's id and its random state, which another node needs to act for
    /// the client.
    pub(crate) fn identity(&self) -> (String, (u64, u64)) {
        (self.user.name().to_owned(), (self.id, self.draws))
    }

    /// The name of the client's user.
    #[inline]
    pub fn user_name(&self) -> &str {
        self.user.name()
    }

    /// The client's id at its node.
    pub fn client_id(&self) -> u64 {
        self.id
    }

    /// `maxmemory-scripts`; 0 for no limit.
    pub fn script_bytes_max(&self) -> usize {
        self.server_info.config.read(setting::MAXMEMORY_SCRIPTS) as usize
    }

    /// The address that another node needs for the audit log.
    pub fn audited_address(&self) -> Option<&str> {
        self.audited.as_ref().filter(|_| !self.omits_address).map(|client| &*client.address)
    }

    /// Begins to gather the audit events of another node's client, which has this address.
    pub(crate) fn audit_as(&mut self, address: String) {
        // Even a leader without an audit log must notice an event, to return the job to its node.
        let unread = || Arc::new(AuditLog::new(self.server_info.node));
        let log = self.server_info.access.audit.clone().unwrap_or_else(unread);
        self.audited = Some(Arc::new(AuditedClient { log, address }));
    }

    /// The ACL rules of the user. Empty if the user may do everything.
    pub(crate) fn rights(&self) -> Vec<u8> {
        let user = self.user.rights();
        if user.is_unlimited() { Vec::new() } else { user.rules() }
    }

    /// Moves the random state far from that of the job's copy which the leader runs, however often
    /// the copy runs its scripts.
    pub(crate) fn skip_copy(&mut self) {
        self.draws = self.draws.wrapping_add(COPY_STRIDE);
    }

    /// The client of another node, with the rights that this node knows for its user. `None` while
    /// this node may lack the latest users: it would refuse each call, although another member
    /// might allow it.
    pub(crate) fn of_identity(
        (name, (id, draws)): (String, (u64, u64)),
        server_info: Arc<ServerInfo>,
        (level, clock, growth_refusal): (Level, UnixTime, Option<Rejected>),
    ) -> Option<Caller> {
        let users = Some(&server_info.access.users).filter(|users| users.are_known())?;
        let (user, knows_users) = (AclUser::new(&name, users.get().get(&name)?), true);
        // No address comes from a node without an audit log, nor below feature level 9.
        let audited = server_info.access.audited(String::new);
        Some(Caller {
            id,
            server_info,
            user,
            knows_users,
            level,
            clock,
            draws,
            growth_refusal,
            relays_messages: false,
            audited,
            omits_address: false,
        })
    }

    /// True if Redis's rules for scripts at `maxmemory` apply.
    #[inline]
    pub fn memory_is_full(&self) -> bool {
        self.growth_refusal.is_some_and(Rejected::is_oom)
    }

    /// The OOM error for a script, which names `maxmemory` or `maxdisk`.
    pub fn oom_reason(&self) -> Rejected {
        self.growth_refusal.filter(|it| it.is_oom()).unwrap_or(Rejected::OutOfMemory)
    }

    /// The size limits that apply to the client.
    pub fn limits(&self) -> &Limits {
        &self.server_info.limits
    }

    /// Returns the connection for the next script. A SELECT in the script changes only that
    /// connection. `spare` is the connection of an earlier script, and is reused if a new one would
    /// be the same.
    pub fn connect(
        &mut self,
        database: Database,
        spare: Option<Box<ScriptConn>>,
    ) -> Box<ScriptConn> {
        let spare = spare.filter(|spare| {
            !spare.has_run_connection_command
                && spare.conn.profile.user == self.user
                && spare.conn.knows_users == self.knows_users
                && Arc::ptr_eq(&spare.conn.server_info, &self.server_info)
        });
        let mut script_conn = spare.unwrap_or_else(|| {
            let mut conn = ConnState::without_user(self.id, Arc::clone(&self.server_info));
            (conn.knows_users, conn.is_script) = (self.knows_users, true);
            conn.act_as(self.user.clone(), true);
            let spans = Vec::with_capacity(REQUEST_WORDS);
            Box::new(ScriptConn {
                conn,
                spans,
                is_admitted: false,
                has_run_connection_command: false,
                oom_reason: Rejected::OutOfMemory,
            })
        });
        script_conn.oom_reason = self.oom_reason();
        let conn = &mut script_conn.conn;
        self.draws = self.draws.wrapping_add(1 << 20);
        (conn.profile.protocol, conn.profile.commands) = (Protocol::Resp2, self.draws);
        conn.select(database);
        conn.audited.clone_from(&self.audited);
        (conn.id, conn.node.level, conn.node.clock) = (self.id, self.level, self.clock);
        script_conn
    }
}

impl ScriptConn {
    /// A seed for the script's random numbers.
    pub fn lot(&self) -> u64 {
        self.conn.lot()
    }

    /// Performs the command in `words`, and returns its reply.
    ///
    /// # Errors
    /// The target has stopped the script.
    pub fn call(
        &mut self,
        words: &CallWords,
        permits: Permits,
        target: &mut dyn CallTarget,
    ) -> Result<Reply, Stopped> {
        self.take(words);
        let (args, conn) = (Args::new(&words.bytes, &self.spans), &mut self.conn);
        // A script that goes on after a failed SELECT has caught its error.
        conn.has_lost_database = false;
        conn.node.growth_refusal = (!permits.may_grow).then_some(self.oom_reason);
        conn.profile.commands = conn.profile.commands.wrapping_add(1);
        let admitted = admit_to_script(conn, args, permits);
        self.is_admitted = admitted.is_ok();
        let spec = match admitted {
            Ok(spec) => spec,
            Err(reply) => return Ok(reply),
        };
        let mut names = Vec::new();
        let response = match spec.handler {
            // As in a transaction, a pop does not wait.
            Handler::Store(_) => {
                match read(spec, args, conn.profile.database, &mut names, false, conn) {
                    Ok(parsed) if let Err(reply) = check_level(&parsed.command, conn) => Err(reply),
                    Ok(parsed) => {
                        let outcome = target.execute(parsed.command)?;
                        // TTL and EXPIRETIME are one command to the store: only the name differs.
                        if matches!(outcome, Outcome::Lifetime(_) | Outcome::All(_))
                            && spec.name.ends_with("expiretime")
                        {
                            target.show_expiries(&outcome)?;
                        }
                        return Ok(conn.server_info.limits.reply(parsed.shape, outcome));
                    }
                    Err(reply) => Err(reply),
                }
            }
            Handler::Connection(run) => {
                self.has_run_connection_command = true;
                run(args, conn)
            }
            Handler::Catalog(describe) => describe(args, TABLE).map(HandlerResponse::plain),
            _ => Err(Reply::error(NOT_ALLOWED)),
        };
        Ok(match response {
            Ok(HandlerResponse::Now(reply, _)) | Err(reply) => reply,
            Ok(HandlerResponse::Submit(request, _)) => {
                target.answer(&request)?.unwrap_or(Reply::error(NOT_ALLOWED))
            }
        })
    }

    /// Lets the next call, which repeats the latest one, draw the same random numbers.
    pub fn take_back_call(&mut self) {
        self.conn.profile.commands = self.conn.profile.commands.wrapping_sub(1);
    }

    /// The MONITOR line of the latest call, which had these words. `None` if MONITOR omits the
    /// call.
    pub fn monitor_line(&self, words: &CallWords) -> Option<MonitorLine> {
        let words = self.is_admitted.then(|| shown(Args::new(&words.bytes, &self.spans)))??;
        Some(MonitorLine { database: self.conn.profile.database, is_of_script: true, words })
    }

    /// Adds the audit event of the latest call to `events`, if it has one. A script may run several
    /// times, so only the events of the run that counts are recorded.
    #[inline]
    pub fn audit(&mut self, words: &CallWords, reply: &Reply, events: &mut Vec<AuditEvent>) {
        if self.conn.audited.is_some()
            && let Some(event) = self.audit_event(words, reply)
        {
            event.gather(events);
        }
    }

    #[cold]
    fn audit_event(&mut self, words: &CallWords, reply: &Reply) -> Option<AuditEvent> {
        let denial = self.conn.script_denial.get_mut().take();
        if denial.is_some() || !self.is_admitted {
            return denial.map(|event| *event);
        }
        let args = Args::new(&words.bytes, &self.spans);
        let spec = command::find(args.at(0))?.named(args);
        Some(command::call_event(&self.conn, spec, args)?.answered(reply))
    }

    /// True if the client's user may call the command in `words`.
    ///
    /// # Errors
    /// There is no such command.
    pub fn may_call(&mut self, words: &CallWords) -> Result<bool, String> {
        self.take(words);
        let args = Args::new(&words.bytes, &self.spans);
        let spec = find_enabled(&self.conn, args.at(0)).map(|spec| spec.named(args));
        match spec.ok_or("Invalid command passed to redis.acl_check_cmd()")? {
            spec if spec.takes(args.count()) => {
                let profile = &self.conn.profile;
                Ok(command::check(profile.user.rights(), spec, args, profile.database).is_ok())
            }
            _ => Err("Wrong number of args for redis.acl_check_cmd()".into()),
        }
    }

    fn take(&mut self, words: &CallWords) {
        self.spans.clear();
        self.spans.extend(words.bounds().map(|(start, end)| Span::new(start, end)));
    }
}

/// Finds the command that a script calls, and checks that the script may call it. The errors and
/// their order are Redis's (`scriptCall`).
fn admit_to_script(
    conn: &ConnState,
    args: Args<'_>,
    permits: Permits,
) -> Result<&'static CommandSpec, Reply> {
    let Some(spec) = find_enabled(conn, args.at(0)).map(|spec| spec.named(args)) else {
        return Err(Reply::error("ERR Unknown Redis command called from script"));
    };
    if !spec.takes(args.count()) {
        return Err(Reply::error("ERR Wrong number of args calling Redis command from script"));
    }
    if !spec.is_for_scripts() {
        return Err(Reply::error(NOT_ALLOWED));
    }
    if !permits.may_write && spec.has_effects() {
        return Err(Reply::error("ERR Write commands are not allowed from read-only scripts."));
    }
    // `admit` finds the error for a subcommand that does not exist.
    match if spec.family.is_empty() { admit_as(conn, spec, args) } else { admit(conn, args) } {
        Ok(Call { spec, .. }) => Ok(spec),
        Err(AdmissionError::Denied(spec, denied)) => {
            command::audit_denial(conn, spec, denied);
            let user = conn.profile.user.name();
            conn.log_denial(denied.reason, denied.object, user.as_bytes());
            Err(Reply::error(format!("ERR ACL failure in script: {}", denied.text(user, false))))
        }
        Err(refused) => Err(refused.reply(conn, false)),
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::NodeId;

    use super::*;

    #[test]
    fn a_reused_connection_has_the_rights_and_the_database_of_its_new_client() {
        let info = Arc::new(ServerInfo::new(NodeId(1), "1"));
        let state = (Level::NEWEST, UnixTime(1), None);
        let mut first = Caller::of_identity(("default".into(), (1, 0)), info, state).unwrap();
        for (user, is_limited) in [(first.user.clone(), false), (AclUser::default(), true)] {
            let second = Caller { id: 2, user, ..first.clone() };
            let spare = first.connect(Database(1), None);
            let reused = second.clone().connect(Database::ZERO, Some(spare));
            assert_eq!((reused.conn.is_limited, reused.conn.profile.database.0), (is_limited, 0));
            assert_eq!(reused.lot(), second.clone().connect(Database::ZERO, None).lot());
        }
    }

    #[test]
    fn a_node_acts_for_the_client_of_another_one_only_once_it_has_the_latest_users() {
        let info = Arc::new(ServerInfo::new(NodeId(1), "1"));
        let state = (Level::NEWEST, UnixTime(1), None);
        let caller = || Caller::of_identity(("default".into(), (1, 0)), Arc::clone(&info), state);
        info.access.users.wait_for(5);
        assert!(caller().is_none());
        info.access.users.applied(5);
        assert!(caller().is_some());
    }
}
