//! `rename-command`: commands that clients and scripts call by another name, or not at all.

use std::fmt;

use parking_lot::RwLock;

/// The new names of all nodes in this process, each with the name in the table. The slow log,
/// MONITOR and others parse a request again without its connection, and must know a renamed AUTH.
/// The commands of an AOF or of a source have no connection either.
static ALIASES: RwLock<Vec<(String, &'static str)>> = RwLock::new(Vec::new());

/// The name in the table of the command that has this new name.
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

    /// The names in the table of the commands that have a new name, and so are not disabled.
    pub fn original_names(&self) -> impl Iterator<Item = &'static str> {
        self.renamed().map(|(name, _)| *name)
    }

    /// The name by which a Redis with the same lines knows a command. A disabled one keeps its
    /// name, because a replica with other lines has it.
    pub fn name_at_replica<'a>(&'a self, name: &'a [u8]) -> &'a [u8] {
        let found = self.renamed().find(|(own, _)| name.eq_ignore_ascii_case(own.as_bytes()));
        found.map_or(name, |(_, new)| new.as_bytes())
    }

    fn renamed(&self) -> impl Iterator<Item = &(&'static str, String)> {
        self.0.iter().filter(|(_, new)| !new.is_empty())
    }

    /// True if the word `called` may call the command with this name in the table.
    #[inline]
    pub(crate) fn allow(&self, name: &str, called: &[u8]) -> bool {
        self.0.iter().all(|(own, new)| *own != name || called.eq_ignore_ascii_case(new.as_bytes()))
    }
}

/// Shows no new name: it serves as a password.
impl fmt::Debug for Renames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|(name, _)| name)).finish()
    }
}
