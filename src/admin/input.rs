//! Reads a file, an object in S3, or standard input.

use std::fs::File;
use std::io::{self, BufReader, IsTerminal, Read};
use std::path::Path;

use nodesync_persistence::archive::objects;

use super::Failure;
use super::output::is_stream;

/// Opens a path or an `s3://` URL. `-` stands for standard input.
pub fn open(path: &Path) -> Result<Box<dyn Read + Send>, Failure> {
    if is_stream(path) {
        return Ok(Box::new(io::stdin()));
    }
    if objects::is_s3(path) {
        let (store, name) =
            objects::open_parent(path).map_err(|it| Failure::config(it.to_string()))?;
        return Ok(Box::new(BufReader::new(store.get(&name, 0)?)));
    }
    Ok(Box::new(File::open(path).map_err(Failure::at(path))?))
}

/// Asks the operator at the terminal.
pub fn is_confirmed(question: &str) -> Result<bool, Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::new(2, "to skip the confirmation, add --yes"));
    }
    // Standard output may carry an export.
    eprint!("{question} [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str()))
}
