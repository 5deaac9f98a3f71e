//! The handlers of the ACL subcommands, and of CONFIG SET `requirepass`. `types/users` has the
//! model of users and their rules.
//!
//! Users are replicated: every node answers from its own copy, and changes go through the Raft log.
//! The rules of a change are checked twice. The check here lets the error name the wrong rule. The
//! second check runs when the log entry is applied, against the user as it is then.
//!
//! The *node's password* (`--requirepass`) is not replicated. A user with the rule `nodepass`
//! accepts the password of whichever node the client has connected to.

use std::sync::Arc;

use nodesync_base::types::{
    Consumer, Grants, Reserved, RuleError, User, Users, hashed_rule, is_removal_at_node,
    is_user_name, parse_integer, removal_at_node, split_rules,
};
use nodesync_commands::table::{Args, Reply, excerpt, integer, not_an_integer, syntax_error};
use nodesync_commands::{ChangeUser, Command};

use crate::command::catalog::{self, all_categories, is_in};
use crate::command::connection::{reply_now, submit};
use crate::command::missing::is_missing;
use crate::command::node_request::NodeRequest;
use crate::command::rights::{check, check_indexes};
use crate::command::spec::{CommandSpec, Handler, HandlerResult, WITH_WORDS};
use crate::connection::state::ConnState;
use crate::server::setting;

type Table = &'static [CommandSpec];

/// Redis's default for ACL LOG.
const LOG_COUNT: usize = 10;

/// The most bits of ACL GENPASS.
const PASSWORD_BITS_MAX: i64 = 4096;

/// `ACL WHOAMI`
pub fn whoami(_: Args<'_>, conn: &mut ConnState, _: Table) -> HandlerResult {
    reply_now(Reply::text(conn.profile.user.name().to_owned()))
}

/// `ACL CAT [category]`
pub fn cat(args: Args<'_>, _: &mut ConnState, table: Table) -> HandlerResult {
    let Some(wanted) = args.rest(2).next() else {
        let names = all_categories(table).into_iter().map(|name| Reply::text(&name[1..]));
        return reply_now(Reply::Array(names.collect()));
    };
    let category = format!("@{}", excerpt(wanted).to_ascii_lowercase());
    if args.count() > 3 || !all_categories(table).contains(&&*category) {
        return Err(Reply::error(format!("ERR Unknown category '{}'", excerpt(wanted))));
    }
    // A container such as CLIENT is not a command, unless it can be called without a subcommand.
    let is_called = |spec: &&CommandSpec| spec.family.is_empty() || spec.arity == -1;
    let specs = catalog::all(table).filter(is_called).filter(|spec| is_in(spec, &category));
    reply_now(Reply::Array(specs.map(|spec| Reply::text(spec.name)).collect()))
}

/// `ACL GENPASS [bits]`
pub fn genpass(args: Args<'_>, _: &mut ConnState, _: Table) -> HandlerResult {
    let bits = args.rest(2).next().map_or(Some(256), parse_integer).ok_or_else(not_an_integer)?;
    if args.count() > 3 || !(1..=PASSWORD_BITS_MAX).contains(&bits) {
        return Err(Reply::error(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a \
             positive number up to 4096",
        ));
    }
    submit(NodeRequest::NewPassword { digits: (bits as usize).div_ceil(4) })
}

/// The user as this node shows it, which may include the node's own password. Waivers, the internal
/// selectors that switch that password off, are left out.
fn shown(conn: &ConnState, users: &Users, name: &str) -> Option<User> {
    let node = conn.server_info.password_digest();
    Some(users.effective(name, node)?.at_node(node).without_waivers())
}

/// `ACL LIST`
pub fn list(_: Args<'_>, conn: &mut ConnState, _: Table) -> HandlerResult {
    let users = conn.server_info.access.users.get();
    let line = |(name, _): (&str, Arc<User>)| {
        let rules = shown(conn, &users, name)?.rules();
        Some(Reply::bulk(&[b"user ", name.as_bytes(), b" ", &rules].concat()))
    };
    reply_now(Reply::Array(users.iter().filter_map(line).collect()))
}

