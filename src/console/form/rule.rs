//! Provides the form controls that say when a schedule runs, such as a time of day, weekdays or an interval. Translates
//! their values into the API fields `/rule/cron` and `/rule/every`.
//!
//! Invariants:
//! 1. If a form lacks the input `when`, which selects the kind of rule, its rule fields are sent as they were typed.
//! 2. If the controls still describe the same times as the stored rule, saving keeps the stored rule's exact text.

use std::collections::BTreeSet;

use punctual_base::time::{Millis, duration, instant};
use punctual_wire::{FieldError, Json};

use super::input::{Choice, FormInput};
use super::request::invalid;
use super::{ActionContext, FormValues};
use crate::actions::FormField;
use crate::json_pointers::{JsonNode, at};

/// The name of the input that selects the kind of rule, such as daily or weekly. It is also the prefix of the other
/// rule inputs' names, such as `when_time`.
pub(super) const WHEN: &str = "when";
pub(super) const CRON: &str = "/rule/cron";
pub(super) const EVERY: &str = "/rule/every";
pub(crate) const AT: &str = "/rule/at";
pub(crate) const ZONE: &str = "/rule/time_zone";
const PARENTS: &str = "/after_schedules";
/// The fields that make a schedule start when its parent schedules finish.
const PARENT_FIELDS: [&str; 4] = [PARENTS, "/run_if", "/parents_within", "/include_upstream"];
/// Settings that have no input in the form and are valid for only one kind of rule, as (rule field, setting). For
/// example, `/rule/dialect` is valid only together with `/rule/cron`.
const HIDDEN_SETTINGS: [(&str, &str); 5] = [
    (EVERY, "/rule/anchor"),
    (CRON, "/rule/dialect"),
    (CRON, "/rule/day_match"),
    (CRON, "/rule/dst_gap"),
    (CRON, "/rule/dst_overlap"),
];

const MODES: [(&str, &str); 6] = [
    ("daily", "Every day"),
    ("weekly", "Days of the week"),
    ("monthly", "Every month"),
    ("interval", "Interval"),
    ("cron", "Cron"),
    ("other", "Other"),
];
const DAYS: [(&str, &str); 7] = [
    ("MON", "Mon"),
    ("TUE", "Tue"),
    ("WED", "Wed"),
    ("THU", "Thu"),
    ("FRI", "Fri"),
    ("SAT", "Sat"),
    ("SUN", "Sun"),
];
/// Each unit of an interval, with its label and its length in milliseconds.
const UNITS: [(&str, &str, u64); 4] = [
    ("s", "seconds", 1_000),
    ("m", "minutes", 60_000),
    ("h", "hours", 3_600_000),
    ("d", "days", 86_400_000),
];
/// The value of the day-of-month control that means "the last day of the month".
const LAST: &str = "L";

impl FormField {
    /// Appends `Z` to the time of a one-time rule if neither the time nor the form has a time zone.
    /// The API would otherwise reject it.
    pub(super) fn with_zone(&self, text: &str, sent: &FormValues) -> String {
        let is_local =
            self.place == AT && instant::read(text).is_some_and(|it| it.offset.is_none());
        match is_local && sent.get(ZONE) == Some("") {
            true => format!("{text}Z"),
            false => text.to_owned(),
        }
    }

    /// The kind of rule that must be selected for the form to show this field. `None` if the field is always shown.
    pub(super) fn rule_mode(&self) -> Option<&'static str> {
        match self.place {
            CRON => Some("cron"),
            _ if self.is_rule() || PARENT_FIELDS.contains(&self.place) => Some("other"),
            _ => None,
        }
    }
}

/// Returns the settings that belong to the rule field `place` but have no input in the form, such as `/rule/dialect`
/// for `/rule/cron`. They must be removed when that rule field is removed.
pub(super) fn hidden_settings(place: &str) -> Vec<&'static str> {
    let own = HIDDEN_SETTINGS.iter().filter(|(rule, _)| *rule == place);
    own.map(|(_, setting)| *setting).collect()
}

/// The initial value of the field `place` in the form for a new schedule.
pub(super) fn initial(place: &str) -> Option<&'static str> {
    match place {
        CRON => Some("0 2 * * *"),
        ZONE => Some("UTC"),
        _ => None,
    }
}

/// The values entered in the controls that say when a schedule runs, such as the time of day and the weekdays.
#[derive(Clone, Debug)]
pub(super) struct RuleControls {
    mode: String,
    pub(super) time: String,
    /// The selected weekdays, as indexes into [`DAYS`].
    days: BTreeSet<usize>,
    date: String,
    pub(super) count: String,
    unit: String,
}

