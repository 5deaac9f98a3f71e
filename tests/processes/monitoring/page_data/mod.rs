//! The live page's views of the data, in a real browser and by keyboard alone. One browser goes
//! through all of them, because its start costs more than any of its steps. The page is that of a
//! follower.

mod documents;
mod indexes;
mod series;

use serde_json::json;

use crate::cluster::users::set_user;
use crate::common::client::{Reply, Resp};
use crate::common::cluster::Cluster;
use crate::common::groups::key_in;
use crate::common::{SOON, eventually, shared};
use crate::monitoring::browser::{Browser, Page};

/// A text that would run a script if it became markup.
const MARKUP: &str = "</pre></td><img src=x onerror=window.hit=1><script>window.hit=1</script>";

const CLOSED: &str = "!document.querySelector('dialog').open";

/// Makes the page's clock jump with each command, as if the database were huge.
const SLOW_REPLIES: &str = "{
    const now = performance.now.bind(performance), { send } = WebSocket.prototype;
    let skew = 0;
    performance.now = () => now() + skew;
    WebSocket.prototype.send = function (data) { skew += 2000; send.call(this, data); };
}";

/// Drops the page's commands from its next look at the slow log on, until `resume()`.
const NO_REPLIES: &str = "{
    const { send } = WebSocket.prototype;
    window.resume = () => { WebSocket.prototype.send = send; };
    WebSocket.prototype.send = function (data) {
        window.isWaiting ||= new TextDecoder().decode(data).includes('SLOWLOG');
        if (!window.isWaiting) send.call(this, data);
    };
}";

/// The elements that reach beyond the window, or hide a part of their width. Only the names in a
/// tree and the cluster's id may end in an ellipsis.
const CUT: &str = "[...document.querySelectorAll('body, body *')]
    .filter(it => it.checkVisibility())
    .filter(it => !it.closest('.unseen, [role=tree] .name, #cluster-id, svg'))
    .filter(it => it.getBoundingClientRect().right > innerWidth
        || (it.clientWidth > 0 && it.scrollWidth > it.clientWidth + 1 && !it.matches('input')))
    .map(it => it.outerHTML.slice(0, 80))";

/// The page, and a client beside it.
struct Visit {
    page: Page,
    client: Resp,
}

#[test]
fn a_browser_shows_and_changes_the_data() {
    let _shared = shared();
    let Some(mut browser) = Browser::start() else { return };
    let cluster = Cluster::start(2, &["--request-timeout=60000"]);
    let address = format!("127.0.0.1:{}/", cluster.nodes[0].port);
    let mut page = browser.open(&format!("http://{address}"));
    page.shows("#health", &format!("{} leads", cluster.nodes[1].port));
    page.choose("#period");
    page.shows("#charts", "1 h ago");
    assert!(!page.addresses.iter().any(|url| url.ends_with("/socket")), "nobody has looked yet");
    let mut visit = Visit { page, client: cluster.nodes[0].resp() };
    visit.walks_the_tree();
    visit.edits_keep_every_byte();
    visit.pages_and_edits_a_list();
    visit.makes_and_edits_each_type();
    visit.pages_a_stream();
    visit.shows_consumer_groups();
    visit.sets_and_removes_the_ttl_of_a_field();
    visit.describes_filters_and_sketches();
    visit.shows_and_edits_documents();
    visit.draws_and_edits_series();
    visit.renames_and_deletes();
    visit.shows_markup_as_text();
    visit.lists_and_queries_indexes();
    visit.types_commands();
    visit.watches_the_activity();
    visit.fits_a_phone();
    visit.counts_and_finds_among_many_keys();
    visit.keeps_its_place_in_the_url();
    visit.asks_before_a_flush();
    visit.has_the_rights_of_its_user();
    visit.needs_no_right_to_scan();
    visit.keeps_a_ttl_that_it_cannot_read();
    visit.logs_in_once(&address);
    let Page { errors, addresses, .. } = visit.page;
    assert!(errors.is_empty(), "{errors:?}");
    let leader = format!("http://127.0.0.1:{}/events", cluster.nodes[1].port);
    let is_own = |url: &String| {
        url.contains(&address) || url.starts_with(&leader) || url.starts_with("data:")
    };
    assert!(addresses.iter().all(is_own), "{addresses:?}");
}

