//! `cjson.decode`.

use mlua::{Error, Result};

use super::{ARRAY_MARK, DEPTH_MAX, JsonSettings, Switch};
use crate::library::Args;
use crate::vm::Value;

/// Returns the value of the JSON text in the only argument.
pub(super) fn decode(args: &mut Args<'_, '_>, settings: JsonSettings) -> Result<()> {
    if args.count() != 1 {
        return Err(args.bad(0, "expected 1 argument"));
    }
    let text = args.string(0)?;
    if text.len() >= 2 && text[..2].contains(&0) {
        return Err(Error::runtime("JSON parser does not support UTF-16 or UTF-32"));
    }
    let marks_arrays = settings.marks_arrays == Switch::On;
    if marks_arrays {
        // The metatable of all arrays waits below the result.
        args.stack.push_tagged(ARRAY_MARK, Value::Boolean(true))?;
        args.stack.set_readonly(true);
    }
    let mut decoder = Decoder { args, settings, text: &text, at: 0, token_at: 0 };
    let first = decoder.token()?;
    decoder.value(first, 0)?;
    if marks_arrays {
        decoder.args.stack.replace_first();
    }
    match decoder.token()? {
        Token::End => Ok(()),
        other => Err(decoder.expected("the end", &other)),
    }
}

enum Token {
    /// One of `{}[]:,`.
    Mark(u8),
    /// A string, which is on the stack already.
    String,
    /// A number, a boolean or null.
    Scalar(Value<'static>),
    End,
    /// No token, and why.
    Invalid(&'static str),
}

/// Pushes the values that it reads.
struct Decoder<'d, 's, 'a> {
    args: &'d mut Args<'s, 'a>,
    settings: JsonSettings,
    text: &'d [u8],
    at: usize,
    /// Where the last token starts, or where it turned out to be invalid.
    token_at: usize,
}

impl Decoder<'_, '_, '_> {
    fn value(&mut self, first: Token, depth: usize) -> Result<()> {
        match first {
            Token::String => Ok(()),
            Token::Scalar(value) => self.args.stack.push(value),
            Token::Mark(b'[' | b'{') if depth >= self.settings.decode_depth_max.min(DEPTH_MAX) => {
                let (depth, at) = (depth + 1, self.at);
                let text = "Found too many nested data structures";
                Err(Error::runtime(format!("{text} ({depth}) at character {at}")))
            }
            Token::Mark(b'[') => self.array(depth + 1),
            Token::Mark(b'{') => self.object(depth + 1),
            other => Err(self.expected("value", &other)),
        }
    }

    fn array(&mut self, depth: usize) -> Result<()> {
        self.args.stack.push_table(0, 0);
        let (mut next, mut len) = (self.first_inside(b']')?, 0);
        while let Some(token) = next {
            self.value(token, depth)?;
            len += 1;
            self.args.stack.set_element(len);
            next = self.next_inside(b']', "comma or array end")?;
        }
        if self.settings.marks_arrays == Switch::On {
            self.args.stack.push_first();
            self.args.stack.set_metatable();
        }
        Ok(())
    }

    fn object(&mut self, depth: usize) -> Result<()> {
        self.args.stack.push_table(0, 0);
        let mut next = self.first_inside(b'}')?;
        while let Some(token) = next {
            let Token::String = token else {
                return Err(self.expected("object key string", &token));
            };
            let first = match self.token()? {
                Token::Mark(b':') => self.token()?,
                other => return Err(self.expected("colon", &other)),
            };
            self.value(first, depth)?;
            self.args.stack.set_pair()?;
            next = self.next_inside(b'}', "comma or object end")?;
        }
        Ok(())
    }

    /// Returns the token that starts the first item, unless there is no item.
    fn first_inside(&mut self, closing: u8) -> Result<Option<Token>> {
        let token = self.token()?;
        Ok(Some(token).filter(|token| !matches!(token, Token::Mark(mark) if *mark == closing)))
    }

    /// Returns the token that starts the next item, unless that was the last one.
    fn next_inside(&mut self, closing: u8, expected: &str) -> Result<Option<Token>> {
        match self.token()? {
            Token::Mark(b',') => self.token().map(Some),
            Token::Mark(mark) if mark == closing => Ok(None),
            other => Err(self.expected(expected, &other)),
        }
    }

    /// Makes the error for a wrong token. Scripts see the names that Lua CJSON has for tokens.
    fn expected(&self, expected: &str, found: &Token) -> Error {
        let found = match found {
            Token::Mark(b'{') => "T_OBJ_BEGIN",
            Token::Mark(b'}') => "T_OBJ_END",
            Token::Mark(b'[') => "T_ARR_BEGIN",
            Token::Mark(b']') => "T_ARR_END",
            Token::Mark(b':') => "T_COLON",
            Token::Mark(_) => "T_COMMA",
            Token::String => "T_STRING",
            Token::Scalar(Value::Number(_)) => "T_NUMBER",
            Token::Scalar(Value::Boolean(_)) => "T_BOOLEAN",
            Token::Scalar(_) => "T_NULL",
            Token::End => "T_END",
            Token::Invalid(why) => why,
        };
        let at = self.token_at + 1;
        Error::runtime(format!("Expected {expected} but found {found} at character {at}"))
    }

