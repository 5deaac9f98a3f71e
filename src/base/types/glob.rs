//! Redis's glob patterns for KEYS and SCAN (`stringmatchlen` in its util.c).
//!
//! | pattern | matches |
//! |---|---|
//! | `*` | any number of bytes, also none |
//! | `?` | one byte |
//! | `[abc]` `[a-z]` | one byte of the set; a range may be written backwards |
//! | `[^a-z]` | one byte that is not of the set |
//! | `\x` | the byte `x`, inside a set too |
//!
//! Redis's oddities stay, because patterns in use may rely on them: a set that is never closed ends
//! with the pattern, `[]` matches nothing, and in `[a-]` the `]` is the end of a range. One
//! difference: here `*` matches the empty name too.
//!
//! Patterns come from clients, so the time must be bounded. A pattern is compiled once for each
//! command: a set becomes 256 bits, so that its length costs nothing when a name is matched. Every
//! element except `*` takes exactly one byte. When an element behind a star does not match, it is
//! therefore enough to give one more byte to the *latest* star: an earlier star can only reach
//! places that the latest reaches too. That bounds the work by pattern length × text length,
//! without recursion. For the longest pattern and name this is seconds, so a match can be
//! interrupted after any number of steps, and resumed.

/// A compiled pattern. A node keeps one for each subscribed pattern, so it is no longer than its
/// text, except for sets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Glob {
    /// The elements as in the text, with two differences: stars in a row are one, and a set is `[`
    /// followed by a [`ByteSet`].
    code: Box<[u8]>,
}

/// A set of bytes, a bit for each.
type ByteSet = [u8; 32];

/// The place where a match was interrupted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Place {
    /// The next element, and the next byte of the text.
    at: usize,
    read: usize,
    /// The element behind the latest star, and the text taken up to there.
    star: Option<(usize, usize)>,
}

impl Glob {
    /// Compiles a pattern of any bytes.
    pub fn new(pattern: &[u8]) -> Glob {
        let (mut code, mut rest) = (Vec::with_capacity(pattern.len()), pattern);
        loop {
            rest = match *rest {
                [] => break,
                [b'*', b'*', ..] => &rest[1..],
                [b'[', ref after @ ..] => {
                    let (set, after) = parse_set(after);
                    code.push(b'[');
                    code.extend(set);
                    after
                }
                // A backslash at the end stands for itself.
                [b'\\', byte, ref after @ ..] | [byte @ b'\\', ref after @ ..] => {
                    code.extend([b'\\', byte]);
                    after
                }
                [byte, ref after @ ..] => {
                    code.push(byte);
                    after
                }
            };
        }
        Glob { code: code.into() }
    }

    /// The memory that it points to.
    pub fn own_bytes(&self) -> usize {
        self.code.len()
    }

    /// The plain text that every match begins with.
    pub fn beginning(&self) -> Vec<u8> {
        let (mut plain, mut code) = (Vec::new(), self.code.iter());
        while let Some(&byte) = code.next() {
            match byte {
                b'*' | b'?' | b'[' => break,
                b'\\' => plain.extend(code.next()),
                _ => plain.push(byte),
            }
        }
        plain
    }

    /// True if all of `text` matches. Both may hold any bytes.
    pub fn matches(&self, text: &[u8]) -> bool {
        let (mut place, mut steps) = (Place::default(), u64::MAX);
        self.resume(text, &mut place, &mut steps).expect("no match takes 2^64 steps")
    }

