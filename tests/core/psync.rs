//! A replica's side of Redis's replication, against a source that sends prepared bytes.

use std::io::{self, Read, Write};

use nodesync::psync::{Command, CommandStream, Link, Login, Position, Resync};

const ID: &str = "0123456789abcdef0123456789abcdef01234567";

/// A source that sends its bytes in pieces of one size, and then closes the connection.
struct Source {
    bytes: io::Cursor<Vec<u8>>,
    piece_len: usize,
    heard: Vec<u8>,
}

impl Read for Source {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        (&mut self.bytes).take(self.piece_len as u64).read(out)
    }
}

impl Write for Source {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.heard.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn link(text: &str, piece_len: usize) -> Link<Source> {
    Link::new(Source { bytes: io::Cursor::new(text.into()), piece_len, heard: Vec::new() })
}

/// The replies of Redis to the three REPLCONFs.
const GREETED: &str = "+OK\r\n+OK\r\n-ERR Unrecognized REPLCONF option: version\r\n";

/// The commands in RESP; blanks separate their words.
pub fn resp(lines: &[&str]) -> Vec<u8> {
    let command = |line: &&str| {
        let words = line.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len()));
        format!("*{}\r\n{}", line.split(' ').count(), words.collect::<String>())
    };
    lines.iter().map(command).collect::<String>().into_bytes()
}

#[test]
fn a_full_copy_ends_at_its_length_or_its_mark_wherever_the_pieces_end() {
    // The file holds all but the last byte of the mark.
    let file = format!("REDIS{}x", &ID[..39]);
    for framed in [format!("${}\r\n{file}", file.len()), format!("$EOF:{ID}\r\n{file}{ID}")] {
        for piece_len in 1..200 {
            let mut link =
                link(&format!("{GREETED}\n+FULLRESYNC {ID} 7\r\n\n\n{framed}*"), piece_len);
            let resync = link.handshake(None).unwrap();
            assert_eq!(resync, Resync::Full(Position { id: ID.into(), offset: 7 }));
            assert_eq!(io::read_to_string(link.full_copy().unwrap()).unwrap(), file);
            assert_eq!(link.receive().unwrap(), b"*");
        }
        let mut link = link(&framed[..framed.len() - 1], 9);
        assert!(io::read_to_string(link.full_copy().unwrap()).is_err(), "it is cut off");
    }
}

#[test]
fn a_replica_asks_for_the_byte_after_its_offset_and_takes_a_new_id() {
    let mut link = link(&format!("+OK\r\n{GREETED}+CONTINUE {ID}\r\n"), 5);
    let login = Login { user: Some("ann".into()), password: Some("secret".into()) };
    link.log_in(&login).unwrap();
    let resync = link.handshake(Some(&Position { id: "old".into(), offset: 41 }));
    assert_eq!(resync.unwrap(), Resync::Partial(Position { id: ID.into(), offset: 41 }));
    let heard = &link.socket_mut().heard;
    assert!(heard.starts_with(&resp(&["AUTH ann secret", "REPLCONF listening-port 0"])));
    assert!(heard.ends_with(&resp(&["PSYNC old 42"])));
}

#[test]
fn a_shard_is_known_by_hello_or_by_cluster_nodes() {
    let hello = |mode: &str| {
        format!("*4\r\n$4\r\nmode\r\n${}\r\n{mode}\r\n$0\r\n\r\n*2\r\n*0\r\n:1\r\n", mode.len())
    };
    let nodes = |own_role: &str, own_slots: &str, other_slots: &str| {
        let text = format!(
            "b :2@3 master - 0 0 1 connected{other_slots}\n\
             a :1@4 myself,{own_role} 0 0 2 connected{own_slots}\n"
        );
        format!("${}\r\n{text}\r\n", text.len())
    };
    let (refusal, all) = ("-ERR no\r\n", " 0-16383");
    let cases = [
        (hello("standalone"), false),
        (hello("cluster") + &nodes("master -", all, ""), false),
        (hello("cluster") + &nodes("slave b", "", all), false),
        (hello("cluster") + &nodes("master -", "", all), true),
        (hello("cluster") + &nodes("master -", " 1-16383", " 0"), true),
        (hello("cluster") + refusal, true),
        (refusal.to_owned() + &nodes("master -", " 1-16383", " 0"), true),
        (refusal.repeat(2), false),
    ];
    for (replies, is_shard) in cases {
        for piece_len in 1..20 {
            let mut link = link(&format!("{replies}{GREETED}+FULLRESYNC {ID} 7\r\n"), piece_len);
            assert_eq!(link.refuse_shard().is_err(), is_shard, "{replies}");
            assert!(link.handshake(None).is_ok(), "all of {replies} is read");
        }
    }
}

