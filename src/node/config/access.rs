//! Reads passwords and peer secrets from the command line, from files or from the environment, and
//! keeps them out of error messages.
//!
//! [`without_secrets`] cleans clap's errors. No message quotes the content of a file. The name of a
//! missing file may be a misplaced secret, so a message quotes it only if it looks like a path.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use clap::error::{ContextKind, ContextValue};
use nodesync_client::Options;
use nodesync_client::tls::as_utf8;

use crate::config::heading;
use crate::config::tls::TlsFileArgs;

/// The credentials of a tool: a user with a password, and the files for TLS.
#[derive(Clone, Debug, clap::Args)]
pub struct AccessArgs {
    /// ACL user to log in as [default: default]
    #[arg(long, global = true, env = "NODESYNC_USER", help_heading = heading::CONNECTION)]
    user: Option<String>,

    /// Password (other users of the machine can see it: prefer the file)
    #[arg(long, global = true, env = "NODESYNC_REQUIREPASS", hide_env_values = true)]
    #[arg(value_name = "PASSWORD", help_heading = heading::CONNECTION)]
    requirepass: Option<String>,

    /// File whose first line is the password
    #[arg(long, global = true, env = "NODESYNC_REQUIREPASS_FILE", conflicts_with = "requirepass")]
    #[arg(value_name = "FILE", help_heading = heading::CONNECTION)]
    requirepass_file: Option<PathBuf>,

    #[command(flatten)]
    tls: TlsFileArgs,
}

impl AccessArgs {
    /// The options of a connection with these credentials.
    ///
    /// # Errors
    /// A sentence for the user: which file cannot be used, and why.
    pub fn options(&self) -> Result<Options, String> {
        let password = self.password()?;
        Ok(Options { user: self.user.clone(), password, ..self.tls.options()? })
    }

    /// The password of the flag or of its file.
    pub(super) fn password(&self) -> Result<Option<String>, String> {
        read_password(self.requirepass.clone(), self.requirepass_file.clone())
    }
}

/// The flags of a node that name the secrets of its peers.
#[derive(Clone, Debug, clap::Args)]
pub struct PeerSecretArgs {
    /// File with the secret that authenticates peers [default: the password]; further lines are
    /// accepted too, for rotation
    #[arg(long, env = "NODESYNC_PEER_SECRET_FILE")]
    #[arg(value_name = "FILE", help_heading = heading::SECURITY)]
    pub peer_secret_file: Option<PathBuf>,
}

impl PeerSecretArgs {
    /// The peer secrets of a node with this password. The node's own secret comes first.
    ///
    /// # Errors
    /// A sentence for the operator: the file cannot be read, or holds no secret.
    pub fn read(&self, password: Option<&str>) -> Result<Vec<String>, String> {
        match &self.peer_secret_file {
            Some(file) => read_peer_secrets(file),
            None => Ok(vec![password.unwrap_or_default().to_owned()]),
        }
    }
}

/// The secrets in the file of `--peer-secret-file`, the node's own first.
///
/// # Errors
/// A sentence for the operator: the file cannot be read, or holds no secret.
pub fn read_peer_secrets(file: &Path) -> Result<Vec<String>, String> {
    let text = read_secrets(file)?;
    let secrets: Vec<String> =
        text.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect();
    if secrets.is_empty() {
        Err(format!("{} holds no secret", file.display()))
    } else {
        Ok(secrets)
    }
}

/// The password from the command line, or the first line of its file.
///
/// # Errors
/// A sentence for the user: the file cannot be read, or the password is empty.
pub fn read_password(
    typed: Option<String>,
    file: Option<PathBuf>,
) -> Result<Option<String>, String> {
    match (typed, file) {
        (Some(password), _) if password.is_empty() => Err("the password is empty".into()),
        (Some(password), _) => Ok(Some(password)),
        (None, Some(file)) => match read_secrets(&file)?.lines().next() {
            None | Some("") => {
                Err(format!("the first line of {} is empty: no password", file.display()))
            }
            Some(password) => Ok(Some(password.to_owned())),
        },
        (None, None) => Ok(None),
    }
}

