//! The ACL check: whether a user may call a command with its arguments (Redis:
//! `ACLCheckAllUserCommandPerm`). One of the user's selectors, here called [`Grants`], must allow
//! the whole command.
//!
//! The command table says which words are keys and channels, and how a command uses them. A command
//! that shows keys without naming them (CHANGES, BACKUP, SYNC, MONITOR) needs the right to read all
//! keys. A search query finds only the keys that the user may read. KEYS, SCAN, RANDOMKEY and
//! FLUSHALL need only the right to the command, as in Redis.
//!
//! A selector with `db=` must also allow each database that the command uses, as in Valkey.
//!
//! Three further checks depend on more than key positions: the patterns of SORT, the key prefixes
//! of a search index that is changed, and the keys that a search query may find.

use std::ops::Range;

use bytes::Bytes;
use nodesync_base::types::{Database, Grants, KeyAccess, Replicated, User, parse_integer};
use nodesync_commands::table::{Args, Channels, Reply, ShownKeys};
use nodesync_commands::{Command, FtDropIndex, KeyRange, SortOptions, drop_documents_row};
use nodesync_search::{Catalog, Definition};

use crate::command::catalog::is_in;
use crate::command::spec::{CommandSpec, Handler};
use crate::server::access::DenialReason;

/// A missing right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Denied<'a> {
    /// The kind of `object`.
    pub reason: DenialReason,
    /// The command, database, key or channel.
    pub object: &'a [u8],
}

impl Denied<'_> {
    /// The error text, as in Redis. Only with `names_all`, for operators, does it name the key,
    /// channel or database.
    pub fn text(&self, user: &str, names_all: bool) -> String {
        let object = String::from_utf8_lossy(self.object);
        match self.reason {
            DenialReason::Key if names_all => {
                format!("User {user} has no permissions to access the '{object}' key")
            }
            DenialReason::Channel if names_all => {
                format!("User {user} has no permissions to access the '{object}' channel")
            }
            DenialReason::Database if names_all => {
                format!("User {user} has no permissions to access database {object}")
            }
            DenialReason::Database => "No permissions to access database".into(),
            DenialReason::Key => "No permissions to access a key".into(),
            DenialReason::Channel => "No permissions to access a channel".into(),
            DenialReason::Auth | DenialReason::Certificate | DenialReason::Command => {
                format!("User {user} has no permissions to run the '{object}' command")
            }
        }
    }
}

/// Checks that one of the user's selectors allows the whole command in the `selected` database.
///
/// # Errors
/// The missing right of the selector that came closest.
pub fn check<'a>(
    user: &User,
    spec: &'static CommandSpec,
    args: Args<'a>,
    selected: Database,
) -> Result<(), Denied<'a>> {
    let mut closest = None;
    for grants in &user.grants {
        let Err(denied) = check_grants(grants, spec, args, selected) else { return Ok(()) };
        let rank = |(place, denied): &(usize, Denied<'_>)| (denied.reason as usize, *place);
        if closest.as_ref().is_none_or(|known| rank(known) < rank(&denied)) {
            closest = Some(denied);
        }
    }
    closest.map_or(Ok(()), |(_, denied)| Err(denied))
}

/// Checks one selector. An error has the position of the refused word, and the missing right.
fn check_grants<'a>(
    grants: &Grants,
    spec: &CommandSpec,
    args: Args<'a>,
    selected: Database,
) -> Result<(), (usize, Denied<'a>)> {
    if let Some(object) = forbidden_database(grants, spec, args, selected) {
        return Err((0, Denied { reason: DenialReason::Database, object }));
    }
    let argument = (spec.name == "select").then(|| args.at(1));
    if !spec.needs_no_auth() && !allows_command(grants, spec, argument) {
        return Err((0, Denied { reason: DenialReason::Command, object: spec.name.as_bytes() }));
    }
    // Many existing rules deny only SYNC. PSYNC shows the same data, so it needs both rights.
    if spec.name == "psync" && !allows_name(grants, spec, "sync", None) {
        return Err((0, Denied { reason: DenialReason::Command, object: b"sync" }));
    }
    let denied = |reason, place| (place, Denied { reason, object: args.at(place) });
    if let Some(channels) = spec.channels {
        let mut words = channel_words(channels, args.count());
        return match words.find(|place| !allows_channel(grants, channels, args.at(*place))) {
            Some(place) => Err(denied(DenialReason::Channel, place)),
            None => Ok(()),
        };
    }
    if grants.allow_all_keys() {
        return Ok(());
    }
    if let Some(shown) = &spec.shown {
        let may_read = |glob: &[u8]| {
            let allowed = [grants.keys.of_all_names(), grants.keys.get(glob)];
            allowed.into_iter().flatten().any(|access| access.reads)
        };
        let pattern = match shown {
            // An invalid request shows no key, and gets its own error later.
            ShownKeys::Range
                if KeyRange::parse(args).iter().all(|range| allows_range(grants, range)) =>
            {
                return Ok(());
            }
            ShownKeys::Prefixes if allows_prefixes(grants, args) => return Ok(()),
            ShownKeys::Prefixes => {
                return Err((1, Denied { reason: DenialReason::Key, object: b"*" }));
            }
            ShownKeys::All | ShownKeys::Range => None,
            ShownKeys::Matching(place) => place.word(args).and_then(|at| args.rest(at).next()),
        };
        return match may_read(pattern.unwrap_or(b"*")) {
            true => Ok(()),
            false => Err((1, Denied { reason: DenialReason::Key, object: b"*" })),
        };
    }
    for (place, keys) in spec.key_words(args, args.count()) {
        if !grants.allow_key(args.at(place), keys.usage_in(args).right) {
            return Err(denied(DenialReason::Key, place));
        }
    }
    Ok(())
}

