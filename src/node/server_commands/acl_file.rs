//! ACL LOAD and ACL SAVE move users between the file of `--aclfile` and the cluster. Users are
//! replicated, but the file belongs to one node. So this file does the node's file I/O, and returns
//! a `LoadUsers` command, which the client's connection then proposes to the log.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::Path;

use nodesync_base::types::{AclFile, AclFileUse};
use nodesync_client::tls::as_utf8;
use nodesync_commands::{Command, LoadUsers};
use nodesync_protocol::{ACL_FILE_BYTES_MAX, Reply, parse_acl_file};
use parking_lot::Mutex;

use crate::process::atomic_file::replace;
use crate::state::shared::Shared;

/// Reads the users in a file.
///
/// # Errors
/// A sentence for the operator, which names all wrong lines.
pub fn read(path: &Path) -> Result<AclFile, String> {
    let (name, mut bytes) = (path.display(), Vec::new());
    // A daemon, a node that restarts itself and ACL LOAD would find a pipe or standard input empty,
    // and an empty file restricts nobody.
    if fs::metadata(path).is_ok_and(|metadata| !metadata.is_file()) {
        return Err(format!("{name} is not a regular file"));
    }
    File::open(path)
        .and_then(|file| file.take(ACL_FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes))
        .map_err(|error| format!("cannot read {name}: {error}"))?;
    // Decoding could shrink a file that was cut at the limit, so that its beginning would pass.
    let text = if bytes.len() > ACL_FILE_BYTES_MAX { bytes } else { as_utf8(bytes) };
    parse_acl_file(&text).map_err(|error| format!("{name}: {error}"))
}

/// Answers [`NodeRequest::AclFile`](nodesync_protocol::NodeRequest::AclFile) with the encoded
/// command for the log, or with an error.
pub fn answer(shared: &Shared, saves: bool) -> Reply {
    let path =
        shared.config.users.aclfile.as_ref().expect("the connection has checked the setting");
    let node = shared.boot.incarnation();
    let command = if saves {
        save(shared, node, path)
    } else {
        let load = |file| LoadUsers { node, usage: AclFileUse::Load, file };
        let file = read(path).map(|file| file.with_waiver(shared.server_info.password_digest()));
        file.map(load).map_err(|error| error + ". No user has changed")
    };
    match command {
        Ok(command) => Reply::bulk(&Command::from(command).to_vec()),
        Err(error) => Reply::error(format!("ERR {error}")),
    }
}

/// Takes the next step of ACL SAVE. The connection asks again until the log confirms a written
/// file.
///
/// A start loads only a file whose digest is *news* to the cluster. So the first step announces the
/// digest, and the second writes the file. Otherwise a crash in between could leave a file that
/// looks edited, and the next start would undo all later changes of users.
fn save(shared: &Shared, node: u64, path: &Path) -> Result<LoadUsers, String> {
    // Without the lock, two clients would share the temporary file, or an older list of users could
    // be written last.
    static SAVING: Mutex<()> = Mutex::new(());
    let _one_at_a_time = SAVING.lock();
    let users = shared.store.users().get();
    let text = users.to_file_text(shared.server_info.password_digest());
    let file =
        parse_acl_file(&text).map_err(|error| format!("a start could not load it: {error}"))?;
    if users.is_news(node, file.digest()) {
        return Ok(LoadUsers { node, usage: AclFileUse::Announce, file });
    }
    replace(path, node, 0o600, |file| file.write_all(&text))
        .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    Ok(LoadUsers { node, usage: AclFileUse::Save, file })
}
