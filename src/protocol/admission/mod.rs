//! Admission: finds the command that a request names, and decides whether this client may call it
//! now.
//!
//! The checks run in the order of Redis's `processCommand`:
//!
//! 1. The command exists, and has the right number of arguments.
//! 2. The client is authenticated, and its ACL user may call the command. It has a client slot.
//! 3. There is memory for the command.
//! 4. A RESP2 subscriber may call it.
//!
//! So an unauthenticated client learns which commands exist, and nothing else, unless the node
//! offers open discovery (`command::sentinel`).
//!
//! This file also parses *store commands*, which read or write keys, and rechecks the rights of a
//! blocked client. The cluster's *feature level* says which commands all members understand; the
//! log takes no newer ones. A node that is still loading may know too low a level, so
//! [`level_wait`] decides which calls must wait.
//!
//! `WITH strong|eventual command …` runs one store command in that consistency mode: through the
//! Raft leader, or on this node's copy.

pub mod databases;
pub mod http;
mod restore;
mod revocation;

use nodesync_base::types::{Consistency, Database, Failure, Level, RedisVersion};
use nodesync_commands::table::{
    Args, ParsedCommand, Reply, check_len, excerpt, longer_than, no_such_database, not_allowed_yet,
    unknown_command, users_are_unknown,
};
use nodesync_commands::{Command, Dump, LengthLimits, NodeSettings, Query};

pub use self::restore::SHORT_OF_MEMORY;
use crate::admission::databases::{RequestContext, qualify_keys};
use crate::command::{self, BlockingPop, CommandSpec, Denied, Handler};
use crate::connection::state::ConnState;
use crate::framing::Protocol;
use crate::framing::resp::TooLong;
use crate::server::access::DenialReason;
use crate::server::client_slots::MAX_CLIENTS_REACHED;
use crate::server::info::Limits;
use crate::server::parameters::POLICY;

/// A command that the client may call.
pub struct Call<'a> {
    /// The command's row in the command table.
    pub spec: &'static CommandSpec,
    /// The words of the command. After WITH, only the words of the inner command.
    pub args: Args<'a>,
    /// The consistency that WITH asks for.
    pub mode: Option<Consistency>,
}

/// Why a client may not call a command.
pub enum AdmissionError<'a> {
    /// The user lacks an ACL permission.
    Denied(&'static CommandSpec, Denied<'a>),
    /// The client has not logged in.
    Unauthenticated(&'static CommandSpec),
    /// The client needs a client slot first: see [`command::take_slot`].
    NoSlot(&'static CommandSpec),
    /// Any other error, as its reply.
    Other(Reply),
}

impl AdmissionError<'_> {
    /// The error reply. With `is_final`, ACL LOG and the audit log record the refusal.
    ///
    /// Pass false if the same request will be checked again.
    pub fn reply(self, conn: &ConnState, is_final: bool) -> Reply {
        match self {
            AdmissionError::Denied(spec, denied) => {
                let user = conn.profile.user.name();
                if is_final {
                    conn.log_denial(denied.reason, denied.object, user.as_bytes());
                    command::audit_denial(conn, spec, denied);
                }
                Reply::error(format!("NOPERM {}", denied.text(user, false)))
            }
            AdmissionError::Unauthenticated(spec) => {
                // Health checks and client handshakes come without a login all day: skip them.
                if is_final && conn.audited.is_some() && !spec.is_for_health() {
                    conn.audit_login(spec.name, "", "NOAUTH");
                }
                Reply::error("NOAUTH Authentication required.")
            }
            AdmissionError::NoSlot(_) => Reply::error(MAX_CLIENTS_REACHED),
            AdmissionError::Other(reply) => reply,
        }
    }
}

impl From<Reply> for AdmissionError<'_> {
    fn from(reply: Reply) -> Self {
        AdmissionError::Other(reply)
    }
}

/// Looks up the command that `args` name, and checks that this client may call it.
pub fn admit<'a>(conn: &ConnState, args: Args<'a>) -> Result<Call<'a>, AdmissionError<'a>> {
    admit_as(conn, find(conn, args)?.resolve(args)?, args)
}

