//! Everything that stays open obeys revoked rights.

use std::time::Instant;

use nodesync::service::LEASE;
use rustix::process::Signal;

use super::{allowed, tenant};
use crate::common::client::ask;
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::{Groups, LOWER, UPPER, key_in};
use crate::common::{SOON, eventually, shared};
use crate::connections::frozen_majority::{InLease, within_a_lease};
use crate::groups::{assert_error, expect};
use crate::indexes::search::{CREATE, fill};

#[test]
fn a_cursor_ends_with_the_rights_to_its_rows() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let (node, admin) = (&cluster.nodes[0], &mut cluster.nodes[0].resp());
    allowed(admin, CREATE);
    fill(admin, 5);
    for loss in ["resetkeys ~doc:0", "resetkeys %W~*", "-ft.aggregate", "db=1 (+ft.cursor)"] {
        for rules in ["~doc:* +@all", "~* &* +@all"] {
            let user = &mut tenant(node, rules);
            let page = ask(user, "FT.AGGREGATE docs * LOAD 1 @n WITHCURSOR COUNT 1");
            let read = format!("FT.CURSOR READ docs {}", page.items()[1].number().unwrap());
            allowed(admin, "ACL SETUSER app >password -set");
            allowed(user, &read);
            allowed(admin, &format!("ACL SETUSER app {loss}"));
            expect(user, &read, "-Cursor not found");
        }
    }
}

#[test]
fn a_connection_ends_with_the_rights_to_its_messages() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let (node, admin) = (&cluster.nodes[0], &mut cluster.nodes[0].resp());
    for (line, loss) in [
        ("CLIENT TRACKING ON", "resetkeys %W~a*"),
        ("CLIENT TRACKING ON", "db=1"),
        ("CLIENT TRACKING ON BCAST", "-client|tracking"),
        ("SUBSCRIBE c", "-subscribe"),
        ("SUBSCRIBE c", "resetchannels (&c +publish)"),
        ("PSUBSCRIBE c", "-psubscribe"),
        ("SSUBSCRIBE c", "-@pubsub"),
    ] {
        let user = &mut tenant(node, "~a* &c +@all");
        allowed(user, line);
        allowed(admin, "ACL SETUSER app >password ~b* &d -set");
        allowed(user, "PING");
        allowed(admin, &format!("ACL SETUSER app {loss}"));
        // The client sends nothing, so the node must notice by itself.
        eventually(&format!("{loss} ends {line}"), SOON, || {
            (!ask(admin, "CLIENT LIST").text().contains("user=app")).then_some(())
        });
        assert!(user.receive().is_err());
    }
}

#[test]
fn a_watch_and_a_blocked_pop_end_with_the_rights_to_their_keys() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let (node, admin) = (&cluster.nodes[0], &mut cluster.nodes[0].resp());
    allowed(admin, "SELECT 1");
    for loss in ["resetkeys", "db=0"] {
        let [watcher, worker] = &mut [(); 2].map(|()| tenant(node, "~a +@all"));
        allowed(watcher, "SELECT 1; WATCH a; MULTI; EXEC; WATCH a");
        allowed(worker, "SELECT 1");
        worker.send(&["BLPOP", "a", "0"]).unwrap();
        eventually("it waits", SOON, || (admin.info("blocked_clients") == "1").then_some(()));
        allowed(admin, &format!("ACL SETUSER app {loss}; RPUSH a job"));
        assert_error(&worker.receive().unwrap(), &["NOPERM"]);
        expect(admin, "LPOP a", r#""job""#);
        allowed(watcher, "MULTI");
        assert_error(&ask(watcher, "EXEC"), &["EXECABORT", "rights"]);
    }
}

/// Revokes a user's keys at `admin` while `frozen` stands still. The user's commands then wait in
/// the sockets of that node, beside the leader's messages. `leader` leads the group of `frozen`.
fn revoke_beside(admin: &Node, frozen: &Node, leader: &Node, key: &str) {
    let lines = [
        format!("GET {key}"),
        format!("SET {key} stolen"),
        format!("EVAL return(redis.call('GETSET',KEYS[1],'stolen')) 1 {key}"),
        format!("BLPOP {{{key}}}:queue 1"),
        "ACL SETUSER app allkeys".into(),
    ];
    let admin = &mut admin.resp();
    allowed(admin, &format!("ACL SETUSER app on nopass allkeys +@all; RPUSH {{{key}}}:queue job"));
    let mut clients = lines.each_ref().map(|line| {
        let mut client = frozen.resp();
        eventually(&format!("the node admits {line}"), SOON, || {
            let is_known = ask(&mut client, "AUTH app any").is_ok();
            (is_known && ask(&mut client, &format!("GET {key}")).error().is_none()).then_some(())
        });
        client
    });

    frozen.signal(Signal::STOP);
    allowed(admin, &format!("SET {key} secret; ACL SETUSER app resetkeys -acl"));
    // On a busy machine, gossip can take longer than the reply waits.
    let dry_run = format!("ACL DRYRUN app GET {key}");
    eventually("the group has the change", SOON, || {
        (!ask(&mut leader.resp(), &dry_run).is_ok()).then_some(())
    });
    for (client, line) in clients.iter_mut().zip(&lines) {
        client.send(&Vec::from_iter(line.split(' '))).unwrap();
    }
    frozen.signal(Signal::CONT);
    clients.iter_mut().for_each(|client| assert_error(&client.receive().unwrap(), &["NOPERM"]));
    expect(admin, &format!("GET {key}"), r#""secret""#);
    expect(admin, &format!("LPOP {{{key}}}:queue"), r#""job""#);
}

#[test]
fn a_node_that_was_frozen_admits_no_command_by_revoked_rights() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    let [first, second, leader] = &cluster.nodes[..] else { unreachable!() };
    revoke_beside(leader, first, leader, "key");
    revoke_beside(first, second, leader, "key");
}

#[test]
fn a_frozen_node_of_another_group_admits_no_command_by_revoked_rights() {
    let _shared = shared();
    let groups = Groups::halved([1, 3], &[]);
    for slots in [LOWER, UPPER] {
        let (frozen, leader) = (&groups.second.nodes[0], &groups.second.nodes[2]);
        revoke_beside(groups.node(1), frozen, leader, &key_in(slots, "key"));
    }
}

#[test]
fn a_node_that_stops_does_not_confirm_a_revocation_within_the_lease_of_a_frozen_one() {
    let _shared = shared();
    within_a_lease(stop_during_a_revocation);
}

fn stop_during_a_revocation() -> InLease {
    let cluster = Cluster::start(3, &[]);
    let [frozen, _, leader] = &cluster.nodes[..] else { unreachable!() };
    let (admin, observer) = (&mut leader.resp(), &mut leader.resp());
    allowed(admin, "ACL SETUSER app on nopass allkeys +@all");

    frozen.signal(Signal::STOP);
    let sent_at = Instant::now();
    admin.send(&["ACL", "SETUSER", "app", "resetkeys"]).unwrap();
    eventually("the revocation is committed", SOON, || {
        (!ask(observer, "ACL DRYRUN app GET key").is_ok()).then_some(())
    });
    leader.signal(Signal::TERM);
    let reply = admin.receive().unwrap();
    // On a busy machine, the lease may end before the signal arrives.
    if reply.is_ok() && sent_at.elapsed() >= LEASE {
        return Err("the signal".into());
    }
    assert_error(&reply, &["UNKNOWN"]);
    Ok(())
}
