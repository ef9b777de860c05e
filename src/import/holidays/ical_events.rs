//! Extracts the days of all-day events from an iCalendar file (RFC 5545).
//!
//! An *override* is an event with a `RECURRENCE-ID`. It replaces instances of the *series* that has the same `UID`.
//!
//! Invariant: the processing time is limited, however long an event lasts or repeats.

use std::collections::BTreeMap;

use super::ical_file::{self, Component};
use super::ical_past::is_over;
use super::ical_rules::{ExpansionBudget, until};
use super::ical_time::{DAY, Time, ZoneTable, duration};
use super::selection::{Action, Labels};
use super::{DaySet, END, ParsedHolidays, YearlyPattern, shorten};

/// Maps the first day of each occurrence of an event to its length in days.
type Instances = BTreeMap<i64, i64>;

pub(super) fn read(text: &str, found: &mut ParsedHolidays) -> Result<(), String> {
    let file = ical_file::components(text)?;
    let current = latest_revisions(&file, &mut found.notes);
    let events = || current.iter().copied();
    let mut reader = EventReader {
        zones: ZoneTable::new(&file),
        budget: ExpansionBudget::default(),
        series: BTreeMap::new(),
        overrides: BTreeMap::new(),
        timed: Vec::new(),
        found,
    };
    for event in events() {
        match (event.value("UID"), event.get("RECURRENCE-ID")) {
            (Some(uid), Some(_)) => reader.overrides.entry(uid).or_default().push(event),
            (Some(uid), None) => _ = reader.series.insert(uid, event),
            (None, _) => {}
        }
    }
    for event in events() {
        let Err(why) = reader.event(event) else {
            continue;
        };
        let name = reader.labels(event).title();
        let start = shorten(event.value("DTSTART").unwrap_or("missing"));
        let problem = format!("event {name:?}: {why} (DTSTART is {start})");
        if !reader.is_over(event) {
            return Err(format!(
                "{problem}; correct the event, or leave it out with --skip"
            ));
        }
        reader
            .found
            .notes
            .push(format!("left out the past {problem}"));
    }
    if let [first, ..] = &reader.timed[..] {
        reader.found.notes.push(format!(
            "left out events that have a time of day: {}, such as {first:?}",
            reader.timed.len()
        ));
    }
    match reader.found.events.is_empty() {
        true => Err("the iCalendar file has no all-day event that is valid".into()),
        false => Ok(()),
    }
}

/// Returns the events that no higher `SEQUENCE` replaces. Some publishers reuse one `UID` for different events, so
/// revisions must also share their name and year. Each replaced event gets a note.
fn latest_revisions<'a>(file: &'a [Component], notes: &mut Vec<String>) -> Vec<&'a Component> {
    let key = |it: &'a Component| {
        let year = it.value("DTSTART").and_then(|start| start.get(..4));
        [
            it.value("UID"),
            it.value("RECURRENCE-ID"),
            it.value("SUMMARY"),
            year,
        ]
    };
    let sequence = |it: &Component| {
        it.value("SEQUENCE")
            .and_then(|text| text.parse::<u64>().ok())
            .unwrap_or(0)
    };
    let mut events: Vec<_> = file.iter().filter(|it| it.name == "VEVENT").collect();
    let mut highest = BTreeMap::<_, u64>::new();
    for &event in events.iter().filter(|it| it.get("UID").is_some()) {
        let entry = highest.entry(key(event)).or_default();
        *entry = sequence(event).max(*entry);
    }
    events.retain(|&event| {
        let is_replaced = highest
            .get(&key(event))
            .is_some_and(|it| *it > sequence(event));
        if is_replaced {
            let [name, start] =
                ["SUMMARY", "DTSTART"].map(|it| shorten(event.value(it).unwrap_or_default()));
            notes.push(format!(
                "left out event {name:?} on {start}: a higher SEQUENCE replaces it"
            ));
        }
        !is_replaced
    });
    events
}

fn start_of(event: &Component) -> Result<Time<'_>, String> {
    Time::of(event.get("DTSTART").ok_or("has no DTSTART")?)
}

/// Converts an event's length from seconds to days. Returns `None` if the event does not run from midnight to midnight.
fn whole_days(start: Time<'_>, seconds: i64) -> Option<i64> {
    let days = (seconds + DAY / 2) / DAY;
    // An event whose start has no time of day is an all-day event, even if its end equals its start or has a time of
    // day.
    let ends_at_midnight = days > 0 && (0..=60).contains(&(days * DAY - seconds));
    (start.is_date || start.second == 0 && ends_at_midnight).then_some(days.max(1))
}

struct EventReader<'a> {
    zones: ZoneTable<'a>,
    budget: ExpansionBudget,
    series: BTreeMap<&'a str, &'a Component>,
    overrides: BTreeMap<&'a str, Vec<&'a Component>>,
    /// The names of events that are not all-day events.
    timed: Vec<String>,
    found: &'a mut ParsedHolidays,
}