/// Checks that this client may call `spec`. The caller has checked the number of `args`.
#[inline]
pub fn admit_as<'a>(
    conn: &ConnState,
    spec: &'static CommandSpec,
    args: Args<'a>,
) -> Result<Call<'a>, AdmissionError<'a>> {
    if !conn.profile.is_authenticated && !spec.needs_no_auth() {
        if conn.is_node_full() {
            check_slot(conn, spec)?;
        }
        // Open discovery does not depend on the rights of `default`, who may be disabled.
        if !command::is_open_for_discovery(conn, spec) {
            // The node does not know its users yet. This client may turn out to need no password,
            // so tell it to try again.
            let has_declared_users = conn.server_info.access.has_declared_users;
            if !conn.knows_users && (conn.certified_names.is_some() || has_declared_users) {
                return Err(users_are_unknown().into());
            }
            return Err(AdmissionError::Unauthenticated(spec));
        }
        command::check_port(conn, spec, args)?;
    } else if conn.is_limited {
        check_rights(conn, spec, args)?;
        if conn.lacks_slot() {
            check_slot(conn, spec)?;
        }
    }
    if conn.has_lost_database && !spec.serves_without_database() {
        return Err(no_such_database().into());
    }
    let mut call = Call { spec: command::variant(spec, args), args, mode: None };
    if matches!(spec.handler, Handler::With) {
        let mode = command::parse_consistency(args.at(1))?;
        let args = args.behind(command::WITH_WORDS);
        let inner = find(conn, args)?;
        // Only a store command has a consistency. With any other command, WITH itself is called,
        // and returns an error.
        if matches!(inner.handler, Handler::Store(_)) {
            call = Call { spec: inner.resolve(args)?, args, mode: Some(mode) };
            // The right to WITH does not include the right to the inner command.
            if conn.is_limited {
                check_rights(conn, call.spec, args)?;
            }
        }
    }
    // Refuse only this command: later commands of the pipeline may be reads and deletions, which
    // still work.
    if let Some(reason) = conn.node.growth_refusal
        && call.spec.may_grow()
    {
        return Err(Reply::Unserved(reason.into()).into());
    }
    command::check_subscriber_mode(conn, call.spec)?;
    let limits = &conn.server_info.limits;
    check_keys(&call, limits)?;
    if call.args.end() > limits.value_bytes_max {
        check_values(&call, limits)?;
    }
    Ok(call)
}

/// Checks that a client without a client slot may call `spec`.
#[cold]
fn check_slot<'a>(conn: &ConnState, spec: &'static CommandSpec) -> Result<(), AdmissionError<'a>> {
    let needs_slot = command::needs_slot(conn, spec, command::TABLE);
    if needs_slot { Err(AdmissionError::NoSlot(spec)) } else { Ok(()) }
}

/// Checks the ACL rights of the connection's user.
///
/// While the node does not know the latest users, it serves only health checks.
pub fn check_rights<'a>(
    conn: &ConnState,
    spec: &'static CommandSpec,
    args: Args<'a>,
) -> Result<(), AdmissionError<'a>> {
    command::check_port(conn, spec, args)?;
    if !conn.knows_users && (!spec.is_for_health() || conn.server_info.access.has_declared_users) {
        return Err(users_are_unknown().into());
    }
    let user = conn.profile.user.rights();
    command::check(user, spec, args, conn.next_database())
        .and_then(|()| command::check_indexes(user, spec, args, &conn.server_info.access.catalog))
        .map_err(|denied| AdmissionError::Denied(spec, denied))
}

/// The row of the command table that the first word names.
#[inline(always)]
fn find(conn: &ConnState, args: Args<'_>) -> Result<&'static CommandSpec, Reply> {
    find_enabled(conn, args.at(0)).ok_or_else(|| reply_to_unknown(conn, args))
}

/// The command that `word` calls, unless `rename-command` has removed that name.
#[inline(always)]
pub fn find_enabled(conn: &ConnState, word: &[u8]) -> Option<&'static CommandSpec> {
    command::find(word).filter(|spec| conn.server_info.access.renames.allow(spec.name, word))
}

#[cold]
fn reply_to_unknown(conn: &ConnState, args: Args<'_>) -> Reply {
    match conn.profile.protocol {
        Protocol::Line if args.is(0, "help") => command::help(args.rest(1).next()),
        Protocol::Line => Reply::error("ERR Invalid command"),
        _ => unknown_command(args),
    }
}

fn check_keys(call: &Call<'_>, limits: &Limits) -> Result<(), Reply> {
    let args = call.args;
    let bytes_max = limits.key_bytes_max;
    // No key is longer than its request, so most requests skip the loop.
    if args.end() <= bytes_max {
        return Ok(());
    }
    for (word, _) in call.spec.key_words(args, args.count()) {
        check_len("key", args.at(word), bytes_max)?;
    }
    Ok(())
}

