//! Parses and checks the addresses on a command line: those of the other members, those that a node
//! advertises to clients, and that of a server which a tool calls. It also checks the list of
//! members as a whole, because one node listed twice would count twice for a majority.
//!
//! No name is resolved here, because a start must not wait for a name server. If two names lead to
//! one node, the peer handshake notices: there each node states its id.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use nodesync_base::types::{Endpoint, Endpoints, NodeId};

/// A member as named on the command line: `HOST:PORT` or `ID=HOST:PORT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerAddress {
    /// The member's id. Without `ID=`, it is the port.
    pub id: NodeId,
    /// The host, a name or an address (IPv6 in brackets).
    pub host: String,
    /// The port.
    pub port: u16,
}

/// `ID=HOST:PORT`
impl fmt::Display for PeerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}:{}", self.id, self.host, self.port)
    }
}

impl PeerAddress {
    /// `HOST:PORT`.
    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    /// The host without the brackets of an IPv6 address.
    pub fn bare_host(&self) -> &str {
        unbracketed(&self.host)
    }

    /// True if this peer is certainly at `host` and `port`. No name is resolved.
    fn is_at(&self, host: &str, port: u16) -> bool {
        self.port == port && is_same_host(self.bare_host(), host)
    }
}

/// A host without the brackets of an IPv6 address.
fn unbracketed(host: &str) -> &str {
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}

/// True if both hosts, without brackets, are the same address or the same name. `localhost` equals
/// the usual loopback addresses. No other name is resolved, because a start must not wait for a
/// name server.
fn is_same_host(one: &str, other: &str) -> bool {
    let address = |host: &str| host.parse::<IpAddr>().ok().map(|address| address.to_canonical());
    let is_localhost = |host: &str| {
        let usual = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];
        address(host).map_or(host.eq_ignore_ascii_case("localhost"), |host| usual.contains(&host))
    };
    match (address(one), address(other)) {
        (Some(one), Some(other)) => one == other,
        (None, None) => one.eq_ignore_ascii_case(other),
        _ => is_localhost(one) && is_localhost(other),
    }
}

/// The address that a node advertises: `HOST` or `HOST:PORT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdvertisedAddress {
    /// The host, a name or an address, without brackets.
    pub host: String,
    /// The port, if it differs from the port that the node listens on.
    pub port: Option<u16>,
}

impl fmt::Display for AdvertisedAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (open, close) = if self.host.contains(':') { ("[", "]") } else { ("", "") };
        write!(f, "{open}{}{close}", self.host)?;
        self.port.map_or(Ok(()), |port| write!(f, ":{port}"))
    }
}

impl FromStr for AdvertisedAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<AdvertisedAddress, String> {
        const EXPECTED: &str = "expected HOST or HOST:PORT, an address that others can reach";
        let is_ipv6 = unbracketed(text).parse::<Ipv6Addr>().is_ok();
        let (host, port) = match text.rsplit_once(':').filter(|_| !is_ipv6) {
            Some((host, port)) => (host, Some(port.parse().map_err(|_| EXPECTED)?)),
            None => (text, None),
        };
        let bare = unbracketed(host);
        let nowhere = bare.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified());
        let malformed = bare.is_empty()
            || bare.contains(['=', '[', ']', ','])
            || bare.contains(char::is_whitespace)
            || (bare.contains(':') && bare.parse::<Ipv6Addr>().is_err());
        if nowhere || malformed || port == Some(0) {
            return Err(EXPECTED.into());
        }
        Ok(AdvertisedAddress { host: bare.into(), port })
    }
}

/// Reads a flag that names one server. Later messages quote the address, so it must not contain a
/// password.
///
/// # Errors
/// The text has the form `USER:PASSWORD@HOST:PORT`.
pub fn server_address(text: &str) -> Result<String, String> {
    if text.contains('@') {
        Err("expected HOST:PORT: user and password have flags of their own".into())
    } else {
        Ok(text.to_owned())
    }
}

