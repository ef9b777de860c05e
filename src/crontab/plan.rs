//! Parses a whole crontab into jobs. It detects the file's format, and tracks the variables that apply to each line. It
//! does no I/O.

use std::collections::BTreeMap;

use punctual_base::ids::ScheduleId;

use super::line::{
    BLANKS, JobComment, Line, Setting, as_debian, ends_in_quotes, percent, read, split_word,
};
use super::user_column::{CrontabLocation, begins_with_user, column, is_user, place};
use super::{
    Check, Dialect, Flavour, Job, Options, Plan, Refusal, UserColumn, detect_format, fields,
    supercronic, warnings,
};

/// cronie's default `PATH`. The worker defaults to Debian's shorter one.
const PATH_OF_CRONIE: &str = "/usr/bin:/bin:/usr/sbin:/sbin";
/// Maximum `RANDOM_DELAY` that cronie accepts, in minutes.
const RANDOM_DELAY_MAX: u32 = 1_440;

/// Parses a whole crontab.
///
/// It never fails: rejected lines are listed in [`Plan::refusals`]. `check` is called at most once per line.
#[must_use]
pub fn plan(file: &[u8], options: &Options<'_>, check: &Check<'_>) -> Plan {
    parse(file, options, check, false)
}

/// Like [`plan`], but also accepts `@reboot`.
#[must_use]
pub fn plan_with_reboot(file: &[u8], options: &Options<'_>, check: &Check<'_>) -> Plan {
    parse(file, options, check, true)
}

fn parse(file: &[u8], options: &Options<'_>, check: &Check<'_>, accepts_reboot: bool) -> Plan {
    let decoded = punctual_base::text::to_utf8(file);
    let file = decoded.as_deref().unwrap_or(file);
    let (marked, body) = match file.strip_prefix(punctual_base::text::MARK.as_bytes()) {
        Some(body) => (true, body),
        None => (false, file),
    };
    // An empty file has no lines, but a file with only a byte order mark has one.
    let lines = || lines(body).take(if file.is_empty() { 0 } else { usize::MAX });
    let texts: Vec<Result<&str, String>> = match &decoded {
        Ok(_) => lines().map(text).collect(),
        Err(error) => lines().map(|_| Err(error.to_string())).collect(),
    };
    let mut reader = CrontabParser::new(&texts, options, check, accepts_reboot);
    for (i, (line, bytes)) in texts.iter().zip(lines()).enumerate() {
        match line {
            Ok(text) => reader.line(i + 1, text),
            Err(reason) => {
                reader.reject(i + 1, &String::from_utf8_lossy(bytes), reason.clone());
            }
        }
    }
    reader.name_jobs(&texts);
    let first_line = texts
        .first()
        .cloned()
        .and_then(Result::ok)
        .unwrap_or_default();
    warnings::add(&mut reader.plan, first_line, reader.ignored_user_column);
    if reader.plan.flavour == Flavour::Supercronic {
        return reader.with_global_variables();
    }
    if options.dialect == Dialect::Years {
        reader.note(
            "--dialect years changes only the syntax. Under supercronic, jobs also inherit its environment and directory, runs \
             do not overlap, and variables and CRON_TZ apply to the whole file; for that, pass --flavour supercronic instead",
        );
    }
    if marked {
        reader
            .note("the file begins with a byte order mark, which cron cannot read; it was removed");
    }
    if body.split(|b| *b == b'\n').any(|l| l.ends_with(b"\r")) {
        reader.note("the lines end with carriage returns, which were removed; cron would have made them part of the commands");
    }
    if !body.is_empty() && !body.ends_with(b"\n") {
        reader.note(
            "the last line has no line end; cron would ignore or reject it, but it is imported",
        );
    }
    reader.plan
}

/// Splits a file into lines. A final newline does not start another line.
fn lines(file: &[u8]) -> impl Iterator<Item = &[u8]> {
    let body = file.strip_suffix(b"\n").unwrap_or(file);
    body.split(|b| *b == b'\n')
}

