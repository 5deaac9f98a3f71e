//! Source text of Lua 5.1 to bytecode of Luau.
//!
//! Luau reads a few things in strings and comments differently. A pass over the text respells them,
//! declares `arg`, and keeps every line where it is.

use mlua::chunk::{ChunkMode, Compiler};
use mlua::{Lua, RegistryKey, Table};

use super::varargs::Varargs;

/// The longest source. Luau's compiler can neither be interrupted nor be given a bound of memory.
pub const BYTES_MAX: usize = 1 << 20;

/// Compiles a source. The error begins with the line: `3: Expected …`.
pub fn compile(source: &[u8]) -> Result<Vec<u8>, String> {
    if source.len() > BYTES_MAX {
        return Err(format!("1: the script is longer than {BYTES_MAX} bytes"));
    }
    // From level 1 on, the compiler puts Luau's own functions in the place of globals that it
    // knows by name. That would go around the prelude, and around the safepoint of each call.
    let compiler = Compiler::new().set_optimization_level(0).set_debug_level(1);
    compiler.compile(respell(&with_line_feeds(source))?).map_err(|error| match error {
        mlua::Error::SyntaxError { message, .. } => message,
        other => format!("1: {other}"),
    })
}

/// Makes a function of the bytecode that [`compile`] returned. Errors in it begin with `name`.
pub fn load(lua: &Lua, bytecode: &[u8], name: &str, globals: Table) -> mlua::Result<RegistryKey> {
    let chunk = lua.load(bytecode).set_mode(ChunkMode::Binary);
    let chunk = chunk.set_name(format!("={name}")).set_environment(globals);
    lua.create_registry_value(chunk.into_function()?)
}

/// Lua 5.1 reads CR, LF and a pair of both as one line feed, also in a string.
fn with_line_feeds(mut rest: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(rest.len());
    loop {
        let (byte, after) = match rest {
            [b'\r', b'\n', after @ ..] | [b'\n', b'\r', after @ ..] => (b'\n', after),
            [b'\r', after @ ..] => (b'\n', after),
            [byte, after @ ..] => (*byte, after),
            [] => return out,
        };
        out.push(byte);
        rest = after;
    }
}

fn respell(source: &[u8]) -> Result<Vec<u8>, String> {
    let mut out = Vec::with_capacity(source.len());
    let (mut rest, mut varargs) = (source, Varargs::default());
    while let Some(&byte) = rest.first() {
        let problem = |what: &str| {
            let before = &source[..source.len() - rest.len()];
            format!("{}: {what}", 1 + line_breaks(before))
        };
        let taken = match byte {
            b'"' | b'\'' => quoted(rest, &mut out),
            // Comments go: Luau takes `--!optimize 2` as an order.
            b'-' if rest.starts_with(b"--") => {
                let length = match opening(&rest[2..]) {
                    Some(width) => long(&rest[2..], width).map(|length| length + 2),
                    None => Some(rest.iter().take_while(|&&byte| byte != b'\n').count()),
                };
                let length = length.ok_or_else(|| problem("unfinished long comment"))?;
                out.push(b' ');
                out.resize(out.len() + line_breaks(&rest[..length]), b'\n');
                length
            }
            b'[' if let Some(width) = opening(rest) => {
                let length = long(rest, width).ok_or_else(|| problem("unfinished long string"))?;
                long_string(&rest[..length], width, &mut out);
                length
            }
            // Luau would take a zero for the end of the script, and a backtick for a quote.
            0 | b'`' => {
                return Err(problem(&format!("unexpected symbol near '{}'", byte.escape_ascii())));
            }
            _ => {
                let token = token(rest);
                out.extend(token);
                varargs.see(token, out.len());
                token.len()
            }
        };
        rest = &rest[taken..];
    }
    Ok(varargs.declare_in(&out))
}

/// Returns the word or the `...` at the start of `text`, or else its first byte.
fn token(text: &[u8]) -> &[u8] {
    let word = text.iter().take_while(|&&byte| byte.is_ascii_alphanumeric() || byte == b'_');
    &text[..if text.starts_with(b"...") { 3 } else { word.count().max(1) }]
}

pub fn line_breaks(text: &[u8]) -> usize {
    text.iter().filter(|&&byte| byte == b'\n').count()
}

/// Copies the string in quotes at the start of `text`, and returns its length.
pub fn quoted(text: &[u8], out: &mut Vec<u8>) -> usize {
    out.push(text[0]);
    let mut at = 1;
    while let Some(&byte) = text.get(at) {
        at += 1;
        match (byte, text.get(at)) {
            // Lua 5.1 has no `\x41`, `\u{41}` and `\z`: an unknown escape is its letter.
            (b'\\', Some(b'x' | b'u' | b'z' | 0)) => {}
            (b'\\', Some(&escaped)) => {
                out.extend([byte, escaped]);
                at += 1;
            }
            (0, _) => out.extend(b"\\000"),
            _ => out.push(byte),
        }
        if byte == text[0] {
            break;
        }
    }
    at
}

/// Returns the width of the long bracket at the start of `text`: 2 for `[[`, 3 for `[=[`.
pub fn opening(text: &[u8]) -> Option<usize> {
    let level = text.strip_prefix(b"[")?.iter().take_while(|&&byte| byte == b'=').count();
    (text.get(level + 1) == Some(&b'[')).then_some(level + 2)
}

/// Returns the length of the text in long brackets at the start of `text`, with the brackets.
pub fn long(text: &[u8], width: usize) -> Option<usize> {
    let closing = [b"]", &text[1..width - 1], b"]"].concat();
    memchr::memmem::find(&text[width..], &closing).map(|inner| inner + 2 * width)
}

/// Copies a string in long brackets. Luau allows no zero in it, so such a string gets quotes.
fn long_string(text: &[u8], width: usize, out: &mut Vec<u8>) {
    if !text.contains(&0) {
        return out.extend(text);
    }
    let mut inner = &text[width..text.len() - width];
    // A line break directly after the bracket is not part of the string.
    let starts_with_break = inner.starts_with(b"\n");
    inner = &inner[usize::from(starts_with_break)..];
    out.push(b'"');
    for byte in inner {
        out.extend(format!("\\{byte:03}").bytes());
    }
    out.push(b'"');
    out.resize(out.len() + line_breaks(text), b'\n');
}
