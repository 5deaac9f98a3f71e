//! The servers that hold the keys of `import --from-redis` or `compare`: the named one, or all
//! masters of its Redis Cluster. A server answers SCAN for its own keys, however few of them it
//! has. So the source is examined before its keys are read, and again after that.

use std::path::PathBuf;

use clap::Args;
use nodesync_base::types::groups::{SlotRange, SlotSet};
use nodesync_base::types::join_host_port;
use nodesync_client::{Connection, Options, Reply};
use nodesync_node::config::{TlsFileArgs, read_password};

use super::Failure;
use super::info::Info;
use super::reply::strings;

/// The servers of a source.
pub struct Servers {
    /// The address that the operator has named.
    named: String,
    /// The login and the timeouts of each new connection.
    pub options: Options,
    state: State,
}

/// The state of a source.
#[derive(Debug, PartialEq, Eq)]
enum State {
    /// One server has all keys.
    Single,
    /// A replica has the keys that its master had when their link broke.
    CutOff,
    /// A replica refuses INFO, so the state of its link is unknown.
    UncheckedReplica,
    /// These masters share the slots.
    Cluster(Vec<Master>),
}

/// A master in the reply to CLUSTER NODES.
#[derive(Debug, PartialEq, Eq)]
struct Master {
    address: String,
    /// True in the line of the node that answers.
    is_myself: bool,
    /// Its configuration epoch, which grows when it takes slots over.
    epoch: String,
    slots: SlotSet,
    /// A slot that it is migrating or importing. A node reports that only of itself.
    open_slot: Option<String>,
}

/// A tool's login at the server of `--from-redis`.
#[derive(Debug, Args)]
pub struct SourceLoginArgs {
    /// ACL user at the source
    #[arg(long, value_name = "USER", requires = "from_password_file")]
    from_user: Option<String>,

    /// File whose first line is the source's password
    #[arg(long, value_name = "FILE", requires = "from_redis")]
    from_password_file: Option<PathBuf>,

    /// Connect to the source by TLS, and trust these certificate authorities
    #[arg(long, value_name = "FILE", requires = "from_redis")]
    from_tls_ca_cert_file: Option<PathBuf>,

    /// Certificate to present to the source, which Redis demands by default
    #[arg(long, value_name = "FILE")]
    #[arg(requires = "from_tls_key_file", requires = "from_tls_ca_cert_file")]
    from_tls_cert_file: Option<PathBuf>,

    /// Private key of that certificate
    #[arg(long, value_name = "FILE", requires = "from_tls_cert_file")]
    from_tls_key_file: Option<PathBuf>,
}

impl SourceLoginArgs {
    /// The options of a connection with this login.
    pub fn options(&self) -> Result<Options, Failure> {
        let tls = [&self.from_tls_ca_cert_file, &self.from_tls_cert_file, &self.from_tls_key_file];
        login(&self.from_user, &self.from_password_file, tls)
    }
}

/// The options for a server that is not the cluster of `--node`, from its flags. `tls_files` are
/// the authorities, the certificate and its key.
pub fn login(
    user: &Option<String>,
    password_file: &Option<PathBuf>,
    tls_files: [&Option<PathBuf>; 3],
) -> Result<Options, Failure> {
    let password = read_password(None, password_file.clone()).map_err(Failure::config)?;
    let options = TlsFileArgs::of(tls_files).options().map_err(Failure::config)?;
    Ok(Options { user: user.clone(), password, ..options })
}

impl Servers {
    /// Examines the server at `address`. Fails if a copy would certainly lack keys.
    pub fn find(address: &str, options: Options) -> Result<Servers, Failure> {
        let mut servers = Servers { named: address.to_owned(), options, state: State::Single };
        servers.state = servers.examine()?;
        Ok(servers)
    }

    /// True for a Redis Cluster.
    pub fn is_cluster(&self) -> bool {
        matches!(self.state, State::Cluster(_))
    }

