//! Replies as they come, and what two of them may differ in.

use std::fmt;
use std::io::{BufRead, Read};

use super::language::{Words, name};

/// A reply, with the character of its type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reply {
    /// A text, a number or an error.
    One(char, Vec<u8>),
    /// The names and values of a map stand one after the other.
    Many(char, Vec<Reply>),
    /// `$-1` or `*-1`
    Nil(char),
}

impl Reply {
    /// Reads the next one.
    pub fn read(from: &mut impl BufRead) -> Reply {
        let mut line = Vec::new();
        from.read_until(b'\n', &mut line).expect("a reply");
        let line = line.strip_suffix(b"\r\n").expect("a whole line");
        let (kind, content) = (char::from(line[0]), &line[1..]);
        let number = || str::from_utf8(content).unwrap().parse::<i64>().unwrap();
        let count = match kind {
            '$' | '=' | '!' | '*' | '~' | '>' => number(),
            '%' => 2 * number(),
            _ => return Reply::One(kind, without_sign(content.into())),
        };
        match (kind, u64::try_from(count)) {
            (_, Err(_)) => Reply::Nil(kind),
            ('$' | '=' | '!', Ok(len)) => {
                let mut text = Vec::new();
                from.take(len + 2).read_to_end(&mut text).expect("the text");
                text.truncate(len as usize);
                Reply::One(kind, without_registers(without_sign(text)))
            }
            (_, Ok(count)) => Reply::Many(kind, (0..count).map(|_| Reply::read(from)).collect()),
        }
    }

    pub fn is_error(&self) -> bool {
        matches!(self, Reply::One('-', _))
    }

    pub fn is_queued(&self) -> bool {
        matches!(self, Reply::One('+', text) if text == b"QUEUED")
    }

    pub fn items(&self) -> &[Reply] {
        if let Reply::Many(_, items) = self { items } else { &[] }
    }

    /// All texts and numbers in it.
    pub fn texts(&self) -> Vec<&[u8]> {
        match self {
            Reply::One('_', _) | Reply::Nil(_) => Vec::new(),
            Reply::One(_, text) => vec![text],
            Reply::Many(_, items) => items.iter().flat_map(Reply::texts).collect(),
        }
    }

    /// Its entries: texts, or with the width 2 fields with values and members with scores.
    pub fn entries(&self, width: usize) -> Vec<Vec<Vec<u8>>> {
        let entry = |texts: &[&[u8]]| texts.iter().map(|text| text.to_vec()).collect();
        self.texts().chunks(width).map(entry).collect()
    }

    /// The same reply without texts.
    pub fn form(&self) -> Reply {
        match self {
            Reply::One(kind, _) => Reply::One(*kind, Vec::new()),
            Reply::Many(kind, items) => Reply::Many(*kind, items.iter().map(Reply::form).collect()),
            Reply::Nil(kind) => Reply::Nil(*kind),
        }
    }
}

/// For people, without the end of a long one.
impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const ITEMS_MAX: usize = 20;
        match self {
            Reply::One(kind, text) => {
                write!(f, "{kind}{}", text[..text.len().min(100)].escape_ascii())
            }
            Reply::Many(kind, items) => {
                write!(f, "{kind}{}(", items.len())?;
                items.iter().take(ITEMS_MAX).try_for_each(|item| write!(f, " {item}"))?;
                f.write_str(" )")
            }
            Reply::Nil(kind) => write!(f, "{kind}-1"),
        }
    }
}

/// Large sorted sets of Redis know a negative zero, small ones do not.
fn without_sign(text: Vec<u8>) -> Vec<u8> {
    if text == b"-0" { b"0".into() } else { text }
}