/// Finds a database that the command uses and the selector forbids.
///
/// Returns the argument that names the database, or the command's name if no argument does. An
/// argument that is not a database gets its own error later.
fn forbidden_database<'a>(
    grants: &Grants,
    spec: &CommandSpec,
    args: Args<'a>,
    selected: Database,
) -> Option<&'a [u8]> {
    grants.databases.as_ref()?;
    let words = match spec.name {
        "select" | "swapdb" => 1..args.count(),
        "move" => 2..3,
        // Among the options of COPY, only DB has a number.
        "copy" => 3..args.count(),
        _ => 0..0,
    };
    for word in words.map(|place| args.at(place)) {
        let number = parse_integer(word).and_then(|number| u8::try_from(number).ok());
        if number.is_some_and(|number| !grants.allow_database(Database(number))) {
            return Some(word);
        }
    }
    let uses_keys = matches!(spec.handler, Handler::Store(_))
        || spec.shown.is_some()
        || spec.group == "timeseries"
        || !spec.keys.is_empty() && spec.channels.is_none();
    let is_allowed = match spec.name {
        // Search indexes cover database 0, whichever database is selected.
        _ if spec.group == "search" => grants.allow_database(Database::ZERO),
        "flushall" | "replicaof" | "slaveof" => false,
        _ if matches!(spec.shown, Some(ShownKeys::All)) => false,
        "swapdb" => true,
        _ => !uses_keys || grants.allow_database(selected),
    };
    (!is_allowed).then_some(spec.name.as_bytes())
}

/// Checks that a user may call SORT with these options.
///
/// BY and GET patterns can name any key. So a selector that allows the command must also let the
/// user read all keys.
///
/// # Errors
/// Redis's reply.
pub fn check_patterns(
    user: &User,
    (spec, args): (&CommandSpec, Args<'_>),
    selected: Database,
    sort: &SortOptions<'_>,
) -> Result<(), Reply> {
    let option = match sort.by.is_some() && !sort.keeps_order() {
        true => "BY",
        false if sort.gets.is_empty() => return Ok(()),
        false => "GET",
    };
    let allows = |grants: &Grants| {
        let reads_all = grants.keys.of_all_names().is_some_and(|access| access.reads);
        reads_all && check_grants(grants, spec, args, selected).is_ok()
    };
    let text =
        || format!("ERR {option} option of SORT denied due to insufficient ACL permissions.");
    user.grants.iter().any(allows).then_some(()).ok_or_else(|| Reply::error(text()))
}

/// Checks that a command changes only search indexes whose key prefixes the user may write.
///
/// This node's catalog of indexes may be stale, so the check is repeated when the log entry is
/// applied.
///
/// # Errors
/// The missing right, with the name of the index or the alias.
pub fn check_indexes<'a>(
    user: &User,
    spec: &CommandSpec,
    args: Args<'a>,
    catalog: &Replicated<Catalog>,
) -> Result<(), Denied<'a>> {
    let ("search", Handler::Store(parse)) = (spec.group, spec.handler) else { return Ok(()) };
    let Some(allowed) = changeable_prefixes(user, spec) else { return Ok(()) };
    let command = match drop_documents_row(spec.name, args) {
        Some(_) => Ok(FtDropIndex::command(args.at(1))),
        None => parse(args).map(|parsed| parsed.command),
    };
    // An invalid request changes nothing, and gets its own error later.
    let Ok(Command::ChangeCatalog(catalog_change)) = command else { return Ok(()) };
    let checked = catalog_change.change.check_within(&catalog.get(), &allowed);
    checked.map_err(|_| Denied { reason: DenialReason::Key, object: args.at(1) })
}

