//! Encryption to public keys, in the format of [age](https://age-encryption.org/v1).
//!
//! A missing or wrong secret key gives `Unsupported`, and damage `InvalidData`.

use std::io::{self, Cursor, ErrorKind, Read, Write};
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;

use nodesync_base::types::Encryption;
use nodesync_raft::wal::naming;
use xxhash_rust::xxh3::xxh3_64;

const MAGIC: &[u8] = b"age-encryption.org/";

type Input = Box<dyn Read + Send>;
type Content<'a, T, E> = &'a mut dyn FnMut(&mut dyn Write) -> Result<T, E>;

/// Public keys. The default has none, and encrypts nothing.
#[derive(Clone, Debug, Default)]
pub struct Recipients(Vec<String>);

impl FromStr for Recipients {
    type Err = io::Error;

    /// Reads keys that are separated by commas. An error quotes none: it may be a secret one.
    fn from_str(text: &str) -> io::Result<Recipients> {
        let recipients = Recipients::of(&Encryption::of(text));
        recipients.encrypt(&mut io::sink(), &mut |_| Ok(())).map(|()| recipients)
    }
}

impl Recipients {
    /// These keys, unchecked. If this build cannot use them, each encryption fails.
    pub fn of(encryption: &Encryption) -> Recipients {
        Recipients(encryption.keys().to_vec())
    }

    /// Tells these keys from others; `None` if there are none.
    pub(super) fn digest(&self) -> Option<u64> {
        (!self.0.is_empty()).then(|| xxh3_64(self.0.concat().as_bytes()))
    }

    /// Lets `content` write to `out`, so that any one of the keys' owners can read it.
    pub fn encrypt<T, E: From<io::Error>>(
        &self,
        out: &mut dyn Write,
        content: Content<'_, T, E>,
    ) -> Result<T, E> {
        if self.0.is_empty() { content(out) } else { cipher::encrypt(&self.0, out, content) }
    }
}

/// Secret keys. The default has none.
#[derive(Clone, Default)]
pub struct Identities(Arc<Vec<cipher::Identity>>);

impl Identities {
    /// Reads the text of the `file` of `age-keygen`.
    pub fn parse(file: &Path, text: &[u8]) -> io::Result<Identities> {
        Ok(Identities(Arc::new(cipher::identities(text).map_err(|it| naming(file, it))?)))
    }

    /// The content of `input`, whether that is encrypted or not.
    pub fn decrypt(&self, mut input: Input) -> io::Result<Input> {
        let mut start = Vec::new();
        input.by_ref().take(MAGIC.len() as u64).read_to_end(&mut start)?;
        let is_encrypted = is_encrypted(&start);
        let input = Box::new(Cursor::new(start).chain(input));
        if is_encrypted && self.0.is_empty() {
            return Err(unsupported(
                "it is encrypted: name the secret key's file by --decrypt-with",
            ));
        }
        if is_encrypted { cipher::decrypt(&self.0, input) } else { Ok(input) }
    }
}

/// True if these bytes begin a file of age.
pub(super) fn is_encrypted(stored: &[u8]) -> bool {
    stored.starts_with(MAGIC)
}

fn unsupported(text: &str) -> io::Error {
    io::Error::new(ErrorKind::Unsupported, text)
}

#[cfg(feature = "encryption")]
mod cipher {
    use std::io::{self, BufReader, ErrorKind, Write};

    use age::{DecryptError, Decryptor, Encryptor, IdentityFile, Recipient, pq, x25519};

    use super::{Content, Input, unsupported};

    pub type Identity = Box<dyn age::Identity + Send + Sync>;

    #[expect(deprecated, reason = "`age-keygen` makes X25519 keys unless it gets `-pq`")]
    fn recipient(key: &str) -> io::Result<Box<dyn Recipient>> {
        match (key.parse::<x25519::Recipient>(), key.parse::<pq::Recipient>()) {
            (Ok(key), _) => Ok(Box::new(key)),
            (_, Ok(key)) => Ok(Box::new(key)),
            _ => Err(unsupported("expected public keys of age, which begin with `age1`")),
        }
    }

    pub fn encrypt<T, E: From<io::Error>>(
        keys: &[String],
        out: &mut dyn Write,
        content: Content<'_, T, E>,
    ) -> Result<T, E> {
        let keys = keys.iter().map(|key| recipient(key)).collect::<io::Result<Vec<_>>>()?;
        let encryptor = Encryptor::with_recipients(keys.iter().map(|key| &**key));
        let mut out = encryptor.map_err(|it| unsupported(&it.to_string()))?.wrap_output(out)?;
        let result = content(&mut out)?;
        out.finish()?;
        Ok(result)
    }

    pub fn identities(text: &[u8]) -> io::Result<Vec<Identity>> {
        let keys = IdentityFile::from_buffer(text).ok().and_then(|it| it.into_identities().ok());
        let keys = keys.filter(|keys| !keys.is_empty());
        keys.ok_or_else(|| unsupported("expected secret keys, which begin with `AGE-SECRET-KEY-`"))
    }

    pub fn decrypt(keys: &[Identity], input: Input) -> io::Result<Input> {
        let keys = keys.iter().map(|key| &**key as &dyn age::Identity);
        match Decryptor::new_buffered(BufReader::new(input)).and_then(|it| it.decrypt(keys)) {
            Ok(content) => Ok(Box::new(content)),
            Err(DecryptError::NoMatchingKeys) => {
                Err(unsupported("wrong key in the file of --decrypt-with, or a damaged header"))
            }
            Err(DecryptError::Io(error)) if error.kind() != ErrorKind::UnexpectedEof => Err(error),
            Err(_) => Err(io::Error::new(ErrorKind::InvalidData, "its header is cut or damaged")),
        }
    }
}

#[cfg(not(feature = "encryption"))]
mod cipher {
    use std::io::{self, Write};

    use super::{Content, Input, unsupported};

    const MISSING: &str =
        "this build lacks the feature `encryption`: use the program of `cargo build --release`";

    pub type Identity = std::convert::Infallible;

    pub fn encrypt<T, E: From<io::Error>>(
        _: &[String],
        _: &mut dyn Write,
        _: Content<'_, T, E>,
    ) -> Result<T, E> {
        Err(unsupported(MISSING).into())
    }

    pub fn identities(_: &[u8]) -> io::Result<Vec<Identity>> {
        Err(unsupported(MISSING))
    }

    pub fn decrypt(_: &[Identity], _: Input) -> io::Result<Input> {
        Err(unsupported(MISSING))
    }
}
