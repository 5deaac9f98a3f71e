//! The one tokenizer of documents and queries.
//!
//! Its separators and escapes are those of Redis, with two differences that only find more. Line
//! breaks and other control characters separate words, where Redis drops them and so joins the
//! words of two lines. And all letters are folded to lower case, as from Redis 8 on.

use std::borrow::Cow;
use std::ops::Range;

use super::{Budget, Error};

/// True if this byte ends a word, unless a backslash stands before it.
pub fn is_separator(byte: u8) -> bool {
    byte.is_ascii() && !byte.is_ascii_alphanumeric() && !matches!(byte, b'_' | b'\\')
}

/// A word or a tag in lower case. Bytes that are no UTF-8 stay as they are.
pub fn fold(text: &[u8]) -> Cow<'_, [u8]> {
    if is_lower_ascii(text) {
        return Cow::Borrowed(text);
    }
    if text.is_ascii() {
        return Cow::Owned(text.to_ascii_lowercase());
    }
    Cow::Owned(fold_letters(text, Vec::with_capacity(text.len())))
}

/// Folds a string that may be long. Twice its length must be reserved.
///
/// # Errors
/// The allocator has no block for the copy.
pub fn try_fold<'a>(text: Cow<'a, [u8]>, budget: &mut Budget<'_>) -> Result<Cow<'a, [u8]>, Error> {
    if is_lower_ascii(&text) {
        return Ok(text);
    }
    let mut folded = Vec::new();
    if !text.is_ascii() {
        // A few letters of two bytes have three in lower case.
        budget.allocate(&mut folded, text.len() + text.len() / 2)?;
        return Ok(fold_letters(&text, folded).into());
    }
    budget.allocate(&mut folded, text.len())?;
    folded.extend(text.iter().map(u8::to_ascii_lowercase));
    Ok(folded.into())
}

fn is_lower_ascii(text: &[u8]) -> bool {
    !text.iter().any(|byte| byte.is_ascii_uppercase() || !byte.is_ascii())
}

fn fold_letters(text: &[u8], mut folded: Vec<u8>) -> Vec<u8> {
    for chunk in text.utf8_chunks() {
        // Letter by letter: `str::to_lowercase` looks at the end of a word for the Greek sigma, so
        // a folded prefix would not begin the folded word.
        for letter in chunk.valid().chars().flat_map(char::to_lowercase) {
            let letter = if letter == 'ς' { 'σ' } else { letter };
            folded.extend(letter.encode_utf8(&mut [0; 4]).as_bytes());
        }
        folded.extend(chunk.invalid());
    }
    folded
}

/// A word of a text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token<'a> {
    /// The word in lower case and without its escapes. It is never empty.
    pub word: Cow<'a, [u8]>,
    /// Its bytes in the text.
    pub span: Range<usize>,
}

/// A character of Chinese, with its length in bytes.
enum Chinese {
    Ideograph(usize),
    Punctuation(usize),
}

impl Chinese {
    /// The character that begins a text.
    fn at(text: &[u8]) -> Option<Chinese> {
        let first = text[..text.len().min(4)].utf8_chunks().next()?.valid().chars().next()?;
        match u32::from(first) {
            0x3007 | 0x3400..=0x4dbf | 0x4e00..=0x9fff | 0xf900..=0xfaff | 0x2_0000..=0x3_ffff => {
                Some(Chinese::Ideograph(first.len_utf8()))
            }
            0xb7
            | 0x2010..=0x2027
            | 0x3000..=0x303f
            | 0xfe10..=0xfe1f
            | 0xfe30..=0xfe6f
            | 0xff01..=0xff65
                if !first.is_alphanumeric() =>
            {
                Some(Chinese::Punctuation(first.len_utf8()))
            }
            _ => None,
        }
    }
}

/// True if a text has a character at which [`tokens`] cuts only Chinese.
pub fn has_chinese(text: &[u8]) -> bool {
    (0..text.len()).any(|at| Chinese::at(&text[at..]).is_some())
}

/// Finds the breaks of a Chinese text: punctuation or blanks between two ideographs. No word
/// reaches across a break.
#[derive(Default)]
pub struct Breaks {
    /// The end of the previous span, if that is an ideograph.
    ideograph_end: Option<usize>,
}

impl Breaks {
    /// True if a break stands before this span. Call it for each of the [`spans`] in turn.
    pub fn is_before(&mut self, text: &[u8], span: &Range<usize>) -> bool {
        let is_ideograph = matches!(Chinese::at(&text[span.start..]), Some(Chinese::Ideograph(_)));
        let is_apart = self.ideograph_end.is_some_and(|end| end < span.start);
        self.ideograph_end = is_ideograph.then_some(span.end);
        is_ideograph && is_apart
    }
}

