//! A crossbeam `Receiver` spins and yields before it sleeps. That pays if the next message is
//! microseconds away, but a node's threads mostly wait for a sync or a round trip: the spinning
//! took a fifth of the apply thread's time. A `Select` over one receiver sleeps at once.

use std::time::Instant;

use crossbeam_channel::{Receiver, RecvError, RecvTimeoutError, Select};

/// Receives from a channel without spinning. Creating one allocates, so a loop should keep it.
pub struct SleepingReceiver<'a, T> {
    receiver: &'a Receiver<T>,
    select: Select<'a>,
}

impl<'a, T> SleepingReceiver<'a, T> {
    pub fn new(receiver: &'a Receiver<T>) -> SleepingReceiver<'a, T> {
        let mut select = Select::new();
        select.recv(receiver);
        SleepingReceiver { receiver, select }
    }

    /// Waits for a message, like [`Receiver::recv`].
    pub fn recv(&mut self) -> Result<T, RecvError> {
        self.select.select().recv(self.receiver)
    }

    /// Waits for a message until the deadline, like [`Receiver::recv_deadline`].
    pub fn recv_deadline(&mut self, deadline: Instant) -> Result<T, RecvTimeoutError> {
        let ready = self.select.select_deadline(deadline).map_err(|_| RecvTimeoutError::Timeout)?;
        Ok(ready.recv(self.receiver)?)
    }

    /// Waits for a message or the channel's end, and takes nothing. False at the deadline.
    pub fn is_ready_by(&mut self, deadline: Instant) -> bool {
        self.select.ready_deadline(deadline).is_ok()
    }
}
