//! Passwords and keys in wrong places: whatever is said about them, no word of it is the secret.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};

use crate::common::cluster::KillOnDrop;
use crate::common::{SOON, binary, eventually, shared};

/// A word that must appear in no message.
const SECRET: &str = "c4n4ry";

/// Runs the program with these words and variables, and checks that it fails and keeps the secret.
/// Returns its words.
fn said(dir: &Path, words: &[&str], variables: &[(&str, &str)]) -> String {
    let log = dir.join("log");
    let file = File::create(&log).unwrap();
    let mut command = Command::new(binary());
    command.args(words).envs(variables.iter().copied()).current_dir(dir).stdin(Stdio::null());
    command.stdout(file.try_clone().unwrap()).stderr(file);
    let mut child = KillOnDrop(command.spawn().unwrap());
    let status = eventually(&format!("{words:?} ends"), SOON, || child.0.try_wait().unwrap());
    let said = fs::read_to_string(&log).unwrap();
    assert!(!status.success() && !said.is_empty(), "{words:?} {variables:?}: {said}");
    assert!(!said.contains(SECRET), "{words:?} {variables:?}: {said}");
    said
}

#[test]
fn no_word_about_a_wrong_command_line_is_a_secret() {
    let _shared = shared();
    let dir = tempfile::tempdir().unwrap();
    let key = format!("-----BEGIN PRIVATE KEY-----\n{SECRET}\n-----END PRIVATE KEY-----\n");
    for (line, named) in [
        // The shell has cut a password at its blank.
        ("5000 --requirepass one SECRET", "PEER"),
        ("5000 --requirepas=SECRET", "--requirepas"),
        ("5000 --requirepas SECRET", "--requirepas"),
        ("5000 --requirepass SECRET --requirepass-file x", "--requirepass"),
        ("5000 --requirepass-file SECRET", "file"),
        ("5000 --peer-secret-file SECRET", "file"),
        ("5000 user:SECRET@127.0.0.1:5001", "HOST:PORT"),
        ("5000 --join user:SECRET@127.0.0.1:5001", "HOST:PORT"),
        ("cli -u redis://user:SECRET@127.0.0.1:5001/x", "--node"),
        ("cli -u http://user:SECRET@127.0.0.1:5001", "--node"),
        ("cli --requirepass-file SECRET ping", "file"),
        ("status redis://user:SECRET@127.0.0.1:1", "127.0.0.1:1"),
        ("status --node user:SECRET@127.0.0.1:1", "HOST:PORT"),
        ("status --node redis://user:SECRET", "HOST:PORT"),
        ("status --node redis://127.0.0.1:1?password=SECRET", "HOST:PORT"),
        ("top --node redis://:one,SECRET@127.0.0.1:1", "127.0.0.1:1"),
        ("member list redis://:SECRET@127.0.0.1:1", "unexpected"),
        ("bench --node redis://:SECRET@127.0.0.1:1", "127.0.0.1:1"),
        ("verify --node redis://:SECRET@127.0.0.1:1 --spawn 1", "--spawn"),
        ("cli --node 1 redis://:SECRET@127.0.0.1:1 ping", "--node"),
        ("cli --node 1 --uri=redis://:SECRET@127.0.0.1:1 ping", "--node"),
        ("cli -h redis://:SECRET@127.0.0.1:1 ping", "--node"),
        ("bench --requirepass one SECRET", "unexpected"),
        ("backup --from redis://:SECRET@127.0.0.1:1 x", "127.0.0.1"),
        ("import --to 127.0.0.1:1 --from-redis redis://:SECRET@127.0.0.1:1", "127.0.0.1"),
    ] {
        let line = line.replace("SECRET", SECRET);
        let said = said(dir.path(), &line.split(' ').collect::<Vec<_>>(), &[]);
        assert!(said.contains(named), "{line}: {said}");
    }
    let url = format!("redis://user:{SECRET}");
    assert!(said(dir.path(), &["status"], &[("NODESYNC_NODE", &url)]).contains("NODESYNC_NODE"));
    for flag in ["--tls-key-file", "--tls-cert-file", "--tls-ca-cert-file", "--requirepass-file"] {
        let variable = format!("NODESYNC_{}", flag[2..].to_uppercase().replace('-', "_"));
        let by_variable = said(dir.path(), &["5000"], &[(&variable, &key)]);
        assert!(by_variable.contains("name of a file"), "{by_variable}");
        said(dir.path(), &["5000", flag, &key], &[]);
        said(dir.path(), &["5000", &format!("{flag}={key}")], &[]);
        said(dir.path(), &["config", "check", "5000", flag, &key], &[]);
    }
}

#[test]
fn no_word_about_a_wrong_settings_file_is_a_secret() {
    let _shared = shared();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("node.toml");
    for line in [
        "requirepass = SECRET",
        "requirepass = \"SECRET",
        "requirepass = \"one\" SECRET",
        "requirepass \"SECRET\"",
        "requirepass = 'one'\nrequirepass = 'SECRET'",
        "requirepass = [\"one\", \"SECRET\"]",
        "requirepass = { value = \"SECRET\" }",
        "requirepass = 'SECRET'\nrequirepass-file = 'x'",
        "requirepass-file = 'SECRET'",
        "requirepas = 'SECRET'",
        "requirepass = \"\\SECRET\"",
        "[requirepass]\nSECRET = 1",
        "SECRET!",
        "SECRET==",
        "peers = ['user:SECRET@127.0.0.1:5001']",
    ] {
        fs::write(&file, format!("port = 5000\n{}\n", line.replace("SECRET", SECRET))).unwrap();
        let config = file.display().to_string();
        for words in [&["--config", &config][..], &["config", "check", "--config", &config]] {
            let said = said(dir.path(), words, &[]);
            let is_told = said.contains("node.toml") || said.contains("give the name of a file");
            assert!(is_told, "{line}: {said}");
        }
    }
}
