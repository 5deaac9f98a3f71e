//! Asks a running server for its databases and its libraries of functions.

use std::collections::{BTreeMap, BTreeSet};

use nodesync_client::{Connection, Reply};

use super::Failure;
use super::info::Info;
use super::reply::{bytes, field};

/// A proxy may accept SELECT with any number. No NodeSync cluster has more databases than this.
const DATABASES_TRIED_MAX: u32 = 256;

/// The code of each library, by its name.
pub type Libraries = BTreeMap<Vec<u8>, Vec<u8>>;

/// Database 0, and the others that have keys. The connection stays in database 0.
pub fn databases(address: &str, server: &mut Connection) -> Result<BTreeSet<u32>, Failure> {
    let mut databases = BTreeSet::from([0]);
    let info = Info::ask(server).map_err(Failure::connection(address))?;
    if let Some(info) = info.as_ref().filter(|info| info.groups().is_empty()) {
        databases.extend(info.numbered("db").map(|(number, _)| number));
        return Ok(databases);
    }
    // Try each database: INFO is refused, or counts the keys of only one NodeSync group.
    for database in 1..DATABASES_TRIED_MAX {
        let selected = server.call(&["SELECT", &database.to_string()]);
        match selected.map_err(Failure::connection(address))? {
            Reply::Error(text) if text.contains("out of range") => break,
            // A proxy, a Redis Cluster, or a user who can reach no other database.
            Reply::Error(text) if info.is_none() && database == 1 => {
                eprintln!("{address}: only database 0 is read: {text}");
                return Ok(databases);
            }
            Reply::Error(text) => return Err(refuses(address, &text)),
            _ if ask(address, server, &["DBSIZE"])? == Reply::Integer(0) => {}
            _ => _ = databases.insert(database),
        }
    }
    ask(address, server, &["SELECT", "0"])?;
    Ok(databases)
}

/// The libraries of functions; `None` if the server refuses to list them.
pub fn libraries(address: &str, server: &mut Connection) -> Result<Option<Libraries>, Failure> {
    let list = server.call(&["FUNCTION", "LIST", "WITHCODE"]);
    let libraries = match list.map_err(Failure::connection(address))? {
        Reply::Array(libraries) => libraries,
        // Before Redis 7 there are no functions.
        Reply::Error(text) if text.starts_with("ERR unknown command") => Vec::new(),
        _ => return Ok(None),
    };
    let named_code = |library: &Reply| {
        let [name, code] = ["library_name", "library_code"].map(|it| bytes(field(library, it)));
        Some((name?.to_vec(), code?.to_vec()))
    };
    let libraries: Option<Libraries> = libraries.iter().map(named_code).collect();
    libraries.map(Some).ok_or_else(|| unexpected(address))
}

/// Asks the server at `address`; an error reply is a failure.
pub fn ask<W: AsRef<[u8]>>(
    address: &str,
    server: &mut Connection,
    words: &[W],
) -> Result<Reply, Failure> {
    match server.call(words).map_err(Failure::connection(address))? {
        Reply::Error(text) => Err(refuses(address, &text)),
        reply => Ok(reply),
    }
}

/// The failure for an error reply.
pub fn refuses(address: &str, error: &str) -> Failure {
    Failure::reply(&format!("{address} refuses"), error)
}

/// The failure for a reply of the wrong shape.
pub fn unexpected(address: &str) -> Failure {
    Failure::io(format!("{address} gives an unexpected answer"))
}
