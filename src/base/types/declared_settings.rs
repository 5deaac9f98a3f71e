//! The settings of the whole cluster that each node also has in its file, and the rule by which a
//! node's start changes them. `declarations.rs` tells an edited value from an old one. This file
//! adds the members: a missing line counts only once all of them lack it.

use std::collections::BTreeMap;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::declarations::{Declaration, Declarations};
use super::{Level, Metadata, NodeId};
use crate::codec::{ByteForm, byte_form, owned_form};

/// The digest of a node that has no value: it never had one, or the setting was withdrawn since.
pub(super) const NO_VALUE: u64 = 0;

/// Beyond this many records of members, those of former members are dropped. Dropping them at once
/// would let a node that has not heard of a new member drop that one's record.
const MEMBERS_KEPT: usize = 1024;

/// A setting that belongs to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClusterSetting {
    /// `maxmemory-policy`. Its value is the byte form of [`super::EvictionPolicies`].
    EvictionPolicy,
    /// `encrypt-to`. Its value is the byte form of [`super::Encryption`].
    EncryptTo,
    /// `requirepass`. Its value is the SHA-256 digest of the password.
    Password,
    /// `maxmemory-quota`. Its value is the byte form of [`super::Quotas`].
    Quota,
}

impl ClusterSetting {
    /// All of them.
    pub const ALL: &[ClusterSetting] = &[
        ClusterSetting::EvictionPolicy,
        ClusterSetting::EncryptTo,
        ClusterSetting::Password,
        ClusterSetting::Quota,
    ];

    /// True if the cluster withdraws the setting once every member has started without it.
    fn ends_when_absent(self) -> bool {
        match self {
            ClusterSetting::EvictionPolicy | ClusterSetting::Password | ClusterSetting::Quota => {
                true
            }
            // One failed template reaches all members, and plain text cannot be called back.
            ClusterSetting::EncryptTo => false,
        }
    }
}

/// A member of any group. A restored group has another log, and so other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterMember {
    /// The id of its group's founding.
    pub log: u64,
    /// Its id in that group.
    pub id: NodeId,
}

/// The value with which a member has started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingDeclaration {
    /// The setting.
    pub setting: ClusterSetting,
    /// The member.
    pub member: ClusterMember,
    /// The incarnation of its data directory. A replacement has the same id, but not this number.
    pub directory: u64,
    /// `None` if it has started without the setting.
    pub value: Option<Bytes>,
    /// The digest of a value that it has declared and dropped below this feature level.
    pub dropped: Option<u64>,
    /// The other members of all groups.
    pub others: Vec<ClusterMember>,
}

/// The meaning of a declaration. Each setting decides which of these replace its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It is no news: the member returns to its value, follows an edit, or has just joined.
    Noted,
    /// It is the first value that any member declares, in a new cluster or after an upgrade.
    Initial,
    /// Only former members have declared values, as after a restore, and never this one.
    Restored,
    /// Only former members have declared values, and this one too. The file may be an old one.
    Outdated,
    /// The operator has edited the value.
    Edit,
    /// Every member has started without the setting.
    Withdrawn,
}

/// The declarations of all settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeclaredSettings(BTreeMap<ClusterSetting, History>);

/// The declarations of one setting.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct History {
    /// A start without the setting leaves the node's value here, so its return is no edit.
    values: Declarations,
    starts: BTreeMap<ClusterMember, Start>,
}

/// The latest start of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Start {
    directory: u64,
    has_value: bool,
}

byte_form!(enum ClusterSetting { 0 EvictionPolicy, 1 EncryptTo, 2 Password, 3 Quota });
byte_form!(struct ClusterMember { log, id });
byte_form!(struct SettingDeclaration { setting, member, directory, value, dropped, others });
owned_form!(SettingDeclaration);
byte_form!(DeclaredSettings(BTreeMap<ClusterSetting, History>));
byte_form!(struct History { values, starts });
byte_form!(struct Start { directory, has_value });

impl SettingDeclaration {
    fn start(&self) -> Start {
        Start { directory: self.directory, has_value: self.value.is_some() }
    }
}

