//! Full volumes on which an overwrite needs free space: btrfs, and XFS after a copy by reflinks.
//! Each is an image file, mounted in a namespace of its own.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use super::disk_full::{SMALL_DISK, fill, insist, is_refused, may_mount};
use crate::common::client::ask;
use crate::common::cluster::{Cluster, KillOnDrop};
use crate::common::{SOON, eventually, shared, skip};
use crate::monitoring::health::{condition, wait_until_healthy};

/// The smallest size that both programs accept. Few of these bytes are ever written.
const IMAGE_BYTES: u64 = 300 << 20;

struct Volume {
    root: PathBuf,
    _holder: KillOnDrop,
}

impl Volume {
    /// Moves the directory of the cluster's node to a new volume.
    fn mount(file_system: &str, cluster: &mut Cluster) -> Option<Volume> {
        let lacks = |missing: &str| {
            skip(missing);
            None
        };
        let scratch = cluster.scratch.path();
        if !may_mount(scratch) {
            return lacks(SMALL_DISK);
        }
        let (image, place) = (scratch.join("image"), scratch.join("volume"));
        File::create(&image).unwrap().set_len(IMAGE_BYTES).unwrap();
        fs::create_dir(&place).unwrap();
        let program = format!("mkfs.{file_system}");
        let Ok(made) = Command::new(&program).arg(&image).output() else { return lacks(&program) };
        assert!(made.status.success(), "{made:?}");
        let script = r#"mount -o loop "$0" "$1" && mkdir "$1/node" && exec sleep 3600"#;
        let mut command = Command::new("unshare");
        command.args(["-m", "sh", "-c", script]).args([&image, &place]);
        let mut holder = KillOnDrop(command.spawn().unwrap());
        let root = PathBuf::from(format!("/proc/{}/root{}", holder.0.id(), place.display()));
        let is_mounted = eventually("the mount", SOON, || {
            let has_failed = holder.0.try_wait().unwrap().is_some();
            (has_failed || root.join("node").exists()).then_some(!has_failed)
        });
        if !is_mounted {
            return lacks(&format!("a kernel that mounts images of {file_system}"));
        }
        cluster.nodes[0].dir = root.join("node");
        Some(Volume { root, _holder: holder })
    }

    /// Lets a copy share the blocks of the log. It takes no file that may go meanwhile.
    fn copy_log(&self, name: &str) {
        let script = r#"mkdir "$0" && cp -a --reflink=always node/wal-* "$0""#;
        let mut command = Command::new("sh");
        let copied = command.args(["-c", script, name]).current_dir(&self.root).output().unwrap();
        assert!(copied.status.success(), "{copied:?}");
    }

    fn fill(&self) {
        let reserved = self.root.join("reserved");
        if let Ok(file) = File::create_new(reserved) {
            let volume = rustix::fs::fstatvfs(&file).unwrap();
            let bytes = volume.f_bavail * volume.f_frsize / 10 * 9;
            nodesync::platform::files::allocate(&file, bytes).unwrap();
        }
        // A file system finds further blocks when it writes back.
        for _ in 0..2 {
            fill(&self.root.join("ballast"));
            File::open(self.root.join("ballast")).unwrap().sync_all().unwrap();
        }
    }

    fn free(&self) {
        ["reserved", "ballast"].iter().for_each(|it| fs::remove_file(self.root.join(it)).unwrap());
    }
}

fn outlast_a_full_volume(file_system: &str) {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &["--request-timeout", "1000"]);
    let Some(volume) = Volume::mount(file_system, &mut cluster) else { return };
    cluster.start_all();
    cluster.wait_until_ready();
    let node = &mut cluster.nodes[0];
    node.resp().set("before", "kept");
    volume.copy_log("copy");
    // Deletions pass as long as the log takes them. These few fit into its first segment.
    let deletion = format!("DEL {}", "x".repeat(50_000));
    let is_stuck = (0..30).any(|_| {
        volume.fill();
        let reply = node.resp().call(&deletion.split(' ').collect::<Vec<_>>());
        reply.expect("the node runs").error().is_some()
    });
    assert!(is_stuck, "the volume has taken all overwrites");
    condition(node, "disk_full", 3);
    assert!(is_refused(&ask(&mut node.resp(), "SET before lost")));
    assert_eq!(node.resp().get("before").as_deref(), Some("kept"));

    volume.free();
    insist(&mut node.resp(), "after", "kept");
    wait_until_healthy(node);

    // A start rewrites the end of the log, and its identity.
    node.kill();
    volume.copy_log("second copy");
    volume.fill();
    node.start();
    node.wait_until_ready();
    for key in ["before", "after"] {
        assert_eq!(node.resp().get(key).as_deref(), Some("kept"));
    }
    volume.free();
    insist(&mut node.resp(), "last", "kept");
    node.stop();
}

#[test]
fn a_node_outlasts_a_full_btrfs_and_starts_on_it() {
    outlast_a_full_volume("btrfs");
}

#[test]
fn a_node_outlasts_a_full_xfs_with_shared_blocks_and_starts_on_it() {
    outlast_a_full_volume("xfs");
}
