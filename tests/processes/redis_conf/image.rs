//! The target `redis` of the Dockerfile, without a container engine: its entry point and variables,
//! and the usual health check, run in namespaces, where Redis's port is free.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::process::Command;

use super::DUMP;
use crate::common::tool::result_of;
use crate::common::{binary, shared, skip};

const UNSHARE: [&str; 4] = ["--net", "--pid", "--fork", "--kill-child"];

/// The words of an instruction in that stage.
fn instruction(name: &str) -> String {
    let mut stages = include_str!("../../../packaging/Dockerfile").split("\nFROM ");
    let stage = stages.find(|stage| stage.contains(" AS redis\n")).unwrap();
    let rest = stage.lines().find_map(|line| line.strip_prefix(name)).expect(name);
    let words = serde_json::from_str::<Vec<String>>(rest);
    words.map_or(rest.into(), |words| words.iter().map(|word| format!("'{word}' ")).collect())
}

#[test]
fn the_commands_of_compose_files_serve_other_containers_with_the_volumes_data() {
    let _shared = shared();
    let probe = "ip link set lo up && setpriv --reuid 999 redis-cli --version";
    let probe = Command::new("unshare").args(UNSHARE).args(["sh", "-c", probe]).output();
    if !probe.is_ok_and(|output| output.status.success()) {
        return skip("root, iproute2, util-linux and redis-cli");
    }
    // The image's user may not reach the build directory, and /dev/shm may allow no programs.
    let root = tempfile::tempdir_in("/tmp").unwrap();
    let (bin, data) = (root.path(), root.path().join("data"));
    fs::set_permissions(bin, fs::Permissions::from_mode(0o755)).unwrap();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/docker-entrypoint.sh");
    // A file that this process has open for writing could not be run while another test forks.
    assert!(Command::new("cp").arg(binary()).arg(script).arg(bin).status().unwrap().success());
    symlink("nodesync", bin.join("redis-server")).unwrap();
    fs::create_dir(&data).unwrap();
    fs::write(data.join("dump.rdb"), DUMP).unwrap();
    let [variables, entry, default] = ["ENV ", "ENTRYPOINT ", "CMD "].map(instruction);
    let commands =
        [&*default, "redis-server --save 60 1 --loglevel warning", "--requirepass secret"];
    for (count, words) in (101..).zip(commands) {
        let is_open = !words.contains("secret");
        let login = if is_open { "" } else { "-a secret" };
        let peer = if is_open { "! nodesync 7000 --join 127.0.0.2:6379" } else { "true" };
        let script = format!(
            "ip link set lo up; export PATH={}:$PATH {variables}
             {entry} {words} &
             until redis-cli {login} ping | grep PONG; do kill -0 $!; sleep 0.1; done
             while redis-cli {login} DBSIZE | grep LOADING; do sleep 0.1; done
             redis-cli -h 127.0.0.2 {login} INCR counter
             redis-cli {login} SAVE
             {peer}
             kill $!; wait $!",
            bin.display()
        );
        let mut container = Command::new("unshare");
        container.args(UNSHARE).args(["timeout", "120", "sh", "-ec", &script]).current_dir(&data);
        let (code, shown, said) = result_of(container.output().unwrap());
        assert!(code == Some(0) && shown.contains(&format!("{count}\nOK")), "{shown}{said}");
        assert_eq!(said.contains("There is no `requirepass`"), is_open, "{said}");
        assert_eq!(said.contains("accepts no peers: it needs"), is_open, "{said}");
    }
    assert_eq!(data.join("dump.rdb").metadata().unwrap().uid(), 999);
}
