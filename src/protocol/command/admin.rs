//! The handlers of the commands for operators and tools: MONITOR, SAVE, BACKUP, SHUTDOWN, CONFIG,
//! SLOWLOG, COMMANDLOG, LATENCY, MEMORY, DEBUG, PFSELFTEST and LOLWUT.
//!
//! A handler checks the arguments, and then replies at once or submits a [`NodeRequest`] for the
//! node to answer.

use std::time::Duration;

use nodesync_base::types::{PolicyChange, QuotaChange, TopicKind, Value, parse_integer};
use nodesync_commands::table::{Args, Reply, integer, misused, syntax_error};
use nodesync_commands::{Command, SetEvictionPolicy, SetQuotas};

use crate::command::acl;
use crate::command::catalog::matches;
use crate::command::connection::{reply_now, submit};
use crate::command::member::parse_id;
use crate::command::node_request::NodeRequest;
use crate::command::spec::HandlerResult;
use crate::connection::slow_call::LargePart;
use crate::connection::state::{ConnState, ReplyMode};
use crate::connection::topics::SubscriptionChange;
use crate::server::parameters::{Changes, POLICY, QUOTA};
use crate::server::setting;

fn lower(word: &[u8]) -> String {
    String::from_utf8_lossy(word).to_ascii_lowercase()
}

/// `MONITOR`
pub fn monitor(_: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    let (kind, name) = (TopicKind::Commands, Value::from(*b""));
    if !conn.topics.add(kind, &name) {
        return reply_now(Reply::OK);
    }
    conn.note_topics();
    submit(NodeRequest::Listen(
        SubscriptionChange {
            begins: true,
            topics: vec![(kind, name)],
            ..SubscriptionChange::default()
        },
        Reply::OK,
    ))
}

/// True if SAVE writes an RDB file. Without `--dump-file` it has nothing to do: the log has every
/// write.
fn has_dump_file(conn: &ConnState) -> bool {
    conn.server_info.config.read(setting::DUMP_FILE)
}

/// `SAVE`
pub fn save(_: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    if has_dump_file(conn) {
        submit(NodeRequest::Save { waits: true, stops: false })
    } else {
        reply_now(Reply::OK)
    }
}

/// `BGSAVE [SCHEDULE]`
pub fn bgsave(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    match args.count() {
        1 => {}
        2 if args.is(1, "schedule") => {}
        _ => return Err(syntax_error()),
    }
    if has_dump_file(conn) {
        return submit(NodeRequest::Save { waits: false, stops: false });
    }
    reply_now(Reply::Simple("Background saving started"))
}

/// `BGREWRITEAOF`: takes a Raft snapshot, which shortens the log.
pub fn bgrewriteaof(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::TakeSnapshot)
}

/// `LASTSAVE`. Without a dump file it is the present time, because every write is saved.
pub fn lastsave(_: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    if has_dump_file(conn) {
        return submit(NodeRequest::LastSave);
    }
    reply_now(Reply::Integer((conn.node.clock.0 / 1000) as i64))
}

/// `BACKUP [CLUSTER|READ]`: prepares a snapshot of this node's Raft group, or with CLUSTER of all
/// groups. READ returns the next piece of the file.
pub fn backup(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    match args.count() {
        1 => submit(NodeRequest::Backup),
        2 if args.is(1, "cluster") => submit(NodeRequest::BackupCluster),
        2 if args.is(1, "read") => submit(NodeRequest::BackupRead),
        _ => Err(syntax_error()),
    }
}

/// `SHUTDOWN [NOSAVE|SAVE] [NOW] [FORCE] [ABORT]`: stops the node in order, with any option. As in
/// Redis, the connection ends without a reply.
pub fn shutdown(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    let is_option = |word: &[u8]| {
        ["nosave", "save", "now", "force"]
            .iter()
            .any(|option| word.eq_ignore_ascii_case(option.as_bytes()))
    };
    if args.count() == 2 && args.is(1, "abort") {
        return Err(Reply::error("ERR No shutdown in progress."));
    }
    if !args.rest(1).all(is_option) {
        return Err(syntax_error());
    }
    (conn.replies, conn.closing) = (ReplyMode::Off, true);
    if has_dump_file(conn) && args.rest(1).any(|word| word.eq_ignore_ascii_case(b"save")) {
        return submit(NodeRequest::Save { waits: true, stops: true });
    }
    submit(NodeRequest::Stop)
}

