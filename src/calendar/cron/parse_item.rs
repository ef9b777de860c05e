//! Parses the text of one cron field into its items.
//!
//! Invariants: parsing never panics. Positions in error messages count from 1, within the whole expression.

use super::field::{CronField, CronItem, FieldExpr};
use super::parse::{FieldText, POINTER, syntax};
use crate::error::{Code, RuleError};
use crate::stable_hash::HashSeed;
use crate::unsupported_syntax::UnsupportedNotation;
use punctual_base::rule::Dialect;

/// Parses one comma-separated item of a cron field.
#[derive(Clone, Copy)]
struct ItemParser<'t> {
    field: CronField,
    dialect: Dialect,
    seed: HashSeed,
    text: &'t str,
    /// Position of the item's first character in the whole expression, counted from 1.
    at: usize,
}

/// A field value, written as a number or as a name such as `MON`.
#[derive(Clone, Copy, PartialEq, Eq)]
struct FieldValue {
    number: u16,
    named: bool,
}

/// Parses one cron field into its comma-separated items.
pub(super) fn field(
    field: CronField,
    (text, at): FieldText<'_>,
    dialect: Dialect,
    seed: HashSeed,
) -> Result<FieldExpr, RuleError> {
    let mut items = Vec::new();
    let mut offset = at;
    for item in text.split(',') {
        let context = ItemParser {
            field,
            dialect,
            seed,
            text: item,
            at: offset,
        };
        items.push(context.item()?);
        offset += item.len() + 1;
    }
    if items.len() > 1 && items.contains(&CronItem::Question) {
        return Err(syntax(format!(
            "{}: ? must stand alone in its field",
            field.name()
        )));
    }
    Ok(FieldExpr {
        items,
        starts_with_star: text.starts_with('*') || text == "?",
        is_bare: text == "*" || text == "?",
    })
}

impl<'t> ItemParser<'t> {
    fn item(self) -> Result<CronItem, RuleError> {
        let text = self.text;
        if text.is_empty() {
            return Err(self.error("an empty item: remove the extra comma"));
        }
        if let Some(rest) = text.strip_prefix('*') {
            return self.star(rest);
        }
        if text.starts_with('?') {
            return self.question();
        }
        if let Some(rest) = text.strip_prefix(['H', 'h']) {
            return self.hash(rest);
        }
        let special = match self.field {
            CronField::DayOfMonth => self.month_day_special()?,
            CronField::DayOfWeek => self.weekday_special()?,
            _ => None,
        };
        match special {
            Some(item) => Ok(item),
            None => self.range(),
        }
    }

    fn star(self, rest: &str) -> Result<CronItem, RuleError> {
        match rest.strip_prefix('/') {
            None if rest.is_empty() => Ok(CronItem::Star { step: 1 }),
            None => Err(self.error("only a step may follow *, such as */5")),
            Some(step) => Ok(CronItem::Star {
                step: self.step(step)?,
            }),
        }
    }

    fn question(self) -> Result<CronItem, RuleError> {
        // A `?` in the month field usually means that an EventBridge expression is being parsed as six-field Unix cron,
        // which shifts every field by one. So the error suggests the EventBridge dialect. If it only said to write `*`,
        // the expression could then parse, but run at the wrong times.
        if self.field == CronField::Month {
            return Err(self.error(
                "? is only for day of month and day of week: set the dialect to eventbridge if the fields run from minute to year, or else write *",
            ));
        }
        if !matches!(self.field, CronField::DayOfMonth | CronField::DayOfWeek) {
            return Err(self.error("? is only for day of month and day of week: write *"));
        }
        if self.text.len() > 1 {
            return Err(self.error("? takes no step or value: write ? or *"));
        }
        Ok(CronItem::Question)
    }