impl RuleControls {
    fn new(mode: &str) -> Self {
        Self {
            mode: mode.to_owned(),
            time: "02:00".to_owned(),
            days: (0..5).collect(),
            date: "1".to_owned(),
            count: "15".to_owned(),
            unit: "m".to_owned(),
        }
    }

    pub(super) fn sent(sent: &FormValues) -> Option<Self> {
        let text = |name: &str| sent.get(name).unwrap_or_default().trim().to_owned();
        let day = |name: &str| DAYS.iter().position(|(known, _)| *known == name);
        Some(Self {
            mode: sent.get(WHEN)?.to_owned(),
            time: text("when_time"),
            days: sent.all("when_day").filter_map(day).collect(),
            date: text("when_date"),
            count: text("when_count"),
            unit: text("when_unit"),
        })
    }

    /// Converts the text of the rule field `place` to the form's controls. Returns `None` if they
    /// cannot express it.
    fn of(place: &str, text: &str) -> Option<Self> {
        match place {
            CRON => Self::of_cron(text),
            EVERY => Self::of_interval(duration::parse(text).ok()?),
            _ => None,
        }
    }

    fn of_cron(text: &str) -> Option<Self> {
        let text = text.to_ascii_uppercase();
        let words: Vec<&str> = match text.as_str() {
            "@DAILY" | "@MIDNIGHT" => vec!["0", "0", "*", "*", "*"],
            "@WEEKLY" => vec!["0", "0", "*", "*", "SUN"],
            "@MONTHLY" => vec!["0", "0", "1", "*", "*"],
            other => other.split_whitespace().collect(),
        };
        let [minute, hour, date, "*", days] = words[..] else {
            return None;
        };
        let time = format!("{:02}:{:02}", number(hour, 23)?, number(minute, 59)?);
        let controls = match (date, days) {
            ("*", "*") => Self::new("daily"),
            ("*", _) => Self {
                days: weekdays(days)?,
                ..Self::new("weekly")
            },
            (_, "*") => Self {
                date: day_of_month(date)?,
                ..Self::new("monthly")
            },
            _ => return None,
        };
        Some(Self { time, ..controls })
    }

    fn of_interval(Millis(ms): Millis) -> Option<Self> {
        let (unit, _, size) = UNITS.into_iter().rfind(|it| ms.is_multiple_of(it.2))?;
        Some(Self {
            count: (ms / size).to_string(),
            unit: unit.to_owned(),
            ..Self::new("interval")
        })
    }

    /// Converts the controls to a rule field and its text, such as `/rule/cron` and a cron expression. Returns `None`
    /// if the user types the rule directly instead.
    fn rule(&self) -> Result<Option<(&'static str, String)>, &'static str> {
        let days = match self.mode.as_str() {
            "cron" | "other" => return Ok(None),
            "interval" => return self.interval().map(|text| Some((EVERY, text))),
            "daily" => "* * *".to_owned(),
            "weekly" if self.days.is_empty() => return Err("choose at least one day"),
            "weekly" if self.days.iter().copied().eq(0..5) => "* * MON-FRI".to_owned(),
            "weekly" => {
                let days = self.days.iter().filter_map(|day| DAYS.get(*day));
                format!("* * {}", Vec::from_iter(days.map(|it| it.0)).join(","))
            }
            "monthly" => {
                let date = day_of_month(&self.date).ok_or("choose a day of the month")?;
                format!("{date} * *")
            }
            _ => return Err("choose how often the schedule runs"),
        };
        let time = self.time.split_once(':');
        let time = time.and_then(|(hour, minute)| number(hour, 23).zip(number(minute, 59)));
        let (hour, minute) = time.ok_or("enter a time, such as 02:00")?;
        Ok(Some((CRON, format!("{minute} {hour} {days}"))))
    }

    fn interval(&self) -> Result<String, &'static str> {
        let count = number(&self.count, u32::MAX).filter(|count| *count > 0);
        let count = count.ok_or("enter the interval as a whole number, such as 15")?;
        let unit = UNITS.iter().find(|it| it.0 == self.unit);
        let size = unit.ok_or("choose the interval's unit")?.2;
        Ok(duration::format(Millis(u64::from(count) * size)))
    }

    /// Whether the time and day controls generate a cron expression. False if the user types the expression.
    pub(super) fn builds_cron(&self) -> bool {
        matches!(self.rule(), Ok(Some((CRON, _))))
    }

    /// The validation error if the controls' values do not form a valid rule.
    pub(super) fn error(&self) -> Option<FieldError> {
        self.rule().err().map(|why| invalid(WHEN, why.to_owned()))
    }

    pub(super) fn modes(&self) -> Vec<Choice> {
        let choice = |(value, label): (&str, &str)| Choice::new(value, label, value == self.mode);
        MODES.map(choice).into()
    }

