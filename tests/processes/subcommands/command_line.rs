//! The command line of the program: wrong words get the way out, and colours only a terminal.

use std::ffi::OsStr;
use std::fs;
use std::io::{BufRead, BufReader};

use clap::{Arg, CommandFactory};
use nodesync::config::NodeArgs;
use nodesync::protocol::Parameters;
use rcgen::{CertificateParams, KeyPair, date_time_ymd};

use crate::common::client::Resp;
use crate::common::cluster::KillOnDrop;
use crate::common::tool::{command, output_of, result_of, run};
use crate::common::{SOON, eventually, shared};

#[test]
fn an_unknown_command_gets_a_suggestion_and_a_mistyped_port_a_reason() {
    let _shared = shared();
    for (word, meant) in [("foo", None), ("bnech", Some("bench")), ("Verify", Some("verify"))] {
        let (code, page, lines) = run(word);
        assert_eq!((code, page.as_str()), (Some(2), ""), "{lines}");
        assert!(lines.contains(&format!("unrecognized subcommand '{word}'")), "{lines}");
        let tip = meant.map(|name| format!("  tip: a similar subcommand exists: '{name}'"));
        assert_eq!(lines.lines().find(|line| line.contains("tip:")), tip.as_deref());
    }
    for (port, reason) in [("50x0", "expected a whole number"), ("65536", "not in 0..=65535")] {
        let (code, _, lines) = run(port);
        assert_eq!(code, Some(2), "{lines}");
        assert!(lines.contains(reason) && lines.contains("[PORT]"), "{lines}");
    }
}

#[test]
fn the_version_is_that_of_the_package_and_names_a_commit_if_one_is_known() {
    let _shared = shared();
    for flag in ["-V", "--version"] {
        let (code, page, lines) = run(flag);
        assert_eq!((code, lines.as_str()), (Some(0), ""));
        let source = page.trim().strip_prefix(concat!("nodesync ", env!("CARGO_PKG_VERSION")));
        let source = source.unwrap_or_else(|| panic!("{page}"));
        assert!(source.is_empty() || source.starts_with(" (") && source.ends_with(')'), "{page}");
    }
}

#[test]
fn a_node_starts_by_a_file_that_config_has_shown() {
    let _shared = shared();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("node.toml");
    let shown = run(&format!(
        "config show 5000 127.0.0.1:5001 --maxclients 7 --dir {}/data",
        dir.path().display()
    ));
    assert_eq!(shown.0, Some(0), "{}", shown.2);
    assert!(shown.1.lines().any(|line| line.starts_with("maxclients = 7 ")), "{}", shown.1);
    std::fs::write(&file, &shown.1).unwrap();
    let check = |words: &str| run(&format!("config check --config {} {words}", file.display()));
    let (code, said, lines) = check("");
    assert_eq!((code, lines.as_str()), (Some(0), ""));
    assert!(said.starts_with("Node 5000 of 2 can start"), "{said}");
    let (code, _, lines) = check("--election-timeout 60");
    assert_eq!(code, Some(78), "{lines}");
    assert!(lines.contains("three --heartbeat-interval"), "{lines}");
    let (code, _, lines) = check("--maxmemory 1gb --feed-memory 2gb");
    assert_eq!(code, Some(78), "{lines}");
    assert!(lines.contains("no memory within --maxmemory"), "{lines}");
    std::fs::write(&file, "port = 5000\nmaxcleints = 5").unwrap();
    let (code, _, lines) = run(&format!("--config {}", file.display()));
    assert_eq!(code, Some(78), "{lines}");
    assert!(lines.contains("did you mean `maxclients`?"), "{lines}");
}

#[test]
fn a_shown_file_fixes_the_election_timeout_only_if_it_was_given() {
    let _shared = shared();
    let shown = |flags: &str| run(&format!("config show 5000 {flags}")).1;
    let timeout = |page: &str| page.parse::<toml::Table>().unwrap().remove("election-timeout");
    let default = shown("");
    assert!(default.contains("\n# election-timeout = 300 "), "{default}");
    assert_eq!(timeout(&default), None);
    assert_eq!(timeout(&shown("--election-timeout 300")), Some(300.into()));
}

#[test]
fn a_shown_file_starts_no_node_until_its_hidden_values_are_given_again() {
    let (_shared, dir) = (shared(), tempfile::tempdir().unwrap());
    let file = dir.path().join("node.toml");
    let check = |flags: &str| run(&format!("config check --config {} {flags}", file.display()));
    let node = NodeArgs::command();
    let secrets = node.get_arguments().filter(|arg| arg.is_hide_env_values_set());
    let names: Vec<&str> = secrets.filter_map(Arg::get_long).collect();
    assert!(names.contains(&"requirepass"), "{names:?}");
    for name in names {
        // This word is a password, a user and a command that may be disabled.
        let flag = format!("--{name} flushall");
        let (_, page, _) = run(&format!("config show 5000 --dir {} {flag}", dir.path().display()));
        assert!(page.contains("the value is hidden") && !page.contains("flushall"), "{page}");
        fs::write(&file, page).unwrap();
        assert_eq!(check("").0, Some(78), "{name}");
        let (code, _, lines) = check(&flag);
        assert_eq!(code, Some(0), "{name}: {lines}");
    }
}

