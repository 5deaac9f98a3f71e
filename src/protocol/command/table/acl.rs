//! The command table's rows for the subcommands of ACL. `command/acl.rs` has their handlers.
//!
//! A row is `spec(name, arity, flags, keys, handler, group, summary)`, as COMMAND shows it.
//! `table.rs` joins the rows of all files.

use nodesync_commands::table::spec;

use super::{ABOUT, ADMIN, NO_KEY, OWN};
use crate::command::spec::{CommandSpec, Handler};
use crate::command::{acl, catalog as cat};
use Handler::{Access, Catalog};

#[rustfmt::skip]
pub static ACL: &[CommandSpec] = &[
    spec("acl|cat", -2, OWN, NO_KEY, Access(acl::cat), "server",
        "Lists the ACL categories, or the commands inside a category.").syntax("[category]"),
    spec("acl|deluser", -3, ADMIN, NO_KEY, Access(acl::deluser), "server",
        "Deletes ACL users, and terminates their connections.").syntax("username..."),
    spec("acl|dryrun", -4, ADMIN, NO_KEY, Access(acl::dryrun), "server",
        "Simulates the execution of a command by a user, without executing the command.")
        .syntax("username command [arg...]"),
    spec("acl|genpass", -2, OWN, NO_KEY, Access(acl::genpass), "server",
        "Generates a pseudorandom, secure password that can be used to identify ACL users.")
        .syntax("[bits=integer]"),
    spec("acl|getuser", 3, ADMIN, NO_KEY, Access(acl::getuser), "server",
        "Lists the ACL rules of a user.").syntax("username"),
    spec("acl|help", 2, ABOUT, NO_KEY, Catalog(cat::help), "server",
        "Returns helpful text about the different subcommands."),
    spec("acl|list", 2, ADMIN, NO_KEY, Access(acl::list), "server",
        "Shows the rules of all users."),
    spec("acl|load", 2, ADMIN, NO_KEY, Access(acl::use_file), "server",
        "Replaces the users of all nodes by those in this node's ACL file."),
    spec("acl|log", -2, ADMIN, NO_KEY, Access(acl::log), "server",
        "Lists recent security events of this node.").syntax("[count|RESET]"),
    spec("acl|save", 2, ADMIN, NO_KEY, Access(acl::use_file), "server",
        "Writes the users to this node's ACL file."),
    spec("acl|setuser", -3, ADMIN, NO_KEY, Access(acl::setuser), "server",
        "Creates and modifies an ACL user and its rules, on all nodes.")
        .syntax("username [rule...]"),
    spec("acl|users", 2, ADMIN, NO_KEY, Access(acl::users), "server",
        "Lists all ACL users."),
    spec("acl|whoami", 2, OWN, NO_KEY, Access(acl::whoami), "server",
        "Returns the authenticated username of the current connection."),
];
