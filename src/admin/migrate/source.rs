//! One server of a migration: the source, one of its replicas, or a member of the cluster.

use std::time::{Duration, Instant};

use nodesync_base::types::join_host_port;
use nodesync_client::{Connection, Options, Reply};
use nodesync_commands::rdb::Format;
use nodesync_node::config::ConnectionInfo;
use nodesync_protocol::psync::{self, Position, without_arguments};

use crate::admin::failure::Failure;
use crate::admin::info::{Info, part};
use crate::admin::reconnect;
use crate::admin::reply::{bytes, field, items, number, strings};
use crate::admin::servers::Servers;

/// Each Sentinel subscribes to this channel, and names its master there every two seconds.
const HELLO_CHANNEL: &str = "__sentinel__:hello";

/// Those two seconds, and one in which a Sentinel notices that its promotion has succeeded.
const HELLO_WAIT: Duration = Duration::from_secs(3);

/// The name of the connections over which runs change their Redis.
const CONNECTION_NAME: &str = "nodesync-migrate";

/// A Redis, a Valkey or a node.
pub struct Server {
    pub address: String,
    pub login: Options,
    pub connection: Connection,
    /// Its INFO at the beginning of the connection, which identifies the process.
    pub identity: Info,
    /// True if later runs must find its connections: see [`Server::close_other_connections`].
    is_changed: bool,
    /// True if the connection has been replaced since the latest call of that function.
    has_new_connection: bool,
}

impl Server {
    /// Connects and logs in. Reads at a node are strong, whatever its default is.
    pub fn connect(address: &str, login: &Options) -> Result<Server, Failure> {
        let connection =
            Connection::connect(address, login).map_err(Failure::connection(address))?;
        let (address, login) = (address.to_owned(), login.clone());
        let (identity, is_changed, has_new_connection) = Default::default();
        let mut server =
            Server { address, login, connection, identity, is_changed, has_new_connection };
        let identity = server.info()?;
        if identity.field("nodesync_version").is_some() {
            server.send(&["CONSISTENCY", "STRONG"])?;
        }
        Ok(Server { identity, ..server })
    }

    /// Sends an idempotent command. A server that has restarted has lost its fence, so a closed
    /// connection is replaced only by one to the same process.
    pub fn send(&mut self, words: &[&str]) -> Result<Reply, Failure> {
        let reopen = || {
            let run_id = self.identity.field("run_id")?;
            let server = Server::connect(&self.address, &self.login).ok();
            let mut server = server.filter(|it| it.identity.field("run_id") == Some(run_id))?;
            if self.is_changed {
                server.connection.call(&["CLIENT", "SETNAME", CONNECTION_NAME]).ok()?;
                self.has_new_connection = true;
            }
            Some(server.connection)
        };
        let reply = reconnect::call(&mut self.connection, words, reopen);
        reply.map_err(Failure::connection(&self.address))
    }

    /// Sends an idempotent command. An error reply is a failure.
    pub fn call(&mut self, words: &[&str]) -> Result<Reply, Failure> {
        let reply = self.send(words)?;
        self.accepted(&words.join(" "), reply)
    }

    /// Sends a command that changes the server, and never over a new connection: a later run may
    /// have closed the former one. A failure quotes the first `shown` words.
    pub fn change(&mut self, words: &[&str], shown: usize) -> Result<(), Failure> {
        if self.has_new_connection {
            return Err(Failure::io(format!("{} has closed the connection", self.address)));
        }
        let reply = self.connection.call(words).map_err(Failure::connection(&self.address))?;
        self.accepted(&words[..shown].join(" "), reply).map(drop)
    }

    fn accepted(&self, command: &str, reply: Reply) -> Result<Reply, Failure> {
        match reply {
            Reply::Error(text) => {
                let context = format!("{} refuses {command}", self.address);
                Err(Failure::reply(&context, without_arguments(&text)))
            }
            reply => Ok(reply),
        }
    }

    /// Readies the connection for changes. Returns true if it is newer than the latest call of
    /// [`Server::close_other_connections`].
    pub fn reconnect(&mut self) -> Result<bool, Failure> {
        self.is_changed = true;
        // Its error is no obstacle: `close_other_connections` warns of a server without CLIENT.
        self.send(&["CLIENT", "SETNAME", CONNECTION_NAME])?;
        Ok(self.has_new_connection)
    }

