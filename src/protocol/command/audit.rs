//! Decides which commands the audit log records, and redacts the secrets in their arguments.
//!
//! A mistyped command can have its password in any position. So for commands that take passwords,
//! an argument is shown only if it is valid as something other than a password.

use nodesync_base::types::{PolicyChange, QuotaChange, User, is_user_name};
use nodesync_commands::table::{Args, excerpt};

use crate::command::monitor::REDACTED;
use crate::command::rights::Denied;
use crate::command::spec::CommandSpec;
use crate::connection::state::ConnState;
use crate::server::audit::{AuditEvent, AuditKind};
use crate::server::parameters::{POLICY, Parameters, QUOTA};

/// The most arguments of an event.
const ARGS_MAX: usize = 32;

/// A longer argument is redacted without a check.
const CHECKED_BYTES_MAX: usize = 1 << 10;

fn kind_of(spec: &CommandSpec, args: Args<'_>) -> Option<AuditKind> {
    Some(match spec.name {
        "flushall" | "flushdb" | "function|flush" | "script|flush" => AuditKind::Flush,
        "function|restore" if args.count() > 3 && args.is(3, "flush") => AuditKind::Flush,
        "config|set" if args.is(2, "requirepass") => AuditKind::Users,
        "config|set" | "config|rewrite" | "replicaof" | "slaveof" => AuditKind::Settings,
        "ft.config" if args.is(1, "set") => AuditKind::Settings,
        "acl|setuser" | "acl|deluser" | "acl|load" | "acl|save" => AuditKind::Users,
        "slots|accept" | "slots|cancel" | "slots|move" | "slots|remove" => AuditKind::Members,
        "sentinel|failover" => AuditKind::Members,
        name if name.starts_with("member|") && spec.is_for_operators() => AuditKind::Members,
        "ft.create" | "ft.alter" | "ft.drop" | "ft.dropindex" | "ft.synupdate" | "ft.aliasadd"
        | "ft.aliasdel" | "ft.aliasupdate" | "ft.dictadd" | "ft.dictdel" => AuditKind::Indexes,
        _ => return None,
    })
}

/// The audit event for an admitted command. `None` if the audit log does not record the command.
pub fn call_event(conn: &ConnState, spec: &CommandSpec, args: Args<'_>) -> Option<AuditEvent> {
    let mut event = conn.audit_event(kind_of(spec, args)?, spec.name)?;
    let args = args.behind(spec.name.split('|').count());
    for (at, word) in args.rest(0).enumerate().take(ARGS_MAX) {
        let is_public = match spec.name {
            "config|set" | "acl|setuser" if word.len() > CHECKED_BYTES_MAX => false,
            "config|set" if at % 2 == 0 => is_setting(&conn.server_info.config, word),
            "config|set" => is_public_value(&conn.server_info.config, args.at(at - 1), word),
            "acl|setuser" | "acl|deluser" if matches!(word, [b'>' | b'<' | b'#' | b'!', ..]) => {
                false
            }
            "acl|setuser" if at > 0 => is_rule(word),
            // Misplaced quotes can join a name and its rules, with a password, into one word.
            "acl|setuser" | "acl|deluser" => str::from_utf8(word).is_ok_and(is_user_name),
            // A URL given as the host may contain a password.
            "replicaof" | "slaveof" => !word.contains(&b'@') && !word.contains(&b'/'),
            // The payload contains the source code of libraries.
            "function|restore" => at > 0,
            _ => true,
        };
        event.args.push(if is_public { shortened(word) } else { REDACTED.into() });
    }
    if args.count() > ARGS_MAX {
        event.args.push(format!("... ({} more arguments)", args.count() - ARGS_MAX));
    }
    Some(event)
}

/// Records an ACL denial in the audit log, without the command's values.
#[cold]
pub fn audit_denial(conn: &ConnState, spec: &CommandSpec, denied: Denied<'_>) {
    let Some(event) = conn.audit_event(AuditKind::Denied, spec.name) else { return };
    let args = vec![denied.reason.as_str().into(), shortened(denied.object)];
    let event = AuditEvent { args, result: "NOPERM".into(), ..event };
    if conn.is_script {
        // A script runs again after a conflict with another write, so hold its events back until
        // the final execution.
        *conn.script_denial.lock() = Some(Box::new(event));
    } else {
        event.record();
    }
}

fn shortened(word: &[u8]) -> String {
    let start = excerpt(word);
    if start.len() < word.len() { format!("{start}...") } else { start.into_owned() }
}

fn is_setting(config: &Parameters, name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"requirepass") || config.knows(name)
}

fn is_public_value(config: &Parameters, name: &[u8], value: &[u8]) -> bool {
    if name.eq_ignore_ascii_case(POLICY.as_bytes()) {
        return String::from_utf8_lossy(value).parse::<PolicyChange>().is_ok();
    }
    if name.eq_ignore_ascii_case(QUOTA.as_bytes()) {
        return String::from_utf8_lossy(value).parse::<QuotaChange>().is_ok();
    }
    config.parse(name, value).is_ok_and(|(name, _)| !["masterauth", "requirepass"].contains(&name))
}

/// True for a rule without a password, also as the first or the last word of a selector.
fn is_rule(word: &[u8]) -> bool {
    let bare = word.strip_prefix(b"(").or(word.strip_suffix(b")")).unwrap_or(word);
    let mut user = User::new();
    (user.change(word).is_ok() || user.change(bare).is_ok()) && user.passwords.is_empty()
}
