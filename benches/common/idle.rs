//! The wait before a measurement. `idle.py` defines an idle server for all benches.

use std::process::{self, Command};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/idle.py");

/// Waits until all servers that this process has started are idle.
pub fn wait_until_idle() -> Result<(), String> {
    match Command::new(SCRIPT).arg(process::id().to_string()).status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{SCRIPT}: {status}")),
        Err(error) => Err(format!("{SCRIPT}: {error}")),
    }
}
