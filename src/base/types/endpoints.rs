//! The addresses at which clients reach the nodes. A node sends them to those clients that want to
//! hear where to go before it stops (`CLIENT MAINT_NOTIFICATIONS`).
//!
//! Such a client leaves its own address for the one that it is told, and some never come back. So
//! the addresses come from the operator alone: those that nodes use may be unknown to a client (in
//! containers, behind a NAT), or missing in a certificate.

use std::fmt;
use std::net::IpAddr;

use crate::types::NodeId;

/// The kind of address that a client asks for, by the place from which it comes and by the form
/// that it can use: a certificate may name hosts only.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndpointKind {
    /// An IP address inside of the nodes' network.
    InternalIp,
    /// A name inside of the nodes' network.
    InternalFqdn,
    /// An IP address for everybody else.
    ExternalIp,
    /// A name for everybody else.
    ExternalFqdn,
}

impl EndpointKind {
    /// All kinds.
    pub const ALL: [EndpointKind; 4] = [
        EndpointKind::InternalIp,
        EndpointKind::InternalFqdn,
        EndpointKind::ExternalIp,
        EndpointKind::ExternalFqdn,
    ];

    /// Its word in `CLIENT MAINT_NOTIFICATIONS`.
    pub fn as_str(self) -> &'static str {
        match self {
            EndpointKind::InternalIp => "internal-ip",
            EndpointKind::InternalFqdn => "internal-fqdn",
            EndpointKind::ExternalIp => "external-ip",
            EndpointKind::ExternalFqdn => "external-fqdn",
        }
    }

    /// True for clients outside of the nodes' network.
    pub fn is_external(self) -> bool {
        matches!(self, EndpointKind::ExternalIp | EndpointKind::ExternalFqdn)
    }
}

/// The address of one node for clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The node.
    pub node: NodeId,
    /// Its host: a name, or an IPv4 address.
    pub host: String,
    /// Its port.
    pub port: u16,
}

/// `HOST:PORT`
impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

/// The addresses of all nodes, of each kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Endpoints(Vec<(EndpointKind, Endpoint)>);

impl Endpoints {
    /// Adds the addresses of all nodes, `own` among them, for clients inside or outside.
    ///
    /// # Errors
    /// A sentence for the operator: with these, some client would never answer again.
    pub fn with(
        mut self,
        own: NodeId,
        is_external: bool,
        listed: impl IntoIterator<Item = Endpoint>,
    ) -> Result<Endpoints, String> {
        for endpoint in listed {
            let is_ip = match endpoint.host.parse::<IpAddr>() {
                Ok(IpAddr::V4(address)) if address.is_unspecified() => {
                    return Err(format!("{endpoint} is no address that clients can reach"));
                }
                Ok(IpAddr::V4(_)) => true,
                // node-redis splits the address at its first colon, then waits for ever.
                Ok(IpAddr::V6(address)) => {
                    return Err(format!("clients misread the IPv6 address {address}: name a host"));
                }
                Err(_) => false,
            };
            let kind = match (is_external, is_ip) {
                (false, true) => EndpointKind::InternalIp,
                (false, false) => EndpointKind::InternalFqdn,
                (true, true) => EndpointKind::ExternalIp,
                (true, false) => EndpointKind::ExternalFqdn,
            };
            if let Some(twin) = self.of(kind, endpoint.node) {
                return Err(format!("node {} is both {twin} and {endpoint}", endpoint.node));
            }
            self.0.push((kind, endpoint));
        }
        for (kind, other) in &self.0 {
            let Some(own) = self.of(*kind, own) else {
                return Err(format!("{other} is listed, but not this node, {own}: list all nodes"));
            };
            // redis-py takes the host alone and keeps the port that it has.
            if own.port != other.port && own.host != other.host {
                return Err(format!(
                    "{own} and {other} differ in host and port, but some clients take only the \
                     host: give all nodes one port"
                ));
            }
        }
        Ok(self)
    }

