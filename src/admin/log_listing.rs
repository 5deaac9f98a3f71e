//! The writes in log entries, as text for an operator.
//!
//! A line names an operation and its keys, escaped for a terminal. It has no other arguments: these
//! may be long, or hold passwords.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use nodesync_base::types::groups::{Action, GroupStep, TransactionId, TransactionStep};
use nodesync_base::types::{Database, Entry, Index, Payload, Write};
use nodesync_commands::{Command, EnvelopeKind, Scope, Scripted};

/// Longer keys are cut.
const KEY_BYTES_MAX: usize = 256;

/// A kind of write whose loss affects more than its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hazard {
    /// A change of a user.
    Users,
    /// This group's part of a transaction across groups.
    Transaction,
    /// A step in a move of slots.
    Move,
    /// A group enters the cluster.
    NewGroup,
}

/// Describes entries.
#[derive(Debug, Default)]
pub struct LogListing {
    /// The hazards in the entries that were described.
    pub hazards: BTreeSet<Hazard>,
    /// The entry and the writes of each transaction that is still open before the listed entries.
    prepared: BTreeMap<TransactionId, (Index, Bytes)>,
    lines: Vec<String>,
}

impl LogListing {
    /// Notes an entry that precedes the listed ones.
    pub fn skip(&mut self, entry: &Entry) {
        for command in commands_of(entry) {
            let Command::Group(group) = command else { continue };
            let GroupStep::Transaction(step) = &*group.step else { continue };
            match &step.action {
                // A step may be logged twice, and its first copy counts.
                Action::Prepare { branch, .. } => {
                    self.prepared.entry(step.id).or_insert((entry.index, branch.effects.clone()));
                }
                // The writes of all transactions in a log may not fit into the memory.
                Action::Finish { .. } | Action::Salvage => drop(self.prepared.remove(&step.id)),
                _ => {}
            }
        }
    }

    /// One line for each write of an entry. The cluster's own bookkeeping has none.
    pub fn lines(&mut self, entry: &Entry) -> Vec<String> {
        match &entry.payload {
            Payload::Noop | Payload::Founding(_) | Payload::Checkpoint { .. } => {}
            Payload::Merge(writes) => self.lines.extend(writes.to_records().iter().map(eventual)),
            Payload::Batch { proposal, .. } => self.commands(&proposal.commands),
        }
        std::mem::take(&mut self.lines)
    }

    fn commands(&mut self, encoded: &[u8]) {
        for command in Command::decode_all(encoded) {
            match command {
                Ok(command) => self.command(&command),
                Err(error) => self.lines.push(format!("unreadable from here on: {error}")),
            }
        }
    }

    fn command(&mut self, command: &Command<'_>) {
        match command {
            Command::Foreign(request) => return self.commands(request.commands),
            Command::Group(group) => return self.group_step(&group.step),
            Command::Merge(merge) => return self.lines.push(eventual(&merge.write)),
            Command::LoadUsers(_) => {
                self.hazards.insert(Hazard::Users);
                return self.lines.push("LoadUsers".into());
            }
            // The value may be derived from a secret.
            Command::DeclareSetting(it) => {
                return self.lines.push(format!("DeclareSetting {:?}", it.declared.setting));
            }
            Command::ChangeUser(change) => {
                self.hazards.insert(Hazard::Users);
                return self.lines.push(format!("ChangeUser {}", quoted(change.name)));
            }
            Command::Scripted(Scripted::Effects { libraries: Some(libraries), .. })
                if !libraries.changes.is_empty() =>
            {
                self.lines.push("change of functions".into());
            }
            _ => {}
        }
        match command.scope() {
            Scope::Envelope(EnvelopeKind::Transaction(inner) | EnvelopeKind::Source(inner)) => {
                self.commands(inner);
            }
            Scope::NamedKeys | Scope::AllKeys(_) | Scope::Metadata => {
                self.lines.extend(command.is_write().then(|| operation(command)));
            }
            // Expiry and eviction come again by themselves.
            Scope::Cleanup | Scope::Control | Scope::Preamble => {}
            Scope::Envelope(EnvelopeKind::Forwarded | EnvelopeKind::GroupStep) => {}
        }
    }

    fn group_step(&mut self, step: &GroupStep) {
        let (hazard, line) = match step {
            GroupStep::Clear(effects) | GroupStep::Scripts { effects, .. } => {
                return self.commands(effects);
            }
            GroupStep::Transaction(step) => return self.transaction_step(step),
            GroupStep::Admit { .. } | GroupStep::Enter { .. } => {
                (Hazard::NewGroup, "a group enters the cluster")
            }
            GroupStep::Give(_) => (Hazard::Move, "slots leave for another group"),
            GroupStep::Arrive { .. } | GroupStep::Ready { .. } => {
                (Hazard::Move, "keys arrive from another group")
            }
            _ => return,
        };
        self.hazards.insert(hazard);
        self.lines.push(line.into());
    }

    fn transaction_step(&mut self, step: &TransactionStep) {
        let (note, effects) = match &step.action {
            Action::Prepare { branch, .. } => ("prepare".into(), branch.effects.clone()),
            Action::Commit { branch, .. } => ("commit".into(), branch.effects.clone()),
            // The writes run here, but an earlier entry holds them.
            Action::Finish { is_committed: true } | Action::Salvage => {
                match self.prepared.remove(&step.id) {
                    Some((index, effects)) => (format!("commit, prepared at {index}"), effects),
                    None => ("commit, prepared earlier".into(), Bytes::new()),
                }
            }
            _ => return,
        };
        self.hazards.insert(Hazard::Transaction);
        self.lines.push(format!("transaction across groups: {note}"));
        self.commands(&effects);
    }
}

/// The commands of an entry. A request of another group is replaced by the commands in it.
pub fn commands_of(entry: &Entry) -> Vec<Command<'_>> {
    let Payload::Batch { proposal, .. } = &entry.payload else { return Vec::new() };
    let mut commands = Vec::new();
    for command in Command::decode_all(&proposal.commands).flatten() {
        match command {
            Command::Foreign(it) => commands.extend(Command::decode_all(it.commands).flatten()),
            command => commands.push(command),
        }
    }
    commands
}

fn operation(command: &Command<'_>) -> String {
    let mut line = match command {
        Command::EditCollection(it) => it.edit.operation_name().to_owned(),
        Command::FlushDb(it) => format!("FlushDb {}", it.database.0),
        _ => command.operation_name().to_owned(),
    };
    command.for_each_key(&mut |key| line += &format!(" {}", quoted(key)));
    line
}

fn eventual(write: &Write) -> String {
    let name = if write.has_value() { "Set" } else { "Del" };
    format!("{name} {} (eventual)", quoted(write.key()))
}

fn quoted(stored: &[u8]) -> String {
    let (database, key) = Database::split(stored);
    let shown = key[..key.len().min(KEY_BYTES_MAX)].escape_ascii();
    let rest = if key.len() > KEY_BYTES_MAX { "..." } else { "" };
    match database {
        Database::ZERO => format!("\"{shown}\"{rest}"),
        Database(number) => format!("\"{shown}\"{rest} (database {number})"),
    }
}