    pub(super) fn weekdays(&self) -> Vec<Choice> {
        let days = DAYS.iter().enumerate();
        days.map(|(day, (value, label))| Choice::new(value, label, self.days.contains(&day)))
            .collect()
    }

    pub(super) fn dates(&self) -> Vec<Choice> {
        let dates = (1..=31_u8).map(|date| date.to_string());
        let dates = dates.map(|date| Choice::new(&date, &date, date == self.date));
        let last = Choice::new(LAST, "Last day", self.date == LAST);
        dates.chain([last]).collect()
    }

    pub(super) fn units(&self) -> Vec<Choice> {
        let choice = |it: (&str, &str, u64)| Choice::new(it.0, it.1, it.0 == self.unit);
        UNITS.map(choice).into()
    }
}

/// The time zone that a cron expression or an rrule names in its own text.
fn zone_in(rule: &str) -> Option<String> {
    let (_, rest) = rule.split_once("TZ=").or(rule.split_once("TZID="))?;
    let zone = rest.split([' ', '\t', ':', ';']).next()?;
    Some(zone.trim_matches('"').to_owned())
}

fn number(text: &str, max: u32) -> Option<u32> {
    let is_digits = text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|it| is_digits && *it <= max)
}

fn day_of_month(text: &str) -> Option<String> {
    match text {
        LAST => Some(LAST.to_owned()),
        _ => Some(number(text, 31).filter(|date| *date > 0)?.to_string()),
    }
}

/// Parses the day-of-week field of a cron expression, where both 0 and 7 are Sunday. Returns `None` unless the field
/// has only single days and ascending ranges.
fn weekdays(text: &str) -> Option<BTreeSet<usize>> {
    let day = |word: &str| match DAYS.iter().position(|(name, _)| *name == word) {
        Some(place) => Some((place + 1) % 7),
        None => usize::try_from(number(word, 7)?).ok(),
    };
    let mut days = BTreeSet::new();
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let (first, last) = (day(first)?, day(last)?);
        if first > last {
            return None;
        }
        days.extend((first..=last).map(|day| (day + 6) % 7));
    }
    Some(days)
}

