//! The models in a world: machines, processes, disks, links, clients and events. No file here
//! knows the world.

pub mod archive;
pub mod audience;
pub mod bursts;
pub mod call_reader;
mod client_loop;
pub mod clock;
mod connection;
mod disk;
pub mod documents;
mod events;
pub mod feed_readers;
pub mod gauge;
pub mod ids;
mod log_model;
mod membership;
pub mod message_paths;
pub mod nemesis;
mod network;
pub mod node;
mod process;
pub mod requested_members;
pub mod residency;
pub mod samplers;
pub mod search;
pub mod sleepers;
pub mod source;
pub mod source_objects;
mod storage;
pub mod temporary;
pub mod traced_start;
pub mod uploads;
mod workload;

pub use client_loop::{ClientLoop, ClientLoops, LoopInbox};
pub use connection::{SimConnection, WaitsFor};
pub use disk::{
    Death, DirectoryCopy, IncomingSnapshot, OwnDirectory, SimDisk, Unfinished, Unreadable,
};
pub use events::{ReadOwner, SimEvent, Timer};
pub use log_model::LogModel;
pub use membership::{
    Address, CONSTANTS, FORWARDED, GroupInbox, GroupThread, Membership, Sent, TAGS, constants,
    tagged,
};
pub use network::{ChunkPacket, Network, Packet};
pub use process::{Process, SlowRound};
pub use storage::{SnapshotPause, Storage};
pub use workload::{
    KeyAction, MIXED, MONEY, PAIR, QUEUES, RequestState, SKETCHES, SimClient, SimRequest, TYPED,
    Workload, in_own_database, is_pair, is_unserved,
};
