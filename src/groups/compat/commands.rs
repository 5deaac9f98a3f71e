//! Commands and jobs for a group at a lower feature level. A session checks a command against the
//! level of its own group, but the command may be for the log of another one.
//!
//! The caller checks it against the level that it has heard of the owner: the called node may run
//! an older program that checks nothing. The called node checks it again: the caller may run one.

use nodesync_base::types::{Level, Rules};
use nodesync_commands::{Command, Exec};
use nodesync_protocol::Job;

/// True if a group at this level may get the command. Each of its members can read it then.
pub fn is_allowed(command: &Command<'_>, level: Level) -> bool {
    level >= Level::NEWEST || command.level() <= level
}

/// The encoded commands in the forms of this level: see [`Command::downgrade`].
pub fn downgraded(commands: &[u8], level: Level) -> Vec<u8> {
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

/// Rewrites a job for a group at this level, and keeps back the steps that cannot travel there.
pub fn downgrade_job(job: &mut Job, level: Option<Level>) {
    if let Some(level) = level.filter(|level| *level < Level::NEWEST) {
        job.downgrade(level);
        // Bundles came with pipelines.
        if !level.rules().has_pipelines {
            job.bundle_len = 1;
        }
    }
    // So did the messages that a job carries.
    if !Rules::if_known(level).has_pipelines {
        job.end_before_messages();
    }
}
