//! Reads settings from standard input, as `redis-server -` does.
//!
//! Standard input can be read only once. So the text is kept, and a daemon or a restarted node gets
//! it from an environment variable.

use std::env;
use std::io::{self, Read};
use std::sync::OnceLock;

use nodesync_client::tls::as_utf8;

use super::includes::BYTES_MAX;
use crate::config::environment::STANDARD_INPUT;

/// The most bytes without comments. They must fit into a variable, which Linux limits to 128 KB.
const SETTINGS_BYTES_MAX: usize = 100 << 10;

static TEXT: OnceLock<Result<String, String>> = OnceLock::new();

/// The settings that this process has read from its standard input.
pub fn standard_input() -> Option<&'static str> {
    TEXT.get()?.as_deref().ok()
}

/// Reads the settings, unless this process or its predecessor has done so.
pub fn read() -> Result<String, String> {
    TEXT.get_or_init(|| env::var(STANDARD_INPUT).or_else(|_| read_without_comments())).clone()
}

fn read_without_comments() -> Result<String, String> {
    let mut bytes = Vec::new();
    let len = io::stdin().take(BYTES_MAX + 1).read_to_end(&mut bytes);
    let len = len.map_err(|error| format!("cannot read standard input: {error}"))?;
    let text = String::from_utf8_lossy(&as_utf8(bytes)).into_owned();
    let lines = text.lines().flat_map(|line| line.split('\r'));
    // Blank the comments instead of removing them, so that line numbers stay right.
    let lines = lines.map(|line| if line.trim_ascii().starts_with('#') { "" } else { line });
    let text = lines.collect::<Vec<_>>().join("\n");
    if len as u64 > BYTES_MAX || text.len() > SETTINGS_BYTES_MAX {
        let kilobytes = SETTINGS_BYTES_MAX >> 10;
        return Err(format!("standard input takes {kilobytes} KB of settings: name a file"));
    }
    Ok(text)
}