/// Decodes a line as UTF-8, without its trailing carriage return.
fn text(line: &[u8]) -> Result<&str, String> {
    let line = line.strip_suffix(b"\r").unwrap_or(line);
    if line.contains(&b'\r') {
        return Err(
            "has a carriage return in its middle, so that cron reads several lines as one; convert the file \
             (tr '\\r' '\\n')"
                .into(),
        );
    }
    if line.trim_ascii_start().starts_with(b"#") {
        // A comment may have any encoding, because cron ignores it too.
        return Ok(std::str::from_utf8(line).unwrap_or("#"));
    }
    match std::str::from_utf8(line) {
        Ok(text) if text.contains('\0') => Err("has a NUL byte; remove it".into()),
        Ok(text) => Ok(text),
        Err(error) => Err(format!(
            "is not UTF-8 at byte {}; convert the file (iconv -t UTF-8)",
            error.valid_up_to() + 1
        )),
    }
}

struct CrontabParser<'a> {
    options: &'a Options<'a>,
    check: &'a Check<'a>,
    place: CrontabLocation,
    is_anacrontab: bool,
    accepts_reboot: bool,
    /// Whether the lines seem to have a user column that the flavour does not read. `None` if that is unclear.
    ignored_user_column: Option<bool>,
    env: BTreeMap<String, String>,
    plan: Plan,
}

