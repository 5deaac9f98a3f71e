//! The compactions that a change of a source leaves to further steps (`commands/compactions`).

use nodesync_base::codec::{ByteForm, Reader, byte_form};
use nodesync_base::values::time_series::Compactions;

use crate::prelude::*;

/// After this much work of its rules, a TS.MADD refuses its further samples. That is 250,000
/// changes of destinations, which all wait in memory, or 170 million recomputed samples.
pub const RULE_WORK_MAX: u64 = 250_000 * COMPACTION_WORK;

/// The work to change a destination.
pub const COMPACTION_WORK: u64 = 16 << 10;

pub const TOO_MUCH_RULE_WORK: &str =
    "ERR TSDB: not added, the earlier samples of this command have caused too many compactions";

/// What the rules have made of one sample or one deletion. It travels with that `Integer` as a
/// `Page`, which no client sees.
#[derive(Debug)]
pub struct Pending {
    pub work: u64,
    pub compactions: Compactions,
}

byte_form!(struct Pending { work, compactions });

impl Pending {
    /// The outcome of a TS.DEL whose first bucket has lost samples to the retention.
    pub const BEYOND_RETENTION: Outcome = Outcome::Nil;

    /// The outcome with this number for the client.
    pub fn with(&self, number: u64) -> Outcome {
        match self.work {
            0 => Outcome::Integer(number.cast_signed()),
            _ => Outcome::Page(number, vec![self.to_bytes()[..].into()]),
        }
    }

    /// Takes it out of an outcome, which becomes the client's.
    #[inline]
    pub fn take_from(outcome: &mut Outcome) -> Option<Pending> {
        let Outcome::Page(number, bytes) = outcome else { return None };
        let pending = Pending::from_bytes(bytes.first()?).ok();
        *outcome = Outcome::Integer(number.cast_signed());
        pending
    }

    /// The work of the rules in the outcome of an edit.
    pub fn work_in(outcome: &Outcome) -> u64 {
        match outcome {
            Outcome::Page(_, bytes) => {
                bytes.first().and_then(|it| u64::take(&mut Reader::new(it)).ok()).unwrap_or(0)
            }
            Outcome::All(each) => each.iter().map(Pending::work_in).sum(),
            _ => 0,
        }
    }
}