impl Visit {
    #[track_caller]
    fn call(&mut self, words: &[&str]) -> Reply {
        let reply = self.client.call(words).unwrap();
        assert!(reply.error().is_none(), "{words:?}: {reply:?}");
        reply
    }

    /// Follows the link to a view.
    fn go_to(&mut self, view: &str) {
        self.page.choose(&format!("#views [data-view='{view}']"));
        let current = "document.querySelector('#views [aria-current=page]')";
        self.page.until(&format!("{current}.dataset.view == '{view}'"));
    }

    fn search(&mut self, text: &str) {
        self.page.focus("#filter");
        self.page.press("Ctrl-a Backspace");
        self.page.write(text);
        self.page.press("Enter");
    }

    /// Finds the only key with this text in its name, and shows it.
    #[track_caller]
    fn open(&mut self, text: &str) {
        self.search(text);
        let (tree, text) = ("document.querySelector('#tree')", json!(text));
        self.page
            .until(&format!("{tree}.children.length == 1 && {tree}.innerText.includes({text})"));
        self.page.press("ArrowDown Enter");
        self.page.until(&format!("document.querySelector('#value h2').innerText.includes({text})"));
    }

    fn button(&mut self, name: &str) {
        self.page.choose(&format!("#value [data-name='{name}']"));
    }

    /// Replaces the text of the field that has the focus, and submits the dialog.
    #[track_caller]
    fn submit(&mut self, text: &str) {
        self.page.press("Ctrl-a");
        self.page.write(text);
        self.page.press("Ctrl-Enter");
    }

    /// The same, and waits until the value shows the text.
    #[track_caller]
    fn save(&mut self, text: &str) {
        self.submit(text);
        self.page.until(CLOSED);
        self.page.shows("#value", text);
    }

    fn walks_the_tree(&mut self) {
        let json = r#"{"id":12345678901234567890,"tags":["a,b",[]]}"#;
        self.call(&["SET", "user:1:profile", json, "EX", "7200"]);
        self.call(&["MSET", "user:1:name", "Ann", "user:2", "Bob"]);
        self.go_to("keys");
        self.page.shows("#tree", "user:\n3 keys");
        self.page.press("/ ArrowDown ArrowRight ArrowDown ArrowRight ArrowDown ArrowDown Enter");
        let shown =
            "{\n  \"id\": 12345678901234567890,\n  \"tags\": [\n    \"a,b\",\n    []\n  ]\n}";
        self.page.shows("#value", shown);
        self.page.shows("#tree [aria-selected=true]", "min\n45 B\nstring");
        for (scheme, ground) in [("dark", "rgb(26, 32, 39)"), ("light", "rgb(255, 255, 255)")] {
            let features = json!([{"name": "prefers-color-scheme", "value": scheme}]);
            self.page.call("Emulation.setEmulatedMedia", json!({"features": features}));
            let colour = "getComputedStyle(document.querySelector('#value')).backgroundColor";
            self.page.until(&format!("{colour} == '{ground}'"));
        }
        self.page.press("ArrowLeft ArrowLeft");
        self.page.until("!document.querySelector('#tree').innerText.includes('profile')");
    }

    fn edits_keep_every_byte(&mut self) {
        let all: Vec<u8> = (0..=255).collect();
        let values =
            [&all[..], b"a\r\nb\\x41", b"\xef\xbb\xbfmark", b"\n\\n \xc3\xa4\t", b"\xed\xa0\x80"];
        for (at, value) in values.into_iter().enumerate() {
            let key = [format!("bytes{at}").as_bytes(), b"\xff\0\r\n"].concat();
            self.client.call(&[b"SET", &key[..], value, b"EX", b"900"]).unwrap();
            self.open(&format!("bytes{at}"));
            if at == 0 {
                // The URL keeps every byte, too.
                self.page.reload();
            }
            self.page.shows("#value h2", r"\xff\x00\r\n");
            self.button("Edit");
            self.page.press("Ctrl-End");
            self.page.write("!");
            self.page.press("Ctrl-Enter");
            self.page.until(CLOSED);
            let stored = self.client.call(&[b"GET", &key[..]]).unwrap();
            assert_eq!(stored, Reply::Bulk([value, b"!"].concat()));
            assert!(self.client.call(&[b"TTL", &key[..]]).unwrap().number() > Some(0));
        }
        // An edit does not overwrite what another client has written meanwhile.
        self.open("user:2");
        self.button("Edit");
        self.call(&["SET", "user:2", "Eve"]);
        self.submit("Bobby");
        self.page.shows("dialog", "Nothing was written");
        self.page.press("Escape");
        assert_eq!(self.client.get("user:2").as_deref(), Some("Eve"));
    }

