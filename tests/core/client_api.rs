//! The Rust client as it was first released: a program that uses every public item of it. **Lines
//! are added here and never changed**: `src/client/lib.rs` says what may grow.
//!
//! It compiles, and that is the test. Nothing is called, as no cluster is there.

use std::borrow::Cow;
use std::collections::HashMap;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use nodesync::client::{
    Argument, Builder, Change, Changes, Client, ClientError, Command, Connection, Consistency,
    Error, FromReply, Message, Options, Pipeline, Reply, Result, Scan, SetOptions, Subscription,
    Transaction, encode,
};

#[test]
fn programs_of_the_first_release_compile() {
    let _: [fn(&Client) -> Result<()>; 4] = [calls, transactions, streams, pipelines];
    let _: fn() -> Result<Client> = clients;
    let _: fn() -> std::result::Result<(), Error> = connections;
    // Values that need no node.
    let mut bytes = Vec::new();
    encode(&["GET", "k"], &mut bytes);
    assert_eq!(bytes, b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n");
    assert_eq!((error_name(&Error::Refused("x".into())), variants()), ("refused", 7));
    assert_eq!(replies().len(), 10);
    let options = options();
    assert!(options.tls.is_none() && options.timeout == Duration::from_secs(1));
    assert_eq!(Temperature(21).bytes(), Cow::Borrowed(b"21"));
    assert_eq!(Temperature::from_reply(Reply::Integer(21)), Ok(Temperature(21)));
}

fn clients() -> Result<Client> {
    let nodes = ["db1:5000", "db2:5000"];
    Client::connect(nodes)?;
    Client::connect(nodes.map(String::from))?;
    Client::connect(nodes.iter().copied())?;
    Client::connect(vec!["db1:5000".to_owned()])?;
    Client::connect(std::env::args().skip(1))?;
    Client::connect(HashMap::from([("a", "db1:5000")]).into_values())?;
    generic(nodes)?;
    let builder: Builder = Client::builder()
        .password("secret")
        .login("app", "secret")
        .tls("ca.pem")
        .tls(PathBuf::from("ca.pem"))
        .certificate("app.pem", PathBuf::from("app.key"))
        .timeout(Duration::from_secs(3))
        .connect_timeout(Duration::from_secs(1))
        .connections(4);
    let client: Client = builder.clone().connect(nodes)?;
    let _ = (format!("{builder:?} {client:?}"), Consistency::default());
    Ok(client.with(Consistency::Eventual).idempotent())
}

fn generic(nodes: impl IntoIterator<Item = impl Into<String>>) -> Result<Client> {
    Client::connect(nodes)
}

fn calls(client: &Client) -> Result<()> {
    client.set("k", "v")?;
    client.set("k".to_owned(), 1)?;
    client.set(&b"k"[..], vec![1_u8])?;
    client.set(b"key", 1.5)?;
    client.set("k", 1_i32)?;
    client.set("k", 1_i64)?;
    client.set("k", (1_u32, 1_u64, 1_usize).0)?;
    let text: Option<String> = client.get("k")?;
    let bytes: Option<Vec<u8>> = client.get("k")?;
    let numbers: Vec<Option<i64>> = client.mget(["a", "b"])?;
    let options: SetOptions = SetOptions::new()
        .if_absent()
        .if_present()
        .if_equal("old")
        .expire_in(Duration::from_secs(1))
        .keep_ttl();
    let was_set: bool = client.set_with("k", "v", options.clone())?;
    let was_there: bool = client.del("k")? && client.del_if_equal("k", "v")?;
    let sum: i64 = client.incr_by("k", 1)?;
    let is_there: bool = client.exists("k")? && client.expire("k", Duration::from_secs(1))?;
    let left: Option<Duration> = client.ttl("k")?;
    client.publish("channel", "hello")?;
    let keys: Scan<String> = client.scan("user:*");
    let keys: Result<Vec<String>> = keys.collect();
    let command: Command = Command::new("APPEND").arg("k").args(["v"]);
    let (length, ()): (i64, ()) = (client.run(command)?, client.run(Command::read("PING"))?);
    let tuple: (i32, u32, u64, usize, f64, bool) = client.run(Command::read("MGET"))?;
    let _ = (text, bytes, numbers, was_set, was_there, sum, is_there, left, keys, length, tuple);
    Ok(())
}

fn pipelines(client: &Client) -> Result<()> {
    let mut pipeline: Pipeline = client.pipeline();
    pipeline.set("k", "v").get("k").del("k").incr_by("n", 1).add(&Command::new("PING"));
    let _: Vec<Result<Reply>> = pipeline.results();
    let _: ((), Option<String>, bool, i64, Reply) = pipeline.run()?;
    Ok(())
}

fn transactions(client: &Client) -> Result<()> {
    let body = |tx: &mut Transaction<'_>| {
        let old: Option<i64> = tx.get("k")?;
        tx.set("k", old.unwrap_or(0) + 1);
        tx.del("gone");
        tx.incr_by("n", 1);
        tx.add(&Command::new("PERSIST").arg("k"));
        Ok(old)
    };
    let _: Option<i64> = client.transaction(["k"], body)?;
    Ok(())
}

