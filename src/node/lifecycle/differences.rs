//! Finds settings that are not in effect as the operator has written them, for INFO.
//!
//! A node's running value can differ from its edited file, from the value in the cluster's log, or
//! from that of another member. Each difference is a sentence without its subject, the node: "runs
//! with `a` for …, but the file has `b`". It names both values, but never a secret.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use nodesync_base::types::{
    AclFile, Encryption, EvictionPolicies, Members, Metadata, NodeId, Quotas, Users, size,
};
use nodesync_protocol::Parameters;

use super::declared_users;
use crate::config::{GivenSettings, PeerAddress};
use crate::state::declarations::{ENCRYPT_TO, POLICY, QUOTA};
use crate::state::shared::Shared;

/// The text of each difference, by the name of its setting.
pub type Differences = BTreeMap<String, String>;

/// The most names of users in a difference.
const USERS_SHOWN_MAX: usize = 5;

/// The settings whose running value differs from the file, after an edit or a CONFIG SET. `written`
/// has the files' present content.
pub fn from_files(shared: &Shared, written: &GivenSettings) -> Differences {
    let started = &shared.config.further.given;
    let differ = |name: &String| {
        let (before, now) = (started.values.get(name), written.values.get(name));
        // `from_cluster` compares these lines with the log.
        let is_logged = name == POLICY || name == QUOTA;
        let given = now.or(before).filter(|_| !is_logged || now.is_none())?;
        let file = given.file.as_ref()?;
        let parameter = Parameters::of_flag(name);
        let running = match Parameters::applied().any(|applied| applied == parameter) {
            true => Some(shared.server_info.config.get(parameter)),
            false => before.map(|setting| setting.canonical.clone()),
        };
        // The line is gone, and CONFIG SET has replaced its value.
        if now.is_none() && running.as_ref() != Some(&given.canonical) {
            return None;
        }
        let shown = |value: Option<&String>| {
            value.map_or("the default".into(), |value| format!("`{value}`"))
        };
        let (running, now) = (running.as_ref(), now.map(|it| &it.canonical));
        let text = match given.is_secret {
            true => format!("runs with another {name} than that in {file}"),
            false => {
                format!("runs with {} for {name}, but {file} has {}", shown(running), shown(now))
            }
        };
        (running != now).then(|| (name.clone(), text))
    };
    // Only an empty node uses `peers` and `join`. `from_cluster` compares them with the members.
    let names = started.values.keys().chain(written.values.keys());
    names.filter(|name| !["peers", "join"].contains(&name.as_str())).filter_map(differ).collect()
}

/// The settings for which the cluster's log has another value than this node is given. The feature
/// level (the newest format in use) differs only if it is above the node's `--feature-level`.
pub fn from_cluster(shared: &Shared, written: &GivenSettings) -> Differences {
    let Shared { config, core, store, .. } = shared;
    let mut found = Differences::new();
    let mut compare = |name: &str, running: String, own: String| {
        let text = format!("runs with the cluster's `{running}` for {name}, but is given `{own}`");
        found.extend((running != own).then(|| (name.into(), text)));
    };
    let edited = written.values.get(POLICY).and_then(|setting| setting.text.parse().ok());
    let own = edited.as_ref().or(config.eviction_policy.as_ref());
    // A file without the line stands for `noeviction`.
    if own.is_some() || !written.files.configuration.is_empty() {
        compare(POLICY, store.policies().get().to_string(), EvictionPolicies::of(own).to_string());
    }
    let edited = written.values.get(QUOTA).and_then(|setting| setting.text.parse().ok());
    let own = edited.or_else(|| config.quota());
    if own.is_some() || !written.files.configuration.is_empty() {
        compare(QUOTA, store.quotas().get().to_string(), Quotas::of(own.as_ref()).to_string());
    }
    if config.level_max < core.level() {
        compare("feature-level", core.level().to_string(), config.level_max.to_string());
    }
    let members = core.latest_members();
    if let Some((running, own)) = stale_peers(shared.id, &members, written) {
        compare("peers", running, own);
    }
    if config.joins_as_standby && members.is_voter(shared.id) && !core.is_standby() {
        compare("standby", "no".into(), "yes".into());
    }
    found.extend(of_encryption(shared, written).map(|text| (ENCRYPT_TO.into(), text)));
    if has_other_password(shared) {
        found.insert(
            "password".into(),
            "asks clients for another password than its requirepass".into(),
        );
    }
    found
}

/// True if the user `default` does not accept this node's `requirepass`.
pub fn has_other_password(shared: &Shared) -> bool {
    // If the ACL file defines `default`, the password may be meant for peers alone.
    let own = shared.server_info.password_digest().filter(|_| shared.settings.declares_password());
    let default = shared.store.users().get().get(Users::DEFAULT);
    own.zip(default).is_some_and(|(own, default)| !default.accepts(&own, Some(&own)))
}

/// The difference between the cluster's public keys and those that the node is given.
fn of_encryption(shared: &Shared, written: &GivenSettings) -> Option<String> {
    let running = shared.store.metadata().encryption();
    let edited = written.values.get(ENCRYPT_TO).map(|setting| setting.text.clone());
    let own = Encryption::of(&edited.or_else(|| shared.config.encrypt_to()).unwrap_or_default());
    // A missing line is not `none`, which would turn encryption off.
    let given = if own.is_default() { "no value".into() } else { format!("`{own}`") };
    (!running.is_default() && running.keys() != own.keys()).then(|| {
        format!("runs with the cluster's `{running}` for {ENCRYPT_TO}, but is given {given}")
    })
}

