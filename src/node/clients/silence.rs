//! Decides how long an unauthenticated connection may be silent before the node closes it.
//!
//! After a failover all clients connect at once, and each waits for the handshakes of the others,
//! at both ends. Closing them would only make them return. But connections that never log in must
//! not keep out a peer, which waits behind them in the listener's backlog. So the rule depends on
//! how far a connection has come, and on how short the node is of connections.
//!
//! A connection is *silent* since its latest [`Progress`]. Single bytes do not count, so a client
//! gains nothing by trickling.

use std::time::Duration;

/// The longest silence of an unauthenticated connection.
pub const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The least time for an answer across a network, with one retransmission.
const ANSWER_TIME: Duration = Duration::from_secs(1);

/// The least time for a first message, which needs no round trip.
const FIRST_MESSAGE_TIME: Duration = Duration::from_millis(20);

/// The time that one process of a crowd may spend on each of its other connections.
const CROWD_TIME_PER_CONNECTION: Duration = Duration::from_millis(2);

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

    /// The silence after which a connection may be closed, if `count` are unauthenticated.
    pub fn silence_max(self, pressure: Pressure, count: usize) -> Duration {
        use Progress::{Answered, Closing, Connected, Handshaking, HelloBegun, Secured};
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        let (least, per_connection) = match (pressure, self) {
            (Pressure::AboveShare, HelloBegun | Handshaking | Secured) => return LOGIN_TIMEOUT,
            (Pressure::AboveShare, Closing | Connected | Answered) => {
                (ANSWER_TIME, CROWD_TIME_PER_CONNECTION)
            }
            (Pressure::Exhausted, Closing | Connected | HelloBegun) => {
                (FIRST_MESSAGE_TIME, TURNOVER_TIME_PER_CONNECTION)
            }
            (Pressure::Exhausted, Answered | Handshaking | Secured) => {
                (ANSWER_TIME, TURNOVER_TIME_PER_CONNECTION)
            }
        };
        (per_connection * count).clamp(least, LOGIN_TIMEOUT)
    }
}
