//! Tools that root runs on the directory of a service, which has a user of its own.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;

use crate::common::cluster::{Cluster, contents};
use crate::common::tool::run;
use crate::common::{shared, skip};

/// The user and the group of the service.
const SERVICE: (u32, u32) = (65534, 65533);

fn give_to_service(path: &Path) {
    chown(path, Some(SERVICE.0), Some(SERVICE.1)).unwrap();
}

fn owner(path: &Path) -> (u32, u32) {
    let metadata = path.metadata().unwrap();
    (metadata.uid(), metadata.gid())
}

/// Runs a tool, and requires that the service then owns `dir` and all its files.
#[track_caller]
fn assert_keeps_owner(line: &str, dir: &Path) {
    let (code, page, errors) = run(line);
    assert_eq!(code, Some(0), "{line}: {page}{errors}");
    let files = contents(dir);
    assert!(files.len() > 2, "{line}");
    for path in files.iter().map(|(path, _)| &**path).chain([dir]) {
        assert_eq!(owner(path), SERVICE, "{line}: {}", path.display());
    }
}

#[test]
fn the_tools_of_root_leave_a_directory_to_its_user() {
    let _shared = shared();
    if !rustix::process::geteuid().is_root() {
        return skip("root");
    }
    let mut cluster = Cluster::start(1, &[]);
    let (node, scratch) = (&mut cluster.nodes[0], cluster.scratch.path());
    let (port, backup) = (node.port, scratch.join("backup").display().to_string());
    node.resp().set("key", "kept");
    assert_eq!(run(&format!("backup --node {port} {backup}")).0, Some(0));
    node.stop();

    contents(&node.dir).iter().for_each(|(path, _)| give_to_service(path));
    let recover = format!("recover --yes {port} --dir {}", node.dir.display());
    // First the directory itself belongs to root, as a mounted volume may.
    fs::set_permissions(&node.dir, Permissions::from_mode(0o777)).unwrap();
    assert_keeps_owner(&recover, &node.dir);
    assert_keeps_owner(&format!("check {}", node.dir.display()), &node.dir);
    // The name of the old directory has the time in seconds.
    let moved = scratch.join("moved");
    fs::rename(&node.dir, &moved).unwrap();
    assert_keeps_owner(&format!("recover --yes {port} --dir {}", moved.display()), &moved);

    let [empty, home] = ["empty", "home"].map(|name| scratch.join(name));
    for dir in [&empty, &home] {
        fs::create_dir(dir).unwrap();
        give_to_service(dir);
    }
    for dir in [empty, home.join("nodesync-data/5000")] {
        assert_keeps_owner(&format!("restore {backup} {port} --dir {}", dir.display()), &dir);
    }
    assert_eq!(owner(&home.join("nodesync-data")), SERVICE);
    assert_eq!(owner(scratch).0, 0, "an existing parent has changed its owner");
}
