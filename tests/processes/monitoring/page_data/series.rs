//! The chart and the samples of a time series.

use super::{MARKUP, Visit};

const POINTS: &str = "document.querySelector('#value polyline').points.length";

impl Visit {
    pub(super) fn draws_and_edits_series(&mut self) {
        self.draws_a_long_series_by_buckets();
        self.edits_the_sample_with_the_exact_timestamp();
    }

    fn draws_a_long_series_by_buckets(&mut self) {
        self.call(&["TS.CREATE", "boiler", "LABELS", "room", MARKUP]);
        self.open("boiler");
        self.page.shows("#value", "has no samples");
        self.shows_the_type("Time series", "TSDB-TYPE");
        let value = |at: u64| if at == 17 { 950 } else { at % 10 };
        let sample = |at: u64| ["boiler".to_owned(), at.to_string(), value(at).to_string()];
        let words: Vec<_> =
            ["TS.MADD".into()].into_iter().chain((0..3_000).flat_map(sample)).collect();
        self.client.call(&words).unwrap();
        self.page.choose("#reload");
        // The axis has the one peak, which a mean would hide.
        for text in ["3,000 samples", "of each 10 ms", "950", MARKUP] {
            self.page.shows("#value", text);
        }
        self.page.until(&format!("{POINTS} == 300"));
        for text in ["of each 3 ms", "188 samples"] {
            self.button("Zoom in");
            self.page.shows("#value figure", text);
        }
        self.button("Earlier");
        self.page.shows("#value output", "5 at 2905");
        self.button("Settings");
        self.page.shows("#value", &format!("label room\t{MARKUP}"));
    }

    fn edits_the_sample_with_the_exact_timestamp(&mut self) {
        // A number of JavaScript cannot tell these two apart.
        let (first, second) = ("9007199254740992", "9007199254740993");
        self.make("nanoseconds", 7, &[first, "1.5"]);
        self.call(&["TS.ADD", "nanoseconds", second, "2.5"]);
        self.button("Samples");
        self.page.shows("#value", second);
        self.button("Edit 0");
        self.save("3.25");
        self.button("Delete 0");
        self.page.press("Tab Enter");
        self.page.shows("#value", "1 sample");
        assert_eq!(self.call(&["TS.GET", "nanoseconds"]).items()[1].text(), "1.5");
    }
}
