//! Imports systemd timers. Each `OnCalendar=` becomes a schedule that starts the timer's service with `systemctl`.
//!
//! The service file is not read. The service stays in systemd, so it keeps its user, sandbox, dependencies and journal.
//! In the output of `systemctl cat`, a comment with a path starts each unit, and the unit's drop-ins follow it.

mod units;

use serde_json::{Value, json};

use super::line_tracker::{LineRange, LineTracker, ParsedObject};
use super::{Context, Entry, Fate, LineError, on_calendar};
use punctual_base::time::Millis;
use punctual_client::worker::process::USER_LABEL;
use punctual_crontab::KIND;
use punctual_wire::Span;
use units::SystemdUnit;

/// The settings that trigger a timer. An empty value resets all earlier triggers.
const TRIGGERS: [&str; 6] = [
    "OnCalendar",
    "OnActiveSec",
    "OnBootSec",
    "OnStartupSec",
    "OnUnitActiveSec",
    "OnUnitInactiveSec",
];
/// `[Unit]` settings that do not affect when an active timer fires.
const IGNORED_UNIT_SETTINGS: [&str; 21] = [
    "Documentation",
    "After",
    "Before",
    "Wants",
    "Requires",
    "Conflicts",
    "DefaultDependencies",
    "RefuseManualStart",
    "RefuseManualStop",
    "RequiresMountsFor",
    "WantsMountsFor",
    "SourcePath",
    "OnFailure",
    "OnFailureJobMode",
    "IgnoreOnIsolate",
    "AllowIsolate",
    "CollectMode",
    "JobTimeoutSec",
    "StartLimitInterval",
    "StartLimitIntervalSec",
    "StartLimitBurst",
];

#[derive(Default)]
struct TimerParser<'a> {
    path: Option<&'a str>,
    /// The lines from the timer's first setting to its last.
    lines: Option<LineRange>,
    section: String,
    triggers: Vec<(LineRange, String, String)>,
    description: Option<String>,
    unit: Option<String>,
    persistent: bool,
    jitter: Millis,
    draft: ParsedObject,
}

pub(super) fn read(text: &str, account: &mut LineTracker<'_>) {
    for unit in units::split(text, account.context.path) {
        match unit.is_other() {
            true => leave_out(&unit, account),
            false => read_timer(&unit, account),
        }
    }
}

fn leave_out(unit: &SystemdUnit<'_>, account: &mut LineTracker<'_>) {
    if let (Some((first, _)), Some((last, _))) = (unit.lines.first(), unit.lines.last()) {
        let (mut draft, path) = (ParsedObject::default(), unit.path.unwrap_or_default());
        let reason = format!("{path} is not a timer; it stays with systemd");
        draft.leave_out(*first..=*last, reason);
        account.finish_object(*first..=*last, draft);
    }
}

fn read_timer(unit: &SystemdUnit<'_>, account: &mut LineTracker<'_>) {
    let mut timer = TimerParser {
        path: unit.path,
        ..TimerParser::default()
    };
    if let Some((line, _)) = unit.lines.first().filter(|_| unit.is_ambiguous) {
        let reason = "may begin another timer, or be a comment in the drop-in above it; import each timer by itself";
        timer.draft.errors.push((*line, reason.into()));
    }
    let mut open: Option<(usize, String)> = None;
    // Append an empty line, in case the last line ends with a continuation backslash.
    let end = unit.lines.last().map(|(number, _)| (*number, ""));
    for (number, raw) in unit.lines.iter().copied().chain(end) {
        let line = raw.trim_ascii();
        if line.starts_with(['#', ';']) {
            account.mark(number..=number, Fate::Ignored);
            continue;
        }
        let (first, mut whole) = open.take().unwrap_or((number, String::new()));
        whole.push_str(line);
        if raw.bytes().rev().take_while(|b| *b == b'\\').count() % 2 == 1 {
            whole.pop();
            open = Some((first, whole + " "));
        } else if !whole.is_empty() {
            timer.lines = Some(timer.lines.map_or(first, |l| *l.start())..=number);
            let done = timer.line(first..=number, whole.trim_ascii());
            timer
                .draft
                .ok_or_record(done.map_err(|reason| (first, reason)));
        }
    }
    timer.finish(account);
}

