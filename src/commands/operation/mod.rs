//! What every operation states about itself, and what it may use.
//!
//! | file | holds |
//! |---|---|
//! | `cost` | the work and the memory of operations |
//! | `encoding` | their bytes, and the enums that hold them |
//! | `event` | what a write does to a key |
//! | `keyspace` | the records that they read and write |
//! | `modify` | a change of a value that is a `ValueType` |
//! | `scope` | their scope and their keys |

mod cost;
mod encoding;
mod event;
mod keyspace;
mod modify;
mod scope;

pub use cost::*;
pub use encoding::*;
pub use event::Event;
pub use keyspace::*;
pub use modify::*;
pub use scope::*;

use crate::commands::Command;
use crate::commands::table::{Reply, check_len};
use crate::types::{Awaited, Expiry, Failure, Level, Outcome, UnixTime, Write};

/// The result of an operation. Every replica agrees on the failure of a write.
pub type Ran = Result<Outcome, Failure>;

/// Runs a part of an operation: see [`Operation::split`].
pub type Part<'p> = &'p mut dyn FnMut(Command<'_>) -> Outcome;

/// An error reply of a family. The text begins with its code, such as `ERR`.
pub fn error(text: &str) -> Outcome {
    Outcome::Error(text.as_bytes().into())
}

/// One typed command. It borrows keys and values from a client's buffer or from the log.
///
/// Its keys, bytes, properties and cost have no default. The other methods concern few operations.
pub trait Operation<'a>: Scoped<'a> + Opcodes {
    /// Its feature level, its access and its cost flags.
    fn properties(&self) -> Properties;

    /// An upper bound of its cost. Also tells `estimate` which sizes its keys have afterwards.
    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost;

    /// Runs it if its access is [`Access::Read`], on any thread.
    fn read(&self, _keys: &impl Records) -> Ran {
        unreachable!("an operation that reads implements `read`")
    }

    /// Runs it otherwise, on every replica alike.
    fn write(&self, _keys: &mut impl Keyspace) -> Ran {
        unreachable!("an operation that writes implements `write`")
    }

    /// The access of its properties. Overridden where the others take long to find.
    #[inline]
    fn access(&self) -> Access {
        self.properties().access
    }

    /// The cost flags of its properties. Overridden where the others take long to find.
    #[inline]
    fn cost_flags(&self) -> CostFlags {
        self.properties().flags
    }

    /// Appends one unstamped write for each key, if its access is [`Access::BlindWrite`]. An expiry
    /// counts from `now`.
    fn push_writes(&self, _now: UnixTime, _writes: &mut Vec<Write>) {
        unreachable!("a blind write implements `push_writes`")
    }

    /// The key at which it stores a value that it has computed from other keys.
    fn destination(&self) -> Option<&'a [u8]> {
        None
    }

    /// True if its result depends on the value at its destination, which must then travel with the
    /// other values in a transaction across groups.
    fn reads_destination(&self) -> bool {
        false
    }

    /// The number of positions in a value that it changes. Each may copy a page in a transaction.
    fn named_elements(&self) -> usize {
        1
    }

    /// The fields that it concerns if its key holds a hash; `None` for all of them. A script's
    /// entry is valid only until one of these fields expires.
    fn fields(&self) -> Option<Vec<&'a [u8]>> {
        None
    }

    /// Does it by commands on one key each, which `part` runs in a transaction across groups.
    /// `None`, before any part, if it needs the values of all its keys in one place.
    ///
    /// An outcome may be a guess that costs a round trip to correct. So it runs all reads that it
    /// may need before it looks at the first outcome.
    fn split(&self, _part: Part<'_>) -> Option<Outcome> {
        None
    }

    /// What it waits for if it blocks.
    fn blocking(&self) -> Blocking<'a> {
        Blocking::default()
    }

    /// The command that means nearly the same in a log of this feature level, if its own level is
    /// higher. Without one it is refused there.
    #[inline]
    fn downgrade(&self, _log: Level) -> Option<Command<'a>> {
        None
    }

    /// Takes over the limits of the node that proposes it. An error is the reply.
    fn limit(&mut self, _limits: LengthLimits) -> Result<(), Reply> {
        Ok(())
    }

    /// Takes over the settings of the node that proposes it, so that all replicas use the same.
    fn configure(&mut self, _node: &dyn NodeSettings) {}

    /// The expiry that it sets. A script logs one that has passed as 0.
    fn expiry_mut(&mut self) -> Option<&mut Expiry> {
        None
    }

    /// Fixes the time at which it runs, so that a script's entry repeats what the script has seen.
    fn fix_time(&mut self, _now: UnixTime) {}

    /// Replaces each condition on expiries by its result in a script: the entry has another time.
    fn resolve_conditions(&mut self, _outcome: &Outcome) {}
}

/// What the node must know of an operation before it looks at any data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Properties {
    /// The feature level from which on the log may hold it. Reads need one too: beside a write they
    /// travel through the log.
    pub level: Level,
    /// Whether it writes.
    pub access: Access,
    /// What it may cost beyond its own length.
    pub flags: CostFlags,
}

/// Whether an operation writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// It changes nothing.
    Read,
    /// It can change the store.
    Write,
    /// Its effect does not depend on stored values, so a node may answer an eventual session at
    /// once.
    BlindWrite,
}

impl Properties {
    /// The properties of a read.
    pub const fn read(level: Level, flags: CostFlags) -> Properties {
        Properties { level, access: Access::Read, flags }
    }

    /// The properties of a write.
    pub const fn write(level: Level, flags: CostFlags) -> Properties {
        Properties { level, access: Access::Write, flags }
    }

    /// The same write, which is blind if `is_blind`.
    pub const fn blind_if(self, is_blind: bool) -> Properties {
        Properties { access: if is_blind { Access::BlindWrite } else { self.access }, ..self }
    }
}

/// What a blocking command waits for.
#[derive(Debug, Default)]
pub struct Blocking<'a> {
    /// Its keys, each with the elements that would end the wait.
    pub keys: Vec<(&'a [u8], Awaited)>,
    /// The most elements that it takes; 0 if it only reads.
    pub count: u64,
}

/// The lengths that a node allows, in bytes. Nodes may differ.
#[derive(Clone, Copy, Debug)]
pub struct LengthLimits {
    /// The longest value, also as the result of a command.
    pub value: usize,
    /// The longest pattern.
    pub pattern: usize,
}

impl LengthLimits {
    /// Refuses a pattern that is too long.
    pub fn check_pattern(self, pattern: Option<&[u8]>) -> Result<(), Reply> {
        check_len("pattern", pattern.unwrap_or_default(), self.pattern)
    }
}

/// The inputs of an operation that only the proposing node knows.
pub trait NodeSettings {
    /// A new random number.
    fn random(&self) -> u64;

    /// `hll-sparse-max-bytes`.
    fn sparse_len_max(&self) -> u32;

    /// `stream-node-max-entries`.
    fn trim_step(&self) -> u64;
}
