//! The text of the file `identity`, which says which node of which cluster a data directory belongs
//! to, so that a node never goes on with another node's state. A person can read it:
//! ```text
//! format = 3
//! cluster = nodesync
//! members = 5000 5001 5002
//! node = 5000
//! peers = 5001=10.0.0.2:5001 5002=10.0.0.3:5002
//! incarnation = 1234567890123456789
//! boot = 1763800000000
//! earlier = 1763700000000 1763600000000
//! founding = 7f3a09c41b5d2e68
//! founded = 1763500000000
//! log = begun
//! crc32 = 89abcdef
//! ```
//! `members` are the founders of the cluster; the log knows who has come and gone since. `peers`
//! are the addresses on the latest command line that had any, for a start without them.
//! `incarnation` is a random number from the directory's creation. A node that returns with an
//! empty directory has another one, and so cannot pass for the node that voted and acknowledged
//! before. `boot` is the number of the latest start and grows with each one. `earlier` lists the
//! numbers before it, the latest first: peers recognise an old copy of the directory by a start
//! that is missing there. `founding` and `founded` are the cluster's id and the time of its
//! founding in milliseconds since 1970, once the node knows them. `log = none` stands there until
//! the log has its first record: only after that is a missing log a lost one. (Without the line,
//! the log has begun.) The checksum in the last line covers all lines before it.
//!
//! `format` is one more than the cluster's feature level, as far as the node knows it. So a program
//! that does not know the level refuses the directory in words. Format 1 has neither `earlier` nor
//! the cluster id; a start rewrites it.

use nodesync_base::types::{Founding, Level, NodeId};

/// The newest format that this program knows.
pub(super) const FORMAT: u32 = format_at(Level::NEWEST);

/// The number of starts that the file lists. A copy that is older than that many starts is still
/// recognised, as long as a peer has met one of those that it lacks.
const STARTS_MAX: usize = 32;

/// The format of a directory whose cluster is at this feature level.
pub(super) const fn format_at(level: Level) -> u32 {
    level.0 as u32 + 1
}

/// The node that a data directory belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster's name: one line of text.
    pub cluster: String,
    /// The members that found the cluster, ascending. Ignored if the directory exists: it has its
    /// own list.
    pub members: Vec<NodeId>,
    /// This node.
    pub node: NodeId,
}

/// The contents of an identity file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct IdentityFile {
    pub format: u32,
    /// The cluster's name with control characters escaped, so that it fits on its line.
    pub cluster: String,
    /// Ascending, separated by spaces.
    pub members: String,
    pub node: NodeId,
    /// Words without spaces.
    pub peers: Vec<String>,
    pub incarnation: u64,
    pub boot: u64,
    /// The starts before it, the latest first.
    pub earlier: Vec<u64>,
    pub founding: Option<Founding>,
    /// True if the log has had a record.
    pub log_has_begun: bool,
}

/// Why a text is no identity that this program can use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unusable {
    /// Of this later format.
    Newer(u32),
    Damaged,
}

/// The ids in ascending order, separated by spaces.
fn ascending(ids: &[NodeId]) -> String {
    let mut ids = ids.to_vec();
    ids.sort_unstable();
    Vec::from_iter(ids.iter().map(NodeId::to_string)).join(" ")
}

impl IdentityFile {
    /// The file of a new directory, before its first start.
    pub fn new(identity: &Identity, incarnation: u64) -> IdentityFile {
        IdentityFile {
            format: format_at(Level::FIRST),
            cluster: identity.cluster.escape_debug().to_string(),
            members: ascending(&identity.members),
            node: identity.node,
            peers: Vec::new(),
            incarnation,
            boot: 0,
            earlier: Vec::new(),
            founding: None,
            log_has_begun: false,
        }
    }

    /// Begins the start with this number, which is larger than any before it.
    pub fn start(&mut self, boot: u64) {
        if self.boot > 0 {
            self.earlier.insert(0, self.boot);
            self.earlier.truncate(STARTS_MAX - 1);
        }
        self.boot = boot;
    }

