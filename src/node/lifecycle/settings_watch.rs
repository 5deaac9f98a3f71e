//! The thread `settings`, which reconciles a node's configuration with its cluster.
//!
//! Some settings, such as users and the eviction policy, are replicated. The thread *declares* this
//! node's values once the node has caught up (`is_current`): it proposes them through the log, and
//! the cluster takes those that were edited.
//!
//! The thread also regularly compares the running values with the files and with the other members,
//! and looks for stale or unloaded files of Redis. It publishes the results as fields of INFO, for
//! the health rules. INFO cannot read the files itself, because no client may wait for a disk.

use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nodesync_base::types::{AclFile, Outcome};
use nodesync_client::tls::{Stamp, stamp};
use nodesync_commands::Command;
use nodesync_service::{Answer, Request};

use super::missing_password::PasswordWatch;
use super::{declared_users, differences, directory};
use crate::config::{GivenSettings, password_variable};
use crate::process::dump_file::{is_own_dump, stale_aof};
use crate::state::shared::Shared;

/// The time between two comparisons, and between two proposals. A repeated proposal changes
/// nothing.
const INTERVAL: Duration = Duration::from_millis(500);

/// The interval while a node starts. It is short, so that an edited policy holds for the first
/// clients.
const START_INTERVAL: Duration = Duration::from_millis(10);

/// Runs until the node ends.
pub fn run(shared: &Shared, users: Option<AclFile>) {
    if let Some(file) = users {
        declared_users::run(shared, &file);
    }
    let (mut watch, mut looked_at) = (SettingsWatch::new(shared), None::<Instant>);
    loop {
        let is_current = shared.is_current();
        watch.password.recall(shared);
        // Declare all due settings at once, without an interval between them.
        while is_current && declare(shared) {}
        if is_current || looked_at.is_none_or(|at| at.elapsed() >= INTERVAL) {
            shared.settings.publish_findings(watch.look(shared, is_current));
            looked_at = Some(Instant::now());
        }
        if shared.stop.wait_for(if is_current { INTERVAL } else { START_INTERVAL }) {
            return;
        }
    }
}

/// Proposes a declaration, if one is due. Returns true if the cluster has taken it.
fn declare(shared: &Shared) -> bool {
    let next = || shared.declarer().next(&shared.cluster_view()?);
    let Some(command) = next() else { return false };
    let deadline = shared.clock.now() + shared.config.request_timeout;
    let answer =
        shared.core.ask_and_wait(Request::Write(command.clone()), &Arc::default(), deadline);
    if matches!(answer, Answer::Outcomes(outcomes, _) if outcomes[..] == [Outcome::Done])
        && Command::password_declaration(&command).is_some()
    {
        declared_users::report_load(shared, "password", "config|set");
    }
    next() != Some(command)
}

/// Compares the settings with their files, and caches the results that are costly to compute.
struct SettingsWatch {
    /// This node's values of the settings that all members should share.
    uniform: Vec<(&'static str, String)>,
    /// The settings as of the latest edit without a mistake.
    written: GivenSettings,
    /// The modification stamps of the configuration files when they were last read.
    stamps: Vec<Stamp>,
    has_mistake: bool,
    /// The revision of the users and the stamp of their file, for which `users` holds.
    users_key: Option<(u64, Stamp)>,
    users: Option<String>,
    /// The environment variable from which another Redis image would take a password.
    password_variable: Option<&'static str>,
    has_warned_of_password: bool,
    password: PasswordWatch,
    /// True once the cluster has judged the settings with which this node has started.
    is_start_judged: bool,
}

impl SettingsWatch {
    fn new(shared: &Shared) -> SettingsWatch {
        let (uniform, written) = (shared.config.uniform(), (*shared.config.further.given).clone());
        SettingsWatch {
            uniform,
            written,
            stamps: Vec::new(),
            has_mistake: false,
            users_key: None,
            users: None,
            password_variable: password_variable(),
            has_warned_of_password: false,
            password: PasswordWatch::default(),
            is_start_judged: false,
        }
    }

