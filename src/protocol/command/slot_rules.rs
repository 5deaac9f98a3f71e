//! A node that has reached `maxclients` must still let its operator see and close the clients. This
//! file decides who gets in then.
//!
//! The user alone cannot decide it, because many applications run as `default`, with all rights.
//! Their leak would take any spare slots too. So the command counts as well:
//!
//! | an operator's command | slots beyond `maxclients` |
//! |---|---|
//! | a login, and any command after it | [`SPARE_FOR_LOGINS`] |
//! | a command of `@admin`, also without a login | [`SPARE_FOR_ADMINISTRATION`] |
//! | INFO, and the handshakes of client libraries | needs none |
//!
//! The node treats a connection without a slot as unauthenticated, and so closes it after a while.

use nodesync_base::types::{Grants, User, Users};
use nodesync_commands::table::Reply;

use crate::command::catalog::lookup;
use crate::command::rights::allows_command;
use crate::command::spec::CommandSpec;
use crate::connection::state::{AclUser, ConnState};
use crate::server::client_slots::{Headroom, SlotRefusal};

type Table = &'static [CommandSpec];

/// The slots beyond `maxclients` for operators who have logged in.
const SPARE_FOR_LOGINS: usize = 4;

/// The slots beyond either limit for commands of `@admin`. They include [`SPARE_FOR_LOGINS`].
const SPARE_FOR_ADMINISTRATION: usize = 8;

/// True if `user` may run CLIENT KILL, or is a user for monitoring: it may run INFO, and use no key
/// and no channel.
fn is_operator(user: &User, table: Table) -> bool {
    let may_run = |name: &str| {
        let spec = lookup(table, name.as_bytes()).expect("the table has this command");
        user.grants.iter().any(|grants| allows_command(grants, spec, None))
    };
    let has_no_data = |grants: &Grants| grants.keys.is_empty() && grants.channels.is_empty();
    may_run("client|kill") || may_run("info") && user.grants.iter().all(has_no_data)
}

/// True if every connection begins as this user, so that nobody has to log in as it.
fn is_anonymous(user: &AclUser, conn: &ConnState) -> bool {
    let info = &conn.server_info;
    user.name() == Users::DEFAULT && !info.access.users.get().need_login(info.password_digest())
}

/// True for INFO, and for the commands that libraries and `redis-cli` send before the user's own.
fn is_handshake(spec: &CommandSpec) -> bool {
    let names = ["info", "select", "client|setinfo", "client|setname", "command", "command|docs"];
    names.contains(&spec.name)
}

/// True if a connection without a slot must get one before it calls `spec`.
pub fn needs_slot(conn: &ConnState, spec: &CommandSpec, table: Table) -> bool {
    // AUTH and HELLO may change the user, so their handlers take the slot.
    if spec.needs_no_auth() {
        return false;
    }
    // Before its login, any client may be an operator.
    let is_operator =
        || !conn.profile.is_authenticated || is_operator(conn.profile.user.rights(), table);
    !(is_handshake(spec) && is_operator())
}

/// Takes the slot that a connection needs for `spec`.
///
/// # Errors
/// The last reply of the connection.
pub fn take_slot(conn: &mut ConnState, spec: &CommandSpec, table: Table) -> Result<(), Reply> {
    if !conn.profile.is_authenticated {
        return Err(conn.refuse_slot(&SlotRefusal::NodeFull));
    }
    let user = conn.profile.user.clone();
    let headroom = if !is_operator(user.rights(), table) {
        Headroom::default()
    } else if spec.is_for_operators() {
        Headroom { node: SPARE_FOR_ADMINISTRATION, user: SPARE_FOR_ADMINISTRATION }
    } else {
        login_headroom(&user, conn)
    };
    conn.log_in_within(user, headroom).map_err(|refusal| conn.refuse_slot(&refusal))
}

/// Takes a slot for a request that is too long to show its command, if the connection lacks one.
///
/// # Errors
/// The last reply of the connection.
pub fn take_ordinary_slot(conn: &mut ConnState) -> Result<(), Reply> {
    if !conn.lacks_slot() {
        return Ok(());
    }
    let user = conn.profile.user.clone();
    conn.log_in_within(user, Headroom::default()).map_err(|refusal| conn.refuse_slot(&refusal))
}

/// The headroom of an operator's login.
fn login_headroom(user: &AclUser, conn: &ConnState) -> Headroom {
    Headroom { node: if is_anonymous(user, conn) { 0 } else { SPARE_FOR_LOGINS }, user: 0 }
}

/// Logs a client in whose password or certificate is right, if the limits allow it.
///
/// # Errors
/// The refusal. As after a wrong password, a client that has logged in before keeps its user. Any
/// other connection closes: a user that leaks connections would leak this one too.
pub(super) fn log_in(conn: &mut ConnState, user: AclUser, table: Table) -> Result<(), Reply> {
    let refusal = match conn.log_in_within(user.clone(), Headroom::default()) {
        Ok(()) => return Ok(()),
        Err(SlotRefusal::NodeFull) if is_operator(user.rights(), table) => {
            match conn.log_in_within(user.clone(), login_headroom(&user, conn)) {
                Ok(()) => return Ok(()),
                // The next command may need no slot, or be one of `@admin`.
                Err(SlotRefusal::NodeFull) => {
                    conn.act_as(user, true);
                    return Ok(());
                }
                Err(refusal) => refusal,
            }
        }
        Err(refusal) => refusal,
    };
    let has_logged_in = conn.profile.is_authenticated
        && !conn.lacks_slot()
        && !is_anonymous(&conn.profile.user, conn);
    conn.closing |= !has_logged_in;
    Err(conn.refuse_slot(&refusal))
}

/// Applies the limits to a client that sends HELLO without a login.
///
/// # Errors
/// The refusal, after which the connection closes.
pub(super) fn greet(conn: &mut ConnState, table: Table) -> Result<(), Reply> {
    if !conn.lacks_slot() || is_operator(conn.profile.user.rights(), table) {
        return Ok(());
    }
    log_in(conn, conn.profile.user.clone(), table)
}
