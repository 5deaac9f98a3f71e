//! The versions of TLS that a node speaks (Redis: `tls-protocols`).

use std::fmt;
use std::str::FromStr;

use rustls::SupportedProtocolVersion;
use rustls::version::{TLS12, TLS13};

/// A choice among TLS 1.2 and 1.3.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocols {
    /// Both versions.
    Both,
    /// Only TLS 1.2.
    Tls12,
    /// Only TLS 1.3.
    Tls13,
}

impl Protocols {
    pub(super) fn versions(self) -> Vec<&'static SupportedProtocolVersion> {
        match self {
            Protocols::Both => vec![&TLS13, &TLS12],
            Protocols::Tls12 => vec![&TLS12],
            Protocols::Tls13 => vec![&TLS13],
        }
    }
}

/// A list may also name the versions before 1.2, which `rustls` never speaks.
impl FromStr for Protocols {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Protocols, &'static str> {
        const KNOWN: [&str; 4] = ["tlsv1", "tlsv1.1", "tlsv1.2", "tlsv1.3"];
        let text = text.to_ascii_lowercase();
        let names: Vec<&str> = text.split([' ', ',']).filter(|name| !name.is_empty()).collect();
        let are_known = names.iter().all(|name| KNOWN.contains(name));
        match KNOWN.map(|name| are_known && (names.is_empty() || names.contains(&name))) {
            [.., true, true] => Ok(Protocols::Both),
            [.., true, false] => Ok(Protocols::Tls12),
            [.., false, true] => Ok(Protocols::Tls13),
            [.., false, false] => Err("expected TLSv1.2, TLSv1.3 or both"),
        }
    }
}

impl fmt::Display for Protocols {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Protocols::Both => "TLSv1.2 TLSv1.3",
            Protocols::Tls12 => "TLSv1.2",
            Protocols::Tls13 => "TLSv1.3",
        })
    }
}
