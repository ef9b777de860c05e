//! Draws per-minute bar charts as SVG. They use only attributes and classes, because the content security policy
//! forbids inline styles.
//!
//! Invariant: the output contains only numbers and text that the console generated.

use std::fmt;

use askama::filters::HtmlSafe;

const SLOTS: usize = 60;
/// Width of one minute, in SVG units.
const WIDTH: usize = 10;
const HEIGHT: f64 = 60.0;

/// A chart of one hour, with a pale background bar and a coloured foreground bar for each minute.
pub(crate) struct MinuteBarChart {
    /// Legend labels of the background and foreground bars.
    pub(crate) names: [&'static str; 2],
    /// CSS class that colours the foreground bars.
    pub(crate) class: &'static str,
    pub(crate) unit: fn(u64) -> String,
    /// A logarithmic scale keeps one peak from flattening the other bars, but distorts shares of a whole.
    pub(crate) is_logarithmic: bool,
    /// The two values for each minute, oldest first. The last minute is drawn at the right edge.
    pub(crate) minutes: Vec<[u64; 2]>,
}

impl HtmlSafe for MinuteBarChart {}

impl fmt::Display for MinuteBarChart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let most = self.minutes.iter().flatten().copied().max().unwrap_or(0);
        let scaled = |value: u64| {
            let value = f64::from(u32::try_from(value).unwrap_or(u32::MAX));
            if self.is_logarithmic {
                value.ln_1p()
            } else {
                value
            }
        };
        let scale = if self.is_logarithmic {
            ", logarithmic scale"
        } else {
            ""
        };
        let ([pale, strong], class, top) = (self.names, self.class, (self.unit)(most));
        write!(
            f,
            "<figure><svg role=\"img\" aria-label=\"{pale} per minute, up to {top}\" viewBox=\"0 0 {} {HEIGHT}\" \
             preserveAspectRatio=\"none\">",
            SLOTS * WIDTH
        )?;
        for (layer, class) in ["pale", class].into_iter().enumerate() {
            write!(f, "<path class=\"{class}\" d=\"M0 0")?;
            for (slot, values) in (0..SLOTS).rev().zip(self.minutes.iter().rev()) {
                if values[layer] > 0 {
                    // A single failure stays visible.
                    let height = (HEIGHT * scaled(values[layer]) / scaled(most)).max(1.0);
                    write!(
                        f,
                        "M{} {HEIGHT}v-{height:.0}h{}V{HEIGHT}",
                        slot * WIDTH,
                        WIDTH - 2
                    )?;
                }
            }
            f.write_str("\"/>")?;
        }
        write!(
            f,
            "</svg><figcaption><span>1 h ago</span><span><i class=\"pale\"></i> {pale} <i class=\"{class}\"></i> {strong} · \
             peak {top}{scale}</span><span>now</span></figcaption></figure>"
        )
    }
}