#[test]
fn a_node_on_any_free_port_chooses_an_id_and_keeps_it() {
    let _shared = shared();
    let dir = tempfile::tempdir().unwrap();
    let words = format!("0 --log-format json --dir {}/data", dir.path().display());
    let (code, said, lines) = run(&format!("config check {words}"));
    assert!(code == Some(0) && said.starts_with("A node of 1 can start"), "{lines}");
    let mut first_port = None;
    for count in 1..=2 {
        let mut node = KillOnDrop(command(&words).spawn().unwrap());
        let mut log = BufReader::new(node.0.stderr.take().unwrap()).lines().map(Result::unwrap);
        let line = log.find(|line| line.contains("listening on")).expect("the node starts");
        let port = line.split("127.0.0.1:").nth(1).and_then(|rest| rest.split(',').next());
        let port: u16 = port.unwrap().parse().unwrap();
        let id = *first_port.get_or_insert(port);
        assert!(line.contains(&format!("\"node\":{id},")), "{line}");
        let mut client = Resp::connect(port).unwrap();
        assert_eq!(client.info("node_id"), id.to_string());
        let counted = || client.call(&["INCR", "starts"]).unwrap().number();
        assert_eq!(eventually("the node serves", SOON, counted), count);
    }
}

#[test]
fn port_and_peers_have_flags_and_variables_like_all_settings() {
    let _shared = shared();
    let check = |words: &str, variables: &[(&str, &str)]| {
        let mut command = command(&format!("config check {words}"));
        command.envs(variables.iter().copied());
        result_of(output_of(command.spawn().unwrap()))
    };
    let (port, peers) = (("NODESYNC_PORT", "5000"), ("NODESYNC_PEERS", "a:5001, 7=b:5000"));
    for (words, variables, start) in [
        ("", &[port, peers][..], "Node 5000 of 3 can start"),
        ("--port 6000 --peers a:1,b:2,c:3", &[port, peers], "Node 6000 of 4 can start"),
        ("6000", &[port, peers], "Node 6000 of 3 can start"),
        ("a:5001", &[port, peers], "Node 5000 of 2 can start"),
        ("-p 6000 a:5001", &[], "Node 6000 of 2 can start"),
        // Kubernetes sets it for a Service that is called `nodesync`.
        ("6000", &[("NODESYNC_PORT", "tcp://10.0.0.1:5000")], "Node 6000 of 1 can start"),
        ("6000", &[("NODESYNC_PORT", "")], "Node 6000 of 1 can start"),
    ] {
        let (code, said, lines) = check(words, variables);
        assert_eq!((code, lines.as_str()), (Some(0), ""), "{words}");
        assert!(said.starts_with(start), "{words}: {said}");
    }
    // A compose file leaves variables empty. A forgotten secret must not open the node.
    let node = NodeArgs::command();
    for name in node.get_arguments().filter_map(Arg::get_env).filter_map(OsStr::to_str) {
        let protects =
            ["REQUIREPASS", "PEER_SECRET", "TLS_", "_ACL"].iter().any(|it| name.contains(it));
        let (code, said, lines) = check("6000", &[(name, "")]);
        assert_eq!(code == Some(0), !protects, "{name}: {said}{lines}");
    }
    let (code, _, lines) = check("", &[]);
    assert_eq!(code, Some(2), "{lines}");
    assert!(lines.contains("Usage: nodesync config check <PORT>"), "{lines}");
    let (code, _, lines) = check("6000 --port 5000", &[]);
    assert_eq!(code, Some(2), "{lines}");
    assert!(lines.contains("leave one out") && lines.contains("Usage: "), "{lines}");

    // Variables of a node stop no tool.
    let mut tool = command("cluster --dir /nowhere list");
    tool.envs([("NODESYNC_PORT", "many"), ("NODESYNC_PEERS", "a:1"), ("NODESYNC_JOIN", "a:1")]);
    let (_, _, lines) = result_of(output_of(tool.spawn().unwrap()));
    assert!(lines.contains("no cluster in /nowhere"), "{lines}");

    // A node warns of a variable that has no effect, before anything else.
    let mut node = command("5000 --requirepass-file /nowhere");
    node.envs([("NODESYNC_PEER", "a:1"), ("NODESYNC_ID", ""), ("NODESYNC_JOIN", "")]);
    let (code, _, lines) = result_of(output_of(node.spawn().unwrap()));
    assert_eq!(code, Some(78), "{lines}");
    assert!(lines.contains("NODESYNC_PEER has no effect"), "{lines}");
    assert!(lines.contains("did you mean NODESYNC_PEERS?"), "{lines}");
}

