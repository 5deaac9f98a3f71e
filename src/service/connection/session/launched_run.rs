//! A run as the driver sees it.

use nodesync_commands::Command;
use nodesync_protocol::command::{ScriptCall, Step};
use nodesync_protocol::connection::tracking::RunKeys;

use super::run::{Phase, Run};
use super::work::Work;

/// The commands that the driver has taken from a run, and has not answered yet.
#[derive(Clone, Copy)]
pub struct LaunchedRun<'a>(&'a Run);

impl<'a> LaunchedRun<'a> {
    #[inline]
    pub(super) fn of(run: &'a Run) -> LaunchedRun<'a> {
        LaunchedRun(run)
    }

    /// The number of the commands. Each needs one outcome or one reply.
    #[inline]
    pub fn command_count(self) -> usize {
        self.0.end().saturating_sub(self.0.answered())
    }

    /// The store commands among them, encoded. Empty for a write batch that was too long to copy.
    #[inline]
    pub fn encoded(self) -> &'a [u8] {
        self.0.unanswered()
    }

    /// The keys of the run, as far as the client's tracking needs them.
    #[inline]
    pub fn keys(self) -> &'a RunKeys {
        &self.0.keys
    }

    /// True if an earlier answer to the run has left these commands.
    #[inline]
    pub fn is_rest(self) -> bool {
        self.0.phase == Phase::Rest
    }

    /// True if they are all commands of the run.
    pub fn is_whole(self) -> bool {
        self.command_count() == self.0.len()
    }

    /// True if they rely on this group's log, as for a WATCH's states. They must be one request to
    /// this group, and only the session can send a part of them again.
    #[inline]
    pub fn has_pending_states(self) -> bool {
        self.0.next_pending().is_some_and(|position| position < self.0.end())
    }

    /// The commands as a [`Work::Write`], even if they only read. `None` for scripts, for a scan,
    /// and for a batch that was too long to keep.
    pub fn as_write(self) -> Option<Work> {
        (!self.0.has_scripts() && !self.encoded().is_empty()).then(|| self.0.as_write())
    }

    /// The command that reads the whole store, if there is one. It has a run of its own.
    #[inline]
    pub fn unlogged_read(self) -> Option<Command<'a>> {
        self.0.unlogged()
    }

    /// The reads, also one that stays out of the log. TYPE has the form that needs no value.
    pub fn reads(self) -> impl Iterator<Item = Command<'a>> {
        self.0.unlogged().into_iter().chain(self.0.reads())
    }

    /// Those reads, encoded for another group.
    pub fn reads_for_other_group(self) -> Vec<u8> {
        self.0.for_other_group()
    }

    /// True unless each step of the [`Work::Script`] only reads, or
    /// `has_no_writes` finds the flag of that name for its call.
    pub fn job_may_write(self, has_no_writes: impl Fn(&ScriptCall) -> bool) -> bool {
        let may_write = |step: &Step| match step {
            Step::Run(call) => !call.is_read_only && !has_no_writes(call),
            Step::Store(queued) => queued.command().is_write(),
            // As in Redis, the texts of scripts do not count as data.
            Step::Load(_) | Step::Flush => false,
            step => !step.is_read_only(),
        };
        self.0.steps().iter().any(may_write) || Command::any_changes_data(self.0.unanswered())
    }
}