    /// Parses `H`, `H/n`, `H(a-b)` or `H(a-b)/n`. A stable hash chooses the value, or the start of the steps.
    fn hash(self, rest: &str) -> Result<CronItem, RuleError> {
        if self.field == CronField::Year {
            return Err(self.error("H cannot be used in the year field: list the years"));
        }
        let (low, high, rest) = match rest.strip_prefix('(') {
            // Choose only days 1 to 28, so that the hash never makes a schedule skip short months.
            None if self.field == CronField::DayOfMonth => (1, 28, rest),
            None => (self.field.min(), self.field.max(), rest),
            Some(inner) => {
                let Some((bounds, rest)) = inner.split_once(')') else {
                    return Err(self.error("H( has no closing parenthesis: write H(0-29)"));
                };
                let Some((a, b)) = bounds.split_once('-') else {
                    return Err(self.error("H( ) takes a range: write H(0-29)"));
                };
                let (a, b) = (self.value(a)?.number, self.value(b)?.number);
                if a > b {
                    return Err(self
                        .error("the range in H( ) runs backwards: write the smaller value first"));
                }
                (a, b, rest)
            }
        };
        let hash = self.seed.for_name(self.field.name());
        let pick = |n: u16| low + u16::try_from(hash % u64::from(n)).unwrap_or(0);
        let size = high - low + 1;
        match rest.strip_prefix('/') {
            None if rest.is_empty() => Ok(CronItem::value(pick(size))),
            None => Err(self.error("after H only a range in parentheses and a step may follow")),
            Some(step) => {
                let step = self.step(step)?;
                Ok(CronItem::Range {
                    from: pick(step.min(size)),
                    to: high,
                    step,
                })
            }
        }
    }

    /// Parses the day-of-month items `L`, `L-n`, `LW` and `nW`.
    fn month_day_special(self) -> Result<Option<CronItem>, RuleError> {
        let upper = self.text.to_ascii_uppercase();
        if upper == "L" {
            return Ok(Some(CronItem::LastDay { before: 0 }));
        }
        if upper == "LW" || upper == "WL" {
            return Ok(Some(CronItem::LastWorkday));
        }
        if let Some(n) = upper.strip_prefix("L-") {
            if n.ends_with('W') {
                return Err(UnsupportedNotation::NearestToLast.to_error(POINTER));
            }
            let n: Option<u8> = digits(n)
                .and_then(|n| u8::try_from(n).ok())
                .filter(|n| *n <= 30);
            let before = n.ok_or_else(|| {
                self.error_with(
                    Code::OutOfRange,
                    "L- must be followed by a number of days from 0 to 30",
                )
            })?;
            return Ok(Some(CronItem::LastDay { before }));
        }
        let Some(day) = upper.strip_suffix('W') else {
            return Ok(None);
        };
        let day = digits(day).and_then(|d| u8::try_from(d).ok());
        match day.filter(|d| (1..=31).contains(d)) {
            Some(d) => Ok(Some(CronItem::NearestWorkday(d))),
            None => Err(self.error("W must follow a single day from 1 to 31, such as 15W")),
        }
    }

    /// Parses the day-of-week items `d#n` and `dL`, and Quartz's lone `L`.
    fn weekday_special(self) -> Result<Option<CronItem>, RuleError> {
        if self.text.eq_ignore_ascii_case("L") {
            return match self.dialect {
                Dialect::Unix => Err(self.error("L needs a weekday here: write SATL or 6L")),
                // In Quartz, a lone `L` means the last day of the week, Saturday.
                _ => Ok(Some(CronItem::value(6))),
            };
        }
        if let Some((day, n)) = self.text.split_once('#') {
            let weekday = self.weekday(day)?;
            let n = digits(n).and_then(|n| u8::try_from(n).ok());
            return match n.filter(|n| (1..=5).contains(n)) {
                Some(n) => Ok(Some(CronItem::Nth { weekday, n })),
                None => Err(self.error_with(
                    Code::OutOfRange,
                    "# must be followed by a number from 1 to 5, because a weekday occurs at most five times in a month",
                )),
            };
        }
        match self.text.strip_suffix(['L', 'l']) {
            Some(day) => Ok(Some(CronItem::LastOf {
                weekday: self.weekday(day)?,
            })),
            None => Ok(None),
        }
    }

    fn weekday(self, text: &str) -> Result<u8, RuleError> {
        let v = self.value(text)?.number % 7;
        Ok(u8::try_from(v).unwrap_or(0))
    }

    /// Parses `a`, `a-b`, `a/n` or `a-b/n`.
    fn range(self) -> Result<CronItem, RuleError> {
        let (range, step) = match self.text.split_once('/') {
            None => (self.text, None),
            Some((range, step)) => (range, Some(self.step(step)?)),
        };
        let Some((from, to)) = range.split_once('-') else {
            let from = self.value(range)?.number;
            return Ok(match step {
                None => CronItem::value(from),
                // `from` can exceed the field's maximum, because Sunday may be written as 7.
                Some(step) => CronItem::Range {
                    from,
                    to: self.field.max().max(from),
                    step,
                },
            });
        };
        let (from, to) = (self.value(from)?, self.value(to)?);
        let mut end = to.number;
        if from.number > end {
            // Ranges of weekday or month names, such as `FRI-SUN`, wrap around.
            if !self.wraps() || !(from.named || to.named) {
                return Err(self.backwards_error(from, to));
            }
            end += self.field.size();
        }
        Ok(CronItem::Range {
            from: from.number,
            to: end,
            step: step.unwrap_or(1),
        })
    }

