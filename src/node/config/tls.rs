//! The TLS flags of nodes and tools, with Redis's names, and the checks that they fit together.

use std::path::PathBuf;

use nodesync_client::Options;
use nodesync_client::tls::{Certificates, Files, TlsFileError, TlsRequirement, UserField};
use nodesync_protocol::setting;

use crate::config::heading;
use crate::config::values::Switch;

/// The files of one end.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct TlsFileArgs {
    /// Certificate to present, with its intermediates (PEM)
    #[arg(long, global = true, value_name = "FILE", env = "NODESYNC_TLS_CERT_FILE")]
    #[arg(help_heading = heading::TLS)]
    tls_cert_file: Option<PathBuf>,

    /// Private key of that certificate (PEM)
    #[arg(long, global = true, value_name = "FILE", env = "NODESYNC_TLS_KEY_FILE")]
    #[arg(help_heading = heading::TLS)]
    tls_key_file: Option<PathBuf>,

    /// CA certificates that verify the other side (PEM); a tool that has them uses TLS
    #[arg(long, global = true, value_name = "FILE", env = "NODESYNC_TLS_CA_CERT_FILE")]
    #[arg(help_heading = heading::TLS)]
    tls_ca_cert_file: Option<PathBuf>,
}

impl TlsFileArgs {
    /// The authorities, the certificate and its key, from other flags.
    #[doc(hidden)] // For the program and its tools.
    pub fn of(files: [&Option<PathBuf>; 3]) -> TlsFileArgs {
        let [tls_ca_cert_file, tls_cert_file, tls_key_file] = files.map(Option::clone);
        TlsFileArgs { tls_cert_file, tls_key_file, tls_ca_cert_file }
    }

    /// The options of a tool's connection with these files, without a login.
    #[doc(hidden)] // For the program and its tools.
    pub fn options(&self) -> Result<Options, String> {
        let certificates = Certificates::load(self.files()?, TlsRequirement::No);
        let tls = certificates.map_err(|error| error.to_string())?.client();
        Ok(Options { tls, ..Options::default() })
    }

    /// The checked paths of the files.
    ///
    /// # Errors
    /// A certificate without its key or a key without its certificate, or the content of a file in
    /// place of its name.
    pub fn files(&self) -> Result<Files, String> {
        for (flag, file) in [
            ("--tls-cert-file", &self.tls_cert_file),
            ("--tls-key-file", &self.tls_key_file),
            ("--tls-ca-cert-file", &self.tls_ca_cert_file),
        ] {
            // Refuse a key in place of its file name: later messages and CONFIG GET would show it.
            let text = file.as_ref().map(|file| file.to_string_lossy());
            if text.is_some_and(|text| text.contains("-----BEGIN")) {
                return Err(format!("{flag} takes the name of a file, not its content"));
            }
        }
        let (certificate, key) = (self.tls_cert_file.clone(), self.tls_key_file.clone());
        match (&certificate, &key) {
            (Some(_), None) => Err("--tls-cert-file needs --tls-key-file".into()),
            (None, Some(_)) => Err("--tls-key-file needs --tls-cert-file".into()),
            _ => {
                let authorities = self.tls_ca_cert_file.clone();
                Ok(Files { certificate, key, authorities, is_for_peers: false })
            }
        }
    }
}

/// The flags of a node.
#[derive(Clone, Debug, clap::Args)]
pub struct TlsArgs {
    #[command(flatten)]
    files: TlsFileArgs,

    /// Require client certificates: yes, no or optional
    #[arg(long, env = "NODESYNC_TLS_AUTH_CLIENTS", default_value = "yes")]
    #[arg(value_name = "MODE", help_heading = heading::TLS)]
    tls_auth_clients: TlsRequirement,

    /// Certificate field that logs a user in: CN or URI
    #[arg(long, env = "NODESYNC_TLS_AUTH_CLIENTS_USER", default_value = "off")]
    #[arg(value_name = "FIELD", help_heading = heading::TLS)]
    tls_auth_clients_user: UserField,