/// The text of a file with secrets, in any encoding that an editor saves.
fn read_secrets(file: &Path) -> Result<String, String> {
    let bytes = std::fs::read(file).map_err(|error| match error.kind() {
        ErrorKind::PermissionDenied | ErrorKind::IsADirectory => {
            format!("cannot read {}: {error}", file.display())
        }
        _ if looks_like_a_path(file) => format!("cannot read {}: {error}", file.display()),
        // The file name may be the secret itself, so do not quote it.
        _ => {
            let cause = if file.is_absolute() {
                "it does not exist".to_owned()
            } else {
                let here = std::env::current_dir().unwrap_or_default();
                format!("no file of that name exists in {}", here.display())
            };
            format!(
                "cannot read the password file: {cause} (give the name of a file, not the password)"
            )
        }
    })?;
    let text = String::from_utf8(as_utf8(bytes));
    text.map_err(|_| format!("cannot read {}: it is not UTF-8 text", file.display()))
}

/// True if the path leads through a named directory that exists. Slashes alone prove nothing: a
/// password in Base64 has them too.
fn looks_like_a_path(file: &Path) -> bool {
    file.ancestors().skip(1).any(|dir| dir.file_name().is_some() && dir.is_dir())
}

/// Removes the secrets from clap's error about the command line `words`.
pub fn without_secrets(mut error: clap::Error, words: &[OsString]) -> clap::Error {
    let hide = |text: &str| hidden(text, words);
    let hidden: Vec<(ContextKind, ContextValue)> = error
        .context()
        .filter_map(|(kind, value)| match value {
            ContextValue::String(text) => Some((kind, ContextValue::String(hide(text)?))),
            _ => None,
        })
        .collect();
    if !hidden.is_empty() {
        // The tip on how to pass the word as a value would quote it again.
        error.insert(ContextKind::Suggested, ContextValue::None);
    }
    for (kind, value) in hidden {
        error.insert(kind, value);
    }
    error
}

/// The text to show instead of `text`, if `text` may hold a secret.
fn hidden(text: &str, words: &[OsString]) -> Option<String> {
    // The content of a key file in place of its name, or a password among the rules of a user.
    if text.contains("-----BEGIN")
        || text.starts_with('>')
        || text.contains(" >")
        || text.contains('\n')
    {
        return Some("…".into());
    }
    // USER:PASSWORD@HOST. Some libraries take the password in a query, `?password=`.
    if let Some((_, place)) = text.rsplit_once('@') {
        return Some(format!("…@{}", place.split(['?', ',']).next().unwrap_or_default()));
    }
    // A URL that lacks its host may end with the password.
    if let Some((scheme, _)) = text.split_once("://") {
        return Some(format!("{scheme}://…"));
    }
    // The shell has cut a password at a blank, and this is its second half. All other words that
    // may follow the password contain a colon.
    let is_half = |words: &[OsString]| {
        ["--requirepass", "--masterauth", "-a"].iter().any(|flag| words[0] == *flag)
            && words[2] == text
    };
    (!text.contains(':') && words.windows(3).any(is_half)).then(|| "…".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes a temporary file with this content.
    fn saved(bytes: &[u8]) -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("password");
        std::fs::write(&file, bytes).unwrap();
        (dir, file)
    }

    #[test]
    fn a_password_is_the_same_however_its_file_was_saved() {
        let utf16: Vec<u8> =
            "\u{FEFF}pass wörd\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [
            "pass wörd".as_bytes(),
            "pass wörd\n".as_bytes(),
            "pass wörd\r\nmore\r\n".as_bytes(),
            "\u{FEFF}pass wörd\r\n".as_bytes(),
            &utf16,
        ] {
            let (_dir, file) = saved(bytes);
            assert_eq!(read_password(None, Some(file.clone())), Ok(Some("pass wörd".into())));
            let secrets = PeerSecretArgs { peer_secret_file: Some(file) };
            assert_eq!(secrets.read(None).unwrap()[0], "pass wörd");
        }
        for bytes in [&b""[..], b"\n", b"\xEF\xBB\xBF\r\nx", b"\xE9"] {
            let (_dir, file) = saved(bytes);
            let error = read_password(None, Some(file.clone())).unwrap_err();
            assert!(error.contains(file.to_str().unwrap()), "{bytes:?}: {error}");
        }
    }

    #[test]
    fn a_password_in_place_of_its_file_is_not_quoted() {
        for secret in ["hunter2", "aGVs/bG8+d29y==", "/bG8+", "two\nlines"] {
            let error = read_password(None, Some(secret.into())).unwrap_err();
            assert!(error.contains("not the password") && !error.contains(secret), "{error}");
        }
    }
}