    /// Closes the other connections of runs. Their commands may still wait in a buffer or a proxy.
    pub fn close_other_connections(&mut self) -> Result<(), Failure> {
        let lost = Failure::connection(&self.address);
        let asked = [vec!["CLIENT", "ID"], vec!["CLIENT", "LIST", "TYPE", "normal"]];
        let replies = self.connection.pipeline(&asked).map_err(lost)?;
        let list = String::from_utf8_lossy(bytes(replies.get(1)).unwrap_or_default());
        let (own, name) = (number(replies.first()), format!("name={CONNECTION_NAME}"));
        let named = list.lines().filter(|line| line.split(' ').any(|word| word == name));
        let ids = named.filter_map(|line| line.strip_prefix("id=")?.split(' ').next());
        let (own_ids, others): (Vec<_>, Vec<_>) = ids.partition(|id| id.parse().ok() == own);
        let mut are_closed = !own_ids.is_empty();
        for id in others {
            let reply = self.connection.call(&["CLIENT", "KILL", "ID", id]).map_err(lost)?;
            are_closed &= reply.error().is_none();
        }
        if !are_closed {
            eprintln!(
                "warning: {} refuses CLIENT, so a late command of an earlier run could still \
                 change it",
                self.address
            );
        }
        self.has_new_connection = false;
        Ok(())
    }

    /// The default sections of its INFO.
    pub fn info(&mut self) -> Result<Info, Failure> {
        Ok(Info::of(&self.call(&["INFO"])?).unwrap_or_default())
    }

    /// True if it has no key and no library of functions.
    pub fn is_empty(&mut self) -> Result<bool, Failure> {
        Ok(!self.info()?.has_keys() && items(&self.send(&["FUNCTION", "LIST"])?).is_empty())
    }

    /// The value of a setting.
    pub fn setting(&mut self, name: &str) -> Result<String, Failure> {
        let reply = self.call(&["CONFIG", "GET", name])?;
        Ok(String::from_utf8_lossy(bytes(field(&reply, name)).unwrap_or_default()).into_owned())
    }

    /// Sets the user and the password with which it logs in as a replica.
    pub fn set_master_login(&mut self, login: &Options) -> Result<(), Failure> {
        let [user, password] = [&login.user, &login.password].map(|it| it.as_deref().unwrap_or(""));
        self.change(&["CONFIG", "SET", "masterauth", password, "masteruser", user], 3)
    }

    /// True for a Valkey that names its version to its master, as it does from 8.0 on.
    pub fn is_valkey(&self) -> bool {
        self.major_version("valkey_version") >= Some(8)
    }

    /// The first number in this field of its INFO.
    pub fn major_version(&self, field: &str) -> Option<u32> {
        self.identity.field(field)?.split('.').next()?.parse().ok()
    }

    /// The format that a node would send it: see `psync::requests`.
    pub fn format_as_replica(&mut self) -> Format {
        match self.major_version("valkey_version") {
            Some(9..) => Format::Valkey9,
            None if self.setting("repl-rdb-channel").map_or(true, |it| it == "yes") => {
                Format::Redis74
            }
            _ => Format::Redis70,
        }
    }

    /// Its address and login, for a further connection.
    pub fn named(&self) -> ConnectionInfo {
        let (addresses, options) = (vec![self.address.clone()], self.login.clone());
        ConnectionInfo { addresses, options, database: 0, is_default: false }
    }

    /// Fails unless it serves replicas.
    pub fn check_psync(&mut self) -> Result<(), Failure> {
        // Without arguments PSYNC does nothing, and the error shows whether it exists.
        let command = "PSYNC";
        let reply = self.send(&[command])?;
        if reply.error().is_some_and(|text| text.starts_with("ERR unknown command")) {
            return Err(Failure::refused(psync::Error::NoReplication { command }.to_string()));
        }
        Ok(())
    }

    /// Fails if another master of its Redis Cluster has slots.
    pub fn refuse_shard(&self) -> Result<(), Failure> {
        let shards = Servers::find(&self.address, self.login.clone())?.shards();
        if shards.iter().any(|(address, _)| *address != self.address) {
            return Err(Failure::refused(psync::Error::Shard.to_string()));
        }
        Ok(())
    }