    /// The members that the cluster was founded with, ascending.
    pub fn founders(&self) -> Vec<NodeId> {
        let ids = self.members.split_whitespace().filter_map(|id| id.parse().ok());
        ids.map(NodeId).collect()
    }

    /// Replaces the founders.
    pub fn set_founders(&mut self, founders: &[NodeId]) {
        self.members = ascending(founders);
    }

    /// True if no program can have run here that ignores the recorded range of segments.
    pub fn has_segment_range(&self) -> bool {
        self.format >= format_at(Level::SEGMENT_RANGE)
    }

    /// The listed starts, ascending; the last one is the present one.
    pub fn boots(&self) -> Vec<u64> {
        self.earlier.iter().rev().copied().chain([self.boot]).collect()
    }

    /// Reads a file.
    pub fn parse(text: &str) -> Result<IdentityFile, Unusable> {
        // The format comes before the checksum: a later format may have another one.
        match field(text, "format").and_then(|format| format.parse().ok()) {
            Some(format @ 1..=FORMAT) => {
                IdentityFile::parse_fields(text, format).ok_or(Unusable::Damaged)
            }
            Some(found) if found > FORMAT => Err(Unusable::Newer(found)),
            _ => Err(Unusable::Damaged),
        }
    }

    fn parse_fields(text: &str, format: u32) -> Option<IdentityFile> {
        let (body, checksum) = text.split_at(text.rfind("crc32 = ")?);
        if checksum != checksum_line(body) {
            return None;
        }
        let number = |name| field(body, name)?.parse::<u64>().ok();
        let (incarnation, boot) = (number("incarnation")?, number("boot")?);
        // No directory is created with incarnation 0, and the largest boots leave none for the next
        // start.
        if incarnation == 0 || boot >= u64::MAX - 1 {
            return None;
        }
        let words = |name| {
            let words = field(body, name).unwrap_or_default().split_whitespace();
            words.map(str::to_owned).collect::<Vec<_>>()
        };
        let members = field(body, "members")?;
        let ids: Vec<u32> = members.split(' ').map(|id| id.parse().ok()).collect::<Option<_>>()?;
        let written: Vec<String> = ids.iter().map(u32::to_string).collect();
        if !ids.is_sorted_by(|a, b| a < b) || written.join(" ") != members {
            return None;
        }
        let founding = match field(body, "founding") {
            Some(id) => Some(Founding { id: Founding::parse_id(id)?, at_ms: number("founded")? }),
            None => None,
        };
        Some(IdentityFile {
            format,
            cluster: field(body, "cluster")?.to_owned(),
            members: members.to_owned(),
            node: NodeId(field(body, "node")?.parse().ok()?),
            peers: words("peers"),
            incarnation,
            boot,
            earlier: words("earlier")
                .iter()
                .map(|boot| boot.parse().ok())
                .collect::<Option<_>>()?,
            founding,
            log_has_begun: field(body, "log") != Some("none"),
        })
    }

    pub fn text(&self) -> String {
        let IdentityFile { format, cluster, members, node, incarnation, boot, .. } = self;
        let log = if self.log_has_begun { "begun" } else { "none" };
        let earlier: Vec<String> = self.earlier.iter().map(u64::to_string).collect();
        let (earlier, peers) = (earlier.join(" "), self.peers.join(" "));
        let mut text = format!(
            "format = {format}\ncluster = {cluster}\nmembers = {members}\nnode = {node}\n\
             peers = {peers}\nincarnation = {incarnation}\nboot = {boot}\nearlier = {earlier}\n\
             log = {log}\n"
        );
        if let Some(Founding { id, at_ms }) = self.founding {
            text.push_str(&format!("founding = {id:016x}\nfounded = {at_ms}\n"));
        }
        text.push_str(&checksum_line(&text));
        text
    }
}

fn checksum_line(body: &str) -> String {
    format!("crc32 = {:08x}\n", crc32fast::hash(body.as_bytes()))
}

fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let mut fields = text.lines().filter_map(|line| line.split_once(" = "));
    fields.find(|(key, _)| *key == name).map(|(_, value)| value)
}
