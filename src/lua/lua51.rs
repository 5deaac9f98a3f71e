//! Recognizes the grammar of Lua 5.1 (its reference manual, §8). Luau accepts more, such as `+=`
//! and annotations of types, and Redis cannot load a library that uses them. Nor can it load one
//! that uses `server`, Valkey's name for the global `redis`.

use super::source::{line_breaks, long, opening, quoted};

/// Lua 5.1 refuses deeper nesting too (`LUAI_MAXCCALLS`).
const DEPTH_MAX: usize = 200;

const KEYWORDS: &str = "and break do else elseif end false for function if in local nil not or \
    repeat return then true until while";

const BINARY_OPERATORS: &str = "+ - * / ^ % .. < <= > >= == ~= and or";

/// The number of the first line of a library that Lua 5.1 cannot parse, if it has such a line.
pub fn first_luau_line(library: &[u8]) -> Option<usize> {
    let (parser, is_lua) = parse(library);
    (!is_lua).then(|| line_before(library, parser.rest))
}

/// The number of the first line in which a library uses the global `server` while it loads.
pub fn first_server_line(library: &[u8]) -> Option<usize> {
    parse(library).0.after_server.map(|rest| line_before(library, rest))
}

/// The parser at its end, and whether all of the library is Lua 5.1.
fn parse(library: &[u8]) -> (Parser<'_>, bool) {
    let after_shebang = memchr::memchr(b'\n', library).unwrap_or(library.len());
    let mut parser = Parser {
        rest: &library[after_shebang..],
        token: Token::End,
        depth: 0,
        scope: Scope::default(),
        after_server: None,
    };
    parser.advance();
    let is_lua = parser.block().is_some() && parser.token == Token::End;
    (parser, is_lua)
}

