//! Tracks whether each line of an imported file was accepted, rejected or ignored, and collects the resulting
//! schedules.
//!
//! Invariant: a line with content that no parser has classified is rejected, so a parser bug cannot silently lose it.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use serde_json::json;

use super::{Context, Entry, Fate, Format, LeftOut, LineError, Reading};
use punctual_crontab::{ORIGIN_LABEL, Refusal, SOURCE_LABEL, schedule_id};

/// A range of line numbers, counted from 1.
pub(super) type LineRange = RangeInclusive<usize>;

/// The result of parsing one systemd timer, CronJob or EventBridge schedule, before final validation.
#[derive(Default)]
pub(super) struct ParsedObject {
    /// The source object's name, which becomes the readable part of its schedule ids.
    pub(super) name: String,
    /// Distinguishes objects that have the same name and come from the same machine or cluster. A Kubernetes namespace
    /// is an example.
    pub(super) scope: String,
    /// The parsed schedules, still without id, queue and labels.
    pub(super) entries: Vec<Entry>,
    pub(super) left_out: Vec<LeftOut>,
    /// The errors found. Any error rejects the whole object, and all are reported.
    pub(super) errors: Vec<LineError>,
}

impl ParsedObject {
    pub(super) fn leave_out(&mut self, lines: LineRange, reason: impl Into<String>) {
        let (line, last_line) = lines.into_inner();
        self.left_out.push(LeftOut {
            line,
            last_line,
            reason: reason.into(),
        });
    }

    /// Records an error and continues, so that one dry run shows all errors.
    pub(super) fn ok_or_record<T>(&mut self, result: Result<T, LineError>) -> Option<T> {
        result.map_err(|objection| self.errors.push(objection)).ok()
    }
}

pub(super) struct LineTracker<'a> {
    pub(super) context: Context<'a>,
    format: Format,
    names: &'a mut BTreeSet<String>,
    lines: Vec<(&'a str, Option<Fate>)>,
    reading: Reading,
}

impl<'a> LineTracker<'a> {
    pub(super) fn new(
        format: Format,
        text: &'a str,
        context: Context<'a>,
        names: &'a mut BTreeSet<String>,
    ) -> Self {
        let lines = text.lines().map(|line| (line, None)).collect();
        Self {
            context,
            format,
            names,
            lines,
            reading: Reading::default(),
        }
    }

    pub(super) fn note(&mut self, text: &str) {
        if !self.reading.notes.iter().any(|n| n == text) {
            self.reading.notes.push(text.to_owned());
        }
    }

    pub(super) fn mark(&mut self, lines: LineRange, fate: Fate) {
        for number in lines {
            if let Some((_, known)) = self.lines.get_mut(number.wrapping_sub(1)) {
                *known = (*known).max(Some(fate));
            }
        }
    }

    pub(super) fn reject(&mut self, lines: LineRange, objection: LineError) {
        self.mark(lines, Fate::Refused);
        self.record_error(objection);
    }

    pub(super) fn reject_file(&mut self, objection: LineError) {
        self.reject(1..=self.lines.len(), objection);
    }

    fn record_error(&mut self, (line, reason): LineError) {
        // Clamp the line number, because a parser may report an error past the end of the file.
        let line = line.min(self.lines.len()).max(1);
        let text = self.lines.get(line - 1).map_or("", |(text, _)| text);
        self.reading.refusals.push(Refusal::new(line, text, reason));
    }

    /// Accepts or rejects the object that was parsed from `lines`.
    pub(super) fn finish_object(&mut self, lines: LineRange, mut draft: ParsedObject) {
        if draft.errors.is_empty() {
            self.complete(&lines, &mut draft);
        }
        if !draft.errors.is_empty() {
            self.mark(lines, Fate::Refused);
            draft.errors.sort();
            return draft.errors.into_iter().for_each(|o| self.record_error(o));
        }
        let left: BTreeSet<usize> = draft
            .left_out
            .iter()
            .flat_map(|l| l.line..=l.last_line)
            .collect();
        for line in lines {
            if left.contains(&line) {
                self.mark(line..=line, Fate::Ignored);
            } else if !draft.entries.is_empty() {
                self.mark(line..=line, Fate::Taken);
            }
        }
        for entry in &draft.entries {
            self.mark(entry.line..=entry.line, Fate::Taken);
        }
        self.reading.entries.append(&mut draft.entries);
        self.reading.left_out.append(&mut draft.left_out);
    }

    fn complete(&mut self, lines: &LineRange, draft: &mut ParsedObject) {
        let Context {
            origin,
            queue,
            zones,
            now,
            ..
        } = self.context;
        let source = self.format.label();
        let id = schedule_id(&draft.name, &[origin, source, &draft.scope, &draft.name]);
        let mut never = None;
        for (n, mut entry) in (1..).zip(std::mem::take(&mut draft.entries)) {
            let id = if n == 1 {
                id.clone()
            } else {
                format!("{id}-{n}")
            };
            entry.schedule["schedule_id"] = json!(id);
            entry.schedule["queue"] = json!(queue);
            entry.schedule["labels"] = json!({SOURCE_LABEL.0: source, ORIGIN_LABEL: origin});
            let (name, line) = (&draft.name, entry.line);
            match entry.check(zones, now).map(|rule| rule.next(now)) {
                Err((false, reason)) => draft.errors.push((line, reason)),
                Err((true, _)) | Ok(None) => {
                    let reason =
                        format!("{name}: this rule has no future time, so it would never run");
                    draft.leave_out(line..=line, reason.clone());
                    never = Some(reason);
                }
                Ok(Some(_)) if self.names.insert(id) => draft.entries.push(entry),
                Ok(Some(_)) => {
                    let reason = format!(
                        "{name:?} is defined twice; remove one, or import each with its own --origin"
                    );
                    draft.errors.push((line, reason));
                }
            }
        }
        if let Some(reason) = never.filter(|_| draft.entries.is_empty()) {
            draft.left_out.clear();
            draft.leave_out(lines.clone(), reason);
        }
    }

    pub(super) fn close(mut self) -> Reading {
        for (number, (text, fate)) in (1..).zip(self.lines) {
            let said = text.split('#').next().unwrap_or_default();
            let fate = match fate {
                Some(Fate::Taken) if said.trim().is_empty() => Fate::Ignored,
                Some(fate) => fate,
                // Ignore the punctuation between documents and between list items.
                None if said.chars().all(|c| " \t-.,[]{}".contains(c)) => Fate::Ignored,
                None => {
                    let reason = "is not part of any object in the file; remove it".to_owned();
                    self.reading
                        .refusals
                        .push(Refusal::new(number, text, reason));
                    Fate::Refused
                }
            };
            self.reading.fates.push(fate);
        }
        self.reading.left_out.sort_by_key(|l| l.line);
        self.reading
    }
}
