//! The compared systems, the programs that run as them, and their cases.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::load::Case;
use crate::work::{Suite, Work};

/// Number of nodes, or of copies.
pub const NODES: usize = 3;

/// System that is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum System {
    /// Redis without persistence.
    RedisPlain,
    /// Redis that syncs its AOF before it answers.
    RedisAlways,
    /// Redis with two replicas. All three sync their AOF every second.
    RedisCopies,
    /// Redis with two replicas. All three sync their AOF at once, and clients wait for one copy.
    RedisCopiesAlways,
    /// The same without that wait, so it promises less than a majority does.
    RedisCopiesNoWait,
    /// Three nodes of RedisRaft.
    RedisRaft,
    /// Three nodes of etcd.
    Etcd,
    /// Three nodes of NodeSync, strong sessions.
    Strong,
    /// Three nodes of NodeSync, strong sessions, a third of the clients at each node.
    StrongAtAll,
    /// Three nodes of NodeSync, eventual sessions.
    Eventual,
}

impl System {
    /// All systems, in the order of the tables.
    pub const ALL: [System; 10] = [
        System::RedisPlain,
        System::RedisAlways,
        System::RedisCopies,
        System::RedisCopiesAlways,
        System::RedisCopiesNoWait,
        System::RedisRaft,
        System::Etcd,
        System::Strong,
        System::StrongAtAll,
        System::Eventual,
    ];

    /// Its setting, in words.
    pub fn name(self) -> &'static str {
        match self {
            System::RedisPlain => "no disk",
            System::RedisAlways => "AOF always",
            System::RedisCopies => "2 replicas, AOF everysec",
            System::RedisCopiesAlways => "2 replicas, AOF always, WAIT 1",
            System::RedisCopiesNoWait => "2 replicas, AOF always",
            System::RedisRaft => "RedisRaft, 3 nodes",
            System::Etcd => "3 nodes",
            System::Strong => "3 nodes, strong",
            System::StrongAtAll => "3 nodes, strong, clients at all nodes",
            System::Eventual => "3 nodes, eventual",
        }
    }

    /// True for Redis with two replicas.
    pub fn has_replicas(self) -> bool {
        matches!(self, System::RedisCopies | System::RedisCopiesAlways | System::RedisCopiesNoWait)
    }

    /// Cases of a round, in order; none if the suite does not measure this system.
    pub fn cases(self, suite: Suite) -> Vec<Case> {
        let syncs_each_write =
            matches!(self, System::RedisAlways | System::RedisCopiesAlways | System::Strong);
        let plain_and_piped = |works: &[Work]| {
            let cases = works.iter().map(|work| Case::new(*work, 64));
            cases.flat_map(|case| [case, case.pipeline(16)]).collect()
        };
        match suite {
            Suite::Strings => self.with_strings(),
            Suite::Collections if syncs_each_write => plain_and_piped(&Work::ON_COLLECTIONS),
            Suite::Json if syncs_each_write => plain_and_piped(&Work::ON_DOCUMENTS),
            Suite::Streams if syncs_each_write => {
                Work::ON_STREAMS.map(|it| Case::new(it, 64)).into()
            }
            Suite::Applications => {
                let is_measured = |work: &Work| match self {
                    System::Strong | System::RedisCopiesNoWait => true,
                    // A script runs at the node of its client, so the choice of nodes matters.
                    System::StrongAtAll => matches!(work, Work::Job | Work::Limiter(_)),
                    _ => false,
                };
                let works = Work::OF_APPLICATIONS.into_iter().filter(is_measured);
                works.map(|work| Case::new(work, 64)).collect()
            }
            Suite::Collections | Suite::Json | Suite::Streams => Vec::new(),
        }
    }

    /// Reads come before writes, and find the keys that were written before the load.
    fn with_strings(self) -> Vec<Case> {
        let plain_and_piped = |case: Case| [case, case.pipeline(16)];
        let wide_and_narrow = |case: Case| [case, case.over(8)];
        match self {
            System::RedisPlain | System::RedisCopies | System::Eventual => {
                [Case::get(50), Case::set(50)].map(plain_and_piped).concat()
            }
            System::RedisAlways | System::Strong | System::RedisRaft => {
                [Case::get(64), Case::set(64)].map(plain_and_piped).concat()
            }
            System::RedisCopiesAlways => plain_and_piped(Case::set(64)).into(),
            System::Etcd => [Case::get(64), Case::set(64)].map(wide_and_narrow).concat(),
            System::RedisCopiesNoWait | System::StrongAtAll => Vec::new(),
        }
    }
}

/// A server's program.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Program {
    /// Its name and version, such as "Valkey 9.1.0".
    pub name: String,
    pub path: PathBuf,
    /// True for the earlier NodeSync with which the present one is compared.
    pub is_baseline: bool,
}

impl Program {
    /// Asks a program for its version; `None` if it does not run.
    pub fn find(path: &Path) -> Option<Program> {
        let output = Command::new(path).arg("--version").output().ok()?;
        let text = String::from_utf8_lossy(&output.stdout);
        let name = text.lines().next()?.split(" sha=").next()?;
        let name = name.replace(" server v=", " ").replace(" Version:", "");
        Some(Program { name, path: path.into(), is_baseline: false })
    }
}

/// A program that runs as a system.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Contestant {
    pub system: System,
    pub program: Program,
}

impl fmt::Display for Contestant {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}, {}", self.program.name, self.system.name())
    }
}
