//! Serves `/`, the live status page. It is one document that loads nothing from other hosts,
//! assembled here from files that are compiled into the program.
//!
//! `page.html` and the files in `cluster/` are the view of the cluster, which draws the events of
//! `/events` of each member. The files in `data/` are the view of the data, which sends commands
//! through `/socket`.

use std::sync::LazyLock;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use sha2::{Digest, Sha256};

use super::Response;

/// The parts of the cluster view's script that have files of their own.
const CLUSTER_SCRIPT: &str =
    concat!(include_str!("cluster/relay.js"), include_str!("cluster/table.js"));

/// The script of the data view. The braces keep its names apart from those of `page.html`.
const DATA_SCRIPT: &str = concat!(
    "{\n",
    include_str!("data/bytes.js"),
    include_str!("data/session.js"),
    include_str!("data/parts.js"),
    include_str!("data/keys.js"),
    include_str!("data/types.js"),
    include_str!("data/value.js"),
    include_str!("data/json.js"),
    include_str!("data/series.js"),
    include_str!("data/indexes.js"),
    include_str!("data/memory.js"),
    include_str!("data/console.js"),
    include_str!("data/activity.js"),
    include_str!("data/views.js"),
    "}\n",
);

/// The page, and its Content Security Policy. They take no memory until a browser asks.
static PAGE: LazyLock<(String, String)> = LazyLock::new(|| {
    let page = include_str!("page.html")
        .replace("/* data/style.css */\n", include_str!("data/style.css"))
        .replace("<!-- data/view.html -->\n", include_str!("data/view.html"))
        .replace("// cluster/*.js\n", CLUSTER_SCRIPT)
        .replace("// data/*.js\n", DATA_SCRIPT);
    // Only the page's own script and style count, and Trusted Types forbid the script to turn any
    // text into markup. The page connects to all members, whose addresses change.
    let policy = format!(
        "default-src 'none'; script-src '{}'; style-src '{}'; connect-src * ws: wss:; \
         img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types 'none'",
        digest(&page, "script"),
        digest(&page, "style"),
    );
    (page, policy)
});

/// The response to `/`.
pub fn page() -> Response {
    let (page, policy) = &*PAGE;
    Response { policy, ..Response::new("200 OK", "text/html; charset=utf-8", page.as_str()) }
}

/// The digest by which the policy allows the content of the page's only `element`.
fn digest(page: &str, element: &str) -> String {
    let (_, rest) = page.split_once(&format!("<{element}>")).expect("the page has one");
    let (content, _) = rest.split_once(&format!("</{element}>")).expect("it has an end");
    format!("sha256-{}", BASE64_STANDARD.encode(Sha256::digest(content)))
}
