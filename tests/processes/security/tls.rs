//! TLS with real processes: clients, tools, browsers' requests and peers, with certificates that
//! each test makes. Stock clients are asked where they are installed.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use nodesync::client::{Client, ClientError, Connection, Options, Reply};
use nodesync::tls::{Certificates, Files, Tls, TlsRequirement, Wire};
use nodesync::types::Date;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

use crate::common::cluster::{Cluster, KillOnDrop, run_to_end};
use crate::common::groups::{Groups, UPPER, key_in};
use crate::common::tool::{output_of, result_of, run};
use crate::common::{Port, SOON, eventually, shared, skip};
use crate::monitoring::page_socket::open_over;

/// An authority, with its certificate in a file.
pub struct Authority {
    file: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    pub fn new(dir: &Path, name: &str) -> Authority {
        let mut params = CertificateParams::new(vec![]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap();
        let file = dir.join(format!("{name}.pem"));
        fs::write(&file, certificate.pem()).unwrap();
        Authority { file, issuer: Issuer::new(params, key) }
    }

    /// Signs a certificate for this machine, and writes it and its key to `name.crt` and
    /// `name.key`.
    pub fn issue(&self, dir: &Path, name: &str) -> Files {
        self.issue_until(dir, name, Date { year: 4000, month: 1, day: 1 })
    }

    /// The same, valid until the beginning of this day.
    pub fn issue_until(&self, dir: &Path, name: &str, end: Date) -> Files {
        let names = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
        let mut params = CertificateParams::new(names).unwrap();
        params.not_after = rcgen::date_time_ymd(end.year as i32, end.month as u8, end.day as u8);
        self.sign(dir, name, &params)
    }

    /// Signs any certificate, and writes it in the same way.
    pub fn sign(&self, dir: &Path, name: &str, params: &CertificateParams) -> Files {
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        let [crt, pem] = ["crt", "key"].map(|kind| dir.join(format!("{name}.{kind}")));
        fs::write(&pem, key.serialize_pem()).unwrap();
        fs::write(&crt, certificate.pem()).unwrap();
        let authorities = Some(self.file.clone());
        Files { certificate: Some(crt), key: Some(pem), authorities, is_for_peers: false }
    }
}

/// The flags that name these files.
pub fn flags(files: &Files) -> Vec<String> {
    let named = [
        ("--tls-cert-file", &files.certificate),
        ("--tls-key-file", &files.key),
        ("--tls-ca-cert-file", &files.authorities),
    ];
    let given = named.into_iter().filter_map(|(flag, file)| Some((flag, file.as_ref()?)));
    given.flat_map(|(flag, file)| [flag.to_owned(), file.display().to_string()]).collect()
}

pub fn options(files: &Files) -> Options {
    let certificates = Certificates::load(files.clone(), TlsRequirement::No).unwrap();
    Options { tls: certificates.client(), ..Options::default() }
}

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// A cluster whose nodes have these files and flags.
fn cluster(size: usize, files: &Files, more: &[&str]) -> Cluster {
    let mut cluster = Cluster::new(size, more);
    for node in &mut cluster.nodes {
        node.flags.extend(flags(files));
    }
    cluster
}

/// Three nodes with a certificate of a new authority, and these flags.
fn certified(dir: &Path, more: &[&str]) -> (Files, Cluster) {
    let files = Authority::new(dir, "ca").issue(dir, "node");
    let cluster = cluster(3, &files, more);
    (files, cluster)
}

#[test]
fn clients_and_peers_use_tls_beside_clear_text_with_both_front_ends() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let scratch = tempfile::tempdir().unwrap();
        let (files, mut cluster) = certified(scratch.path(), &["--io", io, "--tls-peers", "yes"]);
        cluster.start_all();
        cluster.wait_until_ready();
        let options = options(&files);
        let connect =
            |node: usize| Connection::connect(&address(cluster.nodes[node].port), &options);
        let (mut own, mut other) = (connect(0).unwrap(), connect(1).unwrap());
        let long = "x".repeat(3 << 20);
        assert!(own.call(&["SET", "long", &long]).unwrap().is_ok());
        assert_eq!(other.call(&["GET", "long"]).unwrap(), Reply::Bulk(long.into()));
        // More replies than the socket takes, before any of them is read.
        let requests = vec![vec!["GET", "long"]; 20];
        let replies = own.pipeline(&requests).unwrap();
        assert!(
            replies.iter().all(|reply| matches!(reply, Reply::Bulk(all) if all.len() == 3 << 20))
        );
        assert_eq!(cluster.nodes[2].resp().get("long").map(|text| text.len()), Some(3 << 20));
        // A client that listens changes its thread.
        other.call(&["SUBSCRIBE", "news"]).unwrap();
        own.call(&["PUBLISH", "news", "now"]).unwrap();
        let message = ["message", "news", "now"].map(|word| Reply::Bulk(word.into())).to_vec();
        assert_eq!(other.receive().unwrap(), Reply::Array(message));
        let page = fetch(cluster.nodes[0].port, &files, "GET /livez HTTP/1.0\r\n\r\n");
        assert!(
            page.starts_with("HTTP/1.1 200 OK\r\n") && page.ends_with("\r\n\r\nok\n"),
            "{page}"
        );
    }
}