fn line_before(library: &[u8], rest: &[u8]) -> usize {
    1 + line_breaks(&library[..library.len() - rest.len()])
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Token<'a> {
    Name(&'a [u8]),
    Number,
    String,
    /// A keyword, an operator, or anything that Lua 5.1 does not know.
    Symbol(&'a [u8]),
    End,
}

/// Each rule consumes its tokens, or returns `None` at the first one that does not fit.
#[derive(Clone)]
struct Parser<'a> {
    /// The text after `token`.
    rest: &'a [u8],
    token: Token<'a>,
    depth: usize,
    scope: Scope,
    /// The text after the first use of the global `server` that a load would run.
    after_server: Option<&'a [u8]>,
}

/// The block that is being parsed.
#[derive(Clone, Copy, Default)]
struct Scope {
    is_in_function: bool,
    has_local_server: bool,
}

const SERVER: Token<'static> = Token::Name(b"server");

fn is_among(symbol: &[u8], words: &str) -> bool {
    words.split(' ').any(|word| word.as_bytes() == symbol)
}

fn word_len(text: &[u8], also: &[u8]) -> usize {
    text.iter().take_while(|it| it.is_ascii_alphanumeric() || also.contains(it)).count()
}

/// The length of the long bracket at the start of `text`, with its content.
fn long_len(text: &[u8]) -> Option<usize> {
    long(text, opening(text)?)
}

/// The token at the start of `text`, and its length.
fn token(text: &[u8]) -> (Token<'_>, usize) {
    match text {
        [] => (Token::End, 0),
        [b'"' | b'\'', ..] => (Token::String, quoted(text, &mut Vec::new())),
        [b'[', ..] if let Some(len) = long_len(text) => (Token::String, len),
        // The sign of an exponent then counts as an operator, which fits the grammar as well.
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => match &text[..word_len(text, b"._")] {
            word @ [b'0', b'b' | b'B', ..] => (Token::Symbol(word), word.len()),
            word if word.contains(&b'_') => (Token::Symbol(word), word.len()),
            word => (Token::Number, word.len()),
        },
        [b'a'..=b'z' | b'A'..=b'Z' | b'_', ..] => match &text[..word_len(text, b"_")] {
            word if is_among(word, KEYWORDS) => (Token::Symbol(word), word.len()),
            word => (Token::Name(word), word.len()),
        },
        [b'.', b'.', b'.', ..] => (Token::Symbol(&text[..3]), 3),
        [b'.', b'.', ..] | [b'=' | b'~' | b'<' | b'>', b'=', ..] => (Token::Symbol(&text[..2]), 2),
        _ => (Token::Symbol(&text[..1]), 1),
    }
}

impl Parser<'_> {
    fn advance(&mut self) {
        self.rest = self.rest.trim_ascii_start();
        while let Some(comment) = self.rest.strip_prefix(b"--") {
            let line = || memchr::memchr2(b'\n', b'\r', comment).unwrap_or(comment.len());
            self.rest = comment[long_len(comment).unwrap_or_else(line)..].trim_ascii_start();
        }
        let (token, len) = token(self.rest);
        (self.token, self.rest) = (token, &self.rest[len..]);
    }

    /// True if the token is one of these symbols, between which stand blanks.
    fn sees(&self, symbols: &str) -> bool {
        matches!(self.token, Token::Symbol(symbol) if is_among(symbol, symbols))
    }

    /// Consumes the token if it is one of them.
    fn takes(&mut self, symbols: &str) -> bool {
        self.expect(symbols).is_some()
    }

    fn expect(&mut self, symbols: &str) -> Option<()> {
        self.sees(symbols).then(|| self.advance())
    }

    fn name(&mut self) -> Option<()> {
        matches!(self.token, Token::Name(_)).then(|| self.advance())
    }

    /// The name of a local variable or a parameter.
    fn declaration(&mut self) -> Option<()> {
        self.scope.has_local_server |= self.token == SERVER;
        self.name()
    }

    /// The name of a variable that is used.
    fn variable(&mut self) -> Option<()> {
        let (is_global_server, rest) =
            (self.token == SERVER && !self.scope.has_local_server, self.rest);
        self.name()?;
        // A function that registers another one runs during the load too.
        let registers = || self.rest.trim_ascii_start().starts_with(b"register_function");
        if is_global_server && (!self.scope.is_in_function || registers()) {
            self.after_server.get_or_insert(rest);
        }
        Some(())
    }

    /// One or more items, with one of these symbols between two of them.
    fn list(&mut self, separators: &str, item: fn(&mut Self) -> Option<()>) -> Option<()> {
        item(self)?;
        while self.takes(separators) {
            item(self)?;
        }
        Some(())
    }

    fn nested(&mut self, rule: fn(&mut Self) -> Option<()>) -> Option<()> {
        self.depth += 1;
        (self.depth <= DEPTH_MAX).then(|| rule(self))??;
        self.depth -= 1;
        Some(())
    }

    fn is_at_end_of_block(&self) -> bool {
        self.token == Token::End || self.sees("end else elseif until")
    }

    fn block(&mut self) -> Option<()> {
        let outer = self.scope;
        while !self.is_at_end_of_block() {
            self.nested(Self::statement)?;
            self.takes(";");
        }
        self.scope = outer;
        Some(())
    }

    fn block_and_end(&mut self) -> Option<()> {
        self.block()?;
        self.expect("end")
    }

    fn statement(&mut self) -> Option<()> {
        let (Token::Symbol(keyword), false) = (self.token, self.sees("(")) else {
            return self.call_or_assignment();
        };
        self.advance();
        match keyword {
            b"break" => Some(()),
            b"return" if self.is_at_end_of_block() || self.sees(";") => Some(()),
            b"return" => self.list(",", Self::expression),
            b"do" => self.block_and_end(),
            b"repeat" => {
                self.block()?;
                self.expect("until")?;
                self.expression()
            }
            b"while" | b"for" => {
                let outer = self.scope;
                if keyword == b"for" {
                    self.list(",", Self::declaration)?;
                    self.expect("= in")?;
                }
                self.list(",", Self::expression)?;
                self.expect("do")?;
                self.block_and_end().map(|()| self.scope = outer)
            }
            b"if" => {
                self.list("elseif", |it| {
                    it.expression()?;
                    it.expect("then")?;
                    it.block()
                })?;
                self.takes("else");
                self.block_and_end()
            }
            b"local" if !self.takes("function") => {
                let outer = self.scope;
                self.list(",", Self::declaration)?;
                // The values do not see the new variables yet.
                let inner = std::mem::replace(&mut self.scope, outer);
                if self.takes("=") {
                    self.list(",", Self::expression)?;
                }
                self.scope = inner;
                Some(())
            }
            b"local" => self.declaration().and_then(|()| self.function_body()),
            b"function" => self.list(". :", Self::name).and_then(|()| self.function_body()),
            _ => None,
        }
    }

    fn call_or_assignment(&mut self) -> Option<()> {
        if self.prefix_expression()? {
            return Some(());
        }
        while self.takes(",") {
            self.prefix_expression()?;
        }
        self.expect("=")?;
        self.list(",", Self::expression)
    }

    fn function_body(&mut self) -> Option<()> {
        let outer = self.scope;
        self.scope.is_in_function = true;
        self.expect("(")?;
        if !self.sees(")") {
            self.list(",", |it| it.declaration().or_else(|| it.expect("...")))?;
        }
        self.expect(")")?;
        self.block_and_end().map(|()| self.scope = outer)
    }

    /// Precedence does not matter to whether a text parses.
    fn expression(&mut self) -> Option<()> {
        self.list(BINARY_OPERATORS, |it| it.nested(Self::operand))
    }

    fn operand(&mut self) -> Option<()> {
        while self.takes("not - #") {}
        if matches!(self.token, Token::Number | Token::String) || self.sees("nil true false ...") {
            self.advance();
            Some(())
        } else if self.takes("function") {
            self.function_body()
        } else if self.sees("{") {
            self.table()
        } else {
            self.prefix_expression().map(drop)
        }
    }

    /// A variable, a call or an expression in parentheses. True for a call.
    fn prefix_expression(&mut self) -> Option<bool> {
        if self.takes("(") {
            self.expression_and(")")?;
        } else {
            self.variable()?;
        }
        let mut is_call = false;
        while self.sees(". [ : ( {") || self.token == Token::String {
            is_call = !self.sees(". [");
            if self.takes(".") {
                self.name()?;
            } else if self.takes("[") {
                self.expression_and("]")?;
            } else {
                self.arguments()?;
            }
        }
        Some(is_call)
    }

    fn expression_and(&mut self, closing: &str) -> Option<()> {
        self.expression()?;
        self.expect(closing)
    }

    /// The arguments of a call, with the name of a method before them.
    fn arguments(&mut self) -> Option<()> {
        if self.takes(":") {
            self.name()?;
        }
        if self.token == Token::String {
            self.advance();
            return Some(());
        }
        if !self.takes("(") {
            return self.table();
        }
        if !self.sees(")") {
            self.list(",", Self::expression)?;
        }
        self.expect(")")
    }

    fn table(&mut self) -> Option<()> {
        self.expect("{")?;
        self.list(", ;", |it| {
            let mut ahead = it.clone();
            if ahead.name().is_some() && ahead.takes("=") {
                *it = ahead;
            } else if it.takes("[") {
                it.expression_and("]")?;
                it.expect("=")?;
            } else if it.sees("}") {
                return Some(());
            }
            it.expression()
        })?;
        self.expect("}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(body: &str) -> Option<usize> {
        first_luau_line(format!("#!lua name=test\n{body}").as_bytes())
    }

    #[test]
    fn all_of_lua_is_accepted() {
        for body in [
            "",
            "local a, b = 1e-3 + .5, 0xFF -- x += 1\n--[==[ continue ]==] return",
            "local function f(a, ...) return -#a .. 'it\\'s' .. [[+=]], not ... end",
            "f{1; a = 2, [3] = 4,}; (f)(1).x, t[1] = s:rep'a', {}",
            "function t.a.b:c() repeat break until x ~= nil or y >= 2 end",
            "for i = 1, 2 do end for k, v in pairs(t) do while true do do end end end return;",
            "if a then continue() elseif b then type = 1 else local continue end",
        ] {
            assert_eq!(line(body), None, "{body}");
        }
    }

    #[test]
    fn the_global_server_is_found_where_a_load_runs_it() {
        let line = |body: &str| first_server_line(format!("#!lua name=test\n{body}").as_bytes());
        for body in [
            "server.register_function('f', f)",
            "local server = server",
            "local function add(f) server . register_function('f', f) end",
            "do local server end function f(server) end for server in f do end x = {server}",
        ] {
            assert_eq!(line(&format!("local a\n{body}\nlocal b")), Some(3), "{body}");
        }
        for body in [
            "local server = redis server.register_function('f', f)",
            "redis.register_function('f', function() return server.call('PING') end)",
            "x = {server = 'server'} x.server = x:server() -- server",
        ] {
            assert_eq!(line(body), None, "{body}");
        }
    }

    #[test]
    fn each_addition_of_luau_is_found_with_its_line() {
        for body in [
            "x += 1",
            "x ..= 'a'",
            "x = 7 // 2",
            "x = 1_000",
            "x = 0b11",
            "x = if a then 1 else 2",
            "x = y :: number",
            "local x: number = 1",
            "function f(x: number) end",
            "function f<T>(x) end",
            "function f(): number end",
            "type T = number",
            "while true do continue end",
            "@native function f() end",
        ] {
            assert_eq!(line(&format!("local a\n{body}\nlocal b")), Some(3), "{body}");
        }
        assert!(line(&format!("x = {}1", "(".repeat(100_000))).is_some());
    }
}
