//! Fuzzes the importers for all four formats with randomly damaged fixtures, and checks that no line is silently lost.
//!
//! A seed produces a different file when the fixtures change. So keep a failing input by adding the row that the test
//! prints to `tests/fixtures/import/found.jsonl`.

use std::panic::{AssertUnwindSafe, catch_unwind};

use xxhash_rust::xxh3::xxh3_64;

use super::*;
use punctual_crontab::{self as crontab, Dialect, Flavour, Options, UserColumn};

/// Syntax fragments of the supported formats, separated by `¦`.
const PIECES: &str = "\n¦\r¦\r\n¦\0¦\t¦ ¦  ¦\u{feff}¦\u{85}¦\u{2028}¦é¦#¦;¦\\¦\\\n¦%¦=¦\"¦'¦:¦: ¦,¦-¦- ¦..¦/¦~¦*¦?¦@¦[¦]¦{¦}¦|¦>¦&a ¦*a¦<<: ¦!!str ¦\
    \n---\n¦\n...\n¦null¦0¦7¦60¦65535¦99999999999999999999¦-n ¦root ¦[Timer]\n¦OnCalendar=\n¦# /a.timer\n¦items:\n¦[]¦{}";

pub(super) struct SeededRng(pub(super) u64);

impl SeededRng {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = xxh3_64(&self.0.to_le_bytes());
        self.0 as usize % bound
    }

    pub(super) fn pick<'a, T>(&mut self, of: &'a [T]) -> &'a T {
        &of[self.below(of.len())]
    }
}

/// Returns the fixtures as (name, text). Crontabs have their own list, because they outnumber the other formats.
fn corpus() -> [Vec<(String, String)>; 2] {
    let crontab = |case: &Value| ("crontab".into(), case["text"].as_str().unwrap().into());
    let other = |case: &Value| (case["file"].as_str().unwrap().into(), text_of(case));
    let is_quick = |case: &&Value| case["id"] != "alias-bomb";
    [
        rows("crontab/cases.jsonl").iter().map(crontab).collect(),
        rows("import/cases.jsonl")
            .iter()
            .filter(is_quick)
            .map(other)
            .collect(),
    ]
}

fn damaged(seed: u64, corpus: &[Vec<(String, String)>; 2]) -> (&str, Vec<u8>) {
    let mut dice = SeededRng(seed);
    let any = |dice: &mut SeededRng| {
        let part = &corpus[dice.below(4).min(1)];
        dice.pick(part)
    };
    let (name, text) = any(&mut dice);
    let mut file = text.clone().into_bytes();
    for _ in 0..*dice.pick(&[1, 1, 1, 2, 3, 8]) {
        let at = dice.below(file.len() + 1);
        let start = file[..at]
            .iter()
            .rposition(|b| *b == b'\n')
            .map_or(0, |n| n + 1);
        let end = file[at..]
            .iter()
            .position(|b| *b == b'\n')
            .map_or(file.len(), |n| at + n + 1);
        let piece = dice
            .pick(&PIECES.split('¦').collect::<Vec<_>>())
            .as_bytes()
            .to_vec();
        let other = &any(&mut dice).1;
        let (gone, new) = match dice.below(12) {
            0 => (at..at, vec![dice.below(256) as u8]),
            1 => (at..file.len(), Vec::new()),
            2 => (start..end, Vec::new()),
            3 => (start..start, file[start..end].to_vec()),
            4 => (
                start..start,
                format!("{}\n", dice.pick(&other.split('\n').collect::<Vec<_>>())).into(),
            ),
            5 => (*dice.pick(&[0, end])..file.len(), other.clone().into()),
            6 => (start..start, piece),
            7 => (at..end, [piece, vec![b'\n']].concat()),
            _ => (at..file.len().min(at + dice.below(3)), piece),
        };
        file.splice(gone, new);
    }
    (name, file)
}

