//! `maxclients` and `maxclients-per-user`: a user that leaks connections keeps out neither the
//! other users nor the operator.

use nodesync::client::Connection;
use rcgen::{CertificateParams, DnType};

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, Node};
use crate::common::{SOON, eventually, shared, tool};
use crate::security::tls::{Authority, flags, options};

const FULL: &str = "ERR max number of clients reached";

fn user_is_full(user: &str, limit: usize) -> Reply {
    Reply::Error(format!("{FULL} for user '{user}': maxclients-per-user is {limit}"))
}

/// Starts a node with the users `app`, `worker` and `monitor`. Returns it with its only client.
pub fn start(password: Option<&str>, flags: &[&str]) -> (Cluster, Resp) {
    let mut cluster = Cluster::new(1, flags);
    cluster.nodes[0].password = password.map(String::from);
    cluster.start_all();
    cluster.wait_until_ready();
    let mut admin = cluster.nodes[0].resp();
    for user in ["app", "worker"] {
        let line = format!("ACL SETUSER {user} on >secret ~* +@all -@dangerous +info");
        assert!(ask(&mut admin, &line).is_ok());
    }
    assert!(ask(&mut admin, "ACL SETUSER monitor on >secret +info").is_ok());
    await_clients(&mut admin, 1);
    (cluster, admin)
}

/// A client that has left counts until the node has noticed that.
fn await_clients(admin: &mut Resp, count: usize) {
    let are_gone = || (admin.info("connections") == count.to_string()).then_some(());
    eventually("the other clients have left", SOON, are_gone);
}

/// A new connection, and the reply to its first command.
fn begin(node: &Node, line: &str) -> (Resp, Reply) {
    let mut client = Resp::connect(node.port).unwrap();
    let reply = ask(&mut client, line);
    (client, reply)
}

/// Opens `count` connections whose first command succeeds.
#[track_caller]
pub fn admitted(node: &Node, count: usize, line: &str) -> Vec<Resp> {
    let (clients, replies): (_, Vec<_>) = (0..count).map(|_| begin(node, line)).unzip();
    assert_eq!(replies.iter().find_map(Reply::error), None, "{line}");
    clients
}

/// The last reply of a new connection that sends this line.
#[track_caller]
fn refusal(node: &Node, line: &str) -> Reply {
    let (mut client, reply) = begin(node, line);
    assert!(client.receive().is_err(), "{line}: {reply:?}");
    reply
}

#[test]
fn each_way_to_log_in_counts_for_the_user() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let (cluster, mut admin) = start(Some("admin"), &["--io", io]);
        let node = &cluster.nodes[0];
        let mut apps = admitted(node, 2, "AUTH app secret");
        // The limit also counts the clients that have come before it.
        assert!(ask(&mut admin, "CONFIG SET maxclients-per-user worker:3,2,default:0").is_ok());
        assert_eq!(refusal(node, "AUTH app secret"), user_is_full("app", 2));
        assert_eq!(refusal(node, "HELLO 3 AUTH app secret"), user_is_full("app", 2));
        assert!(begin(node, "AUTH app wrong").1.error().unwrap().starts_with("WRONGPASS"));
        assert!(ask(&mut apps[0], "AUTH app secret").is_ok());

        let mut workers = admitted(node, 3, "HELLO 2 AUTH worker secret");
        assert_eq!(ask(&mut workers[0], "AUTH app secret"), user_is_full("app", 2));
        assert_eq!(ask(&mut workers[0], "ACL WHOAMI").text(), "worker");
        assert_eq!(admin.info("rejected_user_connections"), "3");
        assert_eq!(admin.info("maxclients_users_reached"), "2");
        assert_eq!(admin.info("maxclients_top_user"), "worker");

        // RESET and a change of user each free a place.
        assert_eq!(ask(&mut apps[0], "RESET"), *"RESET");
        assert!(ask(&mut workers[0], "AUTH app secret").is_ok());
        assert!(ask(&mut apps[0], "AUTH worker secret").is_ok());

        // A blocked client keeps its place until it leaves.
        apps[1].send(&["BLPOP", "jobs", "0"]).unwrap();
        eventually("it blocks", SOON, || (admin.info("blocked_clients") == "1").then_some(()));
        assert_eq!(refusal(node, "AUTH app secret"), user_is_full("app", 2));
        apps.pop();
        eventually("its place is free", SOON, || {
            begin(node, "AUTH app secret").1.is_ok().then_some(())
        });
        assert_eq!(admin.info("blocked_clients"), "0");
        assert_eq!(admin.info("rejected_connections"), "0");

        let refused = ask(&mut admin, "CONFIG SET maxclients-per-user app:many");
        assert!(refused.error().unwrap().contains("'app:many' is neither"), "{refused:?}");
        let kept = ask(&mut admin, "CONFIG GET maxclients-per-user");
        assert_eq!(kept.items()[1].text(), "2,default:0,worker:3");
    }
}

