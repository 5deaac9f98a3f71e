//! What Redis does without being told: its port, its addresses, and the files that it loads.

use std::path::{Path, PathBuf};

use super::translation::Translation;
use crate::config::values::Switch;
use crate::config::{DATA_DIRS, NodeArgs};

/// Redis's defaults, where those of a node differ.
pub const FLAGS: [(&str, &str); 3] =
    [("port", "6379"), ("cluster-enabled", "no"), ("log-date", "yes")];

/// Redis's default for `bind`.
pub const ALL_ADDRESSES: [(&str, &str); 2] = [("bind", "0.0.0.0"), ("bind-also", "-::")];

/// True if Redis would serve other machines. Its protected mode refuses them without a password.
pub fn serves_others(args: &NodeArgs) -> bool {
    args.has_password() || args.protected_mode == Switch::No
}

/// The node's directory inside of Redis's working directory, which several servers may share.
pub fn data_dir(working_dir: &Path, port: u16) -> PathBuf {
    working_dir.join(DATA_DIRS).join(port.to_string())
}

/// A warning if a new node has neighbours. Redis would keep its data when its port changes.
pub fn other_ports(dir: &Path) -> Option<String> {
    let parent = dir.parent().filter(|it| it.ends_with(DATA_DIRS) && !dir.exists())?;
    let other = parent.read_dir().ok()?.flatten().next()?.path();
    Some(format!("{} is new: {} has the data of another port", dir.display(), other.display()))
}

/// The file that Redis would load from the first of `dirs` that has one.
///
/// # Errors
/// A warning: there is only a file that Redis would pass over.
pub fn redis_data(
    translation: &Translation<'_>,
    dirs: &[&Path],
) -> Result<Option<PathBuf>, String> {
    let name = |directive, default| translation.value(directive).unwrap_or(default);
    let aof = name("appendfilename", "appendonly.aof");
    let manifest = format!("{}/{aof}.manifest", name("appenddirname", "appendonlydir"));
    let find = |names: &[&str]| {
        let mut paths = dirs.iter().flat_map(|dir| names.iter().map(move |name| dir.join(name)));
        // A file in a directory that is closed to this user must fail the load.
        paths.find(|path| path.try_exists().unwrap_or(true))
    };
    // Before version 7, an AOF was a single file.
    let (aof, rdb) = (find(&[&manifest, aof]), find(&[name("dbfilename", "dump.rdb")]));
    let (loaded, other) = if translation.is("appendonly", "yes") { (aof, rdb) } else { (rdb, aof) };
    match (loaded, other) {
        (None, Some(other)) => Err(format!(
            "{} is not loaded, because `appendonly` chooses the other format, as in Redis: \
             `nodesync import` adds its keys",
            other.display()
        )),
        (loaded, _) => Ok(loaded),
    }
}
