//! `--tls-auth-clients-user`.

use nodesync::client::{Connection, Reply};
use rcgen::{CertificateParams, DnType, SanType};

use super::{allowed, audit};
use crate::common::cluster::Cluster;
use crate::common::shared;
use crate::security::tls::{Authority, flags, options};

#[test]
fn a_certificate_logs_in_only_as_the_enabled_user_that_it_names() {
    let _shared = shared();
    for (io, field, user) in [("poll", "CN", "app"), ("threads", "uri", "spiffe://shop/app")] {
        let mut cluster = Cluster::new(1, &["--io", io, "--tls-auth-clients-user", field]);
        let scratch = tempfile::tempdir().unwrap();
        let (dir, authority) = (scratch.path(), Authority::new(scratch.path(), "ca"));
        cluster.nodes[0].flags.extend(flags(&authority.issue(dir, "node")));
        cluster.nodes[0].password = Some("secret".into());
        audit::enable(&mut cluster);
        cluster.start_all();
        cluster.wait_until_ready();
        let (mut admin, address) =
            (cluster.nodes[0].resp(), format!("127.0.0.1:{}", cluster.nodes[0].port));
        allowed(&mut admin, &format!("ACL SETUSER {user} on ~app:* +@all"));
        let connect = |name: &str| {
            let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
            params.distinguished_name.push(DnType::CommonName, name);
            for uri in ["urn:other".to_owned(), format!("spiffe://shop/{name}")] {
                params.subject_alt_names.push(SanType::URI(uri.try_into().unwrap()));
            }
            Connection::connect(&address, &options(&authority.sign(dir, "app", &params))).unwrap()
        };
        let refused = |client: &mut Connection, code: &str| {
            let reply = format!("{:?}", client.call(&["GET", "key"]));
            assert!(reply.contains(code), "{reply}");
        };

        let (mut app, mut reset) = (connect("app"), connect("app"));
        assert_eq!(app.call(&["ACL", "WHOAMI"]).unwrap(), Reply::Bulk(user.into()));
        assert!(app.call(&["SET", "app:1", "v"]).unwrap().is_ok());
        refused(&mut app, "NOPERM");
        reset.call(&["RESET"]).unwrap();
        refused(&mut reset, "NOAUTH");
        for name in ["APP", "app\0other"] {
            let mut other = connect(name);
            refused(&mut other, "NOAUTH");
            assert!(other.call(&["AUTH", "secret"]).unwrap().is_ok());
        }
        allowed(&mut admin, &format!("ACL SETUSER {user} off"));
        assert!(app.call(&["PING"]).is_err());
        refused(&mut connect("app"), "NOAUTH");
        assert_eq!(admin.info("acl_access_denied_tls_cert"), "3");

        let mut foreign = Authority::new(dir, "other").issue(dir, "foreign");
        foreign.authorities = Some(dir.join("ca.pem"));
        let connected = Connection::connect(&address, &options(&foreign));
        assert!(!connected.is_ok_and(|mut client| client.call(&["PING"]).is_ok()));
        let events = audit::stop_and_read(&mut cluster);
        let handshakes = Vec::from_iter(events.iter().filter(|it| it["context"] == "tls"));
        assert!(matches!(handshakes[..], [it] if it["address"].is_string()), "{events:?}");
        assert_eq!(events.iter().filter(|it| it["result"] == "NOUSER").count(), 3);
    }
}
