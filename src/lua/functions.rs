//! Libraries of functions: their first line, and what their top level declares. `functions.lua`
//! runs them.

use super::Resp;

/// A function as its library has registered it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Declared {
    /// Letters, digits and `_`.
    pub name: String,
    /// Any text.
    pub description: Option<Vec<u8>>,
    /// The names of its flags, such as `no-writes`.
    pub flags: Vec<String>,
}

/// Returns the name of a library and its Lua source, or the error reply.
pub fn split_library(text: &[u8]) -> Result<(&str, &[u8]), Vec<u8>> {
    let error = |parts: &[&[u8]]| [b"ERR ", &parts.concat()[..]].concat();
    let text = text.strip_prefix(b"#!").ok_or_else(|| error(&[b"Missing library metadata"]))?;
    let end = text.iter().position(|&byte| byte == b'\n');
    // The line break stays with the source, so that errors name the right line.
    let (line, source) = text.split_at(end.ok_or_else(|| error(&[b"Invalid library metadata"]))?);
    let mut words = line.split(u8::is_ascii_whitespace);
    let (engine, mut name) = (words.next().unwrap_or_default(), None);
    for word in words.filter(|word| !word.is_empty()) {
        match word.split_at_checked(b"name=".len()) {
            Some((key, value)) if key.eq_ignore_ascii_case(b"name=") => {
                if name.replace(unquoted(value)).is_some() {
                    let text = b"Invalid metadata value, name argument was given multiple times";
                    return Err(error(&[text]));
                }
            }
            _ => return Err(error(&[b"Invalid metadata value given: ", word])),
        }
    }
    let name = name.ok_or_else(|| error(&[b"Library name was not given"]))?;
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let name = str::from_utf8(name).ok().filter(|_| name.iter().all(is_allowed));
    let Some(name) = name.filter(|name| !name.is_empty()) else {
        return Err(error(&[
            b"Library names can only contain letters, numbers, or underscores(_) and must be at \
              least one character long",
        ]));
    };
    match engine.eq_ignore_ascii_case(b"lua") {
        true => Ok((name, source)),
        false => Err(error(&[b"Engine '", engine, b"' not found"])),
    }
}

fn unquoted(word: &[u8]) -> &[u8] {
    match word {
        [b'"', inner @ .., b'"'] | [b'\'', inner @ .., b'\''] => inner,
        word => word,
    }
}

/// The functions in the result of `declare`, or the error reply.
pub(super) fn declared(result: Resp) -> Result<Vec<Declared>, Vec<u8>> {
    let bytes = |value| if let Resp::Bulk(bytes) = value { Some(bytes) } else { None };
    let text = |value| String::from_utf8(bytes(value)?).ok();
    let items = |value| if let Resp::Array(items) = value { Some(items) } else { None };
    let function = |function| {
        let [name, description, flags] = <[Resp; 3]>::try_from(items(function)?).ok()?;
        let flags = items(flags)?.into_iter().filter_map(text).collect();
        Some(Declared { name: text(name)?, description: bytes(description), flags })
    };
    if let Resp::Error(error) = result {
        return Err(error);
    }
    let functions: Vec<Declared> =
        items(result).into_iter().flatten().filter_map(function).collect();
    if functions.is_empty() { Err(b"ERR No functions registered".to_vec()) } else { Ok(functions) }
}
