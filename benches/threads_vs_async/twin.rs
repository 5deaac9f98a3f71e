//! The async twin: a front end on tokio's multi-threaded runtime, over the same node as the other
//! two. One task serves each socket. The connection, the store and the core are the node's own
//! ([`ExternalClient`]), so only the way to wait for bytes and answers differs.
//!
//! In the plain twin each task asks the core by itself. In the batching twin one more task joins
//! their requests ([`ExternalBatcher`]), as a loop does, and as `--io threads` does for writes.
//!
//! It is meant to be as good as the runtime allows: as many workers as the node has loops, no Nagle
//! delay, one buffer for each direction that is read into and written from in place, no channel and
//! no allocation for an answer, a task that is woken only if it waits, and a timer that is set once
//! for many requests.
//!
//! Left out: an orderly end. The bench kills the process.

use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice, Write};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Instant;

use clap::Parser;
use nodesync::config::{Config, NodeArgs};
use nodesync::node::{
    BatcherNext, ExternalBatcher, ExternalClient, ExternalFrontEnd, ExternalNext, Node, Stop,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::yield_now;
use tokio::time::{Sleep, sleep_until};

/// The first argument of the plain twin's process. A port and the arguments of a node follow it.
pub const PLAIN: &str = "plain-twin";
/// The first argument of the batching twin's process.
pub const BATCHING: &str = "batching-twin";

const BACKLOG: u32 = 1024;

/// Runs a node with these arguments; the twin serves it on a port of its own.
pub fn run(variant: &str, port: u16, words: &[String]) -> Result<(), String> {
    let words = std::iter::once("nodesync").chain(words.iter().map(String::as_str));
    let args = NodeArgs::try_parse_from(words).map_err(|error| error.to_string())?;
    let config = Config::new(args)?;
    let node = Node::start(config, Arc::new(Stop::default())).map_err(|e| e.to_string())?;
    let mut front_end = node.external_front_end();
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(front_end.loops()).enable_all().build();
    let runtime = runtime.map_err(|error| error.to_string())?;
    let is_batching = variant == BATCHING;
    // On the thread of `block_on`, each wake-up of the batcher would take a system call.
    let task = runtime.spawn(async move {
        let listener = listen(port)?;
        if !is_batching {
            return accept(listener, front_end).await;
        }
        let batcher = front_end.batch(own_waker().await);
        tokio::spawn(accept(listener, front_end));
        batch(batcher).await
    });
    let served = runtime.block_on(task).map_err(|error| error.to_string())?;
    served.map_err(|error| error.to_string())
}

async fn accept(listener: TcpListener, front_end: ExternalFrontEnd) -> io::Result<()> {
    loop {
        let (stream, address) = listener.accept().await?;
        stream.set_nodelay(true)?;
        let front_end = front_end.clone();
        tokio::spawn(async move {
            if let Some(client) = front_end.admit(address, own_waker().await) {
                // A client that disconnects in the middle of a request is no error.
                serve(stream, client).await.unwrap_or_default();
            }
        });
    }
}

fn listen(port: u16) -> io::Result<TcpListener> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(SocketAddr::from(([127, 0, 0, 1], port)))?;
    socket.listen(BACKLOG)
}

/// The waker of the current task, which stays valid for the task's whole life.
async fn own_waker() -> Waker {
    poll_fn(|context| Poll::Ready(context.waker().clone())).await
}

async fn serve(mut stream: TcpStream, mut client: ExternalClient) -> io::Result<()> {
    let mut timer = Timer::new();
    loop {
        let next = poll_fn(|context| {
            loop {
                match client.step() {
                    ExternalNext::Wait(until) => ready!(timer.poll(context, until)),
                    next => return Poll::Ready(next),
                }
            }
        });
        let next = next.await;
        while let Err(error) = client.flush(&mut TryWrite(&stream)) {
            if error.kind() != ErrorKind::WouldBlock {
                return Err(error);
            }
            stream.writable().await?;
        }
        match next {
            ExternalNext::Close => return stream.shutdown().await,
            ExternalNext::Read => match stream.read(client.space()).await? {
                0 => return Ok(()),
                len => client.filled(len),
            },
            ExternalNext::Yield | ExternalNext::Wait(_) => yield_now().await,
        }
    }
}

async fn batch(mut batcher: ExternalBatcher) -> ! {
    let mut timer = Timer::new();
    loop {
        poll_fn(|context| {
            while let BatcherNext::Wait(until) = batcher.step() {
                ready!(timer.poll(context, until));
            }
            Poll::Ready(())
        })
        .await;
        // The worker runs all other tasks that are ready, and polls the sockets once more.
        yield_now().await;
    }
}

/// Lets the connection write its pieces straight into a socket of tokio.
struct TryWrite<'a>(&'a TcpStream);

impl Write for TryWrite<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(pieces)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Timer for all waits of a task. Most waits end long before their deadline, so it moves to a later
/// deadline only once it has fired.
struct Timer(Pin<Box<Sleep>>);

impl Timer {
    /// Timer that fires at its first poll.
    fn new() -> Timer {
        Timer(Box::pin(sleep_until(Instant::now().into())))
    }

    /// Ready once `deadline` has passed, and never without one.
    fn poll(&mut self, context: &mut Context<'_>, deadline: Option<Instant>) -> Poll<()> {
        let Some(deadline) = deadline else { return Poll::Pending };
        if deadline < self.0.deadline().into_std() {
            self.0.as_mut().reset(deadline.into());
        }
        loop {
            ready!(self.0.as_mut().poll(context));
            if Instant::now() >= deadline {
                return Poll::Ready(());
            }
            self.0.as_mut().reset(deadline.into());
        }
    }
}
