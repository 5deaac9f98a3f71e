//! Lua 5.1's `arg`, which Luau lacks.
//!
//! A function with `...` among its parameters has a local variable `arg`. It holds the extra
//! arguments and their number `n`, unless the function's own body uses `...`: then it is nil. This
//! file follows the tokens of a source, and declares the variable in the functions that name it.
//!
//! Left out: a function with Luau's `if` expression, which has no `end`. No Lua 5.1 script has one.

/// The global that packs arguments into a table. The prelude knows it by this name.
pub const PACK: &str = "__pack_arguments";

/// The functions of a source, as far as it has been read.
#[derive(Default)]
pub struct Varargs {
    /// The functions whose `end` is yet to come, the innermost last.
    open: Vec<Function>,
    /// The starts of the bodies that need `arg`, each with true if it is nil there.
    bodies: Vec<(usize, bool)>,
}

#[derive(Default)]
struct Function {
    /// The position after its parameters, once they have ended.
    body: Option<usize>,
    /// The number of blocks that are open in its body.
    blocks: usize,
    is_vararg: bool,
    uses_dots: bool,
    /// True if `arg` occurs in it, or in a function within it.
    names_arg: bool,
}

impl Varargs {
    /// Takes the next token outside of strings and comments, which ends at `end`.
    pub fn see(&mut self, token: &[u8], end: usize) {
        if token == b"function" {
            return self.open.push(Function::default());
        }
        // The main chunk has no `arg`.
        let Some(function) = self.open.last_mut() else { return };
        match token {
            b")" => _ = function.body.get_or_insert(end),
            b"..." if function.body.is_none() => function.is_vararg = true,
            b"..." => function.uses_dots = true,
            b"arg" => function.names_arg = true,
            // `for` and `while` open their blocks by `do`.
            b"do" | b"if" | b"repeat" => function.blocks += 1,
            b"end" | b"until" if function.blocks > 0 => function.blocks -= 1,
            b"end" => self.close(),
            _ => {}
        }
    }

    fn close(&mut self) {
        let Some(function) = self.open.pop().filter(|function| function.names_arg) else { return };
        if let Some(outer) = self.open.last_mut() {
            outer.names_arg = true;
        }
        if let Some(body) = function.body.filter(|_| function.is_vararg) {
            self.bodies.push((body, function.uses_dots));
        }
    }

    /// Adds the declarations to the source that it has seen. Every line stays where it is.
    pub fn declare_in(mut self, source: &[u8]) -> Vec<u8> {
        let packed = format!(" local arg = {PACK}(...);");
        let (mut out, mut start) = (Vec::with_capacity(source.len()), 0);
        self.bodies.sort_unstable();
        for (body, is_nil) in self.bodies {
            out.extend(&source[start..body]);
            out.extend(if is_nil { " local arg;" } else { &packed }.as_bytes());
            start = body;
        }
        out.extend(&source[start..]);
        out
    }
}
