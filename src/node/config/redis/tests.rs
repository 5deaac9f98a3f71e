//! Tests of starting like Redis: from files and command lines to the checked settings. No node
//! starts.

use std::fs;

use clap::{CommandFactory, FromArgMatches};

use super::*;
use crate::config::{Config, NodeArgs, directives};

fn configured(words: &[&str], is_redis_server: bool) -> Result<(Config, Vec<String>), String> {
    let command = NodeArgs::command().no_binary_name(true);
    let words: Vec<OsString> = words.iter().map(OsString::from).collect();
    let completed = complete_redis(&command, &words, is_redis_server, Config::draft)?;
    let matches = command.try_get_matches_from(completed.words).map_err(|it| it.to_string())?;
    Ok((Config::new(NodeArgs::from_arg_matches(&matches).unwrap())?, completed.notes))
}

fn from_file(text: impl AsRef<[u8]>, flags: &[&str]) -> Result<Config, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, text).unwrap();
    Ok(configured(&[&[file.path().to_str().unwrap()], flags].concat(), false)?.0)
}

fn get(config: &Config, name: &str) -> String {
    let mut all = config.parameters.iter().cloned().chain(config.describe());
    all.find(|(known, _)| *known == name).unwrap().1
}

#[test]
fn directives_become_settings() {
    for (text, name, value) in [
        ("", "port", "6379"),
        ("", "cluster-enabled", "no"),
        ("port 1\n  PORT\t2  ", "port", "2"),
        ("maxmemory 1g", "maxmemory", "1000000000"),
        ("maxmemory 1GB", "maxmemory", "1073741824"),
        ("proto-max-bulk-len 1mb", "max-value-size", "1048576"),
        ("cluster-enabled YES", "cluster-enabled", "yes"),
        ("primaryuser \"A\\x42 \\\"#\"", "masteruser", "AB \"#"),
        ("masteruser a\nprimaryuser ''", "masteruser", ""),
        ("commandlog-execution-slower-than -1", "slowlog-log-slower-than", "-1"),
        ("latency-tracking-info-percentiles 1 2", "latency-tracking-info-percentiles", "1 2"),
        ("logfile a.log\ndir /", "logfile", "/a.log"),
        ("dir /\nport 7", "dir", "/"),
        ("cluster-announce-port 7\ncluster-announce-ip ::1", "advertise", "[::1]:7"),
        ("election-timeout 1s", "election-timeout", "1000"),
        ("keep-flushed 7 days", "keep-flushed", "604800"),
        ("maxmemory 512Mi", "maxmemory", "536870912"),
        ("timeout 5m", "timeout", "300"),
        ("lua-time-limit 60000", "script-time-limit", "60000"),
        ("script-time-limit 7\nlua-time-limit 60000", "script-time-limit", "7"),
        ("dir /\ndbfilename my.rdb", "dbfilename", "my.rdb"),
        ("", "bind", "127.0.0.1"),
        ("requirepass \"\"", "bind", "127.0.0.1"),
        ("requirepass x", "bind", "0.0.0.0 -::"),
        ("protected-mode no", "bind", "0.0.0.0 -::"),
        ("requirepass x\nbind 127.0.0.1", "bind", "127.0.0.1"),
        ("requirepass x\nbind -::1 127.0.0.1 10.0.0.9", "bind", "10.0.0.9 127.0.0.1 -::1"),
    ] {
        assert_eq!(get(&from_file(text, &[]).unwrap(), name), value, "{text}");
    }
    let tls = translate_redis_conf(&NodeArgs::command(), b"tls-port 7\nport 0");
    assert_eq!(tls.unwrap(), ["--port=7", "--tls-only=yes"]);
}

#[test]
fn flags_after_the_file_win() {
    let file = "port 1\nbind 127.0.0.1 ::1\nreplicaof a 1\nmaxclients 5";
    let flags = ["--port 2", "--bind", "127.0.0.2", "--replicaof", "no", "one", "--peers=h:3"];
    let config = from_file(file, &flags).unwrap();
    assert_eq!(
        ["port", "bind", "maxclients"].map(|name| get(&config, name)),
        ["2", "127.0.0.2", "5"]
    );
    assert_eq!(config.peers.len(), 1);
}

#[test]
fn the_data_lies_below_the_dir_of_the_file() {
    assert_eq!(from_file("dir /\nport 7", &[]).unwrap().dir.to_str(), Some("/nodesync-data/7"));
}

