//! Brings the users of `--aclfile` or `--acl-user` into the cluster when a node starts.
//!
//! Users are replicated state, so a node cannot just load its file. It proposes these *declared*
//! users through the log, and refuses all commands until its own state shows that the cluster has
//! taken them. The cluster keeps the digest of each node's last file, and loads only a file that
//! has changed (`types/users/file.rs`). So a mere restart undoes no ACL SETUSER.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use nodesync_base::types::{AclFile, AclFileUse, Index, Level, Outcome, Users};
use nodesync_commands::{Command, LoadUsers};
use nodesync_protocol::{AccessControl, AuditEvent, AuditKind, Password, parse_acl_file};
use nodesync_service::{Answer, Request};

use crate::config::{Config, PreloadPhase, standard_input};
use crate::process::atomic_file::replace;
use crate::server_commands::acl_file;
use crate::state::shared::Shared;

/// The interval between two checks of the applied users.
const PAUSE: Duration = Duration::from_millis(5);

/// The time between two proposals. A repeated proposal changes nothing.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// The time between two warnings that the node still waits.
const WARN_AFTER: Duration = Duration::from_secs(2);

/// This file in the data directory says that the node's configuration file has had `user` lines.
/// The cluster cannot tell a deleted last line from a node that starts without `--aclfile`.
pub const HAD_LINES: &str = "user-lines";

/// The users of `--aclfile` or `--acl-user`.
pub fn declared(config: &Config) -> Result<Option<AclFile>, String> {
    match (&config.users.aclfile, &config.users.acl_user[..]) {
        (Some(path), _) => acl_file::read(path).map(Some),
        (None, []) => Ok(None),
        (None, users) => {
            let file = parse_acl_file(format!("user {}", users.join("\nuser ")).as_bytes());
            file.map(Some).map_err(|error| format!("among the `user` lines: {error}"))
        }
    }
}

/// The users that a start with these settings presents to the cluster.
///
/// # Errors
/// A sentence for the operator, which names all wrong lines.
pub fn read(config: &Config) -> Result<Option<AclFile>, String> {
    let has_file =
        !config.further.given.files.configuration.is_empty() || standard_input().is_some();
    let file = match declared(config)? {
        // Most likely a secret that is not mounted, or a template that has failed.
        Some(file) if file.rules.is_empty() => return Ok(None),
        Some(file) => file,
        None if has_file && config.dir.join(HAD_LINES).exists() => AclFile::default(),
        None => return Ok(None),
    };
    if !config.level_max.rules().has_acl_files {
        return Err(format!("--aclfile and --acl-user need feature level {}", Level::ACL_FILES));
    }
    // Redis saves a `default` line with `nopass`. That line contradicts the password, and nothing
    // tells which of the two is newer.
    let password =
        config.password.as_ref().map(|password| Password::new(password.as_bytes()).digest());
    if file.lacks_waiver(password) {
        return Err("the declared user `default` has `nopass`, so no client would need the \
                    password of --requirepass: remove that user's line, or the password"
            .into());
    }
    Ok(Some(file))
}

/// True if the password of `default` follows `--requirepass`, and not the declared users.
pub fn leaves_password(config: &Config, file: Option<&AclFile>) -> bool {
    // The temporary node that loads the file of `--preload` has a random password.
    !matches!(config.process.preload_phase, Some(PreloadPhase::Loading))
        && file.is_none_or(|file| !file.rules.contains_key(Users::DEFAULT))
}

/// Makes all connections refuse commands until [`run`] ends. Call it before the first connection.
pub fn hold_back_clients(access: &mut AccessControl) {
    access.has_declared_users = true;
    access.users.set_awaits_file(true);
    // The replay of the log passes through the node's earlier files, and one of them may equal the
    // present file.
    access.users.wait_for(Index::MAX);
}

/// Proposes the file, unless the cluster has it from this node already. Then lets clients in.
pub fn run(shared: &Shared, file: &AclFile) {
    let (users, node) = (shared.store.users(), shared.boot.incarnation());
    let load = LoadUsers { node, usage: AclFileUse::Start, file: file.clone() };
    let (command, digest) = (Bytes::from(Command::from(load).to_vec()), file.digest());
    let (mut propose_at, mut warned_at) = (Instant::now(), Instant::now());
    let mut obstacle = String::new();
    let (mark, has_lines) =
        (shared.config.dir.join(HAD_LINES), shared.config.further.given.is_in_file("acl-user"));
    if has_lines
        && !mark.exists()
        && let Err(error) = replace(&mark, node, 0o600, |_| Ok(()))
    {
        log::warn!(target: "NodeSync", "Cannot write {}: {error}", mark.display());
    }
    while !users.are_current() || users.get().file_of(node) != Some(digest) {
        if !users.are_current() || shared.is_outside() || shared.core.awaits_level() {
            obstacle = "this node has not caught up with its cluster".into();
        } else if !shared.core.level().rules().has_acl_files {
            obstacle = format!("all nodes must be at feature level {}", Level::ACL_FILES);
        } else if Instant::now() >= propose_at {
            obstacle = propose(shared, command.clone());
            propose_at = Instant::now() + RETRY_AFTER;
        }
        if shared.stop.wait_for(PAUSE) {
            return;
        }
        if warned_at.elapsed() >= WARN_AFTER {
            warned_at = Instant::now();
            shared.log_limiter.warn(&format!("Clients wait for the declared users: {obstacle}"));
        }
    }
    if !has_lines {
        // If the mark stays, the next start proposes the same file, which changes nothing.
        let _ = std::fs::remove_file(mark);
    }
    if users.get().differ_from(file) {
        log::warn!(
            target: "NodeSync",
            "The cluster's users have changed since those that this node declares were loaded, and \
             stay as they are: see ACL LIST"
        );
    }
    users.set_awaits_file(false);
}

/// Proposes the file. Returns the reason why the node's state may still lack the file.
fn propose(shared: &Shared, command: Bytes) -> String {
    let deadline = shared.clock.now() + shared.config.request_timeout;
    match shared.core.ask_and_wait(Request::Write(command), &Arc::default(), deadline) {
        Answer::Unserved(unserved) => return unserved.to_string(),
        Answer::Outcomes(outcomes, _) => match &outcomes[..] {
            [Outcome::Failed(failure)] => return failure.to_string(),
            [Outcome::Done] => report_load(shared, "users", "acl|load"),
            _ => {}
        },
        _ => {}
    }
    "they have not reached this group yet".into()
}

/// Logs that a start has changed users. The audit log names the `command` with the same effect.
pub fn report_load(shared: &Shared, subject: &str, command: &'static str) {
    log::info!(target: "NodeSync", "The cluster has loaded the {subject} that this node declares");
    let Some(client) = shared.server_info.access.audited(String::new) else { return };
    let event = AuditEvent::new(client, shared.core.time(), AuditKind::Users, "start");
    AuditEvent { command, result: AuditEvent::OK.into(), ..event }.record();
}