#[test]
fn the_sentinel_port_has_the_tls_of_the_main_port_with_both_front_ends() {
    let _shared = shared();
    let scratch = tempfile::tempdir().unwrap();
    let files = Authority::new(scratch.path(), "ca").issue(scratch.path(), "node");
    for io in ["poll", "threads"] {
        let port = Port::take();
        let flag = format!("--sentinel-port={}", port.number);
        let mut cluster = cluster(1, &files, &["--io", io, "--tls-only=yes", &flag]);
        cluster.start_all();
        let ask = |options: &Options, words: &[&str]| {
            let connection = Connection::connect(&address(port.number), options);
            format!("{:?}", connection.map(|mut it| it.call(words)))
        };
        eventually("the port answers", SOON, || {
            ask(&options(&files), &["GET", "k"]).contains("unknown command").then_some(())
        });
        assert!(ask(&options(&files), &["SENTINEL", "CKQUORUM", "mymaster"]).contains("1 usable"));
        let refusal = ask(&Options::default(), &["PING"]);
        assert!(refusal.contains("TLS"), "{refusal}");
    }
}

#[test]
fn migrate_uses_tls_if_the_peers_do() {
    let _shared = shared();
    let scratch = tempfile::tempdir().unwrap();
    let files = Authority::new(scratch.path(), "ca").issue(scratch.path(), "node");
    let mut source = cluster(1, &files, &["--io", "threads", "--tls-peers", "yes"]);
    let mut target = cluster(1, &files, &["--tls-only", "yes"]);
    source.start_all();
    target.start_all();
    source.wait_until_ready();
    let port = target.nodes[0].port;
    let mut copy = eventually("the target takes writes", SOON, || {
        let mut client = Connection::connect(&address(port), &options(&files)).ok()?;
        client.call(&["SET", "ready", "yes"]).ok()?.is_ok().then_some(client)
    });
    let (mut client, long) = (source.nodes[0].resp(), "x".repeat(1 << 20));
    client.set("long", &long);
    let reply = client.call(&["MIGRATE", "127.0.0.1", &port.to_string(), "long", "0", "60000"]);
    assert_eq!(reply.unwrap(), *"OK");
    assert_eq!(copy.call(&["GET", "long"]).unwrap(), Reply::Bulk(long.into()));
}

#[test]
fn groups_call_each_other_by_tls_and_refuse_another_authority() {
    let _shared = shared();
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path();
    let [own, other] = ["own", "other"].map(|name| Authority::new(dir, name).issue(dir, name));
    let mut groups = Groups::new([1, 1], &["--tls-peers", "yes"]);
    groups.first.nodes[0].flags.extend(flags(&own));
    let plain = groups.second.nodes[0].flags.clone();
    groups.second.nodes[0].flags.extend(flags(&other));
    groups.start_all();
    let is_refused = || groups.node(2).log().contains("certificate").then_some(());
    eventually("the new group names the certificate", SOON, is_refused);
    groups.second.nodes[0].kill();
    groups.second.nodes[0].flags = [plain, flags(&own)].concat();
    groups.start_all();
    groups.wait_until_ready();
    // More than a socket takes at once: in the copy, and then in a response.
    let (key, long) = (key_in(UPPER, "long"), "x".repeat(3 << 20));
    groups.node(2).resp().set(&key, &long);
    groups.move_slots(UPPER, 2);
    assert!(groups.node(1).resp().get(&key) == Some(long));
}

