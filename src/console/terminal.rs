//! Renders a job's terminal output as HTML.
//!
//! Colours and text attributes become CSS classes. All other escape sequences and control characters are removed, and the
//! text is escaped. Text after a carriage return replaces its line, so a progress bar takes one line.

use std::fmt::Write;

use anstyle_parse::{DefaultCharAccumulator, Params, Parser, Perform};

use crate::formatting::HtmlEscaped;

/// The supported text attributes. Each has the SGR code (ECMA-48) that sets it, the code that resets it, and its CSS
/// class.
const ATTRIBUTES: [(u16, u16, &str); 4] = [
    (1, 22, "bold"),
    (2, 22, "faint"),
    (3, 23, "italic"),
    (4, 24, "underline"),
];

/// The colours and attributes of terminal text. Colours are ANSI palette numbers from 0 to 15.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct TextStyle {
    foreground: Option<u16>,
    background: Option<u16>,
    attributes: [bool; ATTRIBUTES.len()],
}

impl TextStyle {
    fn attributes(self) -> impl Iterator<Item = (u16, u16, &'static str)> {
        let all = ATTRIBUTES.into_iter().zip(self.attributes);
        all.filter_map(|(attribute, is_set)| is_set.then_some(attribute))
    }

    fn classes(self) -> String {
        let attributes = self.attributes().map(|(.., class)| class.to_owned());
        let foreground = self.foreground.map(|colour| format!("fg{colour}"));
        let background = self.background.map(|colour| format!("bg{}", colour % 8));
        let all: Vec<_> = attributes.chain(foreground).chain(background).collect();
        all.join(" ")
    }

    fn apply(&mut self, params: &Params) {
        let mut params = params.iter();
        while let Some(param) = params.next() {
            let (code, rest) = param.split_first().unwrap_or((&0, &[]));
            // An extended colour follows as subparameters (38:5:1) or as parameters (38;5;1).
            let mut extended = || match rest {
                [] => extended_colour(params.by_ref().flatten().copied()),
                [2, _colour_space, r, g, b] => Some(nearest([*r, *g, *b])),
                _ => extended_colour(rest.iter().copied()),
            };
            match *code {
                0 => *self = Self::default(),
                code @ 30..=37 => self.foreground = Some(code - 30),
                code @ 90..=97 => self.foreground = Some(code - 82),
                code @ 40..=47 => self.background = Some(code - 40),
                code @ 100..=107 => self.background = Some(code - 92),
                38 => self.foreground = extended(),
                48 => self.background = extended(),
                // The colour of the underline is not shown.
                58 => _ = extended(),
                39 => self.foreground = None,
                49 => self.background = None,
                code => {
                    for ((set, reset, _), is_set) in ATTRIBUTES.iter().zip(&mut self.attributes) {
                        *is_set = code == *set || (*is_set && code != *reset);
                    }
                }
            }
        }
    }
}

/// Reads a colour of the 256-colour palette or an RGB colour.
fn extended_colour(mut codes: impl Iterator<Item = u16>) -> Option<u16> {
    Some(match (codes.next()?, codes.next()?) {
        (2, red) => nearest([red, codes.next()?, codes.next()?]),
        (5, basic @ 0..=15) => basic,
        (5, cube @ 16..=231) => nearest([36, 6, 1].map(|step| (cube - 16) / step % 6 * 51)),
        (5, grey @ 232..=255) => nearest([(grey - 232) * 10 + 8; 3]),
        _ => return None,
    })
}

/// The basic colour with the closest hue. The pages' security policy forbids inline styles, so there are only 16 colours.
fn nearest([r, g, b]: [u16; 3]) -> u16 {
    let (low, high) = (r.min(g).min(b), r.max(g).max(b));
    let is_on = |channel: u16| u16::from(channel > low.midpoint(high));
    match (high - low, high) {
        (0..40, 0..160) => 8,
        (0..40, _) => 7,
        _ => is_on(r) + 2 * is_on(g) + 4 * is_on(b),
    }
}

/// Converts terminal output to HTML, piece by piece. Colours and attributes carry over from one piece to the next.
#[derive(Default)]
pub(crate) struct TerminalRenderer {
    html: String,
    style: TextStyle,
    /// Text in the current style that is not yet in `html`.
    text: String,
    /// Where the last line starts in `html`. No element is open there.
    line_start: usize,
    /// Whether the next character replaces the current line.
    pub(crate) after_return: bool,
    /// Whether the first line was replaced. It may have begun in the output of an earlier renderer.
    pub(crate) redraws_first_line: bool,
}

impl TerminalRenderer {
    /// Creates a renderer that starts with the style at which another one stopped. `codes` comes from
    /// [`TerminalRenderer::codes`].
    pub(crate) fn resume(codes: &str) -> Self {
        let mut first = Self::default();
        first.write(&format!("\u{1b}[{codes}m"));
        Self {
            style: first.style,
            ..Self::default()
        }
    }

