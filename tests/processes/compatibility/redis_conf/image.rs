//! The target `redis` of the Dockerfile, without a container engine: its entry point and variables,
//! and the usual health check, run in namespaces, where Redis's port is free.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use super::DUMP;
use crate::common::tool::result_of;
use crate::common::{binary, shared, skip};

const UNSHARE: [&str; 4] = ["--net", "--pid", "--fork", "--kill-child"];

fn stage() -> &'static str {
    let mut stages = include_str!("../../../../packaging/Dockerfile").split("\nFROM ");
    stages.find(|stage| stage.contains(" AS redis\n")).unwrap()
}

/// The words of an instruction in that stage.
fn instruction(name: &str) -> String {
    let rest = stage().lines().find_map(|line| line.strip_prefix(name)).expect(name);
    let words = serde_json::from_str::<Vec<String>>(rest);
    words.map_or(rest.into(), |words| words.iter().map(|word| format!("'{word}' ")).collect())
}

/// The programs of the image, and its volume.
struct Image {
    root: TempDir,
    data: PathBuf,
}

impl Image {
    /// With an empty volume that belongs to root, like a new bind mount. `None` if it cannot run.
    fn new() -> Option<Image> {
        let probe = "ip link set lo up && setpriv --reuid 999 redis-cli --version";
        let probe = Command::new("unshare").args(UNSHARE).args(["sh", "-c", probe]).output();
        if !probe.is_ok_and(|output| output.status.success()) {
            skip("root, iproute2, util-linux and redis-cli");
            return None;
        }
        // The image's user may not reach the build directory, and /dev/shm may allow no programs.
        let root = tempfile::tempdir_in("/tmp").unwrap();
        let (bin, data) = (root.path(), root.path().join("data"));
        fs::set_permissions(bin, fs::Permissions::from_mode(0o755)).unwrap();
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/docker-entrypoint.sh");
        // A file that this process has open for writing could not be run while another test forks.
        assert!(Command::new("cp").arg(binary()).arg(script).arg(bin).status().unwrap().success());
        for name in ["redis-server", "valkey-server"] {
            symlink("nodesync", bin.join(name)).unwrap();
        }
        fs::create_dir(&data).unwrap();
        Some(Image { root, data })
    }

    /// Starts a container with the words `before` its entry point and with this `command`. Once it
    /// serves the `login`, the lines of `checks` must succeed. Returns their output, and the log.
    #[track_caller]
    fn run(&self, before: &str, command: &str, login: &str, checks: &str) -> (String, String) {
        let [variables, entry] = ["ENV ", "ENTRYPOINT "].map(instruction);
        let script = format!(
            "ip link set lo up; umask 022; export PATH={}:$PATH {variables}
             {before} {entry} {command} >&2 &
             node=$!
             until redis-cli {login} ping | grep -q PONG; do kill -0 $node; sleep 0.1; done
             while redis-cli {login} DBSIZE | grep -q LOADING; do sleep 0.1; done
             {checks}
             kill $node; wait $node",
            self.root.path().display()
        );
        let mut container = Command::new("unshare");
        container.args(UNSHARE).args(["timeout", "120", "sh", "-ec", &script]);
        let (code, shown, said) = result_of(container.current_dir(&self.data).output().unwrap());
        assert_eq!(code, Some(0), "{before} {command}: {shown}{said}");
        (shown, said)
    }

    /// The owner and the permissions of the file that a container saves.
    #[track_caller]
    fn save(&self, before: &str, command: &str) -> (u32, u32) {
        assert_eq!(self.run(before, command, "", "redis-cli SAVE").0, "OK\n");
        let file = self.data.join("dump.rdb").metadata().unwrap();
        (file.uid(), file.mode() & 0o777)
    }
}

fn owner(path: &Path) -> u32 {
    path.metadata().unwrap().uid()
}

