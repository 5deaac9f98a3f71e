//! The logs of the nodes, as `nodesync up` shows them.
//!
//! While all nodes start or stop together, they log dozens of routine lines, and each reports the
//! others as failed. The nodes mark these lines, and they are held back. Any other line, such as a
//! warning or the cause of a failed start, is always shown at once.

use std::io::{BufRead, BufReader, PipeReader};

use nodesync_node::config::ROUTINE_MARK;
use parking_lot::Mutex;

use crate::stdio::print;

/// Standard output, shared by the threads that read the nodes' logs.
#[derive(Default)]
pub struct Output {
    /// The routine lines so far, while they are held back.
    held: Mutex<Option<Vec<u8>>>,
}

impl Output {
    /// Holds routine lines back from now on.
    pub fn hold(&self) {
        *self.held.lock() = Some(Vec::new());
    }

    /// Shows all lines from now on. Returns those that were held back.
    pub fn release(&self) -> Vec<u8> {
        self.held.lock().take().unwrap_or_default()
    }

    /// Prints this text instead of the lines that were held back, and shows all later lines.
    pub fn release_after(&self, text: &str) {
        let mut held = self.held.lock();
        print(text);
        *held = None;
    }

    /// Shows the log of a node until it ends, each line after the node's port.
    pub fn follow(&self, port: u16, log: PipeReader) {
        for line in BufReader::new(log).split(b'\n').map_while(Result::ok) {
            let routine = line.strip_prefix(ROUTINE_MARK);
            let line = [format!("[{port}] ").as_bytes(), routine.unwrap_or(&line), b"\n"].concat();
            if routine.is_some()
                && let Some(held) = &mut *self.held.lock()
            {
                held.extend(line);
                continue;
            }
            // Without the lock: this blocks if the output is not read, and a stop must not.
            print(&line);
        }
    }
}
