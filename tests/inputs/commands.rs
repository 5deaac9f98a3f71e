//! The arguments of commands, from a connection to a real store. An input has a request in each
//! line, with blanks between its words and `~` for a blank within one. So damage never breaks the
//! framing, as it mostly does in `session.rs`.
//!
//! - Each request gets one well-formed reply.
//! - A store whose values are on disk gives the same replies.

use nodesync::protocol::Limits;

use super::driven::{Driven, replies, request};
use super::{Case, Seeds};

pub fn run(case: &Case<'_>) -> bool {
    let mut clients = [(); 2].map(|()| Driven::new(Limits::default(), None));
    clients[1].node.force_cold();
    clients[1].node.store.borrow_mut().writer.want_subkeys(true);
    for client in &clients {
        client.node.store.borrow_mut().writer.derive_indexes();
    }
    let mut is_accepted = true;
    for line in case.bytes.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
        let [warm, cold] = clients.each_mut().map(|client| ask(client, line));
        assert_eq!(warm, cold, "{}", line.escape_ascii());
        if clients[0].closed {
            return false;
        }
        assert_eq!(warm.len(), 1, "{}: {warm:?}", line.escape_ascii());
        is_accepted &= !warm[0].starts_with('-');
    }
    is_accepted
}

fn ask(client: &mut Driven, line: &[u8]) -> Vec<String> {
    let with_blanks = |word: &[u8]| Vec::from_iter(word.split(|byte| *byte == b'~')).join(&b' ');
    let words = Vec::from_iter(line.split(|byte| *byte == b' ').map(with_blanks));
    client.receive(&request(&Vec::from_iter(words.iter().map(Vec::as_slice))));
    client.serve();
    replies(&std::mem::take(&mut client.output), client.protocol())
}

/// The sound inputs are plain text, so the corpus is their only copy.
pub fn seeds() -> Seeds {
    let target = super::TARGETS.iter().find(|target| target.name == "commands").unwrap();
    super::corpus(target).into_iter().filter(|(name, _)| !name.starts_with("found")).collect()
}
