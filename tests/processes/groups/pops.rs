//! Clients that wait for elements of another group's keys, and of keys that move.

use std::thread::sleep;
use std::time::Duration;

use super::{Side, assert_error, expect, slot_of};
use crate::common::client::Resp;
use crate::common::cluster::Node;
use crate::common::groups::Groups;
use crate::common::{SOON, eventually, shared};
use crate::queues::share_jobs;

#[test]
fn blocking_pops_reach_the_other_group_and_follow_their_key() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    for side in Side::both(&groups) {
        let (key, pusher) = (side.foreign("queue"), &mut side.other.resp());
        expect(&mut side.node.resp(), &format!("BLPOP {key} 0.01"), "nil");
        let mut worker = blocked(side.node, &key);
        expect(pusher, &format!("RPUSH {key} first second"), ":2");
        assert_eq!(worker.receive().unwrap().items()[1], *"first");
        expect(&mut worker, &format!("BLPOP {key} 0"), &format!(r#"["{key}", "second"]"#));
        a_client_that_hangs_up_takes_no_element(&side);
    }

    // The key leaves the group of one worker, and comes to that of the other.
    let key = groups.key_of(1, "moving");
    for to in [2, 1] {
        let workers = [1, 2].map(|group| blocked(groups.node(group), &key));
        groups.move_slots(slot_of(&key), to);
        expect(&mut groups.node(1).resp(), &format!("RPUSH {key} a b c"), ":3");
        let mut popped = workers.map(|mut worker| worker.receive().unwrap().items()[1].text());
        popped.sort();
        assert_eq!(popped, ["a", "b"]);
        expect(&mut groups.node(2).resp(), &format!("LPOP {key} 5"), r#"["c"]"#);
    }
}

#[test]
fn clients_of_another_group_keep_their_order_their_share_and_their_rights() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let [side, _] = Side::both(&groups);
    let (key, pusher) = (side.foreign("queue"), &mut side.other.resp());

    // A watch lasts half a second. The job comes when only the earlier client has renewed its own.
    let mut earlier = blocked(side.node, &key);
    sleep(Duration::from_millis(300));
    let mut later = side.node.resp();
    later.send(&["BLPOP", &key, "0"]).unwrap();
    wait_until_blocked(side.node, "2");
    sleep(Duration::from_millis(350));
    for (worker, job) in [(&mut earlier, "first"), (&mut later, "second")] {
        expect(pusher, &format!("RPUSH {key} {job}"), ":1");
        assert_eq!(worker.receive().unwrap().items()[1], *job);
    }

    let (put, wait) = (format!("RPUSH {key} job"), format!("BLPOP {key} 0"));
    let shares = share_jobs(&[side.other, side.node], (&put, &wait), 20);
    assert!(shares.iter().all(|jobs| *jobs >= 4), "{shares:?}");

    let admin = &mut side.node.resp();
    expect(admin, "ACL SETUSER worker on >secret ~* +@all", "+OK");
    expect(&mut earlier, "AUTH worker secret", "+OK");
    earlier.send(&["BLPOP", &key, "0"]).unwrap();
    wait_until_blocked(side.node, "1");
    expect(admin, "ACL SETUSER worker resetkeys", "+OK");
    expect(pusher, &put, ":1");
    assert_error(&earlier.receive().unwrap(), &["NOPERM"]);
    expect(pusher, &format!("LLEN {key}"), ":1");
}

fn a_client_that_hangs_up_takes_no_element(side: &Side<'_>) {
    let (key, pusher) = (side.foreign("deserted"), &mut side.other.resp());
    drop(blocked(side.node, &key));
    // At once: the node still watches the key for the client.
    expect(pusher, &format!("RPUSH {key} kept"), ":1");
    wait_until_blocked(side.node, "0");
    expect(pusher, &format!("LRANGE {key} 0 -1"), r#"["kept"]"#);
}

/// The only client of a node that waits for an element.
fn blocked(node: &Node, key: &str) -> Resp {
    wait_until_blocked(node, "0");
    let mut worker = node.resp();
    worker.send(&["BLPOP", key, "0"]).unwrap();
    wait_until_blocked(node, "1");
    worker
}

#[track_caller]
fn wait_until_blocked(node: &Node, count: &str) {
    let mut client = node.resp();
    let is_reached = || (client.info("blocked_clients") == count).then_some(());
    eventually(&format!("{count} clients are blocked"), SOON, is_reached);
}