/// `ACL USERS`
pub fn users(_: Args<'_>, conn: &mut ConnState, _: Table) -> HandlerResult {
    let users = conn.server_info.access.users.get();
    reply_now(Reply::Array(users.iter().map(|(name, _)| Reply::text(name.to_owned())).collect()))
}

fn find(conn: &ConnState, name: &[u8]) -> Option<User> {
    let users = conn.server_info.access.users.get();
    shown(conn, &users, std::str::from_utf8(name).ok()?)
}

/// `ACL GETUSER name`
pub fn getuser(args: Args<'_>, conn: &mut ConnState, _: Table) -> HandlerResult {
    let Some(user) = find(conn, args.at(2)) else { return reply_now(Reply::Null) };
    let rights = |grants: &Grants| {
        let mut fields = vec![
            ("commands", Reply::text(grants.describe_commands())),
            ("keys", Reply::bulk(&grants.describe_keys())),
            ("channels", Reply::bulk(&grants.describe_channels())),
        ];
        // Add the field only where it matters: Redis's reply has no `databases`.
        if user.has_database_rules() {
            fields.push(("databases", Reply::text(grants.describe_databases())));
        }
        fields
    };
    let mut flags = vec![Reply::text(if user.is_on { "on" } else { "off" })];
    flags.extend(user.needs_no_password.then(|| Reply::text("nopass")));
    let passwords = user.password_digests().map(Reply::text).collect();
    let mut fields = vec![("flags", Reply::Set(flags)), ("passwords", Reply::Array(passwords))];
    fields.extend(rights(&user.grants[0]));
    let selectors = user.grants[1..].iter().map(|grants| Reply::fields(rights(grants))).collect();
    fields.push(("selectors", Reply::Array(selectors)));
    reply_now(Reply::fields(fields))
}

