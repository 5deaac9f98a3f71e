//! Classifies why a node has denied a command-line tool access, so that the tool can name the flag
//! that helps. [`CallError`] is the tools' error for any failed call, and appends that remedy.
//!
//! An error is classified where it arrives, by its type or by the code of the reply. A finished
//! message is never searched: it may quote a key, a path or a command with any text.

use std::{fmt, io};

use nodesync_base::types::error_replies::{AUTH_WITHOUT_PASSWORD, TLS_ONLY};
use nodesync_client::{Error, HandshakeFailed};
use rustls::AlertDescription;

/// The reason why a node has denied access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial {
    /// The node has a password, and the tool has sent none.
    PasswordRequired,
    /// The user or the password is wrong.
    WrongPassword,
    /// The tool has sent a password, and the node has none.
    PasswordUnexpected,
    /// The node serves only TLS.
    TlsRequired,
    /// The node demands a client certificate.
    CertificateRequired,
    /// The TLS handshake has failed for another reason.
    HandshakeFailed,
}

impl Denial {
    /// Classifies an error reply. Under the general code `ERR`, only an exact match counts.
    pub fn of_reply(reply: &str) -> Option<Denial> {
        match reply.split_once(' ')? {
            ("NOAUTH", _) => Some(Denial::PasswordRequired),
            ("WRONGPASS", _) => Some(Denial::WrongPassword),
            // Before AUTH a node reads only short commands, as Redis does.
            (
                "ERR",
                "Protocol error: unauthenticated bulk length"
                | "Protocol error: unauthenticated multibulk length",
            ) => Some(Denial::PasswordRequired),
            _ if reply == AUTH_WITHOUT_PASSWORD => Some(Denial::PasswordUnexpected),
            _ if reply == TLS_ONLY => Some(Denial::TlsRequired),
            _ => None,
        }
    }

    /// Classifies a connection's error.
    pub fn of(error: &Error) -> Option<Denial> {
        match error {
            Error::Refused(reply) => Denial::of_reply(reply),
            Error::NotSent(error) | Error::Lost(error) => Denial::of_socket(error),
        }
    }

    fn of_socket(error: &io::Error) -> Option<Denial> {
        let cause = error.get_ref()?;
        if let Some(HandshakeFailed(error)) = cause.downcast_ref() {
            return Denial::of_socket(error).or(Some(Denial::HandshakeFailed));
        }
        // In TLS 1.3 this alert arrives after the client has finished its handshake.
        let alert = rustls::Error::AlertReceived(AlertDescription::CertificateRequired);
        (cause.downcast_ref() == Some(&alert)).then_some(Denial::CertificateRequired)
    }

    /// The remedy, as a sentence.
    pub fn remedy(self) -> &'static str {
        match self {
            Denial::PasswordRequired => "The node needs a password: pass --requirepass-file FILE.",
            Denial::WrongPassword => {
                "Check --user and --requirepass-file, or the login in the URL."
            }
            Denial::PasswordUnexpected => {
                "The node has no password: omit --requirepass-file, or the password in the URL, \
                 another flag or a variable."
            }
            Denial::TlsRequired => "The node needs TLS: pass --tls-ca-cert-file FILE.",
            Denial::CertificateRequired => {
                "The node needs a client certificate: pass --tls-cert-file and --tls-key-file."
            }
            Denial::HandshakeFailed => {
                "Check --tls-ca-cert-file and the host name; omit the flag if the node has no TLS."
            }
        }
    }
}

/// A tool's failed call of a node. It is displayed with the remedy of its denial.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallError {
    /// The error, without a remedy.
    pub text: String,
    /// The reason, if the node has denied access.
    pub denial: Option<Denial>,
}

impl CallError {
    /// An error reply.
    pub fn reply(reply: &str) -> CallError {
        CallError { text: reply.into(), denial: Denial::of_reply(reply) }
    }

    /// An error reply without the code `ERR`, which tells a person nothing.
    pub fn refusal(reply: &str) -> CallError {
        CallError { text: reply.trim_start_matches("ERR ").into(), denial: Denial::of_reply(reply) }
    }

    /// An error that is not about access.
    pub fn other(text: &str) -> CallError {
        CallError { text: text.into(), denial: None }
    }
}

impl From<Error> for CallError {
    fn from(error: Error) -> CallError {
        CallError { text: error.to_string(), denial: Denial::of(&error) }
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.denial {
            Some(denial) => write!(f, "{}. {}", self.text.trim_end_matches('.'), denial.remedy()),
            None => f.write_str(&self.text),
        }
    }
}
