//! What every operation states about itself, and what it may use.
//!
//! | file | holds |
//! |---|---|
//! | `access` | whether operations write, and how much of a value |
//! | `bindings` | the parts that a node fills in or checks: limits, settings, seeds and times |
//! | `cost` | their work and their memory |
//! | `delta` | how a write follows from the former values |
//! | `encoding` | their bytes, and the enums that hold them |
//! | `event` | what a write does to a key |
//! | `keyspace` | the records that they read and write |
//! | `modify` | a change of a value that is a `ValueType` |
//! | `needs` | the values that must be loaded for them |
//! | `scope` | their scope and their keys |

mod access;
mod bindings;
mod cost;
mod delta;
mod encoding;
mod event;
mod keyspace;
mod modify;
mod needs;
mod reply_overdraft;
mod scope;

pub use access::*;
pub use bindings::*;
pub use cost::*;
pub use delta::Delta;
pub use encoding::*;
pub use event::Event;
pub use keyspace::*;
pub use modify::*;
pub use needs::*;
pub use reply_overdraft::ReplyOverdraft;
pub use scope::*;

use nodesync_base::types::{Awaited, Failure, Level, Outcome, UnixTime, Write};

use crate::Command;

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
/// A method has a default only if that default is safe for every operation: at worst it costs time,
/// or a command fails. The same holds for the traits of edits and queries.
pub trait Operation<'a>: Scoped<'a> + Opcodes + Bindings {
    /// Whether it writes. `access!` implements this, and the methods that the access rules out.
    fn access(&self) -> Access;

    /// Visits the keys whose values it needs. `needs!` implements the simple cases.
    fn needs(&self, visit: Needs<'_>);

    /// Its feature level and its cost flags.
    fn properties(&self) -> Properties;

    /// An upper bound of its cost. Also tells `estimate` which sizes its keys have afterwards.
    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost;

    /// Runs it if its access is [`Access::Read`], on any thread.
    fn read(&self, keys: &impl Records) -> Ran;

    /// Runs it otherwise, on every replica alike.
    fn write(&self, keys: &mut impl Keyspace) -> Ran;

    /// How much of its values `write` changes.
    fn footprint(&self) -> Footprint<'a>;

    /// Appends one unstamped write for each key, if its access is [`Access::BlindWrite`]. An expiry
    /// counts from `now`.
    fn push_writes(&self, now: UnixTime, writes: &mut Vec<Write>);

    /// The cost flags of its properties. Overridden where the level takes long to find.
    #[inline]
    fn cost_flags(&self) -> CostFlags {
        self.properties().flags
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

    /// What it waits for if it blocks. By default no key ends the wait.
    fn blocking(&self) -> Blocking<'a> {
        Blocking::default()
    }

    /// The command that means nearly the same in a log of this feature level, if its own level is
    /// higher. Without one it is refused there.
    #[inline]
    fn downgrade(&self, _log: Level) -> Option<Command<'a>> {
        None
    }
}

/// What the node must know of an operation before it looks at any data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Properties {
    /// The feature level from which on the log may hold it. Reads need one too: beside a write they
    /// travel through the log.
    pub level: Level,
    /// What it may cost beyond its own length.
    pub flags: CostFlags,
}

impl Properties {
    /// The properties with this level and these flags.
    pub const fn new(level: Level, flags: CostFlags) -> Properties {
        Properties { level, flags }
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
