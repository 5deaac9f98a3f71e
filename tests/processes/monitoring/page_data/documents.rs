//! The tree of a JSON document.

use serde_json::json;

use super::{CLOSED, MARKUP, Visit};

const TREE: &str = "#value [role=tree]";
const ACTIVE: &str = "#value [aria-selected=true]";

/// Counts the bytes that the page's sessions receive from now on.
const COUNT_BYTES: &str = "{
    const { send } = WebSocket.prototype, count = ({ data }) => window.received += data.byteLength;
    window.received = 0;
    WebSocket.prototype.send = function (data) {
        this.addEventListener('message', count);
        send.call(this, data);
    };
}";

impl Visit {
    pub(super) fn shows_and_edits_documents(&mut self) {
        self.makes_and_edits_a_document();
        self.addresses_members_of_any_name();
        self.keeps_concurrent_changes_of_a_document();
        self.reads_little_of_a_large_document();
    }

    #[track_caller]
    fn assert_document(&mut self, key: &str, text: &str) {
        assert_eq!(self.call(&["JSON.GET", key]).text(), text);
    }

    /// Shows a document, and gives the focus to its root.
    #[track_caller]
    fn open_document(&mut self, key: &str, text: &str) {
        self.call(&["JSON.SET", key, "$", text]);
        self.open(key);
        self.page.focus(ACTIVE);
    }

    /// Presses keys in the tree, and waits for the dialog that the last one opens.
    #[track_caller]
    fn open_dialog(&mut self, keys: &str) {
        self.page.press(keys);
        self.page.until(&format!("!({CLOSED})"));
    }

    /// Submits the dialog, and waits until the tree is read anew and has the focus again.
    #[track_caller]
    fn confirm(&mut self, keys: &str) {
        let tree = format!("document.querySelector('{TREE}')");
        self.page.run(&format!("{tree}.isOld = true"));
        self.page.press(keys);
        self.page.until(&format!("!{tree}.isOld && document.activeElement.matches('{ACTIVE}')"));
    }

    #[track_caller]
    fn edit_row(&mut self, keys: &str, text: &str) {
        self.open_dialog(keys);
        self.page.press("Ctrl-a");
        self.page.write(text);
        self.confirm("Ctrl-Enter");
    }

    #[track_caller]
    fn add_row(&mut self, step: &str, text: &str) {
        self.open_dialog("+");
        self.page.write(step);
        self.page.press("Tab Tab");
        self.page.write(text);
        self.confirm("Ctrl-Enter");
    }

    fn makes_and_edits_a_document(&mut self) {
        let text = r#"{"z":9223372036854775807,"10":[1.0,"a"],"2":{}}"#;
        self.make("document", 6, &[text]);
        self.shows_the_type("JSON", "ReJSON-RL");
        self.page.shows(TREE, "z  9223372036854775807\n10  [1.0,\"a\"]\n2 elements\n2  {}");
        self.page.focus(ACTIVE);
        // The editor gives back what it has got.
        self.open_dialog("F2");
        self.confirm("Ctrl-Enter");
        self.assert_document("document", text);
        self.edit_row("ArrowDown Enter", "-9007199254740993");
        self.page.press("ArrowDown ArrowRight");
        self.page.shows(TREE, "1  \"a\"");
        self.add_row("", "null");
        self.add_row("0", "[true]");
        self.open_dialog("ArrowDown ArrowDown Delete");
        self.confirm("Tab Enter");
        self.page.press("End");
        self.add_row("new", "\"ä\"");
        let changed = r#"{"z":-9007199254740993,"10":[[true],"a",null],"2":{"new":"ä"}}"#;
        self.assert_document("document", changed);
        self.open_dialog("+");
        self.submit("new");
        self.page.shows("dialog", "has this member already");
        self.page.press("Escape");
        self.open_dialog("F2");
        self.submit("{no JSON");
        self.page.until("document.querySelector('#dialog-error').innerText != ''");
        self.page.press("Escape");
        self.assert_document("document", changed);
    }

    fn addresses_members_of_any_name(&mut self) {
        let names = ["a.b", "a\"],[\"b", "it's", "back\\", "[0]", "*", "", "a\nb\0", "é😀", MARKUP];
        let document = |value: fn(usize) -> usize| {
            let member = |(at, name)| format!("{}:{}", json!(name), value(at));
            let members: Vec<_> = names.into_iter().enumerate().map(member).collect();
            format!(r#"{{{},"a":{{"b":0}}}}"#, members.join(","))
        };
        self.open_document("odd-names", &document(|_| 0));
        self.page.shows(TREE, &format!("{MARKUP}  0"));
        for at in 0..names.len() {
            self.edit_row("ArrowDown F2", &(at + 1).to_string());
        }
        self.assert_document("odd-names", &document(|at| at + 1));
        self.page.shows(".json-path", MARKUP);
        assert_eq!(self.page.run("document.querySelectorAll('img, script').length"), 1);
    }

    fn keeps_concurrent_changes_of_a_document(&mut self) {
        self.open_document("shared-doc", r#"{"n":1,"jobs":[{"id":1,"done":0},{"id":2,"done":0}]}"#);
        let refused = |visit: &mut Visit| {
            visit.page.shows("dialog", "Nothing was written");
            visit.page.press("Escape");
        };
        self.open_dialog("ArrowDown F2");
        self.call(&["JSON.SET", "shared-doc", "$.n", "2"]);
        self.submit("7");
        refused(self);
        self.open_dialog("Delete");
        self.page.press("Tab Enter");
        refused(self);
        self.page.press("ArrowDown ArrowRight");
        self.page.shows(TREE, "0  {");
        self.page.press("ArrowDown ArrowRight");
        self.page.shows(TREE, "done  0");
        // A change elsewhere in the document is no conflict.
        self.call(&["JSON.SET", "shared-doc", "$.n", "3"]);
        self.edit_row("ArrowDown ArrowDown F2", "0");
        // The path now leads to an equal value in another job, and the array has kept its length.
        self.call(&["JSON.ARRPOP", "shared-doc", "$.jobs", "0"]);
        self.call(&["JSON.ARRAPPEND", "shared-doc", "$.jobs", "null"]);
        self.open_dialog("F2");
        self.submit("1");
        refused(self);
        self.assert_document("shared-doc", r#"{"n":3,"jobs":[{"id":2,"done":0},null]}"#);
    }

    fn reads_little_of_a_large_document(&mut self) {
        let (numbers, text) = (Vec::from_iter(0..200_000), "x".repeat(9_000_000));
        self.page.run(COUNT_BYTES);
        self.open_document("large-doc", &json!({"numbers": numbers, "text": text}).to_string());
        self.page.shows(TREE, "200,000 elements\ntext  a string of 8.58 MB");
        self.page.press("End F2");
        self.page.shows("#trouble", "edits values of up to");
        for (keys, shown) in [
            ("ArrowUp ArrowRight", "190,000–199,999"),
            ("End ArrowUp ArrowRight", "199,900–199,999"),
            ("End ArrowUp ArrowRight", "199999  199999"),
        ] {
            self.page.press(keys);
            self.page.shows(TREE, shown);
        }
        self.edit_row("End ArrowUp Enter", "\"last\"");
        self.page.shows(ACTIVE, "199999  \"last\"");
        assert_eq!(self.call(&["JSON.GET", "large-doc", "$.numbers[-1]"]).text(), r#"["last"]"#);
        let received = self.page.run("window.received").as_u64().unwrap();
        assert!((1_000..50_000).contains(&received), "{received} bytes");
        self.call(&["DEL", "large-doc"]);
    }
}