#[test]
fn the_client_library_uses_tls_and_logs_in() {
    let _shared = shared();
    let scratch = tempfile::tempdir().unwrap();
    let (files, mut cluster) = certified(scratch.path(), &["--tls-only", "yes"]);
    cluster.nodes.iter_mut().for_each(|node| node.password = Some("secret".into()));
    cluster.start_all();
    let authorities = files.authorities.clone().unwrap();
    let (certificate, key) = (files.certificate.clone().unwrap(), files.key.clone().unwrap());
    let nodes = || cluster.nodes.iter().map(|node| address(node.port));
    let secure = || Client::builder().tls(&authorities).certificate(&certificate, &key);
    let client = eventually("the nodes serve", SOON, || {
        secure().password("secret").timeout(SOON).connect(nodes()).ok()
    });
    client.set("k", "v").unwrap();
    let wrong = secure().password("wrong").connect(nodes()).unwrap_err();
    assert!(matches!(wrong, ClientError::Refused(text) if text.starts_with("WRONGPASS ")));
    let clear = Client::builder().password("secret").timeout(Duration::from_millis(100));
    assert!(clear.connect(nodes()).is_err());
    let missing = Client::builder().tls("none.pem").connect(nodes()).unwrap_err();
    assert!(matches!(missing, ClientError::Settings(_)), "{missing}");

    cluster.nodes[0].kill();
    assert_eq!(client.get("k"), Ok(Some("v".to_owned())));
}

#[test]
fn the_session_of_the_live_page_uses_tls_and_refuses_a_page_in_clear_text() {
    let _shared = shared();
    let scratch = tempfile::tempdir().unwrap();
    let files = Authority::new(scratch.path(), "ca").issue(scratch.path(), "node");
    let mut cluster = cluster(1, &files, &[]);
    cluster.start_all();
    cluster.wait_until_ready();
    let certificates = Certificates::load(files, TlsRequirement::No).unwrap();
    for origin in ["http://127.0.0.1", "https://127.0.0.1"] {
        let stream = TcpStream::connect(("127.0.0.1", cluster.nodes[0].port)).unwrap();
        stream.set_read_timeout(Some(SOON)).unwrap();
        let mut tls = Some(Tls::dial(certificates.client().unwrap(), "localhost").unwrap());
        match open_over(Wire::new(&stream, &mut tls), &[("origin", origin)]) {
            Err(status) => assert_eq!((origin, status), ("http://127.0.0.1", 403)),
            Ok(mut session) => {
                let long = "v".repeat(1 << 20) + "end";
                session.send(&["ECHO", &long]);
                assert!(session.expect("end\r\n").contains(&long) && origin.starts_with("https"));
            }
        }
    }
}

/// What a node answers to these bytes, until it closes.
fn fetch(port: u16, files: &Files, request: &str) -> String {
    let certificates = Certificates::load(files.clone(), TlsRequirement::No).unwrap();
    let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    let mut tls = Some(Tls::dial(certificates.client().unwrap(), "localhost").unwrap());
    let mut wire = Wire::new(&stream, &mut tls);
    wire.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    wire.read_to_string(&mut answer).unwrap();
    answer
}

#[test]
fn with_tls_only_nobody_speaks_in_clear_text_and_the_tools_find_their_way() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let scratch = tempfile::tempdir().unwrap();
        let (files, mut cluster) = certified(scratch.path(), &["--io", io, "--tls-only", "yes"]);
        cluster.start_all();
        let (port, flags) = (cluster.nodes[0].port, flags(&files).join(" "));
        let members = cluster.nodes.iter().map(|node| address(node.port)).collect::<Vec<_>>();
        eventually("the cluster is healthy", SOON, || {
            let (code, ..) = run(&format!("status {} {flags}", members.join(" ")));
            (code == Some(0)).then_some(())
        });
        let (code, page, lines) = run(&format!("member list --at {} {flags}", members[0]));
        assert_eq!(code, Some(0), "{lines}");
        assert!(page.contains(&port.to_string()), "{page}");
        let backup = scratch.path().join("all.backup").display().to_string();
        let (code, _, lines) = run(&format!("backup --from {} {flags} {backup}", members[1]));
        assert_eq!(code, Some(0), "{lines}");
        for request in ["PING\r\n", "GET / HTTP/1.1\r\n\r\n"] {
            let mut clear = TcpStream::connect(("127.0.0.1", port)).unwrap();
            clear.set_read_timeout(Some(SOON)).unwrap();
            clear.write_all(request.as_bytes()).unwrap();
            let mut answer = String::new();
            let _ = clear.read_to_string(&mut answer);
            assert_eq!(answer, "-ERR this node serves TLS connections only\r\n");
        }
        // Without a certificate of its own nobody is served.
        let stranger = Files { certificate: None, key: None, ..files.clone() };
        let asked = Connection::connect(&members[0], &options(&stranger))
            .and_then(|mut client| client.call(&["PING"]));
        assert!(asked.is_err(), "{asked:?}");
        stock_clients(port, &files);
    }
}

