//! The language of rules (Redis: ACL SETUSER).
//!
//! | rule | effect |
//! |---|---|
//! | `on` `off` | the user may log in, or may not |
//! | `#digest` `!digest` | adds a password, removes it |
//! | `!digest@node` | the same for a user with the password of the node, whose digest is `node` |
//! | `nopass` `resetpass` | any password is right; no password is |
//! | `nodepass` | the password of `--requirepass` is right, as for a new `default` |
//! | `~glob` `%R~glob` `%W~glob` | keys that may be used, only read, only written |
//! | `resetkeys` `allkeys` | no keys; all keys (`~*`) |
//! | `&glob` `resetchannels` `allchannels` | channels; none; all (`&*`) |
//! | `db=1,2` `resetdbs` `alldbs` | only these databases; none; all, as for a new user |
//! | `+select\|1` | allows SELECT with this argument |
//! | `+name` `-name` | allows or forbids a command, a subcommand (`config\|get`), a `@category` |
//! | `nocommands` `allcommands` | `-@all` and `+@all` |
//! | `(rule …)` `clearselectors` | adds a selector; removes all of them |
//! | `reset` | back to a new user |
//!
//! Replicas apply rules, so a rule must never change its meaning. `>password` and `<password` are
//! not among them: [`hashed_rule`] replaces them before they reach the log. Replicas do not know
//! each other's `--requirepass` either, so the node that is asked to take a password away names its
//! own one ([`removal_at_node`]).
//!
//! Left out: `+command|first-argument` for other commands than SELECT, which Redis deprecates.

use std::borrow::Cow;
use std::fmt::{self, Write};

use sha2::{Digest, Sha256};
use thiserror::Error;

use super::{Grants, KeyAccess, User};
use crate::types::Level;

/// Why a rule does not fit, in Redis's words.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum RuleError {
    /// It is no rule.
    #[error("Syntax error")]
    Syntax,
    /// All keys are allowed already.
    #[error(
        "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not \
         have any effect. Try 'resetkeys' to start with an empty list of patterns"
    )]
    AfterAllKeys,
    /// All channels are allowed already.
    #[error(
        "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does \
         not have any effect. Try 'resetchannels' to start with an empty list of channels"
    )]
    AfterAllChannels,
    /// A digest of another form.
    #[error(
        "The password hash must be exactly 64 characters and contain only lowercase hexadecimal \
         characters"
    )]
    Digest,
    /// The user does not have this password.
    #[error("The password you are trying to remove from the user does not exist")]
    NoSuchPassword,
    /// The user's rules would be too long, or there are too many users.
    #[error("the rules of the user are too long, or there are too many users")]
    TooMuch,
}

/// True if a user may have this name.
pub fn is_user_name(name: &str) -> bool {
    !name.is_empty() && !name.contains(|c: char| c.is_whitespace() || c.is_control())
}

/// The rule as the log may hold it: with the digest of a password in place of the password.
pub fn hashed_rule(rule: &[u8]) -> Cow<'_, [u8]> {
    let sign = match rule.first() {
        Some(b'>') => '#',
        Some(b'<') => '!',
        _ => return Cow::Borrowed(rule),
    };
    let digest: [u8; 32] = Sha256::digest(&rule[1..]).into();
    Cow::Owned(format!("{sign}{}", Hex(&digest)).into_bytes())
}

