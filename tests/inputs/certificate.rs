//! The names of users in a certificate: each is a part of its bytes.

use nodesync::tls::UserField;

use super::{Case, Seeds};

pub fn run(case: &Case<'_>) -> bool {
    let [common, uris] = [UserField::CommonName, UserField::Uri].map(|it| it.names(case.bytes));
    assert!(common.len() <= 1);
    let text = String::from_utf8_lossy(case.bytes);
    assert!(common.iter().chain(&uris).all(|name| text.contains(name)));
    !common.is_empty() && !uris.is_empty()
}

pub fn seeds() -> Seeds {
    // Without a key and a signature, which would differ from run to run.
    let certificate = b"\x30\x39\x30\x37\xA0\x00\x02\x00\x30\x00\x30\x00\x30\x00\
        \x30\x0E\x31\x0C\x30\x0A\x06\x03\x55\x04\x03\x0C\x03app\x30\x00\
        \xA3\x19\x30\x17\x30\x15\x06\x03\x55\x1D\x11\x01\x01\xFF\x04\x0B\x30\x09\x86\x07urn:app";
    vec![("names".into(), certificate.to_vec())]
}
