//! A change of the members that waits for the sweep thread while the members change.

use nodesync_base::types::{Level, MemberChange};

use super::harness::{start, wait_until_it_serves};
use super::time::eventually;

#[test]
fn a_change_that_was_requested_at_an_earlier_epoch_is_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), &[]);
    let shared = &node.shared;
    wait_until_it_serves(shared);
    eventually("the level is raised", || shared.core.members().level() == Level::NEWEST);
    let epoch = shared.core.members().epoch();
    // A node never dials its own address.
    let move_to = |address: &str| MemberChange::Move { id: shared.id, address: address.into() };
    shared.membership.queue_change(&move_to("127.0.0.2:1"), epoch - 1);
    eventually("the later change is made", || {
        shared.request_change(&move_to("127.0.0.3:1"));
        shared.core.members().iter().all(|member| member.address == "127.0.0.3:1")
    });
    assert_eq!(shared.core.members().epoch(), epoch + 1);
}