/// Asks a node by the clients that are installed here.
fn stock_clients(port: u16, files: &Files) {
    let path = |file: &Option<PathBuf>| file.as_ref().unwrap().display().to_string();
    let (crt, key) = (path(&files.certificate), path(&files.key));
    let (ca, port) = (path(&files.authorities), port.to_string());
    let python = format!(
        "import redis; print(redis.Redis(port={port}, ssl=True, ssl_certfile='{crt}', \
         ssl_keyfile='{key}', ssl_ca_certs='{ca}').ping())"
    );
    let node = format!(
        "const fs = require('fs'), redis = require('redis'); \
         const tls = {{ tls: true, port: {port}, host: 'localhost', ca: fs.readFileSync('{ca}'), \
         cert: fs.readFileSync('{crt}'), key: fs.readFileSync('{key}') }}; \
         (async () => {{ const client = redis.createClient({{ socket: tls }}); \
         await client.connect(); console.log(await client.ping()); client.destroy(); }})()"
    );
    let cli = ["--tls", "--cert", &crt, "--key", &key, "--cacert", &ca, "-p", &port, "PING"];
    for (program, probe, words, right) in [
        ("redis-cli", ["--tls", "--version"], &cli[..], "PONG"),
        ("python3", ["-c", "import redis"], &["-c", &python], "True"),
        ("node", ["-e", "require('redis')"], &["-e", &node], "PONG"),
    ] {
        if !Command::new(program).args(probe).output().is_ok_and(|output| output.status.success()) {
            skip(&format!("a Redis client with TLS in {program}"));
            continue;
        }
        let output = Command::new(program).args(words).output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        assert_eq!(said.trim(), right, "{program}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

#[test]
fn certificates_are_replaced_while_connections_live_on() {
    let _shared = shared();
    let scratch = tempfile::tempdir().unwrap();
    let old = Authority::new(scratch.path(), "old");
    let files = old.issue(scratch.path(), "node");
    let mut cluster = cluster(1, &files, &["--tls-auth-clients", "no"]);
    cluster.start_all();
    cluster.wait_until_ready();
    let node = address(cluster.nodes[0].port);
    let ping =
        |client: &mut Connection| client.call(&["PING"]).map(|reply| reply.error().is_none());
    let mut former = Connection::connect(&node, &options(&files)).unwrap();
    assert!(ping(&mut former).unwrap());
    // First a file that is no certificate: the former one stays.
    let certificate = files.certificate.clone().unwrap();
    fs::write(&certificate, "nothing").unwrap();
    eventually("the mistake is told", SOON, || {
        ping(&mut Connection::connect(&node, &options_of(&old.file)).unwrap()).unwrap();
        cluster.nodes[0].log().contains("The former certificates stay in use").then_some(())
    });
    let new = Authority::new(scratch.path(), "new");
    new.issue(scratch.path(), "node");
    eventually("the new certificate is shown", SOON, || {
        let mut client = Connection::connect(&node, &options_of(&new.file)).ok()?;
        ping(&mut client).ok()
    });
    assert!(ping(&mut former).unwrap(), "a connection outlives its certificate");
    let stale = Connection::connect(&node, &options_of(&old.file)).and_then(|mut it| ping(&mut it));
    assert!(stale.unwrap_err().to_string().contains("certificate"));
}

/// The options of a client that trusts this authority and has no certificate.
fn options_of(authority: &Path) -> Options {
    options(&Files { authorities: Some(authority.to_owned()), ..Files::default() })
}

#[test]
fn a_peer_without_the_right_certificate_is_turned_away_with_the_reason() {
    let _shared = shared();
    let scratch = tempfile::tempdir().unwrap();
    let (_, mut cluster) = certified(scratch.path(), &["--tls-auth-clients", "no"]);
    for (node, demand) in cluster.nodes.iter_mut().zip(["yes", "yes", "no"]) {
        node.flags.push(format!("--tls-peers={demand}"));
    }
    cluster.start_all();
    eventually("the node in clear text learns why", SOON, || {
        cluster.nodes[2].log().contains("peers must use TLS here: see --tls-peers").then_some(())
    });
    // It takes part as soon as it calls by TLS.
    cluster.nodes[2].kill();
    cluster.nodes[2].flags.pop();
    cluster.nodes[2].flags.push("--tls-peers=optional".into());
    cluster.nodes[2].start();
    cluster.wait_until_ready();
}

#[test]
fn files_that_are_no_good_are_named_at_the_start() {
    let _shared = shared();
    let scratch = tempfile::tempdir().unwrap();
    let authority = Authority::new(scratch.path(), "ca");
    let (node, other) =
        (authority.issue(scratch.path(), "node"), authority.issue(scratch.path(), "other"));
    let text = scratch.path().join("text");
    fs::write(&text, "no certificate").unwrap();
    let (text, missing) = (Some(text), Some(scratch.path().join("missing")));
    let files = |certificate: &Option<PathBuf>, key: &Option<PathBuf>, ca: &Option<PathBuf>| {
        let (certificate, key) = (certificate.clone(), key.clone());
        Files { certificate, key, authorities: ca.clone(), is_for_peers: false }
    };
    let Files { certificate, key, authorities, .. } = &node;
    let expired =
        authority.issue_until(scratch.path(), "expired", Date { year: 2020, month: 1, day: 1 });
    let foreign = Authority::new(scratch.path(), "foreign").issue(scratch.path(), "foreign");
    for (files, more, words) in [
        (files(certificate, &None, authorities), "", "--tls-cert-file needs --tls-key-file"),
        (files(certificate, key, &None), "", "--tls-auth-clients no"),
        (files(&None, &None, &None), "--tls-only=yes", "need --tls-cert-file"),
        (files(certificate, key, authorities), "--tls-only=yes --tls-peers=no", "--tls-peers yes"),
        (files(&missing, key, authorities), "", "missing"),
        (files(&text, key, authorities), "", "there is no certificate in "),
        (files(certificate, &text, authorities), "", "there is no key in "),
        (files(certificate, &other.key, authorities), "", "other.key is not the key of "),
        (files(&expired.certificate, &expired.key, authorities), "", "has expired"),
        (files(&foreign.certificate, &foreign.key, authorities), "--tls-only=yes", "no authority"),
        (files(&None, &None, authorities), "", "has no effect without --tls-cert-file"),
        (files(certificate, key, &text), "", "there is no certificate in "),
    ] {
        let mut cluster = cluster(1, &files, &[]);
        cluster.nodes[0].flags.extend(more.split_terminator(' ').map(str::to_owned));
        let (code, log) = run_to_end(cluster.nodes[0].command(), Duration::from_secs(10));
        assert!(matches!(code, Some(64 | 78 | 2)), "{code:?} {log}");
        assert!(log.contains(words), "no {words:?} in {log}");
    }
}

#[test]
fn a_key_in_a_pipe_is_read_once_and_hides_no_problem() {
    let _shared = shared();
    let (mut founder, newcomer) = (Cluster::new(1, &[]), Cluster::new(1, &[]));
    let dir = newcomer.scratch.path();
    let files = Authority::new(dir, "ca").issue(dir, "node");
    let mut command = founder.nodes[0].command();
    command.args(flags(&files)).arg("--tls-peers=yes");
    founder.nodes[0].start_by(command);
    founder.nodes[0].wait_until_ready();
    let spawn = |words: &[&str]| {
        let (reader, mut writer) = std::io::pipe().unwrap();
        writer.write_all(&fs::read(files.key.as_ref().unwrap()).unwrap()).unwrap();
        drop(writer);
        let mut command = newcomer.nodes[0].command();
        command.args(flags(&Files { key: Some("/dev/stdin".into()), ..files.clone() }));
        command.args(words).stdin(reader).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().unwrap()
    };
    let (code, _, said) = result_of(output_of(spawn(&["--databases=0", "--aclfile=/no/such"])));
    assert!(code == Some(78) && said.contains("2 problems"), "{said}");

    let _node = KillOnDrop(spawn(&["--tls-peers=yes", "--join", &address(founder.nodes[0].port)]));
    eventually("the newcomer serves", SOON, || {
        let client = Connection::connect(&address(newcomer.nodes[0].port), &options(&files));
        let reply = client.ok()?.call(&["SET", "key", "value"]).ok()?;
        reply.error().is_none().then_some(())
    });
}
