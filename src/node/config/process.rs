//! The flags for running without a service manager, under Redis's names: log file, pidfile and
//! daemon. Also `--preload`, which fills a new data directory from Redis's files: before the real
//! node starts, the program runs a private node on that directory, and imports the data through it.

use std::ffi::OsString;
use std::path::Path;

use super::heading;
use super::values::Switch;

/// The settings of the process around a node. A program that embeds a node applies them itself.
#[derive(Clone, Debug, clap::Args)]
pub struct ProcessArgs {
    /// Append the log to this file instead of standard error
    #[arg(long, env = "NODESYNC_LOGFILE", value_name = "FILE", help_heading = heading::LOGGING)]
    logfile: Option<OsString>,

    /// Keep the process id in this file
    #[arg(long, env = "NODESYNC_PIDFILE", value_name = "FILE", help_heading = heading::LOGGING)]
    pidfile: Option<OsString>,

    /// Continue in the background once started
    #[arg(long, env = "NODESYNC_DAEMONIZE", default_value = "no")]
    #[arg(value_name = "yes|no", help_heading = heading::LOGGING)]
    daemonize: Switch,

    /// RDB file or AOF that a new single node loads first
    #[arg(long, env = "NODESYNC_PRELOAD", value_name = "FILE", help_heading = heading::STORAGE)]
    preload: Option<OsString>,

    #[arg(skip)]
    #[doc(hidden)] // For the program and its tools.
    pub preload_phase: Option<PreloadPhase>,
}

/// How far this process has got with `--preload`.
#[derive(Clone, Copy, Debug)]
pub enum PreloadPhase {
    /// The node is the private one that loads the data.
    Loading,
    /// The directory has all of the data.
    Loaded,
}

impl ProcessArgs {
    /// The file of the log.
    pub fn logfile(&self) -> Option<&Path> {
        path(self.logfile.as_ref())
    }

    /// The file for the process id.
    pub fn pidfile(&self) -> Option<&Path> {
        path(self.pidfile.as_ref())
    }

    /// True if the node runs in the background.
    pub fn daemonizes(&self) -> bool {
        self.daemonize == Switch::Yes
    }

    /// The data for a new node.
    pub fn preload(&self) -> Option<&Path> {
        path(self.preload.as_ref())
    }
}

/// As in Redis, an empty name means no file.
fn path(name: Option<&OsString>) -> Option<&Path> {
    name.filter(|name| !name.is_empty()).map(Path::new)
}
