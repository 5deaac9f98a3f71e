//! The version of Redis that a node announces. Libraries choose their commands by it.

use std::fmt;
use std::str::FromStr;

/// A release of Redis: major, minor and patch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RedisVersion(pub [u8; 3]);

impl RedisVersion {
    /// The default. redis-py enables its cache only from 7.4 on, and libraries take version 8 for a
    /// promise of vector sets.
    pub const DEFAULT: &str = "7.4.0";

    /// The version that all modules of this release have, such as 80201 for 8.2.1. Before Redis 8
    /// each module had its own.
    pub fn of_modules(self) -> Option<i64> {
        let [major, minor, patch] = self.0.map(i64::from);
        (major >= 8).then_some(major * 10_000 + minor * 100 + patch)
    }
}

impl FromStr for RedisVersion {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<RedisVersion, &'static str> {
        // The version of a module has two digits for each part.
        let mut parts = text.split('.').map(|part| part.parse::<u8>().ok().filter(|it| *it < 100));
        match [parts.next(), parts.next(), parts.next(), parts.next()] {
            [Some(Some(major)), Some(Some(minor)), Some(Some(patch)), None] => {
                Ok(RedisVersion([major, minor, patch]))
            }
            _ => Err("expected three numbers below 100, such as 8.2.0"),
        }
    }
}

impl fmt::Display for RedisVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.0;
        write!(f, "{major}.{minor}.{patch}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_has_three_small_numbers() {
        assert_eq!("8.2.1".parse(), Ok(RedisVersion([8, 2, 1])));
        for wrong in ["", "8", "8.2", "8.2.1.0", "8.100.0", "8.x.0"] {
            assert!(wrong.parse::<RedisVersion>().is_err(), "{wrong}");
        }
    }
}
