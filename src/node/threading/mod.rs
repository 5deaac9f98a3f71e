//! General tools by which threads start, sleep, wake each other and end. They know nothing of the
//! node's state.
//!
//! | file | idea |
//! |---|---|
//! | `pool` | the threads that serve connections |
//! | `mailbox` | mail for a thread, which is woken only if it sleeps |
//! | `receiver` | a wait for a channel that does not spin |
//! | `waiter` | the inbox of a thread that waits for one answer |
//! | `waker` | a function as the waker of a request that waits for memory |
//! | `stop` | the end of a node: its flag, its cause, and the sockets to shut down |
//! | `kept_settings` | the values of CONFIG SET that outlive a node's own restart |

pub mod kept_settings;
pub mod mailbox;
pub mod pool;
pub mod receiver;
pub mod stop;
pub mod waiter;
pub mod waker;
