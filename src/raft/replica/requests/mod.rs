//! The requests that wait for the log. Begin with [`pending`].
//!
//! | at | module | holds or decides |
//! |---|---|---|
//! | the client's node | [`pending`] | its proposals, until they are committed |
//! | | `tick` | its reads that need the present time in the log |
//! | | `outage` | whether they wait or fail while no majority is heard |
//! | the leader | `accepted` | the uncommitted proposals of all nodes |
//! | | [`claims`] | the writes that wait for a script |
//! | | [`delegation`] | the scripts that it runs for followers |

pub mod accepted;
pub mod claims;
pub mod delegation;
pub mod outage;
pub mod pending;
pub mod tick;
