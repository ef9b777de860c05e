//! An SVG plot over the time of a run, with the faults shaded and named. All plots of a report share the axis.

use std::collections::BTreeSet;

use super::escaped;
use crate::chaos::check::Facts;
use crate::chaos::history::{MS, Outcome};
use crate::chaos::{Fields, signed};

const LEFT: i64 = 130;
const WIDTH: i64 = 1050;
/// Two lines for the names of faults, one for each lane. A name without room tries the other.
const TOP: i64 = 30;
pub(super) const ROW: i64 = 16;
const INK: &str = "#566072";

pub(super) struct Canvas {
    pub(super) span: i64,
    height: i64,
    svg: String,
    /// Each is drawn once, which bounds the report of a long run.
    dots: BTreeSet<(&'static str, i64, i64)>,
}

impl Canvas {
    pub(super) fn new(facts: &Facts, height: i64) -> Self {
        let span = facts
            .of_clients()
            .map(|call| call.end)
            .max()
            .unwrap_or(0)
            .max(1000 * MS);
        let mut canvas = Self {
            span,
            height,
            svg: String::new(),
            dots: BTreeSet::new(),
        };
        let mut free = [0, 0];
        for fault in facts
            .faults()
            .filter(|fault| fault.outcome != Outcome::Fail)
        {
            let lane = usize::from(fault.value["network"] == true);
            let (top, colour) = [(-TOP, "#9a5b13"), (-TOP / 2, "#5548b8")][lane];
            let tip = format!("{}: {}", fault.f, fault.answer.text("note"));
            canvas.bar(
                (fault.start, fault.end),
                (top, height - top),
                &format!("{colour}1c"),
                &tip,
            );
            let x = canvas.x(fault.start) + 2;
            if let Some(line) = [lane, 1 - lane].into_iter().find(|line| x >= free[*line]) {
                let top = [-TOP, -TOP / 2][line];
                canvas.label(x, top + 11, "start", colour, &fault.f);
                free[line] = x + signed(fault.f.len()) * 6;
            }
        }
        let seconds = span / MS / 1000;
        let step = [1, 5, 10, 30, 60, 300, 900]
            .into_iter()
            .find(|step| seconds / step < 16)
            .unwrap_or(3600);
        for second in (0..=seconds / step).map(|n| n * step) {
            canvas.label(
                canvas.x(second * 1000 * MS),
                height + 15,
                "middle",
                INK,
                &format!("{second} s"),
            );
        }
        canvas.level(height, "");
        canvas
    }

    pub(super) fn x(&self, time: i64) -> i64 {
        LEFT + time.clamp(0, self.span) * WIDTH / self.span
    }

    pub(super) fn label(&mut self, x: i64, y: i64, anchor: &str, colour: &str, text: &str) {
        self.svg += &format!(
            "<text x={x} y={y} text-anchor={anchor} fill={colour}>{}</text>",
            escaped(text)
        );
    }

    /// A line across, with its name on the left.
    pub(super) fn level(&mut self, y: i64, name: &str) {
        self.svg += &format!("<path d='M{LEFT} {y}h{WIDTH}' stroke='#0000001a'/>");
        self.label(LEFT - 8, y + 4, "end", INK, name);
    }

    /// Names the nth row; answers its top and height.
    pub(super) fn row(&mut self, n: usize, name: &str) -> (i64, i64) {
        self.level(signed(n) * ROW + ROW / 2, name);
        (signed(n) * ROW + 2, ROW - 4)
    }

    pub(super) fn bar(
        &mut self,
        (from, to): (i64, i64),
        (y, height): (i64, i64),
        colour: &str,
        tip: &str,
    ) {
        let (x, width, tip) = (
            self.x(from),
            (self.x(to) - self.x(from)).max(2),
            escaped(tip),
        );
        self.svg += &format!(
            "<rect x={x} y={y} width={width} height={height} fill={colour}><title>{tip}</title></rect>"
        );
    }

    pub(super) fn dot(&mut self, time: i64, y: i64, colour: &'static str) {
        self.dots.insert((colour, self.x(time), y));
    }

    pub(super) fn curve(&mut self, points: impl Iterator<Item = (i64, i64)>, colour: &str) {
        let points: Vec<_> = points
            .map(|(time, y)| format!("{},{y}", self.x(time)))
            .collect();
        self.svg += &format!(
            "<polyline points='{}' fill=none stroke={colour} stroke-width='1.5'/>",
            points.join(" ")
        );
    }

    pub(super) fn finish(mut self, title: &str, legend: &[(&str, &str)]) -> String {
        self.svg.extend(
            self.dots
                .iter()
                .map(|(colour, x, y)| format!("<circle cx={x} cy={y} r=1.7 fill='{colour}b0'/>")),
        );
        let keys: Vec<_> = legend
            .iter()
            .map(|(colour, name)| {
                format!(" <span><i style='background:{colour}'></i>{name}</span>")
            })
            .collect();
        let (keys, height) = (keys.concat(), TOP + self.height + 20);
        format!(
            "<h2>{title}{keys}</h2><svg role=img aria-label='{title}' viewBox='0 -{TOP} 1200 {height}'>{}</svg>",
            self.svg
        )
    }
}
