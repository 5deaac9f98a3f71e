//! Line charts: series over an axis, with the spread of their points, and events.

use std::fmt::Write;

use crate::tools::chart::{Axis, Spread, escaped, head};

const LEFT: f64 = 66.0;
/// Space beside the plot: half of the last label of the axis.
const RIGHT: f64 = 24.0;
/// Space above the plot for title and legend, and below it for the labels of the axis.
const TOP: f64 = 46.0;
const BOTTOM: f64 = 42.0;
/// Height of an event's text.
const EVENT: f64 = 16.0;
/// Distance between two names in the legend.
const LEGEND: f64 = 110.0;
/// Distance between the points of two series at the same value of x.
const ASIDE: f64 = 3.0;
const COLOURS: usize = 4;

/// A point of a line.
#[derive(Clone, Copy, Debug)]
pub struct Point {
    /// Its value on the horizontal axis.
    pub x: f64,
    /// Its value on the vertical axis.
    pub y: f64,
    /// Lowest and highest measurement. A point that has them is drawn as a dot.
    pub range: Option<(f64, f64)>,
}

impl Point {
    /// A point of one measurement.
    pub fn new(x: f64, y: f64) -> Point {
        Point { x, y, range: None }
    }

    /// The median of several rounds, with their spread.
    pub fn median(x: f64, spread: Spread) -> Point {
        Point { x, y: spread.median, range: Some((spread.low, spread.high)) }
    }
}

/// A line of a chart.
#[derive(Clone, Debug)]
pub struct Series {
    /// Its name in the legend.
    pub name: String,
    /// Its points, in the order of x.
    pub points: Vec<Point>,
}

/// A panel with lines.
#[derive(Clone, Debug)]
pub struct LineChart {
    /// Its title.
    pub title: String,
    /// Its height, labels included.
    pub height: f64,
    /// The horizontal axis.
    pub x: Axis,
    /// The vertical axis.
    pub y: Axis,
    /// The lines.
    pub lines: Vec<Series>,
    /// Vertical lines, each with a text.
    pub events: Vec<(f64, String)>,
}

impl LineChart {
    /// The highest measurement of some lines, for the vertical axis.
    pub fn highest(lines: &[Series]) -> f64 {
        let points = lines.iter().flat_map(|line| &line.points);
        points.map(|point| point.range.map_or(point.y, |(_, high)| high)).fold(0.0, f64::max)
    }

    pub(super) fn draw(&self, out: &mut String, width: f64) {
        let plot = Plot {
            chart: self,
            right: width - RIGHT,
            top: TOP + EVENT * self.events.len() as f64,
            bottom: self.height - BOTTOM,
        };
        head(out, &self.title, &self.y.title);
        plot.axes(out);
        plot.events(out);
        for (at, series) in self.lines.iter().enumerate() {
            plot.series(out, at, series);
        }
    }
}

/// The area of a chart between its axes.
struct Plot<'a> {
    chart: &'a LineChart,
    right: f64,
    top: f64,
    bottom: f64,
}