    fn pages_and_edits_a_list(&mut self) {
        let words = ["RPUSH", "queue"].map(String::from).into_iter();
        let words: Vec<_> = words.chain((0..20_050).map(|at| format!("job {}", at % 7))).collect();
        self.client.call(&words).unwrap();
        self.open("queue");
        self.page.shows("#value", "0–99 of 20,050");
        self.button("Last");
        self.page.shows("#value", "20,000–20,049 of");
        self.button("Edit 1");
        self.save("changed");
        // Of many equal elements, only the chosen one is deleted.
        self.button("Delete 0");
        self.page.press("Tab Enter");
        self.page.shows("#value", "of 20,049");
        assert_eq!(self.call(&["LINDEX", "queue", "20000"]).text(), "changed");
        assert_eq!(self.call(&["LINDEX", "queue", "1"]).text(), "job 1");
        // The elements have moved since they were shown.
        self.button("Edit 0");
        self.call(&["LPOP", "queue"]);
        self.submit("wrong");
        self.page.shows("dialog", "Nothing was written");
        self.page.press("Escape");
    }

    fn makes_and_edits_each_type(&mut self) {
        for (kind, downs, fields, read, expected) in [
            ("hash", 1, &["f", "v"][..], "HGET hash f", "42"),
            ("set", 3, &["m"], "SRANDMEMBER set", "42"),
            ("zset", 4, &["m", "1.5"], "ZSCORE zset m", "42"),
        ] {
            self.make(kind, downs, fields);
            let has_deadline = kind == "hash";
            if has_deadline {
                self.call(&["HEXPIRE", kind, "900", "FIELDS", "1", "f"]);
            }
            self.button("Edit 0");
            self.save("42");
            if has_deadline {
                let left = self.call(&["HTTL", kind, "FIELDS", "1", "f"]);
                assert!(left.items()[0].number().is_some_and(|left| left <= 900), "{left:?}");
            }
            assert_eq!(self.call(&read.split(' ').collect::<Vec<_>>()).text(), expected);
            self.button("Delete 0");
            self.page.press("Tab Enter");
            self.page.shows("#value", "does not exist");
        }
    }

    fn pages_a_stream(&mut self) {
        self.make("stream", 5, &["first", MARKUP]);
        self.client.pipeline(&vec![vec!["XADD", "stream", "*", "later", "1"]; 100]).unwrap();
        self.page.choose("#reload");
        self.page.shows("#value", "101 entries");
        self.button("Next");
        self.page.shows("#value", &format!("first {MARKUP}"));
        self.button("View 0");
        self.page.shows("dialog", MARKUP);
        self.page.press("Escape");
        self.button("Delete 0");
        self.page.press("Tab Enter");
        self.page.shows("#value", "100 entries");
    }

    fn shows_consumer_groups(&mut self) {
        self.button("Consumer groups");
        self.page.shows("#value", "has no consumer groups");
        let add = |id| vec!["XADD", "orders", id, "item", "book"];
        self.client.pipeline(&["1-1", "2-1", "3-1", "4-1", "5-1"].map(add)).unwrap();
        self.call(&["XGROUP", "CREATE", "orders", MARKUP, "0"]);
        self.call(&["XREADGROUP", "GROUP", MARKUP, MARKUP, "COUNT", "2", "STREAMS", "orders", ">"]);
        self.open("orders");
        self.button("Consumer groups");
        self.page.shows("#value", "Consumers\tPending\tLag");
        self.page.shows("#value", &format!("{MARKUP}\t1\t2\t3\t2-1"));
        self.button("Consumers 0");
        self.page.shows("dialog", &format!("{MARKUP}\t2\t"));
        self.page.press("Escape");
        self.button("Pending 0");
        self.page.shows("dialog tbody tr:nth-child(2)", "2-1");
        self.page.shows("dialog tbody tr:nth-child(2)", MARKUP);
        self.page.press("Escape");
        // After a deletion among the unread entries, Redis does not know the lag either.
        self.call(&["XDEL", "orders", "4-1"]);
        self.page.choose("#reload");
        self.page.shows("#value", "\t2\tunknown\t2-1");
    }

