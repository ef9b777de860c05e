//! Pastes secrets at the prompts of `join` and `init`, on a pseudo-terminal.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::{Command, Stdio};

use super::{INIT, Machine};

impl Machine {
    /// Runs a command, and pastes one text at each of its prompts. Checks that it leaves the shell no input and an
    /// unchanged terminal, and returns the screen after the last prompt.
    fn paste(&self, line: &str, texts: &[&str]) -> String {
        let script = format!(
            "before=$(stty -g); \"$0\" {line}; echo \"exit code $?\"; test $before = $(stty -g) || exit 1
             stty -icanon min 0 time 1; echo \"left for the shell: [$(cat)]\""
        );
        let mut shell = Command::new("python3")
            .arg(concat!(
                env!("CARGO_MANIFEST_DIR"),
                "/tests/terminal/run.py"
            ))
            .args(["timeout", "120", "sh", "-c", &script])
            .arg(env!("CARGO_BIN_EXE_punctual"))
            .env("PUNCTUAL_HOME", self.home.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("it starts");
        let mut keyboard = shell.stdin.take().expect("a pipe");
        let mut screen = BufReader::new(shell.stdout.take().expect("a pipe"));
        for text in texts {
            let mut lines = screen.by_ref().lines().map_while(Result::ok);
            assert!(lines.any(|line| line.contains("paste the")), "no prompt");
            keyboard.write_all(text.as_bytes()).expect("a paste");
        }
        let rest = std::io::read_to_string(screen).expect("text");
        assert!(shell.wait().expect("an exit status").success(), "{rest}");
        assert!(rest.contains("left for the shell: []"), "{rest}");
        rest
    }
}

fn wrapped(text: &str, gap: &str) -> String {
    let lines = text.trim().as_bytes().chunks(60);
    Vec::from_iter(lines.map(String::from_utf8_lossy)).join(gap)
}

#[test]
fn join_reads_a_pasted_invitation_to_its_end() {
    let server = Machine::new();
    let _node = server.start(INIT);
    let link = || server.run("invite person ada --role viewer");
    let quoted = wrapped(&link(), "\n> ");
    let mail = format!("Hello,\n\n> <{quoted}>\n\nHere it is again: {quoted}");
    let in_halves = link();
    let (start, end) = in_halves.split_at(100);
    let pastes: [&[&str]; 3] = [
        &[&mail],
        &[&(wrapped(&link(), "\n") + "\n")],
        &[&format!("{start}\n"), end],
    ];
    for texts in pastes {
        let laptop = Machine::new();
        let screen = laptop.paste("join", texts);
        assert!(screen.contains("exit code 0"), "{screen}");
        laptop.run("schedule list");
    }
    let screen = Machine::new().paste("join", &[&(link() + &link())]);
    assert!(screen.contains("several invitations"), "{screen}");
    // The second text is Ctrl-D.
    let screen = Machine::new().paste("join", &["hello\n", "\u{4}"]);
    assert!(screen.contains("exit code 2"), "{screen}");
}

#[test]
fn a_wrapped_recovery_key_is_read_to_its_end() {
    let server = Machine::new();
    let done = server.output(&format!("{INIT} --backups {}", server.ports));
    let printed = String::from_utf8([done.stdout, done.stderr].concat()).expect("text");
    let mut words = printed.split_whitespace();
    let key = words.find(|it| it.starts_with("AGE-SECRET-KEY-"));
    let key = wrapped(key.expect("a key"), "\n");
    let line = format!("{INIT} --restore missing.tar --recovery-key-file -");
    let screen = Machine::new().paste(&line, &[&key]);
    assert!(screen.contains("missing.tar"), "{screen}");
}
