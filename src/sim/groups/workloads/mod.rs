//! The clients that know of several groups. Each world has further clients of its own.
//!
//! | file | clients |
//! |---|---|
//! | `inspectors` | know the right reply to commands on several slots |
//! | `tellers` | work at the [bank](crate::bank) |
//! | `copies` | add values that travel in parts to the tellers' transfers |
//! | `setters` | send MSETs that share transactions |
//! | `listeners` | read the changes and notifications of the whole cluster |

mod copies;
pub mod inspectors;
pub mod listeners;
pub mod setters;
pub mod tellers;
