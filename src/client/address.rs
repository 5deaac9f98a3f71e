//! The addresses of nodes as programs write them: `HOST:PORT`, or a `redis://` URL.

use std::str::FromStr;

/// The address of one node, or a list of addresses.
///
/// ```no_run
/// use nodesync::client::Client;
///
/// let client = Client::connect("db1:5000")?;
/// let client = Client::connect(["db1:5000", "db2:5000"])?;
/// let client = Client::connect("redis://app:secret@db1:5000/0")?;
/// # Ok::<(), nodesync::client::ClientError>(())
/// ```
///
/// The compiler infers `Form`. It keeps the implementations for strings apart from that for lists.
pub trait Addresses<Form> {
    /// The addresses as a list.
    fn into_list(self) -> Vec<String>;
}

/// The `Form` of a list.
#[derive(Debug)]
pub struct Several;

/// The `Form` of a single string.
#[derive(Debug)]
pub struct One;

impl<T: IntoIterator<Item: Into<String>>> Addresses<Several> for T {
    fn into_list(self) -> Vec<String> {
        self.into_iter().map(Into::into).collect()
    }
}

impl Addresses<One> for &str {
    fn into_list(self) -> Vec<String> {
        vec![self.into()]
    }
}

impl Addresses<One> for &String {
    fn into_list(self) -> Vec<String> {
        vec![self.clone()]
    }
}

impl Addresses<One> for String {
    fn into_list(self) -> Vec<String> {
        vec![self]
    }
}

/// An address with login and database, as in `redis://USER:PASSWORD@HOST:PORT/0`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    /// `HOST:PORT`.
    pub address: String,
    /// The user of AUTH.
    pub user: Option<String>,
    /// The password of AUTH.
    pub password: Option<String>,
    /// The database of SELECT.
    pub database: Option<u32>,
    /// True for `rediss://`.
    pub is_tls: bool,
}

#[cfg(feature = "server")]
impl Url {
    /// A bare `HOST:PORT`.
    pub fn without_login(address: String) -> Url {
        Url { address, user: None, password: None, database: None, is_tls: false }
    }
}

impl FromStr for Url {
    type Err = &'static str;

    /// No error quotes the text, because it may hold a password.
    fn from_str(text: &str) -> Result<Url, &'static str> {
        const EXPECTED: &str = "expected redis://USER:PASSWORD@HOST:PORT";
        let (scheme, rest) = text.split_once("://").ok_or(EXPECTED)?;
        let is_tls = match scheme {
            "redis" => false,
            "rediss" => true,
            _ => return Err(EXPECTED),
        };
        let (login, place) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (place, database) = place.split_once('/').unwrap_or((place, ""));
        let database = Some(database).filter(|text| !text.is_empty()).map(str::parse).transpose();
        let database = database.map_err(|_| "expected a database number after the port")?;
        if place.is_empty() {
            return Err(EXPECTED);
        }
        let (user, password) = login.split_once(':').unwrap_or(("", login));
        let given = |text: &str| Some(decoded(text)).filter(|text| !text.is_empty());
        let has_port = place.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        let address = if has_port { place.into() } else { format!("{place}:5000") };
        Ok(Url { address, user: given(user), password: given(password), database, is_tls })
    }
}

/// Resolves `%HH`.
fn decoded(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        match part.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => {
                bytes.push(byte);
                bytes.extend_from_slice(&part.as_bytes()[2..]);
            }
            None => bytes.extend([b"%", part.as_bytes()].concat()),
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_node_user_and_password() {
        let url: Url = "rediss://ann:p%40ss%zz@[::1]:7000/3".parse().unwrap();
        let expected = Url {
            address: "[::1]:7000".into(),
            user: Some("ann".into()),
            password: Some("p@ss%zz".into()),
            database: Some(3),
            is_tls: true,
        };
        assert_eq!(url, expected);
        for text in ["redis://secret@host", "redis://:secret@host:5000/0"] {
            let url: Url = text.parse().unwrap();
            let login = (url.user, url.password.as_deref());
            assert_eq!((url.address.as_str(), login), ("host:5000", (None, Some("secret"))));
        }
        for bad in ["host:5000", "http://host", "redis://", "redis://host:1/x", "redis://a/0/1"] {
            bad.parse::<Url>().unwrap_err();
        }
    }
}
