//! The errors of the commands, with their exit codes (sysexits.h).

use std::fmt::Display;
use std::io;
use std::path::Path;

use crate::client;
use crate::config::{ConnectionArgs, ConnectionInfo, with_remedy};
use crate::store::SnapshotError;
use crate::wal::{DataDirError, WalError};

/// The reason why a command has failed.
#[derive(Debug)]
pub struct Failure {
    /// The exit code of the process.
    pub code: u8,
    /// A sentence for the operator.
    pub text: String,
}

impl Failure {
    /// The command refuses the request.
    pub fn refused(text: impl Into<String>) -> Failure {
        Failure { code: 1, text: text.into() }
    }

    /// The command line is wrong.
    pub fn usage(text: impl Into<String>) -> Failure {
        Failure { code: 2, text: text.into() }
    }

    /// Data is damaged, or in a newer format.
    pub fn data(text: impl Into<String>) -> Failure {
        Failure { code: 65, text: text.into() }
    }

    /// A file or a socket has failed.
    pub fn io(text: impl Into<String>) -> Failure {
        Failure { code: 74, text: text.into() }
    }

    /// The settings cannot be used.
    pub fn config(text: impl Into<String>) -> Failure {
        Failure { code: 78, text: text.into() }
    }

    /// True for [`Failure::data`].
    pub fn is_of_data(&self) -> bool {
        self.code == 65
    }

    /// Adds the flag to pass, if a node of the cluster has denied access.
    #[must_use]
    pub fn with_remedy(self) -> Failure {
        Failure { text: with_remedy(self.text), ..self }
    }

    /// Adds the flag to pass, if a server that is not the cluster of `--node` needs a password.
    #[must_use]
    pub fn with_password_flag(mut self, flag: &str) -> Failure {
        if self.text.contains("NOAUTH ") {
            self.text += &format!(" Pass its password with {flag} FILE.");
        }
        self
    }

    /// For `map_err`: the operating system has reported an error at `path`.
    pub fn at<E: Display>(path: &Path) -> impl FnOnce(E) -> Failure {
        move |error| Failure::io(format!("{}: {error}", path.display()))
    }

    /// For `map_err`: the snapshot at `path` cannot be used.
    pub fn snapshot(path: &Path) -> impl FnOnce(SnapshotError) -> Failure {
        move |error| match error {
            SnapshotError::Io(error) => Failure::at(path)(error),
            error => Failure::data(format!("{}: {error}", path.display())),
        }
    }

    /// For `map_err`: the log in `dir` cannot be used.
    pub fn log(dir: &Path) -> impl FnOnce(WalError) -> Failure {
        move |error| match error {
            WalError::Full | WalError::Io(_) => Failure::at(dir)(error),
            error => Failure::data(format!("{}: {error}", dir.display())),
        }
    }
}

/// The nodes of a command that copies data. It needs `--node`, because it must not guess a cluster.
pub fn named_nodes(args: &ConnectionArgs) -> Result<ConnectionInfo, Failure> {
    args.resolve(&[]).map_err(Failure::config)?.named("").map_err(Failure::usage)
}

impl From<DataDirError> for Failure {
    fn from(error: DataDirError) -> Failure {
        let text = error.to_string();
        match error {
            DataDirError::Io { .. } => Failure::io(text),
            DataDirError::Corrupt { .. }
            | DataDirError::Mixed { .. }
            | DataDirError::NewerFormat { .. } => Failure::data(text),
            _ => Failure::config(text),
        }
    }
}

impl From<client::Error> for Failure {
    fn from(error: client::Error) -> Failure {
        Failure::io(error.to_string())
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        Failure::io(error.to_string())
    }
}
