//! Colours for the verdicts of the tools, on a terminal that shows them.

use std::borrow::Cow;

use anstream::{AutoStream, ColorChoice};

const RED: &str = "\x1b[1;31m";
const YELLOW: &str = "\x1b[1;33m";
const GREEN: &str = "\x1b[1;32m";
const OFF: &str = "\x1b[0m";

/// The words that begin a verdict, and their colours.
const VERDICTS: [(&str, &str); 12] = [
    ("VIOLATION", RED),
    ("BROKEN", RED),
    ("INCONCLUSIVE", YELLOW),
    ("proven", GREEN),
    ("linearizable", GREEN),
    ("healthy", GREEN),
    ("well", GREEN),
    ("warn", YELLOW),
    ("care", YELLOW),
    ("degraded", YELLOW),
    ("no majority", RED),
    ("unreachable", RED),
];

/// A page for standard output: with coloured verdicts if that is a terminal, and `NO_COLOR` does
/// not forbid it.
pub fn verdicts(page: &str) -> Cow<'_, str> {
    if AutoStream::choice(&std::io::stdout()) == ColorChoice::Never {
        return page.into();
    }
    painted(page).into()
}

/// Paints the verdicts: those that begin a line, and the broken invariant behind its time.
fn painted(page: &str) -> String {
    page.split_inclusive('\n').map(painted_line).collect()
}

fn painted_line(line: &str) -> String {
    let begin = line.find(" ms  BROKEN").map_or(0, |at| at + " ms  ".len());
    for (word, colour) in VERDICTS {
        if let Some(rest) = line[begin..].strip_prefix(word)
            && !rest.starts_with(char::is_alphanumeric)
        {
            return format!("{}{colour}{word}{OFF}{rest}", &line[..begin]);
        }
    }
    line.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_verdicts_are_painted() {
        let page = "run proven 3\nlinearizable; all\nproven: every\nprovenance\n 1.0 ms  BROKEN: x";
        let expected = format!(
            "run proven 3\n{GREEN}linearizable{OFF}; all\n{GREEN}proven{OFF}: every\nprovenance\n \
             1.0 ms  {RED}BROKEN{OFF}: x"
        );
        assert_eq!(painted(page), expected);
    }
}