impl TimerParser<'_> {
    fn line(&mut self, lines: LineRange, text: &str) -> Result<(), String> {
        if let Some(name) = text.strip_prefix('[').and_then(|t| t.strip_suffix(']')) {
            name.clone_into(&mut self.section);
            return match name {
                "Unit" | "Timer" | "Install" => Ok(()),
                _ if name.starts_with("X-") => {
                    let reason = format!("{text}: systemd ignores sections that begin with X-");
                    self.draft.leave_out(lines, reason);
                    Ok(())
                }
                _ => Err(format!(
                    "{text} is not a section of a timer; import only the .timer file, because its service stays with systemd"
                )),
            };
        }
        if self.section.starts_with("X-") || text.starts_with("X-") {
            let name = text.split('=').next().unwrap_or(text).trim_ascii();
            let reason = format!("{name}: systemd ignores keys and sections that begin with X-");
            self.draft.leave_out(lines, reason);
            return Ok(());
        }
        let Some((key, value)) = text.split_once('=') else {
            return Err("is neither [Section] nor Name=value; correct or remove it".into());
        };
        self.assignment(lines, key.trim_ascii(), value.trim_ascii())
    }

    fn assignment(&mut self, lines: LineRange, key: &str, value: &str) -> Result<(), String> {
        match self.section.as_str() {
            "" => {
                return Err(
                    "comes before the first section, so systemd ignores it; move or remove it"
                        .into(),
                );
            }
            "Timer" => {
                return self
                    .setting(lines, key, value)
                    .map_err(|why| format!("{key}=: {why}"));
            }
            "Unit" if key == "Description" => self.description = Some(value.to_owned()),
            "Unit" if IGNORED_UNIT_SETTINGS.contains(&key) => {
                self.draft.leave_out(
                    lines,
                    format!(
                        "{key}= is not imported, because it applies only to the timer unit and does not affect the service"
                    ),
                );
            }
            "Unit"
                if ["Condition", "Assert", "BindsTo", "PartOf", "Requisite"]
                    .iter()
                    .any(|k| key.starts_with(k)) =>
            {
                return Err(format!(
                    "{key}= puts a condition on the timer, and Punctual does not support such conditions; move it to the service"
                ));
            }
            "Install"
                if [
                    "WantedBy",
                    "RequiredBy",
                    "UpheldBy",
                    "Also",
                    "Alias",
                    "DefaultInstance",
                ]
                .contains(&key) =>
            {
                self.draft.leave_out(lines, format!("{key}= only controls how systemd enables the timer; a schedule is active until it is paused"));
            }
            "Unit" | "Install" => {
                return Err(format!(
                    "{key}= is not supported in this section; move or remove it"
                ));
            }
            // Ignore settings in an unknown section, because its heading was already reported as an error.
            _ => {}
        }
        Ok(())
    }

    fn setting(&mut self, lines: LineRange, key: &str, value: &str) -> Result<(), String> {
        let mut instead = |what: &str| {
            self.draft
                .leave_out(lines.clone(), format!("{key}=: {what}"))
        };
        match key {
            "Persistent" => self.persistent = boolean(value)?,
            "RandomizedDelaySec" => self.jitter = span(value)?,
            "Unit" if self.unit.is_some() => instead("systemd uses only the first Unit= line"),
            "Unit" => self.unit = Some(value.to_owned()),
            "AccuracySec" => instead("each run starts at its exact scheduled time"),
            "RemainAfterElapse" => instead(
                "the schedule's field on_completed.keep_for sets how long it is kept after its last run",
            ),
            "FixedRandomDelay" if boolean(value)? => {
                instead("Punctual picks a new random delay for each run, up to RandomizedDelaySec")
            }
            "WakeSystem" | "OnClockChange" | "OnTimezoneChange" if boolean(value)? => {
                return Err("Punctual cannot wake a machine or react to changes of its clock; leave this timer with systemd, or remove the line".into());
            }
            "FixedRandomDelay" | "WakeSystem" | "OnClockChange" | "OnTimezoneChange"
            | "DeferReactivation" => drop(boolean(value)?),
            _ if !TRIGGERS.contains(&key) => {
                return Err("is not known to the importer; correct or remove it".into());
            }
            _ if value.is_empty() => {
                for (earlier, name, _) in self.triggers.drain(..) {
                    self.draft.leave_out(
                        earlier,
                        format!("{name}= is reset by line {}", lines.start()),
                    );
                }
            }
            _ => self
                .triggers
                .push((lines, key.to_owned(), value.to_owned())),
        }
        Ok(())
    }

    fn finish(mut self, account: &mut LineTracker<'_>) {
        let Some(lines) = self.lines.clone() else {
            return;
        };
        let (first, context) = (*lines.start(), account.context);
        let file = self
            .path
            .and_then(|p| p.rsplit('/').next())
            .unwrap_or_default();
        self.draft.name = file.strip_suffix(".timer").unwrap_or_default().to_owned();
        self.draft.scope = context.user.unwrap_or_default().to_owned();
        let command = self.command(context).map_err(|reason| (first, reason));
        let command = self.draft.ok_or_record(command).unwrap_or_default();
        if self.triggers.is_empty() {
            self.draft
                .errors
                .push((first, "has no OnCalendar= in [Timer]; add one".into()));
        }
        for (lines, key, value) in &self.triggers {
            let line = *lines.start();
            if let Some(rule) =
                self.draft
                    .ok_or_record(trigger(line, key, value, context.time_zone))
            {
                let schedule = self.schedule(rule, &command, context);
                self.draft.entries.push(Entry {
                    line,
                    schedule,
                    runs: command.clone(),
                    ..Entry::default()
                });
            }
        }
        if self.draft.errors.is_empty() {
            account.note("a timer file does not say whether the timer is enabled; check with `systemctl list-timers`");
            account.note("Punctual skips a run that is due while the service is still running; systemd may run it when the service ends");
        }
        account.finish_object(lines, self.draft);
    }

    fn command(&self, context: Context<'_>) -> Result<String, String> {
        let name = &self.draft.name;
        if name.is_empty() {
            return Err("the timer's name is not known; import a file NAME.timer, or what `systemctl cat NAME.timer` prints".into());
        }
        if name.ends_with('@') {
            return Err(format!(
                "is a template; import each instance from a link or a copy named {name}INSTANCE.timer"
            ));
        }
        let instance = name.split_once('@').map_or("", |(_, instance)| instance);
        let unit = self
            .unit
            .as_ref()
            .map_or_else(|| format!("{name}.service"), |u| u.replace("%i", instance));
        let plain = unit
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || ":-_.@\\".contains(c));
        let is_service = unit.ends_with(".service");
        if !plain
            || unit.starts_with(['-', '.'])
            || unit.contains("@.")
            || !(is_service || unit.ends_with(".target"))
        {
            return Err(format!(
                "{unit:?} is not the full name of a service or target; write the full name in Unit="
            ));
        }
        // Use `--wait` only for services, because a target unit never finishes.
        let wait = if is_service { " --wait" } else { "" };
        let start = format!("start{wait} {}", unit.replace('\\', "\\\\"));
        match context.user {
            Some(_) => Ok(format!(
                "XDG_RUNTIME_DIR=/run/user/$(id -u) systemctl --user {start}"
            )),
            None if self.path.is_some_and(|p| p.contains("/systemd/user/")) => {
                Err("is a user's timer; name the user with --user".into())
            }
            None => Ok(format!("systemctl {start}")),
        }
    }

    fn schedule(&self, mut rule: Value, command: &str, context: Context<'_>) -> Value {
        if self.jitter > Millis::ZERO {
            rule["jitter"] = json!(Span(self.jitter));
        }
        let user = context.user.unwrap_or("root");
        json!({
            "description": self.description,
            "kind": KIND,
            "payload": {"shell": command, "env": {"MAILTO": ""}, "user": user},
            "requires": {USER_LABEL: user},
            "rule": rule,
            "misfire": {"policy": if self.persistent { "fire_latest" } else { "skip" }},
            // With `skip`, exactly one run waits while the machine is off, which matches `Persistent=`.
            "overlap": {"policy": "skip"},
            "timeouts": {"start": (!self.persistent).then_some(Span(context.wait_for_worker))},
            "retry": {"max_attempts": 1},
        })
    }
}

