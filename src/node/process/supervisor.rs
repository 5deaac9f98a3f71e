//! Tells systemd that the node is ready and alive, by the protocol of `sd_notify`. Each message is
//! a datagram to the socket that `NOTIFY_SOCKET` names. Without that variable nothing is sent.
//!
//! Not supported: sockets of virtual machines (`vsock:`). The crate sd-notify would save half of
//! this file, but it does not support abstract sockets, and it waits for a manager that does not
//! read.

use std::env;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};
use nodesync_base::platform::sockets::abstract_address;

use crate::threading::receiver::SleepingReceiver;

/// The longest time that a thread waits for a manager that does not read.
const SEND_TIMEOUT: Duration = Duration::from_millis(100);

/// The shortest time between two updates of the text in `systemctl status`.
const STATUS_INTERVAL: Duration = Duration::from_secs(5);

/// The stack of the thread `watchdog`. Under `ulimit` its addresses count while the data loads.
const FEEDER_STACK_BYTES: usize = 128 << 10;

/// The service manager, if there is one.
#[derive(Debug, Default)]
pub struct Supervisor {
    socket: Option<(UnixDatagram, SocketAddr)>,
    /// The manager ends the process after this time without a sign of life.
    watchdog: Option<Duration>,
}

impl Supervisor {
    /// The service manager that the environment variables name.
    pub fn of_environment() -> Supervisor {
        let Some(name) = env::var_os("NOTIFY_SOCKET") else { return Supervisor::default() };
        let number = |name| env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
        // A process that was started by a service inherits the variables, but is not watched
        // itself.
        let is_watched =
            number("WATCHDOG_PID").is_none_or(|process| process == u64::from(std::process::id()));
        let watchdog = number("WATCHDOG_USEC").filter(|micros| *micros > 0 && is_watched);
        match Supervisor::at(&name, watchdog.map(Duration::from_micros)) {
            Ok(supervisor) => supervisor,
            Err(error) => {
                let name = name.display();
                log::warn!(target: "NodeSync", "No reports to NOTIFY_SOCKET={name}: {error}");
                Supervisor::default()
            }
        }
    }

    fn at(name: &OsStr, watchdog: Option<Duration>) -> io::Result<Supervisor> {
        let address = match name.as_bytes() {
            [b'@', name @ ..] => abstract_address(name)?,
            [b'/', ..] => SocketAddr::from_pathname(name)?,
            _ => return Err(io::Error::other("neither a path nor an abstract name")),
        };
        let socket = UnixDatagram::unbound()?;
        socket.set_write_timeout(Some(SEND_TIMEOUT))?;
        Ok(Supervisor { socket: Some((socket, address)), watchdog })
    }

    /// Sends a message such as `READY=1`.
    pub fn tell(&self, message: &str) {
        let Some((socket, address)) = &self.socket else { return };
        if let Err(error) = socket.send_to_addr(message.as_bytes(), address) {
            log::warn!(target: "NodeSync", "The service manager does not take {message}: {error}");
        }
    }

    /// Sends a sign of life (`WATCHDOG=1`), if the manager expects them.
    pub fn feed(&self) {
        if self.watchdog.is_some() {
            self.tell("WATCHDOG=1");
        }
    }

    /// Starts the thread `watchdog`, which gives signs of life until the result is dropped. `None`
    /// if the manager expects none.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn feed_in_background(self: &Arc<Self>) -> io::Result<Option<WatchdogThread>> {
        if self.watchdog.is_none() {
            return Ok(None);
        }
        let (supervisor, (end, ended)) = (Arc::clone(self), bounded(1));
        let builder = thread::Builder::new().name("watchdog".into()).stack_size(FEEDER_STACK_BYTES);
        let thread = builder.spawn(move || _ = supervisor.watchdog().next(&ended, || {}))?;
        Ok(Some(WatchdogThread { end, thread: Some(thread) }))
    }

    /// The watchdog for a thread. If that thread hangs, the manager ends the process.
    pub fn watchdog(&self) -> Watchdog<'_> {
        // Half of the time, as sd_watchdog_enabled(3) recommends.
        let interval = self.watchdog.map(|timeout| timeout / 2);
        // The first sign is due at once: the previous one may be a whole interval old already.
        Watchdog { supervisor: self, interval, due: Instant::now() }
    }
}