    /// Refuse connections without TLS
    #[arg(long, env = "NODESYNC_TLS_ONLY", default_value = "no")]
    #[arg(value_name = "yes|no", help_heading = heading::TLS)]
    tls_only: Switch,

    /// TLS between nodes: `yes` uses and requires it; `optional` uses it, but also accepts peers
    /// without; `no` connects without it [default: as --tls-only]
    #[arg(long, env = "NODESYNC_TLS_PEERS", value_name = "MODE", help_heading = heading::TLS)]
    tls_peers: Option<TlsRequirement>,

    /// Use TLS for the link to the source of REPLICAOF
    #[arg(long, env = "NODESYNC_TLS_REPLICATION")]
    #[arg(default_value = setting::TLS_REPLICATION.default_text())]
    #[arg(value_name = "yes|no", help_heading = heading::TLS)]
    tls_replication: Switch,
}

/// The checked settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsConfig {
    /// The certificate with its key, and the authorities.
    pub files: Files,
    /// Whether clients are asked for a certificate. Peers always are.
    pub asks: TlsRequirement,
    /// The field of a client's certificate that logs it in.
    pub user_field: UserField,
    /// True if the node refuses clear text.
    pub only: bool,
    /// Whether peers use TLS with each other, and whether they require it.
    pub peers: TlsRequirement,
    /// True if the link to the source of REPLICAOF uses TLS, until CONFIG SET changes that.
    pub replication: bool,
}

/// No TLS.
impl Default for TlsConfig {
    fn default() -> TlsConfig {
        TlsConfig {
            files: Files::default(),
            asks: TlsRequirement::Yes,
            user_field: UserField::Off,
            only: false,
            peers: TlsRequirement::No,
            replication: false,
        }
    }
}

impl TlsConfig {
    /// Reads the files.
    ///
    /// # Errors
    /// One of the files cannot be used.
    pub fn load(&self) -> Result<Certificates, TlsFileError> {
        Certificates::load(self.files.clone(), self.asks)
    }
}

impl TlsArgs {
    /// The checked settings that these flags give.
    ///
    /// # Errors
    /// A flag is missing that another flag needs.
    pub fn read(&self) -> Result<TlsConfig, String> {
        let files = self.files.files()?;
        let only = self.tls_only == Switch::Yes;
        let peers =
            self.tls_peers.unwrap_or(if only { TlsRequirement::Yes } else { TlsRequirement::No });
        let (has_own, has_authorities) = (files.certificate.is_some(), files.authorities.is_some());
        if only && peers != TlsRequirement::Yes {
            return Err("--tls-only yes needs --tls-peers yes: peers use the same port".into());
        }
        if (only || peers != TlsRequirement::No) && !has_own {
            return Err("--tls-only and --tls-peers need --tls-cert-file and --tls-key-file".into());
        }
        if peers != TlsRequirement::No && !has_authorities {
            return Err("--tls-peers needs --tls-ca-cert-file: peers check each other".into());
        }
        let replication = self.tls_replication == Switch::Yes;
        if replication && !has_authorities {
            return Err("--tls-replication needs --tls-ca-cert-file to check the source".into());
        }
        if has_authorities && !has_own && !replication {
            return Err("--tls-ca-cert-file has no effect without --tls-cert-file".into());
        }
        if has_own && self.tls_auth_clients != TlsRequirement::No && !has_authorities {
            return Err(
                "--tls-cert-file needs --tls-ca-cert-file for the certificates of clients, \
                        or --tls-auth-clients no"
                    .into(),
            );
        }
        let user_field = self.tls_auth_clients_user;
        if user_field != UserField::Off && (!has_own || self.tls_auth_clients == TlsRequirement::No)
        {
            let needed = "--tls-cert-file, and --tls-auth-clients yes or optional";
            return Err(format!("--tls-auth-clients-user needs {needed}"));
        }
        let asks = match self.tls_auth_clients {
            TlsRequirement::No if peers != TlsRequirement::No => TlsRequirement::Optional,
            asks => asks,
        };
        let files = Files { is_for_peers: peers != TlsRequirement::No, ..files };
        Ok(TlsConfig { files, asks, user_field, only, peers, replication })
    }
}