fn trigger(line: usize, key: &str, value: &str, zone: &str) -> Result<Value, LineError> {
    let rule = match key {
        "OnCalendar" => on_calendar::rule(value, zone),
        "OnUnitActiveSec" => Err("counts from the last start of the service; write OnCalendar=, or create a schedule with \"every\"".into()),
        "OnUnitInactiveSec" => Err("counts from when the service last finished; write OnCalendar=, or create a schedule with \"after_end\"".into()),
        _ => Err("counts from a boot or activation on one machine, which Punctual cannot observe; keep it in a separate systemd timer".into()),
    };
    rule.map_err(|why| (line, format!("{key}=: {why}")))
}

fn boolean(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "1" | "yes" | "y" | "true" | "t" | "on" => Ok(true),
        "0" | "no" | "n" | "false" | "f" | "off" => Ok(false),
        _ => Err(format!(
            "systemd ignores {text:?}; write true or false, and a comment on a line of its own"
        )),
    }
}

/// Parses a systemd time span. A number without a unit means seconds.
fn span(text: &str) -> Result<Millis, String> {
    let wrong = || format!("{text:?} is not a time span; write 90, 15min, 1.5h or 1h 30min");
    let is_number = |c: char| c.is_ascii_digit() || c == '.';
    let (mut rest, mut micros) = (text, 0_u64);
    loop {
        let (number, after) = rest.split_at(rest.find(|c| !is_number(c)).unwrap_or(rest.len()));
        let (unit, after) = after.split_at(after.find(is_number).unwrap_or(after.len()));
        let each: u64 = match unit.trim_ascii() {
            "us" | "usec" | "\u{b5}s" | "\u{3bc}s" => 1,
            "ms" | "msec" => 1_000,
            "" | "s" | "sec" | "second" | "seconds" => 1_000_000,
            "m" | "min" | "minute" | "minutes" => 60_000_000,
            "h" | "hr" | "hour" | "hours" => 3_600_000_000,
            "d" | "day" | "days" => 86_400_000_000,
            "w" | "week" | "weeks" => 604_800_000_000,
            "M" | "month" | "months" => 2_629_800_000_000,
            "y" | "year" | "years" => 31_557_600_000_000,
            _ => return Err(wrong()),
        };
        let sum = times(number, each).and_then(|part| part.checked_add(micros));
        (rest, micros) = (after, sum.ok_or_else(wrong)?);
        if rest.is_empty() {
            return Ok(Millis(micros / 1_000));
        }
    }
}

/// Parses a decimal number such as `1.5`, and multiplies it by `each`.
fn times(number: &str, each: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let scaled: u128 = format!("{whole}{fraction}").parse().ok()?;
    let scale = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    (scaled.checked_mul(each.into())? / scale).try_into().ok()
}
