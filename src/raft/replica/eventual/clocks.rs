//! Trust in this node's wall clock. A clock that runs ahead would give its writes versions that win
//! over later writes of all nodes that have not seen them.
//!
//! Three rules protect the versions:
//!
//! - The wall clock must advance with the monotonic clock. A jump is believed only if the new time
//!   is confirmed by as many peers as make a majority together with this node. In a cluster of one
//!   or two members there may be no peer to ask. Then a jump is believed once it has lasted: the
//!   machine has slept, or its clock was set.
//! - Of the live members, more must show this node's time than another one (this node counts for
//!   itself). Otherwise it stamps nothing, and neither its clock nor its drained claims enter the
//!   log, until the clocks agree again. A heartbeat may be late, so requests wait for a moment
//!   before they are refused; after its start a node waits until it has heard enough peers, or
//!   suspects them. A last survivor believes its own clock.
//! - Versions that a last survivor has stamped by a clock that was far ahead stay out of the log,
//!   beyond [`Settings::version_lead_max`](crate::replica::Settings::version_lead_max). They would
//!   push all later versions ahead. A node that holds some stamps nothing while it hears peers.
//!
//! Versions ahead of a clock that the majority confirms are no reason to refuse anything: new
//! versions continue from them ([`HybridClock`](nodesync_base::clock::HybridClock)).

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{MemoryLimit, Rejected, Stamp, UnixTime, Version};

use super::Eventual;
use crate::replica::peers::Peers;
use crate::replica::raft::Raft;
use crate::replica::{Effects, Event, quorum};

/// The time for which a doubt must last before requests are refused.
const CERTAIN_AFTER: Duration = Duration::from_secs(1);

/// The time for which a wall clock must show a new time before a node without live peers believes
/// it. One wrong reading would let keys expire for good.
const STEP_LASTS: Duration = Duration::from_millis(100);

/// The interval between two reports of the same trouble.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// Versions that are this far ahead of the clock are reported.
const AHEAD_REPORTED: Duration = Duration::from_secs(60);

/// The doubts about this node's clock.
#[derive(Debug, Default)]
pub(super) struct Skew {
    /// The moment since which too many peers have contradicted this node's clock.
    since: Option<Now>,
    /// True once the doubt has lasted.
    certain: bool,
    reported_at: Option<Now>,
    /// True while the wall clock shows a time that is not believed.
    jumped: bool,
    /// The moment since which it has shown that time, and the length of the jump in microseconds.
    step: Option<(Now, i64)>,
    /// True once it was reported that versions are ahead of the clock.
    is_ahead: bool,
    /// True once more members have shown this node's time than may show another one.
    was_confirmed: bool,
}

impl Skew {
    /// True if this node's clock may be wrong.
    pub fn is_doubted(&self) -> bool {
        self.since.is_some()
    }

    /// True if requests must wait: a doubt may pass, or the peers' clocks are not known yet.
    pub fn is_open(&self) -> bool {
        (self.is_doubted() && !self.certain) || !self.was_confirmed
    }

    /// True if the doubt has lasted.
    pub fn is_certain(&self) -> bool {
        self.certain
    }

    /// True if the wall clock has been ahead of the believed time by the same length for a while.
    fn has_lasted(&mut self, now: Now, by: i64, offset_max: Duration) -> bool {
        match self.step {
            Some((since, first)) if u128::from(first.abs_diff(by)) <= offset_max.as_micros() => {
                now.since(since) >= STEP_LASTS
            }
            _ => {
                self.step = Some((now, by));
                false
            }
        }
    }

    /// True if trouble should be reported now. Limits the reports to one in each interval.
    pub fn should_report(&mut self, now: Now) -> bool {
        let is_due = self.reported_at.is_none_or(|at| now.since(at) >= REPORT_INTERVAL);
        if is_due {
            self.reported_at = Some(now);
        }
        is_due
    }
}

impl Eventual {
    /// Takes in a reading of the wall clock, in microseconds.
    pub fn wall_clock(
        &mut self,
        now: Now,
        wall: u64,
        raft: &Raft,
        peers: &Peers,
        effects: &mut Effects,
    ) {
        self.shown = (now, wall);
        let Clocks { agree, differ, unheard } = self.clocks_of_peers(now, wall, peers);
        let voters = raft.members().voters();
        let offset_max = self.clock_offset_max;
        // A node cannot confirm its own jump, …
        let is_confirmed = agree > 0 && agree + 1 >= quorum::majority(voters);
        let mut jump = self.clock.set(now, wall, is_confirmed);
        // … but in a cluster of one or two members there may be no other node to confirm it.
        let has_no_witness = voters <= 2 && agree + differ + unheard == 0;
        if let Err(by) = jump
            && has_no_witness
        {
            if !self.skew.has_lasted(now, by, offset_max) {
                return;
            }
            jump = self.clock.set(now, wall, true);
            effects.events.push(Event::ClockFollowed { by });
        }
        // After the clock was set back, waiting requests would look younger than they are.
        if jump == Ok(true) {
            self.forwarded.forget_waiting();
        }
        let skew = &mut self.skew;
        if let Err(by) = jump
            && (skew.should_report(now) || !skew.jumped)
        {
            effects.events.push(Event::ClockJumped { by });
        }
        skew.jumped = jump.is_err();
        skew.step = skew.step.filter(|_| skew.jumped);
        self.compare_clocks(now, peers, effects);
        self.report_ahead(now, effects);
    }

