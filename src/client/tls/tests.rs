//! Certificates and keys in all forms in which people save them, and the errors for those that
//! cannot be read.

use std::io::{ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;

use rustls::{ClientConnection, ServerConnection};

use super::certificates::Certificates;
use super::files::{Files, TlsRequirement};
use super::testing::{Authority, load, own, save, trusting};
use super::{Tls, Wire};

fn refusal(files: &Files) -> String {
    let error = Certificates::load(files.clone(), TlsRequirement::No).unwrap_err();
    format!("{error} {error:?}")
}

/// Does a handshake in memory. Returns the number of certificates that the server presents.
fn shake(server: &Certificates, client: &Certificates) -> Result<usize, rustls::Error> {
    let name = "localhost".try_into().unwrap();
    let mut client = ClientConnection::new(client.client().unwrap(), name)?;
    let mut server = ServerConnection::new(server.server().unwrap())?;
    while client.is_handshaking() || server.is_handshaking() {
        let (mut there, mut back) = (Vec::new(), Vec::new());
        while client.wants_write() {
            client.write_tls(&mut there).unwrap();
        }
        let mut there = &there[..];
        while !there.is_empty() {
            server.read_tls(&mut there).unwrap();
            server.process_new_packets()?;
        }
        while server.wants_write() {
            server.write_tls(&mut back).unwrap();
        }
        let mut back = &back[..];
        while !back.is_empty() {
            client.read_tls(&mut back).unwrap();
            client.process_new_packets()?;
        }
    }
    Ok(client.peer_certificates().map_or(0, <[_]>::len))
}

#[test]
fn certificates_and_keys_are_the_same_however_they_were_saved() {
    let scratch = tempfile::tempdir().unwrap();
    let authority = Authority::new("ca");
    let (certificate, key) = authority.issue();
    let utf16 = |text: &str| {
        let units = std::iter::once(0xFEFF).chain(text.encode_utf16().collect::<Vec<_>>());
        units.flat_map(u16::to_le_bytes).collect::<Vec<u8>>()
    };
    type SaveAs<'a> = &'a dyn Fn(&str) -> Vec<u8>;
    let forms: [(&str, SaveAs<'_>); 8] = [
        ("as it is", &|text| text.into()),
        ("without an end", &|text| text.trim_end().into()),
        ("Windows", &|text| format!("\u{FEFF}{}", text.replace('\n', "\r\n")).into()),
        ("UTF-16", &utf16),
        ("an environment variable", &|text| text.replace('\n', "\\n").into()),
        ("the same in quotes", &|text| format!("\"{}\"", text.replace('\n', "\\r\\n")).into()),
        ("folded YAML", &|text| text.replace('\n', " ").into()),
        ("indented, with a comment", &|text| {
            format!("# node 1 \u{e9}\n{}", text.replace('\n', "\n    ")).into()
        }),
    ];
    for (form, save_as) in forms {
        println!("{form}");
        let server = load(&own(scratch.path(), save_as(&certificate), save_as(&key)));
        let client = load(&trusting(scratch.path(), save_as(&authority.pem)));
        assert_eq!(shake(&server, &client), Ok(1), "{form}");
    }
}

#[test]
fn a_read_says_that_nothing_more_has_arrived_only_if_that_is_so() {
    let (scratch, authority) = (tempfile::tempdir().unwrap(), Authority::new("ca"));
    let (certificate, key) = authority.issue();
    let server = load(&own(scratch.path(), certificate, key)).server().unwrap();
    let client = load(&trusting(scratch.path(), &authority.pem)).client().unwrap();
    let (mut server, mut client) = (Tls::accept(server).ok(), Tls::dial(client, "localhost").ok());
    let (near, far) = UnixStream::pair().unwrap();
    near.set_nonblocking(true).unwrap();
    far.set_nonblocking(true).unwrap();
    let (mut server, mut client) = (Wire::new(&near, &mut server), Wire::new(&far, &mut client));
    // A read drives the handshake.
    for _ in 0..3 {
        for wire in [&mut client, &mut server] {
            assert_eq!(wire.read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
        }
    }
    let mut read = |capacity: usize| server.read_arrived(&mut vec![0; capacity]).unwrap();
    client.write_all(b"PING").unwrap();
    assert_eq!(read(64), (4, false));
    client.write_all(b"abcdef").unwrap();
    assert_eq!(read(4), (4, true), "decrypted bytes are left");
    client.write_all(b"ghi").unwrap();
    assert_eq!(read(64), (2, true), "the socket holds the next record");
    assert_eq!(read(64), (3, false));
    client.write_all(b"QUIT").unwrap();
    client.end();
    assert_eq!([read(64), read(64)], [(4, true), (0, true)], "the end is yet to be read");
}

#[test]
fn no_authority_is_passed_over() {
    let scratch = tempfile::tempdir().unwrap();
    let (old, new) = (Authority::new("old"), Authority::new("new"));
    // As `cat` joins two files if the first does not end with a line feed.
    let joined = format!("{}{}", old.pem.trim_end(), new.pem);
    let client = load(&trusting(scratch.path(), &joined));
    for authority in [&old, &new] {
        let (certificate, key) = authority.issue();
        let server = load(&own(scratch.path(), certificate, key));
        assert_eq!(shake(&server, &client), Ok(1));
    }
    let pair = format!("{}{}", old.pem, new.pem);
    let last = pair.rfind("-----BEGIN").unwrap();
    let mut cases = vec![
        (pair.replacen("-----END", "----END", 1), "section 1 has no END"),
        (format!("{}-{}", &pair[..last + 1], &pair[last + 3..]), "five dashes"),
        (format!("{}{}", &pair[..last], pair[last..].replace("-----", "—–")), "five dashes"),
        (pair[..pair.len() - 40].to_owned(), "section 2 has no END"),
        (format!("{}{}", &pair[..last + 60], &pair[last + 64..]), "section 2 is damaged"),
        (format!("{}?{}", &pair[..last + 60], &pair[last + 61..]), "section 2 is damaged"),
        (old.pem.clone() + &new.pem.replace("CERT", "TRUSTED CERT"), "`openssl x509`"),
        (old.pem.clone() + &new.pem.replace("CERTIFICATE", "PKCS7"), "`openssl pkcs7"),
    ];
    cases.push((String::new(), "there is no certificate in"));
    for (text, words) in cases {
        let said = refusal(&trusting(scratch.path(), &text));
        assert!(said.contains(words), "{words:?}: {said}\n{text}");
    }
}

#[test]
fn a_chain_is_complete_in_any_order_also_if_the_authorities_have_a_part_of_it() {
    let scratch = tempfile::tempdir().unwrap();
    let top = Authority::new("top");
    let upper = Authority::build("upper", Some(&top));
    let lower = Authority::build("lower", Some(&upper));
    let (certificate, key) = lower.issue();
    let client = load(&trusting(scratch.path(), &top.pem));
    let shown = |given: &[&str], trusted: Option<&[&str]>| {
        let authorities = trusted.and_then(|all| save(scratch.path(), "trusted", all.concat()));
        let files = Files { authorities, ..own(scratch.path(), given.concat(), &key) };
        shake(&load(&files), &client)
    };
    let [own, lower, upper, top] = [&certificate, &lower.pem, &upper.pem, &top.pem];
    assert_eq!(shown(&[own, lower, upper], None), Ok(3));
    assert_eq!(shown(&[top, upper, lower, own], None), Ok(4));
    assert_eq!(shown(&[own], Some(&[top, upper, lower])), Ok(3));
    assert_eq!(shown(&[own, lower], Some(&[upper, top])), Ok(3));
    // The missing certificate is in neither file.
    assert!(shown(&[own, lower], Some(&[top])).is_err());
}

/// Converts a certificate to X.509 version 1, which has no version field and no extensions.
fn as_version_1(pem: &str) -> String {
    use base64::Engine;
    use base64::prelude::BASE64_STANDARD;
    fn wrap(tag: u8, content: &[u8]) -> Vec<u8> {
        let len = u16::try_from(content.len()).unwrap().to_be_bytes();
        [&[tag, 0x82], &len[..], content].concat()
    }
    /// The elements in these bytes, each with its head.
    fn elements(mut bytes: &[u8]) -> Vec<&[u8]> {
        std::iter::from_fn(|| super::chain::element(&mut bytes).map(|(_, whole)| whole)).collect()
    }
    fn inside(whole: &[u8]) -> &[u8] {
        super::chain::element(&mut { whole }).unwrap().0
    }
    let body: String = pem.lines().filter(|line| !line.starts_with('-')).collect();
    let der = BASE64_STANDARD.decode(body).unwrap();
    let parts = elements(inside(&der));
    let kept: Vec<&[u8]> =
        elements(inside(parts[0])).into_iter().filter(|it| !matches!(it[0], 0xA0..)).collect();
    let der = wrap(0x30, &[&wrap(0x30, &kept.concat())[..], parts[1], parts[2]].concat());
    let body = BASE64_STANDARD.encode(der);
    format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n")
}

#[test]
fn a_file_of_another_kind_is_named_with_its_remedy() {
    let scratch = tempfile::tempdir().unwrap();
    let authority = Authority::new("ca");
    let ((certificate, key), (_, other)) = (authority.issue(), authority.issue());
    let encrypted = key.replace("PRIVATE", "ENCRYPTED PRIVATE");
    let traditional = key.replace("PRIVATE", "RSA PRIVATE").replacen(
        "-----\n",
        "-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\n",
        1,
    );
    let request = certificate.replace("CERTIFICATE", "CERTIFICATE REQUEST");
    let openssh = key.replace("PRIVATE", "OPENSSH PRIVATE");
    for (certificate, key, words) in [
        (&certificate[..], &other[..], "key is not the key of "),
        (&certificate, &encrypted, "is encrypted: `openssl pkey"),
        (&certificate, &traditional, "is encrypted: `openssl pkey"),
        (&certificate, &openssh, "there is no key in"),
        (&certificate, &openssh, "but a key of OpenSSH"),
        (&certificate, &certificate, "but a certificate"),
        (&key, &key, "but a private key"),
        (&request, &key, "but a request for a certificate"),
        ("\x30\x03\x02\x01\x01", &key, "there is no certificate in"),
        (&as_version_1(&certificate), &key, "X.509 version 1"),
    ] {
        let said = refusal(&own(scratch.path(), certificate, key));
        assert!(said.contains(words), "{words:?}: {said}");
    }
    let der = [0x30, 0x82, 1, 0, 0, 0];
    assert!(refusal(&own(scratch.path(), der, &key)).contains("is binary (DER"));
    assert!(refusal(&own(scratch.path(), &certificate, der)).contains("is binary (DER"));
}

/// However a key file was damaged, no error may show a part of the key, neither as text nor as
/// numbers.
#[test]
fn no_error_quotes_a_key() {
    let scratch = tempfile::tempdir().unwrap();
    let (certificate, key) = Authority::new("ca").issue();
    let secret: String = key.lines().filter(|line| !line.starts_with('-')).collect();
    let numbers = format!("{:?}", &secret.as_bytes()[20..24]);
    let numbers = numbers.trim_matches(['[', ']']);
    let mut damaged = vec![
        key.replace('\n', ""),
        key.replace("-----", "----"),
        key.replace("-----\n", "\n"),
        key.replace("-----\n", "\\n"),
        key.replace("PRIVATE KEY", &secret),
        key.replace("PRIVATE KEY", "DSA PRIVATE KEY"),
        key.replace("BEGIN ", "BEGIN"),
        secret.clone(),
    ];
    damaged.extend((0..key.len()).step_by(7).map(|cut| key[..cut].to_owned()));
    damaged
        .extend((0..key.len()).step_by(7).map(|at| format!("{}?{}", &key[..at], &key[at + 1..])));
    let mut errors = 0;
    for key in damaged {
        let files = own(scratch.path(), &certificate, &key);
        let Err(error) = Certificates::load(files, TlsRequirement::No) else { continue };
        errors += 1;
        let said = format!("{error} {error:?}");
        let is_quoted = secret
            .as_bytes()
            .windows(6)
            .any(|part| said.contains(std::str::from_utf8(part).unwrap()));
        assert!(!is_quoted && !said.contains(numbers), "{said}\n{key}");
        assert!(said.contains(&scratch.path().display().to_string()), "{said}");
    }
    assert!(errors > 50, "only {errors} errors");
}
