//! Words of the command lines that a tool prints for the user to copy.

/// The text as one word of a shell's command line.
pub fn in_quotes(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}
