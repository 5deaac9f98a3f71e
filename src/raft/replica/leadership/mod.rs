//! Which node should lead, and when this node campaigns.
//!
//! These choices affect only liveness. `raft` keeps every election safe, whenever it begins.
//!
//! | module | decides |
//! |---|---|
//! | `succession` | the rank of this node, and the target of a transfer |
//! | `election_timer` | the moment of this node's next campaign |
//! | `election_history` | nothing: it reports the recent elections |

pub mod election_history;
pub mod election_timer;
pub mod succession;
