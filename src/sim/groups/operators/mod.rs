//! The operators and the faults that concern several groups. Each has a turn every 20 ms.
//!
//! | file | content |
//! |---|---|
//! | `moves` | orders that move slots |
//! | `removals` | drains and removals of groups |
//! | `restores` | backups and restores of single groups |
//! | `backups` | backups of all groups, and what they must hold |
//! | `strikes` | broken and cut links, and lost quorums |

pub mod backups;
pub mod moves;
pub mod removals;
pub mod restores;
pub mod strikes;