#[test]
fn an_acknowledgement_never_qualifies_for_a_failover() {
    let mut link = link("", 1);
    link.acknowledge(0).unwrap();
    link.acknowledge(14).unwrap();
    assert_eq!(link.socket_mut().heard, resp(&["REPLCONF ACK 1", "REPLCONF ACK 13"]));
}

#[test]
fn a_refusal_names_the_command_and_never_the_password() {
    let login = Login { password: Some("secret".into()), ..Login::default() };
    let mut link = link("-ERR unknown command 'AUTH', with args beginning with: 'secret'\r\n", 99);
    let error = link.log_in(&login).unwrap_err();
    assert_eq!(error.to_string(), "AUTH is refused: ERR unknown command 'AUTH'");
}

#[test]
fn offset_and_database_move_only_by_whole_units_wherever_the_pieces_end() {
    let first = resp(&["SET a 1"]);
    let transaction = resp(&["MULTI", "DEL a", "SELECT 3", "PING", "INCR b", "EXEC"]);
    let bytes = [&first[..], b"#TS:1\r\n", &transaction, &resp(&["REPLCONF GETACK *"])].concat();
    for piece_len in 1..bytes.len() {
        let (mut stream, mut seen) = (CommandStream::new(100, 2), Vec::new());
        for piece in bytes.chunks(piece_len) {
            stream.push(piece);
            while let Some(unit) = stream.next_unit().unwrap() {
                let databases: Vec<u32> = unit.commands.iter().map(|it| it.database).collect();
                seen.push((databases, unit.wants_ack, stream.offset() - 100, stream.database()));
            }
        }
        let (first, transaction) = (first.len() as u64, transaction.len() as u64);
        let expected = [
            (vec![2], false, first, 2),
            (vec![], false, first + 7, 2),
            (vec![2, 3], false, first + 7 + transaction, 3),
            (vec![], true, bytes.len() as u64, 3),
        ];
        assert_eq!(seen, expected);
    }
}

#[test]
fn forms_that_only_a_master_may_send_become_those_of_clients() {
    let words = |line: &str| line.split(' ').map(Vec::from).collect::<Vec<_>>();
    for (sent, expected, idmp) in [
        ("XADD s MINID = 1-0 LIMIT 10 2-0 LIMIT 5", "XADD s MINID = 1-0 2-0 LIMIT 5", ""),
        ("xtrim limit maxlen = 5 limit 10 ACKED", "xtrim limit maxlen = 5 ACKED", ""),
        (
            "XADD s NOMKSTREAM IDMP p m MAXLEN 9 1-0 a b",
            "XADD s NOMKSTREAM MAXLEN 9 1-0 a b",
            "p m",
        ),
        ("XADD s IDMPAUTO p 1-0 a b", "XADD s 1-0 a b", "p"),
        ("XADD s IDMP p", "XADD s IDMP p", ""),
        ("RESTORE-ASKING k 0 v", "RESTORE k 0 v", ""),
    ] {
        let command = Command::new(0, words(sent));
        assert_eq!(command.words, words(expected));
        let names = command.idmp.into_iter().flat_map(|(producer, it)| [Some(producer), it]);
        assert_eq!(names.flatten().collect::<Vec<_>>().join(&b' '), idmp.as_bytes());
    }
}

#[test]
fn a_file_that_ends_inside_of_a_transaction_has_bytes_left() {
    let (mut stream, bytes) = (CommandStream::new(0, 0), resp(&["MULTI", "SELECT 1", "DEL a"]));
    assert_eq!(stream.read_unit(&mut &bytes[..]).unwrap(), None);
    assert_eq!((stream.offset(), stream.database(), stream.received()), (0, 0, bytes.len() as u64));
}

#[test]
fn bytes_that_redis_does_not_send_are_refused() {
    let wrong: [&[u8]; 8] = [
        b"SET a 1\r\n",
        b"*-1\r\n",
        b"*1\r\n:1\r\n",
        b"*1\r\n$1\r\nab\r\n",
        b"*1\r\n$18446744073709551615\r\n",
        &[b'*'; 2000],
        &resp(&["EXEC"]),
        &resp(&["MULTI", "MULTI"]),
    ];
    for bytes in wrong {
        let mut stream = CommandStream::new(0, 0);
        stream.push(bytes);
        assert!(stream.next_unit().is_err(), "{}", bytes.escape_ascii());
    }
}
