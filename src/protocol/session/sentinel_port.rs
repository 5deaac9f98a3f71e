//! A session at `--sentinel-port`. `command/sentinel.rs` lists its commands.

use super::Session;

impl Session {
    /// Limits a new session to the commands of a Sentinel, for its whole life.
    pub fn serve_only_sentinel(&mut self) {
        self.conn.profile.is_at_sentinel_port = true;
        self.conn.profile.revision += 1;
        // The check of the rights also checks the port, so that other sessions pay nothing for it.
        self.conn.is_limited = true;
    }
}