impl DeclaredSettings {
    /// True if the node with this data directory has ever declared the setting, or its absence.
    pub fn knows_node(&self, setting: ClusterSetting, directory: u64) -> bool {
        self.latest_of(setting, directory).is_some()
    }

    /// The digest of the latest value that the node with this data directory has declared.
    pub fn latest_of(&self, setting: ClusterSetting, directory: u64) -> Option<u64> {
        self.0.get(&setting)?.values.latest_of(directory)
    }

    /// True if any node has declared this value.
    pub fn knows_value(&self, setting: ClusterSetting, value: &[u8]) -> bool {
        self.0.get(&setting).is_some_and(|it| it.values.digests().any(|it| it == xxh3_64(value)))
    }

    /// The verdict that [`DeclaredSettings::declare`] would return. `None` if the cluster has
    /// recorded this declaration already.
    pub fn judge(&self, declared: &SettingDeclaration) -> Option<Verdict> {
        self.0.get(&declared.setting).unwrap_or(&History::default()).judge(declared)
    }

    /// Records a declaration. A repeated one changes nothing.
    pub fn declare(&mut self, declared: &SettingDeclaration) -> Verdict {
        let Some(verdict) = self.judge(declared) else { return Verdict::Noted };
        self.0.entry(declared.setting).or_default().record(declared, verdict);
        verdict
    }
}

impl History {
    fn judge(&self, declared: &SettingDeclaration) -> Option<Verdict> {
        let latest = self.values.latest_of(declared.directory);
        match declared.value.as_deref().map(xxh3_64) {
            Some(digest) if latest != Some(digest) => Some(self.judge_value(declared, digest)),
            None if self.is_abandoned(declared) => Some(Verdict::Withdrawn),
            _ if self.starts.get(&declared.member) == Some(&declared.start()) => None,
            _ => Some(Verdict::Noted),
        }
    }

    /// Judges a value that differs from the node's latest one.
    fn judge_value(&self, declared: &SettingDeclaration, digest: u64) -> Verdict {
        let is_known = self.values.digests().any(|it| it == digest);
        let mut others = self.starts_of(&declared.others);
        match self.values.latest_of(declared.directory) {
            None if self.values.digests().all(|it| it == NO_VALUE) => Verdict::Initial,
            // A new member's file may be older than any change, so the others speak for it.
            None if others.any(|it| self.has_had_value(it)) => Verdict::Noted,
            None if is_known => Verdict::Outdated,
            None => Verdict::Restored,
            // The operator adds a forgotten line, perhaps from an old template.
            Some(NO_VALUE) if is_known && others.any(|it| it.has_value) => Verdict::Noted,
            Some(_) if self.values.is_news(declared.directory, digest) => Verdict::Edit,
            Some(_) => Verdict::Noted,
        }
    }

    /// True if this start without the setting completes its removal from all files.
    fn is_abandoned(&self, declared: &SettingDeclaration) -> bool {
        let lacks_value = |member| self.starts.get(member).is_some_and(|it| !it.has_value);
        let all_lack_value = declared.others.iter().all(lacks_value);
        // Files that never had the line remove nothing: a restore must keep the backup's value.
        let own = self.values.latest_of(declared.directory).or(declared.dropped);
        let is_edit = own.is_some_and(|digest| digest != NO_VALUE)
            || self.starts_of(&declared.others).any(|it| self.has_had_value(it));
        declared.setting.ends_when_absent() && all_lack_value && is_edit
    }

    fn starts_of(&self, members: &[ClusterMember]) -> impl Iterator<Item = Start> {
        members.iter().filter_map(|member| self.starts.get(member).copied())
    }

    fn has_had_value(&self, start: Start) -> bool {
        self.values.latest_of(start.directory).is_some_and(|digest| digest != NO_VALUE)
    }