#[test]
fn the_commands_of_compose_files_serve_other_containers_with_the_volumes_data() {
    let _shared = shared();
    let Some(image) = Image::new() else { return };
    fs::write(image.data.join("dump.rdb"), DUMP).unwrap();
    let commands = [
        &*instruction("CMD "),
        "redis-server --save 60 1 --loglevel warning",
        "redis-server --requirepass ''",
        "--requirepass secret",
    ];
    for (count, words) in (101..).zip(commands) {
        let is_open = !words.contains("secret");
        let login = if is_open { "" } else { "-a secret" };
        let peer = if is_open { "! nodesync 7000 --join 127.0.0.2:6379" } else { "true" };
        let checks = format!(
            "redis-cli -h 127.0.0.2 {login} INCR counter
             redis-cli {login} SAVE
             {peer}"
        );
        let (shown, said) = image.run("", words, login, &checks);
        assert!(shown.contains(&format!("{count}\nOK")), "{shown}{said}");
        assert_eq!(said.contains("There is no `requirepass`"), is_open, "{said}");
        assert_eq!(said.contains("accepts no peers: it needs"), is_open, "{said}");
    }
    assert_eq!(owner(&image.data.join("dump.rdb")), 999);
}

#[test]
fn valkeys_extra_flags_reach_the_node_once_and_as_they_are() {
    let _shared = shared();
    let Some(image) = Image::new() else { return };
    fs::write(image.data.join("secret"), "").unwrap();
    let flags = "VALKEY_EXTRA_FLAGS='--requirepass  secre* --databases 3'";
    let checks = "redis-cli SET key 1; redis-cli -a 'secre*' CONFIG GET databases";
    for command in ["valkey-server", "--databases 2"] {
        let (shown, _) = image.run(flags, command, "-a 'secre*'", checks);
        assert!(shown.starts_with("NOAUTH") && shown.ends_with("databases\n3\n"), "{shown}");
    }
}

#[test]
fn only_the_owner_reads_the_saved_file_unless_the_container_has_a_umask() {
    let _shared = shared();
    for (before, mode) in [("", 0o600), ("umask 027;", 0o640)] {
        let Some(image) = Image::new() else { return };
        assert_eq!(image.save(before, "redis-server"), (999, mode));
    }
}

#[test]
fn without_capabilities_the_node_stays_root_and_writes_to_the_volume_of_the_image() {
    let _shared = shared();
    let Some(image) = Image::new() else { return };
    let install = stage().lines().find_map(|line| line.split_once("&& install ")).unwrap().1;
    let options = install.replace("redis", "999").replace("/data", "");
    let mut install = Command::new("install");
    assert!(install.args(options.split_whitespace()).arg(&image.data).status().unwrap().success());
    let drop_all = "setpriv --bounding-set=-all --inh-caps=-all";
    assert_eq!(image.save(drop_all, "redis-server"), (0, 0o600));
}

#[test]
fn the_variables_of_redis_8_keep_root_or_the_owners_of_files() {
    let _shared = shared();
    for (variable, user) in [("SKIP_DROP_PRIVS=1", 0), ("SKIP_FIX_PERMS=1", 999)] {
        let Some(image) = Image::new() else { return };
        fs::set_permissions(&image.data, fs::Permissions::from_mode(0o777)).unwrap();
        assert_eq!(image.save(variable, "redis-server").0, user, "{variable}");
        assert_eq!(owner(&image.data), 0, "{variable}");
    }
}

#[test]
fn a_configuration_that_only_root_reads_goes_to_the_user_of_the_image() {
    let _shared = shared();
    let Some(image) = Image::new() else { return };
    let file = image.root.path().join("etc/redis.conf");
    fs::create_dir(file.parent().unwrap()).unwrap();
    fs::write(&file, "databases 3").unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    let (shown, _) = image.run("", file.to_str().unwrap(), "", "redis-cli CONFIG GET databases");
    assert_eq!(shown, "databases\n3\n");
}
