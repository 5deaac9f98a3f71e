//! Parses MIGRATE, which moves keys to another server. The node talks to the target, so the command
//! becomes a [`NodeRequest`]. [`secrets_from`] finds the command's password, so that MONITOR and
//! SLOWLOG can hide it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::types::{Database, Rejected};
use nodesync_commands::table::{
    Args, KeySpec, OptionValue, Reply, all_behind, integer, key, not_an_integer, syntax_error,
};

use crate::command::connection::submit;
use crate::command::node_request::{MigrateRequest, NodeRequest};
use crate::command::spec::HandlerResult;
use crate::connection::state::ConnState;
use crate::server::renames::original_name;

/// The position of the first option.
const OPTIONS_AT: usize = 6;

/// The KEYS option. It takes all remaining words, so a key may be spelled like an option.
const KEYS_OPTION: OptionValue = OptionValue {
    name: "keys",
    from: OPTIONS_AT,
    values: &[("auth", 1), ("auth2", 2), ("keys", u32::MAX as usize / 2)],
};

/// The key specifications of MIGRATE: the single key, or all words after KEYS.
pub const MIGRATED_KEYS: &[KeySpec] =
    &[key(3, "RW access delete").unless(&KEYS_OPTION), all_behind(KEYS_OPTION, "RW access delete")];

/// The time-out if the client gives 0 or less, as in Redis.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(1);

/// `MIGRATE host port key|"" db timeout [COPY] [REPLACE] [AUTH password|AUTH2 user password]
/// [KEYS key …]`
pub fn migrate(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    let (mut copies, mut replaces, mut login) = (false, false, Vec::new());
    let (mut keys, mut index) = (vec![args.at(3)], OPTIONS_AT);
    while index < args.count() {
        let left = args.count() - index - 1;
        if args.is(index, "copy") {
            copies = true;
        } else if args.is(index, "replace") {
            replaces = true;
        } else if args.is(index, "auth") && left >= 1 || args.is(index, "auth2") && left >= 2 {
            let count = if args.is(index, "auth") { 1 } else { 2 };
            login = args.rest(index + 1).take(count).map(Vec::from).collect();
            index += count;
        } else if args.is(index, "keys") {
            if !args.at(3).is_empty() {
                return Err(Reply::error(
                    "ERR When using MIGRATE KEYS option, the key argument must be set to the \
                     empty string",
                ));
            }
            keys = args.rest(index + 1).collect();
            break;
        } else {
            return Err(syntax_error());
        }
        index += 1;
    }
    // Under REPLICAOF the cluster is read-only. Refuse before the target has the keys: this cluster
    // could not delete them.
    if conn.node.refuses_writes && !copies {
        return Err(Reply::Unserved(Rejected::ReadOnly.into()));
    }
    let timeout = match integer(args.at(5))? {
        ..=0 => TIMEOUT_DEFAULT,
        millis => Duration::from_millis(millis.cast_unsigned()),
    };
    let database = integer(args.at(4))?;
    let port = integer(args.at(2))?.try_into().map_err(|_| not_an_integer())?;
    let host = String::from_utf8_lossy(args.at(1)).into_owned();
    // Skip the names that are reserved for database prefixes, which no key has. Skip repeated keys
    // too: the first deletion would look like a concurrent change.
    let mut seen = BTreeSet::new();
    keys.retain(|key| !Database::is_reserved(key) && seen.insert(*key));
    let keys = keys.into_iter().map(|key| conn.profile.database.qualify(key)).collect();
    let migration = MigrateRequest { host, port, database, timeout, copies, replaces, login, keys };
    submit(NodeRequest::Migrate(Arc::new(migration)))
}

/// The position of the first word that may be a password, if the request is MIGRATE with one.
pub fn secrets_from(args: Args<'_>) -> Option<usize> {
    if !args.is(0, "migrate") && args.rest(0).next().and_then(original_name) != Some("migrate") {
        return None;
    }
    let is_login = |index: &usize| args.is(*index, "auth") || args.is(*index, "auth2");
    (OPTIONS_AT..args.count()).find(is_login).map(|index| index + 1)
}