    /// Its INFO. Fails unless it is a Redis or Valkey that holds data.
    pub fn redis_info(&mut self) -> Result<Info, Failure> {
        let info = self.info()?;
        let refused = |why: &str| Err(Failure::refused(format!("{} {why}", self.address)));
        if info.field("sentinel_masters").is_some() {
            return refused("is a Sentinel: name its master, which SENTINEL MASTERS shows");
        }
        if info.field("nodesync_version").is_some() {
            return refused("is a NodeSync node: name the cluster with --node");
        }
        Ok(info)
    }

    /// The end of its replication stream. Fails unless it is a master.
    pub fn position(&mut self) -> Result<Position, Failure> {
        let info = self.redis_info()?;
        let refused = |why: &str| Err(Failure::refused(format!("{} {why}", self.address)));
        let offset = info.field("master_repl_offset").and_then(|offset| offset.parse().ok());
        let (Some(id), Some(offset)) = (info.field("master_replid"), offset) else {
            return refused("has no replication stream: copy it with nodesync import --from-redis");
        };
        if let Some(master) = master_of(&info) {
            return refused(&format!("is a replica: use --from-redis {master}"));
        }
        if info.field("master_failover_state").is_some_and(|state| state != "no-failover") {
            return refused("is in a FAILOVER: wait for its end");
        }
        Ok(Position { id: id.to_owned(), offset })
    }

    /// True if this replication id is its own, or that of the master from which it took over.
    pub fn continues(&mut self, id: &str) -> Result<bool, Failure> {
        let info = self.info()?;
        Ok([info.field("master_replid"), info.field("master_replid2")].contains(&Some(id)))
    }

    /// The address under which it knows its master. Fails unless it is a replica with this
    /// replication id.
    pub fn master_with(&mut self, id: &str) -> Result<String, Failure> {
        let info = self.info()?;
        master_of(&info).filter(|_| info.field("master_replid") == Some(id)).ok_or_else(|| {
            let address = &self.address;
            Failure::refused(format!("the source lists {address}, which is not in sync with it"))
        })
    }

    /// The addresses of the replicas that could be promoted.
    pub fn replicas(&mut self) -> Result<Vec<String>, Failure> {
        let address = |line: &str| {
            Some(join_host_port(part(line, "ip")?, part(line, "port").filter(|port| *port != "0")?))
        };
        let info = self.info()?;
        Ok(info.numbered("slave").filter_map(|(_, line)| address(line)).collect())
    }

    /// True if Sentinels watch it.
    pub fn has_sentinels(&mut self) -> Result<bool, Failure> {
        let subscribers = self.call(&["PUBSUB", "NUMSUB", HELLO_CHANNEL])?;
        Ok(number(items(&subscribers).get(1)) != Some(0))
    }

    /// The masters that its Sentinels name during [`HELLO_WAIT`]; none if it has no Sentinels.
    pub fn masters_of_sentinels(&mut self) -> Result<Vec<String>, Failure> {
        let mut masters = Vec::new();
        if !self.has_sentinels()? {
            return Ok(masters);
        }
        let mut listener = Server::connect(&self.address, &self.login)?;
        listener.call(&["SUBSCRIBE", HELLO_CHANNEL])?;
        let (started, lost) = (Instant::now(), Failure::connection(&self.address));
        while masters.is_empty() || started.elapsed() < HELLO_WAIT {
            if listener.connection.wait(HELLO_WAIT / 10).map_err(lost)? {
                masters.extend(master_in_hello(&listener.connection.receive().map_err(lost)?));
            }
            if started.elapsed() > self.login.timeout {
                return Err(Failure::refused("the Sentinels of the source name no master"));
            }
        }
        Ok(masters)
    }
}

/// The port of `HOST:PORT`.
pub fn port_of(address: &str) -> u16 {
    address
        .rsplit_once(':')
        .and_then(|(_, port)| port.parse().ok())
        .expect("each address has a port")
}

/// The address of a replica's master; `None` in the INFO of a master.
pub fn master_of(info: &Info) -> Option<String> {
    Some(join_host_port(info.field("master_host")?, info.field("master_port")?))
}

/// A hello is `ip,port,id,epoch` of the Sentinel, and then `name,ip,port,epoch` of its master.
fn master_in_hello(message: &Reply) -> Option<String> {
    let hello = str::from_utf8(strings(items(message)).nth(2)?).ok()?;
    let mut fields = hello.split(',').skip(5);
    Some(join_host_port(fields.next()?, fields.next()?))
}
