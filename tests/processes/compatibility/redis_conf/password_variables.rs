//! The variables from which the images of Bitnami and of Redis Stack take a password.

use super::{await_condition, await_end_of, by_file, health};
use crate::common::client::ask;
use crate::common::cluster::Cluster;
use crate::common::{SOON, eventually, shared};

/// A node on loopback with this variable.
fn start_with(variable: (&str, &str), is_in_image: bool) -> Cluster {
    let mut cluster = Cluster::new(1, &[]);
    let mut command = by_file(&cluster, "bind 127.0.0.1");
    command.envs([variable, ("NODESYNC_REDIS_IMAGE", if is_in_image { "yes" } else { "" })]);
    cluster.nodes[0].start_by(command);
    cluster.nodes[0].wait_until_ready();
    cluster
}

#[test]
fn an_open_node_names_the_variable_in_its_log_and_its_status_until_it_has_a_password() {
    let _shared = shared();
    for variable in [
        ("REDIS_PASSWORD", "hunter2"),
        ("REDIS_PASSWORD_FILE", "/hunter2"),
        ("VALKEY_PASSWORD", "hunter2"),
        ("VALKEY_PASSWORD_FILE", "/hunter2"),
        ("REDIS_EXTRA_FLAGS", "--requirepass hunter2"),
        ("REDIS_ARGS", "--save 1 1 --requirepass hunter2"),
    ] {
        let mut cluster = start_with(variable, true);
        let node = &mut cluster.nodes[0];
        await_condition(node, &["password_ignored", &format!("ignores {}", variable.0)]);
        let line = format!("{} has no effect", variable.0);
        eventually(&line, SOON, || node.log().contains(&line).then_some(()));
        assert!(!(node.log() + &ask(&mut node.resp(), "INFO").text()).contains("hunter2"));
        assert!(ask(&mut node.resp(), "CONFIG SET requirepass new").is_ok());
        node.password = Some("new".into());
        await_end_of(node, "password_ignored");
        assert_eq!(node.log().matches(&line).count(), 1);
    }
}

#[test]
fn a_variable_that_opens_nothing_raises_no_warning() {
    let _shared = shared();
    for (variable, is_in_image) in [
        (("REDIS_PASSWORD", ""), true),
        (("REDIS_ARGS", "--save 1 1"), true),
        // The shell of a developer has it for the application.
        (("REDIS_PASSWORD", "hunter2"), false),
    ] {
        let cluster = start_with(variable, is_in_image);
        let mut client = cluster.nodes[0].resp();
        // Only a look at a serving node sees the file of this SAVE.
        assert!(ask(&mut client, "SAVE").is_ok());
        eventually("a look", SOON, || {
            ask(&mut client, "INFO").text().contains("dump_written_by:nodesync").then_some(())
        });
        assert!(!health(&mut client).contains("password_ignored"), "{variable:?}");
    }
}
