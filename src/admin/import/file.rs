//! Imports a file or a directory, as its content says.

use std::io::BufRead;
use std::path::Path;

use nodesync_base::types::counted;

use super::documents::{self, KeyRule};
use super::found::Found;
use super::input::{Input, Kind};
use super::target::Target;
use super::{aof, rdb_keys};
use crate::admin::Failure;
use crate::admin::transfer::Items;

/// Imports all that can be read. After an error the keys before it are imported. With a
/// `rule`, the file holds ordinary JSON objects.
pub fn import(
    path: &Path,
    rule: Option<KeyRule<'_>>,
    target: &mut Target,
    found: &mut Found,
) -> Result<(), Failure> {
    let imported = match rule {
        Some(rule) => documents::import(&Input::open(path)?, rule, target, found),
        None if path.is_dir() => aof::import(&aof::manifest::open_directory(path)?, target, found),
        None => import_file(path, target, found),
    };
    match imported {
        Err(failure) if failure.is_of_data() => {
            // Write them, so that the user can continue after them.
            target.abandon_parts()?;
            target.finish()?;
            let keys = counted(found.keys, "key before is", "keys before are");
            Err(failure.followed_by(&format!("; the {keys} imported")))
        }
        imported => imported,
    }
}

fn import_file(path: &Path, target: &mut Target, found: &mut Found) -> Result<(), Failure> {
    let input = Input::open(path)?;
    match input.kind {
        Kind::Export if input.is_aof_without_select() => aof::import(&[input], target, found),
        Kind::Export => import_export(&input, target, found),
        Kind::Rdb => import_rdb(&input, target, found),
        Kind::Manifest => aof::import(&aof::manifest::open_listed(path, &input)?, target, found),
        Kind::AofBase | Kind::AofWithPreamble | Kind::Aof => aof::import(&[input], target, found),
    }
}

fn import_export(input: &Input, target: &mut Target, found: &mut Found) -> Result<(), Failure> {
    let mut items = Items::new(input.reader());
    let unreadable = |error| Failure::data(format!("{}: {error}", input.name));
    while let Some(item) = items.next().map_err(unreadable)? {
        target.select(items.database())?;
        target.add(&item)?;
        found.keys += u64::from(!item.has_more);
    }
    (found.libraries, found.catalog) = (items.libraries, items.catalog);
    Ok(())
}

fn import_rdb(input: &Input, target: &mut Target, found: &mut Found) -> Result<(), Failure> {
    let mut reader = input.reader();
    rdb_keys::read(
        &mut reader,
        &input.name,
        target,
        found,
        &mut |target, found, database, item| found.import(target, database, &item),
    )?;
    aof::refuse_commands(&input.name, reader.fill_buf()?)
}
