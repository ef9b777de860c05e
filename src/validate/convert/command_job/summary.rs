//! Names a command's program and host, for people who may not read its arguments.
//!
//! Invariant: only a word that would be run as a program is shown. Where that is uncertain, the name is `sh`, or that of
//! the wrapper before it.

use crate::convert::payload::payload_out;
use punctual_base::command_job::{KIND, host_of};
use punctual_model::host;
use punctual_model::schedule::JobTemplate;
use punctual_wire::{CommandJob, CommandSummary};

/// Commands that only prepare for the next one, and so do not identify a job.
const PREPARATIONS: &[&str] = &[
    "cd", "test", "[", "command", "export", "set", "umask", "sleep", "source", ".", "trap", "true",
    "for",
];
/// Commands that only print a message or end the script, and so are not its main program.
const REPORTS: &[&str] = &["echo", "printf", "date", "logger", "exit"];
/// Programs that run another one: the name, the options without a value, those with a value, and the number of operands.
const WRAPPERS: &[(&str, &[&str], &[&str], usize)] = &[
    ("chronic", &[], &[], 0),
    ("env", &["-i"], &[], 0),
    ("exec", &[], &[], 0),
    (
        "flock",
        &["-n", "-x", "-xn", "--nonblock"],
        &["-w", "-E"],
        1,
    ),
    ("ionice", &["-c2", "-c3", "-n7"], &["-c", "-n"], 0),
    ("nice", &["-n19"], &["-n"], 0),
    ("nohup", &[], &[], 0),
    ("sudo", &["-H", "-n"], &["-u"], 0),
    ("timeout", &[], &["-k", "-s"], 1),
];
/// Only this many characters of a shell line are read.
const READ_MAX: usize = 2_000;
const NAME_MAX: usize = 64;

/// Summarises a job whose payload is `payload`; `None` if it is not a command.
#[must_use]
pub fn summary(job: &JobTemplate, payload: &[u8], queue: &str) -> Option<CommandSummary> {
    if job.kind.as_str() != KIND {
        return None;
    }
    let command = CommandJob::from_payload(&payload_out(payload)).ok()?;
    let commands = match command.argv {
        Some(words) => vec![words],
        None => simple_commands(&command.shell?),
    };
    let host = host::name_in(&job.requires).or(host_of(queue));
    let mut summary = CommandSummary::default();
    summary.program = main_program(&commands).to_owned();
    summary.host = host.map(str::to_owned);
    Some(summary)
}

/// Whether a description is a crontab line, with its arguments. Imports before 0.4.0 wrote such descriptions, and they
/// outlast edits of the command and of the time.
#[must_use]
pub fn quotes_crontab_line(description: &str) -> bool {
    const ALIASES: [&str; 8] = [
        "@hourly",
        "@daily",
        "@midnight",
        "@weekly",
        "@monthly",
        "@yearly",
        "@annually",
        "@every",
    ];
    let words: Vec<_> = description.split_whitespace().take(6).collect();
    let is_time = |word: &str| {
        word.chars()
            .all(|c| c.is_ascii_digit() || "*/,-?".contains(c))
    };
    match words[..] {
        [alias, _, ..] if ALIASES.contains(&alias.to_ascii_lowercase().as_str()) => true,
        [first, second, _, _, _, _] => is_time(first) && is_time(second),
        _ => false,
    }
}

fn main_program(commands: &[Vec<String>]) -> &str {
    let programs = || commands.iter().filter_map(|words| program(words));
    let main = programs().find(|name| !PREPARATIONS.contains(name) && !REPORTS.contains(name));
    let first = programs().find(|name| !PREPARATIONS.contains(name));
    // If a script has several commands but all of them are like `echo`, report its main program as `sh`, not as its
    // first command.
    let is_script = programs()
        .filter(|name| !PREPARATIONS.contains(name))
        .count()
        > 1;
    let only = first.map(|name| if is_script { "sh" } else { name });
    main.or(only).or_else(|| programs().next()).unwrap_or("sh")
}

/// The file name of the program that a simple command runs.
fn program(words: &[String]) -> Option<&str> {
    let mut words = words.iter().map(String::as_str).peekable();
    let mut found = None;
    loop {
        let is_syntax = |word: &str| {
            [
                "{", "}", "!", "if", "then", "elif", "else", "fi", "while", "until", "do", "done",
            ]
            .contains(&word)
        };
        let Some(word) = words.find(|word| !word.contains('=') && !is_syntax(word)) else {
            return found;
        };
        let name = word.rsplit('/').next().unwrap_or_default();
        let is_name = name
            .chars()
            .all(|c| c.is_alphanumeric() || "._-+[".contains(c));
        let is_other = word.starts_with('-') || word.contains(['<', '>', ' ']);
        if !is_name || is_other || !(1..=NAME_MAX).contains(&name.len()) {
            return found.or(Some("sh"));
        }
        found = Some(name);
        let Some((_, flags, options, operands)) = WRAPPERS.iter().find(|it| it.0 == name) else {
            return found;
        };
        while let Some(option) = words.next_if(|word| word.starts_with('-')) {
            if options.contains(&option) {
                words.next();
            } else if !flags.contains(&option) {
                return found;
            }
        }
        words.by_ref().take(*operands).for_each(drop);
    }
}

