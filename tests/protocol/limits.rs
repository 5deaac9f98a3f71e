//! Limits for connections under test.

use nodesync::protocol::Limits;

/// Limits so small that short inputs reach them.
pub fn tight() -> Limits {
    Limits {
        databases: 16,
        key_bytes_max: 8,
        value_bytes_max: 25,
        pattern_bytes_max: 9,
        arguments_max: 4,
        line_bytes_max: 60,
        request_bytes_max: 70,
        reply_bytes_max: 40,
        working_memory: Default::default(),
        long_requests: Default::default(),
        output_bytes_max: 50,
        push_bytes_max: 1000,
        batch_bytes_max: 100,
        batch_commands_max: 3,
        stamp_writes_max: 1024,
        wrong_passwords_max: 8,
        unauthenticated_arguments_max: 3,
        unauthenticated_value_bytes_max: 10,
    }
}
