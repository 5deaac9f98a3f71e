//! The work of a command does not grow with the clients and users that it does not touch.
//!
//! A real node serves the other clients by TCP. The measured client runs on the test's thread,
//! where the steps and allocations are counted. `/metrics` and the health checks read INFO.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use clap::Parser;
use nodesync::allocations;
use nodesync::config::{Config, NodeArgs};
use nodesync::node::{InboxClient, InboxNext, Node};
use nodesync::service::{Answer, Inbox, Ticket};
use nodesync::values::steps;

/// The numbers of other clients. Each has its own user, and blocks on its own key.
const SIZES: [usize; 2] = [30, 300];

const COMMANDS: [&str; 10] = [
    "INFO",
    "INFO everything",
    "CLIENT INFO",
    "CLIENT LIST ID 5 7",
    "CLIENT KILL ID 99999",
    "CLIENT UNBLOCK 99999",
    "CLIENT UNPAUSE",
    "CONFIG RESETSTAT",
    "ACL GETUSER user1",
    "AUTH user1 secret",
];

struct Answers(Sender<(Ticket, Answer)>);

impl Inbox for Answers {
    fn put(&self, ticket: Ticket, answer: Answer) -> bool {
        self.0.send((ticket, answer)).unwrap();
        false
    }

    fn wake(&self) {}
}

struct MeasuredClient {
    client: InboxClient,
    inbox: Arc<dyn Inbox>,
    answers: Receiver<(Ticket, Answer)>,
}

fn request(line: &str) -> String {
    let words = Vec::from_iter(line.split(' ').map(|it| format!("${}\r\n{it}\r\n", it.len())));
    format!("*{}\r\n{}", words.len(), words.concat())
}

impl MeasuredClient {
    fn call(&mut self, line: &str) -> String {
        let request = request(line);
        self.client.space()[..request.len()].copy_from_slice(request.as_bytes());
        self.client.filled(request.len());
        while let InboxNext::Answer(_) = self.client.step(&self.inbox) {
            let (ticket, answer) = self.answers.recv().unwrap();
            self.client.answered(ticket, answer);
        }
        String::from_utf8(self.client.take_output()).unwrap()
    }

    /// The steps and the allocated bytes of a command.
    fn count(&mut self, line: &str) -> [u64; 2] {
        let (before, mut reply) = (steps::counted(), String::new());
        let allocated = allocations::measure(|| reply = self.call(line)).total;
        assert!(!reply.is_empty() && !reply.starts_with('-'), "{line}: {reply}");
        [steps::counted() - before, allocated as u64]
    }
}

/// Connects a client that makes its user, logs in, and blocks.
fn blocked_client(address: SocketAddr, number: usize) -> TcpStream {
    let mut stream = BufReader::new(TcpStream::connect(address).unwrap());
    let user = format!("user{number}");
    for line in [format!("ACL SETUSER {user} on >secret ~* +@all"), format!("AUTH {user} secret")] {
        // A new node takes users only once it has its feature level.
        let mut reply = String::new();
        while reply != "+OK\r\n" {
            assert!(reply.is_empty() || reply.starts_with("-LOADING"), "{line}: {reply}");
            reply.clear();
            stream.get_mut().write_all(request(&line).as_bytes()).unwrap();
            assert!(stream.read_line(&mut reply).unwrap() > 0);
        }
    }
    stream.get_mut().write_all(request(&format!("BLPOP jobs{number} 0")).as_bytes()).unwrap();
    stream.into_inner()
}

#[test]
fn no_command_visits_the_other_clients_or_users() {
    let scratch = tempfile::tempdir().unwrap();
    let words =
        ["nodesync", "1", "--maxclients-per-user=2", "--dir", scratch.path().to_str().unwrap()];
    let config = Config::new(NodeArgs::try_parse_from(words).unwrap()).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let node = Node::start_on(listener, config, Arc::default()).unwrap();
    let mut others = Vec::new();
    let [few, many] = SIZES.map(|size| {
        others.extend((others.len()..size).map(|number| blocked_client(address, number)));
        let (sender, answers) = channel();
        let client = node.external_client(address).unwrap();
        let mut measured = MeasuredClient { client, inbox: Arc::new(Answers(sender)), answers };
        while !measured.call("INFO clients").contains(&format!("total_blocking_keys:{size}\r")) {
            std::thread::yield_now();
        }
        // The first calls grow the connection's buffers.
        for line in COMMANDS {
            measured.count(line);
        }
        COMMANDS.map(|line| measured.count(line))
    });
    for (line, (few, many)) in COMMANDS.iter().zip(few.iter().zip(many)) {
        println!("{line}: {few:?} beside {} clients, {many:?} beside {}", SIZES[0], SIZES[1]);
        // The texts of numbers get longer, and a string that outgrows its capacity doubles.
        assert!(many[0] <= few[0] + 30 && many[1] <= few[1] * 3 / 2 + 1024, "{line}");
    }
    node.stop().unwrap();
}
