//! A store while its cluster follows a Redis or Valkey (REPLICAOF).
//!
//! **Only the source writes.** Writes of clients are refused where they are applied, so the log
//! decides, and not a node that lags. Eventual writes that reach the log meanwhile are dropped.
//!
//! **Only the source expires and evicts keys.** It sends a DEL or an HDEL for each. Its writes run
//! at time 0, so a PEXPIREAT that comes late still finds its key. Readers go by the log's time, and
//! do not see expired keys, as on a replica of Redis.
//!
//! **A part of a copy is never read.** Until a full copy is whole, reads get LOADING.
//!
//! **A fence only refuses.** It keeps the data, and the eventual writes on their way to the log.
//!
//! **A late REPLICAOF changes nothing** if it names its revision: see [`Switchover`].

use std::mem;
use std::sync::Arc;

use nodesync_base::codec::Malformed;
use nodesync_base::types::groups::GroupStep;
use nodesync_base::types::libraries::Libraries;
use nodesync_base::types::{
    Database, Index, LinkStatus, Outcome, Progress, Source, join_host_port,
};
use nodesync_commands::table::{Reply, excerpt};
use nodesync_commands::{
    Command, FollowStep, Keyspace, Scope, Scripted, SourceBatch, SourceChange, error,
};
use nodesync_search::Catalog;

use super::batch::Batch;
use super::keyspace::BatchKeyspace;
use crate::{Store, Switchover};

const HOLDS_DATA: &str = "ERR this cluster holds data, which the full copy would replace: send \
    FLUSHALL and FUNCTION FLUSH first, or keep the data and use nodesync import --follow";

const HAS_GROUPS: &str = "ERR this cluster has several groups: use nodesync import --follow";

const HAD_GROUPS: &str = "ERR after the removal of a group REPLICAOF needs feature level 9: \
    upgrade all nodes, or use nodesync import --follow";

const FENCES_GROUPS: &str = "ERR this cluster has several groups, and a fence holds only one";

const IS_FOLLOWING: &str = "ERR this cluster follows a source, and refuses writes already";

const IS_COPYING: &str = "ERR the full copy is not complete: wait for source_sync_in_progress:0 in \
    INFO, or delete the part that has come with REPLICAOF NO ONE FORCE";

const IS_STOPPED: &str = "ERR the link has stopped, so writes of the source are missing: see \
    source_error in INFO, or accept the loss with REPLICAOF NO ONE FORCE";

impl Batch<'_> {
    /// The outcome of a command that may not run while the cluster follows a source.
    #[cold]
    pub fn refusal_while_following(&self, command: &Command<'_>) -> Option<Outcome> {
        let rejected = self.store.following.refusal(command)?;
        // The last group of a cluster still gets calls: from its own nodes, and from removed ones.
        if self.keys.layout.is_some() {
            let step: Option<&GroupStep> =
                if let Command::Group(group) = command { Some(&group.step) } else { None };
            match (command, step) {
                // Each of their commands is judged by itself.
                (Command::Foreign(_), _) | (_, Some(GroupStep::Scripts { .. })) => return None,
                (_, Some(GroupStep::Clear(_))) => return Some(rejected.into()),
                (_, None | Some(GroupStep::Admit { .. } | GroupStep::Transaction(_))) => {}
                // Without a second group, no other step changes keys.
                (_, Some(_)) => return None,
            }
        }
        Some(match command {
            // As for a changed key, the scripts run again, and then meet the refusal themselves.
            Command::Scripted(_) | Command::Group(_) => Outcome::Nil,
            _ => rejected.into(),
        })
    }

    /// Takes a step in following a source.
    pub fn follow(&mut self, step: &FollowStep<'_>) -> Result<Outcome, Malformed> {
        if self.keys.stage.is_some() {
            return Err(Malformed("step of a source within a transaction"));
        }
        let source = self.store.following.source().map(Arc::unwrap_or_clone);
        let mut control = LinkControl { store: self.store, keys: &mut self.keys };
        Ok(match (step, source) {
            (&FollowStep::Start { ref host, port }, former) => {
                control.change(&SourceChange::Start { host: host.clone(), port }, None, former)
            }
            (&FollowStep::Fence { ref host, port }, former) => {
                control.change(&SourceChange::Fence { host: host.clone(), port }, None, former)
            }
            (&FollowStep::End { is_forced }, former) => {
                control.change(&SourceChange::End { is_forced }, None, former)
            }
            (FollowStep::AtRevision { revision, change }, former) => {
                control.change(change, Some(*revision), former)
            }
            (_, None) => Outcome::Nil,
            (_, Some(source)) if !source.needs_link() => Outcome::Nil,
            (FollowStep::Claim, Some(source)) => {
                // This is the index of the entry that is being applied.
                let link = self.store.applied() + 1;
                control.set_status(Source { link, ..source }, LinkStatus::connecting());
                Outcome::Integer(link.cast_signed())
            }
            (FollowStep::Report { link, status }, Some(source)) if *link == source.link => {
                control.set_status(source, status.clone());
                Outcome::Done
            }
            // A deposed leader's batch may reach the log after those of its successor.
            (FollowStep::Apply(batch), Some(source))
                if batch.link == source.link && batch.from == source.progress =>
            {
                let time = mem::take(&mut self.keys.accounting.totals.time);
                let behind_since = source.behind_since.or(Some(time));
                let outcome = self.apply_batch(batch, Source { behind_since, ..source });
                self.keys.accounting.totals.time = time;
                outcome?
            }
            (FollowStep::Report { .. } | FollowStep::Apply(_), Some(_)) => Outcome::Nil,
        })
    }
}

