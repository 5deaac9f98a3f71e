//! The clients whose requests the world sends itself. `requests` has the commands whose history
//! must be linearizable, and `pubsub` the publishers and listeners.

mod documents;
mod handle;
mod hash_fields;
mod pubsub;
mod queues;
mod requests;
mod script_calls;

pub use handle::Clients;
pub use pubsub::Talkers;
