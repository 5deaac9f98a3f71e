//! The state around a running node's settings. Their values are in `ServerInfo::config`.
//!
//! A change of a setting touches several parts of the node, so changes must not overlap. And INFO
//! reports how the settings differ from their files, but must not wait for a disk. So the thread
//! `settings` reads the files, and publishes its findings here.

use parking_lot::{Mutex, MutexGuard};

/// The lock for changes of settings, and the latest findings about them.
pub struct SettingsState {
    /// Comes before all other locks.
    change: Mutex<()>,
    /// Names and values of INFO fields. No other lock is taken under this one.
    findings: Mutex<Vec<(String, String)>>,
    declares_password: bool,
}

impl SettingsState {
    pub fn new(declares_password: bool) -> SettingsState {
        SettingsState { change: Mutex::default(), findings: Mutex::default(), declares_password }
    }

    /// Keeps other changes of settings out until the result is dropped. Call it without any lock.
    pub fn begin_change(&self) -> MutexGuard<'_, ()> {
        self.change.lock()
    }

    /// Replaces the INFO fields that the thread `settings` keeps current.
    pub fn publish_findings(&self, fields: Vec<(String, String)>) {
        *self.findings.lock() = fields;
    }

    /// Calls `visit` with the name and value of each published INFO field. It must take no lock.
    pub fn for_each_finding(&self, mut visit: impl FnMut(&str, &str)) {
        for (name, text) in self.findings.lock().iter() {
            visit(name, text);
        }
    }

    /// True if an edit of `--requirepass` changes the password of the cluster.
    pub fn declares_password(&self) -> bool {
        self.declares_password
    }
}