    /// The current style as SGR codes, such as `1;31`.
    pub(crate) fn codes(&self) -> String {
        let colour = |base: u16, colour: u16| base + colour + if colour < 8 { 0 } else { 52 };
        let codes = (self.style.attributes().map(|(set, ..)| set))
            .chain(self.style.foreground.map(|it| colour(30, it)))
            .chain(self.style.background.map(|it| colour(40, it)));
        let codes: Vec<_> = codes.map(|code| code.to_string()).collect();
        codes.join(";")
    }

    pub(crate) fn write(&mut self, text: &str) {
        for (number, line) in text.replace("\r\n", "\n").split('\n').enumerate() {
            if number > 0 {
                self.text.push('\n');
                self.after_return = false;
            }
            // With a parser for each line, an unterminated escape sequence cannot hide the following lines.
            let mut parser = Parser::<DefaultCharAccumulator>::new();
            line.bytes().for_each(|byte| parser.advance(self, byte));
        }
    }

    /// Adds a highlighted note from the console between the lines of the job's output.
    pub(crate) fn mark(&mut self, text: &str) {
        self.flush();
        _ = write!(self.html, "<mark>{}</mark>", HtmlEscaped(text));
        (self.line_start, self.after_return) = (self.html.len(), false);
    }

    pub(crate) fn into_html(mut self) -> String {
        self.flush();
        self.html
    }

    fn put(&mut self, c: char) {
        if std::mem::take(&mut self.after_return) {
            self.flush();
            self.html.truncate(self.line_start);
            self.redraws_first_line |= self.line_start == 0;
        }
        self.text.push(c);
    }

    fn flush(&mut self) {
        let text = std::mem::take(&mut self.text);
        let (lines, rest) = text.split_at(text.rfind('\n').map_or(0, |at| at + 1));
        if !lines.is_empty() {
            self.append(lines);
            self.line_start = self.html.len();
        }
        self.append(rest);
    }

    fn append(&mut self, text: &str) {
        let (escaped, classes) = (HtmlEscaped(text), self.style.classes());
        _ = match text.is_empty() || classes.is_empty() {
            true => write!(self.html, "{escaped}"),
            false => write!(self.html, "<span class=\"{classes}\">{escaped}</span>"),
        };
    }
}

impl Perform for TerminalRenderer {
    fn print(&mut self, c: char) {
        if !c.is_control() {
            self.put(c);
        }
    }

    fn execute(&mut self, byte: u8) {
        match byte {
            b'\r' => self.after_return = true,
            b'\t' => self.put('\t'),
            _ => {}
        }
    }

    fn csi_dispatch(&mut self, params: &Params, intermediates: &[u8], ignore: bool, action: u8) {
        if action == b'm' && intermediates.is_empty() && !ignore {
            self.flush();
            self.style.apply(params);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn html(codes: &str, text: &str) -> String {
        let mut terminal = TerminalRenderer::resume(codes);
        terminal.write(&text.replace('^', "\u{1b}"));
        terminal.into_html()
    }

    #[test]
    fn colours_and_attributes_become_classes() {
        for (codes, classes) in [
            ("1;31", "bold fg1"),
            ("92;104", "fg10 bg4"),
            ("1;4;22", "underline"),
            ("38;5;196;3", "italic fg1"),
            ("38;5;240", "fg8"),
            ("38;2;10;200;220;1", "bold fg6"),
            ("38:2::250:250:0", "fg3"),
            ("48:5:2", "bg2"),
            ("58;5;1;32", "fg2"),
        ] {
            let expected = format!("<span class=\"{classes}\">a</span>b");
            assert_eq!(html("", &format!("^[{codes}ma^[mb")), expected);
            assert_eq!(
                html(&TerminalRenderer::resume(codes).codes(), "a^[0mb"),
                expected
            );
        }
    }

    #[test]
    fn text_after_a_carriage_return_replaces_its_line() {
        for (text, expected, redraws_first_line) in [
            ("step 1\rstep 2\rstep 3\n", "step 3\n", true),
            ("a\r\nb\r^[0m\nc\r", "a\nb\nc", false),
            (
                "^[31ma\n1%^[m\r^[K2%",
                "<span class=\"fg1\">a\n</span>2%",
                false,
            ),
        ] {
            let mut terminal = TerminalRenderer::default();
            terminal.write(&text.replace('^', "\u{1b}"));
            assert_eq!(terminal.redraws_first_line, redraws_first_line, "{text:?}");
            assert_eq!(terminal.into_html(), expected);
        }
    }

    #[test]
    fn markup_other_escapes_and_control_characters_are_harmless() {
        for (text, expected) in [
            ("<b a=\"'\">&", "&lt;b a=&quot;&#39;&quot;&gt;&amp;"),
            ("^[2J^[Ha\u{7}\0\u{7f}\u{9b}\tü", "a\tü"),
            ("^]8;;https://example.com^\\link^]8;;^\\", "link"),
            ("^]0;unterminated\r\nnext\r50%", "\n50%"),
            ("^[38;5;99999m^[38;2;1m^[38ma", "a"),
        ] {
            assert_eq!(html("", text), expected, "{text:?}");
        }
        assert_eq!(html("m<script>", "a"), "a");
    }
}
