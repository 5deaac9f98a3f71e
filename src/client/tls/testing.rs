//! Certificates for tests.

#![allow(clippy::unwrap_used, reason = "only tests call it")]

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

use super::certificates::Certificates;
use super::files::{Files, TlsRequirement};

/// A certificate that may sign others.
pub struct Authority {
    /// The certificate.
    pub pem: String,
    pub(super) issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// A root certificate.
    pub fn new(name: &str) -> Authority {
        Authority::build(name, None)
    }

    pub(super) fn build(name: &str, above: Option<&Authority>) -> Authority {
        let mut params = CertificateParams::new(vec![]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().unwrap();
        let certificate = match above {
            Some(above) => params.signed_by(&key, &above.issuer).unwrap(),
            None => params.self_signed(&key).unwrap(),
        };
        Authority { pem: certificate.pem(), issuer: Issuer::new(params, key) }
    }

    /// A certificate for `localhost`, and its key.
    pub fn issue(&self) -> (String, String) {
        let params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        let key = KeyPair::generate().unwrap();
        (params.signed_by(&key, &self.issuer).unwrap().pem(), key.serialize_pem())
    }
}

/// Writes a file. Returns its path.
pub fn save(dir: &Path, name: &str, bytes: impl AsRef<[u8]>) -> Option<PathBuf> {
    let path = dir.join(name);
    fs::write(&path, bytes).unwrap();
    Some(path)
}

/// The files of an end that presents a certificate.
pub(super) fn own(dir: &Path, certificate: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Files {
    let certificate = save(dir, "crt", certificate);
    Files { certificate, key: save(dir, "key", key), ..Files::default() }
}

pub(super) fn trusting(dir: &Path, authorities: impl AsRef<[u8]>) -> Files {
    Files { authorities: save(dir, "ca", authorities), ..Files::default() }
}

pub(super) fn load(files: &Files) -> Certificates {
    Certificates::load(files.clone(), TlsRequirement::No).unwrap_or_else(|error| panic!("{error}"))
}

/// The TLS settings of both ends, for tests of a node. Clients need no certificate.
pub fn ends(dir: &Path) -> (Files, Arc<rustls::ClientConfig>) {
    let authority = Authority::new("ca");
    let (certificate, key) = authority.issue();
    (own(dir, certificate, key), load(&trusting(dir, &authority.pem)).client().unwrap())
}
