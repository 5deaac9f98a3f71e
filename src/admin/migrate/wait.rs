//! The waits for a replica, in both directions: while its master is written, and after the fence.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::admin::failure::Failure;

/// The time between two requests while writers wait.
pub const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A master is fenced only once its replica lags less than this: writers wait for the rest.
const LAG_MAX: Duration = Duration::from_millis(500);

/// The time between two lines of progress.
pub const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);

/// Set by a signal during a switch.
static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// A link from a master to its replica.
pub trait Replication {
    /// A position in the master's writes.
    type Goal;

    /// The master's present position.
    fn goal(&mut self) -> Result<Self::Goal, Failure>;

    /// Compares the replica with such a position. Fails if the link cannot recover.
    fn state(&mut self, goal: &mut Self::Goal) -> Result<LinkState, Failure>;

    /// Advice for a link that stays down.
    fn advice(&self) -> String;
}

/// How far a link is on its way to a position of its master.
pub enum LinkState {
    /// The replica has all writes up to that position.
    Reached,
    /// The link is busy with this activity.
    Working(String),
    /// The master prepares a full copy, which may still be refused.
    Preparing,
    /// The link makes no progress, for this reason. It may recover by itself.
    Down(String),
}

impl LinkState {
    /// The words for a link that has not reached its goal.
    fn activity(self) -> Option<String> {
        match self {
            LinkState::Reached => None,
            LinkState::Preparing => Some("the full copy is being prepared".into()),
            LinkState::Working(text) | LinkState::Down(text) => Some(text),
        }
    }
}

/// Waits until a replica is close behind its master, however long a working link needs. Fails once
/// the link has been down for `timeout`.
pub fn catch_up(link: &mut impl Replication, timeout: Duration) -> Result<(), Failure> {
    let (mut down_for, mut shown_at) = (Duration::ZERO, Instant::now());
    let (mut goal, mut goal_at) = (link.goal()?, Instant::now());
    loop {
        check_interrupt()?;
        let asked_at = Instant::now();
        let state = link.state(&mut goal)?;
        match &state {
            LinkState::Down(reason) if down_for > timeout => {
                return Err(Failure::refused(format!("{reason}\n{}", link.advice())));
            }
            LinkState::Working(_) => down_for = Duration::ZERO,
            _ => {}
        }
        let is_down = matches!(state, LinkState::Down(_));
        let Some(activity) = state.activity() else { return Ok(()) };
        if shown_at.elapsed() > PROGRESS_INTERVAL {
            eprintln!("{activity}");
            shown_at = Instant::now();
        }
        if goal_at.elapsed() > LAG_MAX {
            (goal, goal_at) = (link.goal()?, Instant::now());
        }
        std::thread::sleep(LAG_MAX / 10);
        if is_down {
            down_for += asked_at.elapsed();
        }
    }
}

/// The time in which writers wait for a switch.
#[derive(Clone, Copy)]
pub struct Pause {
    since: Instant,
    /// The length after which writers get their master back.
    pub timeout: Duration,
}

impl Pause {
    /// A pause that begins now.
    pub fn begin(timeout: Duration) -> Pause {
        Pause { since: Instant::now(), timeout }
    }

    /// Its length so far, in milliseconds.
    pub fn millis(self) -> u128 {
        self.since.elapsed().as_millis()
    }

    /// Fails if the writers must get their master back, although this activity is unfinished.
    pub fn check(self, activity: &str) -> Result<(), Failure> {
        check_interrupt()?;
        if self.since.elapsed() > self.timeout {
            return Err(Failure::refused(format!("--timeout has passed: {activity}")));
        }
        Ok(())
    }

    /// Waits until a replica has the last write of its fenced master, and returns that position.
    pub fn drain<R: Replication>(self, link: &mut R) -> Result<R::Goal, Failure> {
        let mut last = link.goal()?;
        while let Some(activity) = link.state(&mut last)?.activity() {
            self.check(&activity)?;
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(last)
    }
}

/// Lets a signal fail the next check, so that the tool can lift its fences.
pub fn catch_signals() -> Result<(), Failure> {
    let handled = ctrlc::set_handler(|| IS_INTERRUPTED.store(true, Ordering::Relaxed));
    handled.map_err(|error| Failure::io(format!("cannot handle signals: {error}")))
}

/// Fails after such a signal.
pub fn check_interrupt() -> Result<(), Failure> {
    if IS_INTERRUPTED.load(Ordering::Relaxed) {
        return Err(Failure::refused("interrupted"));
    }
    Ok(())
}