    fn record(&mut self, declared: &SettingDeclaration, verdict: Verdict) {
        let (node, latest) = (declared.directory, self.values.latest_of(declared.directory));
        let given = declared.value.as_deref().map(xxh3_64);
        let digest = given.or(latest).or(declared.dropped).unwrap_or(NO_VALUE);
        if latest != Some(digest) {
            let was_loaded = !matches!(verdict, Verdict::Noted | Verdict::Outdated);
            self.values.remember(Declaration { node, digest, was_loaded });
        }
        if self.starts.len() > MEMBERS_KEPT {
            self.starts.retain(|member, _| declared.others.contains(member));
        }
        self.starts.insert(declared.member, declared.start());
        if verdict == Verdict::Withdrawn {
            // From now on the return of the line is an edit, at any member.
            let others = self.starts_of(&declared.others).map(|it| it.directory);
            for node in Vec::from_iter(others.chain([node])) {
                self.values.remember(Declaration { node, digest: NO_VALUE, was_loaded: false });
            }
        }
    }
}

impl Metadata for DeclaredSettings {
    const LEVEL: Level = Level::DECLARED_SETTINGS;
    const TRIGGERS_GOSSIP: bool = true;

    type Local = ();

    fn digest(&self) -> u64 {
        if self.0.is_empty() { 0 } else { xxh3_64(&self.to_bytes()) }
    }

    /// Their number has a limit of its own.
    fn memory(&self) -> usize {
        0
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Edit, Initial, Noted, Outdated, Restored, Withdrawn};
    use super::*;

    /// Plays starts. The last digit of a directory is its member's id, and its hundreds are the
    /// log. `members` has the ids at that moment, and an empty value stands for a missing line.
    fn play(setting: ClusterSetting, starts: &[(&str, u64, &'static str, Verdict, &str)]) {
        let mut all = DeclaredSettings::default();
        for &(members, directory, value, verdict, case) in starts {
            let member_of = |id| ClusterMember { log: directory / 100, id: NodeId(id) };
            let member = member_of(directory as u32 % 10);
            let members = members.chars().map(|it| member_of(it.to_digit(10).unwrap()));
            let others = members.filter(|it| *it != member).collect();
            let value = Some(Bytes::from(value)).filter(|it| !it.is_empty());
            let declared =
                SettingDeclaration { setting, member, directory, value, dropped: None, others };
            assert_eq!(all.declare(&declared), verdict, "{case}");
            assert_eq!(all.judge(&declared), None, "{case}");
            assert_eq!(DeclaredSettings::from_bytes(&all.to_bytes()).unwrap(), all, "{case}");
        }
    }

    #[test]
    fn a_missing_line_is_an_edit_once_every_member_lacks_it() {
        play(
            ClusterSetting::EvictionPolicy,
            &[
                ("123", 1, "a", Initial, "the first start"),
                ("123", 1, "", Noted, "the others have not started yet"),
                ("123", 2, "a", Noted, "a peer"),
                ("123", 3, "a", Noted, "the last peer"),
                ("123", 2, "", Noted, "two of three lack it"),
                ("123", 1, "a", Noted, "it returns unchanged"),
                ("123", 3, "", Noted, "each has lacked it, but not all at once"),
                ("123", 1, "", Withdrawn, "all lack it"),
                ("123", 2, "a", Edit, "it returns after its withdrawal"),
                ("123", 3, "a", Noted, "a peer follows"),
                ("123", 2, "", Noted, "one member still has it"),
                ("12", 1, "", Withdrawn, "that member is removed"),
            ],
        );
    }

    #[test]
    fn new_and_restored_members_withdraw_nothing_and_bring_no_old_value_back() {
        play(
            ClusterSetting::EvictionPolicy,
            &[
                ("12", 1, "a", Initial, "the first start"),
                ("12", 2, "a", Noted, "its peer"),
                ("12", 1, "b", Edit, "an edit"),
                ("12", 2, "a", Noted, "an unchanged file"),
                ("12", 12, "c", Noted, "a replacement with another value"),
                ("123", 3, "", Noted, "a new member without the line"),
                ("123", 3, "a", Noted, "it gets an old file"),
                ("123", 3, "d", Edit, "it gets a new value"),
                ("1", 101, "", Noted, "a restore without the line"),
                ("1", 201, "a", Outdated, "a restore with an old file"),
                ("1", 301, "e", Restored, "a restore with a newer file"),
            ],
        );
    }

    #[test]
    fn no_missing_line_withdraws_the_key() {
        play(
            ClusterSetting::EncryptTo,
            &[("1", 1, "a", Initial, "the first start"), ("1", 1, "", Noted, "all lack it")],
        );
    }
}
