//! The tools beside a node: `nodesync up` runs a cluster; `status`, `member` and `cluster` look
//! after one; `fixture`, `sim`, `verify` and `bench` test and measure; `lab` teaches.
//!
//! `nodesync PORT PEERS…` starts a node (see [`nodesync_node::config`]); each tool is a command
//! with flags and exit codes of its own. A tool knows nodes only as processes and as servers that
//! answer clients: `process` starts nodes, `port` reserves their ports, `watch` has progress bars
//! and signals, `paint` colours, `table`, `json` and `chart` forms of output, `exit` the exit
//! codes. `wrap` breaks paragraphs, `keyboard` waits for `q`. `machine` says where a measurement
//! was made, and `disk` times its syncs. `running_nodes` finds the processes of a directory's
//! nodes. `shell_word` quotes a word for a shell.
//!
//! The feature `console` has the tools that look after a cluster, `tools` all of them: the others
//! are half of the program's code, and the first build goes without them (`run_cluster.sh`).

pub mod cli;
pub mod cluster;
pub mod disk;
pub mod doctor;
mod exit;
mod json;
mod keyboard;
pub mod member;
mod moved;
mod paint;
mod running_nodes;
mod shell_word;
pub mod slots;
pub mod status;
mod table;
pub mod top;
pub mod up;
mod wrap;

#[cfg(feature = "tools")]
pub mod bench;
#[cfg(feature = "tools")]
pub mod chart;
#[cfg(feature = "tools")]
pub mod fixture;
#[cfg(feature = "tools")]
pub mod lab;
#[cfg(feature = "tools")]
pub mod machine;
#[cfg(feature = "tools")]
mod port;
#[cfg(feature = "tools")]
mod process;
#[cfg(feature = "tools")]
pub mod sim;
#[cfg(feature = "tools")]
pub mod verify;
#[cfg(feature = "tools")]
mod watch;

use clap::Subcommand;

#[cfg(feature = "tools")]
pub use {port::Port, process::signal_child};

/// The tools.
#[derive(Debug, Subcommand)]
pub enum Tool {
    /// Runs a cluster on this machine until Ctrl-C, to try things out
    Up(up::UpArgs),
    /// Sends a command, or opens a prompt, like redis-cli
    Cli(cli::CliArgs),
    /// Shows the members of a cluster and their state
    Status(status::StatusArgs),
    /// Measures disk, clock and network, and reports problems
    Doctor(doctor::DoctorArgs),
    /// Shows load and latency of a cluster, every second
    Top(top::TopArgs),
    /// Lists, kills, stops and pauses the nodes of a cluster on this machine
    Cluster(cluster::ClusterArgs),
    /// Runs a temporary cluster on free ports, for the tests of an application
    #[cfg(feature = "tools")]
    Fixture(fixture::FixtureArgs),
    /// Teaches Raft and the eventual mode in eight lessons, on a cluster of its own
    #[cfg(feature = "tools")]
    Lab(lab::LabArgs),
    /// Simulates whole clusters with faults in virtual time, and checks invariants
    #[cfg(feature = "tools")]
    Sim(sim::SimArgs),
    /// Checks consistency under load and injected faults, as Jepsen does
    #[cfg(feature = "tools")]
    Verify(verify::VerifyArgs),
    /// Lists, removes and replaces the members of a cluster
    Member(member::MemberArgs),
    /// Shows which group (shard) owns which hash slots, and moves slots
    Slots(slots::SlotsArgs),
    /// Measures the throughput and latency of a cluster
    #[cfg(feature = "tools")]
    Bench(Box<bench::BenchArgs>),
}

impl Tool {
    /// Runs the tool and returns the exit code of the process.
    pub fn run(self) -> u8 {
        let (name, ended) = match self {
            // It names itself as it was called, and stops its nodes after an error.
            Tool::Up(args) => return up::run(&args),
            Tool::Cli(args) => ("cli", cli::run(args)),
            Tool::Status(args) => ("status", status::run(&args)),
            Tool::Doctor(args) => ("doctor", doctor::run(&args)),
            Tool::Top(args) => ("top", top::run(&args)),
            Tool::Cluster(args) => ("cluster", cluster::run(&args)),
            #[cfg(feature = "tools")]
            Tool::Fixture(args) => ("fixture", fixture::run(&args)),
            #[cfg(feature = "tools")]
            Tool::Lab(args) => ("lab", lab::run(&args)),
            #[cfg(feature = "tools")]
            Tool::Sim(args) => ("sim", sim::run(&args)),
            #[cfg(feature = "tools")]
            Tool::Verify(args) => ("verify", verify::run(&args)),
            Tool::Member(args) => ("member", member::run(&args)),
            Tool::Slots(args) => ("slots", slots::run(&args)),
            #[cfg(feature = "tools")]
            Tool::Bench(args) => ("bench", bench::run(&args)),
        };
        ended.unwrap_or_else(|(code, text)| {
            eprintln!("nodesync {name}: {text}");
            code
        })
    }
}