    /// The address of each server, with its slots.
    pub fn shards(&self) -> Vec<(String, SlotSet)> {
        match &self.state {
            State::Single | State::CutOff | State::UncheckedReplica => {
                vec![(self.named.clone(), SlotSet::of(SlotRange::ALL))]
            }
            State::Cluster(masters) => {
                masters.iter().map(|it| (it.address.clone(), it.slots.clone())).collect()
            }
        }
    }

    /// True if the source is not in the state in which it was found.
    pub fn has_changed(&self) -> Result<bool, Failure> {
        Ok(self.examine()? != self.state)
    }

    /// Connects to one of them.
    pub fn connect(&self, address: &str) -> Result<Connection, Failure> {
        Connection::connect(address, &self.options).map_err(Failure::connection(address))
    }

    /// Names the source's ACL users, which no import brings. A copy of keys needs no right to list
    /// them, so a refusal is no failure.
    pub fn warn_of_users(&self) {
        let Ok(mut server) = self.connect(&self.named) else { return };
        // Every server has `default`.
        if let Ok(Reply::Array(users)) = server.call(&["ACL", "USERS"])
            && users.len() > 1
        {
            let names: Vec<_> = strings(&users).map(|it| it.escape_ascii().to_string()).collect();
            eprintln!("warning: settings and ACL users stay behind: {}", names.join(", "));
        }
    }

    /// After the copy: the reason why it may lack keys, if there is one.
    pub fn doubt(&self) -> Option<String> {
        let why = match self.examine() {
            Err(failure) => failure.text,
            Ok(state) if state == State::CutOff || self.state == State::CutOff => {
                format!("{} is a replica that has lost the link to its master", self.named)
            }
            Ok(state) if [&state, &self.state].contains(&&State::UncheckedReplica) => format!(
                "{} is a replica, and without INFO its link to its master cannot be checked: \
                 allow INFO, or import from the master",
                self.named
            ),
            Ok(state) if state != self.state => "slots have moved meanwhile: import again".into(),
            Ok(_) => return None,
        };
        Some(format!("keys may be missing: {why}"))
    }

    fn examine(&self) -> Result<State, Failure> {
        let named = self.named.as_str();
        let info = Info::ask(&mut self.connect(named)?).map_err(Failure::connection(named))?;
        let Some(info) = info else { return self.examine_without_info() };
        // Each NodeSync node answers for its whole cluster, or refuses.
        if info.field("nodesync_version").is_some() {
            return Ok(State::Single);
        }
        if info.field("cluster_enabled") == Some("1") {
            return self.cluster(self.masters_by(named)?.map_err(|error| refuses(named, &error))?);
        }
        // Only a replica has a link.
        if info.field("master_link_status").is_none_or(|status| status == "up") {
            return Ok(State::Single);
        }
        // Redis reports -1 for a link that has never been up.
        if info.field("master_link_down_since_seconds") == Some("-1") {
            return Err(Failure::refused(format!(
                "{named} is a replica that has not synchronized with its master since its start: \
                 wait for that, or import from the master. To take the keys that it has, send it \
                 REPLICAOF NO ONE"
            )));
        }
        Ok(State::CutOff)
    }

    /// Examines a proxy, or a server whose user lacks the right to INFO. Every user may send HELLO.
    fn examine_without_info(&self) -> Result<State, Failure> {
        let named = self.named.as_str();
        let hello = self.connect(named)?.call(&["HELLO", "2"]);
        let Reply::Array(fields) = hello.map_err(Failure::connection(named))? else {
            // A proxy knows neither HELLO nor CLUSTER. Redis before version 6 knows only CLUSTER.
            return self.masters_by(named)?.map_or(Ok(State::Single), |it| self.cluster(it));
        };
        let has_field = |name: &str, value: &str| {
            let field = [name, value].map(|text| Reply::Bulk(text.into()));
            fields.chunks(2).any(|pair| pair == field)
        };
        if has_field("mode", "cluster") {
            return self.cluster(self.masters_by(named)?.map_err(|error| refuses(named, &error))?);
        }
        Ok(if has_field("role", "replica") { State::UncheckedReplica } else { State::Single })
    }

