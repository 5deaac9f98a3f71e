//! The state of the links to the other members that all threads share. Any thread that steps Raft
//! may have messages to send. The threads that dial, read and write the links are in `peers`.
//!
//! | file | idea |
//! |---|---|
//! | `link` | the outbound link: a thread with a message writes it, and never waits |
//! | `output` | the socket of a link, and its unsent bytes |
//! | `relay` | low-priority messages, such as pub/sub, that wait for one peer |
//! | `refusals` | the nodes whose secret or certificate does not fit |
//! | `cuts` | links that an operator has cut on purpose |
//! | `contacts` | when each peer was last heard, for the failure detector |

pub mod contacts;
pub mod cuts;
pub mod link;
pub mod output;
pub mod refusals;
mod relay;