/// Replaces the registers of a large HyperLogLog by their checksum (FNV-1a). Their 12 KB of bits
/// would fill the recordings, and tell a reader nothing.
fn without_registers(text: Vec<u8>) -> Vec<u8> {
    if !text.starts_with(b"HYLL") || text.len() < 100 {
        return text;
    }
    let (header, registers) = text.split_at(16);
    let checksum = registers.iter().fold(0xcbf2_9ce4_8422_2325_u64, |sum, byte| {
        (sum ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
    });
    let summary = format!("({} bytes with checksum {checksum:016x})", registers.len());
    [header, summary.as_bytes()].concat()
}

/// True if both replies say the same. Redis has given its reply `age` seconds earlier.
pub fn are_alike(command: &Words, own: &Reply, redis: &Reply, age: i64) -> bool {
    own == redis
        || in_order(command, own) == in_order(command, redis)
        || differ_in_time(&name(command), own, redis, age)
        || name(command) == "OBJECT" && is_same_encoding(own, redis)
        || name(command).starts_with("GEO") && differ_in_digits(own, redis)
        || name(command) == "GET" && differ_in_cached_count(own, redis)
        || [own, redis].iter().all(|reply| is_syntax_error_of_path(reply))
        || name(command) == "JSON.GET" && differ_in_order_of_paths(command, own, redis)
        || name(command) == "TDIGEST.INFO" && differ_in_merges(own, redis)
        || [own, redis].iter().all(|reply| is_syntax_error_of_query(reply))
        || name(command) == "FT.INFO" && without_sizes(own) == without_sizes(redis)
        || name(command) == "TS.INFO" && without_layout(own) == without_layout(redis)
        || name(command).starts_with("TS.") && differ_in_rounding(command, own, redis)
        || name(command) == "FT.PROFILE" && without_times(own) == without_times(redis)
        || differ_in_name_of_limit(own, redis)
        || name(command) == "XREADGROUP" && with_idle_hours(own) == with_idle_hours(redis)
        || name(command) == "COMMANDLOG" && without_origins(own) == without_origins(redis)
        || name(command) == "CLIENT" && clients(own).is_some() && clients(own) == clients(redis)
}

/// The reply to XREADGROUP CLAIM with its idle times in whole hours, up to a day.
fn with_idle_hours(reply: &Reply) -> Reply {
    let Reply::Many(kind, items) = reply else { return reply.clone() };
    let mut items: Vec<Reply> = items.iter().map(with_idle_hours).collect();
    if let [_, _, Reply::One(':', idle), Reply::One(':', _)] = &mut items[..] {
        let millis: i64 = str::from_utf8(idle).unwrap().parse().unwrap();
        *idle = millis.div_euclid(3_600_000).min(24).to_string().into();
    }
    Reply::Many(*kind, items)
}

/// The reply to COMMANDLOG GET with only the types of its times and addresses.
fn without_origins(reply: &Reply) -> Reply {
    let Reply::Many(kind, items) = reply else { return reply.clone() };
    let mut items: Vec<Reply> = items.iter().map(without_origins).collect();
    if let [_, time, _, Reply::Many(..), address, _] = &mut items[..] {
        (*time, *address) = (time.form(), address.form());
    }
    Reply::Many(*kind, items)
}

/// The type of a reply to CLIENT LIST, and the fields that its clients have chosen themselves.
fn clients(reply: &Reply) -> Option<(char, Vec<&str>)> {
    const COMPARED: [&str; 7] = ["name=", "flags=", "db=", "user=", "resp=", "lib-", "capa=r"];
    let Reply::One(kind @ ('$' | '='), text) = reply else { return None };
    let mut fields: Vec<&str> = str::from_utf8(text).ok()?.split_whitespace().collect();
    fields.retain(|field| COMPARED.iter().any(|start| field.starts_with(start)));
    fields.sort_unstable();
    (!fields.is_empty()).then_some((*kind, fields))
}

/// The reply to TS.INFO with only the form of the figures that depend on the layout in memory.
fn without_layout(reply: &Reply) -> Reply {
    let Reply::Many(kind, items) = reply else { return reply.clone() };
    let entry = |pair: &[Reply]| {
        let is_own = matches!(pair[0].texts()[..], [b"memoryUsage" | b"Chunks"]);
        [pair[0].clone(), if is_own { pair[1].form() } else { pair[1].clone() }]
    };
    Reply::Many(*kind, items.chunks(2).flat_map(entry).collect())
}

/// True if both have the same variances or time-weighted averages, but for their last digits.
fn differ_in_rounding(command: &Words, own: &Reply, redis: &Reply) -> bool {
    let rounds = |word: &Vec<u8>| [b"twa", b"std", b"var"].iter().any(|it| word.starts_with(*it));
    let number = |text: &[u8]| str::from_utf8(text).ok()?.parse::<f64>().ok();
    let is_same = |(own, redis): (&[u8], &[u8])| {
        let both = number(own).zip(number(redis));
        own == redis || both.is_some_and(|(a, b)| (a - b).abs() < 1e-14 * b.abs())
    };
    command.iter().any(rounds)
        && own.form() == redis.form()
        && own.texts().into_iter().zip(redis.texts()).all(is_same)
}

/// True if both refuse a long string, and each names its own setting.
fn differ_in_name_of_limit(own: &Reply, redis: &Reply) -> bool {
    let (Reply::One('-', own), Reply::One('-', redis)) = (own, redis) else { return false };
    String::from_utf8_lossy(redis).replace("proto-max-bulk-len", "--max-value-size").as_bytes()
        == &own[..]
}

/// True for an error whose further words depend on the tokens of the parser.
fn is_syntax_error_of_query(reply: &Reply) -> bool {
    matches!(reply, Reply::One('-', text) if text.starts_with(b"Syntax error at offset"))
}

/// The reply to FT.PROFILE with only the types of its times.
fn without_times(reply: &Reply) -> Reply {
    let Reply::Many(kind, items) = reply else { return reply.clone() };
    let mut items: Vec<Reply> = items.iter().map(without_times).collect();
    for at in 0..items.len() {
        if let [Reply::One(_, label), Reply::One(_, time), ..] = &mut items[at..]
            && label.to_ascii_lowercase().ends_with(b"time")
        {
            time.clear();
        }
    }
    Reply::Many(*kind, items)
}

/// The reply to FT.INFO with only the form of the figures that depend on the index's structure.
fn without_sizes(reply: &Reply) -> Reply {
    const COMPARED: [&str; 10] = [
        "index_name",
        "index_options",
        "index_definition",
        "attributes",
        "num_docs",
        "hash_indexing_failures",
        "indexing",
        "stopwords_list",
        "Index Errors",
        "field statistics",
    ];
    let Reply::Many(kind, items) = reply else { return reply.clone() };
    let entry = |pair: &[Reply]| {
        let is_compared = COMPARED.iter().any(|name| pair[0].texts() == [name.as_bytes()]);
        [pair[0].clone(), if is_compared { pair[1].clone() } else { pair[1].form() }]
    };
    Reply::Many(*kind, items.chunks(2).flat_map(entry).collect())
}

/// True for an error whose further words name the rules of the parser.
fn is_syntax_error_of_path(reply: &Reply) -> bool {
    matches!(reply, Reply::One('-', text) if text.starts_with(b"Error occurred on position"))
}

/// True if both have the same result for each of several paths, which Redis orders by chance.
fn differ_in_order_of_paths(command: &Words, own: &Reply, redis: &Reply) -> bool {
    let results = |reply: &Reply| {
        let Reply::One('$', text) = reply else { return None };
        let results: serde_json::Map<_, _> = serde_json::from_slice(text).ok()?;
        let are_paths = results.keys().all(|name| command.contains(&name.as_bytes().into()));
        are_paths.then_some((results, text.len()))
    };
    results(own).is_some_and(|own| Some(own) == results(redis))
}

/// True if both describe the same t-digest, whose buffer only Redis merges at each estimate.
fn differ_in_merges(own: &Reply, redis: &Reply) -> bool {
    let stable = |reply: &Reply| {
        let counts_merges = |name: &[u8]| {
            [&b"Merged"[..], b"Unmerged", b"Total"].iter().any(|start| name.starts_with(start))
        };
        let mut figures = reply.entries(2);
        figures.iter_mut().filter(|it| counts_merges(&it[0])).for_each(|it| it.truncate(1));
        (reply.form(), figures)
    };
    stable(own) == stable(redis)
}

/// True if both have the same coordinates, which Redis prints with 17 decimals before version 8.
fn differ_in_digits(own: &Reply, redis: &Reply) -> bool {
    let number = |text: &[u8]| str::from_utf8(text).ok()?.parse::<f64>().ok();
    let is_same = |(own, redis): (&[u8], &[u8])| {
        own == redis || number(own).zip(number(redis)).is_some_and(|(a, b)| (a - b).abs() < 1e-16)
    };
    own.form() == redis.form() && own.texts().into_iter().zip(redis.texts()).all(is_same)
}

/// True if both are the same HyperLogLog, in which only Redis's PFCOUNT leaves its result.
fn differ_in_cached_count(own: &Reply, redis: &Reply) -> bool {
    let (Reply::One('$', own), Reply::One('$', redis)) = (own, redis) else { return false };
    own.starts_with(b"HYLL") && own.get(..8) == redis.get(..8) && own.get(16..) == redis.get(16..)
}

/// The reply with its items sorted if Redis gives them in any order.
fn in_order(command: &Words, reply: &Reply) -> Reply {
    let name = name(command);
    let with_values = match &name[..] {
        "HSCAN" if command.iter().any(|word| word == b"NOVALUES") => false,
        "HGETALL" | "HSCAN" | "ZSCAN" => true,
        // In RESP3 each pair is an item.
        "HRANDFIELD" | "ZRANDMEMBER" => {
            command.len() > 3 && !matches!(reply.items(), [Reply::Many(..), ..])
        }
        "SMEMBERS" | "SUNION" | "SINTER" | "SDIFF" | "SPOP" | "SRANDMEMBER" | "SSCAN" | "HKEYS"
        | "HVALS" | "KEYS" | "SCAN" | "FT._LIST" => false,
        _ => return reply.clone(),
    };
    let sorted = |reply: &Reply| {
        let Reply::Many(kind, items) = reply else { return reply.clone() };
        let mut parts: Vec<_> = items.chunks(if with_values { 2 } else { 1 }).collect();
        parts.sort();
        Reply::Many(*kind, parts.concat())
    };
    match reply {
        Reply::Many(kind, page) if name.ends_with("SCAN") => {
            Reply::Many(*kind, page.iter().map(sorted).collect())
        }
        _ => sorted(reply),
    }
}

/// True if both tell the same TTL or expiry time, but for the moment at which they were asked.
fn differ_in_time(name: &str, own: &Reply, redis: &Reply, age: i64) -> bool {
    /// The time that the test may take between two commands, in seconds.
    const TOLERANCE: i64 = 60;
    // An expiry at a given time has come nearer since Redis was asked. One that counts from its
    // command is later by as much.
    let (shift, unit) = match name.trim_start_matches('H') {
        "TTL" => (-age, 1),
        "PTTL" => (-age, 1000),
        "EXPIRETIME" => (age, 1),
        "PEXPIRETIME" => (age, 1000),
        _ => return false,
    };
    // One for each field.
    if let (Reply::Many(_, own), Reply::Many(_, redis)) = (own, redis) {
        let is_near = |(own, redis)| own == redis || differ_in_time(name, own, redis, age);
        return own.len() == redis.len() && own.iter().zip(redis).all(is_near);
    }
    // Smaller numbers are codes, such as -1 for a key that does not expire.
    let time = |reply: &Reply| match reply {
        Reply::One(':', digits) => str::from_utf8(digits).ok()?.parse().ok().filter(|it| *it > 50),
        _ => None::<i64>,
    };
    let (Some(own), Some(redis)) = (time(own), time(redis)) else { return false };
    [0, shift].iter().any(|shift| (own - redis - shift * unit).abs() <= TOLERANCE * unit)
}

/// True if Redis's encoding differs from ours by the history of the value: it tells how a text was
/// made, how long a list of 4 to 8 KB has been, that a set of integers had other members, and
/// that a hash had deadlines.
fn is_same_encoding(own: &Reply, redis: &Reply) -> bool {
    let is_one_of = |encodings: &[&str], reply: &Reply| {
        let text = reply.texts();
        encodings.iter().any(|encoding| text == [encoding.as_bytes()])
    };
    let both = |encodings| is_one_of(encodings, own) && is_one_of(encodings, redis);
    both(&["int", "embstr", "raw"])
        || both(&["listpack", "quicklist"])
        || is_one_of(&["listpack"], own) && is_one_of(&["listpackex"], redis)
        || is_one_of(&["intset"], own) && is_one_of(&["listpack"], redis)
}
