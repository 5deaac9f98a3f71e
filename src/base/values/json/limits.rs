//! The limits of documents and paths.
//!
//! Replicas must refuse the same writes, so **these figures are frozen for feature level 8**, and
//! so is every place that spends steps. From level 9 on the figures of memory decide too.

use crate::values::steps;

/// The most arrays and objects inside one another. It also bounds each recursion over a value.
pub const DEPTH_MAX: usize = 128;

/// The longest encoding of a document. Its text is at most six times as long, and so fits a reply.
pub const DOCUMENT_LEN_MAX: usize = 64 << 20;

/// The longest name of a member. A change hashes the names of its neighbours.
pub const NAME_LEN_MAX: usize = 64 << 10;

/// The longest text that a command prints, like the longest string.
pub const TEXT_LEN_MAX: usize = 512 << 20;

/// The most steps of one command: some three seconds. A step visits a value, or reads 64 bytes.
pub const STEPS_MAX: u64 = 64 << 20;

/// The steps for keeping a match.
pub const MATCH_STEPS: u64 = 16;

/// The steps for a change, which descends into a tree and hashes its neighbours.
pub const CHANGE_STEPS: u64 = 48;

/// The steps for each byte of a large container that is built. Each byte may be an element.
pub const BUILD_STEPS: u64 = 2;

/// The working memory for the location of a value, in a list that grows by doubling.
pub const LINK_BYTES: usize = 16;

/// The working memory for a match, in such a list.
pub const MATCH_BYTES: usize = 64;

/// The working memory for a change beside its positions and its value, in such a list.
pub const CHANGE_BYTES: usize = 32;

/// The further memory for a change that neither is short nor repeats the one before it.
pub const LISTED_CHANGE_BYTES: usize = 96;

/// The copies of a container while it is built anew: its old encoding, its new one in a buffer that
/// may double, and its pages.
pub const REBUILD_COPIES: usize = 4;

/// A container with a change for each this many bytes is built anew. A change in a page of short
/// elements takes as long as building dozens of them.
pub const DENSE_LEN: usize = 32;

/// The working memory that feature level 9 counts for any change beside its positions.
pub const FIXED_CHANGE_BYTES: usize = 256;

// No write that fits at level 9 may be refused at a later one.
const _: () =
    assert!(CHANGE_BYTES + LISTED_CHANGE_BYTES + REBUILD_COPIES * DENSE_LEN <= FIXED_CHANGE_BYTES);

/// How a plan counts the working memory of its changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeCost {
    /// Each takes [`FIXED_CHANGE_BYTES`].
    Fixed,
    /// Each takes the bytes of its packed form.
    Packed,
}

/// The limit that a command would pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum Limit {
    #[error("recursion limit exceeded")]
    Depth,
    #[error("the document would take more than 64 MB")]
    Document,
    #[error("the name of a member is longer than 64 KB")]
    Name,
    #[error("the text would take more than 512 MB")]
    Text,
    #[error("the path takes too much work in this document")]
    Steps,
    #[error("the regular expression is too large")]
    Regex,
    #[error("the matches of the path take too much memory")]
    Memory,
}

/// The work of one command so far. It counts steps instead of time, so all replicas stop alike.
#[derive(Debug, Default)]
pub struct StepBudget {
    spent: u64,
    is_unlimited: bool,
}

impl StepBudget {
    /// A budget that never ends, for a tool that holds up no node.
    pub fn unlimited() -> StepBudget {
        StepBudget { spent: 0, is_unlimited: true }
    }

    /// Takes steps, before their work is done.
    #[inline]
    pub fn spend(&mut self, steps: u64) -> Result<(), Limit> {
        self.spent = self.spent.saturating_add(steps);
        if self.spent > STEPS_MAX && !self.is_unlimited { Err(Limit::Steps) } else { Ok(()) }
    }

    /// Takes the steps for reading `len` bytes.
    pub fn spend_bytes(&mut self, len: usize) -> Result<(), Limit> {
        steps::count_bytes(len);
        self.spend(1 + len as u64 / 64)
    }

    /// The steps that were taken.
    pub fn spent(&self) -> u64 {
        self.spent.min(STEPS_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_budget_of_a_command_ends() {
        assert_eq!(StepBudget::default().spend(STEPS_MAX + 1), Err(Limit::Steps));
        assert_eq!(StepBudget::unlimited().spend(u64::MAX), Ok(()));
    }
}