    const fn wraps(self) -> bool {
        matches!(self.field, CronField::DayOfWeek | CronField::Month)
    }

    fn backwards_error(self, from: FieldValue, to: FieldValue) -> RuleError {
        let names = self.field.names();
        let name = |v: FieldValue| {
            let i = usize::from(v.number - self.field.min()) % names.len().max(1);
            names.get(i).copied().unwrap_or("")
        };
        if self.wraps() {
            let (a, b) = (name(from), name(to));
            return self.error(&format!("the range runs backwards: write {a}-{b}"));
        }
        let (a, b, max) = (from.number, to.number, self.field.max());
        let min = self.field.min();
        self.error(&format!(
            "the range runs backwards: write {a}-{max},{min}-{b}"
        ))
    }

    fn step(self, text: &str) -> Result<u16, RuleError> {
        if text.is_empty() {
            return Err(self.error("a number must follow /, such as */5"));
        }
        let Some(step) = digits(text) else {
            return Err(self.error("the step after / must be a whole number, such as */5"));
        };
        let size = self.field.size();
        if step == 0 {
            return Err(self.error("a step cannot be 0: write 1 or more"));
        }
        if step > u32::from(size) {
            let detail = format!(
                "the step is larger than the field, which has {size} values: \
                 write one value instead, or use an interval (every)"
            );
            return Err(self.error_with(Code::StepTooLarge, &detail));
        }
        Ok(u16::try_from(step).unwrap_or(1))
    }

    fn value(self, text: &str) -> Result<FieldValue, RuleError> {
        if text.is_empty() {
            let hint = match self.field {
                // Some schedulers count from the end with -1, -2.
                CronField::DayOfMonth => "; the last day is L, the one before it L-1",
                _ => "",
            };
            return Err(self.error(&format!("a value is missing before or after - or /{hint}")));
        }
        if text.bytes().all(|b| b.is_ascii_digit()) {
            let number = self.number(text)?;
            return Ok(FieldValue {
                number,
                named: false,
            });
        }
        let upper = text.to_ascii_uppercase();
        let names = self.field.names();
        if let Some(i) = names.iter().position(|n| *n == upper) {
            let number = self.field.min() + u16::try_from(i).unwrap_or(0);
            return Ok(FieldValue {
                number,
                named: true,
            });
        }
        Err(self.value_error(&upper))
    }

    fn value_error(self, upper: &str) -> RuleError {
        let names = self.field.names();
        if upper.bytes().any(|b| !b.is_ascii_alphanumeric()) {
            return self.error("not a value, a range or a step");
        }
        if names.is_empty() {
            return self.error("this field takes numbers, not names");
        }
        let near = upper.get(..3).and_then(|p| names.iter().find(|n| **n == p));
        match near {
            Some(name) => self.error(&format!("names have three letters: write {name}")),
            None => self.error(&format!("no such name: write one of {}", names.join(" "))),
        }
    }

    fn number(self, text: &str) -> Result<u16, RuleError> {
        let (min, max) = match (self.field, self.dialect) {
            (CronField::DayOfWeek, Dialect::Unix) => (0, 7),
            (CronField::DayOfWeek, _) => (1, 7),
            (f, _) => (f.min(), f.max()),
        };
        let n = digits(text).and_then(|n| u16::try_from(n).ok());
        match n.filter(|n| (min..=max).contains(n)) {
            // Quartz counts from 1 = Sunday.
            Some(n) if min == 1 && self.field == CronField::DayOfWeek => Ok(n - 1),
            Some(n) => Ok(n),
            None => Err(self.error_with(
                Code::OutOfRange,
                &format!(
                    "out of range: {} runs from {min} to {max}",
                    self.field.name()
                ),
            )),
        }
    }

    fn error(self, why: &str) -> RuleError {
        self.error_with(Code::Syntax, why)
    }

    fn error_with(self, code: Code, why: &str) -> RuleError {
        let (field, text, at) = (self.field.name(), self.text, self.at);
        RuleError::new(
            POINTER,
            code,
            format!("{field}: \"{text}\" at character {at}: {why}"),
        )
    }
}

/// Parses a number of at most six digits.
pub(super) fn digits(text: &str) -> Option<u32> {
    let fits = (1..=6).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_digit());
    if fits { text.parse().ok() } else { None }
}