fn streams(client: &Client) -> Result<()> {
    let mut subscription: Subscription = client.subscribe(["news"])?;
    let _: Option<Message> = subscription.next_within(Duration::from_secs(1))?;
    let _: u64 = subscription.interruptions();
    for message in subscription {
        let Message { channel, payload } = message?;
        let _ = Message { channel, payload };
    }
    let mut changes: Changes = client.changes(Some(7))?.matching("user:*");
    let _: (Option<Change>, u64) = (changes.next_within(Duration::ZERO)?, changes.position());
    let changes: Changes = changes.with_commands();
    let _: &[Vec<Vec<u8>>] = changes.commands();
    for change in changes {
        let Change { index, event, key, value, expires_at } = change?;
        let expires_at: Option<SystemTime> = expires_at;
        let _ = Change { index, event, key, value, expires_at };
    }
    Ok(())
}

fn connections() -> std::result::Result<(), Error> {
    let mut connection = Connection::connect("db1:5000", &options())?;
    connection.set_timeout(Duration::from_secs(1));
    let _: bool = connection.call(&["SET", "k", "v"])?.is_ok();
    let _: Vec<Reply> = connection.pipeline(&[vec!["GET", "k"]])?;
    connection.send(b"*1\r\n$4\r\nPING\r\n")?;
    if connection.wait(Duration::from_secs(1))? {
        let _: Reply = connection.receive()?;
    }
    let _: bool = connection.is_idle();
    Ok(())
}

/// Every field, so that another one would be an error.
fn options() -> Options {
    let _ = Options { resp3: true, ..Options::default() };
    Options {
        user: None,
        password: Some("secret".into()),
        tls: None,
        resp3: false,
        connect_timeout: Duration::from_secs(1),
        timeout: Duration::from_secs(1),
        reply_bytes_max: 1 << 20,
    }
}

/// Every variant, so that another one would be an error.
fn error_name(error: &Error) -> &'static str {
    match error {
        Error::NotSent(error) | Error::Lost(error) => {
            let _: &io::Error = error;
            "lost"
        }
        Error::Refused(_) => "refused",
    }
}

fn variants() -> usize {
    let errors = [
        ClientError::Unavailable("x".into()),
        ClientError::Unknown("x".into()),
        ClientError::Refused("x".into()),
        ClientError::Conflict { attempts: 1 },
        ClientError::Compacted { oldest: 1 },
        ClientError::Unexpected("x".into()),
        ClientError::Settings("x".into()),
    ];
    let is_known = |error: &&ClientError| match error {
        ClientError::Unavailable(text)
        | ClientError::Unknown(text)
        | ClientError::Refused(text)
        | ClientError::Unexpected(text)
        | ClientError::Settings(text) => !text.is_empty(),
        ClientError::Conflict { attempts } => *attempts > 0 && !error.may_be_done(),
        ClientError::Compacted { oldest } => *oldest > 0,
    };
    errors.iter().filter(is_known).count()
}

fn replies() -> Vec<Reply> {
    let replies = vec![
        Reply::Simple("OK".into()),
        Reply::Error("ERR".into()),
        Reply::Integer(1),
        Reply::Bulk(b"v".into()),
        Reply::Nil,
        Reply::Array(vec![]),
        Reply::Map(vec![]),
        Reply::Double(1.5),
        Reply::Boolean(true),
        Reply::BigNumber("1".into()),
    ];
    let _: Option<&str> = replies[0].error();
    replies
        .into_iter()
        .filter(|reply| match reply {
            Reply::Simple(_) | Reply::Error(_) | Reply::Integer(_) | Reply::Bulk(_) => true,
            Reply::Nil | Reply::Array(_) | Reply::Map(_) | Reply::Double(_) => true,
            Reply::Boolean(_) | Reply::BigNumber(_) => true,
        })
        .collect()
}

/// A type of the program.
#[derive(Debug, PartialEq)]
struct Temperature(i64);

impl Argument for Temperature {
    fn bytes(&self) -> Cow<'_, [u8]> {
        Cow::Owned(self.0.to_string().into_bytes())
    }
}

impl FromReply for Temperature {
    fn from_reply(reply: Reply) -> Result<Temperature> {
        i64::from_reply(reply).map(Temperature)
    }
}
