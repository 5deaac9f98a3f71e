//! During a rolling upgrade, the Raft group that owns a key may be at a lower *feature level* (the
//! newest format that all its members understand) than the client's group. Its log must get no
//! command that a member cannot read, but a connection checks commands only against its own group's
//! level. This file checks and rewrites commands and scripts for another level.
//!
//! Both ends check, because either may run an older program that checks nothing. The caller uses
//! the level that it has heard from the owner.

use nodesync_base::types::{Level, Rules};
use nodesync_commands::{Command, Exec};
use nodesync_protocol::Job;

/// True if every member of a group at this level can read the command.
pub fn is_allowed(command: &Command<'_>, level: Level) -> bool {
    level >= Level::NEWEST || command.level() <= level
}

/// Rewrites encoded commands for this level, each by [`Command::downgrade`].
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

/// Rewrites a job (a connection's script commands, its *steps*) for a group at this level, and
/// keeps back the steps that cannot go there.
pub fn downgrade_job(job: &mut Job, level: Option<Level>) {
    if let Some(level) = level.filter(|level| *level < Level::NEWEST) {
        job.downgrade(level);
        // An older group takes one step of a pipeline per job.
        if !level.rules().has_pipelines {
            job.bundle_len = 1;
        }
    }
    // An older group, or one of unknown level, cannot take a job that carries pub/sub messages.
    if !Rules::if_known(level).has_pipelines {
        job.end_before_messages();
    }
}
