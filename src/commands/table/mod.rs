//! What a row of the command table and its parser need: `spec` and `key_spec` describe a command,
//! `args` and `options` read its words, `reply`, `shape` and `errors` make its reply.

mod args;
mod errors;
mod key_spec;
mod options;
mod reply;
mod reply_form;
mod shape;
mod spec;

pub use args::*;
pub use errors::*;
pub use key_spec::*;
pub use options::*;
pub use reply::*;
pub use shape::*;
pub use spec::*;