/// Checks that the `peers` of a configuration file still match the members. Otherwise an empty
/// directory with that file could not meet them, or could found a cluster without some of them.
/// Returns the expected ids and the given ids if they differ.
fn stale_peers(id: NodeId, members: &Members, written: &GivenSettings) -> Option<(String, String)> {
    let peers = written.values.get("peers");
    let is_from_file = peers.is_none_or(|given| given.file.is_some());
    // A standby needs `join`. But a voter with `join` depends on one address, which may be gone
    // when the voter needs it.
    let join = written.values.get("join");
    let may_join = join.is_some_and(|given| given.file.is_none() || !members.is_voter(id));
    if written.files.configuration.is_empty() || !is_from_file || may_join {
        return None;
    }
    let peers = peers.into_iter().flat_map(|given| given.text.split([' ', ',']));
    let peers = peers.filter_map(|peer| peer.parse::<PeerAddress>().ok());
    let given: BTreeSet<NodeId> = peers.map(|peer| peer.id).chain([id]).collect();
    // The voters need not name a standby.
    let expected =
        members.ids().filter(|member| given.contains(member) || !members.is_demoted(*member));
    let expected: BTreeSet<NodeId> = expected.collect();
    let list = |ids: &BTreeSet<NodeId>| Vec::from_iter(ids.iter().map(NodeId::to_string)).join(" ");
    (given != expected).then(|| (list(&expected), list(&given)))
}

/// The difference between the cluster's users and those that the node declares.
pub fn of_users(shared: &Shared) -> Option<String> {
    let Ok(file) = declared_users::declared(&shared.config) else {
        return Some("has an ACL file that is missing or has a mistake".into());
    };
    let users = shared.store.users().get();
    // `user` lines that were deleted together with an upgrade or a restore have revoked no user.
    let has_file = !shared.config.further.given.files.configuration.is_empty();
    let file = file.or_else(|| {
        (has_file && users.are_declared(shared.boot.incarnation())).then(AclFile::default)
    })?;
    // ACL LOAD marks a `default` with `nopass` as *waiving* the node's password. The file matches
    // with or without that mark.
    let waived = file.clone().with_waiver(shared.server_info.password_digest());
    if !users.differ_from(&file) || !users.differ_from(&waived) {
        return None;
    }
    let running = users.iter().map(|(name, _)| name).filter(|name| *name != Users::DEFAULT);
    let names: BTreeSet<&str> = running.chain(file.rules.keys().map(String::as_str)).collect();
    let differ = |name: &str| match (users.get(name), file.rules.get(name)) {
        (Some(user), Some(rules)) if user.rules() == rules[..] => None,
        (Some(_), Some(_)) => Some(format!("`{name}` has other rules")),
        (Some(_), None) => Some(format!("`{name}` is only in the cluster")),
        (None, _) => Some(format!("`{name}` is only declared")),
    };
    let shown: Vec<String> = names.into_iter().filter_map(differ).take(USERS_SHOWN_MAX).collect();
    Some(format!("declares other users than the cluster has: {}", shown.join(", ")))
}

/// The settings and limits for which other members have announced other values. `uniform` has this
/// node's values of the settings that all members should share.
pub fn from_peers(shared: &Shared, uniform: &[(&str, String)]) -> Differences {
    let peers = shared.core.peers().1.into_iter();
    let announced: Vec<_> = peers.map(|peer| (peer, shared.contacts.settings(peer))).collect();
    let mut found = Differences::new();
    // `differing` returns the text of a peer's value if that value counts as different.
    let mut compare = |name: &str, own: &str, differing: &dyn Fn(&str) -> Option<String>| {
        let of_peer = |(peer, settings): &(NodeId, HashMap<String, String>)| {
            Some(format!("{peer} has `{}`", differing(settings.get(name)?)?))
        };
        let others: Vec<String> = announced.iter().filter_map(of_peer).collect();
        if !others.is_empty() {
            let text = format!("has `{own}` for {name}, but {}", others.join(" and "));
            found.insert(name.into(), text);
        }
    };
    // Once the cluster has encryption keys, each node compares its file with those keys instead.
    let lacks_keys = shared.store.metadata().encryption().is_default();
    let keys = lacks_keys.then(|| (ENCRYPT_TO, shared.config.encrypt_to().unwrap_or_default()));
    for (name, own) in uniform.iter().chain(&keys) {
        compare(name, own, &|other| (other != own).then(|| other.into()));
    }
    let shown = |bytes| if bytes == 0 { "0".into() } else { size(bytes) };
    for (name, own) in shared.data_limits() {
        let differing =
            |other: &str| other.parse().ok().filter(|bytes| !is_near(own, *bytes)).map(shown);
        compare(name, &shown(own), &differing);
    }
    found
}

/// True if two limits differ by at most a tenth. The default of `maxmemory` follows the machine's
/// memory, and machines of one type report slightly different sizes.
fn is_near(one: u64, other: u64) -> bool {
    one.abs_diff(other) <= one.max(other) / 10
}
