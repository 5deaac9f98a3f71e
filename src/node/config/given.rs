//! The settings as the operator has written them, with their origins. A running node keeps them to
//! notice when a file is edited or a running value differs. `sources.rs` collects them.
//!
//! The data files of a Redis that the node replaces are listed too, so that the start can notice
//! data that it would not load.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;

/// The value that the operator has given a setting.
#[derive(Clone)]
pub(crate) struct GivenValue {
    /// The value as it is written.
    pub text: String,
    /// The value as CONFIG GET would show it: sizes in bytes, and times in the setting's unit.
    pub canonical: String,
    /// The file, perhaps with the line. `None` for a flag or a variable.
    pub file: Option<String>,
    pub is_secret: bool,
}

/// The files that a start has looked at.
#[derive(Clone, Debug, Default)]
pub struct SeenFiles {
    /// Each redis.conf, with those that it includes.
    pub(crate) configuration: Vec<PathBuf>,
    /// Redis's only data file, if it is in the format that `appendonly` does not choose.
    pub(crate) passed_over: Option<PathBuf>,
    /// Redis's AOF or its manifest, whether or not the node loads it.
    pub(crate) aof: Option<PathBuf>,
    /// Redis's `cluster-config-file`, if the node takes the place of a server in cluster mode.
    pub(crate) cluster_file: Option<PathBuf>,
}

/// All settings that do not have their defaults. A program that embeds a node has none.
#[derive(Clone, Default)]
pub struct GivenSettings {
    pub(crate) values: BTreeMap<String, GivenValue>,
    /// The files of the start. Their `configuration` includes the TOML file.
    pub(crate) files: SeenFiles,
    /// The command line, without the program's name.
    pub(super) words: Vec<OsString>,
    pub(super) is_redis_server: bool,
}

impl GivenSettings {
    /// True if a file gives this setting.
    pub(crate) fn is_in_file(&self, name: &str) -> bool {
        self.values.get(name).is_some_and(|given| given.file.is_some())
    }
}

/// Shows no values: some are secrets.
impl fmt::Debug for GivenSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.values.keys()).finish()
    }
}