impl<'a> EventReader<'a> {
    fn event(&mut self, event: &'a Component) -> Result<(), String> {
        if event.value("STATUS") == Some("CANCELLED") {
            return Ok(());
        }
        let labels = self.labels(event);
        let action = self.found.selection.action(&labels);
        if action == Action::Skip {
            let is_upcoming = !self.is_over(event);
            self.found.skip(&labels, is_upcoming);
            return Ok(());
        }
        let Some((start, length)) = self.span(event)? else {
            self.timed.push(labels.title());
            return Ok(());
        };
        self.note_unclear_times(event, start);
        let (mut instances, patterns) = self.instances(event, start, length)?;
        if event.get("RECURRENCE-ID").is_some() {
            let later = self.later_instances(event)?;
            instances.extend(later.iter().map(|distance| (start.day + distance, length)));
        } else if let Some(moved) = self.remove_overridden(event, &mut instances)?.first() {
            instances.retain(|day, _| day < moved);
        } else if action == Action::Exclude {
            self.found.patterns.extend(patterns);
        }
        let mut days = self.days(&instances)?;
        // Repetitions outside the supported years are dropped without a note.
        days.retain(|day| (0..END).contains(day) || instances.len() == 1);
        self.found.add(action, &labels, &days);
        Ok(())
    }

    /// Tells the user which day a UTC time was taken to mean, because an event with plain dates has no time zone.
    fn note_unclear_times(&mut self, event: &'a Component, start: Time<'a>) {
        if !start.is_date || self.is_over(event) {
            return;
        }
        let items = event.items("EXDATE").chain(event.items("RECURRENCE-ID"));
        let mut texts = items
            .map(|(_, text)| text)
            .chain(event.values("RRULE").filter_map(until));
        let Some(text) = texts.find(|it| it.ends_with('Z') && !it.ends_with("T000000Z")) else {
            return;
        };
        if let Ok(time) = Time::parse(text, None).and_then(|it| self.zones.localize(it, start)) {
            let (name, day) = (self.labels(event).title(), super::date(time.day));
            self.found.notes.push(format!(
                "event {name:?} has no time zone; read {text} as {day}"
            ));
        }
    }

    fn is_over(&self, event: &Component) -> bool {
        is_over(event, self.found.today, &self.budget)
    }

