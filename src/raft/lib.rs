//! Consensus: the Raft state machine, its log on disk, and its messages as bytes.
//!
//! | module | holds |
//! |---|---|
//! | [`replica`] | Raft and the eventual mode as one pure state machine: inputs in, effects out |
//! | [`wal`] | the write-ahead log, the data directory, recovery |
//! | [`wire`] | frames between peers, and their handshake |
//!
//! Raft does not know Redis. The replica reads its own control records, and the rest of a proposal
//! is opaque to it. For the few facts that admission needs it asks a [`replica::Classifier`], which
//! `nodesync-service` implements.
//!
//! Begin with Raft itself in `replica/raft/mod.rs`, then read [`replica::Replica::step`].

#![warn(clippy::unwrap_used)]

mod checksum;
pub mod replica;
#[cfg(any(test, feature = "test-support"))]
pub mod testing;
pub mod wal;
pub mod wire;
