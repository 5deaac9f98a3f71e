//! The parts of an operation that a node fills in or checks before the log gets it.
//!
//! Replicas differ in their clocks, settings and random numbers, and the entry of a script is
//! applied later than the script ran. So these inputs are decided once, and stand in the entry.

use nodesync_base::rng::Rng;
use nodesync_base::types::{Expiry, Failure, Outcome, UnixTime};

use crate::table::{Reply, check_len};
use crate::{Command, each_command};

/// A part of an operation that its parser cannot decide.
pub enum Binding<'o> {
    /// A pattern, whose length the node bounds.
    Pattern(&'o [u8]),
    /// The length to which it extends a string, which the node bounds.
    StringLen(usize),
    /// The bound on a string whose length is known only where the entry is applied.
    StringLenMax(&'o mut u32),
    /// The seed of its random choices.
    Seed(&'o mut u64),
    /// `hll-sparse-max-bytes`.
    SparseLenMax(&'o mut u32),
    /// `stream-node-max-entries` for a trim with `~`; `None` for an exact trim.
    TrimStep(&'o mut Option<u64>),
    /// The user of a mass deletion.
    Author(&'o mut Option<String>),
    /// True if the node announces Redis 8 or later.
    IsRedis8(&'o mut bool),
    /// An expiry that it sets.
    Expiry(&'o mut Expiry),
    /// The time that it writes into a value; `None` for the time of its entry.
    Time(&'o mut Option<UnixTime>),
    /// A condition on expiries. The function replaces it by the result that an outcome shows.
    Condition(&'o mut dyn FnMut(&Outcome)),
}

/// The bindings of an operation. `bindings!` implements it.
///
/// An operation that holds whole commands has none: these were bound before they were wrapped.
pub trait Bindings {
    /// Calls `visit` with each of them.
    fn for_each_binding(&mut self, visit: &mut impl FnMut(Binding<'_>));
}

/// Implements [`Bindings`].
///
/// ```text
/// bindings!(Get<'_> {});                  // it has none
/// bindings!(Set<'_> { expiry: Expiry });  // each field with its variant of `Binding`
/// bindings!(SetBit<'_>, |it, visit| visit(Binding::StringLen(it.len_min())));
/// ```
macro_rules! bindings {
    ($operation:ty { $($field:ident: $variant:ident),* }) => {
        bindings!($operation, |_it, _visit| { $(_visit(Binding::$variant(&mut _it.$field));)* });
    };
    ($operation:ty, |$it:ident, $visit:ident| $body:expr) => {
        impl Bindings for $operation {
            #[inline]
            fn for_each_binding(&mut self, $visit: &mut impl FnMut(Binding<'_>)) {
                let $it = self;
                $body
            }
        }
    };
}

pub(crate) use bindings;

/// The lengths that a node allows, in bytes. Nodes may differ.
#[derive(Clone, Copy, Debug)]
pub struct LengthLimits {
    /// The longest value, also as the result of a command.
    pub value: usize,
    /// The longest pattern.
    pub pattern: usize,
}

/// The inputs of an operation that only the proposing node knows.
pub trait NodeSettings {
    /// A new random number.
    fn random(&self) -> u64;

    /// `hll-sparse-max-bytes`.
    fn sparse_len_max(&self) -> u32;

    /// `stream-node-max-entries`.
    fn trim_step(&self) -> u64;

    /// The user of the client, if the log may name it.
    fn author(&self) -> Option<String>;

    /// True if `--redis-version` is 8 or later.
    fn is_redis_8(&self) -> bool;
}

// Every request passes `limit` and `configure`. Their closures are inlined into each operation,
// where the variant is a constant, so an operation without such a binding runs none of their code.
impl Command<'_> {
    /// Applies the limits of the node that proposes it. An error is the reply.
    #[inline]
    pub fn limit(&mut self, limits: LengthLimits) -> Result<(), Reply> {
        let mut refusal = None;
        self.for_each_binding(
            #[inline(always)]
            |binding| match binding {
                Binding::Pattern(pattern) => {
                    if let Err(reply) = check_len("pattern", pattern, limits.pattern) {
                        refusal = Some(reply);
                    }
                }
                Binding::StringLen(len) => {
                    if len > limits.value {
                        refusal = Some(Reply::of_failure(Failure::TooLong));
                    }
                }
                Binding::StringLenMax(max) => {
                    *max = limits.value.try_into().unwrap_or(u32::MAX).min(*max);
                }
                Binding::Seed(_) | Binding::SparseLenMax(_) | Binding::TrimStep(_) => {}
                Binding::Author(_) | Binding::IsRedis8(_) => {}
                Binding::Expiry(_) | Binding::Time(_) | Binding::Condition(_) => {}
            },
        );
        refusal.map_or(Ok(()), Err)
    }

    /// Takes over the settings of the node that proposes it, so that all replicas use the same.
    #[inline]
    pub fn configure(&mut self, node: &dyn NodeSettings) {
        self.for_each_binding(
            #[inline(always)]
            |binding| match binding {
                Binding::Seed(seed) => *seed = Rng::new(node.random()).bits(),
                Binding::SparseLenMax(max) => *max = node.sparse_len_max(),
                Binding::TrimStep(step) => *step = step.map(|_| node.trim_step()),
                Binding::Author(user) => *user = node.author(),
                Binding::IsRedis8(is_redis_8) => *is_redis_8 = node.is_redis_8(),
                Binding::Pattern(_) | Binding::StringLen(_) | Binding::StringLenMax(_) => {}
                Binding::Expiry(_) | Binding::Time(_) | Binding::Condition(_) => {}
            },
        );
    }

    /// Lets `change` replace each expiry that it sets.
    pub fn change_expiries(&mut self, mut change: impl FnMut(&mut Expiry)) {
        self.for_each_binding(|binding| {
            if let Binding::Expiry(expiry) = binding {
                change(expiry);
            }
        });
    }

    /// Fixes the time at which it runs, so that a script's entry repeats what the script has seen.
    pub fn fix_time(&mut self, now: UnixTime) {
        self.for_each_binding(|binding| {
            if let Binding::Time(time) = binding {
                *time = Some(now);
            }
        });
    }

    /// Replaces each condition on expiries by its result in a script: the entry has another time.
    pub fn resolve_conditions(&mut self, outcome: &Outcome) {
        self.for_each_binding(|binding| {
            if let Binding::Condition(resolve) = binding {
                resolve(outcome);
            }
        });
    }

    #[inline(always)]
    fn for_each_binding(&mut self, mut visit: impl FnMut(Binding<'_>)) {
        each_command!(self, it => it.for_each_binding(&mut visit));
    }
}
