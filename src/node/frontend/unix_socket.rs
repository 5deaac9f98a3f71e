//! `--unixsocket`: creates and removes the socket's file, and accepts its connections.
//!
//! A front end only reads, writes, peeks and shuts down, which every stream socket can do. So it
//! gets these connections as `TcpStream`s, and TCP clients pay nothing for a second kind of socket.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use socket2::{Domain, SockAddr, Socket, Type};

use super::listener::{BACKLOG, Listener};
use crate::clients::registry::UNIX_PEER;
use crate::config::UnixSocketArgs;
use crate::threading::stop::Fatal;

/// The longest wait for a connection. A stop cannot wake the thread by connecting, as it does for
/// TCP: the file may have been deleted.
const ACCEPT_TIMEOUT: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };

/// A listening socket. Dropping it removes its file.
pub struct UnixSocket {
    socket: Socket,
    path: PathBuf,
    inode: u64,
}

impl UnixSocket {
    /// Binds and listens, if the node has such a socket.
    ///
    /// # Errors
    /// The path is in use, or cannot be created.
    pub fn open(args: &UnixSocketArgs) -> Result<Option<UnixSocket>, Fatal> {
        let Some(path) = &args.unixsocket else { return Ok(None) };
        let failed = |error| Fatal::Io(format!("cannot listen on {}: {error}", path.display()));
        UnixSocket::bind(path, args.unixsocketperm).map(Some).map_err(failed)
    }

    fn bind(path: &Path, mode: u32) -> io::Result<UnixSocket> {
        let address = SockAddr::unix(path)?;
        remove_stale(path, &address)?;
        let socket = nonblocking_socket()?;
        socket.bind(&address)?;
        let inode = fs::symlink_metadata(path)?.ino();
        let bound = UnixSocket { socket, path: path.into(), inode };
        // No client can connect before `listen`, so none gets in while the umask's permissions
        // apply.
        if mode != 0 {
            fs::set_permissions(path, Permissions::from_mode(mode))?;
        }
        bound.socket.listen(BACKLOG)?;
        Ok(bound)
    }
}

fn nonblocking_socket() -> io::Result<Socket> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Removes the socket that a killed process has left. Redis removes any file at this path.
fn remove_stale(path: &Path, address: &SockAddr) -> io::Result<()> {
    let Ok(found) = fs::symlink_metadata(path) else { return Ok(()) };
    if !found.file_type().is_socket() {
        return Err(io::Error::other("the file exists, and is not a socket"));
    }
    match nonblocking_socket()?.connect(address) {
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => fs::remove_file(path),
        Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
        _ => Err(io::Error::other("another process listens there")),
    }
}

impl Listener for UnixSocket {
    fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        poll(&mut [PollFd::new(&self.socket, PollFlags::IN)], Some(&ACCEPT_TIMEOUT))?;
        let (stream, _) = self.socket.accept()?;
        // On macOS a connection inherits the mode of its listener.
        stream.set_nonblocking(false)?;
        Ok((stream.into(), UNIX_PEER))
    }
}

impl Drop for UnixSocket {
    fn drop(&mut self) {
        // Compare the inode: the path may belong to a successor of this process.
        if fs::symlink_metadata(&self.path).is_ok_and(|found| found.ino() == self.inode) {
            let _ = fs::remove_file(&self.path);
        }
    }
}
