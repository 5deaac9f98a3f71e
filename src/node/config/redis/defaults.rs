//! Redis's defaults: its port, its addresses, and the data files that it loads. A node that
//! replaces a Redis must behave the same where the redis.conf says nothing.

use std::path::{Path, PathBuf};

use super::translation::Translation;
use crate::config::values::Switch;
use crate::config::{DATA_DIRS, NodeArgs};

/// Redis's defaults, where those of a node differ.
pub const FLAGS: [(&str, &str); 3] =
    [("port", "6379"), ("cluster-enabled", "no"), ("log-date", "yes")];

/// Redis's default for `bind`. The `-` marks an address that the machine may lack.
pub const ALL_ADDRESSES: [(&str, &str); 2] = [("bind", "0.0.0.0"), ("bind-also", "-::")];

/// True if Redis would serve other machines. Its protected mode refuses them without a password.
pub fn serves_others(args: &NodeArgs) -> bool {
    args.has_password() || args.protected_mode == Switch::No
}

/// The node's directory inside of Redis's working directory, which several servers may share.
pub fn data_dir(working_dir: &Path, port: u16) -> PathBuf {
    working_dir.join(DATA_DIRS).join(port.to_string())
}

/// A warning if the new directory `dir` has a sibling for another port. Redis would keep its data
/// when its port changes.
pub fn other_ports(dir: &Path) -> Option<String> {
    let parent = dir.parent().filter(|path| path.ends_with(DATA_DIRS) && !dir.exists())?;
    let other = parent.read_dir().ok()?.flatten().next()?.path();
    Some(format!("{} is new: {} has the data of another port", dir.display(), other.display()))
}

/// The files of the Redis that these directives describe.
pub struct RedisFiles {
    /// The data that Redis would load.
    pub loaded: Option<PathBuf>,
    /// The data in the other format, RDB or AOF.
    pub other: Option<PathBuf>,
    /// The AOF or its manifest. It is also either `loaded` or `other`.
    pub aof: Option<PathBuf>,
    /// The RDB file, which need not exist.
    pub dump: PathBuf,
    /// The `cluster-config-file`.
    pub cluster: Option<PathBuf>,
}

impl RedisFiles {
    /// Takes each file from the first of `dirs` that has it.
    pub fn find(translation: &Translation<'_>, dirs: &[&Path]) -> RedisFiles {
        let name = |directive, default| translation.value(directive).unwrap_or(default);
        let (aof, dump) =
            (name("appendfilename", "appendonly.aof"), name("dbfilename", "dump.rdb"));
        let manifest = format!("{}/{aof}.manifest", name("appenddirname", "appendonlydir"));
        let find = |names: &[&str]| {
            let mut paths =
                dirs.iter().flat_map(|dir| names.iter().map(move |name| dir.join(name)));
            // Treat a file that this user cannot check as present, so that the load fails visibly.
            paths.find(|path| path.try_exists().unwrap_or(true))
        };
        // Before version 7, an AOF was a single file.
        let (aof, rdb) = (find(&[&manifest, aof]), find(&[dump]));
        let dump =
            rdb.clone().unwrap_or_else(|| dirs.last().expect("there is a directory").join(dump));
        let (loaded, other) = if translation.is("appendonly", "yes") {
            (aof.clone(), rdb)
        } else {
            (rdb, aof.clone())
        };
        RedisFiles {
            loaded,
            other,
            aof,
            dump,
            cluster: find(&[name("cluster-config-file", "nodes.conf")]),
        }
    }
}
