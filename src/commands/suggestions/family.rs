//! The parts that the commands on suggestions share.

use crate::prelude::*;

/// The tag of their operations.
pub const SUGGESTIONS: u8 = FAMILY_TAG_MIN + 12;

pub const NO_ARGUMENT: &str = "Expected an argument, but none provided";
pub const NO_UTF8: &str = "ERR a suggestion and its prefix must be UTF-8";

family_row!("suggestion", "@search");
