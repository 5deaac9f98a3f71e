//! The primary code of Double Metaphone (Lawrence Philips, 2000), by which PHONETIC fields match.
//!
//! The crate `rphonetic` 4.0 has it too, but panics on words such as "café", and would add `regex`
//! and `nom` to the first build.
//!
//! As in Redis, a code has at most four sounds, and letters beyond ASCII are silent.

/// A shorter word of a document gets no code (Redis: `MIN_PHONETIC_TERM_LEN`).
pub const CODED_LEN_MIN: usize = 3;

const SOUNDS_MAX: usize = 4;

/// The sounds of some letters, and the number of these letters.
type Sounds = (&'static str, usize);

/// The code of a word in lower case, such as `<JN`; `None` if the word is silent.
pub fn code(word: &[u8]) -> Option<Vec<u8>> {
    let is_slavic =
        word.iter().any(|it| b"wk".contains(it)) || word.windows(2).any(|it| it == b"cz");
    let (mut letter, mut code) = (Letter { word, at: 0, is_slavic }, vec![b'<']);
    letter.at = usize::from(letter.has(0, "gn|kn|pn|wr|ps"));
    while letter.at < word.len() && code.len() <= SOUNDS_MAX {
        let (sounds, len) = letter.sounds();
        code.extend(sounds.as_bytes());
        letter.at += len;
    }
    code.truncate(1 + SOUNDS_MAX);
    (code.len() > 1).then_some(code)
}

/// A position in a word.
#[derive(Clone, Copy)]
struct Letter<'a> {
    word: &'a [u8],
    at: usize,
    /// True if the word looks Slavic or German.
    is_slavic: bool,
}

