//! The operations by which a cluster follows a Redis or Valkey. `store/apply/follow.rs` applies
//! them, and `service/follow` makes all but those of REPLICAOF.

use nodesync_base::codec::{byte_form, owned_form};
use nodesync_base::types::libraries::LibraryChange;
use nodesync_base::types::{Index, LinkStatus, Progress};

use super::transaction::{decoded, needs_of_plain};
use crate::prelude::*;

/// A step in following a source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Follow<'a> {
    pub step: Box<FollowStep<'a>>,
}

/// What a [`Follow`] does. The outcome is `Done`; or `Nil` if a step of a link comes too late, and
/// nothing is done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FollowStep<'a> {
    /// `REPLICAOF host port`. An `Error` says why not
    Start { host: String, port: u16 },
    /// `REPLICAOF NO ONE [FORCE]`. An `Error` says why not
    End { is_forced: bool },
    /// A leader takes the link over → `Integer`, the number of its link
    Claim,
    /// The link is down or stopped
    Report { link: Index, status: LinkStatus },
    /// The next writes of the source, or `OUT_OF_MEMORY`
    Apply(SourceBatch<'a>),
    /// `REPLICAOF host port FENCE`. An `Error` says why not
    Fence { host: String, port: u16 },
    /// `REPLICAOF … REVISION revision`. An `Error` says why not
    AtRevision { revision: Index, change: SourceChange },
}

/// What REPLICAOF asks for. A change that names a revision leaves it as it is, unless it says
/// otherwise below. Any other change begins a new revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceChange {
    /// `host port`: the cluster follows this source.
    Start { host: String, port: u16 },
    /// `host port COPY`: the same, but it replaces its copy even if it could continue.
    Copy { host: String, port: u16 },
    /// `host port FENCE`: the cluster refuses writes.
    Fence { host: String, port: u16 },
    /// `NO ONE [FORCE]`: the cluster takes writes. It begins a new revision, so that an earlier
    /// `Start` or `Fence` cannot come after it.
    End { is_forced: bool },
    /// `host port KEEP`: this server is to stay a replica of the cluster.
    Keep { host: String, port: u16 },
    /// `RENEW`: only begins a new revision → `Integer`, that revision
    Renew,
    /// `CHECK`: changes nothing.
    Check,
}

impl SourceChange {
    /// The code of the error for a revision that is not the present one, which follows the code.
    pub const STALE: &str = "STALEREVISION";

    /// The step for this change; `None` if it needs a revision and has none.
    pub fn step(self, revision: Option<Index>) -> Option<FollowStep<'static>> {
        Some(match (self, revision) {
            (change, Some(revision)) => FollowStep::AtRevision { revision, change },
            (SourceChange::Start { host, port }, None) => FollowStep::Start { host, port },
            (SourceChange::Fence { host, port }, None) => FollowStep::Fence { host, port },
            (SourceChange::End { is_forced }, None) => FollowStep::End { is_forced },
            (_, None) => return None,
        })
    }

    /// The arguments of the REPLICAOF that asks for it.
    pub fn arguments(&self, revision: Option<Index>) -> Vec<String> {
        let at = |host: &String, port: &u16, option: Option<&str>| {
            [host.clone(), port.to_string()].into_iter().chain(option.map(String::from)).collect()
        };
        let mut words: Vec<String> = match self {
            SourceChange::Start { host, port } => at(host, port, None),
            SourceChange::Copy { host, port } => at(host, port, Some("COPY")),
            SourceChange::Fence { host, port } => at(host, port, Some("FENCE")),
            SourceChange::Keep { host, port } => at(host, port, Some("KEEP")),
            SourceChange::End { is_forced: false } => vec!["NO".into(), "ONE".into()],
            SourceChange::End { is_forced: true } => {
                vec!["NO".into(), "ONE".into(), "FORCE".into()]
            }
            SourceChange::Renew => vec!["RENEW".into()],
            SourceChange::Check => vec!["CHECK".into()],
        };
        words.extend(revision.into_iter().flat_map(|it| ["REVISION".into(), it.to_string()]));
        words
    }
}

/// Writes of a source. They are atomic for every reader, so a MULTI among them is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceBatch<'a> {
    pub link: Index,
    /// The batch applies only to a store with this progress, so it can neither repeat nor skip.
    pub from: Progress,
    pub to: Progress,
    /// True if the leader has received more.
    pub is_behind: bool,
    pub libraries: Vec<LibraryChange>,
    /// The encoded writes and publications.
    pub commands: &'a [u8],
}

const FOLLOW: u8 = FAMILY_TAG_MIN + 2;

encoding!(Follow<'a> = FOLLOW {} 0 { step });
bindings!(Follow<'_> {});
borrowed_form!(struct SourceBatch<'a> { link, from, to, is_behind, libraries, commands });
borrowed_form!(enum FollowStep<'a> {
    0 Start { host, port },
    1 End { is_forced },
    2 Claim,
    3 Report { link, status },
    4 Apply(batch),
    5 Fence { host, port },
    6 AtRevision { revision, change },
});
byte_form!(enum SourceChange {
    0 Start { host, port },
    1 Copy { host, port },
    2 Fence { host, port },
    3 End { is_forced },
    4 Keep { host, port },
    5 Renew,
    6 Check,
});
owned_form!(SourceChange);

impl<'a> FollowStep<'a> {
    /// The command that takes this step.
    pub fn command(self) -> Command<'a> {
        Follow { step: Box::new(self) }.into()
    }
}

impl<'a> Follow<'a> {
    fn commands(&self) -> &'a [u8] {
        if let FollowStep::Apply(batch) = &*self.step { batch.commands } else { &[] }
    }
}

impl<'a> Scoped<'a> for Follow<'a> {
    #[inline]
    fn scope(&self) -> Scope<'a> {
        Scope::Envelope(EnvelopeKind::Source(self.commands()))
    }

    fn for_each_key(&self, visit: &mut dyn FnMut(&'a [u8])) {
        // The store refuses a nested step where it is applied.
        let plain = decoded(self.commands()).filter(|it| !matches!(it, Command::Follow(_)));
        plain.for_each(|command| command.for_each_key(visit));
    }

    fn change_keys(&mut self, _: &mut dyn FnMut(&mut &'a [u8])) {
        unreachable!("its commands have their stored names already")
    }
}

impl<'a> Operation<'a> for Follow<'a> {
    access!(Write by store);

    fn needs(&self, visit: Needs<'_>) {
        needs_of_plain(self.commands(), visit);
    }

    /// The leader has checked the level of each command of a batch.
    fn properties(&self) -> Properties {
        let level = match *self.step {
            FollowStep::AtRevision { .. } => Level::SOURCE_REVISIONS,
            FollowStep::Fence { .. } => Level::FENCE,
            _ => Level::REPLICAOF,
        };
        Properties::new(level, self.cost_flags())
    }

    fn cost_flags(&self) -> CostFlags {
        Command::cost_flags_of_all(self.commands())
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.all(self.commands())
    }
}