/// The reply to a request with a word that is too long. `args` are the words before it.
pub fn too_long(args: Args<'_>, word: TooLong, limits: &Limits) -> Reply {
    let len = word.len;
    let after_with = args.behind(command::WITH_WORDS.min(args.count()));
    let args = if args.is(0, "with") { after_with } else { args };
    // The position of the long word, and the number of words that the request has announced.
    let at = args.count();
    let count = at + 1 + word.behind;
    let spec = if at > 0 { command::find(args.at(0)) } else { None };
    let keys = spec.filter(|spec| spec.takes(count)).map(|spec| spec.key_words(args, count));
    let words = keys.into_iter().flatten().map(|(word, _)| word);
    let last_key = words.take_while(|word| *word <= at).last();
    if last_key == Some(at) {
        return longer_than("key", len, limits.key_bytes_max);
    }
    let owner = match last_key {
        Some(key) => format!("the value of '{}'", excerpt(args.at(key))),
        None => "an argument".into(),
    };
    let text = if len > limits.value_bytes_max {
        let max = limits.value_bytes_max;
        format!("ERR {owner} has {len} bytes, and --max-value-size allows {max}: not done")
    } else {
        format!("ERR the request is longer than {} bytes: not done", limits.request_bytes_max)
    };
    Reply::error(text)
}

/// Checks the argument lengths of a line or of a script's command. The RESP parser has already
/// checked all arguments except the payload of RESTORE.
#[cold]
fn check_values(call: &Call<'_>, limits: &Limits) -> Result<(), Reply> {
    if command::is_restore(call.spec) {
        return restore::check_own_payload(call.args.at(command::PAYLOAD_AT), limits);
    }
    if call.args.rest(1).any(|word| word.len() > limits.value_bytes_max) {
        return Err(Reply::error(format!("ERR {}", Failure::TooLong)));
    }
    Ok(())
}

/// Refuses a store command that the cluster's feature level does not allow yet.
///
/// Commands that list key names, such as KEYS, bypass the log outside MULTI, so they may pass.
pub fn check_level(command: &Command<'_>, conn: &ConnState) -> Result<(), Reply> {
    // An older node of another Raft group could not read KEYRANGE.
    let avoids_log = || command.seeks_names() && command.level() < Level::STREAMS;
    if conn.may_log(command) || avoids_log() { Ok(()) } else { Err(not_allowed_yet()) }
}

/// Whether a call waits while the node is loading and its feature level may still rise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LevelWait {
    /// The call runs at once, because a higher level would not change its reply.
    None,
    /// The call waits. If the wait fails, it runs by the rules of the level known so far.
    Preferred,
    /// The call waits. If the wait fails, it gets LOADING.
    Required,
}

/// Decides whether `call` must wait for the final feature level.
///
/// This keeps a call that requires a level which is not known yet from reaching its handler.
pub fn level_wait(call: &Call<'_>, database: Database, conn: &ConnState) -> LevelWait {
    let rules = conn.node.level.rules();
    let required_unless = |is_known| if is_known { LevelWait::None } else { LevelWait::Required };
    match (call.spec.handler, call.spec.name) {
        (Handler::Store(_), _) => {
            let limits = &conn.server_info.limits;
            let context = RequestContext { database, limits, log: Level::NEWEST, may_wait: true };
            let mut names = Vec::new();
            let Ok(ParsedCommand { command, .. }) =
                read_in(call.spec, call.args, context, &mut names)
            else {
                return LevelWait::None;
            };
            // The first writes to a new cluster must not run by the rules of the first release. An
            // eventual write is exempt: it needs no leader, so it must not wait for one.
            let is_first_write = !rules.has_member_changes
                && command.is_write()
                && call.mode.unwrap_or_else(|| conn.consistency_of(&command))
                    == Consistency::Strong;
            // A short command that adds much data is bounded only by the memory limit in its log
            // entry.
            let lacks_limit = !rules.has_memory_limit && command.cost_flags().amplifies;
            if check_level(&command, conn).is_err() {
                LevelWait::Required
            } else if !conn.may_log(&command) || is_first_write || lacks_limit {
                LevelWait::Preferred
            } else {
                LevelWait::None
            }
        }
        (Handler::Script(parse), _) => match parse(call.args) {
            Ok(step) if step.level() > conn.node.level => LevelWait::Required,
            // A script may call any command.
            _ => LevelWait::Preferred,
        },
        (_, "config|set") => {
            let sets_policy = (2..call.args.count()).step_by(2).any(|at| call.args.is(at, POLICY));
            required_unless(!sets_policy || rules.has_tenants)
        }
        (_, "acl|setuser" | "acl|deluser") => required_unless(rules.has_tenants),
        (_, "replicaof" | "slaveof") => required_unless(conn.node.level >= Level::REPLICAOF),
        (_, "slots|accept" | "slots|cancel" | "slots|move" | "slots|remove") => {
            required_unless(rules.has_group_removal)
        }
        _ => LevelWait::None,
    }
}

