//! Where the keys of a request are, and how the command uses them.
//!
//! A row of the table has a [`KeySpec`] for each group of keys that the command uses in one way,
//! after the model of Redis 7's key specifications. All who ask for the keys of a request read
//! them: COMMAND, the check of a user's rights, and the limits of a key's length.

use std::iter::StepBy;
use std::ops::Range;

use nodesync_base::types::KeyAccess;

use super::args::Args;
use super::options::parse_u64;

/// Keys that a command uses in one way.
#[derive(Clone, Copy)]
pub struct KeySpec {
    /// Everything that a call can do with the keys.
    pub usage: Usage,
    /// The uses of single calls, if their options decide that: the first use counts of which a call
    /// has an option at this word or after it. A use without options is that of all other calls.
    by_option: (usize, &'static [(&'static [&'static str], Usage)]),
    /// A request with this option has none of these keys.
    unless: Option<&'static OptionValue>,
    pub begin: Begin,
    pub find: FindKeys,
}

/// How a command uses a key.
#[derive(Clone, Copy)]
pub struct Usage {
    /// Redis's flags, separated by blanks: the command reads (`RO`), changes (`RW`), overwrites
    /// (`OW`) or removes (`RM`) the key, and so it treats the data.
    pub flags: &'static str,
    /// The right that it needs.
    pub right: KeyAccess,
}

/// The first word of a group: a key, or the number of keys.
#[derive(Clone, Copy)]
pub enum Begin {
    /// The word at this position.
    At(usize),
    /// The value of an option that a request may have, such as `STORE destination`.
    Behind(OptionValue),
}

/// The value of the option `name`. As in most parsers, the last one counts.
#[derive(Clone, Copy)]
pub struct OptionValue {
    pub name: &'static str,
    /// The position of the first option.
    pub from: usize,
    /// The options with values, and how many. A value may look like an option.
    pub values: &'static [(&'static str, usize)],
}

/// The keys of a group, seen from its first word.
#[derive(Clone, Copy)]
pub enum FindKeys {
    /// Every `step`th word up to `last`, which counts from the first word, or from the end if it is
    /// negative.
    Range { last: isize, step: usize },
    /// The first word is the number of keys after it.
    Counted,
    /// The same, with a value after each key.
    CountedPairs,
    /// The first half of all words from the first one on.
    Half,
}

/// The keys of a command that reads and changes the value of its first argument.
pub const CHANGED: &[KeySpec] = &[key(1, "RW access update")];

/// The keys of a command that only reads that value.
pub const ACCESSED: &[KeySpec] = &[key(1, "RO access")];

/// One key, at word `at`.
pub const fn key(at: usize, flags: &'static str) -> KeySpec {
    range(at, 0, 1, flags)
}

/// All words from `at` on.
pub const fn keys_from(at: usize, flags: &'static str) -> KeySpec {
    range(at, -1, 1, flags)
}

/// Every `step`th word from `at` to `last`: see [`FindKeys::Range`].
pub const fn range(at: usize, last: isize, step: usize, flags: &'static str) -> KeySpec {
    group(Begin::At(at), FindKeys::Range { last, step }, flags)
}

/// Word `at` is the number of keys after it.
pub const fn counted(at: usize, flags: &'static str) -> KeySpec {
    group(Begin::At(at), FindKeys::Counted, flags)
}

/// One key, which is the value of an option.
pub const fn behind(option: OptionValue, flags: &'static str) -> KeySpec {
    group(Begin::Behind(option), FindKeys::Range { last: 0, step: 1 }, flags)
}

/// All words after an option.
pub const fn all_behind(option: OptionValue, flags: &'static str) -> KeySpec {
    group(Begin::Behind(option), FindKeys::Range { last: -1, step: 1 }, flags)
}

/// Word `at` is the number of keys after it, each with its value.
pub const fn counted_pairs(at: usize, flags: &'static str) -> KeySpec {
    group(Begin::At(at), FindKeys::CountedPairs, flags)
}

/// The first half of the words after an option.
pub const fn half_behind(option: OptionValue, flags: &'static str) -> KeySpec {
    group(Begin::Behind(option), FindKeys::Half, flags)
}

const fn group(begin: Begin, find: FindKeys, flags: &'static str) -> KeySpec {
    KeySpec { usage: usage(flags), by_option: (0, &[]), unless: None, begin, find }
}

/// The use that Redis describes with `flags`.
pub const fn usage(flags: &'static str) -> Usage {
    let reads = contains(flags, "access");
    let writes =
        contains(flags, "update") || contains(flags, "insert") || contains(flags, "delete");
    Usage { flags, right: KeyAccess { reads, writes } }
}

const fn contains(text: &str, word: &str) -> bool {
    let (text, word) = (text.as_bytes(), word.as_bytes());
    let mut start = 0;
    while start + word.len() <= text.len() {
        let mut same = 0;
        while same < word.len() && text[start + same] == word[same] {
            same += 1;
        }
        if same == word.len() {
            return true;
        }
        start += 1;
    }
    false
}

impl Usage {
    /// A comparison reveals something about the value, so it needs the right to read. Redis does
    /// not require that.
    pub const fn comparing(mut self) -> Usage {
        self.right.reads = true;
        self
    }
}