/// Splits a shell line into simple commands, each a list of words. It stops at substitutions and here-documents, because
/// only a shell can tell where they end.
fn simple_commands(line: &str) -> Vec<Vec<String>> {
    let mut commands = Vec::new();
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quote = None;
    let mut chars = line.chars().chain(['\n']).take(READ_MAX).peekable();
    while let Some(c) = chars.next() {
        match (quote, c, chars.peek().copied()) {
            (Some(open), ..) if c == open => quote = None,
            (Some('\''), ..) => word.push(c),
            (_, '\\', _) => word.extend(chars.next().filter(|next| *next != '\n')),
            (_, '$', Some('{')) => {
                chars.next();
                if chars.find(|c| !c.is_alphanumeric() && *c != '_') != Some('}') {
                    break;
                }
                word.push('$');
            }
            (_, '`', _)
            | (_, '$' | '=', Some('('))
            | (None, '$', Some('\''))
            | (None, '<', Some('<')) => break,
            (Some(_), ..) => word.push(c),
            (None, '\'' | '"', _) => quote = Some(c),
            (None, '#', _) if word.is_empty() => while chars.next_if(|c| *c != '\n').is_some() {},
            (None, '&' | '|', _) if word.ends_with(['<', '>']) => word.push(c),
            (None, ' ' | '\t' | '\n' | ';' | '&' | '|' | '(' | ')', _) => {
                words.extend((!word.is_empty()).then(|| std::mem::take(&mut word)));
                if !matches!(c, ' ' | '\t') {
                    commands.push(std::mem::take(&mut words));
                }
            }
            _ => word.push(c),
        }
    }
    let is_report = program(&words).is_some_and(|name| REPORTS.contains(&name));
    commands.push(words);
    // If parsing stopped at a command such as `echo`, the unparsed commands after it may do the real work. Add `sh` to
    // the list as a placeholder for them.
    let rest: String = chars.collect();
    if is_report && rest.trim_end().contains([';', '\n', '&', '|']) {
        commands.push(vec!["sh".to_owned()]);
    }
    commands
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_is_the_main_program_and_never_an_argument() {
        for (line, name) in [
            ("pg_dump shop > shop.sql", "pg_dump"),
            ("/usr/bin/mysqldump -psecret shop", "mysqldump"),
            ("PGPASSWORD='a secret' pg_dump", "pg_dump"),
            (r#"A="x\" secret" B=a\ secret job"#, "job"),
            ("export A='x; secret'; job", "job"),
            ("A=$(echo secret) job", "sh"),
            ("A=`echo secret` job", "sh"),
            ("A=${B:- secret} job", "sh"),
            ("A=(secret) job", "sh"),
            (r"A=$'\' secret ' job", "sh"),
            ("A='unfinished secret", "sh"),
            ("# secret\ncd /srv 2>&1 && ./job >> log", "job"),
            (
                "test -x /usr/sbin/anacron || { cd / && run-parts /etc/cron.daily; }",
                "run-parts",
            ),
            (
                "flock -w 10 /tmp/lock nice -n 19 timeout 1h ${HOME}/bin/job $(date)",
                "job",
            ),
            ("flock /tmp/lock -c 'job secret'", "flock"),
            ("sudo -p secret job", "sudo"),
            (">/tmp/secret job", "sh"),
            ("sleep 60", "sleep"),
            ("echo hello > /tmp/out", "echo"),
            ("cd /tmp && echo $(date)", "echo"),
            ("echo starting; date\npg_dump shop; echo done", "pg_dump"),
            ("echo exporting; exit 3", "sh"),
            ("echo \"started $(date)\"; job secret", "sh"),
            ("if test -e x; then echo secret; else job; fi", "job"),
            ("trap 'a; b' TERM; for x in secret; do job $x; done", "job"),
            ("timeout 9 sleep 1; true", "sleep"),
        ] {
            assert_eq!(main_program(&simple_commands(line)), name, "{line}");
        }
    }

    #[test]
    fn only_crontab_lines_count_as_imported_descriptions() {
        for text in [
            "0 2 * * * root dump -psecret",
            "@daily dump",
            "*/5 1-3 * JAN MON x",
        ] {
            assert!(quotes_crontab_line(text), "{text}");
        }
        for text in [
            "",
            "Backs up the shop every night at two",
            "@ops owns this",
            "2 copies of all the shop data",
        ] {
            assert!(!quotes_crontab_line(text), "{text}");
        }
    }
}