/// `CONFIG GET pattern …`: a setting that matches several patterns is returned once.
pub fn config_get(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    let is_wanted = |name: &str| args.rest(2).any(|pattern| matches(pattern, name.as_bytes()));
    let config = &conn.server_info.config;
    reply_now(Reply::fields(config.list(is_wanted).into_iter().map(|(name, value)| match name {
        // Sidekiq and BullMQ ask whether their own keys are safe.
        POLICY => (name, Reply::text(config.policy(conn.profile.database).name())),
        QUOTA => (name, Reply::text(config.quotas().map_or(value, |it| it.get().to_string()))),
        _ => (name, Reply::text(value)),
    })))
}

/// `CONFIG SET name value …`: all of them or none.
pub fn config_set(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    if !args.count().is_multiple_of(2) {
        return Err(syntax_error());
    }
    // The password belongs to the user `default`, so it changes on all nodes.
    if let Some(index) = (2..args.count()).step_by(2).find(|at| args.is(*at, "requirepass")) {
        return match args.count() {
            4 => acl::set_password(args.at(index + 1), conn),
            _ => Err(Reply::error(
                "ERR CONFIG SET failed (possibly related to argument 'requirepass') - it holds for \
                 the whole cluster: set it alone",
            )),
        };
    }
    let (mut changes, mut logged) = (Vec::new(), Vec::<LoggedChange>::new());
    for index in (2..args.count()).step_by(2) {
        if let Some(name) = [POLICY, QUOTA].into_iter().find(|name| args.is(index, name)) {
            if logged.iter().any(|change| change.name == name) {
                return Err(set_failed(name, "duplicate parameter"));
            }
            let change = LoggedChange::parse(name, args.at(index + 1), conn);
            logged.push(change.map_err(|reason| set_failed(name, reason))?);
            continue;
        }
        let change = conn.server_info.config.parse(args.at(index), args.at(index + 1));
        let change = change.map_err(|text| Reply::error(format!("ERR {text}")))?;
        if changes.iter().any(|(name, _)| *name == change.0) {
            return Err(set_failed(change.0, "duplicate parameter"));
        }
        changes.push(change);
    }
    submit_changes(logged, changes, conn)
}

fn set_failed(name: &str, reason: impl std::fmt::Display) -> Reply {
    Reply::error(format!(
        "ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}"
    ))
}

/// A new `maxmemory-policy` or `maxmemory-quota`. It holds for the whole cluster, so it goes
/// through the log.
struct LoggedChange {
    name: &'static str,
    command: Command<'static>,
    /// The feature that it turns on, if any.
    feature: Option<&'static str>,
}

impl LoggedChange {
    fn parse(name: &'static str, value: &[u8], conn: &ConnState) -> Result<LoggedChange, String> {
        let (text, databases) = (String::from_utf8_lossy(value), conn.server_info.limits.databases);
        if name == QUOTA {
            let change: QuotaChange = text.parse()?;
            change.check_databases(databases)?;
            let feature = change.limits().then_some("quota");
            return Ok(LoggedChange { name, command: SetQuotas { change }.into(), feature });
        }
        let change: PolicyChange = text.parse()?;
        change.check_databases(databases)?;
        let feature = change.evicts().then_some("eviction");
        let command = SetEvictionPolicy { change, is_initial: false }.into();
        Ok(LoggedChange { name, command, feature })
    }
}