impl<'a> CrontabParser<'a> {
    /// Creates the parser. It first scans the whole file to detect the user column and the cron implementation.
    fn new(
        lines: &[Result<&'a str, String>],
        options: &'a Options<'a>,
        check: &'a Check<'a>,
        accepts_reboot: bool,
    ) -> Self {
        let texts = || lines.iter().filter_map(|l| l.as_ref().ok().copied());
        let place = place(
            options
                .path
                .filter(|_| options.flavour != Some(Flavour::Supercronic)),
        );
        // The cron implementation is not known yet. Assuming cronie is safe, because Debian's cron splits a line into
        // the same words.
        let after_time = |text: &'a str| {
            let reboot = fields::split_reboot(text).filter(|_| accepts_reboot);
            let flavour = options
                .flavour
                .filter(|it| *it == Flavour::Supercronic)
                .unwrap_or(Flavour::Cronie);
            reboot.or_else(|| fields::split(text, options.dialect, flavour).ok())
        };
        let wish = match (options.user_column, options.flavour) {
            (UserColumn::Auto, Some(Flavour::Supercronic)) => UserColumn::No,
            (wish, _) => wish,
        };
        let detect = |wish| {
            column(
                wish,
                &place,
                texts().filter_map(|text| match read(text) {
                    Line::Job { text, .. } => after_time(text).map(|(_, rest)| rest),
                    _ => None,
                }),
                texts().filter(|text| text.trim_start().starts_with('#')),
            )
        };
        let (user_column, user_column_reason) = detect(wish);
        let ignored_user_column = match wish == options.user_column {
            true => Some(false),
            false => detect(UserColumn::Auto).0,
        };
        let command = |text: &'a str| {
            let rest = after_time(text).map_or("", |(_, rest)| rest);
            if user_column == Some(true) {
                split_word(rest).1
            } else {
                rest
            }
        };
        let (flavour, flavour_reason) = detect_format::flavour(options.flavour, texts(), command);
        let named = options.path.and_then(|p| p.rsplit('/').next()) == Some("anacrontab");
        Self {
            options,
            check,
            place,
            is_anacrontab: named || detect_format::is_anacrontab(texts()),
            accepts_reboot,
            ignored_user_column,
            env: BTreeMap::new(),
            plan: Plan {
                user_column,
                user_column_reason,
                flavour,
                flavour_reason,
                lines: lines.len(),
                ignored: 0,
                jobs: Vec::new(),
                refusals: Vec::new(),
                notes: Vec::new(),
                warnings: Vec::new(),
            },
        }
    }

    fn note(&mut self, text: &str) {
        if !self.plan.notes.iter().any(|n| n == text) {
            self.plan.notes.push(text.to_owned());
        }
    }

    fn line(&mut self, number: usize, text: &str) {
        let is_supercronic = self.plan.flavour == Flavour::Supercronic;
        let line = match is_supercronic {
            true => supercronic::read(text),
            false => read(text),
        };
        let done = match line {
            Line::Empty => Ok(()),
            Line::Setting(_) if self.is_anacrontab => Ok(()),
            Line::Setting(setting) if is_supercronic => self.global_setting(number, setting),
            Line::Setting(setting) => self.setting(setting),
            Line::Bad(reason) => Err(reason),
            Line::Job { text, .. } if self.is_anacrontab => {
                Err(detect_format::anacron_rejection(text))
            }
            Line::Job { quiet, text } => match self.job(number, quiet, text) {
                Ok(job) => {
                    self.plan.jobs.push(job);
                    return;
                }
                Err(reason) => Err(reason),
            },
        };
        match done {
            Ok(()) => self.plan.ignored += 1,
            Err(reason) => self.reject(number, text, reason),
        }
    }

    /// Gives jobs the settings in the comments above them. A name never skips a line, or it would move to the next job
    /// when its own is commented out.
    fn name_jobs(&mut self, texts: &[Result<&str, String>]) {
        let text_of = |line: usize| texts.get(line - 1)?.as_ref().ok().copied();
        let mut names: BTreeMap<usize, JobComment<'_>> = (1..=texts.len())
            .filter_map(|line| Some((line + 1, JobComment::read(text_of(line)?)?)))
            .collect();
        let unknown =
            (1..=texts.len()).filter(|line| text_of(*line).is_some_and(JobComment::is_unknown));
        self.plan
            .warnings
            .extend(unknown.map(|line| (line, warnings::UNKNOWN_SETTING.to_owned())));
        let mut used = BTreeMap::new();
        for mut job in std::mem::take(&mut self.plan.jobs) {
            let comment = names.remove(&job.line).unwrap_or_default();
            let name = comment.name;
            let problem = name.and_then(|name| match ScheduleId::new(name) {
                Err(why) => Some(format!(
                    "the name in the comment above it is invalid: {why}"
                )),
                Ok(_) => used.insert(name, job.line).map(|other| {
                    format!("line {other} also has the name {name:?}; choose another name")
                }),
            });
            job.given_name = name.map(str::to_owned);
            let codes = comment
                .success_codes()
                .map(|codes| job.success_codes = codes);
            match problem.or(codes.err()) {
                Some(reason) => {
                    self.reject(job.line, text_of(job.line).unwrap_or_default(), reason)
                }
                None => self.plan.jobs.push(job),
            }
        }
        self.plan.refusals.sort_by_key(|refusal| refusal.line);
        for refusal in &self.plan.refusals {
            names.remove(&refusal.line);
        }
        self.plan.notes.extend(names.keys().map(|below| {
            format!(
                "the comment in line {} is ignored, because the next line is not a job",
                below - 1
            )
        }));
    }

    /// Records a variable of supercronic, for [`Self::with_global_variables`].
    fn global_setting(&mut self, line: usize, setting: Setting<'_>) -> Result<(), String> {
        let Setting { name, value, .. } = setting;
        let warning = warnings::of_global_setting(name, value, setting.quoted);
        self.plan.warnings.extend(warning.map(|text| (line, text)));
        self.env.insert(name.to_owned(), value.to_owned());
        if !self.plan.jobs.is_empty() {
            self.note("as in supercronic, the last value of a variable or of CRON_TZ applies to every job, also to those above it");
        }
        match name {
            "CRON_TZ" => return (self.check)("0 0 * * *", self.global_zone()),
            "TZ" => self.note("TZ= only sets the environment of the commands; to change when they run, use CRON_TZ="),
            "USER" => self.note("USER= only sets a variable; it does not change who runs the commands"),
            "MAILTO" if !value.is_empty() => self.note("MAILTO= only sets a variable, as in supercronic"),
            _ => {}
        }
        Ok(())
    }

    fn global_zone(&self) -> &str {
        match self.env.get("CRON_TZ").map(String::as_str) {
            None | Some("Local") => self.options.time_zone,
            Some("") => "UTC",
            Some(zone) => zone,
        }
    }

    fn with_global_variables(mut self) -> Plan {
        let zone = self.global_zone().to_owned();
        for job in &mut self.plan.jobs {
            job.env.clone_from(&self.env);
            job.time_zone.clone_from(&zone);
        }
        self.plan
    }

    fn reject(&mut self, line: usize, text: &str, reason: String) {
        self.plan.refusals.push(Refusal::new(line, text, reason));
    }

    fn setting(&mut self, setting: Setting<'_>) -> Result<(), String> {
        let Setting {
            name,
            value,
            quoted,
        } = setting;
        let is_debian = self.plan.flavour == Flavour::Debian;
        if value.is_empty() && !quoted && is_debian {
            return Err(format!(
                "Debian's cron rejects a setting without a value; write {name}=\"\""
            ));
        }
        let value = if is_debian { as_debian(value) } else { value };
        self.env.insert(name.to_owned(), value.to_owned());
        match name {
            "MAILTO" | "MAILFROM" => self.note(
                "MAILTO sends nothing unless the worker has --mail-with; without mail, read a command's output with `punctual execution logs`",
            ),
            "SHELL" if !value.starts_with('/') || value.contains(BLANKS) => self.note(warnings::BAD_SHELL),
            "TZ" => self.note(
                "TZ= only sets the environment of the commands, as under cron; to change when they run, use --time-zone, or CRON_TZ= under cronie",
            ),
            "CRON_TZ" if is_debian => {
                self.note("Debian's cron passes CRON_TZ= to the commands, and does not use it for the schedule's times");
            }
            "CRON_TZ" => {
                self.note("CRON_TZ= sets the time zone of the lines below it, as under cronie; Debian's cron would ignore it");
                return (self.check)("0 0 * * *", &self.zone());
            }
            "RANDOM_DELAY" if !is_debian => {
                let minutes = value.parse::<u32>().ok();
                if minutes.is_none_or(|m| m > RANDOM_DELAY_MAX) {
                    return Err(format!(
                        "{value:?} is not a number of minutes from 0 to {RANDOM_DELAY_MAX}"
                    ));
                }
                self.note("RANDOM_DELAY= is imported as the jitter of the jobs below it");
            }
            _ => {}
        }
        if value.contains('$') && name != "MAILTO" {
            self.note(warnings::UNEXPANDED);
        }
        Ok(())
    }

    /// Returns the time zone for the current line: `CRON_TZ` under cronie, or else the zone from the options.
    fn zone(&self) -> String {
        let of_file = self.env.get("CRON_TZ").filter(|v| !v.is_empty());
        match of_file.filter(|_| self.plan.flavour == Flavour::Cronie) {
            Some(zone) => zone.trim_start_matches(':').to_owned(),
            None => self.options.time_zone.to_owned(),
        }
    }

    fn random_delay(&self) -> u32 {
        let set = self.env.get("RANDOM_DELAY");
        let set = set.filter(|_| self.plan.flavour == Flavour::Cronie);
        let minutes = set.and_then(|v| v.parse().ok()).unwrap_or(0);
        if minutes > RANDOM_DELAY_MAX {
            0
        } else {
            minutes
        }
    }

    fn job(&mut self, line: usize, quiet: bool, text: &str) -> Result<Job, String> {
        if quiet && self.plan.flavour == Flavour::Debian {
            return Err("begins with '-', which Debian's cron rejects; remove it".into());
        }
        let reboot = fields::split_reboot(text).filter(|_| self.accepts_reboot);
        let at_reboot = reboot.is_some();
        let (time, rest) = reboot.map_or_else(
            || fields::split(text, self.options.dialect, self.plan.flavour),
            Ok,
        )?;
        let time_zone = self.zone();
        (self.check)(&time.cron, &time_zone)?;
        if let Some(item) = time.unsupported_item {
            return Err(format!(
                "{item:?} is syntax from other schedulers, which cron rejects or misreads; to use it anyway, create the \
                 schedule with `punctual schedule put`"
            ));
        }
        let mut notes = time.notes;
        let (user, rest) = self.user(rest, &mut notes)?;
        let (mail_only_on_failure, rest) = self.flags(rest, &mut notes)?;
        let is_supercronic = self.plan.flavour == Flavour::Supercronic;
        let (command, stdin) = match self.options.dialect {
            Dialect::Unix if !is_supercronic => percent(rest, self.plan.flavour),
            // Only in Unix cron does `%` start the command's input. Schedulers with six or seven time fields treat it
            // as an ordinary character.
            _ => (rest.trim_end().to_owned(), None),
        };
        if command.is_empty() {
            return Err("has no command after the time fields".into());
        }
        if command.starts_with('@') {
            return Err(format!(
                "{:?} comes where the command is expected; only the cron of macOS accepts it there: remove it",
                split_word(&command).0
            ));
        }
        if quiet {
            notes.push("the leading '-' (do not log) has no meaning here".into());
        }
        let mut env = self.env.clone();
        if self.plan.flavour == Flavour::Cronie {
            env.entry("PATH".into())
                .or_insert_with(|| PATH_OF_CRONIE.into());
        }
        let mut job = Job {
            line,
            schedule_id: String::new(),
            given_name: None,
            success_codes: Vec::new(),
            renamed_from: None,
            may_overlap: !is_supercronic,
            cron: time.cron,
            at_reboot,
            time_zone,
            random_delay: self.random_delay(),
            user,
            command,
            stdin,
            mail_only_on_failure,
            env,
            notes,
        };
        note_command(&mut job);
        Ok(job)
    }

    /// Splits the user column from the command, if the file has such a column.
    fn user<'t>(
        &self,
        rest: &'t str,
        notes: &mut Vec<String>,
    ) -> Result<(Option<String>, &'t str), String> {
        let (word, command) = split_word(rest);
        match self.plan.user_column {
            Some(true) if is_user(word) => Ok((Some(word.to_owned()), command)),
            Some(true) => Err(format!(
                "{word:?} is where the user name should be; if the file has no user column, pass --user-column no"
            )),
            None if !rest.is_empty() => Err(format!(
                "{word:?} may be the user or the program; pass --user-column yes if the file is a system crontab \
                 (/etc/crontab, /etc/cron.d), or --user-column no if it is a user's (crontab -l)"
            )),
            _ => {
                if begins_with_user(rest) {
                    let text = format!(
                        "the command begins with the user name {word:?}, and cron would look for a program of that name; for \
                         a system crontab, pass --user-column yes"
                    );
                    if self.options.user_column == UserColumn::Auto
                        && self.plan.flavour != Flavour::Supercronic
                    {
                        return Err(text);
                    }
                    notes.push(text);
                }
                let user = match &self.place {
                    CrontabLocation::Spool(user) => Some(user.clone()),
                    CrontabLocation::System | CrontabLocation::Other => None,
                };
                Ok((user, rest))
            }
        }
    }

    /// Strips the options that some cron implementations accept before the command. Returns whether `-n` was present,
    /// and the command.
    fn flags<'t>(&self, rest: &'t str, notes: &mut Vec<String>) -> Result<(bool, &'t str), String> {
        let (word, command) = split_word(rest);
        if !word.starts_with('-') {
            return Ok((false, rest));
        }
        if word == "-n" && self.plan.flavour == Flavour::Cronie {
            notes.push(
                "-n (mail only when the command fails) takes effect only when the worker has --mail-with"
                    .into(),
            );
            return Ok((true, command));
        }
        let single = word.contains('s');
        Err(format!(
            "{word:?} before the command is an option of {}; Debian's cron would run a program of that name. Remove it{}",
            if word == "-n" {
                "cronie (--flavour cronie) and OpenBSD's cron"
            } else {
                "OpenBSD's cron"
            },
            if single {
                ", and give the schedule \"overlap\": {\"policy\": \"skip\"}"
            } else {
                ""
            },
        ))
    }
}

fn note_command(job: &mut Job) {
    if job.command.ends_with('\\') {
        job.notes
            .push("ends with a backslash: a crontab has no continuation lines".into());
    }
    if job.stdin.is_some() {
        job.notes.push(if ends_in_quotes(&job.command) {
            "cron ends the command at the first %, here within quotes, so the shell cannot run it; write \\% for a percent \
             sign"
                .into()
        } else {
            "cron ends the command at the first %, and passes the rest as standard input; write \\% for a percent sign".into()
        });
    }
}