    /// If `event` replaces an occurrence of a recurring event (it has a `RECURRENCE-ID`), returns that recurring event.
    fn series_of(&self, event: &Component) -> Option<&'a Component> {
        event.get("RECURRENCE-ID")?;
        self.series.get(event.value("UID")?).copied()
    }

    /// Returns an event's name, category and description. An event with a `RECURRENCE-ID` inherits missing ones from
    /// the recurring event that it modifies, so that filters select both.
    fn labels(&self, event: &'a Component) -> Labels {
        let text = |name| {
            let series = self.series_of(event).filter(|_| event.get(name).is_none());
            series
                .unwrap_or(event)
                .values(name)
                .collect::<Vec<_>>()
                .join(",")
        };
        Labels {
            name: text("SUMMARY"),
            category: text("CATEGORIES"),
            description: text("DESCRIPTION"),
        }
    }

    /// Returns an event's start and its length in days, or `None` if it is not an all-day event.
    fn span(&self, event: &'a Component) -> Result<Option<(Time<'a>, i64)>, String> {
        let mut start = start_of(event)?;
        if let Some(Ok(series)) = self
            .series_of(event)
            .filter(|_| start.second != 0)
            .map(start_of)
        {
            start = self.zones.localize(start, series)?;
        }
        start = self.zones.local_midnight(start);
        if start.second != 0 {
            return Ok(None);
        }
        let seconds = match (event.get("DTEND"), event.value("DURATION")) {
            (Some(end), _) => self.zones.localize(Time::of(end)?, start)?.local() - start.local(),
            (None, Some(text)) => duration(text)?,
            (None, None) => 0,
        };
        if seconds < 0 {
            return Err("DTEND is before DTSTART".into());
        }
        Ok(whole_days(start, seconds).map(|length| (start, length)))
    }

    /// Expands an event into its occurrences, ignoring other events that replace some of them. Also returns yearly
    /// patterns for its recurrence rules that never end.
    fn instances(
        &mut self,
        event: &'a Component,
        start: Time<'a>,
        length: i64,
    ) -> Result<(Instances, Vec<YearlyPattern>), String> {
        let (mut instances, mut patterns) = (Instances::from([(start.day, length)]), Vec::new());
        for rule in event.values("RRULE") {
            let last = self.last_day(rule, start)?;
            let starts = self.budget.expand(rule, start.day, last)?;
            let repeated: Instances = starts.into_iter().map(|day| (day, length)).collect();
            if last >= END && !rule.contains("COUNT=") && event.get("EXRULE").is_none() {
                let mut days = self.days(&repeated)?;
                days.retain(|day| (0..END).contains(day));
                patterns.extend(YearlyPattern::all_of(&days));
            }
            instances.extend(repeated);
        }
        for (property, item) in event.items("RDATE") {
            self.budget.spend(1_usize)?;
            let time = |text| {
                self.zones
                    .localize(Time::parse(text, property.parameter("TZID"))?, start)
            };
            let (first, end) = item.split_once('/').unwrap_or((item, ""));
            let first = time(first)?;
            let length = match end {
                "" => (first.second == 0 || start.is_date).then_some(length),
                _ if end.contains('P') => whole_days(first, duration(end)?),
                _ => whole_days(first, time(end)?.local() - first.local()),
            };
            match length {
                Some(length) => _ = instances.insert(first.day, length),
                None => self.timed.push(self.labels(event).title()),
            }
        }
        for rule in event.values("EXRULE") {
            let removed = self
                .budget
                .expand(rule, start.day, self.last_day(rule, start)?)?;
            instances.retain(|day, _| !removed.contains(day));
        }
        for (property, item) in event.items("EXDATE") {
            self.budget.spend(1_usize)?;
            let time = self
                .zones
                .localize(Time::parse(item, property.parameter("TZID"))?, start)?;
            if time.second == 0 || time.second == start.second || start.is_date {
                instances.remove(&time.day);
            } else {
                let name = self.labels(event).title();
                let note = format!(
                    "event {name:?}: ignored EXDATE {item}, which is not midnight in the event's time zone"
                );
                self.found.notes.push(note);
            }
        }
        Ok((instances, patterns))
    }

    /// The last day on which an occurrence may start, according to the recurrence rule's `UNTIL`.
    fn last_day(&self, rule: &str, start: Time<'a>) -> Result<i64, String> {
        let Some(text) = until(rule) else {
            return Ok(END);
        };
        let last = self.zones.localize(Time::parse(text, None)?, start)?;
        Ok(last.day - i64::from(!last.is_date && last.second < start.second))
    }

    /// Returns the day of the occurrence of `series` that `event` replaces, and whether it also replaces all later
    /// occurrences.
    fn overridden(
        &self,
        event: &'a Component,
        series: &'a Component,
    ) -> Result<(i64, bool), String> {
        let id = event.get("RECURRENCE-ID").ok_or("has no RECURRENCE-ID")?;
        let start = self.zones.local_midnight(start_of(series)?);
        let time = Time::of(id).map_err(|why| format!("RECURRENCE-ID {why}"))?;
        let time = self.zones.localize(time, start)?;
        if time.second != 0 && start.second == 0 && !start.is_date {
            return Err(format!(
                "RECURRENCE-ID {} is not midnight in the event's time zone",
                id.value
            ));
        }
        match id.parameter("RANGE") {
            None => Ok((time.day, false)),
            Some("THISANDFUTURE") => Ok((time.day, true)),
            Some(other) => Err(format!("RANGE={} is not supported", shorten(other))),
        }
    }

    /// Removes the occurrences of `series` that other events replace through `RECURRENCE-ID`. Returns the days from
    /// which such an event also replaces all later occurrences.
    fn remove_overridden(
        &self,
        series: &'a Component,
        instances: &mut Instances,
    ) -> Result<DaySet, String> {
        let overrides = series.value("UID").and_then(|uid| self.overrides.get(uid));
        let mut ranges = DaySet::new();
        for &event in overrides.into_iter().flatten() {
            self.budget.spend(1_usize)?;
            let (day, is_range) = match self.overridden(event, series) {
                Err(_) if self.is_over(event) => continue,
                other => other?,
            };
            instances.remove(&day);
            ranges.extend(is_range.then_some(day));
        }
        Ok(ranges)
    }

    /// If `event` also replaces the later occurrences of a recurring event (RFC 5545, section 3.8.4.4), returns their
    /// offsets in days from the occurrence that it names.
    fn later_instances(&mut self, event: &'a Component) -> Result<Vec<i64>, String> {
        let Some(series) = self
            .series_of(event)
            .filter(|_| event.get("RRULE").is_none())
        else {
            return Ok(Vec::new());
        };
        let (first, true) = self.overridden(event, series)? else {
            return Ok(Vec::new());
        };
        let (mut instances, _) =
            self.instances(series, self.zones.local_midnight(start_of(series)?), 1)?;
        let ranges = self.remove_overridden(series, &mut instances)?;
        let end = ranges
            .range(first + 1..)
            .next()
            .copied()
            .unwrap_or(i64::MAX);
        Ok(instances
            .range(first..end)
            .map(|(day, _)| day - first)
            .collect())
    }

    fn days(&self, instances: &Instances) -> Result<DaySet, String> {
        // Count each occurrence's remaining days against the file's limit. Its first day was counted when it was found.
        instances
            .values()
            .try_for_each(|length| self.budget.spend(length - 1))?;
        Ok(instances
            .iter()
            .flat_map(|(day, length)| *day..day + length)
            .collect())
    }
}