    /// Goes on with the match of `text` at `place`; a new match begins at the default one. Takes as
    /// many steps as it needs from `steps`. `None`: there were too few, so `place` is where to go
    /// on.
    pub fn resume(&self, text: &[u8], place: &mut Place, steps: &mut u64) -> Option<bool> {
        let Place { mut at, mut read, mut star } = *place;
        while let Some(&byte) = text.get(read) {
            if *steps == 0 {
                *place = Place { at, read, star };
                return None;
            }
            *steps -= 1;
            let (takes, element_len) = match self.code.get(at) {
                Some(b'*') => {
                    at += 1;
                    // Nothing behind it can fail any more.
                    if at == self.code.len() {
                        return Some(true);
                    }
                    star = Some((at, read));
                    continue;
                }
                Some(b'?') => (true, 1),
                Some(b'\\') => (self.code[at + 1] == byte, 2),
                Some(b'[') => {
                    let bits = self.code[at + 1 + usize::from(byte >> 3)];
                    (bits >> (byte & 7) & 1 == 1, 1 + size_of::<ByteSet>())
                }
                Some(&own) => (own == byte, 1),
                None => (false, 0),
            };
            if takes {
                at += element_len;
                read += 1;
            } else if let Some((behind, taken)) = star {
                // No match: the latest star takes one more byte, and matching goes on behind it.
                star = Some((behind, taken + 1));
                (at, read) = (behind, taken + 1);
            } else {
                return Some(false);
            }
        }
        Some(matches!(self.code[at..], [] | [b'*']))
    }
}