impl Letter<'_> {
    /// True if one of the choices begins this many letters further on. Blanks follow the word.
    #[inline(never)]
    fn has(&self, offset: isize, choices: &str) -> bool {
        let Some(start) = self.at.checked_add_signed(offset) else { return false };
        let is_at = |(byte, at): (&u8, usize)| self.word.get(at).unwrap_or(&b' ') == byte;
        choices.as_bytes().split(|it| *it == b'|').any(|it| it.iter().zip(start..).all(is_at))
    }

    fn word_begins(&self, choices: &str) -> bool {
        Letter { at: 0, ..*self }.has(0, choices)
    }

    fn has_vowel(&self, offset: isize) -> bool {
        self.has(offset, "a|e|i|o|u|y")
    }

    fn is_german(&self) -> bool {
        self.word_begins("van |von |sch")
    }

    fn is_last(&self) -> bool {
        self.at + 1 == self.word.len()
    }

    /// These sounds, which also stand for one of the `silent` letters after this one.
    fn merged(&self, sounds: &'static str, silent: &str) -> Sounds {
        (sounds, 1 + usize::from(self.has(1, silent)))
    }

    fn sounds(&self) -> Sounds {
        let (has, is_first) = (|offset, choices| self.has(offset, choices), self.at == 0);
        match self.word[self.at] {
            _ if is_first && self.has_vowel(0) => ("A", 1),
            b'b' => self.merged("P", "b"),
            b'c' => self.of_c(),
            b'd' if has(1, "gi|ge|gy") => ("J", 3),
            b'd' if has(1, "g") => ("TK", 2),
            b'd' => self.merged("T", "t|d"),
            b'f' => self.merged("F", "f"),
            b'g' => self.of_g(),
            b'h' if (is_first || self.has_vowel(-1)) && self.has_vowel(1) => ("H", 2),
            b'j' if is_first && has(0, "jose ") || self.word_begins("san ") => ("H", 1),
            b'j' if is_first || self.is_last() || has(0, "jose") => self.merged("J", "j"),
            b'j' if has(1, "l|t|k|s|n|m|b|z") || has(-1, "s|k|l") => self.merged("", "j"),
            b'j' => self.merged("J", "j"),
            b'k' => self.merged("K", "k"),
            b'l' => self.merged("L", "l"),
            b'm' if has(-1, "umb |umber") => ("M", 2),
            b'm' => self.merged("M", "m"),
            b'n' => self.merged("N", "n"),
            b'p' if has(1, "h") => ("F", 2),
            b'p' => self.merged("P", "p|b"),
            b'q' => self.merged("K", "q"),
            // French, as in "rogier".
            b'r' if has(-2, "ier ") && !self.is_slavic && !has(-4, "me|ma") => ("", 1),
            b'r' => self.merged("R", "r"),
            b's' => self.of_s(),
            b't' if has(1, "ion|ia|ch") => ("X", 3),
            b't' if has(1, "h|th") && (has(2, "om|am") || self.is_german()) => ("T", 2),
            b't' if has(1, "h|th") => ("0", 2),
            b't' => self.merged("T", "t|d"),
            b'v' => self.merged("F", "v"),
            b'w' if has(1, "r") => ("R", 2),
            b'w' if has(1, "icz|itz") && is_first => ("ATS", 4),
            b'w' if has(1, "icz|itz") && !self.word_begins("sch") => ("TS", 4),
            b'w' if is_first && (self.has_vowel(1) || has(1, "h")) => ("A", 1),
            b'x' if is_first => ("S", 1),
            b'x' if !has(-2, "aux |oux ") => self.merged("KS", "c|x"),
            b'z' if has(1, "h") => ("J", 2),
            b'z' => self.merged("S", "z"),
            _ => ("", 1),
        }
    }

    fn of_c(&self) -> Sounds {
        let (has, is_first) = (|offset, choices| self.has(offset, choices), self.at == 0);
        match () {
            () if has(1, "h") => (if self.is_hard_ch() { "K" } else { "X" }, 2),
            () if is_first && has(0, "caesar") || has(1, "z") && !has(-2, "wicz") => ("S", 2),
            () if has(1, "cia") => ("X", 3),
            // "mcclellan" has one sound, and "mccee" two.
            () if self.at == 1 && has(-1, "mcci|mcce") => ("K", 1),
            () if self.at == 1 && has(-1, "mcc") => ("K", 2),
            () if has(1, "ci|ce|ch") && !has(2, "hu") => {
                let is_english = self.at == 1 && has(-1, "a") || has(-1, "uccee|ucces");
                (if is_english { "KS" } else { "X" }, 3)
            }
            () if has(1, "i|e|y") => ("S", 2),
            () if has(1, " c| q| g") => ("K", 3),
            () => self.merged("K", "c|k|g|q"),
        }
    }

    fn is_hard_ch(&self) -> bool {
        let (has, is_first) = (|offset, choices| self.has(offset, choices), self.at == 0);
        let is_like_bach = self.at > 1 && !self.has_vowel(-2) && has(-1, "a") && !has(2, "i|e");
        let is_greek = is_first && has(2, "arac|aris|or|ym|em") && !has(2, "ore");
        is_like_bach
            || is_greek
            || self.is_german()
            || has(-2, "bacher|macher|orches|archit|orchid")
            || has(2, "ia|t|s")
            || !is_first && (has(2, "ae") || self.word_begins("mc"))
            || (is_first || has(-1, "a|o|u|e")) && has(2, "l|r|n|m|b|h|f|v|w| ")
    }

    fn of_g(&self) -> Sounds {
        let (has, is_first) = (|offset, choices| self.has(offset, choices), self.at == 0);
        let is_soft_ger = || self.word_begins("danger|ranger|manger") || has(-1, "e|i|rgy|ogy");
        let sounds = match () {
            () if is_first && has(1, "hi") => "J",
            () if has(1, "h") && !self.has_vowel(-1) => "K",
            // "hugh", "bough", "broughton" and "night".
            () if has(1, "h") && (has(-2, "b|h|d") || has(-3, "b|h|d") || has(-4, "b|h")) => "",
            () if has(-1, "igh") => "",
            () if has(-1, "ugh") && has(-3, "c|g|l|r|t") => "F",
            () if has(1, "h") => "K",
            () if has(1, "n") && (self.is_slavic || self.at == 1 && self.has_vowel(-1)) => "KN",
            () if has(1, "ney") => "KN",
            () if has(1, "n") => "N",
            () if has(1, "li") && !self.is_slavic => "KL",
            () if is_first && has(1, "y|es|ep|eb|el|ey|ib|il|in|ie|ei|er") => "K",
            () if has(1, "et") || has(1, "er|y") && !is_soft_ger() => "K",
            () if (has(1, "e|i|y") || has(-1, "aggi|oggi")) && !self.is_german() => "J",
            () => return self.merged("K", "g"),
        };
        (sounds, 2)
    }

    fn of_s(&self) -> Sounds {
        let has = |offset, choices| self.has(offset, choices);
        match () {
            () if has(-1, "isl|ysl") || has(-2, "ais |ois ") => ("", 1),
            () if self.at == 0 && has(0, "sugar") => ("X", 1),
            () if has(1, "heim|hoek|holm|holz") => ("S", 2),
            () if has(1, "h") => ("X", 2),
            () if has(1, "io|ia|ci|ce|cy") => ("S", 3),
            () if has(1, "ch") && !has(3, "oo|uy|ed|em") => ("X", 3),
            () if has(1, "c") => ("SK", 3),
            () => self.merged("S", "s|z"),
        }
    }
}