/// Submits changes of users for the log, unless some member is too old to read them.
fn change(conn: &ConnState, commands: &[Command<'_>]) -> HandlerResult {
    let mut encoded = Vec::new();
    for command in commands {
        if !conn.may_log(command) {
            return Err(Reply::error(
                "ERR users cannot be changed until all nodes are upgraded: see feature_level \
                     in INFO",
            ));
        }
        command.encode(&mut encoded);
    }
    submit(NodeRequest::ChangeUsers(encoded.into()))
}

/// Reserves the memory for building a user from these rules.
///
/// Only the finished user shows whether it is too large, because a later rule may reset the earlier
/// ones.
fn reserve_for_rules(args: Args<'_>, conn: &ConnState) -> Result<Reserved, Reply> {
    /// A pattern of a few bytes takes some hundred bytes in a user's table.
    const BYTES_PER_BYTE: usize = 64;
    /// A request up to this length is never refused, so that an operator can change users on a full
    /// node. Any user fits into this length.
    const UNREFUSED_LEN_MAX: usize = 512 << 10;
    let (memory, bytes) = (&conn.server_info.limits.working_memory, BYTES_PER_BYTE * args.end());
    if args.end() <= UNREFUSED_LEN_MAX {
        return Ok(conn.count_scratch(bytes));
    }
    let reserved = memory.try_reserve(Consumer::Request, bytes);
    reserved.map_err(|_| Reply::error(format!("ERR {}", RuleError::TooMuch)))
}

/// `ACL SETUSER name [rule …]`
pub fn setuser(args: Args<'_>, conn: &mut ConnState, table: Table) -> HandlerResult {
    let name = std::str::from_utf8(args.at(2)).ok().filter(|name| is_user_name(name));
    let no_name = || Reply::error("ERR Usernames can't contain spaces or null characters");
    let name = name.ok_or_else(no_name)?;
    let _reserved = reserve_for_rules(args, conn)?;
    let words = merge_selectors(args)?;
    let bad = |place: usize, reason: &dyn std::fmt::Display| {
        // A password may follow its sign, so the error shows only the sign.
        let word = match &words[place][..] {
            [sign @ (b'<' | b'>'), ..] => format!("{}(redacted)", char::from(*sign)),
            word => excerpt(word).into_owned(),
        };
        Reply::error(format!("ERR Error in ACL SETUSER modifier '{word}': {reason}"))
    };
    // The form `!digest@node` removes a password from a `nodepass` user. It is internal: only a
    // node may make it, not a client.
    if let Some(place) = words.iter().position(|word| is_removal_at_node(word)) {
        return Err(bad(place, &RuleError::Digest));
    }
    let users = conn.server_info.access.users.get();
    let node = conn.server_info.password_digest();
    let has_node_password = users.get(name).is_some_and(|user| user.has_node_password)
        || words.iter().any(|word| word.eq_ignore_ascii_case(b"nodepass"));
    // Older nodes do not know that form. During an upgrade, a node with a password logs the plain
    // rule, and keeps its password.
    let is_at_node =
        has_node_password && (node.is_none() || conn.node.level.rules().has_node_password_rules);
    let logged = |word| match hashed_rule(word) {
        rule if is_at_node => removal_at_node(rule, node),
        rule => rule,
    };
    let rules: Vec<_> = words.iter().map(|word| logged(word)).collect();
    let rules: Vec<&[u8]> = rules.iter().map(|rule| &**rule).collect();
    let to_log = users.rules_to_log(name, &rules, node).map_err(|(place, error)| match error {
        RuleError::TooMuch => Reply::error(format!("ERR {error}")),
        _ => bad(place, &error),
    })?;
    if let Some(place) = rules.iter().position(|rule| !names_are_known(rule, table)) {
        return Err(bad(place, &"Unknown command or category name in ACL"));
    }
    change_user(conn, name, &to_log)
}

fn change_user(conn: &ConnState, name: &str, rules: &[Vec<u8>]) -> HandlerResult {
    let by = conn.profile.user.name().as_bytes();
    let rules = Some(rules.iter().map(Vec::as_slice).collect());
    change(conn, &[Command::ChangeUser(ChangeUser { by, name: name.as_bytes(), rules })])
}

/// `CONFIG SET requirepass password`: sets the only password of the user `default`, on all nodes.
///
/// As in Redis, an empty password allows any password.
pub fn set_password(password: &[u8], conn: &ConnState) -> HandlerResult {
    let digest = hashed_rule(&[b">", password].concat()).into_owned();
    let rules: Vec<&[u8]> =
        if password.is_empty() { vec![b"nopass"] } else { vec![b"resetpass", &digest] };
    let users = conn.server_info.access.users.get();
    let to_log = users
        .rules_to_log(Users::DEFAULT, &rules, conn.server_info.password_digest())
        .map_err(|(_, error)| Reply::error(format!("ERR {error}")))?;
    change_user(conn, Users::DEFAULT, &to_log)
}

/// The rules of a request. The words of a selector, from `(…` to `…)`, become one rule.
fn merge_selectors(args: Args<'_>) -> Result<Vec<Vec<u8>>, Reply> {
    let mut rules: Vec<Vec<u8>> = Vec::new();
    let mut is_open = false;
    for word in args.rest(3) {
        match rules.last_mut().filter(|_| is_open) {
            Some(rule) => {
                rule.push(b' ');
                rule.extend_from_slice(word);
            }
            None => rules.push(word.to_vec()),
        }
        is_open = (is_open || word.starts_with(b"(")) && !word.ends_with(b")");
    }
    match rules.last().filter(|_| is_open) {
        Some(rule) => Err(Reply::error(format!(
            "ERR Unmatched parenthesis in acl selector starting at '{}'.",
            excerpt(rule)
        ))),
        None => Ok(rules),
    }
}

/// True if all commands and categories in a rule exist, here or in Redis.
pub fn names_are_known(rule: &[u8], table: Table) -> bool {
    match rule {
        [b'(', inner @ .., b')'] => split_rules(inner).all(|rule| names_are_known(rule, table)),
        [b'+' | b'-', name @ ..] if is_missing(name) => true,
        [b'+' | b'-', b'@', ..] => {
            let category = rule[1..].to_ascii_lowercase();
            category == b"@all"
                || all_categories(table).iter().any(|known| known.as_bytes() == category)
        }
        _ if let Some(number) = rule.to_ascii_lowercase().strip_prefix(b"+select|") => {
            parse_integer(number).is_some()
        }
        [b'+' | b'-', name @ ..] => catalog::lookup(table, name).is_some(),
        _ => true,
    }
}

/// `ACL DELUSER name …`
pub fn deluser(args: Args<'_>, conn: &mut ConnState, _: Table) -> HandlerResult {
    if args.rest(2).any(|name| name == Users::DEFAULT.as_bytes()) {
        return Err(Reply::error("ERR The 'default' user cannot be removed"));
    }
    let by = conn.profile.user.name().as_bytes();
    let removal = |name| Command::ChangeUser(ChangeUser { by, name, rules: None });
    change(conn, &args.rest(2).map(removal).collect::<Vec<_>>())
}

/// `ACL DRYRUN name command [argument …]`
pub fn dryrun(args: Args<'_>, conn: &mut ConnState, table: Table) -> HandlerResult {
    let name = excerpt(args.at(2));
    let user = find(conn, args.at(2));
    let user = user.ok_or_else(|| Reply::error(format!("ERR User '{name}' not found")))?;
    let called = args.behind(3);
    let spec = table.iter().find(|spec| called.is(0, spec.name));
    let unknown = || Reply::error(format!("ERR Command '{}' not found", excerpt(called.at(0))));
    let spec = spec.ok_or_else(unknown)?.resolve(called)?;
    let check_call = |spec: &'static CommandSpec, args| {
        check(&user, spec, args, conn.profile.database)
            .and_then(|()| check_indexes(&user, spec, args, &conn.server_info.access.catalog))
    };
    let mut checked = check_call(spec, called);
    if matches!(spec.handler, Handler::With) {
        let inner = called.behind(WITH_WORDS);
        let spec = table.iter().find(|spec| inner.is(0, spec.name)).ok_or_else(unknown)?;
        checked = checked.and(check_call(spec.resolve(inner)?, inner));
    }
    match checked {
        Ok(()) => reply_now(Reply::OK),
        Err(denied) => reply_now(Reply::text(denied.text(&name, true))),
    }
}

/// `ACL LOG [count|RESET]`
pub fn log(args: Args<'_>, conn: &mut ConnState, _: Table) -> HandlerResult {
    let access = &conn.server_info.access;
    let count = match args.count() {
        2 => LOG_COUNT,
        3 if args.is(2, "reset") => {
            access.forget();
            return reply_now(Reply::OK);
        }
        3 => {
            let count = integer(args.at(2))?;
            usize::try_from(count).unwrap_or(0)
        }
        _ => return Err(syntax_error()),
    };
    reply_now(access.log(count, conn.node.clock))
}

/// `ACL LOAD`, `ACL SAVE`
pub fn use_file(args: Args<'_>, conn: &mut ConnState, _: Table) -> HandlerResult {
    if !conn.server_info.config.read(setting::ACLFILE) {
        return Err(Reply::error("ERR there is no ACL file: the users are in the replicated log"));
    }
    // No check of the feature level: a node with an ACL file serves only after the log has taken
    // that file.
    submit(NodeRequest::AclFile { saves: args.is(1, "save") })
}
