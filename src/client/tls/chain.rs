//! The certificate chain that an end presents: its own certificate, and the intermediate ones up to
//! an authority that the other end trusts (RFC 8446 §4.4.2).

use rustls::pki_types::CertificateDer;

/// The tag of the version field. Certificates of version 1 do not have it.
const VERSION: u8 = 0xA0;

pub const SEQUENCE: u8 = 0x30;
const OCTET_STRING: u8 = 0x04;
const EXTENSIONS: u8 = 0xA3;

/// The end of a certificate's validity, in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NotAfter {
    /// The year.
    pub year: i64,
    /// From 1 to 12.
    pub month: i64,
    /// From 1.
    pub day: i64,
    /// The seconds since midnight.
    pub second: i64,
}

/// The fields that put a chain in order (RFC 5280 §4.1), as their bytes.
pub struct Fields<'a> {
    /// True for X.509 version 1, which has no host names.
    pub is_v1: bool,
    issuer: &'a [u8],
    validity: &'a [u8],
    pub subject: &'a [u8],
    public_key: &'a [u8],
    /// The optional fields, such as the extensions.
    rest: &'a [u8],
}

impl<'a> Fields<'a> {
    /// `None` if this is not a certificate.
    pub fn read(certificate: &'a [u8]) -> Option<Fields<'a>> {
        let (mut whole, _) = element(&mut { certificate })?;
        let (mut fields, _) = element(&mut whole)?;
        let is_v1 = fields.first() != Some(&VERSION);
        if !is_v1 {
            element(&mut fields)?;
        }
        let (_serial, _algorithm) = (element(&mut fields)?, element(&mut fields)?);
        let (_, issuer) = element(&mut fields)?;
        let (validity, _) = element(&mut fields)?;
        let (_, subject) = element(&mut fields)?;
        let (_, public_key) = element(&mut fields)?;
        Some(Fields { is_v1, issuer, validity, subject, public_key, rest: fields })
    }

    /// RFC 5280 §4.1.2.5: `YYMMDDHHMMSSZ` for the years 1950 to 2049, else `YYYYMMDDHHMMSSZ`.
    fn not_after(&self) -> Option<NotAfter> {
        let mut validity = self.validity;
        let (_not_before, (text, _)) = (element(&mut validity)?, element(&mut validity)?);
        let digits = str::from_utf8(text).ok()?.strip_suffix('Z')?;
        let number: i64 = digits.parse().ok()?;
        let pair = |from_end| number / 100_i64.pow(from_end) % 100;
        let century = match digits.len() {
            12 if pair(5) < 50 => 20,
            12 => 19,
            14 => pair(6),
            _ => return None,
        };
        let second = 3600 * pair(2) + 60 * pair(1) + pair(0);
        Some(NotAfter { year: 100 * century + pair(5), month: pair(4), day: pair(3), second })
    }

    /// The content of the extension with this encoded identifier, whose value is a sequence.
    pub fn extension(&self, identifier: &'static [u8]) -> impl Iterator<Item = &'a [u8]> {
        contents(self.rest, EXTENSIONS)
            .flat_map(|field| contents(field, SEQUENCE))
            .flat_map(|extensions| contents(extensions, SEQUENCE))
            .filter_map(move |extension| extension.strip_prefix(identifier))
            .flat_map(|extension| contents(extension, OCTET_STRING))
            .flat_map(|value| contents(value, SEQUENCE))
    }

    /// True for a root: it is its own issuer.
    fn is_top(&self) -> bool {
        self.subject == self.issuer
    }
}

/// The earliest expiry on the way from the first certificate of `chain` to its root. Of two issuers
/// with one name the later expiry counts: an authority is being replaced.
pub fn expiry(
    chain: &[CertificateDer<'static>],
    trusted: &[CertificateDer<'static>],
) -> Option<NotAfter> {
    let all: Vec<Fields<'_>> =
        chain.iter().chain(trusted).filter_map(|it| Fields::read(it)).collect();
    let path = std::iter::successors(all.first(), |child| {
        let issuers = all.iter().filter(|it| it.subject == child.issuer && !child.is_top());
        issuers.max_by_key(|issuer| issuer.not_after())
    });
    // Authorities that have signed each other form a circle.
    path.take(all.len()).filter_map(Fields::not_after).min()
}

/// Takes the next element in DER (X.690 §8.1). Returns its content, and the whole element.
pub fn element<'a>(bytes: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let (head_len, len) = match *bytes {
        [_, len @ 0..=0x7F, ..] => (2, usize::from(*len)),
        [_, 0x81, len, ..] => (3, usize::from(*len)),
        [_, 0x82, high, low, ..] => (4, usize::from(u16::from_be_bytes([*high, *low]))),
        [_, 0x83, high, middle, low, ..] => {
            (5, u32::from_be_bytes([0, *high, *middle, *low]) as usize)
        }
        _ => return None,
    };
    let (whole, rest) = bytes.split_at_checked(head_len + len)?;
    *bytes = rest;
    Some((&whole[head_len..], whole))
}

/// The contents of those successive elements that have this tag.
pub fn contents(mut bytes: &[u8], tag: u8) -> impl Iterator<Item = &[u8]> {
    let elements = std::iter::from_fn(move || element(&mut bytes));
    elements.filter(move |(_, whole)| whole[0] == tag).map(|(content, _)| content)
}

/// The chain for the certificate with this public key. `None` if none of `given` has it.
///
/// The certificates of the file may stand in any order. Missing intermediate ones come from
/// `trusted`, as OpenSSL does it for Redis. The root does not, because the other end must have it
/// anyway. While an authority is being replaced, two certificates may have the same name: the chain
/// has both, and the other end uses the one that fits.
pub fn complete(
    public_key: &[u8],
    mut given: Vec<CertificateDer<'static>>,
    trusted: &[CertificateDer<'static>],
) -> Option<Vec<CertificateDer<'static>>> {
    let has_key = |it: &CertificateDer<'_>| {
        Fields::read(it).is_some_and(|fields| fields.public_key == public_key)
    };
    let own = given.iter().position(has_key)?;
    let mut chain = vec![given.remove(own)];
    let mut at = 0;
    while let Some(certificate) = chain.get(at).cloned() {
        let issuer = Fields::read(&certificate)?.issuer;
        let has_issued = |it: &CertificateDer<'_>| {
            Fields::read(it).is_some_and(|fields| fields.subject == issuer && !fields.is_top())
        };
        let (issuers, others) = given.into_iter().partition(has_issued);
        given = others;
        chain.extend::<Vec<_>>(issuers);
        for issuer in trusted.iter().filter(|it| has_issued(it)) {
            if !chain.contains(issuer) {
                chain.push(issuer.clone());
            }
        }
        at += 1;
    }
    // Present the remaining certificates of the file too.
    chain.extend(given);
    Some(chain)
}