/// The set that starts behind a `[`, and the pattern behind its `]`.
fn parse_set(pattern: &[u8]) -> (ByteSet, &[u8]) {
    let is_negated = pattern.first() == Some(&b'^');
    let mut rest = if is_negated { &pattern[1..] } else { pattern };
    let mut set = ByteSet::default();
    let mut insert = |byte: u8| set[usize::from(byte >> 3)] |= 1 << (byte & 7);
    loop {
        rest = match *rest {
            [] => break,
            [b'\\', byte, ref rest @ ..] => {
                insert(byte);
                rest
            }
            [b']', ref behind @ ..] => {
                rest = behind;
                break;
            }
            [from, b'-', to, ref rest @ ..] => {
                (from.min(to)..=from.max(to)).for_each(&mut insert);
                rest
            }
            [byte, ref rest @ ..] => {
                insert(byte);
                rest
            }
        };
    }
    (if is_negated { set.map(|bits| !bits) } else { set }, rest)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn patterns_match_as_in_redis() {
        for (pattern, text, expected) in [
            ("", "", true),
            ("", "a", false),
            ("*", "", true),
            ("*", "anything", true),
            ("a*", "a", true),
            ("a*b", "ab", true),
            ("a*b", "a-b-c", false),
            ("a**b", "axxb", true),
            ("*:name:*", "user:name:1", true),
            ("h?llo", "hello", true),
            ("h?llo", "hllo", false),
            ("h[ae]llo", "hallo", true),
            ("h[ae]llo", "hillo", false),
            ("h[^e]llo", "hallo", true),
            ("h[^e]llo", "hello", false),
            ("h[a-b]llo", "hbllo", true),
            ("h[b-a]llo", "hbllo", true),
            ("h[a-b]llo", "hcllo", false),
            ("[a-c-]", "-", true),
            ("[a-]", "^", true),
            ("[]", "a", false),
            ("[^]", "a", true),
            ("[abc", "b", true),
            ("[", "[", false),
            (r"[\]]", "]", true),
            (r"[\^a]", "^", true),
            (r"\*", "*", true),
            (r"\*", "x", false),
            (r"a\\b", r"a\b", true),
            (r"a\", r"a\", true),
            ("*a", "bba", true),
            ("*[ab]?", "xxbx", true),
            ("Hello", "hello", false),
        ] {
            let found = matches(pattern.as_bytes(), text.as_bytes());
            assert_eq!(found, expected, "{pattern} on {text}");
        }
    }

    #[test]
    fn names_need_not_be_text() {
        assert!(matches(b"\xff?[\x00-\x02]*", b"\xff\n\x01\xfe"));
        assert!(!matches(b"[\x80-\xfe]", b"\xff"));
    }

    /// The steps of a whole match, taken in portions of `portion` steps.
    fn steps(pattern: &[u8], text: &[u8], portion: u64) -> (bool, u64) {
        let (glob, mut place) = (Glob::new(pattern), Place::default());
        let mut taken = 0;
        loop {
            let mut left = portion;
            let result = glob.resume(text, &mut place, &mut left);
            taken += portion - left;
            if let Some(result) = result {
                return (result, taken);
            }
        }
    }

    #[test]
    fn many_stars_take_at_most_pattern_times_text_steps() {
        let (pattern, text) = ("a*".repeat(1_000) + "b", "a".repeat(10_000));
        let (found, steps) = steps(pattern.as_bytes(), text.as_bytes(), u64::MAX);
        assert!(!found && steps <= 2_001 * 10_000, "{steps}");
    }

    #[test]
    fn a_long_set_costs_a_step_for_each_byte_of_the_text() {
        // The worst name and the worst pattern that were found took 2,400,000,000 comparisons.
        let set = [b"*[", &[b'b'; 40_000][..], b"]"].concat();
        let text = [b'a'; 60_000];
        let (found, taken) = steps(&set, &text, u64::MAX);
        assert!(!found && taken <= 2 * 60_000 + 1, "{taken}");
        let (found, _) = steps(&set, &[&text[1..], b"b"].concat(), u64::MAX);
        assert!(found);
    }

    fn matches(pattern: &[u8], text: &[u8]) -> bool {
        Glob::new(pattern).matches(text)
    }

    /// The plain definition, exponential and recursive.
    fn matches_slowly(pattern: &[u8], text: &[u8]) -> bool {
        match pattern {
            [] => text.is_empty(),
            [b'*', rest @ ..] => (0..=text.len()).any(|taken| matches_slowly(rest, &text[taken..])),
            _ => text.split_first().is_some_and(|(&byte, text)| {
                match_one(pattern, byte).is_some_and(|len| matches_slowly(&pattern[len..], text))
            }),
        }
    }

    /// Matches one byte with the first element of `pattern`; returns the element's length on a
    /// match.
    fn match_one(pattern: &[u8], byte: u8) -> Option<usize> {
        match *pattern {
            [] => None,
            [b'?', ..] => Some(1),
            [b'[', ref set @ ..] => {
                let (hit, len) = match_set(set, byte);
                hit.then_some(1 + len)
            }
            [b'\\', literal, ..] => (literal == byte).then_some(2),
            [literal, ..] => (literal == byte).then_some(1),
        }
    }

    /// Redis's own way: reads the set anew for each byte.
    fn match_set(set: &[u8], byte: u8) -> (bool, usize) {
        let negated = set.first() == Some(&b'^');
        let (mut at, mut hit) = (usize::from(negated), false);
        while at < set.len() && set[at] != b']' {
            if set[at] == b'\\' && at + 1 < set.len() {
                hit |= set[at + 1] == byte;
                at += 2;
            } else if at + 2 < set.len() && set[at + 1] == b'-' {
                let (from, to) = (set[at], set[at + 2]);
                hit |= (from.min(to)..=from.max(to)).contains(&byte);
                at += 3;
            } else {
                hit |= set[at] == byte;
                at += 1;
            }
        }
        (hit != negated, set.len().min(at + 1))
    }

    proptest! {
        #[test]
        fn a_compiled_pattern_matches_as_its_plain_definition(
            pattern in "[ab*?\\[\\]\\^\\\\-]{0,10}", text in "[ab\\]\\^-]{0,8}",
        ) {
            let expected = matches_slowly(pattern.as_bytes(), text.as_bytes());
            prop_assert_eq!(matches(pattern.as_bytes(), text.as_bytes()), expected);
        }

        #[test]
        fn an_interrupted_match_ends_as_one_in_one_go(
            pattern in "[ab*?\\[\\]-]{0,20}", text in "[ab]{0,30}", portion in 1..9_u64,
        ) {
            let (pattern, text) = (pattern.as_bytes(), text.as_bytes());
            prop_assert_eq!(steps(pattern, text, portion), steps(pattern, text, u64::MAX));
        }

        #[test]
        fn arbitrary_bytes_never_panic(
            pattern in prop::collection::vec(any::<u8>(), 0..40),
            text in prop::collection::vec(any::<u8>(), 0..40),
        ) {
            matches(&pattern, &text);
            prop_assert!(matches(b"*", &text));
        }
    }
}
