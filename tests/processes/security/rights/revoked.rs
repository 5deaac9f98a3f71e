//! Everything that stays open obeys revoked rights.

use super::{allowed, tenant};
use crate::common::client::ask;
use crate::common::cluster::Cluster;
use crate::common::{SOON, eventually, shared};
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