/// The rule that takes a password away from a user with the password of the node, which is `node`.
/// Other rules stay as they are.
///
/// Without the digest, `default` would be open to everybody again once the last password that was
/// added to it is removed, and the password of the node could not be removed at all.
pub fn removal_at_node(rule: Cow<'_, [u8]>, node: Option<[u8; 32]>) -> Cow<'_, [u8]> {
    if rule.first() != Some(&b'!') {
        return rule;
    }
    let node = node.map(|digest| Hex(&digest).to_string()).unwrap_or_default();
    Cow::Owned([&rule, &b"@"[..], node.as_bytes()].concat())
}

/// True if this is a rule that [`removal_at_node`] makes: older programs do not know it.
pub fn is_removal_at_node(rule: &[u8]) -> bool {
    rule.first() == Some(&b'!') && rule.contains(&b'@')
}

/// The feature level from which all nodes know a rule.
pub fn rule_level(rule: &[u8]) -> Level {
    if is_removal_at_node(rule) {
        return Level::SECOND_RELEASE;
    }
    let rule = rule.to_ascii_lowercase();
    let starts = ["db=", "alldbs", "resetdbs", "+select|"];
    let names_databases = split_rules(rule.strip_prefix(b"(").unwrap_or(&rule))
        .any(|word| starts.iter().any(|start| word.starts_with(start.as_bytes())));
    if names_databases { Level::TENANTS } else { Level::USERS }
}

/// The words of a text with rules; a selector in its parentheses is one word.
pub fn split_rules(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = text;
    std::iter::from_fn(move || {
        let start = rest.iter().position(|byte| *byte != b' ')?;
        rest = &rest[start..];
        // A selector ends with the first word that ends with a parenthesis.
        let is_end = |at: &usize| rest[0] != b'(' || rest[at - 1] == b')';
        let blanks = (0..rest.len()).filter(|at| rest[*at] == b' ');
        let end = blanks.filter(|at| *at > 0).find(is_end).unwrap_or(rest.len());
        let (word, behind) = rest.split_at(end);
        rest = behind;
        Some(word)
    })
}

/// Bytes in hexadecimal digits.
pub(super) struct Hex<'a>(pub(super) &'a [u8]);

impl fmt::Display for Hex<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

fn parse_digest(text: &[u8]) -> Result<[u8; 32], RuleError> {
    let digit = |byte: u8| match byte {
        b'0'..=b'9' => Ok(byte - b'0'),
        b'a'..=b'f' => Ok(byte - b'a' + 10),
        _ => Err(RuleError::Digest),
    };
    let mut digest = [0; 32];
    if text.len() != 2 * digest.len() {
        return Err(RuleError::Digest);
    }
    for (byte, &[high, low]) in digest.iter_mut().zip(text.as_chunks().0) {
        *byte = digit(high)? << 4 | digit(low)?;
    }
    Ok(digest)
}

/// The numbers in the list of `db=`, ascending and each once.
fn parse_databases(list: &[u8]) -> Result<Vec<u32>, RuleError> {
    let mut numbers = Vec::new();
    for word in String::from_utf8_lossy(list).split(',') {
        numbers.push(word.parse::<u32>().map_err(|_| RuleError::Syntax)?);
    }
    numbers.sort_unstable();
    numbers.dedup();
    Ok(numbers)
}

/// Refuses blanks in the pattern of a rule, as Redis does: they separate rules.
fn check_pattern(text: &[u8]) -> Result<(), RuleError> {
    let is_plain = |byte: &u8| !byte.is_ascii_whitespace() && *byte != 0;
    if text.iter().all(is_plain) { Ok(()) } else { Err(RuleError::Syntax) }
}

impl User {
    /// Applies one rule.
    ///
    /// # Errors
    /// The rule does not fit. The user may have changed in part if it is a selector.
    pub fn change(&mut self, rule: &[u8]) -> Result<(), RuleError> {
        match &*rule.to_ascii_lowercase() {
            b"on" => self.is_on = true,
            b"off" => self.is_on = false,
            b"reset" => *self = User::new(),
            b"clearselectors" => self.grants.truncate(1),
            // RESTORE checks every value here.
            b"sanitize-payload" | b"skip-sanitize-payload" => {}
            b"resetpass" => self.set_passwords(false, false),
            b"nopass" => self.set_passwords(true, false),
            b"nodepass" => self.set_passwords(false, true),
            _ => match rule.split_first() {
                Some((b'#', digest)) => {
                    let digest = parse_digest(digest)?;
                    self.needs_no_password = false;
                    if !self.passwords.contains(&digest) {
                        self.passwords.push(digest);
                    }
                }
                Some((b'!', digests)) => {
                    let end = digests.iter().position(|byte| *byte == b'@');
                    let (digest, node) = digests.split_at(end.unwrap_or(digests.len()));
                    let digest = parse_digest(digest)?;
                    if let Some((_, node)) = node.split_first() {
                        let node = Some(node).filter(|node| !node.is_empty());
                        *self = self.at_node(node.map(parse_digest).transpose()?);
                    }
                    let place = self.passwords.iter().position(|own| *own == digest);
                    self.passwords.remove(place.ok_or(RuleError::NoSuchPassword)?);
                }
                Some((b'(', rest)) => {
                    let inner = rest.strip_suffix(b")").ok_or(RuleError::Syntax)?;
                    let mut grants = Grants::default();
                    for rule in split_rules(inner) {
                        // The selector would seem to end here when its text is read again.
                        if rule.ends_with(b")") {
                            return Err(RuleError::Syntax);
                        }
                        grants.change(rule)?;
                    }
                    self.grants.push(grants);
                }
                _ => self.grants[0].change(rule)?,
            },
        }
        Ok(())
    }