fn read_crontab(file: &[u8]) -> Reading {
    let mut dice = SeededRng(xxh3_64(file));
    let options = Options {
        user_column: *dice.pick(&[UserColumn::Auto, UserColumn::Yes, UserColumn::No]),
        flavour: *dice.pick(&[
            None,
            Some(Flavour::Debian),
            Some(Flavour::Cronie),
            Some(Flavour::Supercronic),
        ]),
        dialect: *dice.pick(&[
            Dialect::Unix,
            Dialect::Unix,
            Dialect::Seconds,
            Dialect::Years,
        ]),
        path: None,
        time_zone: "UTC",
    };
    let mut plan = crontab::plan(file, &options, &|_, _| Ok(()));
    crontab::name(&mut plan.jobs.iter_mut().collect::<Vec<_>>(), "here", &[]);
    let reading = Reading::of_crontab(&plan, "q", "here", Millis::minutes(1));
    assert_eq!(reading.count(Fate::Ignored), plan.ignored);
    reading
}

/// Asserts that the import accounts for every line, by checking the text independently. Returns whether the import
/// would exit with code 0.
fn accounts_for_every_line(name: &str, file: &[u8], zones: &ZoneData) -> bool {
    let reading = if name == "crontab" {
        read_crontab(file)
    } else {
        read_as(name, file, None, zones)
    };
    let text = String::from_utf8_lossy(file);
    let text = text.strip_prefix('\u{feff}').unwrap_or(&text);
    let counted: usize = [Fate::Taken, Fate::Refused, Fate::Ignored]
        .map(|f| reading.count(f))
        .iter()
        .sum();
    assert!(
        counted == text.lines().count() || text.is_empty(),
        "{counted} lines"
    );
    assert_eq!(
        reading.refusals.is_empty(),
        reading.count(Fate::Refused) == 0
    );
    let ids: BTreeSet<_> = reading.entries.iter().map(Entry::id).collect();
    assert_eq!(ids.len(), reading.entries.len());
    if !reading.refusals.is_empty() {
        return false;
    }
    let is_list = text.contains("items") || text.contains("Schedules");
    let mut taken = 0;
    for ((number, line), fate) in (1..).zip(text.lines()).zip(&reading.fates) {
        let said = line.split(['#', ';']).next().unwrap().trim();
        if !said.contains(char::is_alphanumeric)
            || reading
                .left_out
                .iter()
                .any(|l| (l.line..=l.last_line).contains(&number))
        {
            continue;
        }
        let is_rule = ["OnCalendar=*", "schedule: ", "\"ScheduleExpression\":"]
            .iter()
            .any(|r| said.starts_with(r));
        let means_no_job = if name == "crontab" {
            line.contains('=')
        } else {
            is_list && !is_rule
        };
        assert!(
            *fate == Fate::Taken || means_no_job,
            "line {number} is dropped"
        );
        taken += usize::from(*fate == Fate::Taken);
    }
    assert!(
        taken == 0 || !reading.entries.is_empty(),
        "lines are taken into no schedule"
    );
    true
}

fn try_seeds(seeds: impl Iterator<Item = u64>) {
    let (corpus, zones) = (corpus(), ZoneData::bundled());
    let (mut files, mut whole, mut failed) = (0, 0, 0);
    for seed in seeds {
        let (name, file) = damaged(seed, &corpus);
        files += 1;
        match catch_unwind(AssertUnwindSafe(|| {
            accounts_for_every_line(name, &file, &zones)
        })) {
            Ok(is_whole) => whole += u64::from(is_whole),
            Err(_) => {
                failed += 1;
                println!(
                    "{}",
                    json!({"seed": seed, "file": name, "text": String::from_utf8_lossy(&file)})
                );
            }
        }
    }
    println!("{files} files, {whole} without a refusal, {failed} failed");
    assert!(failed == 0 && whole > files / 20);
}

#[test]
fn no_damage_loses_a_line() {
    let zones = ZoneData::bundled();
    for row in rows("import/found.jsonl") {
        accounts_for_every_line(
            row["file"].as_str().unwrap(),
            row["text"].as_str().unwrap().as_bytes(),
            &zones,
        );
    }
    try_seeds(0..2_000);
}

#[test]
#[ignore = "takes an hour: scripts/acceptance import_fuzz"]
#[allow(
    clippy::disallowed_methods,
    reason = "it runs by the real clock, from a seed that nobody has tried"
)]
fn no_damage_loses_a_line_in_an_hour() {
    let first = std::time::UNIX_EPOCH.elapsed().unwrap().as_micros() as u64;
    println!("seeds from {first}");
    let began = std::time::Instant::now();
    try_seeds((first..).take_while(|_| began.elapsed().as_secs() < 3_600));
}
