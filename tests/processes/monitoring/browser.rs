//! Chromium without a window, driven through its DevTools protocol.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use serde_json::{Value, json};
use tungstenite::WebSocket;
use tungstenite::stream::MaybeTlsStream;

use crate::common::cluster::KillOnDrop;
use crate::common::{eventually, skip};

/// Longest time until a page shows something, on a busy machine.
const SHOW_MAX: Duration = Duration::from_secs(60);

/// The most browsers that run at a time. A starved page misses events that show only for seconds.
const BROWSERS_MAX: usize = 2;

static BROWSERS: Mutex<usize> = Mutex::new(0);
static BROWSER_ENDED: Condvar = Condvar::new();

/// Counts a browser against [`BROWSERS_MAX`].
struct BrowserSlot;

impl BrowserSlot {
    fn wait() -> BrowserSlot {
        let mut running = BROWSERS.lock();
        BROWSER_ENDED.wait_while(&mut running, |running| *running >= BROWSERS_MAX);
        *running += 1;
        BrowserSlot
    }
}

impl Drop for BrowserSlot {
    fn drop(&mut self) {
        *BROWSERS.lock() -= 1;
        BROWSER_ENDED.notify_one();
    }
}

/// A browser without a window.
pub struct Browser {
    process: KillOnDrop,
    profile: tempfile::TempDir,
    _slot: BrowserSlot,
}

/// An open page.
pub struct Page {
    socket: WebSocket<MaybeTlsStream<TcpStream>>,
    /// Errors of the page's script, and refusals by its Content Security Policy.
    pub errors: Vec<Value>,
    /// The addresses of all requests and WebSockets of the page.
    pub addresses: Vec<String>,
}

impl Browser {
    /// Starts Chromium. If there is none, says so and returns `None`.
    pub fn start() -> Option<Browser> {
        let _slot = BrowserSlot::wait();
        let profile = tempfile::tempdir().unwrap();
        let start = |name| {
            let mut command = Command::new(name);
            command.args(["--headless", "--no-sandbox", "--disable-gpu", "--window-size=1280,800"]);
            // The browser itself asks no host for anything either.
            command.args(["--disable-background-networking", "--no-proxy-server"]);
            command.arg("--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1");
            command.arg("--remote-debugging-port=0");
            command.arg(format!("--user-data-dir={}", profile.path().display()));
            command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().ok()
        };
        let process = ["chromium", "chromium-browser", "google-chrome"].into_iter().find_map(start);
        if process.is_none() {
            skip("Chromium");
        }
        Some(Browser { process: KillOnDrop(process?), profile, _slot })
    }

    /// Opens a page.
    pub fn open(&mut self, url: &str) -> Page {
        let file = self.profile.path().join("DevToolsActivePort");
        let port: u16 = eventually("the browser has started", SHOW_MAX, || {
            assert!(self.process.0.try_wait().unwrap().is_none(), "the browser has ended");
            std::fs::read_to_string(&file).ok()?.lines().next()?.parse().ok()
        });
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        let request = format!("PUT /json/new HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\n\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
        let socket = lines.find(|line| line.contains("webSocketDebuggerUrl")).unwrap();
        let (socket, _) = tungstenite::connect(socket.split('"').nth(3).unwrap()).unwrap();
        let mut page = Page { socket, errors: Vec::new(), addresses: Vec::new() };
        for method in ["Runtime.enable", "Log.enable", "Network.enable"] {
            page.call(method, json!({}));
        }
        page.call("Page.navigate", json!({"url": url}));
        page
    }
}

impl Page {
    /// Calls a method of the protocol, and records the events before its result.
    pub fn call(&mut self, method: &str, params: Value) -> Value {
        let question = json!({"id": 1, "method": method, "params": params});
        self.socket.send(question.to_string().into()).unwrap();
        loop {
            let message = self.socket.read().unwrap();
            let message: Value = serde_json::from_str(message.to_text().unwrap()).unwrap();
            let params = &message["params"];
            match message["method"].as_str() {
                None => return message["result"].clone(),
                Some("Runtime.exceptionThrown") => self.errors.push(params.clone()),
                Some("Log.entryAdded") if params["entry"]["source"] == "security" => {
                    self.errors.push(params.clone());
                }
                Some("Network.requestWillBeSent" | "Network.webSocketCreated") => {
                    let url = params["url"].as_str().or(params["request"]["url"].as_str());
                    self.addresses.extend(url.map(String::from));
                }
                Some(_) => {}
            }
        }
    }

