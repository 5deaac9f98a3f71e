//! SLOWLOG, COMMANDLOG and HOTKEYS need the words of answered requests. Copying each request for
//! them would slow down every client, so these modules parse a request a second time, from the
//! receive buffer, and only when one of the logs wants it.

pub mod large_calls;
pub mod reparse;
pub mod slow_calls;
