//! The list of the search indexes, and queries.

use super::{MARKUP, Visit};

/// More than a page of results.
const BOOKS: usize = 25;

impl Visit {
    pub(super) fn lists_and_queries_indexes(&mut self) {
        self.go_to("indexes");
        self.page.shows("#indexes", "There is no index");
        self.lists_an_index();
        self.runs_queries();
        self.shows_an_index_of_markup_as_text();

        for width in [390, 1000, 1280] {
            self.page.resize(width);
            self.assert_nothing_is_cut();
        }

        self.call(&["FT.DROPINDEX", "books", "DD"]);
        self.call(&["FT.DROPINDEX", MARKUP, "DD"]);
        self.page.choose("#reload-indexes");
        self.page.shows("#indexes", "There is no index");
        self.page.until("document.querySelector('#query-card').hidden");
    }

    /// Creates an index, and waits until it is built: the page does not query it before.
    fn create_index(&mut self, name: &str, definition: &[&str]) {
        self.call(&[&["FT.CREATE", name], definition].concat());
        self.call(&["FT.SEARCH", name, "*"]);
        self.page.choose("#reload-indexes");
    }

    fn query(&mut self, text: &str) {
        self.page.focus("#query");
        self.page.press("Ctrl-a Backspace");
        self.page.write(text);
        self.page.press("Enter");
    }

    fn lists_an_index(&mut self) {
        for number in 0..BOOKS {
            let (key, year) = (format!("book:{number:02}"), (2000 + number).to_string());
            let title = if number == 7 { "Running home" } else { "Plain" };
            self.call(&["HSET", &key, "title", title, "year", &year]);
        }
        self.call(&["HSET", "book:misfit", "year", "soon"]);
        let definition = ["PREFIX", "1", "book:", "SCHEMA", "title", "TEXT", "year", "NUMERIC"];
        self.create_index("books", &definition);
        self.page.shows("#indexes", "HASH\tbook:*\tready\t25\t1\t");
        self.page.shows("#schema", "@year NUMERIC");
        self.page.shows("#schema", "book:misfit");
    }

    fn runs_queries(&mut self) {
        self.page.shows("#result-pager", "25 matches");
        self.page.choose("#result-pager [data-name=Next]");
        self.page.shows("#result-pager", "21–25");
        self.page.until("document.querySelectorAll('#results tbody tr').length == 5");

        // The last order is by year, descending.
        self.page.focus("#order");
        self.page.press("End");
        self.page.shows("#result-pager", "1–20");
        self.page.shows("#results tbody tr", "book:24");

        self.query("@year:[1");
        self.page.shows("#trouble", "Syntax error");
        self.page.until("document.querySelector('#results').innerText == ''");
        self.query("runs @year:[2005 2010]");
        self.page.shows("#result-pager", "1 match in");
        self.page.shows("#results", "title Running home");

        // A key leads to its value, and the way back to the query.
        self.page.choose("#results a");
        self.page.shows("#value h2", "book:07");
        self.call(&["HSET", "book:08", "title", "Runs"]);
        self.go_to("indexes");
        self.page.shows("#result-pager", "2 matches");
    }

    fn shows_an_index_of_markup_as_text(&mut self) {
        let document = serde_json::json!({"text": MARKUP}).to_string();
        self.call(&["JSON.SET", MARKUP, "$", &document]);
        let schema = ["SCHEMA", "$.text", "AS", "<b>", "TAG"];
        self.create_index(MARKUP, &[&["ON", "JSON", "PREFIX", "1", MARKUP], &schema[..]].concat());
        self.page.choose("#indexes [data-name^='</pre>']");
        self.page.shows("#results", &format!("<b> {MARKUP}"));
        self.page.shows("#results a", MARKUP);
        self.page.shows("#indexes", &format!("JSON\t{MARKUP}*"));
        let markup = "window.hit ?? document.querySelectorAll('#indexes-view :is(img, b)').length";
        assert_eq!(self.page.run(markup), 0);
    }
}