#[test]
fn what_another_server_takes_is_answered_with_what_to_write_here() {
    let _shared = shared();
    for (words, answer) in [
        ("5000 --password x", "--requirepass-file"),
        ("node.toml", "named by --config"),
        ("5000 --maxmemory 1xb", "use b, kb, mb, gb or tb"),
        ("5000 --bind node1", "0.0.0.0 for all"),
        ("5000 --log-level loud", "expected error, warn"),
    ] {
        let (code, _, lines) = run(words);
        assert_eq!(code, Some(2), "{words}: {lines}");
        assert!(lines.contains(answer), "{words}: {lines}");
    }
    let own = "--port 5000 --maxmemory 0.5gb --request-timeout 5s --log-level notice --lab true";
    assert_eq!(run(&format!("config check {own}")).0, Some(0));
}

#[test]
fn a_check_reads_the_files_that_a_start_reads() {
    let _shared = shared();
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    let pair = |name: &str, last_year: i32| {
        let mut params = CertificateParams::new(vec!["localhost".into()]).unwrap();
        params.not_after = date_time_ymd(last_year, 1, 1);
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap();
        fs::write(path(&format!("{name}.crt")), certificate.pem()).unwrap();
        fs::write(path(&format!("{name}.key")), key.serialize_pem()).unwrap();
    };
    pair("good", 4000);
    pair("old", 2020);
    let check = |words: &str| run(&format!("config check 5000 {words}"));
    let tls = |certificate: &str, key: &str| {
        let (certificate, key) = (path(certificate), path(key));
        check(&format!(
            "--tls-cert-file {certificate} --tls-key-file {key} --tls-ca-cert-file {certificate}"
        ))
    };
    let backups = |name: &str| check(&format!("--backup-every 1h --backup-dir {}", path(name)));
    assert_eq!(tls("good.crt", "good.key").0, Some(0));
    assert_eq!(backups("").0, Some(0));
    for ((code, _, lines), named) in [
        (tls("none.crt", "good.key"), "none.crt"),
        (tls("good.crt", "old.key"), "old.key"),
        (tls("old.crt", "old.key"), "old.crt"),
        (check(&format!("--aclfile {}", path("none.acl"))), "none.acl"),
        (backups("none"), "none"),
        (backups("good.crt"), "good.crt"),
    ] {
        assert_eq!(code, Some(78), "{lines}");
        assert!(lines.contains(named), "{lines}");
    }
}

#[test]
fn completions_and_manual_pages_are_made_of_the_flags() {
    let _shared = shared();
    for shell in ["bash", "zsh", "fish"] {
        let (code, script, lines) = run(&format!("completions {shell}"));
        assert_eq!(code, Some(0), "{lines}");
        assert!(script.contains("election-timeout") && script.contains("bench"), "{shell}");
    }
    let dir = tempfile::tempdir().unwrap();
    let (code, _, lines) = run(&format!("man {}", dir.path().display()));
    assert_eq!(code, Some(0), "{lines}");
    let page = std::fs::read_to_string(dir.path().join("nodesync.1")).unwrap();
    assert!(page.contains("election\\-timeout"), "{page}");
}

#[test]
fn the_help_groups_all_flags_under_headings_and_stays_short() {
    let _shared = shared();
    let (_, help, _) = run("--help");
    let (before, grouped) = help.split_once("\nCluster:\n").unwrap();
    let node = NodeArgs::command();
    let (hidden, shown): (Vec<_>, Vec<_>) = node.get_arguments().partition(|it| it.is_hide_set());
    assert!(hidden.iter().all(|arg| Parameters::applied().any(|name| arg.get_id() == name)));
    for flag in shown.iter().filter_map(|arg| arg.get_long()) {
        let part = if flag == "config" { before } else { grouped };
        assert!(part.contains(&format!("--{flag} <")), "{flag}: {help}");
    }
    // Each flag has one line. Commands, headings and wrapped texts share the rest.
    assert!(help.lines().count() < shown.len() + 95, "{help}");
    let (_, brief, _) = run("-h");
    assert!(brief.contains("--join") && !brief.contains("--maxmemory"), "{brief}");
}

#[test]
fn a_tool_without_a_cluster_names_both_ways_to_one() {
    let _shared = shared();
    for tool in ["bench", "verify"] {
        let (code, _, lines) = run(tool);
        assert_eq!(code, Some(2), "{lines}");
        assert!(lines.contains("--node") && lines.contains("--spawn"), "{lines}");
    }
}

#[test]
fn verdicts_and_tags_have_colours_where_they_are_wanted() {
    let _shared = shared();
    const GREEN: &str = "\u{1b}[1;32mproven\u{1b}[0m";
    // Standard output is no terminal here.
    let cases =
        [(&[][..], false), (&["CLICOLOR_FORCE"], true), (&["CLICOLOR_FORCE", "NO_COLOR"], false)];
    for (variables, coloured) in cases {
        let mut command = command("sim --seed 1");
        for name in ["NO_COLOR", "CLICOLOR_FORCE", "CLICOLOR"] {
            command.env_remove(name);
        }
        command.envs(variables.iter().map(|name| (name, "1")));
        let (code, page, lines) = result_of(output_of(command.spawn().unwrap()));
        assert_eq!(code, Some(0), "{page}{lines}");
        assert_eq!(page.contains(GREEN), coloured, "{variables:?}: {page}");
        assert_eq!(page.contains('\u{1b}'), coloured, "{variables:?}: {page}");
    }
}
