//! The identity file and the lock of a data directory.

use super::*;

/// Opens and claims, as a node that starts.
fn claimed(dir: &Path, identity: &Identity, wall_ms: u64) -> DataDir {
    let data_dir = DataDir::open(dir, identity, wall_ms).unwrap();
    data_dir.claim().unwrap();
    data_dir
}

fn identity() -> Identity {
    let members = [5000, 5001, 5002].map(NodeId).to_vec();
    Identity { cluster: "demo".to_owned(), members, node: NodeId(5001) }
}

fn listing(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let items = fs::read_dir(dir).unwrap().map(|item| item.unwrap().path());
    let mut found: Vec<_> = items.map(|path| (path.clone(), fs::read(path).unwrap())).collect();
    found.sort();
    found
}

/// Opens, expects an error, and checks that nothing changed.
fn refused(dir: &Path, identity: &Identity) -> DataDirError {
    let before = listing(dir);
    let error = DataDir::open(dir, identity, 5).expect_err("the directory is not ours");
    assert_eq!(listing(dir), before, "{error}");
    error
}

#[test]
fn a_directory_keeps_its_incarnation_and_each_start_has_a_greater_boot() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path().join("a/b");
    let data_dir = claimed(&dir, &identity(), 1000);
    assert_eq!(data_dir.boot(), 1000);
    let incarnation = data_dir.incarnation();
    drop(data_dir);
    // A clock that stands still or was set back, then one that goes on.
    let mut boots = vec![1000];
    for wall_ms in [1000, 5, 1_000_000, 1_000_001] {
        let data_dir = claimed(&dir, &identity(), wall_ms);
        assert_eq!(data_dir.incarnation(), incarnation);
        let before = *boots.last().unwrap();
        let is_next = (before + 1..=before + 1000).contains(&data_dir.boot());
        assert!(is_next || wall_ms >= 1_000_000);
        boots.push(data_dir.boot());
        assert_eq!(data_dir.boots(), boots, "peers recognise an old copy by them");
    }
    assert_eq!(boots.last(), Some(&1_000_001), "never ahead of the clock, as long as that goes on");
    let other = claimed(&scratch.path().join("c"), &identity(), 1);
    assert_ne!(other.incarnation(), incarnation);
}

#[test]
fn only_a_node_that_has_id_0_already_keeps_it() {
    let scratch = tempfile::tempdir().unwrap();
    let identity = Identity { cluster: "demo".into(), members: vec![NodeId(0)], node: NodeId(0) };
    assert!(matches!(refused(scratch.path(), &identity), DataDirError::ZeroId));
    // As a released program has written it.
    let file = IdentityFile { boot: 9, ..IdentityFile::new(&identity, 77) };
    fs::write(scratch.path().join(IDENTITY), file.text()).unwrap();
    assert_eq!(claimed(scratch.path(), &identity, 1000).founders(), [NodeId(0)]);
}

#[test]
fn a_directory_of_the_former_format_is_upgraded_by_its_next_start() {
    let scratch = tempfile::tempdir().unwrap();
    let body = "format = 1\ncluster = demo\nmembers = 5000 5001 5002\nnode = 5001\n\
                incarnation = 77\nboot = 9\nlog = begun\n";
    let text = format!("{body}crc32 = {:08x}\n", crc32fast::hash(body.as_bytes()));
    fs::write(scratch.path().join(IDENTITY), text).unwrap();
    let mut data_dir = claimed(scratch.path(), &identity(), 5);
    assert_eq!((data_dir.former_format(), data_dir.founding()), (Some(1), None));
    assert_eq!((data_dir.incarnation(), data_dir.boots()[0]), (77, 9));
    let founding = Founding { id: 0xabc, at_ms: 7 };
    data_dir.found(founding, Level::FIRST).unwrap();
    drop(data_dir);
    let mut data_dir = claimed(scratch.path(), &identity(), 5);
    assert_eq!((data_dir.former_format(), data_dir.founding()), (None, Some(founding)));
    let format = || {
        let text = fs::read_to_string(scratch.path().join(IDENTITY)).unwrap();
        text.lines().next().unwrap().to_owned()
    };
    assert_eq!(format(), "format = 2", "a program that knows the level can go on");
    data_dir.found(founding, Level::MEMBERS).unwrap();
    data_dir.found(founding, Level::FIRST).unwrap();
    assert_eq!(format(), "format = 3");
}

#[test]
fn a_directory_in_use_is_locked_until_its_value_is_dropped() {
    let scratch = tempfile::tempdir().unwrap();
    let data_dir = claimed(scratch.path(), &identity(), 1);
    assert!(matches!(refused(scratch.path(), &identity()), DataDirError::Locked { .. }));
    drop(data_dir);
    claimed(scratch.path(), &identity(), 1);
}