impl Begin {
    /// Its position in a request that begins with `args`.
    pub fn word(&self, args: Args<'_>) -> Option<usize> {
        let option = match self {
            Begin::At(at) => return Some(*at),
            Begin::Behind(option) => option,
        };
        let (mut at, mut found) = (option.from, None);
        while at < args.count() {
            if args.is(at, option.name) {
                found = Some(at + 1);
            }
            let values = option.values.iter().find(|(name, _)| args.is(at, name));
            at += 1 + values.map_or(0, |(_, count)| *count);
        }
        found
    }
}

impl KeySpec {
    /// Lets the options of a call decide: see the field.
    pub const fn by_option(
        mut self,
        from: usize,
        uses: &'static [(&'static [&'static str], Usage)],
    ) -> KeySpec {
        self.by_option = (from, uses);
        self
    }

    /// Lets an option replace these keys, as KEYS does in MIGRATE.
    pub const fn unless(mut self, option: &'static OptionValue) -> KeySpec {
        self.unless = Some(option);
        self
    }

    /// See [`Usage::comparing`].
    pub const fn comparing(mut self) -> KeySpec {
        self.usage = self.usage.comparing();
        self
    }

    /// How one call uses the keys.
    pub fn usage_in(&self, args: Args<'_>) -> Usage {
        let (from, uses) = self.by_option;
        let is_used = |option: &&str| {
            args.rest(from).any(|word| word.eq_ignore_ascii_case(option.as_bytes()))
        };
        let found =
            uses.iter().find(|(options, _)| options.is_empty() || options.iter().any(is_used));
        found.map_or(self.usage, |(_, usage)| *usage)
    }

    /// The positions of the keys in a request of `count` words, which begins with `args`. `None` if
    /// the request is wrong, because it has fewer words than it says.
    pub fn words(&self, args: Args<'_>, count: usize) -> Option<StepBy<Range<usize>>> {
        let is_replaced = self.unless.is_some_and(|it| Begin::Behind(*it).word(args).is_some());
        let Some(first) = self.begin.word(args).filter(|_| !is_replaced) else {
            return Some((0..0).step_by(1));
        };
        // The sources of PFMERGE may be missing.
        if first == count && matches!(self.find, FindKeys::Range { last: -1, .. }) {
            return Some((0..0).step_by(1));
        }
        let (words, step) = match self.find {
            FindKeys::Range { last, step } => {
                let last = if last < 0 { count } else { first }.checked_add_signed(last)?;
                (first..last + 1, step)
            }
            FindKeys::Half => (first..first + count.checked_sub(first)? / 2, 1),
            FindKeys::Counted | FindKeys::CountedPairs => {
                let step = if matches!(self.find, FindKeys::CountedPairs) { 2 } else { 1 };
                let number = args.rest(first).next().and_then(parse_u64)?;
                let number = usize::try_from(number).ok().filter(|&number| number < count)?;
                (first + 1..first + 1 + number * step, step)
            }
        };
        (!words.is_empty() && words.end <= count).then(|| words.step_by(step))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::Span;

    /// The keys of the request `line`.
    fn found<'a>(spec: &KeySpec, line: &'a str) -> Option<Vec<&'a str>> {
        let (mut start, mut spans) = (0, Vec::new());
        for word in line.split(' ') {
            spans.push(Span::new(start, start + word.len()));
            start += word.len() + 1;
        }
        let words = spec.words(Args::new(line.as_bytes(), &spans), spans.len())?;
        Some(words.map(|at| line.split(' ').nth(at).unwrap()).collect())
    }

    #[test]
    fn keys_are_a_range_or_counted() {
        let keys_of = |spec: KeySpec, line| found(&spec, line).map(|keys| keys.concat());
        for (spec, line, expected) in [
            (key(1, "RO"), "get a", Some("a")),
            (keys_from(1, "RO"), "del a b c", Some("abc")),
            (range(1, 1, 1, "RO"), "lcs a b len", Some("ab")),
            (range(1, -1, 2, "RO"), "mset a 1 b 2", Some("ab")),
            (range(1, -2, 1, "RO"), "blpop a b 0", Some("ab")),
            (counted(1, "RO"), "lmpop 2 a b left", Some("ab")),
            (counted(2, "RO"), "eval script 1 a b", Some("a")),
            (counted(1, "RO"), "sintercard 3 a b", None),
            (counted(1, "RO"), "sintercard 0 a b", None),
            (counted(1, "RO"), "sintercard -1 a b", None),
            (counted(1, "RO"), "sintercard 18446744073709551615 a b", None),
            (counted(1, "RO"), "sintercard 9223372036854775807 a b", None),
            (counted(1, "RO"), "sintercard two a b", None),
        ] {
            assert_eq!(keys_of(spec, line).as_deref(), expected, "{line}");
        }
    }

    #[test]
    fn a_key_may_be_the_value_of_an_option() {
        let values = &[("by", 1), ("get", 1), ("limit", 2), ("store", 1)];
        let option = OptionValue { name: "store", from: 2, values };
        let spec = group(Begin::Behind(option), FindKeys::Range { last: 0, step: 1 }, "OW update");
        for (line, expected) in [
            ("sort k", Some(vec![])),
            ("sort k limit 0 1 STORE d", Some(vec!["d"])),
            ("sort k by store store d", Some(vec!["d"])),
            ("sort k store d get store", Some(vec!["d"])),
            ("sort k store d store e", Some(vec!["e"])),
            ("sort k store", None),
        ] {
            assert_eq!(found(&spec, line), expected, "{line}");
        }
    }
}
