//! Generates docs/reference/cli.md from the definition of the command line, and checks that the page is current.

use clap::{Arg, Command};

use crate::{exit, help};

fn page() -> String {
    let top = help::command(true);
    let mut text = String::from(
        "# CLI reference\n\n\
         This page is generated from the same definitions as `punctual --help`.\n\n\
         | Group | Commands |\n| --- | --- |\n",
    );
    let groups = help::grouped(&top);
    for (heading, commands) in &groups {
        let link = |c: &&Command| format!("[{0}](#punctual-{0})", c.get_name());
        let links: Vec<_> = commands.iter().map(link).collect();
        text += &format!("| {heading} | {} |\n", links.join(", "));
    }
    text += &format!("\n## Global options\n{}", options(&top));
    text += "\n## Exit codes\n\n| Code | Meaning |\n| --- | --- |\n";
    for (number, about) in exit::TABLE {
        text += &format!("| {number} | {about} |\n");
    }
    text += "\nThe commands that work with plans have their own exit codes, which are listed with each command.\n";
    for command in groups.iter().flat_map(|(_, commands)| commands) {
        text += &section(command, "punctual");
    }
    text
}

fn section(command: &Command, above: &str) -> String {
    let words = format!("{above} {}", command.get_name());
    let level = if above == "punctual" { "##" } else { "###" };
    let about = command.get_long_about().or(command.get_about()).unwrap();
    let mut text = format!("\n{level} {words}\n\n{}\n", sentence(&about.to_string()));
    for alias in command.get_visible_aliases() {
        text += &format!("\nAlias: `{above} {alias}`.\n");
    }
    let below: Vec<_> = command
        .get_subcommands()
        .filter(|c| !c.is_hide_set())
        .collect();
    // Show options and examples only for commands without subcommands. A parent command would only repeat them.
    if below.is_empty() {
        text += &options(command);
        let notes = command.get_after_help().unwrap().to_string();
        text += &format!(
            "\n```text\n{}\n```\n",
            notes.trim_end_matches(help::GLOBAL).trim()
        );
    }
    text.extend(below.iter().map(|command| section(command, &words)));
    text
}

fn options(command: &Command) -> String {
    let visible = command.get_arguments().filter(|arg| !arg.is_hide_set());
    let rows: String = visible.map(row).collect();
    match rows.is_empty() {
        true => rows,
        false => format!("\n| Argument | Description |\n| --- | --- |\n{rows}"),
    }
}

fn row(arg: &Arg) -> String {
    let takes_value = arg.get_action().takes_values();
    let value = match arg.get_value_names() {
        Some(names) => names.join(" "),
        None => arg.get_id().as_str().to_uppercase(),
    };
    let name = match arg.get_long() {
        None => value,
        Some(long) if !takes_value => format!("--{long}"),
        Some(long) if arg.is_require_equals_set() => format!("--{long}[={value}]"),
        Some(long) => format!("--{long} {value}"),
    };
    let short = arg.get_short().map(|short| format!("`-{short}`, "));
    let help = arg
        .get_help()
        .unwrap_or_else(|| panic!("{name} has no help text"));
    let mut about = sentence(&help.to_string());
    let values = arg.get_possible_values();
    if takes_value && !values.is_empty() {
        let names: Vec<_> = values.iter().map(|value| value.get_name()).collect();
        about += &format!(" One of `{}`.", names.join("`, `"));
    }
    if let (true, [default]) = (takes_value, arg.get_default_values()) {
        about += &format!(" Default: `{}`.", default.display());
    }
    if let Some(variable) = arg.get_env() {
        about += &format!(" Environment variable: `{}`.", variable.display());
    }
    if arg.is_required_set() {
        about += " Required.";
    }
    format!(
        "| {}`{name}` | {} |\n",
        short.unwrap_or_default(),
        about.replace('|', "\\|")
    )
}

/// Help text as Markdown, with the full stop that clap removes.
fn sentence(help: &str) -> String {
    let parts = help.trim_end_matches('.').split('`').enumerate();
    let escaped = parts.map(|(place, part)| match place % 2 {
        0 => part.replace('*', "\\*").replace('<', "&lt;"),
        _ => part.to_owned(),
    });
    escaped.collect::<Vec<_>>().join("`") + "."
}

#[test]
#[allow(
    clippy::disallowed_methods,
    reason = "a developer asks for the page to be rewritten"
)]
fn the_reference_page_is_current() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/cli.md");
    if std::env::var_os("PUNCTUAL_WRITE_REFERENCE").is_some() {
        std::fs::write(path, page()).unwrap();
    }
    assert!(
        std::fs::read_to_string(path).unwrap() == page(),
        "run PUNCTUAL_WRITE_REFERENCE=1 cargo test --lib cli::tests::reference"
    );
}
