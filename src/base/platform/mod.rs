//! Everything that differs between operating systems. `linux` uses the calls and files that only
//! Linux has. `portable` has the same functions for other Unix systems, macOS above all.
//!
//! The feature `portable` selects the fallbacks on Linux too, so that the tests can run them
//! (`.ci/macos`).
//!
//! Durability needs no fallback. On Apple's systems `fsync` leaves the data in the drive's cache,
//! but `File::sync_all` and `File::sync_data` ask for `F_FULLFSYNC` there. The `fsync` of rustix
//! does not, so `tests/tidy.rs` refuses it.

#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod linux;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
mod portable;

#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub use linux::*;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub use portable::*;