#[test]
fn the_lock_holds_though_the_lock_file_is_removed_or_the_directory_renamed() {
    let scratch = tempfile::tempdir().unwrap();
    let (dir, moved) = (scratch.path().join("a"), scratch.path().join("b"));
    let data_dir = claimed(&dir, &identity(), 1);
    fs::remove_file(dir.join(LOCK)).unwrap();
    assert!(matches!(refused(&dir, &identity()), DataDirError::Locked { .. }));
    fs::rename(&dir, &moved).unwrap();
    assert!(matches!(refused(&moved, &identity()), DataDirError::Locked { .. }));
    drop(data_dir);
    claimed(&moved, &identity(), 1);
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn only_the_owner_may_look_into_a_data_directory() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path().join("a/b");
    drop(claimed(&dir, &identity(), 1));
    assert_eq!((mode(&dir), mode(dir.parent().unwrap())), (0o700, 0o700));
    assert!([IDENTITY, LOCK].iter().all(|name| mode(&dir.join(name)) == 0o600));
    // As the operator or an earlier version may have made them.
    fs::set_permissions(&dir, Permissions::from_mode(0o755)).unwrap();
    fs::set_permissions(dir.join(IDENTITY), Permissions::from_mode(0o644)).unwrap();
    let segment = dir.join("wal-0000000000000001.log");
    fs::write(&segment, b"").unwrap();
    fs::set_permissions(&segment, Permissions::from_mode(0o666)).unwrap();
    drop(claimed(&dir, &identity(), 1));
    assert_eq!((mode(&dir), mode(&dir.join(IDENTITY)), mode(&segment)), (0o700, 0o600, 0o600));
}

#[test]
fn a_directory_with_foreign_files_keeps_its_mode_and_theirs() {
    let scratch = tempfile::tempdir().unwrap();
    let (dir, foreign) = (scratch.path(), scratch.path().join("notes"));
    fs::write(&foreign, b"").unwrap();
    for path in [dir, &foreign] {
        fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap();
    }
    drop(claimed(dir, &identity(), 1));
    assert_eq!((mode(dir), mode(&foreign), mode(&dir.join(IDENTITY))), (0o755, 0o755, 0o600));
}

#[test]
fn another_nodes_or_clusters_directory_is_refused_with_its_owner() {
    let scratch = tempfile::tempdir().unwrap();
    drop(claimed(scratch.path(), &identity(), 1));
    let node = Identity { node: NodeId(5002), ..identity() };
    let error = refused(scratch.path(), &node);
    assert!(error.to_string().contains("belongs to node 5001, not to 5002"), "{error}");
    let cluster = Identity { cluster: "other".to_owned(), ..identity() };
    let error = refused(scratch.path(), &cluster);
    assert!(error.to_string().contains("\"demo\", founded by nodes 5000 5001"), "{error}");
    // The founders are the directory's to know.
    let members = Identity { members: vec![NodeId(5001)], ..identity() };
    assert_eq!(claimed(scratch.path(), &members, 1).founders(), identity().members);
}

#[test]
fn a_log_without_an_identity_is_refused() {
    for name in ["wal-0000000000000001.log", "snapshot-1"] {
        let scratch = tempfile::tempdir().unwrap();
        fs::write(scratch.path().join(name), b"x").unwrap();
        assert!(matches!(refused(scratch.path(), &identity()), DataDirError::Corrupt { .. }));
    }
}

#[test]
fn a_flipped_bit_in_any_byte_of_the_identity_is_noticed() {
    let scratch = tempfile::tempdir().unwrap();
    drop(claimed(scratch.path(), &identity(), 1));
    let path = scratch.path().join(IDENTITY);
    let sound = fs::read(&path).unwrap();
    for bit in (0..sound.len()).map(|byte| byte * 8 + byte % 8) {
        let mut damaged = sound.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        fs::write(&path, &damaged).unwrap();
        let error = refused(scratch.path(), &identity());
        let known =
            matches!(error, DataDirError::Corrupt { .. } | DataDirError::NewerFormat { .. });
        assert!(known, "bit {bit}: {error}");
    }
    fs::write(&path, b"").unwrap();
    assert!(matches!(refused(scratch.path(), &identity()), DataDirError::Corrupt { .. }));
}

#[test]
fn a_later_format_is_refused_even_if_nothing_else_is_understood() {
    let scratch = tempfile::tempdir().unwrap();
    fs::write(scratch.path().join(IDENTITY), "format = 99\nwhat = this\n").unwrap();
    let error = refused(scratch.path(), &identity());
    assert!(matches!(error, DataDirError::NewerFormat { found: 99, .. }), "{error}");
}

#[test]
fn a_cluster_name_cannot_forge_lines() {
    let scratch = tempfile::tempdir().unwrap();
    let cluster = "x\nnode = 7\ncrc32 = 0".to_owned();
    let forged = Identity { cluster, ..identity() };
    drop(claimed(scratch.path(), &forged, 1));
    drop(claimed(scratch.path(), &forged, 1));
    assert!(matches!(refused(scratch.path(), &identity()), DataDirError::OtherCluster { .. }));
}