    /// Asks each of the listed masters for its own slots, which together must be all.
    fn cluster(&self, listed: Vec<Master>) -> Result<State, Failure> {
        let (mut masters, mut unowned) = (Vec::new(), SlotSet::of(SlotRange::ALL));
        for Master { address, slots, .. } in listed.into_iter().filter(|it| !it.slots.is_empty()) {
            let lacking = |failure: Failure| {
                let text = format!("cannot read the master of slots {slots}: {}", failure.text);
                Failure { text, ..failure }
            };
            let told = self.masters_by(&address).map_err(lacking)?;
            let told = told.map_err(|error| lacking(refuses(&address, &error)))?;
            // A master that has become a replica owns nothing.
            let Some(master) = told.into_iter().find(|master| master.is_myself) else { continue };
            // The keys of such a slot are in two masters, and pass between them unseen.
            if let Some(slot) = &master.open_slot {
                return Err(Failure::refused(format!(
                    "{address} is moving slot {slot}: wait for the end of the resharding"
                )));
            }
            unowned = unowned.without(&master.slots);
            masters.push(master);
        }
        if !unowned.is_empty() {
            let named = &self.named;
            return Err(Failure::refused(format!("{named} knows no master of slots {unowned}")));
        }
        masters.sort_by(|one, other| one.address.cmp(&other.address));
        Ok(State::Cluster(masters))
    }

    /// The masters that the node at `address` lists, or its error reply.
    fn masters_by(&self, address: &str) -> Result<Result<Vec<Master>, String>, Failure> {
        let reply = self.connect(address)?.call(&["CLUSTER", "NODES"]);
        Ok(match reply.map_err(Failure::connection(address))? {
            Reply::Bulk(text) => {
                let text = String::from_utf8_lossy(&text);
                Ok(text.lines().filter_map(|line| Master::parse(line, address)).collect())
            }
            Reply::Error(text) => Err(text),
            other => Err(format!("{other:?}")),
        })
    }
}

impl Master {
    /// Reads a line from the node at `asked`; `None` for a replica. Its form is
    /// `id ip:port@bus[,hostname] flags master ping pong epoch link slot…`.
    fn parse(line: &str, asked: &str) -> Option<Master> {
        let words: Vec<&str> = line.split(' ').collect();
        let [_, address, flags, _, _, _, epoch, _, listed @ ..] = &words[..] else { return None };
        let has_flag = |name| flags.split(',').any(|flag| flag == name);
        let (host, port) = address.split(['@', ',']).next()?.rsplit_once(':')?;
        // A node that has met no other one does not know its own address.
        let address =
            if has_flag("myself") { asked.to_owned() } else { join_host_port(host, port) };
        let mut slots = SlotSet::default();
        listed.iter().flat_map(|word| word.parse()).for_each(|range| slots.set(range, true));
        // `[7->-id]` is a slot on its way out, `[7-<-id]` one on its way in.
        let open = listed.iter().find_map(|word| word.strip_prefix('[')?.split('-').next());
        has_flag("master").then(|| Master {
            address,
            is_myself: has_flag("myself"),
            epoch: (*epoch).to_owned(),
            slots,
            open_slot: open.map(str::to_owned),
        })
    }
}

fn refuses(address: &str, error: &str) -> Failure {
    Failure::reply(&format!("{address} refuses CLUSTER NODES"), error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_master_has_the_address_that_a_client_can_dial() {
        let address = |node: &str| {
            let master = Master::parse(&format!("id {node} - 0 0 3 connected 0-9 12"), "asked:1")?;
            assert_eq!(master.slots.to_string(), "0-9,12");
            Some(master.address)
        };
        assert_eq!(address("127.0.0.1:7000@17000,name master").unwrap(), "127.0.0.1:7000");
        assert_eq!(address("::1:7000@17000 master,fail?").unwrap(), "[::1]:7000");
        assert_eq!(address(":7000@17000 myself,master").unwrap(), "asked:1");
        assert_eq!(address("127.0.0.1:7000@17000 slave"), None);
    }
}