    fn set_passwords(&mut self, needs_none: bool, has_node_password: bool) {
        (self.needs_no_password, self.has_node_password) = (needs_none, has_node_password);
        self.passwords.clear();
    }

    /// The user that these rules make, if they are the ones that [`User::rules`] returns.
    pub(super) fn from_rules(rules: &[u8]) -> Option<User> {
        let mut user = User::new();
        split_rules(rules).try_for_each(|rule| user.change(rule)).ok()?;
        (user.rules() == rules).then_some(user)
    }

    /// The rules that make this user of a new one, as ACL LIST shows them.
    pub fn rules(&self) -> Vec<u8> {
        let mut out = if self.is_on { b"on".to_vec() } else { b"off".to_vec() };
        for (is_so, flag) in
            [(self.needs_no_password, " nopass"), (self.has_node_password, " nodepass")]
        {
            out.extend_from_slice(if is_so { flag.as_bytes() } else { b"" });
        }
        for digest in self.password_digests() {
            out.extend_from_slice(b" #");
            out.extend_from_slice(digest.as_bytes());
        }
        for (index, grants) in self.grants.iter().enumerate() {
            out.extend_from_slice(if index == 0 { b" " } else { b" (" });
            grants.describe(&mut out);
            out.extend_from_slice(if index == 0 { b"" } else { b")" });
        }
        out
    }

    /// The digests of its passwords in hexadecimal digits.
    pub fn password_digests(&self) -> impl Iterator<Item = String> {
        self.passwords.iter().map(|digest| Hex(digest).to_string())
    }
}

impl fmt::Display for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.rules()))
    }
}

impl Grants {
    fn change(&mut self, rule: &[u8]) -> Result<(), RuleError> {
        match &*rule.to_ascii_lowercase() {
            b"allkeys" | b"~*" => {
                self.keys.clear();
                self.keys.get_or_add(b"*", || KeyAccess::FULL);
            }
            b"resetkeys" => self.keys.clear(),
            b"allchannels" | b"&*" => {
                self.channels.clear();
                self.channels.get_or_add(b"*", || ());
            }
            b"resetchannels" => self.channels.clear(),
            b"alldbs" => self.databases = None,
            b"resetdbs" => self.databases = Some(Vec::new()),
            [b'd', b'b', b'=', list @ ..] => self.databases = Some(parse_databases(list)?),
            b"allcommands" | b"+@all" => (self.all_commands, self.commands) = (true, Vec::new()),
            b"nocommands" | b"-@all" => (self.all_commands, self.commands) = (false, Vec::new()),
            _ => match rule.split_first() {
                Some((b'~', pattern)) => self.add_keys(KeyAccess::FULL, pattern)?,
                Some((b'%', rest)) => {
                    let end = rest.iter().position(|byte| *byte == b'~');
                    let (kinds, pattern) = rest.split_at(end.ok_or(RuleError::Syntax)?);
                    let access = match &*kinds.to_ascii_lowercase() {
                        b"r" => KeyAccess { reads: true, writes: false },
                        b"w" => KeyAccess { reads: false, writes: true },
                        b"rw" | b"wr" => KeyAccess::FULL,
                        _ => return Err(RuleError::Syntax),
                    };
                    self.add_keys(access, &pattern[1..])?;
                }
                Some((b'&', pattern)) => {
                    if self.allow_all_channels() {
                        return Err(RuleError::AfterAllChannels);
                    }
                    check_pattern(pattern)?;
                    self.channels.get_or_add(pattern, || ());
                }
                Some((sign @ (b'+' | b'-'), name)) => self.add_command(*sign == b'+', name)?,
                _ => return Err(RuleError::Syntax),
            },
        }
        Ok(())
    }