    /// The present fields of INFO, with their values.
    fn look(&mut self, shared: &Shared, is_current: bool) -> Vec<(String, String)> {
        let config = &shared.config;
        self.follow_edits();
        let mut differing = differences::from_files(shared, &self.written);
        differing.extend(shared.credentials.differences());
        let is_password_missing = self.password.check(shared);
        if is_password_missing {
            // `password_missing` reports the same lost setting, with its worse effect.
            differing.remove("no-password");
        }
        if is_current {
            let file = config.users.aclfile.as_deref().and_then(stamp);
            let key = Some((shared.store.users().revision(), file));
            if self.users_key != key {
                (self.users_key, self.users) = (key, differences::of_users(shared));
            }
            differing.extend(self.users.clone().map(|text| ("users".into(), text)));
            differing.extend(differences::from_cluster(shared, &self.written));
            self.report_unused_password(shared);
        }
        let unequal = differences::from_peers(shared, &self.uniform);
        let mut fields = Vec::new();
        for (prefix, found) in [("setting_differs", differing), ("setting_unequal", unequal)] {
            let field =
                |(name, text): (String, _)| (format!("{prefix}_{}", name.replace('-', "_")), text);
            fields.extend(found.into_iter().map(field));
        }
        let mut add = |name: &str, value: String| fields.push((name.into(), value));
        if is_password_missing {
            add("password_missing", "yes".into());
        }
        if self.has_mistake {
            add("config_file_valid", "no".into());
        }
        if is_current && let Some(name) = self.ignored_password(shared) {
            add("ignored_password_variable", name.into());
        }
        if let Some(path) = directory::unloaded(config) {
            add("unloaded_data", path.display().to_string());
        }
        if let Some(path) = stale_aof(config) {
            add("stale_aof", path.display().to_string());
        }
        if let Some(path) = config.dump_file()
            && let Some((modified, _)) = stamp(&path)
        {
            add("dump_file", path.display().to_string());
            add("dump_age_seconds", modified.elapsed().unwrap_or_default().as_secs().to_string());
            add("dump_written_by", if is_own_dump(&path) { "nodesync" } else { "redis" }.into());
        }
        fields
    }

    /// Warns once if the cluster has not taken the password with which this node has started.
    ///
    /// An edit to a password that the cluster has loaded since this node's last one looks like a
    /// late step of that change. It must not undo later changes, so it changes nothing.
    fn report_unused_password(&mut self, shared: &Shared) {
        let takes_edits = shared.core.level().rules().has_declared_settings;
        if self.is_start_judged || !takes_edits || !shared.has_declared() {
            return;
        }
        self.is_start_judged = true;
        if differences::has_other_password(shared) {
            log::warn!(
                target: "NodeSync",
                "The cluster keeps its password, so clients cannot log in with this node's \
                 requirepass. To change the password, restart with one that the cluster has never \
                 had"
            );
        }
    }

    /// The name of an environment variable that has a password, although clients need none.
    ///
    /// The users decide whether clients need one, not the node's flags: an ACL file or CONFIG SET
    /// may have closed `default`.
    fn ignored_password(&mut self, shared: &Shared) -> Option<&'static str> {
        let name = self.password_variable?;
        if shared.store.users().get().need_login(shared.server_info.password_digest()) {
            return None;
        }
        if !mem::replace(&mut self.has_warned_of_password, true) {
            log::warn!(
                target: "NodeSync",
                "{name} has no effect, and clients need no password: start with --requirepass"
            );
        }
        Some(name)
    }

    /// Reads the configuration files again if they have changed.
    fn follow_edits(&mut self) {
        let stamps: Vec<Stamp> =
            self.written.files.configuration.iter().map(|path| stamp(path)).collect();
        // Test fixtures and entry points delete their temporary file after the start.
        let is_deleted = stamps.iter().all(Option::is_none);
        if stamps != self.stamps && !is_deleted {
            let written = self.written.read_again();
            (self.stamps, self.has_mistake) = (stamps, written.is_none());
            if let Some(written) = written {
                self.written = written;
            }
        }
    }
}
