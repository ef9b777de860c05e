//! Splits the output of `systemctl cat` into its units.
//!
//! `systemctl cat` prints `# PATH` above each file, but users write the same comment inside their files. So such a line
//! counts as a heading only where one unit can end and a unit of that type begins.

/// The unit types that have a section named after them, such as `[Timer]`.
const TYPES: [&str; 8] = [
    "timer",
    "service",
    "socket",
    "path",
    "mount",
    "automount",
    "swap",
    "slice",
];

/// The text of a systemd unit, including its drop-in files.
#[derive(Default)]
pub(super) struct SystemdUnit<'a> {
    pub(super) path: Option<&'a str>,
    /// The unit's lines, each with its line number in the file.
    pub(super) lines: Vec<(usize, &'a str)>,
    /// Whether the `# PATH` line that starts this unit could instead be an ordinary comment in the previous unit's
    /// drop-in file.
    pub(super) is_ambiguous: bool,
}

impl SystemdUnit<'_> {
    /// Whether the unit is not a timer, but for example a service.
    pub(super) fn is_other(&self) -> bool {
        let is_timer = |(_, line): &(usize, &str)| line.trim_ascii() == "[Timer]";
        self.path.and_then(type_of).is_some_and(|it| it != "timer")
            && !self.lines.iter().any(is_timer)
    }
}

/// Describes the text after a line, to help decide whether a `# PATH` comment there starts a new systemd unit.
#[derive(Clone, Copy, Default)]
struct Lookahead<'a> {
    /// The next line that is not blank or a comment.
    content: &'a str,
    /// The unit type of the next type-specific section, such as `[Timer]` or `[Service]`.
    section: Option<&'static str>,
    /// Whether the first `OnCalendar=` in `section` has a value. A drop-in file that replaces a timer's times starts
    /// with an empty `OnCalendar=`.
    sets_time: bool,
}

/// The parser's state within the current unit.
#[derive(Default)]
struct UnitParseState {
    has_content: bool,
    /// Whether the unit's type-specific section has been read, so that the unit may end here.
    is_complete: bool,
    /// Whether a drop-in has started, but its `[Timer]` section has not.
    is_in_drop_in: bool,
    /// Whether the previous line was the `# PATH` comment that starts a drop-in file.
    follows_drop_in: bool,
}

impl UnitParseState {
    /// Whether a `# PATH` comment for a unit of type `kind` starts a new unit here.
    fn ends_before(&self, kind: &str, ahead: Lookahead<'_>) -> bool {
        if !self.is_complete || self.follows_drop_in {
            return false;
        }
        match (kind, ahead.content) {
            ("target", content) => content == "[Unit]",
            (_, "[Install]") => false,
            ("timer", "[Timer]") if self.is_in_drop_in => ahead.sets_time,
            (_, content) => content.starts_with('[') && ahead.section == Some(kind),
        }
    }
}

/// Splits `text` into units. If the file's own `path` ends in `.timer`, the file is one timer, whatever its comments
/// say.
pub(super) fn split<'a>(text: &'a str, path: Option<&'a str>) -> Vec<SystemdUnit<'a>> {
    let is_named = path.and_then(type_of) == Some("timer");
    let (mut units, mut seen) = (Vec::new(), UnitParseState::default());
    let mut unit = SystemdUnit {
        path: path.filter(|path| type_of(path).is_some()),
        ..SystemdUnit::default()
    };
    for ((number, raw), ahead) in (1..).zip(text.lines()).zip(look_ahead(text)) {
        let line = raw.trim_ascii();
        let named = line.strip_prefix("# ");
        let named = named.filter(|named| named.starts_with('/') && !is_named);
        match named.and_then(type_of) {
            Some(kind) if !seen.has_content => {
                let fits = kind == "target" || ahead.section.is_none_or(|it| it == kind);
                unit.path = unit.path.or(named.filter(|_| fits));
            }
            Some(kind) if unit.path != named && seen.ends_before(kind, ahead) => {
                units.push(std::mem::take(&mut unit));
                unit.path = named;
                unit.is_ambiguous = seen.is_in_drop_in && ahead.content == "[Timer]";
                seen = UnitParseState::default();
            }
            _ if is_content(line) => {
                let has_type = section_type(line).is_some();
                seen.has_content = true;
                seen.is_complete |= has_type || unit.path.and_then(type_of) == Some("target");
                seen.is_in_drop_in &= !has_type;
            }
            _ => {}
        }
        seen.follows_drop_in =
            named.is_some_and(|it| it.contains("timer.d/") && it.ends_with(".conf"));
        seen.is_in_drop_in |= seen.follows_drop_in;
        unit.lines.push((number, raw));
    }
    units.push(unit);
    units
}

fn look_ahead(text: &str) -> Vec<Lookahead<'_>> {
    let (mut ahead, mut sets_time) = (Lookahead::default(), false);
    let lines = text.lines().rev().map(str::trim_ascii).map(|line| {
        if is_content(line) {
            ahead.content = line;
        }
        if let Some(value) = line.strip_prefix("OnCalendar") {
            sets_time = value.trim_ascii() != "=";
        }
        if let Some(kind) = section_type(line) {
            (ahead.section, ahead.sets_time) = (Some(kind), std::mem::take(&mut sets_time));
        }
        ahead
    });
    let mut all: Vec<_> = lines.collect();
    all.reverse();
    all
}

fn is_content(line: &str) -> bool {
    !line.is_empty() && !line.starts_with(['#', ';'])
}

fn type_of(path: &str) -> Option<&'static str> {
    let (_, suffix) = path.rsplit_once('.')?;
    TYPES.into_iter().chain(["target"]).find(|it| *it == suffix)
}

fn section_type(line: &str) -> Option<&'static str> {
    let name = line.strip_prefix('[')?.strip_suffix(']')?;
    TYPES.into_iter().find(|it| it.eq_ignore_ascii_case(name))
}
