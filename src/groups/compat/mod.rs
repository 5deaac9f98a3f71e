//! The code that exists only for rolling upgrades, when other Raft groups run older released
//! versions.
//!
//! A node serves every request (*call*) that a released version sends. It sends a group only the
//! calls that the group's *feature level*, the newest format that all its members understand,
//! knows. No file here makes a call: each returns the older form to its user.
//!
//! | file | for an older group |
//! |---|---|
//! | `levels` | the level that a group has at least, even if it was never heard |
//! | `older_calls` | the older form of a call |
//! | `commands` | the older forms of commands and jobs |
//! | `queries` | the queries that it cannot answer |
//! | `responses` | the failures and stop reasons that it can read |
//! | `slow_calls` | guessed waits, because it reports no progress |
//! | `polls` | questions for the details that its description lacks |
//! | `watches` | one call for each awaited key, because it keeps no wants |
//! | `compounds` | the refusal of its compounds |

pub(super) mod commands;
pub(super) mod compounds;
pub(super) mod levels;
pub(super) mod older_calls;
pub(super) mod polls;
pub(super) mod queries;
pub(super) mod responses;
pub(super) mod slow_calls;
pub(super) mod watches;
