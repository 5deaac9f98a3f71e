//! The public keys to which a cluster encrypts its archive and its scheduled backups.

use std::fmt;

use xxhash_rust::xxh3::xxh3_64;

use super::{Level, Metadata};
use crate::codec::{ByteForm, byte_form};

/// The value of `encrypt-to` that turns encryption off.
const OFF: &str = "none";

/// A value of `encrypt-to`, of the cluster or of one node's settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Encryption {
    /// There is no value.
    #[default]
    Unset,
    /// The operator has turned it off.
    Off,
    /// One or more public keys.
    To(Vec<String>),
}

byte_form!(enum Encryption { 0 Unset, 1 Off, 2 To(keys) });

impl Encryption {
    /// Reads keys that are separated by commas, and checks none of them. An empty text is no value:
    /// most likely a template has failed.
    pub fn of(text: &str) -> Encryption {
        let keys = text.split(',').map(str::trim).filter(|key| !key.is_empty());
        match &Vec::from_iter(keys)[..] {
            [] => Encryption::Unset,
            [OFF] => Encryption::Off,
            keys => Encryption::To(keys.iter().map(|key| String::from(*key)).collect()),
        }
    }

    /// The public keys, if it has any.
    pub fn keys(&self) -> &[String] {
        match self {
            Encryption::To(keys) => keys,
            Encryption::Unset | Encryption::Off => &[],
        }
    }

    /// True if it has keys.
    pub fn is_on(&self) -> bool {
        !self.keys().is_empty()
    }
}

/// The value of `encrypt-to` that has the same effect.
impl fmt::Display for Encryption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_on() { f.write_str(&self.keys().join(",")) } else { f.write_str(OFF) }
    }
}

impl Metadata for Encryption {
    const LEVEL: Level = Level::DECLARED_SETTINGS;
    const TRIGGERS_GOSSIP: bool = true;

    type Local = ();

    fn digest(&self) -> u64 {
        if self.is_default() { 0 } else { xxh3_64(&self.to_bytes()) }
    }

    /// A few keys do not count.
    fn memory(&self) -> usize {
        0
    }
}