/// The words of a text, with the stop words.
///
/// Chinese has no blanks between its words. Redis finds them by a dictionary. Here each ideograph
/// is a word, and a query asks for them as a phrase, which needs no dictionary and misses nothing.
pub fn tokens(text: &[u8], is_chinese: bool) -> impl Iterator<Item = Token<'_>> {
    spans(text, is_chinese).map(move |span| {
        let word = try_word(&text[span.clone()], &mut Budget::unlimited());
        Token { word: word.expect("an unlimited budget never ends"), span }
    })
}

/// The word of a span, which may be long. Twice its length must be reserved.
///
/// # Errors
/// The allocator has no block for the copy.
pub fn try_word<'a>(raw: &'a [u8], budget: &mut Budget<'_>) -> Result<Cow<'a, [u8]>, Error> {
    if !raw.contains(&b'\\') {
        return try_fold(raw.into(), budget);
    }
    let mut word: Vec<u8> = budget.list(raw.len())?;
    word.extend(unescaped(raw));
    try_fold(word.into(), budget)
}

/// The bytes of each of the [`tokens`] of a text.
pub fn spans(text: &[u8], is_chinese: bool) -> impl Iterator<Item = Range<usize>> {
    let chinese = move |at: usize| if is_chinese { Chinese::at(&text[at..]) } else { None };
    let mut at = 0;
    std::iter::from_fn(move || {
        loop {
            at += text[at..].iter().position(|byte| !is_separator(*byte))?;
            match chinese(at) {
                Some(Chinese::Punctuation(len)) => at += len,
                Some(Chinese::Ideograph(len)) => {
                    at += len;
                    return Some(at - len..at);
                }
                None => break,
            }
        }
        let start = at;
        while let Some(&byte) = text.get(at).filter(|it| !is_separator(**it))
            && chinese(at).is_none()
        {
            at = text.len().min(at + 1 + usize::from(byte == b'\\'));
        }
        // Only a backslash at the very end makes an empty word.
        (text[start..at] != *b"\\").then_some(start..at)
    })
}

/// The text with each backslash replaced by the byte after it.
pub fn unescape(text: &[u8]) -> Vec<u8> {
    unescaped(text).collect()
}

fn unescaped(text: &[u8]) -> impl Iterator<Item = u8> {
    let mut bytes = text.iter().copied();
    let next =
        move || bytes.next().and_then(|it| if it == b'\\' { bytes.next() } else { Some(it) });
    std::iter::from_fn(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<String> {
        tokens(text.as_bytes(), false)
            .map(|it| String::from_utf8(it.word.into()).unwrap())
            .collect()
    }

    #[test]
    fn punctuation_and_line_breaks_separate_words() {
        assert_eq!(words("foo_bar 3.14 -5,X\r\ny`z"), ["foo_bar", "3", "14", "5", "x", "y", "z"]);
        assert_eq!(words(" .. "), [""; 0]);
    }

    #[test]
    fn a_backslash_keeps_the_next_byte_in_the_word() {
        assert_eq!(words(r"Memories\.ann a\\b c\d e\ f"), ["memories.ann", r"a\b", "cd", "e f"]);
        assert_eq!(words(r"g\\.h z\"), [r"g\", "h", "z"]);
        assert_eq!(words(r"a \"), ["a"]);
    }

    #[test]
    fn each_ideograph_of_chinese_is_a_word() {
        let text = "我爱Rust，“编程”2年\u{20000}。é";
        let cut: Vec<_> = tokens(text.as_bytes(), true).map(|it| &text[it.span]).collect();
        assert_eq!(cut, ["我", "爱", "Rust", "编", "程", "2", "年", "\u{20000}", "é"]);
        assert_eq!(words("我爱，编程"), ["我爱，编程"]);
    }

    #[test]
    fn all_letters_are_folded() {
        assert_eq!(words("ÄPFEL Straße ΟΔΟΣ οδος"), ["äpfel", "straße", "οδοσ", "οδοσ"]);
        assert_eq!(*fold(b"A\xff\xc3\x84"), *b"a\xff\xc3\xa4");
        for text in ["low", "Mixed", "ȺÄς"].map(str::as_bytes) {
            assert_eq!(try_fold(text.into(), &mut Budget::unlimited()), Ok(fold(text)));
        }
    }
}
