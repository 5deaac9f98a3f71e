//! Creates the indexes of an import, and their aliases. They come after the keys, so that each node
//! builds them once, in the background.

use nodesync_base::types::counted;
use nodesync_client::Reply;

use super::destination::{Destination, Refusal};
use super::found::Found;
use crate::admin::Failure;
use crate::admin::transfer::catalog_commands;

/// Creates what the source has, and reports. An index or an alias that exists stays as it is: its
/// replacement would take the index from its clients for the time of a build. Synonyms and the
/// terms of dictionaries are added to those that exist.
pub fn create(destination: &Destination, found: &mut Found) -> Result<(), Failure> {
    let (catalog, mut connection, mut created) = (found.catalog.clone(), None, 0);
    for (number, command) in catalog_commands(&catalog).enumerate() {
        let reply = destination.with_retries(|| {
            let mut open = connection.take().map_or_else(|| destination.connect(0), Ok)?;
            let reply = open.call(&command)?;
            connection = Some(open);
            match reply.error().map(|text| Refusal::of_reply(text.to_owned())) {
                Some(refusal @ Refusal::ForNow(_)) => Err(refusal),
                _ => Ok(reply),
            }
        })?;
        let is_index = number < catalog.names().len();
        let kind = match &command[0][..] {
            _ if is_index => "index",
            b"FT.SYNUPDATE" => "synonyms of the index",
            b"FT.DICTADD" => "dictionary",
            _ => "alias",
        };
        let name = command[1].escape_ascii();
        match reply {
            Reply::Error(text) if text.ends_with("already exists") => {
                eprintln!("the {kind} {name} existed already, and was left alone");
            }
            Reply::Error(text) => found.leave_out(format_args!("the {kind} {name}: {text}")),
            _ => created += usize::from(is_index),
        }
    }
    if let count @ 1.. = catalog.names().len() {
        eprintln!("imported {created} of {}", counted(count, "index", "indexes"));
    }
    Ok(())
}
