//! Makes a Redis without modules answer some requests as one with modules has answered them.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;

use crate::common::client::request;

/// Requests, each with its reply as an expression of Lua.
pub type Recorded = &'static [(&'static str, &'static str)];

/// An index with synonyms and PHONETIC, and one that NodeSync cannot hold.
pub const SEARCH: Recorded = &[
    ("INFO commandstats", r"'cmdstat_FT.SYNDUMP:calls=1\ncmdstat_FT.DEBUG:calls=2,usec=4'"),
    ("FT._LIST", "{{ok='books'}, {ok='shapes'}}"),
    ("FT.INFO books", "{'attributes', {{'identifier','t','attribute','t','type','TEXT'}}}"),
    ("FT.INFO shapes", "{'attributes', {{'identifier','s','attribute','s','type','SOLID'}}}"),
    ("FT.EXPLAIN books @t:johnn", "'@t:UNION { @t:johnn @t:<JN(expanded) }'"),
    ("FT.SYNDUMP books", "{'tome', {'g'}, 'volume', {'g'}}"),
    ("FT.SYNDUMP shapes", "{}"),
    ("FT.CONFIG GET DEFAULT_DIALECT", "{{{ok='DEFAULT_DIALECT'}, '2'}}"),
];

/// The port of a proxy for the Redis at `port`. Each word of a request must be one line of text.
pub fn start(port: u16, recorded: Recorded) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let own_port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            thread::spawn(move || relay(client, port, recorded));
        }
    });
    own_port
}

fn relay(client: TcpStream, port: u16, recorded: Recorded) -> io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", port))?;
    let (mut replies, mut to_client) = (server.try_clone()?, client.try_clone()?);
    thread::spawn(move || io::copy(&mut replies, &mut to_client));
    let mut lines = BufReader::new(client).lines().map_while(Result::ok);
    while let Some(count) = lines.find_map(|line| line.strip_prefix('*')?.parse::<usize>().ok()) {
        let words: Vec<String> = (0..count).filter_map(|_| lines.nth(1)).collect();
        // Redis itself returns the recorded reply, which so keeps its place in a pipeline.
        server.write_all(&match recorded.iter().find(|(asked, _)| *asked == words.join(" ")) {
            Some((_, reply)) => request(&["EVAL", &format!("return {reply}"), "0"]),
            None => request(&words),
        })?;
    }
    server.shutdown(Shutdown::Both)
}
