//! The driver of a client that is blocked on keys, without all that only a busy client needs.

use std::mem;
use std::time::Duration;

use nodesync_base::clock::Now;

use super::popping::PopWait;
use super::waiting::RunWait;
use super::{InFlight, SessionDriver};
use crate::connection::session::ParkedSession;

/// A [`SessionDriver`] after [`Next::WaitWhileOpen`](super::Next::WaitWhileOpen).
pub struct ParkedDriver {
    session: ParkedSession,
    popping: Box<PopWait>,
    request_timeout: Duration,
    launched: Now,
    has_stamped: bool,
}

impl SessionDriver {
    /// Moves the state out of a driver that only waits in the queues of keys. What stays behind is
    /// of no further use. `None` if the driver has other work, and then it is unchanged.
    pub fn park(&mut self) -> Option<ParkedDriver> {
        if !self.is_blocked_on_keys() || !self.has_no_requests() {
            return None;
        }
        let session = self.cx.session.park()?;
        let RunWait::Pop(popping) = mem::take(&mut self.waiting) else {
            unreachable!("only a pop is blocked on keys");
        };
        let (request_timeout, launched) = (self.cx.request_timeout, self.cx.launched);
        let has_stamped = self.cx.has_stamped;
        Some(ParkedDriver { session, popping, request_timeout, launched, has_stamped })
    }

    /// True if no request is in flight, and none is about to be sent.
    pub(super) fn has_no_requests(&self) -> bool {
        let resends = self.retry.is_some() || self.refused.is_some() || self.loads.is_some();
        let is_sending = self.in_flight() != InFlight::Nothing || self.has_later_runs();
        !resends && !is_sending && self.cx.is_between_runs()
    }
}

impl ParkedDriver {
    /// The memory that it points to, with its entries in the queues of keys.
    pub fn own_bytes(&self) -> usize {
        self.session.own_bytes() + self.popping.own_bytes()
    }

    /// The driver, which waits for the same element.
    pub fn unpark(self) -> SessionDriver {
        let mut driver = SessionDriver::new(self.session.unpark(), self.request_timeout);
        driver.waiting = RunWait::Pop(self.popping);
        (driver.cx.launched, driver.cx.has_stamped) = (self.launched, self.has_stamped);
        driver
    }
}