impl Plot<'_> {
    fn x(&self, value: f64) -> f64 {
        LEFT + self.chart.x.place(value) * (self.right - LEFT)
    }

    fn y(&self, value: f64) -> f64 {
        self.bottom - self.chart.y.place(value) * (self.bottom - self.top)
    }

    fn axes(&self, out: &mut String) {
        let Plot { right, top, bottom, .. } = self;
        for (value, text) in &self.chart.x.ticks {
            let (at, under) = (self.x(*value), bottom + 16.0);
            let _ = writeln!(
                out,
                "<path class=\"grid\" d=\"M{at:.1} {top}V{bottom}\" stroke=\"currentColor\"/>\
                 <text class=\"soft\" x=\"{at:.1}\" y=\"{under}\" text-anchor=\"middle\">{text}\
                 </text>"
            );
        }
        for (value, text) in &self.chart.y.ticks {
            let (at, before) = (self.y(*value), LEFT - 7.0);
            let base = at + 4.0;
            let _ = writeln!(
                out,
                "<path class=\"grid\" d=\"M{LEFT} {at:.1}H{right}\" stroke=\"currentColor\"/>\
                 <text class=\"soft\" x=\"{before}\" y=\"{base:.1}\" text-anchor=\"end\">{text}\
                 </text>"
            );
        }
        let (middle, low) = (f64::midpoint(LEFT, *right), bottom + 32.0);
        let title = escaped(&self.chart.x.title);
        let _ = writeln!(
            out,
            "<path class=\"soft\" d=\"M{LEFT} {bottom}H{right}\" stroke=\"currentColor\"/>\
             <text class=\"soft\" x=\"{middle}\" y=\"{low}\" text-anchor=\"middle\">{title}</text>"
        );
    }

    fn events(&self, out: &mut String) {
        for (row, (at, text)) in self.chart.events.iter().enumerate() {
            let (x, bottom, text) = (self.x(*at), self.bottom, escaped(text));
            // Each text has a row of its own above the plot, on the side with more space.
            let (top, base) = (TOP + EVENT * row as f64, TOP + EVENT * row as f64 + 11.0);
            let is_left = x < f64::midpoint(LEFT, self.right);
            let (beside, anchor) = if is_left { (x + 6.0, "start") } else { (x - 6.0, "end") };
            let _ = writeln!(
                out,
                "<path class=\"event\" d=\"M{x:.1} {top}V{bottom}\" stroke=\"currentColor\" \
                 stroke-dasharray=\"4 3\"/><text class=\"event\" x=\"{beside:.1}\" y=\"{base}\" \
                 text-anchor=\"{anchor}\">{text}</text>"
            );
        }
    }

    fn series(&self, out: &mut String, at: usize, series: &Series) {
        let aside = (at as f64 - (self.chart.lines.len() - 1) as f64 / 2.0) * ASIDE;
        let x = |point: &Point| self.x(point.x) + point.range.map_or(0.0, |_| aside);
        let place = |point: &Point| format!("{:.1},{:.1}", x(point), self.y(point.y));
        let points: Vec<String> = series.points.iter().map(place).collect();
        let _ = writeln!(
            out,
            "<g class=\"s{}\"><polyline points=\"{}\" fill=\"none\" stroke=\"currentColor\" \
             stroke-width=\"1.8\" stroke-linejoin=\"round\"/>",
            at % COLOURS,
            points.join(" ")
        );
        for point in &series.points {
            let Some((low, high)) = point.range else { continue };
            let (x, y, low, high) = (x(point), self.y(point.y), self.y(low), self.y(high));
            let _ = writeln!(
                out,
                "<path d=\"M{x:.1} {low:.1}V{high:.1}\" stroke=\"currentColor\" \
                 stroke-width=\"1.2\"/><circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"3\" \
                 fill=\"currentColor\"/>"
            );
        }
        let (left, name) = (LEFT + at as f64 * LEGEND, escaped(&series.name));
        let (end, beside) = (left + 18.0, left + 24.0);
        let _ = writeln!(
            out,
            "<path d=\"M{left} 34H{end}\" stroke=\"currentColor\" stroke-width=\"3\"/></g>\
             <text x=\"{beside}\" y=\"38\">{name}</text>"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chart_holds_its_lines_their_spread_and_events() {
        let points =
            vec![Point::new(0.0, 0.0), Point::median(2.0, Spread::of([5.0, 8.0, 10.0]).unwrap())];
        let lines = vec![Series { name: "a<b".into(), points }];
        assert_eq!(LineChart::highest(&lines), 10.0);
        let chart = LineChart {
            title: String::new(),
            height: TOP + EVENT + 100.0 + BOTTOM,
            x: Axis::linear("s", 2.0, 4.0),
            y: Axis::linear("a second", 10.0, 5.0),
            lines,
            events: vec![(1.0, "killed".into())],
        };
        let mut svg = String::new();
        chart.draw(&mut svg, LEFT + 200.0 + RIGHT);
        assert!(svg.contains("points=\"66.0,162.0 266.0,82.0\""), "{svg}");
        assert!(svg.contains("d=\"M266.0 112.0V62.0\""), "{svg}");
        assert!(svg.contains("a&lt;b") && svg.contains("d=\"M166.0 46V162\""), "{svg}");
    }
}
