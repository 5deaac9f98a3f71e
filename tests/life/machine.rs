//! One machine: a folder with the files of a node, and the node's process.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use nodesync::tools::signal_child;
use rustix::process::Signal;

use crate::certificates::Issued;
use crate::common::cluster::KillOnDrop;
use crate::common::{Port, SOON, eventually};

pub struct Machine {
    pub id: u32,
    /// The number by which the cluster knows its group.
    pub group: u32,
    pub port: Port,
    pub program: PathBuf,
    folder: PathBuf,
    /// The lines of its configuration file, with values in TOML.
    settings: BTreeMap<&'static str, String>,
    process: Option<KillOnDrop>,
}

/// Writes a file under another name, and renames it.
pub fn replace_file(path: &Path, content: &str) {
    let part = path.with_extension("part");
    fs::write(&part, content).unwrap();
    fs::rename(part, path).unwrap();
}

impl Machine {
    /// A machine with the settings that all nodes of the guide have.
    pub fn new(id: u32, group: u32, folder: PathBuf, program: PathBuf) -> Machine {
        fs::create_dir_all(folder.join("backups")).unwrap();
        let (port, settings) = (Port::take(), BTreeMap::new());
        let mut machine = Machine { id, group, port, program, folder, settings, process: None };
        machine.set("id", id);
        machine.set("port", machine.port.number);
        machine.set("tls-only", true);
        machine.set_text("bind", "127.0.0.1");
        machine.set_text("backup-every", "1h");
        for (setting, file) in [
            ("dir", "data"),
            ("backup-dir", "backups"),
            ("requirepass-file", "password"),
            ("tls-cert-file", "node.crt"),
            ("tls-key-file", "node.key"),
            ("tls-ca-cert-file", "ca.crt"),
        ] {
            machine.set_text(setting, machine.path(file).display());
        }
        machine
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port.number)
    }

    pub fn has(&self, setting: &str) -> bool {
        self.settings.contains_key(setting)
    }

    /// True if `status` must warn of its file.
    pub fn has_stale_file(&self) -> bool {
        self.has("join") || !self.has("encrypt-to")
    }

    /// The value of a setting that [`Machine::set_text`] has written.
    pub fn text(&self, setting: &str) -> Option<&str> {
        self.settings.get(setting).map(|value| value.trim_matches('\''))
    }

    pub fn set(&mut self, setting: &'static str, toml: impl fmt::Display) {
        self.settings.insert(setting, toml.to_string());
        self.write_settings();
    }

    pub fn set_text(&mut self, setting: &'static str, text: impl fmt::Display) {
        self.set(setting, format!("'{text}'"));
    }

    pub fn unset(&mut self, setting: &str) {
        self.settings.remove(setting);
        self.write_settings();
    }

    /// Writes `peers` in place of `join`.
    pub fn name_peers(&mut self, peers: &[String]) {
        self.settings.remove("join");
        self.set("peers", format!("{peers:?}"));
    }

    /// Writes `join` in place of `peers`.
    pub fn join(&mut self, address: &str) {
        self.settings.remove("peers");
        self.set_text("join", address);
    }

    fn write_settings(&self) {
        let lines = self.settings.iter().map(|(setting, value)| format!("{setting} = {value}\n"));
        self.install("nodesync.toml", &lines.collect::<String>());
    }

    pub fn install(&self, name: &str, content: &str) {
        replace_file(&self.path(name), content);
    }

    pub fn install_certificate(&self, issued: &Issued) {
        self.install("node.key", &issued.key);
        self.install("node.crt", &issued.certificate);
    }

    /// Moves the data directory away.
    pub fn lose_directory(&self) {
        fs::remove_dir_all(self.path("data")).unwrap();
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap_or_default()
    }

    /// True from a start until the operator has ended the process.
    pub fn is_started(&self) -> bool {
        self.process.is_some()
    }

    pub fn start(&mut self) {
        assert!(!self.is_started(), "{self} runs already");
        let log = File::options().create(true).append(true).open(self.path("log")).unwrap();
        let mut command = Command::new(&self.program);
        command.arg("--config").arg(self.path("nodesync.toml"));
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        self.process = Some(KillOnDrop(command.spawn().unwrap()));
    }

    /// Fails if the process has ended by itself.
    pub fn assert_runs(&mut self) {
        let ended = self.process.as_mut().and_then(|process| process.0.try_wait().unwrap());
        assert!(ended.is_none(), "{self} has ended with {ended:?}");
    }

    pub fn signal(&self, signal: Signal) {
        signal_child(&self.process.as_ref().expect("the node runs").0, signal).unwrap();
    }

    pub fn kill(&mut self) {
        self.assert_runs();
        self.process = None;
    }

    /// Stops the node as its service manager does.
    pub fn stop(&mut self) {
        self.assert_runs();
        self.signal(Signal::TERM);
        let status = self.wait_for_end();
        // A process that has only just been spawned has no handler yet, and has written nothing.
        let is_unhandled = status.signal() == Some(Signal::TERM.as_raw());
        assert!(status.success() || is_unhandled, "{self} has stopped with {status}");
    }

    pub fn wait_for_end(&mut self) -> ExitStatus {
        let mut process = self.process.take().expect("the node runs");
        eventually(&format!("{self} ends"), SOON, || process.0.try_wait().unwrap())
    }
}

/// The name of its folder.
impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.folder.file_name().unwrap().display().fmt(f)
    }
}