#[test]
fn a_full_default_without_a_password_keeps_no_other_user_out() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let (cluster, mut admin) = start(None, &["--io", io]);
        let node = &cluster.nodes[0];
        assert!(ask(&mut admin, "CONFIG SET maxclients-per-user 2").is_ok());
        let _second = admitted(node, 1, "PING");
        assert_eq!(refusal(node, "GET key"), user_is_full("default", 2));
        let mut apps = admitted(node, 2, "AUTH app secret");
        assert_eq!(refusal(node, "AUTH app secret"), user_is_full("app", 2));
        // A pool resets a connection, and logs it in again.
        assert_eq!(ask(&mut apps[0], "RESET"), *"RESET");
        assert!(ask(&mut apps[0], "AUTH app secret").is_ok());
        assert_eq!(ask(&mut apps[1], "RESET"), *"RESET");
        assert_eq!(ask(&mut apps[1], "GET key"), user_is_full("default", 2));
        admitted(node, 1, "CLIENT LIST");
    }
}

#[test]
fn a_certificate_counts_for_its_user() {
    let _shared = shared();
    let scratch = tempfile::tempdir().unwrap();
    let (dir, authority) = (scratch.path(), Authority::new(scratch.path(), "ca"));
    let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, "app");
    let (tls, app) = (flags(&authority.issue(dir, "node")), authority.sign(dir, "app", &params));
    for io in ["poll", "threads"] {
        let own = ["--io", io, "--tls-auth-clients-user=CN", "--maxclients-per-user=app:1"];
        let all = Vec::from_iter(tls.iter().map(String::as_str).chain(own));
        let (cluster, _admin) = start(Some("admin"), &all);
        let connect = || Connection::connect(&cluster.addresses()[0], &options(&app)).unwrap();
        let mut first = connect();
        assert_eq!(first.call(&["PING"]).unwrap().error(), None);
        for command in ["PING", "HELLO", "INFO"] {
            let reply = connect().call(&[command]).unwrap();
            assert_eq!(reply.error(), user_is_full("app", 1).error(), "{command}");
        }
        assert!(connect().call(&["AUTH", "worker", "secret"]).unwrap().is_ok());
    }
}

#[test]
fn only_operators_get_in_beyond_maxclients() {
    let _shared = shared();
    let full = Reply::Error(FULL.into());
    for io in ["poll", "threads"] {
        let (cluster, mut admin) = start(Some("admin"), &["--io", io, "--maxclients=6"]);
        let node = &cluster.nodes[0];
        let _leaked = admitted(node, 5, "AUTH app secret");
        for line in ["AUTH app secret", "HELLO 3 AUTH worker secret", "PING", "GET key"] {
            assert_eq!(refusal(node, line), full, "{line}");
        }
        assert_eq!(admin.info("rejected_connections"), "4");

        // An application that runs as `default` takes only the first few spare slots.
        let mut spare = admitted(node, 5, "AUTH admin");
        spare[3].set("key", "value");
        assert_eq!(ask(&mut spare[4], "GET key"), full);
        let line = format!("status --node {} --user monitor --requirepass secret", node.port);
        let (code, page, errors) = tool::run(&line);
        assert_eq!(code, Some(0), "{page}{errors}");
        assert!(page.contains("has reached maxclients 6, and the user "), "{page}");
        let mut operators = admitted(node, 5, "AUTH admin");
        let lists =
            operators.iter_mut().map(|operator| ask(operator, "CLIENT LIST").error().is_none());
        assert_eq!(Vec::from_iter(lists), [true, true, true, true, false]);
        assert_eq!(ask(&mut operators[0], "CLIENT KILL USER app"), Reply::Integer(5));
    }
}

#[test]
fn the_operator_of_an_open_node_gets_in_after_maxclients_was_lowered() {
    let _shared = shared();
    let (cluster, mut admin) = start(None, &[]);
    let node = &cluster.nodes[0];
    let _leaked = admitted(node, 80, "PING");
    assert!(ask(&mut admin, "CONFIG SET maxclients 2").is_ok());
    assert_eq!(refusal(node, "SET key value"), Reply::Error(FULL.into()));
    let (mut operator, _) = begin(node, "COMMAND DOCS get");
    assert_eq!(operator.info("maxclients_top_user_clients"), "81");
    assert_eq!(ask(&mut operator, "CLIENT KILL USER default"), Reply::Integer(81));
    operator.set("key", "value");
}