/// Parses a store command of this client in `database`. An error is the reply.
pub fn read<'a>(
    spec: &CommandSpec,
    args: Args<'a>,
    database: Database,
    names: &'a mut Vec<u8>,
    may_wait: bool,
    conn: &ConnState,
) -> Result<ParsedCommand<'a>, Reply> {
    // Below level 9, the old form of FLUSHDB clears all databases. A node that has restored other
    // databases must therefore use the new form.
    let needs_new_form = !conn.node.level.rules().has_databases
        && conn.node.has_restored_databases
        && spec.name == "flushdb";
    let log = if needs_new_form { Level::NEWEST } else { conn.node.level };
    let context = RequestContext { database, limits: &conn.server_info.limits, log, may_wait };
    let mut parsed = read_in(spec, args, context, names);
    if let Ok(parsed) = &mut parsed {
        parsed.command.configure(conn);
        if conn.is_limited {
            let user = conn.profile.user.rights();
            match &mut parsed.command {
                Command::Sort(sort) => {
                    // As in Redis, ACL LOG does not show this denial.
                    let denied = Denied { reason: DenialReason::Key, object: b"*" };
                    command::check_patterns(user, (spec, args), database, &sort.options)
                        .inspect_err(|_| command::audit_denial(conn, spec, denied))?;
                }
                Command::ChangeCatalog(change) if log.rules().has_tenants => {
                    change.allowed = command::changeable_prefixes(user, spec).map(Vec::into);
                }
                _ => {}
            }
        }
    }
    parsed
}

impl NodeSettings for ConnState {
    fn random(&self) -> u64 {
        self.lot()
    }

    fn sparse_len_max(&self) -> u32 {
        self.server_info.config.sparse_len_max()
    }

    fn trim_step(&self) -> u64 {
        self.server_info.config.trim_step()
    }

    #[cold]
    fn is_redis_8(&self) -> bool {
        self.server_info.version.parse().ok().and_then(RedisVersion::of_modules).is_some()
    }

    #[cold]
    fn author(&self) -> Option<String> {
        (self.node.level.rules().has_undo).then(|| self.profile.user.name().to_owned())
    }
}

/// Parses a store command without a client, and gives its keys their stored names.
///
/// `names` is an empty buffer for those names. Database 0 does not need it.
#[inline(always)]
pub fn read_in<'a>(
    spec: &CommandSpec,
    args: Args<'a>,
    context: RequestContext<'_>,
    names: &'a mut Vec<u8>,
) -> Result<ParsedCommand<'a>, Reply> {
    let Handler::Store(parse) = spec.handler else {
        return Err(Reply::error("ERR the command neither reads nor writes keys"));
    };
    let mut parsed = read_within(parse, args, context.limits, context.log);
    if let Ok(ParsedCommand { command, .. }) = &mut parsed
        && let Err(reply) = qualify_keys(command, spec, args, context, names)
    {
        parsed = Err(reply);
    }
    parsed
}

/// Parses a store command without a database.
///
/// The command gets a form that the feature level `log` allows, and the length limits of this node.
pub fn read_within<'a>(
    parse: for<'b> fn(Args<'b>) -> Result<ParsedCommand<'b>, Reply>,
    args: Args<'a>,
    limits: &Limits,
    log: Level,
) -> Result<ParsedCommand<'a>, Reply> {
    // A command is large, so change it in place. Moving it from one result to the next would cost
    // each request some dozen instructions.
    let mut parsed = parse(args);
    if let Ok(command) = &mut parsed
        && let Err(reply) = fit(command, limits, log)
    {
        parsed = Err(reply);
    }
    parsed
}

