//! The commands of a server, as its reply to COMMAND describes them.

use std::collections::BTreeMap;

use nodesync_client::Reply;

use crate::admin::reply::{items, word};

/// The places in the description of a command. Redis 6 ends before the subcommands.
const FLAGS_AT: usize = 2;
const CATEGORIES_AT: usize = 6;
const SUBCOMMANDS_AT: usize = 9;

/// Commands and subcommands by their names in lower case, such as `config|get`.
pub struct CommandTable(pub BTreeMap<String, CommandInfo>);

/// A command or a subcommand.
#[derive(Default)]
pub struct CommandInfo {
    pub is_write: bool,
    /// Its ACL categories, each with its `@`.
    pub categories: Vec<String>,
    pub has_subcommands: bool,
}

impl CommandTable {
    /// The table in a reply to COMMAND; `None` for an error.
    pub fn of(reply: &Reply) -> Option<CommandTable> {
        let mut table = CommandTable(BTreeMap::new());
        table.add(items(reply));
        (!table.0.is_empty()).then_some(table)
    }

    fn add(&mut self, commands: &[Reply]) {
        let text = |reply: &Reply| String::from_utf8_lossy(&word(reply)).to_lowercase();
        for parts in commands.iter().map(items).filter(|parts| !parts.is_empty()) {
            let list = |at: usize| parts.get(at).map(items).unwrap_or_default();
            let info = CommandInfo {
                is_write: list(FLAGS_AT).iter().any(|flag| text(flag) == "write"),
                categories: list(CATEGORIES_AT).iter().map(text).collect(),
                has_subcommands: !list(SUBCOMMANDS_AT).is_empty(),
            };
            self.0.insert(text(&parts[0]), info);
            self.add(list(SUBCOMMANDS_AT));
        }
    }

    /// The entry for a name. A command that lists no subcommands stands for all of them.
    pub fn find(&self, name: &str) -> Option<&CommandInfo> {
        let parent = || self.0.get(name.split_once('|')?.0).filter(|it| !it.has_subcommands);
        self.0.get(name).or_else(parent)
    }

    /// True if a rule with this command or `@category` concerns any command.
    pub fn knows(&self, name: &str) -> bool {
        let is_in_category = |info: &CommandInfo| info.categories.iter().any(|own| own == name);
        name == "@all" || self.find(name).is_some() || self.0.values().any(is_in_category)
    }
}