/// Submits the changes of one CONFIG SET. `others` concern only this node.
fn submit_changes(logged: Vec<LoggedChange>, others: Changes, conn: &ConnState) -> HandlerResult {
    let mut commands = Vec::new();
    for LoggedChange { name, command, feature } in logged {
        if !conn.may_log(&command) {
            // Some member is too old for the feature, so it is off anyway.
            let Some(feature) = feature else { continue };
            let reason =
                format!("no {feature} until all nodes are upgraded: see feature_level in INFO");
            return Err(set_failed(name, reason));
        }
        // The node may still refuse `maxclients`, and the log could then not be reverted.
        if feature.is_some() && others.iter().any(|(name, _)| *name == "maxclients") {
            let reason = "it holds for the whole cluster: set it apart from maxclients";
            return Err(set_failed(name, reason));
        }
        command.encode(&mut commands);
    }
    if commands.is_empty() {
        return submit(NodeRequest::Configure(others));
    }
    let others = Box::new(conn.server_info.config.beside_policy(others));
    submit(NodeRequest::ChangePolicy { command: commands.into(), others })
}

/// `CONFIG REWRITE`: refused, because a node never writes its settings. The error begins like
/// Redis's.
pub fn config_rewrite(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    Err(Reply::error("ERR The server is running without a config file that it may write"))
}

/// `CONFIG RESETSTAT`
pub fn config_resetstat(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::ResetStatistics)
}

/// `SLOWLOG GET [count]`; -1 stands for all.
pub fn slowlog_get(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::SlowLog { count: slow_count(args)?, stages: false })
}

/// `SLOWLOG STAGES [count]`: where slow writes have waited (queue, log, quorum, apply). It is a
/// command of its own, because clients expect exactly the six fields of `SLOWLOG GET`.
pub fn slowlog_stages(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::SlowLog { count: slow_count(args)?, stages: true })
}

/// `SLOWLOG EXECUTION [count]`: the slow commands with their execution times.
pub fn slowlog_execution(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::SlowExecutions(slow_count(args)?))
}

/// `SLOWLOG TRANSACTIONS [count]`: the slow and the latest transactions across Raft groups.
pub fn slowlog_transactions(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::SlowTransactions(slow_count(args)?))
}

fn slow_count(args: Args<'_>) -> Result<usize, Reply> {
    match args.count() {
        2 => Ok(10),
        3 => entry_count(args.at(2)),
        _ => Err(misused(args)),
    }
}

fn entry_count(word: &[u8]) -> Result<usize, Reply> {
    let Some(count @ -1..) = parse_integer(word) else {
        return Err(Reply::error("ERR count should be greater than or equal to -1"));
    };
    Ok(usize::try_from(count).unwrap_or(usize::MAX))
}

/// `COMMANDLOG GET count type` (Valkey 8.1)
pub fn commandlog_get(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    let count = entry_count(args.at(2))?;
    let slow = NodeRequest::SlowLog { count, stages: false };
    submit(log_type(args.at(3))?.map_or(slow, |part| NodeRequest::LargeLog(part, count)))
}

/// `COMMANDLOG LEN type`
pub fn commandlog_len(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(log_type(args.at(2))?.map_or(NodeRequest::SlowLogLen, NodeRequest::LargeLogLen))
}

/// `COMMANDLOG RESET type`
pub fn commandlog_reset(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(log_type(args.at(2))?.map_or(NodeRequest::ResetSlowLog, NodeRequest::ResetLargeLog))
}

/// Parses the name of a log of COMMANDLOG. `None` stands for the slow log.
fn log_type(word: &[u8]) -> Result<Option<LargePart>, Reply> {
    match lower(word).as_str() {
        "slow" => Ok(None),
        "large-request" => Ok(Some(LargePart::Request)),
        "large-reply" => Ok(Some(LargePart::Reply)),
        _ => Err(Reply::error(
            "ERR type should be one of the following: slow, large-request, large-reply",
        )),
    }
}

/// `SLOWLOG LEN`
pub fn slowlog_len(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::SlowLogLen)
}

/// `SLOWLOG RESET`
pub fn slowlog_reset(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::ResetSlowLog)
}