    fn sets_and_removes_the_ttl_of_a_field(&mut self) {
        self.call(&["HSET", "account", "code", "1234", "name", "Ann"]);
        self.call(&["HEXPIRE", "account", "864000", "FIELDS", "1", "code"]);
        self.open("account");
        self.page.shows("#value", "code\t1234\t10 d");
        self.page.shows("#value", "name\tAnn\tnone");
        self.button("TTL 1");
        self.submit("36000");
        self.page.shows("#value", "name\tAnn\t10 h");
        self.button("TTL 0");
        self.page.press("Ctrl-a Backspace Enter");
        self.page.shows("#value", "code\t1234\tnone");
        let ttls = self.call(&["HTTL", "account", "FIELDS", "2", "code", "name"]);
        assert_eq!(ttls.items()[0], Reply::Integer(-1));
        assert!(ttls.items()[1].number().is_some_and(|ttl| ttl > 30_000), "{ttls:?}");
        assert_eq!(self.call(&["TTL", "account"]), Reply::Integer(-1));
        self.button("TTL 0");
        self.call(&["HDEL", "account", "code"]);
        self.submit("60");
        self.page.shows("dialog", "does not have this field");
        self.page.press("Escape");
    }

    fn describes_filters_and_sketches(&mut self) {
        for (line, type_name, title, figure) in [
            ("BF.RESERVE sieve 0.01 1234", "MBbloom--", "Bloom filter", "Capacity\t1,234"),
            ("CF.RESERVE cuckoo 100 BUCKETSIZE 3", "MBbloomCF", "Cuckoo filter", "Bucket size\t3"),
            ("CMS.INITBYDIM counts 17 2", "CMSk-TYPE", "Count-min sketch", "width\t17"),
            ("TOPK.RESERVE hitters 3 8 7 0.5", "TopK-TYPE", "Top-k", "decay\t0.5"),
            ("FT.SUGADD airports Toledo 1 PAYLOAD TOL", "trietype0", "Suggestions", "TOL"),
            ("TDIGEST.CREATE quantiles COMPRESSION 50", "TDIS-TYPE", "t-digest", "Compression\t50"),
        ] {
            let words: Vec<_> = line.split(' ').collect();
            self.call(&words);
            self.page.run(&format!("location.hash = '#/keys?type={type_name}'"));
            self.page
                .until(&format!("document.querySelector('#type-filter').value == '{type_name}'"));
            self.page.shows("#tree", words[1]);
            self.page.scans_to("1 match");
            self.page.choose("#tree > div");
            for text in [words[1], "in memory", figure] {
                self.page.shows("#value", text);
            }
            self.page.shows("#type-filter :checked", title);
            self.shows_the_type(title, type_name);
        }
        self.page.run("location.hash = '#/keys'");
        self.page.shows("#tree", "queue");
    }

    /// Waits until the open key has this title in both its badges, and Redis's name as a tooltip.
    #[track_caller]
    fn shows_the_type(&mut self, title: &str, type_name: &str) {
        for place in ["#tree [aria-selected=true]", "#value"] {
            self.page.shows(&format!("{place} .type[title='{type_name}']"), title);
        }
    }

    /// Makes a key whose name is its type. That is so many places down in the choice of types.
    fn make(&mut self, kind: &str, downs: usize, fields: &[&str]) {
        self.page.choose("#new-key");
        self.page.write(kind);
        self.page.press(&format!("Tab Tab{} Tab", " ArrowDown".repeat(downs)));
        for field in fields {
            self.page.press("Ctrl-a");
            self.page.write(field);
            self.page.press("Tab Tab");
        }
        self.page.press("Ctrl-Enter");
        self.page.shows("#value h2", kind);
    }

    fn renames_and_deletes(&mut self) {
        self.open("user:2");
        self.button("Rename");
        self.submit("queue");
        self.page.shows("dialog", "exists already");
        self.save("renamed");
        self.button("TTL");
        self.submit("600");
        self.page.shows("#value", "TTL: 10 min");
        // Enter alone chooses Cancel.
        self.button("Delete");
        self.page.press("Enter");
        self.page.until(CLOSED);
        assert_eq!(self.client.get("renamed").as_deref(), Some("Eve"));
        self.button("Delete");
        self.page.press("Tab Enter");
        self.page.shows("#value", "Choose a key");
        assert_eq!(self.client.get("renamed"), None);
    }