/// The prefixes of the keys whose indexes a user may change by this command. `None` for all keys.
pub fn changeable_prefixes(user: &User, spec: &CommandSpec) -> Option<Vec<Bytes>> {
    // FT.ALTER also needs the right to read: the statistics of a new field reveal its values.
    let wanted = KeyAccess { reads: spec.name == "ft.alter", writes: true };
    let mut allowed = Vec::new();
    for grants in user.grants.iter().filter(|grants| allows_search(grants, spec, Database::ZERO)) {
        allowed.extend(prefixes(grants, wanted).map(Bytes::copy_from_slice));
    }
    (!allowed.iter().any(Bytes::is_empty)).then_some(allowed)
}

/// The patterns of the keys that a user may find by this query. `None` for all keys.
pub fn readable_patterns(
    user: &User,
    spec: &CommandSpec,
    database: Database,
) -> Option<Vec<Bytes>> {
    let selectors = user.grants.iter().filter(|grants| allows_search(grants, spec, database));
    let patterns = selectors.flat_map(|grants| grants.keys.iter());
    let allowed = patterns.filter(|(_, access)| access.reads);
    allowed.map(|(pattern, _)| (pattern != b"*").then(|| Bytes::copy_from_slice(pattern))).collect()
}

/// True if one pattern such as `app:*` lets the user read each key that a range can hold.
fn allows_range(grants: &Grants, range: &KeyRange<'_>) -> bool {
    prefixes(grants, KeyAccess::READ).any(|start| range.is_within(start))
}

/// True if the user may read all keys under each prefix of FT.CREATE.
///
/// An invalid definition passes: it shows no key, and gets its own error later.
fn allows_prefixes(grants: &Grants, args: Args<'_>) -> bool {
    // Parse as the command does: a definition that only the command accepts would pass unchecked.
    let definition = Definition::clamp_and_parse(&mut args.rest(1).collect::<Vec<_>>());
    let Ok(definition) = definition else { return true };
    // A temporary index deletes its documents.
    let wanted = if definition.idle_time.is_some() { KeyAccess::FULL } else { KeyAccess::READ };
    definition
        .prefixes
        .iter()
        .all(|own| prefixes(grants, wanted).any(|allowed| own.starts_with(allowed)))
}

/// The literal prefix of each key pattern of the form `app:*` that grants the `wanted` access.
fn prefixes(grants: &Grants, wanted: KeyAccess) -> impl Iterator<Item = &[u8]> {
    let is_plain = |start: &&[u8]| !start.iter().any(|byte| b"*?[\\".contains(byte));
    let allowed = grants.keys.iter().filter(move |(_, access)| access.covers(wanted));
    allowed.filter_map(|(pattern, _)| pattern.strip_suffix(b"*")).filter(is_plain)
}

/// True if a selector allows this search command, so that its key patterns apply.
fn allows_search(grants: &Grants, spec: &CommandSpec, database: Database) -> bool {
    grants.allow_database(database) && allows_command(grants, spec, None)
}

/// True if a command is allowed, without regard to its keys. `argument` is that of SELECT.
pub fn allows_command(grants: &Grants, spec: &CommandSpec, argument: Option<&[u8]>) -> bool {
    allows_name(grants, spec, spec.name, argument)
}

/// True if the rules allow a command with this name and the categories of `spec`.
fn allows_name(grants: &Grants, spec: &CommandSpec, name: &str, argument: Option<&[u8]>) -> bool {
    let concerns = |rule: &str| match rule.strip_prefix('@') {
        Some(_) => is_in(spec, rule),
        None if let Some(allowed) = rule.strip_prefix("select|") => {
            argument == Some(allowed.as_bytes())
        }
        None => {
            let rest = name.strip_prefix(rule);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('|'))
        }
    };
    let latest = grants.commands.iter().rev().find(|(_, rule)| concerns(rule));
    latest.map_or(grants.all_commands, |(is_allowed, _)| *is_allowed)
}

/// The positions of the channels for which a command needs a right.
fn channel_words(channels: Channels, count: usize) -> Range<usize> {
    match channels {
        Channels::First => 1..2,
        Channels::All | Channels::Patterns => 1..count,
        Channels::Left => 1..1,
    }
}

/// True if a channel is allowed.
///
/// A PSUBSCRIBE pattern must appear in the rules literally, because it may match channels that do
/// not exist yet.
fn allows_channel(grants: &Grants, channels: Channels, channel: &[u8]) -> bool {
    match channels {
        Channels::Patterns => grants.allow_all_channels() || grants.channels.get(channel).is_some(),
        _ => grants.allow_channel(channel),
    }
}

#[cfg(test)]
mod tests;