    /// Compares this node's clock with the clocks in the peers' heartbeats.
    pub fn compare_clocks(&mut self, now: Now, peers: &Peers, effects: &mut Effects) {
        let own = self.clock.wall(now);
        let Clocks { agree, differ, unheard } = self.clocks_of_peers(now, own, peers);
        let last = self.clock.last();
        let barred = self.clock.ahead(now, last).filter(|_| agree + differ > 0);
        let skew = &mut self.skew;
        // This node counts for itself; a tie is a doubt.
        skew.was_confirmed |= agree + 1 > differ + unheard;
        if agree + 1 > differ && barred.is_none() {
            skew.since = None;
            skew.certain = false;
            return;
        }
        let was_certain = skew.certain;
        skew.certain = now.since(*skew.since.get_or_insert(now)) >= CERTAIN_AFTER;
        if skew.certain && (skew.should_report(now) || !was_certain) {
            effects.events.push(match barred {
                Some(ahead) => Event::VersionsBarred { ahead },
                None => Event::ClockDoubted { members: differ },
            });
        }
    }

    /// Reports versions that are far ahead of the clock, once for each time that they get there.
    fn report_ahead(&mut self, now: Now, effects: &mut Effects) {
        let ahead = Duration::from_micros(self.clock.micros_ahead(now));
        let skew = &mut self.skew;
        if ahead >= AHEAD_REPORTED && !skew.is_ahead && !skew.is_doubted() {
            effects.events.push(Event::VersionsAhead { ahead: ahead.as_micros() as u64 });
            skew.is_ahead = true;
        }
        skew.is_ahead &= ahead >= AHEAD_REPORTED / 2;
    }

    /// The time on this node's wall clock, believed or not, in microseconds since 1970. Heartbeats
    /// carry it, so that nodes whose machines have all slept can confirm each other's jumps.
    pub fn shown_clock(&self, now: Now) -> u64 {
        let (at, wall) = self.shown;
        wall.saturating_add(now.since(at).as_micros() as u64)
    }

    /// The time that this node believes less the one that its wall clock shows, in microseconds. 0
    /// unless the wall clock has jumped.
    pub fn clock_correction(&self, now: Now) -> i64 {
        let believed = self.clock.wall(now);
        let shown = self.shown_clock(now);
        believed.wrapping_sub(shown).cast_signed()
    }

    /// `Ok` if a version that this node holds may enter the log ahead of its turn. A version of a
    /// wrong clock would push all later versions of the log ahead.
    pub fn trust(&self, now: Now, version: Version) -> Result<(), Rejected> {
        let Eventual { skew, clock, .. } = self;
        let is_sound = !skew.is_doubted() && clock.ahead(now, version.tick()).is_none();
        if is_sound { Ok(()) } else { Err(Rejected::ClockSkew) }
    }

    /// Advances the time of the log for the next entry of this leader.
    pub fn advance_log_time(&mut self, now: Now) {
        let wall = self.undoubted_wall(now);
        self.log_clock.next(now, wall);
    }

    /// The leader's stamp for a batch entry with this limit. It has the latest time of the log.
    pub fn entry_stamp(&mut self, now: Now, memory: MemoryLimit) -> Stamp {
        // A doubted clock must not push the versions of the log ahead of all other clocks.
        let trusted = !self.skew.is_doubted();
        let version = Version::new(self.clock.next(now, trusted), Version::LOG);
        let time = UnixTime(self.log_clock.latest());
        Stamp { version, time, memory }
    }

    /// The time that an entry of this node would get now.
    pub fn entry_time(&self, now: Now) -> UnixTime {
        UnixTime(self.log_clock.time(now, self.undoubted_wall(now)))
    }

    /// The believed time in microseconds since 1970, unless this node's clock may be wrong.
    pub(super) fn undoubted_wall(&self, now: Now) -> Option<u64> {
        (!self.skew.is_doubted()).then(|| self.clock.wall(now))
    }

    /// Compares the clocks of the live peers with the time `wall`, in microseconds.
    fn clocks_of_peers(&self, now: Now, wall: u64, peers: &Peers) -> Clocks {
        let offset_max = self.clock_offset_max.as_micros() as u64;
        let mut clocks = Clocks::default();
        for (_, peer) in peers.counted().filter(|(_, peer)| peer.is_alive()) {
            match peer.wall_clock(now) {
                None => clocks.unheard += 1,
                Some(clock) if clock.abs_diff(wall) <= offset_max => clocks.agree += 1,
                Some(_) => clocks.differ += 1,
            }
        }
        clocks
    }
}

/// The live peers, by the time on their clocks.
#[derive(Debug, Default)]
struct Clocks {
    /// Those that show a given time.
    agree: usize,
    /// Those that show another one.
    differ: usize,
    /// Those that are taken for alive and were not heard yet.
    unheard: usize,
}