/// Feeds the watchdog for as long as this value lives, whatever the other threads do.
pub struct WatchdogThread {
    end: Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for WatchdogThread {
    fn drop(&mut self) {
        let _ = self.end.send(());
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Sends signs of life for one thread: while the thread waits for work, and between two pieces of
/// work. If the thread hangs in its work, the signs stop.
pub struct Watchdog<'a> {
    supervisor: &'a Supervisor,
    /// The time between two signs. `None` if the manager expects none.
    interval: Option<Duration>,
    due: Instant,
}

impl Watchdog<'_> {
    /// Waits for the next piece of work. Returns `None` if there will be no more.
    ///
    /// Calls `check` before each sign of life. `check` should block if another part of the node
    /// hangs, so that the signs stop then too.
    pub fn next<T>(&mut self, work: &Receiver<T>, check: impl Fn()) -> Option<T> {
        let mut work = SleepingReceiver::new(work);
        let Some(interval) = self.interval else { return work.recv().ok() };
        loop {
            let now = Instant::now();
            if now >= self.due {
                check();
                self.supervisor.feed();
                self.due = now + interval;
            }
            match work.recv_deadline(self.due) {
                Err(RecvTimeoutError::Timeout) => {}
                received => return received.ok(),
            }
        }
    }
}

/// The text in `systemctl status`.
#[derive(Default)]
pub struct StatusLine {
    told: String,
    looked_at: Option<Instant>,
}

impl StatusLine {
    /// Updates the text if it has changed, but not too often.
    pub fn refresh(&mut self, supervisor: &Supervisor, present: impl FnOnce() -> String) {
        let is_due = self.looked_at.is_none_or(|at| at.elapsed() >= STATUS_INTERVAL);
        if supervisor.socket.is_none() || !is_due {
            return;
        }
        self.looked_at = Some(Instant::now());
        let line = present();
        if line != self.told {
            supervisor.tell(&format!("STATUS={line}"));
            self.told = line;
        }
    }
}

#[cfg(test)]
mod tests {
    use crossbeam_channel::unbounded;

    use super::*;

    const WATCHDOG_TIMEOUT: Duration = Duration::from_millis(20);

    /// A manager's socket with an abstract name, which needs no file, and the node's side of it.
    fn connected(test: &str) -> (UnixDatagram, Supervisor) {
        let name = format!("@nodesync-{}-{test}", std::process::id());
        let manager = UnixDatagram::bind_addr(&abstract_address(&name.as_bytes()[1..]).unwrap());
        (manager.unwrap(), Supervisor::at(name.as_ref(), Some(WATCHDOG_TIMEOUT)).unwrap())
    }

    fn heard(manager: &UnixDatagram) -> io::Result<String> {
        let mut message = [0; 64];
        let len = manager.recv(&mut message)?;
        Ok(String::from_utf8_lossy(&message[..len]).into())
    }

    #[test]
    fn a_thread_that_waits_for_work_gives_signs_of_life() {
        let (manager, supervisor) = connected("idle");
        let (end, work) = bounded::<()>(0);
        std::thread::scope(|scope| {
            scope.spawn(|| assert_eq!(supervisor.watchdog().next(&work, || {}), None));
            for _ in 0..5 {
                assert_eq!(heard(&manager).unwrap(), "WATCHDOG=1");
            }
            drop(end);
        });
    }

    #[test]
    fn a_thread_that_is_stuck_gives_none_until_it_takes_the_next_piece_of_work() {
        let (manager, supervisor) = connected("stuck");
        let (sender, work) = unbounded();
        sender.send(7).unwrap();
        let mut watchdog = supervisor.watchdog();
        std::thread::sleep(WATCHDOG_TIMEOUT);
        manager.set_nonblocking(true).unwrap();
        assert_eq!(heard(&manager).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        assert_eq!(watchdog.next(&work, || {}), Some(7));
        assert_eq!(heard(&manager).unwrap(), "WATCHDOG=1");
    }

    #[test]
    fn a_thread_that_takes_over_gives_its_first_sign_at_once() {
        let (manager, mut supervisor) = connected("first");
        supervisor.watchdog = Some(Duration::from_secs(3600));
        let (sender, work) = unbounded();
        sender.send(7).unwrap();
        assert_eq!(supervisor.watchdog().next(&work, || {}), Some(7));
        manager.set_nonblocking(true).unwrap();
        assert_eq!(heard(&manager).unwrap(), "WATCHDOG=1");
    }

    #[test]
    fn a_feeder_gives_signs_until_it_is_dropped() {
        let (manager, supervisor) = connected("feeder");
        let supervisor = Arc::new(supervisor);
        let feeder = supervisor.feed_in_background().unwrap();
        for _ in 0..5 {
            assert_eq!(heard(&manager).unwrap(), "WATCHDOG=1");
        }
        drop(feeder);
        assert_eq!(Arc::strong_count(&supervisor), 1, "its thread would hide a node that hangs");
    }

    #[test]
    fn a_socket_of_another_kind_is_refused_in_words() {
        for name in ["", "notify", "vsock:2:1234"] {
            let error = Supervisor::at(name.as_ref(), None).unwrap_err();
            assert_eq!(error.to_string(), "neither a path nor an abstract name", "{name}");
        }
    }
}