#[test]
fn an_empty_password_is_none_only_in_the_place_of_redis() {
    let (config, notes) = configured(&["--requirepass", ""], true).unwrap();
    assert_eq!((get(&config, "bind"), config.password), ("127.0.0.1".into(), None));
    assert!(notes.iter().any(|note| note.contains("sets no password")), "{notes:?}");
    assert_eq!(from_file("requirepass x", &["--requirepass", ""]).unwrap().password, None);
    let error = configured(&["7", "--save", "", "--requirepass", ""], false).unwrap_err();
    assert!(error.contains("the password is empty"), "{error}");
}

#[test]
fn only_the_name_or_a_file_changes_the_meaning_of_the_nodes_own_flags() {
    let words = ["--port", "7", "--save", "", "--maxmemory 1g", "--dir", "/", "--requirepass=a b"];
    for (is_redis_server, expected) in [
        (false, ["1073741824", "/", "127.0.0.1"]),
        (true, ["1000000000", "/nodesync-data/7", "0.0.0.0 -::"]),
    ] {
        let (config, notes) = configured(&words, is_redis_server).unwrap();
        let dir = config.dir.display().to_string();
        assert_eq!([get(&config, "maxmemory"), dir, get(&config, "bind")], expected);
        assert_eq!(config.password.as_deref(), Some("a b"));
        assert!(notes[0].ends_with("restart: save"), "{notes:?}");
    }
    assert_eq!(configured(&[], true).unwrap().0.port, 6379);
    let error = configured(&["7", "--save", "", "h:8"], false).unwrap_err();
    assert!(error.contains("the peers before the flags"), "{error}");
}

#[test]
fn all_problems_are_reported_at_once_and_without_secrets() {
    let cases = [
        ("masterauth \"hunter2", "a quote is not closed"),
        ("requirepass hunter2 # mine", "requirepass: it takes one value"),
        ("hunter2", "there is no such directive"),
        ("maxmemroy 1gb", "there is no such directive: did you mean `maxmemory`?"),
        ("maxclients many", "maxclients: expected a whole number"),
        ("daemonize maybe", "daemonize: expected yes or no"),
        ("appendonly ja", "appendonly: expected yes or no"),
        ("rename-command CONFIK hunter2", "rename-command: there is no such command"),
        ("replicaof 10.0.0.1 7000", "replicaof: remove it"),
        ("min-replicas-to-write 1", "min-replicas-to-write: remove it"),
        ("tls-protocols TLSv1.1", "tls-protocols: expected"),
        ("tls-key-file-pass hunter2", "tls-key-file-pass: remove it"),
        ("loadmodule /auth.so", "loadmodule: a node takes no other"),
        ("ts-retention-policy 5", "ts-retention-policy: remove it"),
        ("user a >hunter2 '~a +@all'", "user: the name and each rule"),
        ("user b on hunter2", "user: rule 2: Syntax error"),
        ("bind ::*", "bind: by itself"),
        ("include /no/such.conf", "include: cannot read /no/such.conf"),
        ("dir /no/such", "dir: /no/such: "),
    ];
    let text = cases.map(|(line, _)| line).join("\n") + "\ndatabases 1000";
    let error = from_file(text, &[]).unwrap_err();
    for (number, (_, problem)) in (1..).zip(cases) {
        assert!(error.contains(&format!("line {number}: {problem}")), "{problem}: {error}");
    }
    assert!(error.contains("--databases must") && !error.contains("hunter"), "{error}");
    for (text, problem) in [
        ("port 0", "needs a `unixsocket`"),
        ("port 0\nunixsocket s\npeers h:1", "only a single node"),
        ("rename-command GET set", "belongs to another command"),
        ("tls-port 7", "a node has one port"),
        ("bind 127.0.0.1 -10.0.0.9", "without a password"),
        ("protected-mode no\nuser default on >x", "as a peer"),
    ] {
        assert!(from_file(text, &[]).unwrap_err().contains(problem), "{text}");
    }
}

/// Asserts that `words` have exactly these problems, and hide none of three later ones.
fn assert_hides_nothing(words: &[&str], problems: &[&str]) {
    let later = ["--appendonly=ja", "--maxclients=many", "--databases=0"];
    let error = configured(&[words, &later].concat(), false).unwrap_err();
    let problems = [problems, &["appendonly: ", "maxclients", "--databases must"]].concat();
    assert!(error.contains(&format!("have {} problems", problems.len())), "{words:?}: {error}");
    assert!(
        problems.iter().all(|problem| error.contains(problem)) && !error.contains("hunter"),
        "{error}"
    );
}