impl FromStr for PeerAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<PeerAddress, String> {
        const EXPECTED: &str = "expected HOST:PORT or ID=HOST:PORT";
        let (id, address) = match text.split_once('=') {
            Some((id, address)) => {
                (Some(id.parse().map_err(|_| format!("bad id: {EXPECTED}"))?), address)
            }
            None => (None, text),
        };
        let (host, port) = address.rsplit_once(':').ok_or(EXPECTED)?;
        let port: u16 = port.parse().map_err(|_| format!("bad port: {EXPECTED}"))?;
        let bare_ipv6 = host.contains(':') && !(host.starts_with('[') && host.ends_with(']'));
        // `USER:PASSWORD@HOST` is refused too: later messages quote the host of a peer.
        let is_host =
            !host.is_empty() && !host.contains(char::is_whitespace) && !host.contains('@');
        if !is_host || port == 0 || bare_ipv6 {
            return Err(EXPECTED.into());
        }
        Ok(PeerAddress { id: NodeId(id.unwrap_or(port.into())), host: host.into(), port })
    }
}

/// The addresses for clients, from `--advertise-internal` and `--advertise-external`. The error is
/// a sentence for the operator.
pub(super) fn endpoints(
    id: NodeId,
    internal: &[PeerList],
    external: &[PeerList],
) -> Result<Endpoints, String> {
    let lists = [("internal", internal), ("external", external)];
    lists.into_iter().try_fold(Endpoints::default(), |endpoints, (side, listed)| {
        let listed = listed.iter().flat_map(|list| &list.0).map(|peer| Endpoint {
            node: peer.id,
            host: peer.bare_host().into(),
            port: peer.port,
        });
        let endpoints = endpoints.with(id, side == "external", listed);
        endpoints.map_err(|text| format!("--advertise-{side}: {text}"))
    })
}

/// The most members. The version of a write in eventual-consistency mode names its node in one
/// byte, of which one value is reserved.
const MEMBERS_MAX: usize = 255;

/// Checks that every member has an id and an address of its own, and that no peer is this node. The
/// error is a sentence for the operator.
pub(super) fn check_members(
    id: NodeId,
    port: u16,
    bind: IpAddr,
    peers: &[PeerAddress],
) -> Result<(), String> {
    if peers.len() >= MEMBERS_MAX {
        return Err(format!("a cluster has at most {MEMBERS_MAX} members"));
    }
    // A node that listens on all addresses also listens on loopback. Listening on all IPv6
    // addresses includes IPv4.
    let own = match bind {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => "127.0.0.1".into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => "localhost".into(),
        bind => bind.to_string(),
    };
    for (at, peer) in peers.iter().enumerate() {
        if let Some(twin) = peers[..at].iter().find(|twin| twin.is_at(peer.bare_host(), peer.port))
        {
            return Err(format!(
                "peers {twin} and {peer} are one address: a node has one id, and a majority must \
                 not count it twice"
            ));
        }
        if peer.is_at(&own, port) {
            return Err(format!(
                "{} is this node's own address: list only the others",
                peer.address()
            ));
        }
        if peer.id == id {
            return Err(format!(
                "peer {} has this node's id, {id}: give the nodes other ids (--id, ID=HOST:PORT)",
                peer.address()
            ));
        }
    }
    for pair in peers.windows(2) {
        if pair[0].id == pair[1].id {
            return Err(format!(
                "peers {} and {} have the same id, {}: write one of them as ID=HOST:PORT",
                pair[0].address(),
                pair[1].address(),
                pair[0].id
            ));
        }
    }
    Ok(())
}

/// A list of members, separated by commas or blanks. It may be empty, because a variable may be.
#[derive(Clone, Debug)]
pub struct PeerList(pub(super) Vec<PeerAddress>);

impl FromStr for PeerList {
    type Err = String;

    fn from_str(text: &str) -> Result<PeerList, String> {
        split(text).map(str::parse).collect::<Result<_, _>>().map(PeerList)
    }
}

/// The words of a list, which commas or blanks separate.
pub(super) fn split(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c == ',' || c.is_whitespace()).filter(|part| !part.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advertised_address_has_many_forms() {
        let forms = [
            ("node1.example", "node1.example", None),
            ("10.0.0.1:7000", "10.0.0.1", Some(7000)),
            ("::1", "::1", None),
            ("[::1]", "::1", None),
            ("[fe80::1]:7000", "fe80::1", Some(7000)),
        ];
        for (text, host, port) in forms {
            let expected = AdvertisedAddress { host: host.into(), port };
            let read = AdvertisedAddress::from_str(text);
            assert_eq!(read, Ok(expected.clone()), "{text}");
            assert_eq!(AdvertisedAddress::from_str(&expected.to_string()), read, "{text}");
        }
    }
}
