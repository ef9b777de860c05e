//! Converts a systemd `OnCalendar=` expression (see systemd.time(7)) to a cron rule with the same times.
//!
//! Invariant: an expression is rejected unless a cron rule matches it exactly. Tests compare the times with
//! `systemd-analyze calendar`.

use serde_json::{Value, json};

use super::cron_field::{self, FieldRange, FieldValues};

const WEEKDAYS: [&str; 7] = [
    "monday",
    "tuesday",
    "wednesday",
    "thursday",
    "friday",
    "saturday",
    "sunday",
];
const YEARS: FieldRange = (1970, 2199);

fn shorthand(word: &str) -> Option<&'static str> {
    Some(match word.to_ascii_lowercase().as_str() {
        "minutely" => "*:*",
        "hourly" => "*:0",
        "daily" => "0:0",
        "weekly" => "Mon",
        "monthly" => "*-1",
        "quarterly" => "1,4,7,10-1",
        "semiannually" | "semi-annually" | "biannually" | "bi-annually" => "1,7-1",
        "yearly" | "annually" => "1-1",
        _ => return None,
    })
}

/// Converts an expression to a rule. It uses `zone` unless the expression ends with its own time zone.
pub(super) fn rule(text: &str, zone: &str) -> Result<Value, String> {
    if text.starts_with('@') {
        return Err(
            "a Unix timestamp cannot be a cron rule; write the date, or use `punctual schedule put --at`"
                .into(),
        );
    }
    let is_name = |word: &str| word.starts_with(|c: char| c.is_ascii_alphabetic());
    let (text, zone) = text
        .rsplit_once(' ')
        .filter(|(_, last)| is_name(last))
        .unwrap_or((text, zone));
    let text = shorthand(text).unwrap_or(text);
    let mut words = text.split(' ').filter(|w| !w.is_empty()).peekable();
    let weekday = words
        .next_if(|w| is_name(w))
        .map_or(Ok("*".into()), weekdays)?;
    let [year, month, day] = date(words.next_if(|w| !w.contains(':')).unwrap_or("*-*"))?;
    let [hour, minute, second] = time(words.next().unwrap_or("0:0"))?;
    if let Some(word) = words.next() {
        return Err(format!(
            "{word:?} comes after the time; write weekdays, date, time and zone in this order"
        ));
    }
    let five = format!("{minute} {hour} {day} {month} {weekday}");
    let cron = match (second.as_str(), year.as_str()) {
        ("0", "*") => five,
        (_, "*") => format!("{second} {five}"),
        _ => format!("{second} {five} {year}"),
    };
    let mut rule = json!({"cron": cron, "time_zone": zone, "dst_gap": "skip"});
    if day != "*" && weekday != "*" {
        rule["day_match"] = json!("and");
    }
    Ok(rule)
}

fn weekdays(text: &str) -> Result<String, String> {
    let day = |name: &str| {
        let name = name.to_ascii_lowercase();
        let found = (1..)
            .zip(WEEKDAYS)
            .find(|(_, day)| *day == name || day.get(..3) == Some(&name));
        found.map(|(number, _)| number)
    };
    let mut all = FieldValues::new();
    for item in text.strip_suffix(',').unwrap_or(text).split(',') {
        let (first, last) = item
            .split_once("..")
            .or(item.split_once('-'))
            .unwrap_or((item, item));
        let days = day(first)
            .zip(day(last))
            .and_then(|(a, b)| cron_field::range(a, b, 1, (1, 7)));
        all.extend(
            days.ok_or_else(|| format!("{item:?} is not a weekday or a range within Mon..Sun"))?,
        );
    }
    Ok(cron_field::write(
        &all.iter().map(|day| day % 7).collect(),
        Some((0, 6)),
    ))
}

fn date(text: &str) -> Result<[String; 3], String> {
    let Some((before, day)) = text.rsplit_once(['-', '~']) else {
        return Err(format!(
            "{text:?} is neither a date nor a time; write *-*-01 or 03:00"
        ));
    };
    let (year, month) = before.split_once('-').unwrap_or(("*", before));
    let plain = |name, text, bounds| {
        values(name, text, bounds).map(|v| cron_field::write(&v, Some(bounds)))
    };
    let day = if text.contains('~') && day != "*" {
        from_the_end(day)?
    } else {
        plain("day", day, (1, 31))?
    };
    Ok([
        plain("year", year, YEARS)?,
        plain("month", month, (1, 12))?,
        day,
    ])
}

/// Converts days that count from the end of the month. `~1` is the last day, and `~7/1` is the last seven days.
fn from_the_end(text: &str) -> Result<String, String> {
    let days = match text.strip_suffix("/1").and_then(cron_field::number) {
        Some(count @ 2..=28) => (1..=count).collect(),
        _ if text.contains(['/', ',']) => {
            return Err(format!(
                "~{text} is not supported: only a single day can be counted from the end of the month; write an OnCalendar= for each day"
            ));
        }
        _ => values("day", text, (1, 28))?,
    };
    let day = |n: &u16| {
        if *n == 1 {
            "L".to_owned()
        } else {
            format!("L-{}", n - 1)
        }
    };
    Ok(days.iter().map(day).collect::<Vec<_>>().join(","))
}

fn time(text: &str) -> Result<[String; 3], String> {
    let Some((hour, rest)) = text.split_once(':') else {
        return Err(format!("{text:?} is not a time; write 03:00"));
    };
    let (minute, second) = rest.split_once(':').unwrap_or((rest, "0"));
    if second.replace("..", "").contains('.') {
        return Err("a cron rule has no fractions of a second; write whole seconds".into());
    }
    // Avoid `*`, which would fire twice in the hour that a clock change repeats. systemd fires only the first time.
    let plain = |name, text, max| values(name, text, (0, max)).map(|v| cron_field::write(&v, None));
    Ok([
        plain("hour", hour, 23)?,
        plain("minute", minute, 59)?,
        plain("second", second, 59)?,
    ])
}

fn values(name: &str, text: &str, bounds: FieldRange) -> Result<FieldValues, String> {
    let (min, max) = bounds;
    if text == "*" {
        return Ok((min..=max).collect());
    }
    let mut all = FieldValues::new();
    for text in text.split(',') {
        all.extend(item(text, bounds).ok_or_else(|| {
            format!("{name}: {text:?} is not a value, range ({min}..{max}) or step ({min}/2) within {min} to {max}")
        })?);
    }
    Ok(all)
}

fn item(text: &str, bounds: FieldRange) -> Option<FieldValues> {
    let number = |text| match cron_field::number(text)? {
        year @ 0..70 if bounds == YEARS => Some(year + 2000),
        year @ 70..100 if bounds == YEARS => Some(year + 1900),
        other => Some(other),
    };
    let (range, step) = match text.split_once('/') {
        Some((range, step)) => (range, Some(cron_field::number(step)?)),
        None => (text, None),
    };
    match (range.split_once(".."), step) {
        (Some((first, last)), _) => {
            cron_field::range(number(first)?, number(last)?, step.unwrap_or(1), bounds)
        }
        // systemd rejects a step that gives only one value.
        (None, Some(step)) => {
            cron_field::range(number(range)?, bounds.1, step, bounds).filter(|v| v.len() > 1)
        }
        (None, None) => cron_field::range(number(range)?, number(range)?, 1, bounds),
    }
}
