//! Groups at different feature levels, as in a rolling upgrade. A session checks a command against
//! the level of its own group, but the command may be for the log of another one.
//!
//! The caller checks it against the level that it has heard of the owner: the called node may run
//! an older program that checks nothing. The called node checks it again: the caller may run one.

use nodesync_base::types::Level;
use nodesync_commands::{Command, Exec};

/// True if a group at this level may get the command. Each of its members can read it then.
pub(super) fn is_allowed(command: &Command<'_>, level: Level) -> bool {
    level >= Level::NEWEST || command.level() <= level
}

/// The encoded commands in the forms of this level: see [`Command::downgrade`].
pub(super) fn downgraded(commands: &[u8], level: Level) -> Vec<u8> {
    let mut encoded = Vec::new();
    for command in Command::decode_all(commands).flatten() {
        match command {
            Command::Exec(Exec { watched, commands }) => {
                let commands = &downgraded(commands, level);
                Command::Exec(Exec { watched, commands }).encode(&mut encoded);
            }
            mut command => {
                command.downgrade(level);
                command.encode(&mut encoded);
            }
        }
    }
    encoded
}
