//! All that the operator owns: the machines, the present and the withdrawn secrets, the archive,
//! and a workstation with the tools.

#![expect(deprecated, reason = "X25519 keys are the default of `age-keygen`")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use age::secrecy::ExposeSecret;
use age::x25519::Identity;
use nodesync::client::{Connection, Options, Reply};
use nodesync::health::Report;
use nodesync::tls::{Certificates, Files, TlsRequirement};
use tempfile::TempDir;

use crate::certificates::Authority;
use crate::common::tool::{output_of, result_of};
use crate::machine::{Machine, replace_file};

/// The secrets that must open nothing any more.
#[derive(Default)]
pub struct Withdrawn {
    pub passwords: Vec<String>,
    pub peer_secrets: Vec<String>,
    /// The settings of clients whose certificates are from former authorities.
    pub clients: Vec<Options>,
}

pub struct Site {
    /// The nodes of all groups. They end before their files are deleted.
    pub machines: Vec<Machine>,
    /// The program of the tools, and of new machines.
    pub program: PathBuf,
    pub password: String,
    /// `None` while the peers share the clients' password.
    pub peer_secret: Option<String>,
    pub authority: Authority,
    /// The public key to which the cluster encrypts.
    pub public_key: String,
    /// The settings that the operator has given all nodes since the first start.
    pub edits: Vec<(&'static str, String)>,
    pub withdrawn: Withdrawn,
    /// True if the nodes may keep the state before a flush, and warn of that.
    pub has_flushed: bool,
    /// True if `restore` may need to be told the number of groups.
    pub has_had_groups: bool,
    /// Makes names and secrets unique.
    serial: u32,
    pub scratch: TempDir,
}

impl Site {
    /// A workstation, and no machine yet.
    pub fn new(program: PathBuf, has_peer_secret: bool) -> Site {
        let mut site = Site {
            machines: Vec::new(),
            program,
            password: "password-0".into(),
            peer_secret: has_peer_secret.then(|| "peer-secret-0".into()),
            authority: Authority::new("ca-0"),
            public_key: String::new(),
            edits: Vec::new(),
            withdrawn: Withdrawn::default(),
            has_flushed: false,
            has_had_groups: false,
            serial: 0,
            scratch: tempfile::tempdir().unwrap(),
        };
        fs::create_dir(site.path("archive")).unwrap();
        site.install("password", &site.password);
        site.install("ca.crt", &site.authority.pem);
        site.certify_clients();
        site.make_key();
        site
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.scratch.path().join(name)
    }

    /// Writes a file of the workstation.
    pub fn install(&self, name: &str, content: &str) {
        replace_file(&self.path(name), content);
    }

    /// A name that this life has not used.
    pub fn unique(&mut self, stem: &str) -> String {
        self.serial += 1;
        format!("{stem}-{}", self.serial)
    }

    /// Gives the clients and the tools a certificate of the present authority.
    pub fn certify_clients(&self) {
        let issued = self.authority.issue(false);
        self.install("app.key", &issued.key);
        self.install("app.crt", &issued.certificate);
    }

    /// Makes a new pair of keys. `secret.key` keeps all secret keys, and `former.key` the others.
    pub fn make_key(&mut self) {
        let (identity, former) = (Identity::generate(), self.path("secret.key"));
        let former = fs::read_to_string(former).unwrap_or_default();
        self.install("former.key", &former);
        self.install("secret.key", &format!("{former}{}\n", identity.to_string().expose_secret()));
        self.public_key = identity.to_public().to_string();
    }

