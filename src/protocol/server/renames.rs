//! `rename-command` hides a dangerous command: clients and scripts must call it by a secret name,
//! or cannot call it at all.
//!
//! The command table keeps the original names. This file maps new names to them, and blocks the
//! original name of a renamed command. It also gives the new names to the stream that a Redis
//! replica of this node reads.

use std::fmt;

use parking_lot::RwLock;

/// Each new name of any node in this process, with the command's original name.
///
/// The list is global because some requests are parsed without a connection. SLOWLOG and MONITOR
/// parse a request again, and must recognise a renamed AUTH. The commands of an AOF or of a
/// replication stream have no connection either.
static ALIASES: RwLock<Vec<(String, &'static str)>> = RwLock::new(Vec::new());

/// The original name of the command that was renamed to `called`.
pub fn original_name(called: &[u8]) -> Option<&'static str> {
    let aliases = ALIASES.read();
    aliases.iter().rfind(|(new, _)| called.eq_ignore_ascii_case(new.as_bytes())).map(|it| it.1)
}

/// The renamed commands of a node, each with its new name. An empty name disables a command.
#[derive(Clone, Default)]
pub struct Renames(pub(crate) Vec<(&'static str, String)>);

impl Renames {
    /// Makes the new names known. Call it before the first connection, and before an AOF is read.
    pub fn register(&self) {
        ALIASES.write().extend(self.renamed().map(|(name, new)| (new.clone(), *name)));
    }

    /// The original names of the commands that are renamed but not disabled.
    pub fn original_names(&self) -> impl Iterator<Item = &'static str> {
        self.renamed().map(|(name, _)| *name)
    }

    /// The name of a command at a Redis replica with the same `rename-command` lines.
    ///
    /// A disabled command keeps its original name, because a replica with other lines still has it.
    pub fn name_at_replica<'a>(&'a self, name: &'a [u8]) -> &'a [u8] {
        let found = self.renamed().find(|(own, _)| name.eq_ignore_ascii_case(own.as_bytes()));
        found.map_or(name, |(_, new)| new.as_bytes())
    }

    fn renamed(&self) -> impl Iterator<Item = &(&'static str, String)> {
        self.0.iter().filter(|(_, new)| !new.is_empty())
    }

    /// True if the word `called` may call the command whose original name is `name`.
    #[inline]
    pub(crate) fn allow(&self, name: &str, called: &[u8]) -> bool {
        self.0.iter().all(|(own, new)| *own != name || called.eq_ignore_ascii_case(new.as_bytes()))
    }
}

/// Omits the new names, because they serve as passwords.
impl fmt::Debug for Renames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|(name, _)| name)).finish()
    }
}
