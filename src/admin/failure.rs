//! The errors of the commands, with their exit codes (sysexits.h).

use std::fmt::Display;
use std::io;
use std::path::Path;

use nodesync_node::config::{CallError, ConnectionArgs, ConnectionInfo, Denial};
use nodesync_node::{Fatal, data_dir_error, wal_error};
use nodesync_persistence::LoadError;
use nodesync_raft::wal::{DataDirError, WalError};
use nodesync_store::SnapshotError;

/// The reason why a command has failed.
#[derive(Debug)]
pub struct Failure {
    /// The exit code of the process.
    pub code: u8,
    /// A sentence for the operator.
    pub text: String,
    /// The kind of the error, if a server has denied access.
    pub denial: Option<Denial>,
    /// True if a node could not back up all groups of its cluster.
    pub lacks_group: bool,
}

impl Failure {
    /// A failure with this exit code.
    pub fn new(code: u8, text: impl Into<String>) -> Failure {
        Failure { code, text: text.into(), denial: None, lacks_group: false }
    }

    /// A server has sent an error reply. The message begins with `context`.
    pub fn reply(context: &str, reply: &str) -> Failure {
        let denial = Denial::of_reply(reply);
        Failure { denial, ..Failure::refused(format!("{context}: {reply}")) }
    }

    /// The command refuses the request.
    pub fn refused(text: impl Into<String>) -> Failure {
        Failure::new(1, text)
    }

    /// The command line is wrong.
    pub fn usage(text: impl Into<String>) -> Failure {
        Failure::new(2, text)
    }

    /// Data is damaged, or in a newer format.
    pub fn data(text: impl Into<String>) -> Failure {
        Failure::new(65, text)
    }

    /// A file or a socket has failed.
    pub fn io(text: impl Into<String>) -> Failure {
        Failure::new(74, text)
    }

    /// The settings cannot be used.
    pub fn config(text: impl Into<String>) -> Failure {
        Failure::new(78, text)
    }

    /// True if a history lacks the wanted state.
    pub fn is_of_history(&self) -> bool {
        self.is_of_data() || self.code == 1
    }

    /// True for [`Failure::data`].
    pub fn is_of_data(&self) -> bool {
        self.code == 65
    }

    /// Adds the flag to pass, if a node of the cluster has denied access.
    #[must_use]
    pub fn with_remedy(self) -> Failure {
        Failure::new(self.code, CallError { text: self.text, denial: self.denial }.to_string())
    }

    /// Appends this text, which begins with its own separator.
    pub fn followed_by(mut self, text: &str) -> Failure {
        self.text += text;
        self
    }

    /// Adds the flag to pass, if a server that is not the cluster of `--node` needs a password.
    #[must_use]
    pub fn with_password_flag(mut self, flag: &str) -> Failure {
        if self.denial == Some(Denial::PasswordRequired) {
            self.text += &format!(" Pass its password with {flag} FILE.");
        }
        self
    }

    /// For `map_err`: the operating system has reported an error at `path`.
    pub fn at<E: Display>(path: &Path) -> impl FnOnce(E) -> Failure {
        move |error| Failure::io(format!("{}: {error}", path.display()))
    }

    /// For `map_err`: the connection to the server at `address` has failed.
    pub fn connection(address: &str) -> impl Fn(nodesync_client::Error) -> Failure + Copy {
        move |error| Failure { text: format!("{address}: {error}"), ..error.into() }
    }

    /// For `map_err`: the snapshot at `path` cannot be used.
    pub fn snapshot(path: &Path) -> impl FnOnce(SnapshotError) -> Failure {
        move |error| match error {
            // Decryption finds damage before a checksum can.
            SnapshotError::Io(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof
                ) =>
            {
                Failure::data(format!("{}: cut or damaged: {error}", path.display()))
            }
            SnapshotError::Io(error) => Failure::at(path)(error),
            error => Failure::data(format!("{}: {error}", path.display())),
        }
    }

    /// For `map_err`: a file of the snapshot in the data directory `dir` cannot be used.
    pub fn stored(dir: &Path) -> impl FnOnce(LoadError) -> Failure {
        move |failed| {
            let path = dir.join(&failed.file);
            if failed.is_missing() {
                let path = path.display();
                return Failure::data(format!("{path}: missing, but the log relies on it"));
            }
            Failure::snapshot(&path)(failed.error)
        }
    }

    /// For `map_err`: a past state cannot be read.
    pub fn history(error: io::Error) -> Failure {
        match error.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::InvalidData => {
                Failure::data(error.to_string())
            }
            io::ErrorKind::InvalidInput => Failure::refused(error.to_string()),
            _ => error.into(),
        }
    }

    /// For `map_err`: the log in `dir` cannot be used.
    pub fn log(dir: &Path) -> impl FnOnce(WalError) -> Failure {
        move |error| wal_error(dir, &error).into()
    }
}

/// The nodes of a command that copies data. It needs `--node`, because it must not guess a cluster.
pub fn named_nodes(args: &ConnectionArgs) -> Result<ConnectionInfo, Failure> {
    args.resolve(&[]).map_err(Failure::config)?.named("").map_err(Failure::usage)
}

impl From<Fatal> for Failure {
    fn from(fatal: Fatal) -> Failure {
        Failure::new(fatal.exit_code(), fatal.to_string())
    }
}

impl From<DataDirError> for Failure {
    fn from(error: DataDirError) -> Failure {
        data_dir_error(&error).into()
    }
}

impl From<nodesync_client::Error> for Failure {
    fn from(error: nodesync_client::Error) -> Failure {
        Failure { denial: Denial::of(&error), ..Failure::io(error.to_string()) }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        // A wrong key, or a build that lacks a feature.
        if error.kind() == io::ErrorKind::Unsupported && error.raw_os_error().is_none() {
            return Failure::config(error.to_string());
        }
        Failure::io(error.to_string())
    }
}
