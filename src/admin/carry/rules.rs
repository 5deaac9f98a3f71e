//! Translates the ACL rules of a user from one server to another.
//!
//! The same rules do not always allow the same commands. `-@dangerous` forbids FT.DROPINDEX only in
//! Redis 8, and the modules of Redis Stack 7 are in no category. So each command that both servers
//! have gets a rule of its own wherever the categories would decide differently.

use nodesync_base::types::{User, split_rules};

use super::command_table::{CommandInfo, CommandTable};

/// The rules for `target`, from those of a user or a selector that `source` has listed.
pub fn translate(listed: &[u8], source: &CommandTable, target: &CommandTable) -> Vec<Vec<u8>> {
    let (mut rules, mut command_rules) = (Vec::new(), Vec::new());
    for rule in split_rules(listed) {
        match rule {
            // Selectors do not nest, and so this recursion ends at once.
            [b'(', inner @ .., b')'] if split_rules(inner).all(|it| !it.starts_with(b"(")) => {
                let inner = translate(inner, source, target).join(&b' ');
                rules.push([&b"("[..], &inner, b")"].concat());
            }
            [sign @ (b'+' | b'-'), name @ ..] => {
                let name = String::from_utf8_lossy(name).to_lowercase();
                // The target would refuse the whole user for a name that it lacks.
                if target.knows(&name) {
                    rules.push(rule.to_vec());
                }
                command_rules.push((*sign == b'+', name));
            }
            _ => rules.push(rule.to_vec()),
        }
    }
    for (name, ours) in target.0.iter().filter(|(_, info)| !info.has_subcommands) {
        let Some(theirs) = source.find(name) else { continue };
        let was_allowed = allows(&command_rules, name, theirs);
        if was_allowed != allows(&command_rules, name, ours) {
            rules.push(format!("{}{name}", if was_allowed { '+' } else { '-' }).into_bytes());
        }
    }
    rules
}

/// True if the last rule that concerns a command allows it.
fn allows(rules: &[(bool, String)], command: &str, info: &CommandInfo) -> bool {
    let parent = command.split_once('|').map_or(command, |(parent, _)| parent);
    let concerns = |name: &String| {
        ["@all", command, parent].contains(&name.as_str()) || info.categories.contains(name)
    };
    rules.iter().rfind(|(_, name)| concerns(name)).is_some_and(|(is_allowed, _)| *is_allowed)
}

/// True if these rules make the user that a node lists as `listed`.
pub fn are_equal(rules: &[Vec<u8>], listed: &[u8]) -> bool {
    let mut user = User::new();
    rules.iter().all(|rule| user.change(rule).is_ok()) && user.rules() == listed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(commands: &str) -> CommandTable {
        let entry = |line: &str| {
            let mut words = line.split(' ').map(String::from);
            let name = words.next().unwrap();
            (name, CommandInfo { categories: words.collect(), ..CommandInfo::default() })
        };
        CommandTable(commands.split(", ").map(entry).collect())
    }

    #[test]
    fn a_user_neither_gains_nor_loses_a_command_that_both_servers_have() {
        let source = table("ft.dropindex @dangerous, json.get, ts.add @series, select @old");
        let target = table("ft.dropindex, json.get @read, select, backup @dangerous");
        for (listed, expected) in [
            ("on ~a:* +@all -@dangerous", "on ~a:* +@all -@dangerous -ft.dropindex"),
            ("+@all -@dangerous +FT.DROPINDEX", "+@all -@dangerous +FT.DROPINDEX"),
            ("+@all -ts.add -@series -@old", "+@all -select"),
            ("-@all +@old (~b -@all +@read)", "-@all (~b -@all +@read -json.get) +select"),
            ("-@all +select|1", "-@all +select|1"),
        ] {
            let rules = translate(listed.as_bytes(), &source, &target).join(&b' ');
            assert_eq!(String::from_utf8(rules).unwrap(), expected);
        }
    }
}