    fn add_keys(&mut self, access: KeyAccess, names: &[u8]) -> Result<(), RuleError> {
        if self.allow_all_keys() {
            return Err(RuleError::AfterAllKeys);
        }
        check_pattern(names)?;
        let known = self.keys.get_or_add(names, KeyAccess::default);
        (known.reads, known.writes) = (known.reads | access.reads, known.writes | access.writes);
        // `%RW~*` says the same as `allkeys`.
        if self.allow_all_keys() {
            self.keys.clear();
            self.keys.get_or_add(b"*", || KeyAccess::FULL);
        }
        Ok(())
    }

    fn add_command(&mut self, is_allowed: bool, name: &[u8]) -> Result<(), RuleError> {
        let is_plain = |byte: &u8| byte.is_ascii_graphic() && !b"()".contains(byte);
        if name.is_empty() || !name.iter().all(is_plain) {
            return Err(RuleError::Syntax);
        }
        let name = String::from_utf8_lossy(name).to_ascii_lowercase();
        // The new rule outranks all before it that concern nothing else.
        let is_within = |known: &str| {
            known.strip_prefix(&*name).is_some_and(|rest| rest.is_empty() || rest.starts_with('|'))
        };
        self.commands.retain(|(_, known)| !is_within(known));
        self.commands.push((is_allowed, name));
        Ok(())
    }

    /// The keys as ACL GETUSER shows them.
    pub fn describe_keys(&self) -> Vec<u8> {
        let key = |(names, access): (&[u8], &KeyAccess)| {
            let sign: &[u8] = match (access.reads, access.writes) {
                (true, false) => b"%R~",
                (false, true) => b"%W~",
                _ => b"~",
            };
            [sign, names].concat()
        };
        self.keys.iter().map(key).collect::<Vec<_>>().join(&b' ')
    }

    /// The channels as ACL GETUSER shows them.
    pub fn describe_channels(&self) -> Vec<u8> {
        let channel = |(names, ()): (&[u8], &())| [b"&", names].concat();
        self.channels.iter().map(channel).collect::<Vec<_>>().join(&b' ')
    }

    /// The databases as Valkey's ACL GETUSER shows them.
    pub fn describe_databases(&self) -> String {
        let Some(numbers) = &self.databases else { return "alldbs".into() };
        let mut text = String::new();
        for number in numbers {
            text.push_str(if text.is_empty() { "db=" } else { "," });
            text.push_str(&number.to_string());
        }
        text
    }

    /// The commands as ACL GETUSER shows them.
    pub fn describe_commands(&self) -> String {
        let mut text = String::from(if self.all_commands { "+@all" } else { "-@all" });
        for (is_allowed, name) in &self.commands {
            // Writing into a string cannot fail.
            let _ = write!(text, " {}{name}", if *is_allowed { '+' } else { '-' });
        }
        text
    }

    /// The rule that adds these grants to a user as a selector.
    pub(super) fn selector_rule(&self) -> Vec<u8> {
        let mut rule = vec![b'('];
        self.describe(&mut rule);
        rule.push(b')');
        rule
    }

    fn describe(&self, out: &mut Vec<u8>) {
        let keys = self.describe_keys();
        if !keys.is_empty() {
            out.extend_from_slice(&keys);
            out.push(b' ');
        }
        if !self.allow_all_channels() {
            out.extend_from_slice(b"resetchannels ");
        }
        if !self.channels.is_empty() {
            out.extend_from_slice(&self.describe_channels());
            out.push(b' ');
        }
        // Without `alldbs`, older programs and Redis can read the rules of all other users.
        if let Some(numbers) = &self.databases {
            out.extend_from_slice(self.describe_databases().as_bytes());
            out.extend_from_slice(if numbers.is_empty() { b"resetdbs " } else { b" " });
        }
        out.extend_from_slice(self.describe_commands().as_bytes());
    }
}
