//! The connection without a node: each test plays the waits itself.

mod pipelines;
mod requests;

use std::sync::Arc;
use std::time::Duration;

use nodesync_base::types::NodeId;
use nodesync_protocol::{Limits, ServerInfo};

use super::Connection;

fn connect(limits: Limits) -> Connection {
    let server_info = ServerInfo { limits, ..ServerInfo::new(NodeId(1), "1") };
    Connection::new(1, Arc::new(server_info), Duration::from_secs(1))
}

fn receive(connection: &mut Connection, bytes: &[u8]) {
    connection.space()[..bytes.len()].copy_from_slice(bytes);
    connection.filled(bytes.len());
}
