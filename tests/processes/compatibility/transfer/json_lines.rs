//! `import --key-field`: ordinary JSON objects become documents.

use std::fs;

use super::sample::{assert_ends, empty_cluster, say};
use crate::common::client::ask;
use crate::common::cluster::Cluster;
use crate::common::shared;

/// A reader that sorted members, had only floats, or counted all braces would change this.
const FIRST: &str = r#"{"z":"}\"{\\","id":9007199254740993,"a":[{"id":1.0}]}"#;
const SECOND: &str = r#"{"id":"007ä"}"#;

#[track_caller]
fn import(cluster: &Cluster, flags: &str, content: impl AsRef<[u8]>, code: i32, texts: &[&str]) {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, content).unwrap();
    let (port, path) = (cluster.nodes[0].port, file.path().display());
    assert_ends(&format!("import --node {port} {flags} {path}"), code, texts);
}

#[test]
fn each_layout_of_a_file_gives_the_same_documents() {
    let _shared = shared();
    let cluster = empty_cluster(1, &[]);
    let node = &mut cluster.nodes[0].resp();
    for content in [
        format!("{FIRST}\n{SECOND}\n"),
        format!("\u{feff}{FIRST}\r\n \t\r\n\u{feff}{SECOND}"),
        format!("[{FIRST},{SECOND}]"),
        format!("[\n  {},\n  {SECOND}\n]\n", FIRST.replace(',', ",\n    ")),
        format!("{}\n{SECOND}", FIRST.replace('[', "[\n")),
    ] {
        import(&cluster, "--key-field id --key-prefix b:", &content, 0, &["imported 2 of 2 keys"]);
        assert_eq!(ask(node, "JSON.GET b:9007199254740993").text(), FIRST, "{content}");
        assert_eq!(ask(node, "JSON.GET b:007ä").text(), SECOND, "{content}");
        say(node, "FLUSHALL");
    }
    say(node, "SET kept old");
    let content = r#"{"_id":{"$oid":"new"}} {"_id.$oid":"kept"}"#;
    import(&cluster, "--keep --key-field _id.$oid", content, 0, &["imported 1 of 2", "\"kept\""]);
    assert_eq!(ask(node, "JSON.GET new").text(), r#"{"_id":{"$oid":"new"}}"#);
    assert_eq!(ask(node, "GET kept").text(), "old");
}

#[test]
fn bad_lines_are_named_and_the_others_are_imported() {
    let _shared = shared();
    let cluster = empty_cluster(1, &[]);
    let lines: [(&[u8], &str); 11] = [
        (br#"{"id":1}"#, "imported 2 of"),
        (br#"{"id":"1"}"#, "line 2: line 1 has the same key, \"1\""),
        (br#"{"ID":3}"#, "line 3: the field `id` is missing"),
        (br#"{"id":""}"#, "line 4: the field `id` is empty"),
        (br#"{"id":5.0}"#, "line 5: the field `id` is no string"),
        (br#"{"id":6,"#, "line 6: the object has no end"),
        (br#"{"id":"7"#, "line 7: the object has no end"),
        (br#"[{"id":8}]"#, "line 8: this is no JSON object"),
        (br#"{"id":9,"a":NaN}"#, "line 9: invalid JSON"),
        (b"{\"id\":\"\xe4\"}", "line 10: the text is not in UTF-8"),
        (br#"{"id":11}"#, "9 parts of the source were left out"),
    ];
    import(&cluster, "--key-field id", lines.map(|it| it.0).join(&b'\n'), 1, &lines.map(|it| it.1));
    let node = &mut cluster.nodes[0].resp();
    assert_eq!(ask(node, "JSON.GET 1").text(), r#"{"id":1}"#);
    assert_eq!(ask(node, "DBSIZE").number(), Some(2));

    import(&cluster, "--key-field id", format!("[{FIRST},"), 65, &["cut off", "1 key before"]);
    import(&cluster, "--key-field id", b"\xff\xfe{\0", 65, &["UTF-16"]);
    import(&cluster, "--key-field id", "{}\n".repeat(500), 1, &["stopped at line 100"]);
    import(&cluster, "--key-field id", "", 1, &["no document"]);
    import(&cluster, "--keep", SECOND, 65, &["--key-field"]);
    import(&cluster, "--key-prefix b:", SECOND, 2, &["--key-field"]);
}

#[test]
fn a_nested_object_at_the_start_of_a_line_is_no_document() {
    let _shared = shared();
    let cluster = empty_cluster(1, &[]);
    for nested in ["\n{\"id\":2}", "[{},\r\n{\"id\":2}]"] {
        let content = format!("{{\"a\":{nested},\"id\":1}}");
        import(&cluster, "--key-field id", content, 0, &["imported 1 of 1"]);
    }
    assert_eq!(ask(&mut cluster.nodes[0].resp(), "EXISTS 2").number(), Some(0));
    let cut = "{\"a\":[],\n\n{\"id\":3}";
    import(&cluster, "--key-field id", cut, 1, &["line 1: the object has no end", "imported 1 of"]);
}
