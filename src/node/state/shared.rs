//! The state that all threads of a node share.
//!
//! Each thread gets an `Arc<Shared>`, and reaches the rest of the node through it. [`Shared`]
//! mostly lists the parts. Each part has its own locks and atomics, and knows nothing of `Shared`.
//! The methods that combine several parts are sorted by subject into `admission`, `declarations`,
//! `members`, `memory_use` and `readiness`.

use std::sync::{Arc, Weak};

use nodesync_base::clock::Clock;
use nodesync_base::types::NodeId;
use nodesync_protocol::ServerInfo;
use nodesync_raft::wal::FileWatch;
use nodesync_service::{Coalescer, ValueSize};
use nodesync_store::Store;
use parking_lot::Mutex;

use super::addresses::AddressBook;
use super::archive::Archive;
use super::backups::ScheduledBackups;
use super::boot::Boot;
use super::change_feed::ChangeFeed;
use super::connection_slots::ConnectionSlots;
use super::core::Core;
use super::credentials::NodeCredentials;
use super::data_files::DataFiles;
use super::defrag::DefragState;
use super::groups_thread::GroupsThread;
use super::links::LinkRecords;
use super::membership::Membership;
use super::readers::Readers;
use super::repair_thread::RepairThread;
use super::reply_thread::ReplyThread;
use super::saves::Saves;
use super::script_thread::ScriptThread;
use super::search_threads::SearchThreads;
use super::settings::SettingsState;
use super::subscriptions::PubSub;
use super::sweep_alarm::SweepAlarm;
use crate::clients::mailbox::Loops;
use crate::clients::registry::Clients;
use crate::config::Config;
use crate::links::contacts::Contacts;
use crate::monitoring::executions::Executions;
use crate::monitoring::samples::Samples;
use crate::monitoring::statistics::Statistics;
use crate::process::gauge::Gauge;
use crate::process::log_limiter::LogLimiter;
use crate::process::supervisor::Supervisor;
use crate::threading::pool::Pool;
use crate::threading::stop::{Fatal, Stop};

/// A node, as its threads see it.
pub(crate) struct Shared {
    // The node's identity.
    /// The settings at the start. The current values are in `server_info`.
    pub config: Config,
    pub id: NodeId,
    pub credentials: NodeCredentials,
    pub boot: Boot,
    pub addresses: AddressBook,
    pub clock: Clock,

    // The data.
    /// The Raft replica, behind its lock.
    pub core: Core,
    pub store: Arc<Store>,
    /// Tells a connection the size of a value in the store.
    pub value_size: ValueSize,
    pub files: DataFiles,
    pub backups: ScheduledBackups,
    pub archive: Option<Arc<Archive>>,
    pub repair: RepairThread,
    pub sweep: SweepAlarm,

    // The other members.
    pub contacts: Contacts,
    pub links: LinkRecords,
    pub membership: Membership,

    // The clients, and the threads that work for them.
    pub clients: Clients,
    pub pubsub: PubSub,
    pub scripts: ScriptThread,
    pub search: SearchThreads,
    /// The threads that read values which are only on disk.
    pub readers: Readers,
    /// The handle of the thread that talks to other Raft groups.
    pub groups: Arc<GroupsThread>,
    /// The latest changes of keys.
    pub feed: ChangeFeed,

    // The figures and settings that INFO and CONFIG show.
    /// The statistics of commands.
    pub statistics: Statistics,
    /// The execution times of commands, and SLOWLOG.
    pub executions: Arc<Executions>,
    /// The memory limit of the process, and its size.
    pub gauge: Arc<Gauge>,
    pub settings: SettingsState,
    pub saves: Saves,
    pub defrag: Mutex<DefragState>,
    /// Figures of INFO that need regular samples.
    pub samples: Samples,

    // The connections, and the threads that serve them.
    pub connections: ConnectionSlots,
    /// The limits and current settings that every connection reads.
    pub server_info: Arc<ServerInfo>,
    pub pool: Pool,
    /// Lets a thread that has only borrowed the node start another thread.
    pub itself: Weak<Shared>,
    /// Limits the rate of warnings that clients or wrong settings may repeat.
    pub log_limiter: LogLimiter,
    /// The loops that serve clients. With `--io threads`, they serve only the clients that move.
    pub loops: Loops,
    /// With `--io threads`, the thread that writes the replies to writes.
    pub replies: ReplyThread,
    /// Batches the requests of the clients of all loops, and the writes of threads' clients.
    pub coalescer: Mutex<Coalescer>,

    // The end of the node.
    pub stop: Arc<Stop>,
    pub supervisor: Arc<Supervisor>,
}

impl Shared {
    /// An owning handle of the node, for a new thread.
    pub fn to_arc(&self) -> Arc<Shared> {
        self.itself.upgrade().expect("the caller has borrowed it from its owner")
    }

    /// Stops the node if its data directory was removed or replaced. Returns true if so.
    pub fn stop_if_directory_lost(&self) -> bool {
        let Some(lost) = FileWatch::new(&self.config.dir, self.boot.id()).lost() else {
            return false;
        };
        // Writes into deleted files succeed, but the data is lost when the process ends.
        self.stop.fail(Fatal::Io(lost));
        true
    }
}