    /// Runs a script, and returns its last value.
    pub fn run(&mut self, script: &str) -> Value {
        let params = json!({"expression": script, "returnByValue": true});
        self.call("Runtime.evaluate", params)["result"]["value"].clone()
    }

    /// Waits until the last value of a script is true.
    #[track_caller]
    pub fn until(&mut self, script: &str) {
        let end = Instant::now() + SHOW_MAX;
        while self.run(script) != true {
            if Instant::now() > end {
                let text = self.run("document.body.innerText");
                panic!("never true: {script}\n{text}\n{:?}", self.errors);
            }
            sleep(Duration::from_millis(25));
        }
    }

    /// Waits until the element with this selector shows a text.
    #[track_caller]
    pub fn shows(&mut self, selector: &str, text: &str) {
        let (selector, text) = (json!(selector), json!(text));
        self.until(&format!("document.querySelector({selector}).innerText.includes({text})"));
    }

    /// Waits until the search for keys has ended with this result. A scan pauses after some keys or
    /// some time, so this presses "Scan more".
    #[track_caller]
    pub fn scans_to(&mut self, found: &str) {
        self.until(&format!(
            "{{ const button = document.querySelector('#scan-on');
                if (!button.hidden && button.innerText == 'Scan more') button.click();
                button.hidden && document.querySelector('#found').innerText == {} }}",
            json!(found)
        ));
    }

    /// Waits until the view of the memory shows this text. A busy machine may cut a sample short,
    /// so this presses "Sample again".
    #[track_caller]
    pub fn samples_until(&mut self, text: &str) {
        self.until(&format!(
            "byId('data-view').innerText.includes({})
                || !byId('sample').innerText.startsWith('Taking') && byId('sample-again').click()",
            json!(text)
        ));
    }

    /// Reloads the page, and waits for the new document.
    #[track_caller]
    pub fn reload(&mut self) {
        self.run("window.isOld = true");
        self.call("Page.reload", json!({}));
        self.until("!window.isOld && document.readyState == 'complete'");
    }

    /// Gives the window this width in pixels.
    pub fn resize(&mut self, width: u32) {
        let size = json!({"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false});
        self.call("Emulation.setDeviceMetricsOverride", size);
    }

    /// Waits for an element, gives it the focus, and presses Enter.
    #[track_caller]
    pub fn choose(&mut self, selector: &str) {
        self.focus(selector);
        self.press("Enter");
    }

    /// Waits for an element, and gives it the focus.
    #[track_caller]
    pub fn focus(&mut self, selector: &str) {
        let element = format!("document.querySelector({})", json!(selector));
        self.until(&format!("{element}.focus(), document.activeElement === {element}"));
    }

    /// Presses keys, whose names stand between blanks. `Ctrl-` may stand before a name.
    pub fn press(&mut self, keys: &str) {
        for key in keys.split(' ') {
            let (key, modifiers) = key.strip_prefix("Ctrl-").map_or((key, 0), |key| (key, 2));
            // The browser's own actions depend on these codes, the page's on the names.
            let (code, text) = match key {
                "Enter" if modifiers == 0 => (13, "\r"),
                "Tab" => (9, ""),
                "Escape" => (27, ""),
                "End" => (35, ""),
                "Backspace" => (8, ""),
                "ArrowDown" => (40, ""),
                "a" => (65, ""),
                _ => (0, ""),
            };
            for (kind, text) in [("keyDown", text), ("keyUp", "")] {
                let event = json!({"type": kind, "key": key, "text": text,
                    "windowsVirtualKeyCode": code, "modifiers": modifiers});
                self.call("Input.dispatchKeyEvent", event);
            }
        }
    }

    /// Types a text into the element that has the focus.
    pub fn write(&mut self, text: &str) {
        self.call("Input.insertText", json!({"text": text}));
    }
}