fn fit(parsed: &mut ParsedCommand<'_>, limits: &Limits, log: Level) -> Result<(), Reply> {
    let ParsedCommand { command, shape } = parsed;
    if log < Level::NEWEST {
        let is_dump =
            matches!(command, Command::QueryCollection(it) if matches!(it.query, Query::Dump(_)));
        if is_dump && !log.rules().has_rdb_payloads {
            *shape = Dump::OWN_PAYLOAD;
        }
        command.downgrade(log);
    }
    command.limit(LengthLimits { value: limits.value_bytes_max, pattern: limits.pattern_bytes_max })
}

impl BlockingPop {
    /// The blocked client's request, and its row in the command table.
    pub fn call(&self) -> Option<(&'static CommandSpec, Args<'_>)> {
        let args = self.request()?;
        Some((command::find(args.at(0))?, args))
    }

    /// True if the blocked client's user may still call the command.
    ///
    /// Redis also checks again when it serves a blocked client (`unblockClientOnKey`).
    pub fn is_permitted(&self) -> bool {
        let Some((spec, args)) = self.call() else { return true };
        let database = self.keys.first().map_or(Database::ZERO, |key| Database::of(key));
        self.rights().is_some_and(|rights| command::check(&rights, spec, args, database).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use nodesync_base::types::NodeId;
    use nodesync_commands::{ChangeUser, RandomKey};

    use super::*;
    use crate::ServerInfo;

    #[test]
    fn a_command_needs_its_feature_level() {
        let mut conn = ConnState::new(1, Arc::new(ServerInfo::new(NodeId(1), "0.1.0")));
        let mut check = |command: Command<'_>, level| {
            conn.node.level = level;
            check_level(&command, &conn).err()
        };
        let new = || Command::ChangeUser(ChangeUser { by: b"a", name: b"b", rules: None });
        assert_eq!(check(new(), Level::MEMBERS), Some(not_allowed_yet()));
        assert_eq!(check(new(), Level::USERS), None);
        assert_eq!(check(Command::RandomKey(RandomKey), Level::FIRST), None);
    }

    #[test]
    fn a_new_cluster_takes_strong_writes_only_once_it_has_its_level() {
        let mut conn = ConnState::new(1, Arc::new(ServerInfo::new(NodeId(1), "0.1.0")));
        conn.knows_users = true;
        conn.node.level = Level::FIRST;
        for (line, need) in [
            ("PING", LevelWait::None),
            ("GET k", LevelWait::None),
            ("WITH eventual SET k v", LevelWait::None),
            ("DEL k", LevelWait::Preferred),
            ("LPUSH k v", LevelWait::Required),
            ("FLUSHDB", LevelWait::Required),
            ("FUNCTION LIST", LevelWait::Required),
        ] {
            let (request, spans) = Args::join(&Vec::from_iter(line.split(' '))).unwrap();
            let call = admit(&conn, Args::new(&request, &spans)).ok().unwrap();
            assert_eq!(level_wait(&call, Database::ZERO, &conn), need, "{line}");
        }
    }

    #[test]
    fn a_script_that_the_known_level_allows_is_not_refused() {
        let mut conn = ConnState::new(1, Arc::new(ServerInfo::new(NodeId(1), "0.1.0")));
        conn.node.level = Level::SCRIPTS;
        for (name, need) in [("EVAL_RO", LevelWait::Preferred), ("FCALL", LevelWait::Required)] {
            let (request, spans) = Args::join(&[name, "f", "0"]).unwrap();
            let call = admit(&conn, Args::new(&request, &spans)).ok().unwrap();
            assert_eq!(level_wait(&call, Database::ZERO, &conn), need, "{name}");
        }
    }

    #[test]
    fn users_and_policies_wait_for_no_level_above_their_own() {
        let mut conn = ConnState::new(1, Arc::new(ServerInfo::new(NodeId(1), "0.1.0")));
        conn.knows_users = true;
        for words in [&["ACL", "DELUSER", "ann"][..], &["CONFIG", "SET", POLICY, "noeviction"]] {
            let (request, spans) = Args::join(words).unwrap();
            let call = admit(&conn, Args::new(&request, &spans)).ok().unwrap();
            for (level, need) in [(Level(8), LevelWait::Required), (Level(9), LevelWait::None)] {
                conn.node.level = level;
                assert_eq!(level_wait(&call, Database::ZERO, &conn), need, "{words:?}");
            }
        }
    }
}
