//! RESP as the simulated clients write and read it.

use crate::linearizability::Seen;

/// A request in RESP, from its words.
pub fn encoded(line: &str) -> Vec<u8> {
    let count = line.split(' ').count();
    let mut text = String::with_capacity(line.len() + 16 * count);
    let mut digits = itoa::Buffer::new();
    text.extend(["*", digits.format(count), "\r\n"]);
    for word in line.split(' ') {
        text.extend(["$", digits.format(word.len()), "\r\n", word, "\r\n"]);
    }
    text.into_bytes()
}

/// Appends a request in RESP.
pub fn encode(words: impl Iterator<Item = Vec<u8>>, out: &mut Vec<u8>) {
    let words: Vec<Vec<u8>> = words.collect();
    out.extend(format!("*{}\r\n", words.len()).bytes());
    for word in words {
        out.extend(format!("${}\r\n", word.len()).bytes());
        out.extend(word);
        out.extend_from_slice(b"\r\n");
    }
}

/// The first reply and its length, if all of it has come. `Err` is an error reply.
pub fn parse(bytes: &[u8]) -> Option<(Result<Seen, String>, usize)> {
    let end = bytes.windows(2).position(|pair| pair == b"\r\n")?;
    let line = std::str::from_utf8(&bytes[1..end]).ok()?;
    let len = end + 2;
    let reply = match bytes[0] {
        b'+' => Ok(Seen::Done),
        b':' => line.parse().map(Seen::Integer).map_err(|_| line.to_owned()),
        b'$' if line == "-1" => Ok(Seen::Nil),
        b'$' => {
            let value_len: usize = line.parse().ok()?;
            let value = bytes.get(len..len + value_len)?;
            bytes.get(len + value_len..len + value_len + 2)?;
            return Some((Ok(Seen::Value(value.to_vec())), len + value_len + 2));
        }
        b'*' if line == "-1" => Ok(Seen::Nil),
        b'*' => {
            let mut items = Vec::new();
            let mut end = len;
            for _ in 0..line.parse::<usize>().ok()? {
                let (item, len) = parse(&bytes[end..])?;
                end += len;
                items.push(item);
            }
            let item = |item: Result<Seen, String>| match item {
                Err(error) if error.starts_with("WRONGTYPE ") => Ok(Seen::Failed),
                item => item,
            };
            return Some((
                items.into_iter().map(item).collect::<Result<_, _>>().map(Seen::List),
                end,
            ));
        }
        _ => Err(line.to_owned()),
    };
    Some((reply, len))
}

/// Takes the first `count` replies out of these bytes, if all of them have come.
pub fn take_all(bytes: &mut Vec<u8>, count: usize) -> Option<Vec<Result<Seen, String>>> {
    let mut replies = Vec::new();
    let mut end = 0;
    for _ in 0..count {
        let (reply, len) = parse(&bytes[end..])?;
        replies.push(reply);
        end += len;
    }
    bytes.drain(..end);
    Some(replies)
}
