//! Parses the `rename-command` settings at a node's start, and checks them against the command
//! table. `server/renames.rs` applies the result to requests.

use crate::command::catalog::lookup;
use crate::command::missing::is_missing;
use crate::command::table::TABLE;
use crate::server::renames::Renames;

/// Parses lines of the form `COMMAND [NEW]`. Without `NEW`, the command is disabled.
///
/// # Errors
/// A sentence that describes the mistake. It quotes no new name, because new names are secrets.
pub fn parse_renames(lines: &[String]) -> Result<Renames, String> {
    let mut renames = Renames::default();
    for line in lines {
        let (name, new) = line.split_once(' ').unwrap_or((line, ""));
        // Without a shell, the quotes of `--rename-command NAME ""` arrive too.
        let new = if ["\"\"", "''"].contains(&new) { "" } else { new };
        let name = match lookup(TABLE, name.as_bytes()).filter(|_| !name.contains('|')) {
            Some(spec) if spec.name.eq_ignore_ascii_case(new) => continue,
            Some(spec) => spec.name,
            None if is_missing(name.as_bytes()) => continue,
            None => return Err("there is no such command".into()),
        };
        if renames.0.iter().any(|(other, _)| *other == name) {
            return Err(format!("{name} is renamed twice"));
        }
        let is_taken = lookup(TABLE, new.as_bytes()).is_some()
            || renames.0.iter().any(|(_, other)| other.eq_ignore_ascii_case(new));
        if !new.is_empty() && is_taken {
            return Err(format!("the new name of {name} belongs to another command"));
        }
        // Search queries travel between Raft groups as unparsed words, so their names must not
        // change. Redis does not rename the commands of modules (those with a dot) either.
        if !new.is_empty() && (name.contains('.') || name == "with") {
            return Err(format!("{name} can be disabled, but takes no other name"));
        }
        renames.0.push((name, new.into()));
    }
    Ok(renames)
}
