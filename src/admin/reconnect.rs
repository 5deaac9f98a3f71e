//! Replaces a connection that a server with a `timeout` has closed while a tool was busy elsewhere.
//! A starting node also closes its connections once, when it learns of a changed password.

use std::io::ErrorKind;

use nodesync_client::{Connection, Error, Options, Reply};

/// Connects and logs in, a second time if the server closes the connection during the login.
pub fn open(address: &str, options: &Options) -> Result<Connection, Error> {
    match Connection::connect(address, options) {
        Err(Error::Lost(error)) if error.kind() != ErrorKind::TimedOut => {
            Connection::connect(address, options)
        }
        connected => connected,
    }
}

/// Sends an idempotent command. If the server has closed the connection, the command goes over the
/// one from `reopen`, which takes its place.
pub fn call(
    connection: &mut Connection,
    words: &[&str],
    reopen: impl FnOnce() -> Option<Connection>,
) -> Result<Reply, Error> {
    let reply = connection.call(words);
    let is_closed = match &reply {
        Err(Error::NotSent(error) | Error::Lost(error)) => error.kind() != ErrorKind::TimedOut,
        _ => false,
    };
    let Some(new) = is_closed.then(reopen).flatten() else { return reply };
    *connection = new;
    connection.call(words)
}