/// The steps that bring no writes of the source: REPLICAOF, and the reports of the link.
struct LinkControl<'b, 'a> {
    store: &'a Store,
    keys: &'b mut BatchKeyspace<'a>,
}

impl LinkControl<'_, '_> {
    /// REPLICAOF, with the revision that it names.
    fn change(
        &mut self,
        change: &SourceChange,
        named: Option<Index>,
        former: Option<Source>,
    ) -> Outcome {
        let Switchover { mut revision, mut kept_replica } = self.store.following.switchover();
        if named.is_some_and(|named| named != revision) {
            let text = format!("{} {revision} is the present revision", SourceChange::STALE);
            return Outcome::Error(text.as_bytes().into());
        }
        // This is the index of the entry that is being applied.
        let next = self.store.applied() + 1;
        let outcome = match change {
            SourceChange::Start { host, port } | SourceChange::Copy { host, port } => {
                kept_replica = None;
                let copies_anew = matches!(change, SourceChange::Copy { .. });
                // The data under a fence is the cluster's own, so no copy may replace it.
                self.start(host, *port, former.filter(|it| !it.is_fence()), copies_anew)
            }
            SourceChange::Fence { host, port } => self.fence(host, *port, former),
            SourceChange::End { is_forced } => {
                // An operator's own command gives the way back up.
                if named.is_none() {
                    kept_replica = None;
                }
                former.map_or(Outcome::Done, |source| self.end(&source, *is_forced))
            }
            SourceChange::Keep { host, port } => {
                kept_replica = Some(join_host_port(host, *port));
                Outcome::Done
            }
            SourceChange::Renew => Outcome::Integer(next.cast_signed()),
            SourceChange::Check => Outcome::Done,
        };
        if named.is_none() || matches!(change, SourceChange::End { .. } | SourceChange::Renew) {
            revision = next;
        }
        if self.keys.level.rules().has_source_revisions && !matches!(outcome, Outcome::Error(_)) {
            *self.store.following.switchover.write() = Switchover { revision, kept_replica };
        }
        outcome
    }

    /// `REPLICAOF host port`.
    fn start(
        &mut self,
        host: &str,
        port: u16,
        former: Option<Source>,
        copies_anew: bool,
    ) -> Outcome {
        let holds_data =
            self.keys.accounting.totals.stats.keys > 0 || !self.store.libraries().is_empty();
        let (progress, behind_since, full_copies) = match former {
            None if self.keys.layout.as_ref().is_some_and(|it| !it.is_last_group()) => {
                return error(HAS_GROUPS);
            }
            None if self.keys.layout.is_some() && !self.keys.level.rules().has_drained_groups => {
                return error(HAD_GROUPS);
            }
            None if holds_data => return error(HOLDS_DATA),
            None => (Progress::Nothing, None, 0),
            // The store lacks a write before its offset, so only a full copy can mend it.
            Some(it) if it.is_stopped() || copies_anew => {
                (Progress::EMPTIED, it.behind_since, it.full_copies)
            }
            Some(it) if it.host == host && it.port == port => return Outcome::Done,
            // A promoted replica of the former source continues its stream.
            Some(it) => (it.progress, it.behind_since, it.full_copies),
        };
        let host = host.to_owned();
        let status = LinkStatus::Up;
        let source = Source { host, port, link: 0, status, progress, behind_since, full_copies };
        self.set_status(source, LinkStatus::connecting());
        Outcome::Done
    }

    /// `REPLICAOF host port FENCE`.
    fn fence(&self, host: &str, port: u16, former: Option<Source>) -> Outcome {
        if former.is_some_and(|it| !it.is_fence()) {
            return error(IS_FOLLOWING);
        }
        if self.keys.layout.as_ref().is_some_and(|it| !it.is_last_group()) {
            return error(FENCES_GROUPS);
        }
        self.store.following.replace(Some(Source::fence(host.to_owned(), port)), || {});
        Outcome::Done
    }

    /// `REPLICAOF NO ONE [FORCE]`.
    fn end(&mut self, source: &Source, is_forced: bool) -> Outcome {
        let is_partial = matches!(source.progress, Progress::Copying { .. });
        if !is_forced && source.is_stopped() {
            return error(IS_STOPPED);
        }
        if !is_forced && is_partial {
            return error(IS_COPYING);
        }
        let store = self.store;
        store.following.replace(None, || {
            if is_partial {
                self.keys.flush(None, None);
                store.metadata.libraries.set(Arc::default());
                store.published.set_sizes(self.keys.accounting);
            }
        });
        Outcome::Done
    }