impl ActionContext<'_> {
    pub(super) fn has_rule(&self) -> bool {
        self.action.fields.iter().any(|field| field.place == CRON)
    }

    /// Whether the schedule uses a cron dialect other than `unix`, which is the only one that the form's controls
    /// generate.
    pub(super) fn has_other_dialect(&self) -> bool {
        at(&self.begin, "/rule/dialect").is_some_and(|it| !it.is_null() && it.text() != "\"unix\"")
    }

    /// Builds a rule from the submitted time, day or interval controls, and writes it to `/rule/cron` or `/rule/every`
    /// in `sent`. Empties the fields of the other kinds of rule.
    pub(super) fn translate_rule(&self, sent: &mut FormValues) {
        let Some(controls) = RuleControls::sent(sent).filter(|_| self.has_rule()) else {
            return;
        };
        let rule = controls.rule().ok().flatten();
        for field in self.action.fields {
            if field.rule_mode().is_none_or(|mode| mode == controls.mode) {
                continue;
            }
            let own = rule.clone().filter(|(place, _)| *place == field.place);
            let is_same = |before: &String| {
                let stored = RuleControls::of(field.place, before);
                own.is_some() && stored.and_then(|it| it.rule().ok().flatten()) == own
            };
            let before = self.text_before(field, sent).filter(is_same);
            let text = before.or(own.map(|(_, text)| text)).unwrap_or_default();
            sent.set(field.place, text);
        }
        if controls.builds_cron()
            && !sent.is_set(ZONE)
            && let Some(zone) = [CRON, "/rule/rrule"]
                .into_iter()
                .find_map(|place| zone_in(&at(&self.begin, place)?.parse::<String>().ok()?))
        {
            sent.set(ZONE, zone);
        }
        if sent.is_set(PARENTS) && !self.sends_rule(sent) {
            sent.set(ZONE, String::new());
        }
    }

    /// Whether `field` holds the date and time of a one-time schedule, and the user has changed the form's time zone.
    /// The field then means a different instant, even if its text is unchanged.
    pub(super) fn moves_single_time(&self, field: &FormField, sent: &FormValues) -> bool {
        let is_changed = |zone: &FormField| {
            let both = sent.text(zone).zip(self.text_before(zone, sent));
            zone.place == ZONE && both.is_some_and(|(text, before)| text != before)
        };
        field.place == AT && sent.is_set(AT) && self.action.fields.iter().any(is_changed)
    }

    /// Whether the submitted form has a value in a rule field, such as a cron expression or an
    /// interval.
    pub(super) fn sends_rule(&self, sent: &FormValues) -> bool {
        let mut fields = self.action.fields.iter();
        fields.any(|field| field.is_rule() && sent.is_set(field.place))
    }

    /// Returns the values to show in the rule's controls, such as time and days. It uses the submitted values in
    /// `sent`. If nothing was submitted, or somebody else has changed the rule since, it derives them from the rule in
    /// `inputs`.
    pub(super) fn controls(&self, inputs: &[FormInput], sent: Option<&FormValues>) -> RuleControls {
        let rules = || inputs.iter().filter(|it| it.field.rule_mode().is_some());
        let is_current = |sent: &&FormValues| {
            rules().all(|it| sent.text(it.field).unwrap_or_default() == it.value)
        };
        if let Some(controls) = sent.filter(is_current).and_then(RuleControls::sent) {
            return controls;
        }
        let set = Vec::from_iter(rules().filter(|it| !it.value.is_empty()));
        let [only] = set[..] else {
            return RuleControls::new("other");
        };
        let mode = only.field.rule_mode().unwrap_or_default();
        RuleControls::of(only.field.place, &only.value)
            .filter(|_| only.error.is_empty() && !self.has_other_dialect())
            .unwrap_or_else(|| RuleControls::new(mode))
    }

    /// The whole rule that saving `values` would give, including the settings that the form does not show.
    pub(super) fn whole_rule(&self, values: &FormValues, controls: &RuleControls) -> Json {
        let mut all = JsonNode::Whole(Json::default());
        all.set("/rule", at(&self.begin, "/rule").unwrap_or_default());
        for field in self.action.fields {
            if field.place.starts_with("/rule/") {
                let text = values.text(field).unwrap_or_default();
                all.set(
                    field.place,
                    field
                        .value_of(&field.with_zone(&text, values))
                        .unwrap_or_default(),
                );
                if text.is_empty() {
                    for setting in hidden_settings(field.place) {
                        all.set(setting, Json::default());
                    }
                }
            }
        }
        if controls.builds_cron() {
            all.set("/rule/dialect", Json::default());
        }
        let all = Json::from_value(&all).unwrap_or_default();
        at(&all, "/rule").unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewritten(place: &str, text: &str) -> Option<String> {
        Some(RuleControls::of(place, text)?.rule().unwrap()?.1)
    }

    #[test]
    fn the_controls_show_only_rules_that_they_express_exactly() {
        for (cron, expected) in [
            ("05 02 * * *", "5 2 * * *"),
            ("@daily", "0 0 * * *"),
            ("30 9 * * 1-5", "30 9 * * MON-FRI"),
            ("0 0 * * 0,sat", "0 0 * * SAT,SUN"),
            ("0 0 * * 5-7", "0 0 * * FRI,SAT,SUN"),
            ("0 0 * * SUN-TUE", "0 0 * * MON,TUE,SUN"),
            ("0 23 L * *", "0 23 L * *"),
            ("0 23 07 * *", "0 23 7 * *"),
        ] {
            assert_eq!(rewritten(CRON, cron).as_deref(), Some(expected), "{cron}");
        }
        for cron in [
            "",
            "*/5 * * * *",
            "0 2,14 * * *",
            "H 2 * * *",
            "0 24 * * *",
            "0 2 1 * MON",
            "0 2 1 JAN *",
            "0 2 * * FRI-MON",
            "0 2 * * MON#2",
            "0 0 2 * * *",
        ] {
            assert_eq!(rewritten(CRON, cron), None, "{cron}");
        }
        let interval = RuleControls::of(EVERY, "1h30m").unwrap();
        assert_eq!((&*interval.count, &*interval.unit), ("90", "m"));
        assert_eq!(rewritten(EVERY, "1s500ms"), None);
    }

    #[test]
    fn a_rule_gives_its_own_zone() {
        for rule in [
            "CRON_TZ=Asia/Tokyo 0 2 * * *",
            "DTSTART;TZID=Asia/Tokyo:20270101T020000\nRRULE:FREQ=DAILY",
        ] {
            assert_eq!(zone_in(rule).as_deref(), Some("Asia/Tokyo"));
        }
    }

    #[test]
    fn incomplete_controls_say_what_is_missing() {
        for (form, missing) in [
            ("when=daily&when_time=25:00", "time"),
            ("when=weekly&when_time=02:00", "day"),
            ("when=monthly&when_time=02:00&when_date=0", "day of the"),
            ("when=interval&when_count=1.5&when_unit=h", "whole number"),
            ("when=interval&when_count=5", "unit"),
            ("when=sometimes", "how often"),
        ] {
            let controls = RuleControls::sent(&FormValues::of(form.as_bytes())).unwrap();
            assert!(controls.error().unwrap().detail.contains(missing), "{form}");
        }
    }
}