/// `LATENCY HISTOGRAM [command …]`
pub fn latency_histogram(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::LatencyHistogram { names: args.rest(2).map(lower).collect() })
}

/// `LATENCY LATEST`
pub fn latency_latest(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::LatencyLatest)
}

/// `LATENCY HISTORY event`
pub fn latency_history(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::LatencyHistory { event: lower(args.at(2)) })
}

/// `LATENCY RESET [event …]`
pub fn latency_reset(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::ResetLatency { events: args.rest(2).map(lower).collect() })
}

/// `LATENCY DOCTOR`
pub fn latency_doctor(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::LatencyDoctor)
}

/// `PFSELFTEST`
pub fn pfselftest(_: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    /// The self-test allocates all its elements first.
    const ELEMENTS_BYTES: usize = 1_200_000;
    let _scratch = conn.count_scratch(ELEMENTS_BYTES);
    if !nodesync_base::values::hyperloglog::passes_self_test() {
        return Err(Reply::error("TESTFAILED the encodings disagree, or the error is too large"));
    }
    reply_now(Reply::OK)
}

/// `MEMORY STATS`
pub fn memory_stats(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::MemoryStats)
}

/// `MEMORY DOCTOR`
pub fn memory_doctor(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::MemoryDoctor)
}

/// `MEMORY PURGE`. A cycle of defragmentation may take minutes, so the reply does not wait for it.
pub fn memory_purge(_: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    conn.server_info.purge_request.set();
    reply_now(Reply::OK)
}

/// `MEMORY MALLOC-STATS`
pub fn memory_malloc_stats(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    reply_now(Reply::text("Stats not supported for the current allocator"))
}

/// The longest DEBUG SLEEP.
const SLEEP_MAX: Duration = Duration::from_secs(3600);

/// `DEBUG SLEEP seconds` delays only this client. `DEBUG ERROR text` is for the tests of clients.
/// `DEBUG LINK CUT|HEAL [id]` disconnects nodes that run with `--lab yes`.
pub fn debug(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    if args.count() == 3 && args.is(1, "sleep") {
        let seconds = std::str::from_utf8(args.at(2)).ok().and_then(|text| text.parse().ok());
        let pause = seconds.and_then(|seconds: f64| Duration::try_from_secs_f64(seconds).ok());
        conn.pause = Some(pause.unwrap_or_default().min(SLEEP_MAX));
        return reply_now(Reply::OK);
    }
    if args.count() == 3 && args.is(1, "error") {
        // A line break would end the reply.
        let text = String::from_utf8_lossy(args.at(2)).replace(['\r', '\n'], " ");
        return Err(Reply::error(text));
    }
    if (3..=4).contains(&args.count()) && args.is(1, "link") {
        let are_cut = args.is(2, "cut");
        if !are_cut && !args.is(2, "heal") {
            return Err(syntax_error());
        }
        let peer = args.rest(3).next().map(parse_id).transpose()?;
        return submit(NodeRequest::Links { peer, are_cut });
    }
    if args.count() == 2 && args.is(1, "help") {
        let lines = [
            "DEBUG <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
            "ERROR <string>",
            "    Return this error.",
            "LINK <CUT|HEAL> [<id>]",
            "    Part this node from another one, or from all (--lab yes).",
            "SLEEP <seconds>",
            "    Let this client wait. Others are served.",
            "HELP",
            "    Prints this help.",
        ];
        return reply_now(Reply::Array(lines.map(Reply::Simple).into()));
    }
    if args.count() == 3 && args.is(1, "set-active-expire") {
        // Expiry cannot be switched off, because it is a part of the log.
        return reply_now(Reply::OK);
    }
    Err(misused(args))
}

/// `LOLWUT [VERSION version]`
pub fn lolwut(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    if args.count() > 2 && args.is(1, "version") {
        integer(args.at(2))?;
    }
    let version = &conn.server_info.version;
    reply_now(Reply::Verbatim(format!(
        "  o---o\n / \\ / \\\no---o---o   any two know what the third forgot\n\n\
         Redis ver. {version}\n"
    )))
}