    fn shows_markup_as_text(&mut self) {
        let json = json!({MARKUP: MARKUP}).to_string();
        for words in [&["SET", &json][..], &["HSET", MARKUP, MARKUP], &["ZADD", "1", MARKUP]] {
            let key = format!("{}{MARKUP}\u{202e}", words[0]);
            self.call(&[&[words[0], &key], &words[1..]].concat());
            self.open(&format!("{}<", words[0]));
            self.page.shows("#value h2", &format!(r"{MARKUP}\xe2\x80\xae"));
            self.page.shows("#value .sheet", MARKUP);
            assert_eq!(self.page.run("document.querySelectorAll('img, script').length"), 1);
        }
        // Even a mistake in the page's script could not make markup.
        let mistake = "try { document.body.innerHTML = '<b>'; false } catch { !window.hit }";
        assert!(self.page.errors.is_empty(), "{:?}", self.page.errors);
        assert_eq!(self.page.run(mistake), true);
        self.page.run("0");
        self.page.errors.retain(|error| !error.to_string().contains("TrustedHTML"));
    }

    #[track_caller]
    fn enter(&mut self, line: &str, reply: &str) {
        self.page.write(line);
        self.page.press("Enter");
        self.page.shows("#transcript", reply);
    }

    fn types_commands(&mut self) {
        self.go_to("console");
        self.page.focus("#line");
        self.page.write("hgeta");
        self.page.shows("#completions", "hgetall");
        self.page.press("Tab");
        self.page.shows("#hint", "HGETALL key");
        self.enter("none", "hgetall none\n(empty hash)");
        self.enter(r#"hset h "a\xff b" 'it\'s' n """#, "(integer) 2");
        self.enter("hmget h \"a\\xff b\" n x", "1) \"it's\"\n2) \"\"\n3) (nil)");
        self.enter("get \"open", "Invalid argument(s)");
        self.enter("multi", "multi\nOK");
        self.page.shows("#prompt", "(TX)");
        self.enter("zadd z 1.5 m", "QUEUED");
        self.enter("zrange z 0 -1 withscores", "withscores\nQUEUED");
        self.enter("exec", "1) (integer) 1\n2) 1) 1) \"m\"\n      2) (double) 1.5");
        self.enter("auth nobody hidden", "auth …\n(error) WRONGPASS");
        for login in ["auth hidden", "AUTH2 user hidden"] {
            self.enter(&format!("migrate 127.0.0.1 1 none 0 9 {login}"), "migrate …\nNOKEY");
        }
        // The arrow key recalls the latest line without a password.
        self.page.press("ArrowUp");
        self.page.until("document.querySelector('#line').value == 'exec'");
        self.page.until("!document.querySelector('#transcript').innerText.includes('hidden')");
        self.page.press("ArrowDown");
        self.enter("blpop never 0", "blpop never 0");
        self.page.press("Ctrl-c");
        self.enter("subscribe news", "1) \"subscribe\"");
        self.call(&["PUBLISH", "news", MARKUP]);
        self.page.shows("#transcript", MARKUP);
    }

    fn watches_the_activity(&mut self) {
        self.call(&["CLIENT", "SETNAME", "<b>tester</b>"]);
        self.call(&["CONFIG", "SET", "slowlog-log-slower-than", "0"]);
        self.call(&["SET", "slow", MARKUP]);
        self.call(&["CONFIG", "SET", "slowlog-log-slower-than", "60000000"]);
        self.go_to("activity");
        for (panel, text) in [("#slow", MARKUP), ("#connected", "<b>tester"), ("#channels", "news")]
        {
            self.page.shows(panel, text);
        }
        self.page.choose("#hot-tools button");
        self.page.shows("#hot-tools", "Stop");
        self.call(&["GET", "slow"]);
        self.page.shows("#hot", "slow");
        // The view of the cluster needs no session, even if a panel still waits for its reply.
        self.page.run(NO_REPLIES);
        self.page.until("window.isWaiting");
        let sessions = self.opened_sessions();
        self.go_to("");
        self.page.run("resume()");
        eventually("only the console's session is left", SOON, || {
            (self.call(&["CLIENT", "LIST"]).text().matches("live-page").count() == 1).then_some(())
        });
        assert_eq!(self.opened_sessions(), sessions);
    }

    fn opened_sessions(&self) -> usize {
        self.page.addresses.iter().filter(|url| url.ends_with("/socket")).count()
    }

    #[track_caller]
    fn assert_nothing_is_cut(&mut self) {
        assert_eq!(self.page.run(CUT), json!([]));
    }

    fn fits_a_phone(&mut self) {
        self.page.resize(390);
        self.page.until(&format!("{CUT}.length == 0"));
        for (view, selector, text) in [
            ("activity", "#connected", "tester"),
            ("memory", "#largest", "B"),
            ("console", "#transcript", "news"),
        ] {
            self.go_to(view);
            self.page.shows(selector, text);
            self.assert_nothing_is_cut();
        }
        self.go_to("keys");
        for key in ["bytes0", "queue", "ZADD<", "account", "odd-names", "sieve", "boiler", "orders"]
        {
            self.open(key);
            self.assert_nothing_is_cut();
        }
        self.button("Consumer groups");
        self.button("Pending 0");
        self.page.shows("dialog", "2-1");
        self.assert_nothing_is_cut();
        self.page.press("Escape");
        self.page.resize(1280);
    }

    /// Fills database 2, and leaves the page and the client there.
    fn counts_and_finds_among_many_keys(&mut self) {
        let pairs = (0..7_000).flat_map(|at| [format!("many:{at}"), String::new()]);
        // A scan reaches this key last.
        let needle = key_in(16_300..=16_383, "needle");
        self.call(&["SELECT", "2"]);
        self.client.call(&["MSET".into()].into_iter().chain(pairs).collect::<Vec<_>>()).unwrap();
        self.call(&["HSET", &needle, "field", "value"]);
        self.page.run(SLOW_REPLIES);
        self.page.run("location.hash = '#/keys?db=2'");
        self.page.shows("#found", "keys so far, of 7,001");
        self.page.shows("#tree", "+ keys");
        self.page.scans_to("7,001 keys");
        self.page.shows("#tree", "many:\n7,000 keys");
        // Only the lookup can have found it: the scan has paused after its first reply.
        self.search(&needle);
        self.page.shows("#found", "1 match so far");
        self.page.shows("#tree", &needle);
        // A scan that finds nothing shows its progress, can be stopped, and does not pause.
        self.call(&["CLIENT", "PAUSE", "60000"]);
        self.search("eedl");
        self.page.shows("#found", "0 matches so far, 0% scanned");
        self.page.until("document.querySelector('progress').checkVisibility()");
        self.page.choose("#scan-on");
        self.page.shows("#scan-on", "Scan more");
        self.page.choose("#scan-on");
        // The next press would stop the scan, so the button says that at once.
        assert_eq!(self.page.run("document.querySelector('#scan-on').innerText"), "Stop");
        self.call(&["CLIENT", "UNPAUSE"]);
        self.page.shows("#tree", &needle);
    }

    fn keeps_its_place_in_the_url(&mut self) {
        self.call(&["HSET", "many:77 & <b>", "field", "in the hash"]);
        self.page.reload();
        self.search("many:77");
        self.page.scans_to("12 matches");
        // The key with this very name stands above its folder.
        self.page.shows("#tree > :first-child", "many:77");
        self.page.focus("#type-filter");
        self.page.press("ArrowDown ArrowDown");
        self.page.shows("#found", "1 match");
        self.page.shows("#tree", "many:77 & <b>");
        self.page.choose("#tree > div");
        let url = "#/keys?db=2&filter=many:77&type=hash&key=many:77%20%26%20%3Cb%3E";
        self.page.until(&format!("location.hash == '{url}'"));
        self.page.reload();
        self.page.shows("#value", "in the hash");
        self.page.shows("#found", "1 match");
        let controls = "[...document.querySelectorAll('#database, #filter, #type-filter')]";
        self.page.until(&format!("{controls}.map(it => it.value) == '2,many:77,hash'"));
        self.page.run("history.back()");
        self.page.shows("#value", "Choose a key");
        self.page.run("history.go(-2)");
        self.page.scans_to("12 matches");
        self.page.until(&format!("{controls}.map(it => it.value) == '2,many:77,'"));
    }

    fn asks_before_a_flush(&mut self) {
        self.go_to("console");
        self.page.shows("#prompt", "[2]");
        for (line, question) in
            [("flushall", "all databases?"), ("WITH strong \"FlushDB\" async", "database 2?")]
        {
            self.page.focus("#line");
            self.page.write(line);
            self.page.press("Enter");
            self.page.shows("dialog", question);
            // One Enter too many chooses Cancel.
            self.page.press("Enter");
            self.page.until(CLOSED);
        }
        self.enter("dbsize", "(integer) 7002");
        // A new connection keeps the console's database, although the page shows another one.
        self.enter("select 3", "select 3\nOK");
        let clients = self.call(&["CLIENT", "LIST"]).text();
        let console = clients.lines().find(|line| line.contains(" db=3 ")).unwrap();
        let id = console.split(' ').find_map(|field| field.strip_prefix("id=")).unwrap();
        self.call(&["CLIENT", "KILL", "ID", id]);
        self.page.shows("#transcript", "The connection has ended.");
        self.enter("client info", " db=3 ");
        // The question follows a SELECT, also one in a transaction.
        self.enter("select 0", "select 0\nOK");
        self.enter("multi", "multi\nOK");
        self.enter("select 2", "QUEUED");
        self.enter("exec", "1) OK");
        self.page.write("flushdb");
        self.page.press("Enter");
        self.page.shows("dialog", "database 2?");
        self.page.press("Tab Enter");
        self.page.shows("#transcript", "flushdb\nOK");
        assert_eq!(self.call(&["DBSIZE"]).number(), Some(0));
        self.page.run("location.hash = '#/keys'");
        self.page.shows("#tree", "queue");
    }

    fn has_the_rights_of_its_user(&mut self) {
        set_user(&mut self.client, &["reader", "on", ">secret", "~app:*", "+@read", "+select"]);
        self.call(&["SELECT", "1"]);
        self.call(&["MSET", "app:shown", "open", "hidden", "closed"]);
        self.page.choose("#reload");
        self.page.shows("#database", "Database 1 (2)");
        self.page.focus("#database");
        self.page.press("ArrowDown");
        self.page.choose("#user");
        self.page.write("reader");
        self.page.press("Tab");
        self.submit("guess");
        self.page.shows("dialog", "WRONGPASS");
        self.submit("secret");
        self.page.shows("#user", "reader");
        self.open("hidden");
        self.page.shows("#value", "NOPERM");
        self.open("app:shown");
        self.page.shows("#value", "open");
        self.button("Edit");
        self.submit("changed");
        self.page.shows("dialog", "NOPERM");
        assert_eq!(self.page.run("window.hit ?? document.querySelectorAll('img, b').length"), 0);
        self.page.press("Escape");
    }

    fn needs_no_right_to_scan(&mut self) {
        set_user(&mut self.client, &["reader", "-scan", "-hpttl"]);
        self.call(&["HSET", "app:hash", "field", "value"]);
        self.search("app:hash");
        self.page.shows("#trouble", "NOPERM");
        self.page.choose("#tree > div");
        self.page.shows("#value", "field\tvalue\t?");
        set_user(&mut self.client, &["reader", "+scan"]);
    }

    fn keeps_a_ttl_that_it_cannot_read(&mut self) {
        set_user(&mut self.client, &["reader", "+@write", "+@transaction", "-hpexpiretime"]);
        self.call(&["HEXPIRE", "app:hash", "900", "FIELDS", "1", "field"]);
        self.button("Edit 0");
        self.submit("changed");
        self.page.shows("dialog", "hpexpiretime");
        self.page.press("Escape");
        assert_ne!(
            self.call(&["HTTL", "app:hash", "FIELDS", "1", "field"]).items(),
            [Reply::Integer(-1)]
        );
    }

    /// The password that the browser knows for the page also logs in the session.
    fn logs_in_once(&mut self, address: &str) {
        set_user(&mut self.client, &["reader", "+info", "+acl|whoami"]);
        set_user(&mut self.client, &["default", ">other"]);
        let url = format!("http://reader:secret@{address}index.html#/keys");
        self.page.call("Page.navigate", json!({"url": url}));
        self.page.shows("#tree", "queue");
        self.page.shows("#user", "reader");
    }
}