    fn token(&mut self) -> Result<Token> {
        self.args.run.step(0)?;
        self.at += count(&self.text[self.at..], |byte| b" \t\r\n".contains(byte));
        self.token_at = self.at;
        let rest = &self.text[self.at..];
        let (token, length) = match rest {
            [] | [0, ..] => (Token::End, 0),
            [mark @ (b'{' | b'}' | b'[' | b']' | b':' | b','), ..] => (Token::Mark(*mark), 1),
            [b'"', ..] => return self.string(),
            _ if rest.starts_with(b"true") => (Token::Scalar(Value::Boolean(true)), 4),
            _ if rest.starts_with(b"false") => (Token::Scalar(Value::Boolean(false)), 5),
            _ if rest.starts_with(b"null") => (Token::Scalar(Value::Null), 4),
            _ => {
                let is_lenient = self.settings.decode_invalid_numbers == Switch::On;
                match (number(rest, is_lenient), rest[0]) {
                    (Some((number, length)), _) => (Token::Scalar(Value::Number(number)), length),
                    (None, b'-' | b'+' | b'0'..=b'9') => (Token::Invalid("invalid number"), 0),
                    (None, _) => (Token::Invalid("invalid token"), 0),
                }
            }
        };
        self.at += length;
        Ok(token)
    }

    fn string(&mut self) -> Result<Token> {
        let mut out = self.args.output();
        self.at += 1;
        let why = loop {
            let rest = &self.text[self.at..];
            let (plain, rest) = rest.split_at(count(rest, |byte| !b"\"\\\0".contains(byte)));
            out.push(plain)?;
            self.at += plain.len();
            let (character, length) = match rest {
                [b'"', ..] => {
                    self.at += 1;
                    return self.args.push_string(&out.bytes).map(|()| Token::String);
                }
                [b'\\', b'u', ..] => match unicode_escape(rest) {
                    Some(found) => found,
                    None => break "invalid unicode escape code",
                },
                [b'\\', byte @ (b'"' | b'\\' | b'/'), ..] => (char::from(*byte), 2),
                [b'\\', b'b', ..] => ('\x08', 2),
                [b'\\', b'f', ..] => ('\x0c', 2),
                [b'\\', b'n', ..] => ('\n', 2),
                [b'\\', b'r', ..] => ('\r', 2),
                [b'\\', b't', ..] => ('\t', 2),
                [b'\\', ..] => break "invalid escape code",
                _ => break "unexpected end of string",
            };
            out.push(character.encode_utf8(&mut [0; 4]).as_bytes())?;
            self.at += length;
        };
        self.token_at = self.at;
        Ok(Token::Invalid(why))
    }
}

fn count(text: &[u8], belongs: impl Fn(&u8) -> bool) -> usize {
    text.iter().take_while(|byte| belongs(byte)).count()
}

/// Reads an escape such as `\u00e9`, or a surrogate pair. Returns the character and the length.
fn unicode_escape(text: &[u8]) -> Option<(char, usize)> {
    let units = text.as_chunks::<6>().0.iter().map_while(|escape| {
        let mut digits = escape.strip_prefix(b"\\u")?.iter();
        digits.try_fold(0, |unit, &digit| Some(unit << 4 | char::from(digit).to_digit(16)? as u16))
    });
    let character = char::decode_utf16(units).next()?.ok()?;
    Some((character, 6 * character.len_utf16()))
}

/// Reads the number at the start of `text`, and returns it with its length.
///
/// `is_lenient` also allows what C allows: a plus, leading zeros, hex digits, `inf` and `nan`.
fn number(text: &[u8], is_lenient: bool) -> Option<(f64, usize)> {
    let signs = usize::from(matches!(text[0], b'-' | b'+'));
    let unsigned = &text[signs..];
    let word = ["infinity", "inf", "nan"].into_iter().find(|word| {
        unsigned.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word.as_bytes()))
    });
    let has_odd_start = matches!(text, [b'+', ..])
        || matches!(unsigned, [b'0', b'0'..=b'9' | b'x' | b'X', ..])
        || word.is_some();
    if text[0] == b'.' || has_odd_start && !is_lenient {
        return None;
    }
    if let [b'0', b'x' | b'X', digits @ ..] = unsigned
        && let length @ 1.. = count(digits, u8::is_ascii_hexdigit)
    {
        let digits = digits.iter().map_while(|&digit| char::from(digit).to_digit(16));
        let size = digits.fold(0.0, |size, digit| size * 16.0 + f64::from(digit));
        return Some((if text[0] == b'-' { -size } else { size }, signs + 2 + length));
    }
    let length = signs + word.map_or_else(|| decimal_length(unsigned), str::len);
    Some((str::from_utf8(&text[..length]).ok()?.parse().ok()?, length))
}

fn decimal_length(text: &[u8]) -> usize {
    let digits_end = |start: usize| start + count(&text[start..], u8::is_ascii_digit);
    let mut end = digits_end(0);
    if text.get(end) == Some(&b'.') {
        end = digits_end(end + 1);
    }
    match text[end..] {
        [b'e' | b'E', b'0'..=b'9', ..] => digits_end(end + 1),
        [b'e' | b'E', b'+' | b'-', b'0'..=b'9', ..] => digits_end(end + 2),
        _ => end,
    }
}