    /// True if a client of the node `own` can be sent to another node by an address of this kind.
    pub fn lead_away(&self, own: NodeId, kind: EndpointKind) -> bool {
        self.0.iter().any(|(listed, endpoint)| *listed == kind && endpoint.node != own)
    }

    /// The address of this kind of the first of these nodes that has one.
    pub fn first(&self, kind: EndpointKind, nodes: &[NodeId]) -> Option<&Endpoint> {
        nodes.iter().find_map(|node| self.of(kind, *node))
    }

    fn of(&self, kind: EndpointKind, node: NodeId) -> Option<&Endpoint> {
        let found = self.0.iter().find(|(listed, it)| *listed == kind && it.node == node);
        found.map(|(_, endpoint)| endpoint)
    }

    /// The addresses for clients inside or outside, as their setting lists them: `ID=HOST:PORT,…`
    pub fn listed(&self, is_external: bool) -> String {
        let chosen = self.0.iter().filter(|(kind, _)| kind.is_external() == is_external);
        let texts: Vec<String> = chosen.map(|(_, it)| format!("{}={it}", it.node)).collect();
        texts.join(",")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node, host and port.
    type Listed<'a> = &'a [(u32, &'a str, u16)];

    fn endpoints(is_external: bool, listed: Listed<'_>) -> Result<Endpoints, String> {
        let endpoint = |&(node, host, port): &(u32, &str, u16)| Endpoint {
            node: NodeId(node),
            host: host.into(),
            port,
        };
        Endpoints::default().with(NodeId(1), is_external, listed.iter().map(endpoint))
    }

    #[test]
    fn a_client_gets_the_kind_of_address_that_it_asks_for() {
        let listed = [(1, "10.0.0.1", 5000), (3, "10.0.0.3", 5000), (1, "a", 7000), (2, "b", 7000)];
        let inside = endpoints(false, &listed).unwrap();
        let outside = endpoints(true, &listed).unwrap();
        let nodes = [NodeId(2), NodeId(3)];
        let first = |all: &Endpoints, kind| all.first(kind, &nodes).map(ToString::to_string);
        for (all, ip, name, none) in [
            (
                &inside,
                EndpointKind::InternalIp,
                EndpointKind::InternalFqdn,
                EndpointKind::ExternalIp,
            ),
            (
                &outside,
                EndpointKind::ExternalIp,
                EndpointKind::ExternalFqdn,
                EndpointKind::InternalIp,
            ),
        ] {
            assert_eq!(first(all, ip).as_deref(), Some("10.0.0.3:5000"));
            assert_eq!(first(all, name).as_deref(), Some("b:7000"));
            assert_eq!(first(all, none), None);
            assert!(all.lead_away(NodeId(1), ip) && !all.lead_away(NodeId(1), none));
        }
        // A node alone has nowhere to send its clients.
        assert!(
            !endpoints(true, &[(1, "a", 1)])
                .unwrap()
                .lead_away(NodeId(1), EndpointKind::ExternalFqdn)
        );
        assert_eq!(inside.listed(true), "");
        assert_eq!(inside.listed(false), "1=10.0.0.1:5000,3=10.0.0.3:5000,1=a:7000,2=b:7000");
    }

    #[test]
    fn addresses_that_would_lead_a_client_astray_are_refused() {
        let cases: [(Listed<'_>, &str); 5] = [
            (&[(1, "::1", 5000), (2, "::1", 5001)], "misread the IPv6 address ::1"),
            (&[(1, "0.0.0.0", 5000)], "no address that clients can reach"),
            (&[(2, "b", 5000)], "list all nodes"),
            (&[(1, "a", 5000), (2, "b", 5001)], "give all nodes one port"),
            (&[(1, "a", 5000), (1, "b", 5000)], "node 1 is both a:5000 and b:5000"),
        ];
        for (listed, wanted) in cases {
            let error = endpoints(true, listed).unwrap_err();
            assert!(error.contains(wanted), "{listed:?}: {error}");
        }
        // One host with many ports: a client that keeps its port waits until its node is back.
        assert!(endpoints(false, &[(1, "a", 5001), (2, "a", 5002)]).is_ok());
    }
}
