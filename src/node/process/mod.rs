//! The node's dealings with the operating system: memory limits, files, standard error, child
//! processes and the service manager.
//!
//! | file | idea |
//! |---|---|
//! | `address_space` | what fits under `ulimit -v` and `ulimit -d` |
//! | `heap` | a heap whose freed pages stop counting against `ulimit -d` |
//! | `memory` | the memory that the process may use, and the limits of data and clients |
//! | `gauge` | measures the memory that the process can still get |
//! | `atomic_file` | replaces a file atomically |
//! | `dump_file` | tells the RDB file of SAVE from that of Redis |
//! | `files` | the types of the log and the snapshots on the file system |
//! | `logging` | the lines of the log, and the thread that writes them to standard error |
//! | `log_limiter` | logs a repeated warning once, and later the number of repetitions |
//! | `interpreter` | the child process for scripts that may have crashed a leader |
//! | `tiering` | passes `maxmemory` and `maxdisk` on to the store and its files |
//! | `daemon` | runs in the background, and writes the pidfile |
//! | `supervisor` | reports to systemd |

pub mod address_space;
pub mod atomic_file;
pub mod daemon;
pub mod dump_file;
pub mod files;
pub mod gauge;
pub mod heap;
pub mod interpreter;
pub mod log_limiter;
pub mod logging;
pub mod memory;
pub mod supervisor;
pub mod tiering;
