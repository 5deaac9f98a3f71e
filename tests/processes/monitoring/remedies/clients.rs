//! Nodes that refuse clients, because a user leaks them.

use super::Kind;
use super::raised::{Ended, Raised, flags_for, restart_with, say, write_kept};
use crate::common::client::Resp;
use crate::common::cluster::Cluster;
use crate::connections::limits::{admitted, start};

/// A node at which the user `app` has eight clients, which is the value of this limit.
fn leaking(limit: &str) -> (Cluster, Vec<Resp>) {
    let (cluster, mut admin) = start(Some("admin"), &[]);
    write_kept(&mut admin);
    let leaked = admitted(&cluster.nodes[0], 8, "AUTH app secret");
    say(&cluster.nodes[0], &format!("CONFIG SET {limit} 8"));
    (cluster, leaked)
}

fn kill(kind: Kind, limit: &str) -> Option<Ended> {
    let (cluster, _leaked) = leaking(limit);
    let node = &cluster.nodes[0];
    let raised = Raised::at(node, kind, "CLIENT KILL USER app");
    raised.send(node, "CLIENT KILL");
    raised.ends(node)
}

pub fn kill_the_leaked_clients(kind: Kind) -> Option<Ended> {
    kill(kind, "maxclients")
}

pub fn kill_the_clients_of_the_user(kind: Kind) -> Option<Ended> {
    kill(kind, "maxclients-per-user")
}

pub fn restart_with_a_higher_maxclients(kind: Kind) -> Option<Ended> {
    let (mut cluster, _leaked) = leaking("maxclients");
    let node = &mut cluster.nodes[0];
    let raised = Raised::at(node, kind, "restart it with a higher maxclients");
    restart_with(node, "--maxclients=20");
    let _again = admitted(node, 8, "AUTH app secret");
    raised.ends(node)
}

pub fn raise_the_users_limit(kind: Kind) -> Option<Ended> {
    let (cluster, _leaked) = leaking("maxclients-per-user");
    let node = &cluster.nodes[0];
    let raised = Raised::at(node, kind, "raise maxclients-per-user");
    say(node, "CONFIG SET maxclients-per-user 20");
    raised.ends(node)
}

pub fn log_in_as_an_administrator(kind: Kind) -> Option<Ended> {
    let (cluster, _leaked) = leaking("maxclients");
    let node = &cluster.nodes[0];
    let as_app = format!("--node {} --user app --requirepass secret", node.port);
    let raised = Raised::with_flags(&as_app, kind, "log in as another administrator", || ());
    say(node, "CLIENT KILL USER app");
    raised.ends_with_flags(&flags_for(node))
}
