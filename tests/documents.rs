//! The documents against the program: what they say about it must be true. Each failure names file
//! and line.

#[path = "documents/code.rs"]
mod code;
#[path = "../src/command_line.rs"]
#[expect(dead_code, reason = "the binary uses all of it")]
mod command_line;
#[path = "documents/command_lines.rs"]
mod command_lines;
#[path = "documents/commands.rs"]
mod commands;
#[path = "common/mod.rs"]
mod common;
#[path = "documents/conditions.rs"]
mod conditions;
#[path = "documents/exits.rs"]
mod exits;
#[path = "documents/flags.rs"]
mod flags;
#[path = "documents/generated.rs"]
mod generated;
#[path = "documents/links.rs"]
mod links;
#[path = "documents/messages.rs"]
mod messages;
#[path = "documents/metrics.rs"]
mod metrics;
#[path = "documents/packaging.rs"]
mod packaging;
#[path = "documents/page.rs"]
mod page;
#[path = "documents/paths.rs"]
mod paths;
#[path = "documents/recipes.rs"]
mod recipes;
#[path = "common/released_program.rs"]
mod released_program;
#[path = "documents/released_recipes.rs"]
mod released_recipes;
#[path = "documents/settings.rs"]
mod settings;
#[path = "documents/shape.rs"]
mod shape;
#[path = "documents/shell.rs"]
mod shell;

/// Fails with all that is wrong, a line each.
#[track_caller]
fn assert_none(what: &str, wrong: &[String]) {
    assert!(wrong.is_empty(), "{what}, {} times:\n{}", wrong.len(), wrong.join("\n"));
}