    /// Sets the status of a link that brings no batches.
    fn set_status(&self, source: Source, status: LinkStatus) {
        let behind_since = source.behind_since.or(Some(self.keys.accounting.time()));
        self.store.following.replace(Some(Source { status, behind_since, ..source }), || {});
    }
}

/// The writes of the source.
impl Batch<'_> {
    /// Applies the next batch of a source, which counts as behind until then.
    fn apply_batch(
        &mut self,
        batch: &SourceBatch<'_>,
        source: Source,
    ) -> Result<Outcome, Malformed> {
        // The source has done these commands, so no budget of work or loads may refuse them.
        self.keys.memory_limit.load = u32::MAX;
        if self.admission().admit_transaction(batch.commands, false).is_err() {
            return Ok(self.keys.capacity().oom_outcome());
        }
        let store = self.store;
        let begins_copy = batch.to == Progress::EMPTIED;
        if begins_copy {
            // Readers must know before the first key goes.
            store
                .following
                .replace(Some(Source { progress: Progress::EMPTIED, ..source.clone() }), || {});
        }
        // The same on every replica, whoever waits for the outcome.
        let were_wanted = self.keys.replies.set_wanted(false);
        let failure = self.atomically(|applying| {
            let failure = applying.write_all(batch.commands);
            // A copy brings no indexes, so its flush spares those that the operator has made.
            if let Some(stage) = applying.keys.stage.as_mut().filter(|_| begins_copy) {
                stage.catalog = None;
            }
            failure
        });
        self.keys.replies.set_wanted(were_wanted);
        let mut failure = failure?;
        if !batch.libraries.is_empty() {
            let mut libraries = Libraries::clone(&store.libraries());
            batch.libraries.iter().for_each(|change| libraries.change(change));
            if libraries.fit() {
                store.metadata.libraries.set(Arc::new(libraries));
            } else {
                failure = Some("the libraries of functions exceed their limits".into());
            }
        }
        let next = Source {
            progress: batch.to.clone(),
            full_copies: source.full_copies + u64::from(begins_copy),
            behind_since: source.behind_since.filter(|_| batch.is_behind || failure.is_some()),
            status: failure.map_or(LinkStatus::Up, LinkStatus::Stopped),
            ..source
        };
        // DBSIZE must count the last keys of a copy once that is whole.
        store.following.replace(Some(next), || store.published.set_sizes(self.keys.accounting));
        Ok(Outcome::Done)
    }

    /// Does the writes of a source. Returns the first failure in words: the source sends only
    /// commands that have succeeded there, so the data differ from then on.
    fn write_all(&mut self, commands: &[u8]) -> Result<Option<String>, Malformed> {
        let mut first_failure = None;
        for command in Command::decode_all(commands) {
            let command = command?;
            if !command.is_write() {
                return Err(Malformed("read of a source"));
            }
            let outcome = match command.scope() {
                Scope::NamedKeys | Scope::AllKeys(_) | Scope::Metadata => self.write(&command),
                Scope::Control
                    if let Command::Scripted(it @ Scripted::Publish { .. }) = &command =>
                {
                    self.scripted(it)?
                }
                Scope::Envelope(_) | Scope::Cleanup | Scope::Control | Scope::Preamble => {
                    return Err(Malformed("command of a source"));
                }
            };
            let outcome = match (&command, outcome) {
                // It reports a refused sample among the others, as after too many compactions.
                (Command::TsMAdd(_), Outcome::All(each)) => each
                    .into_iter()
                    .find(|it| matches!(it, Outcome::Error(_)))
                    .unwrap_or(Outcome::Done),
                (_, outcome) => outcome,
            };
            // This cluster lacks the indexes that are older than its copy, or has them by hand.
            let is_harmless = matches!(&outcome, Outcome::Error(text)
                if str::from_utf8(text).is_ok_and(Catalog::is_moot));
            if matches!(outcome, Outcome::Failed(_) | Outcome::Error(_)) && !is_harmless {
                first_failure.get_or_insert_with(|| describe_failure(&command, outcome));
            }
        }
        Ok(first_failure)
    }
}

fn describe_failure(command: &Command<'_>, outcome: Outcome) -> String {
    let mut place = None;
    command.for_each_key(&mut |name| {
        let (database, key) = Database::split(name);
        place.get_or_insert_with(|| format!(" to '{}' in database {database}", excerpt(key)));
    });
    let error = match Reply::of(outcome) {
        Reply::Error(text) => text.into_owned(),
        Reply::Unserved(unserved) => unserved.to_string(),
        _ => String::new(),
    };
    format!("a write{} has failed here: {error}", place.unwrap_or_default())
}
