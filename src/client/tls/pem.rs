//! PEM (RFC 7468), also as editors, Windows and environment variables change it.
//!
//! Between BEGIN and END only base64 counts. So the line ends may be missing, of any kind, or the
//! two characters `
//! `. A damaged BEGIN or END is an error: if the certificate were skipped, the operator would
//! notice only when a connection is refused.
//!
//! No error quotes the file, which may be a private key. `rustls` reads the text between BEGIN and
//! END. Its errors quote whole lines, so they never leave this module.

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";

/// The content of a section, as its BEGIN names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    Certificate,
    Key,
    /// A key that is protected by a password.
    EncryptedKey,
    /// Certificates in a form that is not supported here. The text says how to convert them.
    OtherCertificates(&'static str),
    /// Anything else, by its name.
    Other(&'static str),
}

/// One section: the text from BEGIN to END.
pub struct Section {
    pub content: Content,
    /// Its number in the file, from 1 on.
    number: usize,
    /// The section in the form that `rustls` reads.
    clean: String,
}

/// Why a file cannot be read. The numbers are those of sections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    /// The file is binary.
    #[error(
        "the file is binary (DER or PKCS #12), and PEM is wanted: `openssl x509`, `openssl pkey` \
         or `openssl pkcs12 -nodes` convert it"
    )]
    Binary,
    /// A BEGIN or END is damaged.
    #[error("a mark, BEGIN or END, does not have five dashes on both sides")]
    Mark,
    /// The END is missing, for example because the file was cut.
    #[error("section {0} has no END that fits its BEGIN")]
    NoEnd(usize),
    /// The content is not base64.
    #[error("section {0} is damaged: it is not base64")]
    NoBase64(usize),
    /// The content is base64, but not a certificate.
    #[error("section {0} is damaged: it is no certificate")]
    NoCertificate(usize),
}

/// The sections of a file.
///
/// # Errors
/// One of the sections cannot be read.
pub fn sections(bytes: &[u8]) -> Result<Vec<Section>, Damage> {
    // A SEQUENCE with a long length (X.690 §8.1.3.5): every key and certificate in DER begins like
    // this.
    if matches!(bytes, [0x30, 0x80..=0x84, ..]) {
        return Err(Damage::Binary);
    }
    // Comments between sections may have any encoding.
    let text = String::from_utf8_lossy(bytes).replace("\\r", "").replace("\\n", "\n");
    let (mut sections, mut rest) = (Vec::new(), &text[..]);
    while let Some(begin) = rest.find(BEGIN) {
        let number = sections.len() + 1;
        check_comment(&rest[..begin])?;
        let label = rest[begin + BEGIN.len()..].split_once(DASHES);
        let (label, behind) = label.ok_or(Damage::Mark)?;
        let end = behind.split_once(&format!("{DASHES}END {label}{DASHES}"));
        let (body, behind) = end.ok_or(Damage::NoEnd(number))?;
        // The END that was found belongs to a later section.
        if body.contains(DASHES) {
            return Err(Damage::NoEnd(number));
        }
        sections.push(Section::new(number, label, body)?);
        rest = behind;
    }
    check_comment(rest)?;
    Ok(sections)
}

/// Checks that the text between two sections has no damaged BEGIN or END. Word processors change
/// the dashes.
fn check_comment(text: &str) -> Result<(), Damage> {
    let is_mark = |(at, _): (usize, &str)| text[..at].ends_with(['-', '–', '—']);
    let has_mark = |word| text.match_indices(word).any(is_mark);
    if has_mark("BEGIN ") || has_mark("END ") { Err(Damage::Mark) } else { Ok(()) }
}

impl Section {
    fn new(number: usize, label: &str, body: &str) -> Result<Section, Damage> {
        const PKCS7: &str = "a PKCS #7 bundle: `openssl pkcs7 -print_certs` writes it as PEM";
        const TRUSTED: &str = "a certificate with trust settings: `openssl x509` removes them";
        let (content, label) = match label {
            // RFC 1421 §4.6.1: an encrypted key has this header.
            _ if body.contains("Proc-Type:") => (Content::EncryptedKey, ""),
            "ENCRYPTED PRIVATE KEY" => (Content::EncryptedKey, ""),
            "CERTIFICATE" | "X509 CERTIFICATE" => (Content::Certificate, "CERTIFICATE"),
            "PRIVATE KEY" => (Content::Key, "PRIVATE KEY"),
            "RSA PRIVATE KEY" => (Content::Key, "RSA PRIVATE KEY"),
            "EC PRIVATE KEY" => (Content::Key, "EC PRIVATE KEY"),
            "TRUSTED CERTIFICATE" => (Content::OtherCertificates(TRUSTED), ""),
            "PKCS7" => (Content::OtherCertificates(PKCS7), ""),
            "CERTIFICATE REQUEST" | "NEW CERTIFICATE REQUEST" => {
                (Content::Other("a request for a certificate"), "")
            }
            "OPENSSH PRIVATE KEY" => (Content::Other("a key of OpenSSH"), ""),
            "PUBLIC KEY" => (Content::Other("a public key"), ""),
            _ => (Content::Other("something else"), ""),
        };
        let mut clean = String::new();
        if !label.is_empty() {
            let body: String = body.split_whitespace().collect();
            let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte);
            if !body.bytes().all(is_base64) {
                return Err(Damage::NoBase64(number));
            }
            clean = format!("{BEGIN}{label}{DASHES}\n{body}\n{DASHES}END {label}{DASHES}\n");
        }
        Ok(Section { content, number, clean })
    }

    /// The certificate in this section.
    ///
    /// # Errors
    /// The section is damaged.
    pub fn certificate(&self) -> Result<CertificateDer<'static>, Damage> {
        let read = CertificateDer::from_pem_slice(self.clean.as_bytes());
        let read = read.map_err(|_| Damage::NoBase64(self.number))?;
        // Damaged base64 often still is base64, so check the content too.
        match super::chain::Fields::read(&read) {
            Some(_) => Ok(read),
            None => Err(Damage::NoCertificate(self.number)),
        }
    }

    /// The key in this section.
    ///
    /// # Errors
    /// The section is damaged.
    pub fn key(&self) -> Result<PrivateKeyDer<'static>, Damage> {
        let read = PrivateKeyDer::from_pem_slice(self.clean.as_bytes());
        read.map_err(|_| Damage::NoBase64(self.number))
    }
}
