//! Runs suspect Lua scripts in a child process. A script that may have crashed a leader must not
//! crash the next leader too.
//!
//! The child is this program again, with a socket as its standard input. A node starts the child
//! for the first suspect script, and ends it soon after the last.

use std::cell::RefCell;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nodesync_base::platform::own_process::{program, volunteer_for_oom_killer};
use nodesync_base::types::RedisVersion;
use nodesync_lua::{
    Aborted, Channel, Host, Invocation, Isolated, Resp, STACK_BYTES_MIN, redis_version,
    set_redis_version,
};

/// The first argument of the child. The second one is the version of Redis that scripts see.
const ARGUMENT: &str = "--isolated-interpreter";

/// A child that is silent for this long counts as dead. A running script keeps asking its host.
const SILENCE_MAX: Duration = Duration::from_secs(30);

static IS_AVAILABLE: AtomicBool = AtomicBool::new(false);

/// If this process is an interpreter child, serves its parent and returns true. Otherwise allows
/// the nodes of this process to start such children.
pub fn serve_if_interpreter() -> bool {
    if std::env::args_os().nth(1).is_none_or(|word| word != ARGUMENT) {
        IS_AVAILABLE.store(true, Ordering::Relaxed);
        return false;
    }
    volunteer_for_oom_killer();
    if let Some(Ok(RedisVersion(version))) = std::env::args().nth(2).map(|word| word.parse()) {
        set_redis_version(version);
    }
    let serve = || channel(io::stdin().as_fd().try_clone_to_owned()?.into())?.serve();
    // The parent reports each failure, because it loses the connection.
    let _ =
        std::thread::Builder::new().stack_size(STACK_BYTES_MIN).spawn(serve).map(|it| it.join());
    true
}

/// True if this process can start a child. False in another program that embeds a node, which would
/// not know the child's argument.
pub fn is_available() -> bool {
    IS_AVAILABLE.load(Ordering::Relaxed)
}

fn channel(socket: UnixStream) -> io::Result<Channel> {
    Ok(Channel::new(Box::new(socket.try_clone()?), Box::new(socket)))
}

/// An interpreter in a child process. Dropping this value kills the child.
pub struct ChildInterpreter {
    child: RefCell<Child>,
    channel: RefCell<Channel>,
}

impl ChildInterpreter {
    /// Starts a child, and waits until it is ready.
    pub fn start() -> io::Result<ChildInterpreter> {
        let (own, other) = UnixStream::pair()?;
        own.set_read_timeout(Some(SILENCE_MAX))?;
        own.set_write_timeout(Some(SILENCE_MAX))?;
        let channel = RefCell::new(channel(own)?);
        let child = Command::new(program()?)
            .arg0("nodesync")
            .arg(ARGUMENT)
            .arg(redis_version())
            .stdin(OwnedFd::from(other))
            .stdout(Stdio::null())
            .spawn()?;
        let interpreter = ChildInterpreter { child: RefCell::new(child), channel };
        interpreter.channel.borrow_mut().await_engine()?;
        Ok(interpreter)
    }

    /// True until the process has ended.
    pub fn is_alive(&self) -> bool {
        matches!(self.child.borrow_mut().try_wait(), Ok(None))
    }

    /// Ends the process, and describes its exit status.
    fn end(&self) -> String {
        let mut child = self.child.borrow_mut();
        // The child may have ended already.
        let _ = child.kill();
        child.wait().map_or_else(|error| error.to_string(), |status| status.to_string())
    }
}

impl Isolated for ChildInterpreter {
    fn run(
        &self,
        invocation: &Invocation<'_>,
        host: &Rc<RefCell<dyn Host>>,
    ) -> Option<Result<Resp, Aborted>> {
        let result = self.channel.borrow_mut().run(invocation, &mut *host.borrow_mut());
        if result.is_err() {
            let (sha, status) = (String::from_utf8_lossy(invocation.call.sha), self.end());
            let name = invocation.function.unwrap_or(&sha);
            log::warn!(target: "NodeSync", "Script {name} has crashed its interpreter ({status})");
        }
        result.ok()
    }
}

impl Drop for ChildInterpreter {
    fn drop(&mut self) {
        self.end();
    }
}
