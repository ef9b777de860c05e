//! Draws an SVG plot over the duration of a run, with the faults shaded and labelled. All plots in a report share the
//! time axis.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use plotters::prelude::*;

use super::escaped;
use crate::chaos::check::HistoryView;
use crate::chaos::history::{MS, Outcome};
use crate::chaos::{ChaosResult, JsonFields, signed};

const LEFT: u32 = 130;
const WIDTH: i64 = 1050;
/// Height of the two lines of fault labels: one for network faults, and one for the rest. A label that does not fit may
/// use the other line.
const TOP: i64 = 30;
const FONT: (&str, i32) = ("sans-serif", 13);
pub(super) const ROW: i64 = 16;

/// A position in pixels: x from the start of the run, and y down from the top of the plot.
type Point = (i64, i64);

/// The top position and height of a row or bar, in pixels.
#[derive(Clone, Copy)]
pub(super) struct VerticalSpan {
    pub(super) y: i64,
    pub(super) height: i64,
}

pub(super) struct Canvas {
    pub(super) span: i64,
    height: i64,
    /// The labels of the horizontal grid lines, by y position.
    levels: BTreeMap<i64, String>,
    /// Each bar's corners, colour and tooltip.
    bars: Vec<([Point; 2], RGBAColor, String)>,
    labels: Vec<(Point, RGBAColor, String)>,
    curves: Vec<(Vec<Point>, RGBAColor)>,
    /// Identical dots are drawn only once, which limits the size of a long run's report.
    dots: BTreeSet<(&'static str, i64, i64)>,
}

impl Canvas {
    pub(super) fn new(facts: &HistoryView, height: i64) -> Self {
        let span = facts
            .of_clients()
            .map(|call| call.end)
            .max()
            .unwrap_or(0)
            .max(1000 * MS);
        let mut canvas = Self {
            span,
            height,
            levels: BTreeMap::new(),
            bars: Vec::new(),
            labels: Vec::new(),
            curves: Vec::new(),
            dots: BTreeSet::new(),
        };
        let mut free = [0, 0];
        for fault in facts
            .faults()
            .filter(|fault| fault.outcome != Outcome::Fail)
        {
            let priority = usize::from(fault.value["network"] == true);
            let (top, colour) = [(-TOP, "#9a5b13"), (-TOP / 2, "#5548b8")][priority];
            let tip = format!("{}: {}", fault.f, fault.response.text("note"));
            canvas.bar(
                fault.start,
                fault.end,
                VerticalSpan {
                    y: top,
                    height: height - top,
                },
                &format!("{colour}1c"),
                &tip,
            );
            let x = canvas.x(fault.start) + 2;
            if let Some(line) = [priority, 1 - priority]
                .into_iter()
                .find(|line| x >= free[*line])
            {
                let top = [-TOP, -TOP / 2][line];
                canvas.label(x, top + 2, colour, &fault.f);
                free[line] = x + signed(fault.f.len()) * 6;
            }
        }
        canvas
    }

    pub(super) fn x(&self, time: i64) -> i64 {
        time.clamp(0, self.span) * WIDTH / self.span
    }

    pub(super) fn label(&mut self, x: i64, y: i64, colour: &str, text: &str) {
        self.labels
            .push(((x, y), colour_of(colour), text.to_owned()));
    }

    /// Adds a horizontal grid line, labelled on the left.
    pub(super) fn level(&mut self, y: i64, name: &str) {
        self.levels.insert(y, name.to_owned());
    }

    /// Labels row `n`, and returns its top position and height.
    pub(super) fn row(&mut self, n: usize, name: &str) -> VerticalSpan {
        self.level(signed(n) * ROW + ROW / 2, name);
        VerticalSpan {
            y: signed(n) * ROW + 2,
            height: ROW - 4,
        }
    }

    pub(super) fn bar(
        &mut self,
        from: i64,
        to: i64,
        VerticalSpan { y, height }: VerticalSpan,
        colour: &str,
        tip: &str,
    ) {
        let (left, right) = (self.x(from), self.x(to));
        let corners = [(left, y), (right.max(left + 2), y + height)];
        self.bars.push((corners, colour_of(colour), escaped(tip)));
    }