#[test]
fn a_wrong_port_or_a_stray_word_hides_no_other_problem() {
    for (line, problems) in [
        ("", &["<PORT>"][..]),
        ("--port x", &["'x'"]),
        ("-p x", &["'x'"]),
        ("70000 h:1 nowhere", &["'70000'", "'nowhere'"]),
        ("7 --port 8", &["--port repeats"]),
        ("7 h:1 --join h:2", &["--join"]),
        ("7 --peers h:1 --peers nowhere", &["'nowhere'"]),
        ("7 -a hunter2", &["'-a'"]),
        ("7 --requirepass a hunter2 b:hunter2", &["'…'"]),
        ("/no/redis.conf", &["cannot read"]),
    ] {
        assert_hides_nothing(&Vec::from_iter(line.split_whitespace()), problems);
    }
}

#[test]
fn a_wrong_toml_file_hides_no_other_problem() {
    let file = tempfile::NamedTempFile::with_suffix(".toml").unwrap();
    for (text, problems) in [
        ("port 7", &["line 1"][..]),
        ("port = 'x'", &[".toml: invalid value 'x'"]),
        ("port = 7\ncolour = 1\nid = 1.5\nio-loops = 99", &["`colour`", "id takes", "--io-loops"]),
    ] {
        fs::write(&file, text).unwrap();
        let words = ["--lab=maybe", "--config", file.path().to_str().unwrap()];
        assert_hides_nothing(&words, &[problems, &["'maybe'"]].concat());
    }
}

#[test]
fn no_directive_swallows_the_next_one() {
    for flags in [
        &["--save 60 1 --requirepass hunter2"][..],
        &["--save", "", "-requirepass", "hunter2", "--save", ""],
        &["--hz", "10 --requirepass hunter2"],
        &["--hz", "10", "requirepass", "hunter2"],
        &["--requirepass hunter2 --appendonly yes"],
    ] {
        let error = configured(&[&["7"], flags].concat(), false).unwrap_err();
        assert!(error.starts_with("the command line: ") && !error.contains("hunter"), "{error}");
    }
}

#[test]
fn the_nodes_own_flags_take_lists_as_redis_spells_them() {
    let name = "--latency-tracking-info-percentiles";
    let words = ["7", "--save", "\"\"", "--bind", "127.0.0.1 -::1", name, "1", "2"];
    let (config, _) = configured(&words, false).unwrap();
    assert_eq!(["bind", &name[2..]].map(|key| get(&config, key)), ["127.0.0.1 -::1", "1 2"]);
}

#[test]
fn no_encoding_changes_or_hides_a_password() {
    for text in [&b"# caf\xE9\nrequirepass x"[..], b"# a\rrequirepass x\r"] {
        assert_eq!(from_file(text, &[]).unwrap().password.as_deref(), Some("x"));
    }
    for text in [&b"requirepass caf\xE9"[..], b"requirepass \"\\xE9\"", b"#\0 \0"] {
        assert!(from_file(text, &[]).unwrap_err().contains("not UTF-8"));
    }
}

#[test]
fn included_files_count_in_their_place_and_within_limits() {
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in [
        ("b.conf", "port 3".into()),
        ("a.conf", "port 2\nmaxclients 2".into()),
        (".hidden.conf", "wrong".into()),
        ("circle", "include circle".into()),
        ("many", "include b.conf\n".repeat(300)),
        ("large", "#".repeat(5 << 20)),
    ] {
        fs::write::<_, String>(dir.path().join(name), text).unwrap();
    }
    let including = |name: &str| {
        from_file(format!("port 1\ndir {:?}\ninclude {name}\nmaxclients 4", dir.path()), &[])
    };
    let config = including("*.conf").unwrap();
    assert_eq!((config.port, config.maxclients), (3, 4));
    for (name, problem) in [
        ("circle", "includes itself"),
        ("many", "256 files"),
        ("large", "4 MB"),
        (".", "not a regular file"),
        ("*/a.conf", "wildcards"),
    ] {
        assert!(including(name).unwrap_err().contains(problem), "{name}");
    }
}

#[test]
fn each_directive_has_one_rule_and_its_flag_exists() {
    let node = NodeArgs::command();
    for name in directives::names() {
        assert_eq!(directives::names().filter(|other| *other == name).count(), 1, "{name}");
        let problems = translate_redis_conf(&node, format!("{name} 1").as_bytes()).err();
        assert!(problems.iter().flatten().all(|problem| problem.contains(name)), "{problems:?}");
    }
}