    /// Installs a machine with the present files, but without peers. Returns its position.
    pub fn add_machine(&mut self, id: u32, group: u32) -> usize {
        let name = self.unique("machine");
        let mut machine = Machine::new(id, group, self.path(&name), self.program.clone());
        machine.install("password", &self.password);
        machine.install("ca.crt", &self.authority.pem);
        machine.install_certificate(&self.authority.issue(false));
        machine.set_text("archive", self.path("archive").display());
        machine.set_text("encrypt-to", &self.public_key);
        if let Some(secret) = &self.peer_secret {
            machine.install("peer-secret", secret);
            machine.set_text("peer-secret-file", machine.path("peer-secret").display());
        }
        self.edits.iter().for_each(|(setting, value)| machine.set_text(setting, value));
        self.machines.push(machine);
        self.machines.len() - 1
    }

    /// The numbers of the groups, the oldest first.
    pub fn groups(&self) -> Vec<u32> {
        let mut groups = Vec::from_iter(self.machines.iter().map(|machine| machine.group));
        groups.sort_unstable();
        groups.dedup();
        groups
    }

    /// The positions of a group's machines.
    pub fn members(&self, group: u32) -> Vec<usize> {
        (0..self.machines.len()).filter(|at| self.machines[*at].group == group).collect()
    }

    /// The positions of the other machines in the group of this one.
    pub fn peers(&self, at: usize) -> Vec<usize> {
        self.members(self.machines[at].group).into_iter().filter(|peer| *peer != at).collect()
    }

    /// Lists the other members of its group in the file of this machine.
    pub fn name_peers(&mut self, at: usize) {
        let peers = self.peers(at).into_iter().map(|peer| &self.machines[peer]);
        let peers = Vec::from_iter(peers.map(|peer| format!("{}={}", peer.id, peer.address())));
        self.machines[at].name_peers(&peers);
    }

    /// The settings of a client with the workstation's files.
    pub fn client_options(&self) -> Options {
        let [certificate, key, authorities] =
            ["app.crt", "app.key", "ca.crt"].map(|name| Some(self.path(name)));
        let files = Files { certificate, key, authorities, ..Files::default() };
        let tls = Certificates::load(files, TlsRequirement::No).unwrap().client();
        let (password, timeout) = (Some(self.password.clone()), Duration::from_secs(15));
        Options { password, tls, timeout, ..Options::default() }
    }

    /// The reply of a node, or the reason why there is none.
    pub fn call(&self, at: usize, words: &[&str]) -> Result<Reply, String> {
        let connected = Connection::connect(&self.machines[at].address(), &self.client_options());
        match connected.and_then(|mut node| node.call(words)).map_err(|it| it.to_string())? {
            Reply::Error(text) => Err(text),
            reply => Ok(reply),
        }
    }

    pub fn info(&self, at: usize) -> Result<Report, String> {
        match self.call(at, &["INFO", "everything"])? {
            Reply::Bulk(text) => Ok(Report::parse(&String::from_utf8_lossy(&text))),
            other => Err(format!("{other:?}")),
        }
    }

    /// Runs a tool at the workstation. Returns its exit code, its output and its errors.
    pub fn tool(&self, line: &str) -> (Option<i32>, String, String) {
        let mut command = Command::new(&self.program);
        command.args(line.split_whitespace()).current_dir(self.scratch.path());
        command.env("NODESYNC_DECRYPT_WITH", "secret.key").env("TMPDIR", self.scratch.path());
        // `restore` takes these from the node's file.
        if !line.contains("--config") {
            command.envs([
                ("NODESYNC_REQUIREPASS_FILE", "password"),
                ("NODESYNC_TLS_CA_CERT_FILE", "ca.crt"),
                ("NODESYNC_TLS_CERT_FILE", "app.crt"),
                ("NODESYNC_TLS_KEY_FILE", "app.key"),
            ]);
        }
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        result_of(output_of(command.spawn().unwrap()))
    }

    /// The files that have left the nodes: the archive, and the backups of all machines.
    pub fn uploaded_files(&self) -> Vec<PathBuf> {
        let backups = self.machines.iter().map(|machine| machine.path("backups"));
        backups.chain([self.path("archive")]).flat_map(|dir| files_below(&dir)).collect()
    }
}

fn files_below(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|item| item.path());
    paths.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}