    pub(super) fn dot(&mut self, time: i64, y: i64, colour: &'static str) {
        self.dots.insert((colour, self.x(time), y));
    }

    pub(super) fn curve(&mut self, points: impl Iterator<Item = (i64, i64)>, colour: &str) {
        let points = points.map(|(time, y)| (self.x(time), y)).collect();
        self.curves.push((points, colour_of(colour)));
    }

    pub(super) fn finish(self, title: &str, legend: &[(&str, &str)]) -> String {
        let mut svg = String::new();
        match self.draw(&mut svg) {
            Ok(tooltips) => svg = svg.replace("</svg>", &(tooltips + "</svg>")),
            Err(error) => svg = escaped(&format!("The plot cannot be drawn: {error}")),
        }
        let key = |(colour, name): &(&str, &str)| {
            format!(" <span><i style='background:{colour}'></i>{name}</span>")
        };
        let keys: String = legend.iter().map(key).collect();
        format!("<h2>{title}{keys}</h2><div role=img aria-label='{title}'>{svg}</div>")
    }

    /// The tick labels of the time axis, by x position.
    fn ticks(&self) -> BTreeMap<i64, String> {
        let seconds = self.span / MS / 1000;
        let step = [1, 5, 10, 30, 60, 300, 900]
            .into_iter()
            .find(|step| seconds / step < 16)
            .unwrap_or(3600);
        let marks = (0..=seconds / step).map(|n| n * step);
        marks
            .map(|second| (self.x(second * 1000 * MS), format!("{second} s")))
            .collect()
    }

    /// Draws the plot into `svg`. Returns the bars' tooltips as extra SVG, because `plotters` does not support
    /// tooltips.
    fn draw(&self, svg: &mut String) -> ChaosResult<String> {
        let size = (
            LEFT + u32::try_from(WIDTH)? + 20,
            u32::try_from(TOP + self.height)? + 20,
        );
        let area = SVGBackend::with_string(svg, size).into_drawing_area();
        let ticks = self.ticks();
        let axis = |range: Range<i64>, names: &BTreeMap<i64, String>| {
            range.with_key_points(names.keys().copied().collect())
        };
        let mut chart = ChartBuilder::on(&area)
            .margin_right(20)
            .x_label_area_size(20)
            .y_label_area_size(LEFT)
            .build_cartesian_2d(
                axis(0..WIDTH, &ticks),
                axis(self.height..-TOP, &self.levels),
            )?;
        chart
            .configure_mesh()
            .disable_x_mesh()
            .axis_style(BLACK.mix(0.1))
            .bold_line_style(BLACK.mix(0.1))
            .label_style(FONT)
            .x_label_formatter(&|x| ticks.get(x).cloned().unwrap_or_default())
            .y_label_formatter(&|y| self.levels.get(y).cloned().unwrap_or_default())
            .draw()?;
        for (corners, colour, _) in &self.bars {
            chart.draw_series([Rectangle::new(*corners, colour.filled())])?;
        }
        for (colour, x, y) in &self.dots {
            let style = colour_of(colour).mix(0.7).filled();
            chart.draw_series([Circle::new((*x, *y), 2, style)])?;
        }
        for (points, colour) in &self.curves {
            chart.draw_series([PathElement::new(points.clone(), colour.stroke_width(2))])?;
        }
        for (at, colour, text) in &self.labels {
            let style = FONT.into_font().color(colour);
            chart.draw_series([Text::new(text.clone(), *at, style)])?;
        }
        area.present()?;
        let tooltip = |(corners, _, tip): &([Point; 2], RGBAColor, String)| {
            let [(x, y), (right, bottom)] = corners.map(|corner| chart.backend_coord(&corner));
            format!(
                "<path d='M{x} {y}H{right}V{bottom}H{x}' fill=transparent><title>{tip}</title></path>"
            )
        };
        Ok(self.bars.iter().map(tooltip).collect())
    }
}

/// Parses `#rrggbb` or `#rrggbbaa`.
fn colour_of(text: &str) -> RGBAColor {
    let byte = |at: usize| {
        text.get(at..at + 2)
            .and_then(|hex| u8::from_str_radix(hex, 16).ok())
            .unwrap_or(u8::MAX)
    };
    RGBAColor(byte(1), byte(3), byte(5), f64::from(byte(7)) / 255.0)
}
