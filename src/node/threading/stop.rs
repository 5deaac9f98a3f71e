//! Stops all threads of a node, including those that are blocked on a socket.
//!
//! [`Stop`] holds a flag that every thread reads, the first failure, and the registered sockets.
//! Shutting down a socket frees the thread that reads or writes it.
//!
//! A stop has two steps. First, a signal or a failure *asks* for it, and current requests may still
//! finish. Then the flag is *set*, and every thread ends.
//!
//! The failure, a [`Fatal`], gives the process its exit code. A node may also stop in order to be
//! started again at once, which frees its memory.

use std::collections::HashMap;
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use nodesync_client::tls::TlsFileError;
use parking_lot::{Condvar, Mutex};

use super::kept_settings::KeptSettings;

/// The reason why a node cannot go on. Each kind has its exit code.
#[derive(Debug, thiserror::Error)]
pub enum Fatal {
    /// The disk holds or returns other data than were written (exit code 65).
    #[error("{0}")]
    Data(String),
    /// A disk or socket failed (exit code 74).
    #[error("{0}")]
    Io(String),
    /// The node was removed from its cluster (exit code 77).
    #[error("{0}")]
    Removed(String),
    /// The settings cannot be used (exit code 78).
    #[error("{0}")]
    Config(String),
    /// An invariant is broken, which is a bug (exit code 1).
    #[error("{0}")]
    Bug(String),
}

impl From<TlsFileError> for Fatal {
    fn from(error: TlsFileError) -> Fatal {
        Fatal::Config(error.to_string())
    }
}

impl Fatal {
    /// The exit code of the process, after sysexits.h.
    pub fn exit_code(&self) -> u8 {
        match self {
            Fatal::Data(_) => 65,
            Fatal::Io(_) => 74,
            Fatal::Removed(_) => 77,
            Fatal::Config(_) => 78,
            Fatal::Bug(_) => 1,
        }
    }
}

/// The stop signal of a node, which all its threads share.
#[derive(Debug, Default)]
pub struct Stop {
    stopped: AtomicBool,
    wants_restart: AtomicBool,
    /// True if the owner of the node starts it again when [`Stop::wants_restart`] is true.
    can_restart: bool,
    /// The values of CONFIG SET, which a restart passes on to the next `Stop`.
    pub settings: KeptSettings,
    /// The first failure.
    cause: Mutex<Option<Fatal>>,
    asked: Mutex<bool>,
    wake: Condvar,
    sockets: Mutex<HashMap<u64, Arc<TcpStream>>>,
    next_socket: AtomicU64,
}

/// Keeps a socket registered with [`Stop`] as long as this value lives.
pub struct Registered<'a> {
    stop: &'a Stop,
    id: u64,
}

impl Drop for Registered<'_> {
    fn drop(&mut self) {
        self.stop.sockets.lock().remove(&self.id);
    }
}

impl Stop {
    /// Creates a `Stop` for an owner that acts on [`Stop::wants_restart`]. Such a node also
    /// restarts to avoid holding a second copy of much data, and not only if that copy does not
    /// fit.
    pub fn restartable() -> Stop {
        Stop { can_restart: true, ..Stop::default() }
    }

    pub(crate) fn can_restart(&self) -> bool {
        self.can_restart
    }

    /// True once every thread must end.
    pub fn is_set(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }

    /// Asks for an orderly stop.
    pub fn ask(&self) {
        *self.asked.lock() = true;
        self.wake.notify_all();
    }

    /// Stops the node because of a failure. Keeps the first cause, and logs each.
    pub fn fail(&self, cause: Fatal) {
        log::error!(target: "FAILURE", "fatal: {cause}");
        self.cause.lock().get_or_insert(cause);
        self.ask();
    }

    /// Stops the node for a cause that a new start removes, unless it is stopping already.
    pub(crate) fn restart(&self, cause: Fatal) {
        if !self.wait_for(Duration::ZERO) {
            log::warn!(target: "NodeSync", "Restarting, because {cause}");
            self.wants_restart.store(true, Ordering::Relaxed);
            self.cause.lock().get_or_insert(cause);
            self.ask();
        }
    }

    /// True if the node has ended only to free its memory: start it again at once.
    pub fn wants_restart(&self) -> bool {
        self.wants_restart.load(Ordering::Relaxed)
    }

    /// True if the node stops because of a failure.
    pub fn has_failed(&self) -> bool {
        self.cause.lock().is_some()
    }

    /// Takes the first cause out, if there was a failure.
    pub fn take_cause(&self) -> Option<Fatal> {
        self.cause.lock().take()
    }

    /// Blocks until a stop is asked for.
    pub fn wait(&self) {
        let mut asked = self.asked.lock();
        while !*asked {
            self.wake.wait(&mut asked);
        }
    }

