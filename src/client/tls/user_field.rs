//! The field of a client's certificate that names its user (`--tls-auth-clients-user`).

use std::str::FromStr;

use super::chain::{Fields, SEQUENCE, contents, element};

/// The encoded object identifiers 2.5.4.3 and 2.5.29.17 (RFC 5280 §A.1, §4.2.1.6).
const COMMON_NAME: &[u8] = &[0x06, 3, 0x55, 4, 3];
const SUBJECT_ALT_NAME: &[u8] = &[0x06, 3, 0x55, 29, 17];

const SET: u8 = 0x31;
const URI: u8 = 0x86;
const UTF8_STRING: u8 = 0x0C;

/// PrintableString, TeletexString and IA5String.
const ASCII_STRINGS: [u8; 3] = [0x13, 0x14, 0x16];

/// The field of a certificate that names a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum UserField {
    /// A certificate logs no client in.
    Off,
    /// The common name of the subject.
    CommonName,
    /// The URIs among the subject alternative names, as in Valkey 9.1.
    Uri,
}

impl UserField {
    /// The value of the setting.
    pub fn as_str(self) -> &'static str {
        match self {
            UserField::Off => "off",
            UserField::CommonName => "CN",
            UserField::Uri => "URI",
        }
    }

    /// The names in this field of a certificate in DER, in their order.
    pub fn names(self, certificate: &[u8]) -> Vec<String> {
        let Some(fields) = Fields::read(certificate) else { return Vec::new() };
        let names = match self {
            UserField::Off => Vec::new(),
            UserField::CommonName => Vec::from_iter(common_name(fields.subject)),
            UserField::Uri => {
                fields.extension(SUBJECT_ALT_NAME).flat_map(|names| contents(names, URI)).collect()
            }
        };
        names.into_iter().filter_map(|name| String::from_utf8(name.to_vec()).ok()).collect()
    }
}

impl FromStr for UserField {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<UserField, Self::Err> {
        let mut all = [UserField::Off, UserField::CommonName, UserField::Uri].into_iter();
        all.find(|it| it.as_str().eq_ignore_ascii_case(text)).ok_or("expected off, CN or URI")
    }
}

fn common_name(subject: &[u8]) -> Option<&[u8]> {
    let mut values = contents(subject, SEQUENCE)
        .flat_map(|name| contents(name, SET))
        .flat_map(|part| contents(part, SEQUENCE))
        .filter_map(|attribute| attribute.strip_prefix(COMMON_NAME));
    let (text, whole) = element(&mut values.next()?)?;
    // The bytes of a name in UTF-16 could spell another user's name.
    let is_utf8 = whole[0] == UTF8_STRING || ASCII_STRINGS.contains(&whole[0]) && text.is_ascii();
    // Of several names, the authority may have checked only one.
    (is_utf8 && values.next().is_none()).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_common_name_in_a_known_encoding_counts() {
        let der = |tag, content: &[u8]| [&[tag, content.len() as u8][..], content].concat();
        let part = |tag| der(SET, &der(SEQUENCE, &[COMMON_NAME, &der(tag, b"root")[..]].concat()));
        let name = |parts: &[u8]| common_name(&der(SEQUENCE, parts)).map(<[u8]>::to_vec);
        assert_eq!(name(&part(UTF8_STRING)), Some(b"root".to_vec()));
        assert_eq!(name(&part(UTF8_STRING).repeat(2)), None);
        assert_eq!(name(&part(0x1E)), None, "BMPString");
    }
}
