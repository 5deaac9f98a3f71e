//! Improves clap's error messages. Clap says "invalid digit found in string", which names no
//! remedy, and it does not know the flags of other servers.

use std::error::Error;
use std::num::{IntErrorKind, ParseIntError};

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use super::names::foreign;

/// Explains what is wrong with a command line of `command`. `is_node` is true for the command line
/// of a node, and false for that of a tool.
pub fn explained(error: clap::Error, command: &mut Command, is_node: bool) -> clap::Error {
    let arg = error.get(ContextKind::InvalidArg);
    if error.kind() == ErrorKind::UnknownArgument
        && let Some(ContextValue::String(flag)) = arg.filter(|_| is_node)
        && let Some(instead) = foreign(flag.trim_start_matches('-'))
    {
        return command.error(error.kind(), format!("there is no flag '{flag}': {instead}"));
    }
    let value = error.get(ContextKind::InvalidValue);
    let (Some(expected), Some(arg), Some(value)) = (number_mistake(&error), arg, value) else {
        // An error of our own parsers has no usage text yet.
        return error.format(command);
    };
    command.error(error.kind(), format!("invalid value '{value}' for '{arg}': {expected}"))
}

/// The remedy, if the error is about a value that should be a whole number.
pub fn number_mistake(error: &clap::Error) -> Option<&'static str> {
    Some(match error.source()?.downcast_ref::<ParseIntError>()?.kind() {
        IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => "the number is too large",
        _ => "expected a whole number",
    })
}
