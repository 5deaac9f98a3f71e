//! WATCH and EXEC.

use nodesync_base::types::{KeyState, WatchId};

use super::groups::{ACROSS_GROUPS, NAMED_WATCH};
use crate::prelude::*;

const WATCH: u8 = 51;

/// WATCH → `States`. The log may hold it from [`Level::PIPELINES`] on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watch<'a> {
    pub keys: Vec<&'a [u8]>,
    /// With a name, the log keeps its states for an EXEC that is proposed before its answer.
    pub id: Option<WatchId>,
}

scope!(Watch<'a> = keys { keys });
opcodes!(Watch<'a> = WATCH, opcode(ACROSS_GROUPS, NAMED_WATCH));
bindings!(Watch<'_> {});

impl<'a> BorrowedForm<'a> for Watch<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        match self.id {
            Some(id) => ((ACROSS_GROUPS, NAMED_WATCH), id).encode(out),
            None => out.push(WATCH),
        }
        self.keys.encode(out);
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let id = match reader.u8("tag")? {
            WATCH => None,
            _ => Some(<(u8, WatchId)>::decode(reader)?.1),
        };
        Ok(Watch { keys: Vec::decode(reader)?, id })
    }
}

impl<'a> Operation<'a> for Watch<'a> {
    access!(Read);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(if self.id.is_some() { Level::PIPELINES } else { Level::FIRST }, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn read(&self, keys: &impl Records) -> Ran {
        Ok(keys.states(&self.keys))
    }
}

/// EXEC → `All`, or `Nil` and nothing is done if a watched key has changed. It is atomic for every
/// reader, and goes through the log even if it only reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exec<'a> {
    pub watched: Vec<(&'a [u8], KeyState)>,
    /// The encoded commands.
    pub commands: &'a [u8],
}

encoding!(Exec<'a> = 31 { watched, commands });
bindings!(Exec<'_> {});

impl<'a> Scoped<'a> for Exec<'a> {
    #[inline]
    fn scope(&self) -> Scope<'a> {
        Scope::Envelope(EnvelopeKind::Transaction(self.commands))
    }

    fn for_each_key(&self, visit: &mut dyn FnMut(&'a [u8])) {
        self.watched.visit(visit);
        // The store refuses a nested transaction where it is applied.
        let plain = decoded(self.commands).filter(|it| !matches!(it, Command::Exec(_)));
        plain.for_each(|command| command.for_each_key(visit));
    }

    fn change_keys(&mut self, _: &mut dyn FnMut(&mut &'a [u8])) {
        unreachable!("its commands have their stored names already")
    }
}

impl<'a> Operation<'a> for Exec<'a> {
    access!(Write by store);

    fn needs(&self, visit: Needs<'_>) {
        needs_of_plain(self.commands, visit);
    }

    fn properties(&self) -> Properties {
        let level = decoded(self.commands).map(|command| command.level()).max();
        let is_pending = self.watched.iter().any(|(_, state)| state.is_pending());
        let level = level.max(is_pending.then_some(Level::PIPELINES));
        Properties::new(level.unwrap_or_default(), self.cost_flags())
    }

    fn cost_flags(&self) -> CostFlags {
        Command::cost_flags_of_all(self.commands)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.all(self.commands)
    }
}

/// The commands before the first malformed one, which is reported where it is applied.
pub(super) fn decoded(commands: &[u8]) -> impl Iterator<Item = Command<'_>> {
    Command::decode_all(commands).map_while(Result::ok)
}

/// Visits the needs of encoded commands. The store refuses an envelope among them.
pub(super) fn needs_of_plain(commands: &[u8], visit: Needs<'_>) {
    let plain = decoded(commands).filter(|it| !matches!(it.scope(), Scope::Envelope(_)));
    plain.for_each(|command| command.needs(visit));
}

impl Command<'_> {
    /// True if any of these encoded commands can change data, or cannot be decoded. A transaction
    /// that only reads changes nothing.
    pub fn any_changes_data(commands: &[u8]) -> bool {
        Command::decode_all(commands).any(|command| match command {
            Ok(Command::Exec(it)) => Command::any_changes_data(it.commands),
            Ok(command) => command.is_write(),
            Err(_) => true,
        })
    }
}
