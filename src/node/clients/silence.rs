//! Decides how long an unauthenticated connection may be silent before the node closes it.
//!
//! After a failover all clients connect at once, and each waits for the handshakes of the others,
//! at both ends. Closing them would only make them return. But connections that never log in must
//! not keep out a peer, which waits behind them in the listener's backlog. So the rule depends on
//! how far a connection has come, and on how short the node is of connections.
//!
//! A connection is *silent* since its latest [`Progress`]. Single bytes do not count, so a client
//! gains nothing by trickling.

use std::time::{Duration, Instant};

/// The longest silence of an unauthenticated connection, unless it is one of a large [`Crowd`].
pub const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The least time for an answer across a network, with one retransmission.
const ANSWER_TIME: Duration = Duration::from_secs(1);

/// The least time for a first message, which needs no round trip.
const FIRST_MESSAGE_TIME: Duration = Duration::from_millis(20);

/// The time that one process of a crowd may spend on each of its other connections. A handshake
/// with P-384 can take a Python client half of that.
const CROWD_TIME_PER_CONNECTION: Duration = Duration::from_millis(10);

/// A full node closes silent connections at one in this time. It then works through a whole backlog
/// in a second, which is half the time that a peer waits for its handshake.
const TURNOVER_TIME_PER_CONNECTION: Duration = Duration::from_micros(250);

/// How far an unauthenticated connection has come. The node closes them in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Progress {
    /// The connection has got its last reply.
    Closing,
    /// No whole message has arrived.
    Connected,
    /// A part of a TLS hello has arrived.
    HelloBegun,
    /// The node has answered a command.
    Answered,
    /// The hello of TLS or of a peer has arrived.
    Handshaking,
    /// The TLS handshake is complete, and the first message is missing.
    Secured,
}

/// The reason for closing silent connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pressure {
    /// More connections are unauthenticated than their share of `maxclients`.
    AboveShare,
    /// The node cannot accept another connection.
    Exhausted,
}

/// The number of unauthenticated connections, at present and at its recent peak.
#[derive(Clone, Copy, Debug, Default)]
pub struct Crowd {
    present: usize,
    /// The last clients of a crowd have waited for all the others, although few are left by then.
    peak: usize,
    /// Until then `peak` does not fall.
    ends_at: Option<Instant>,
}

impl Crowd {
    /// Takes in that `count` connections are unauthenticated.
    pub fn observe(&mut self, now: Instant, count: usize) {
        self.present = count;
        if count >= self.peak || self.ends_at.is_none_or(|end| end <= now) {
            self.peak = count;
            self.ends_at = Some(now + self.turn_time());
        }
    }

    /// The time in which one process serves each of these connections once.
    fn turn_time(self) -> Duration {
        CROWD_TIME_PER_CONNECTION * u32::try_from(self.peak).unwrap_or(u32::MAX)
    }

    /// The longest silence of one of these connections.
    pub fn login_timeout(self) -> Duration {
        self.turn_time().max(LOGIN_TIMEOUT)
    }
}

impl Progress {
    /// All values, in their order.
    pub const ALL: [Progress; 6] = [
        Progress::Closing,
        Progress::Connected,
        Progress::HelloBegun,
        Progress::Answered,
        Progress::Handshaking,
        Progress::Secured,
    ];

    /// The silence after which a connection may be closed.
    pub fn silence_max(self, pressure: Pressure, crowd: Crowd) -> Duration {
        use Progress::{Answered, Closing, Connected, Handshaking, HelloBegun, Secured};
        let turnover =
            TURNOVER_TIME_PER_CONNECTION * u32::try_from(crowd.present).unwrap_or(u32::MAX);
        match (pressure, self) {
            (Pressure::AboveShare, HelloBegun | Handshaking | Secured) => crowd.login_timeout(),
            (Pressure::AboveShare, Closing | Connected | Answered) => {
                crowd.turn_time().max(ANSWER_TIME)
            }
            (Pressure::Exhausted, Closing | Connected | HelloBegun) => {
                turnover.clamp(FIRST_MESSAGE_TIME, LOGIN_TIMEOUT)
            }
            (Pressure::Exhausted, Answered | Handshaking | Secured) => {
                turnover.clamp(ANSWER_TIME, LOGIN_TIMEOUT)
            }
        }
    }
}
