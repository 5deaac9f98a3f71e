//! The links to the other members, as far as any thread may use them. Their own threads are in
//! `peers`.
//!
//! | file | idea |
//! |---|---|
//! | `link` | the outbound link: a thread with a message writes it, and never waits |
//! | `output` | the stream of a link, and the bytes on their way into it |
//! | `relay` | publications that wait for one peer, after all other messages |
//! | `refusals` | the nodes whose secret or certificate does not fit |
//! | `cuts` | links that an operator has cut on purpose |
//! | `contacts` | signs of life on their way to the detector |

pub mod contacts;
pub mod cuts;
pub mod link;
pub mod output;
pub mod refusals;
mod relay;