    /// Blocks for `duration`, or until a stop is asked for. True in the second case.
    pub fn wait_for(&self, duration: Duration) -> bool {
        let deadline = Instant::now() + duration;
        let mut asked = self.asked.lock();
        while !*asked && !self.wake.wait_until(&mut asked, deadline).timed_out() {}
        *asked
    }

    /// Ends every thread: sets the flag and shuts down all registered sockets.
    pub fn set(&self) {
        // Set the flag before shutting down the sockets: `register` relies on this order.
        self.stopped.store(true, Ordering::Release);
        self.ask();
        for socket in self.sockets.lock().values() {
            let _ = socket.shutdown(Shutdown::Both);
        }
    }

    /// Registers a socket, so that a stop frees the thread that waits for it.
    pub fn register(&self, socket: &Arc<TcpStream>) -> Registered<'_> {
        let id = self.next_socket.fetch_add(1, Ordering::Relaxed);
        self.sockets.lock().insert(id, Arc::clone(socket));
        // `set` stores the flag, then locks the table. If it had the lock before this thread, it
        // has missed this socket, but then its flag is visible here. So one of the two shuts the
        // socket down.
        if self.is_set() {
            let _ = socket.shutdown(Shutdown::Both);
        }
        Registered { stop: self, id }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::TcpListener;
    use std::sync::Barrier;
    use std::thread::scope;

    use super::*;
    use crate::tests::time::in_time;

    const THREADS: usize = 200;

    fn cause(number: usize) -> Fatal {
        Fatal::Bug(number.to_string())
    }

    #[test]
    fn the_first_of_hundreds_of_causes_is_kept() {
        for round in 0..8 {
            let stop = Stop::default();
            let together = Barrier::new(THREADS);
            // In even rounds the first failure is fixed, in odd ones any thread may be first.
            if round % 2 == 0 {
                stop.fail(cause(0));
            }
            let first = Mutex::new(None);
            scope(|scope| {
                for number in 1..=THREADS {
                    let (stop, together, first) = (&stop, &together, &first);
                    scope.spawn(move || {
                        together.wait();
                        stop.fail(cause(number));
                        assert!(stop.has_failed());
                        let kept = stop.cause.lock().as_ref().map(ToString::to_string);
                        let mut first = first.lock();
                        assert!(first.is_none() || *first == kept, "{first:?}, then {kept:?}");
                        *first = kept;
                    });
                }
            });
            let kept = stop.take_cause().map(|cause| cause.to_string());
            assert_eq!(kept, first.into_inner());
            assert!(round % 2 == 1 || kept.as_deref() == Some("0"), "{kept:?}");
        }
    }

    #[test]
    fn every_thread_that_waits_for_the_end_wakes_whenever_a_stop_is_asked_for() {
        for round in 0..8 {
            let stop = Arc::new(Stop::default());
            let woken = {
                let stop = Arc::clone(&stop);
                move || {
                    let together = Barrier::new(THREADS + 1);
                    scope(|scope| {
                        for number in 0..THREADS {
                            let (stop, together) = (&stop, &together);
                            scope.spawn(move || {
                                together.wait();
                                match number % 2 {
                                    0 => stop.wait(),
                                    _ => assert!(stop.wait_for(Duration::from_secs(60))),
                                }
                            });
                        }
                        together.wait();
                        match round % 3 {
                            0 => stop.ask(),
                            1 => stop.fail(cause(0)),
                            _ => stop.set(),
                        }
                    });
                }
            };
            in_time("all have woken", woken);
            assert!(stop.wait_for(Duration::ZERO));
        }
        assert!(!Stop::default().wait_for(Duration::from_millis(1)));
    }

    #[test]
    fn a_socket_that_is_registered_around_the_end_is_shut_down_whichever_came_first() {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let address = listener.local_addr().unwrap();
        for round in 0..8 {
            let pairs: Vec<(TcpStream, TcpStream)> = (0..THREADS)
                .map(|_| {
                    let near = TcpStream::connect(address).unwrap();
                    (near, listener.accept().unwrap().0)
                })
                .collect();
            in_time("no thread stays in a read", move || {
                let stop = Stop::default();
                let together = Barrier::new(THREADS + 1);
                scope(|scope| {
                    for (number, (near, _far)) in pairs.iter().enumerate() {
                        let near = Arc::new(near.try_clone().unwrap());
                        let (stop, together) = (&stop, &together);
                        scope.spawn(move || {
                            // Some sockets are registered long before the stop, and half of those
                            // are unregistered again.
                            let early = (number % 4 == 0).then(|| stop.register(&near));
                            let early = early.filter(|_| number % 8 == 0);
                            together.wait();
                            let _registered = early.unwrap_or_else(|| stop.register(&near));
                            assert_eq!((&*near).read(&mut [0]).unwrap_or(0), 0);
                        });
                    }
                    together.wait();
                    (0..round).for_each(|_| std::thread::yield_now());
                    stop.set();
                    assert!(stop.is_set());
                });
                assert!(stop.sockets.lock().is_empty(), "a socket is kept for ever");
            });
        }
    }
}
