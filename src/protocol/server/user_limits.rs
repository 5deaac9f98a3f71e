//! One user that leaks connections must not take all of `maxclients`. The setting
//! `maxclients-per-user` limits each user, and this file parses it: `200,worker:1000` allows
//! `worker` 1000 clients, and every other user 200.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use nodesync_base::types::is_user_name;
use nodesync_commands::table::excerpt;

/// The most clients of each user on one node. 0 means no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserLimits {
    /// The limit of each user that `named` lacks.
    general: u32,
    named: BTreeMap<String, u32>,
}

impl UserLimits {
    /// The limit of a user, if it has one.
    pub(super) fn of(&self, user: &str) -> Option<usize> {
        let limit = self.named.get(user).copied().unwrap_or(self.general);
        (limit > 0).then_some(limit as usize)
    }
}

impl FromStr for UserLimits {
    type Err = String;

    fn from_str(text: &str) -> Result<UserLimits, String> {
        let (mut general, mut named) = (None, BTreeMap::new());
        for part in text.split(',').map(str::trim).filter(|_| !text.is_empty()) {
            let refusal = |why| format!("'{}' {why}", excerpt(part.as_bytes()));
            // A user's name may contain colons.
            let (user, limit) = match part.rsplit_once(':') {
                Some((user, limit)) => (Some(user), limit),
                None => (None, part),
            };
            let (Ok(limit), true) = (limit.parse::<u32>(), user.is_none_or(is_user_name)) else {
                return Err(refusal("is neither a number of clients nor USER:NUMBER"));
            };
            let earlier = match user {
                Some(user) => named.insert(user.to_owned(), limit),
                None => general.replace(limit),
            };
            if earlier.is_some() {
                return Err(refusal("repeats an earlier limit"));
            }
        }
        Ok(UserLimits { general: general.unwrap_or(0), named })
    }
}

impl fmt::Display for UserLimits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let general = (self.general > 0 || self.named.is_empty()).then(|| self.general.to_string());
        let named = self.named.iter().map(|(user, limit)| format!("{user}:{limit}"));
        f.write_str(&Vec::from_iter(general.into_iter().chain(named)).join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_limit_overrides_the_general_one() {
        let limits: UserLimits = "worker:1000, 200,admin:0,a:b:7".parse().unwrap();
        let found = ["worker", "app", "admin", "a:b"].map(|user| limits.of(user));
        assert_eq!(found, [Some(1000), Some(200), None, Some(7)]);
        assert_eq!(limits.to_string(), "200,a:b:7,admin:0,worker:1000");
        for (text, canonical) in [("", "0"), ("0", "0"), ("0,app:5", "app:5")] {
            assert_eq!(text.parse::<UserLimits>().unwrap().to_string(), canonical);
        }
    }

    #[test]
    fn a_malformed_limit_is_refused_by_name() {
        for part in ["many", "-1", "app:", ":5", "app:1mb", "a b:5", "", "9", "w:2", "4294967296"] {
            let refusal = format!("7,w:1,{part}").parse::<UserLimits>().unwrap_err();
            assert!(refusal.starts_with(&format!("'{part}' ")), "{refusal}");
        }
    }
}
