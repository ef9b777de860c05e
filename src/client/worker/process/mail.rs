//! Mails a command's output, following cron's rules.
//!
//! Invariants:
//! 1. No mail is sent if there is no output.
//! 2. The mail program runs as the command's user.
//! 3. A payload cannot inject options for the mail program, or extra headers.
//! 4. A failure to send mail does not change the job's outcome.

use std::sync::Arc;

use parking_lot::Mutex;

use super::{Command, Observer, Stream};
use crate::worker::Work;

/// Maximum bytes of output in a mail.
const BODY_MAX: usize = 1 << 20;
/// Maximum number of characters in a header value. Even at four bytes each, they fit mail's line limit of 998 bytes.
const HEADER_MAX: usize = 240;

/// Collects the start of a command's output for a mail, and forwards all output to another observer.
pub(super) struct OutputMailer {
    next: Arc<dyn Observer>,
    body: Mutex<Vec<u8>>,
}

impl Observer for OutputMailer {
    fn started(&self, work: &Work, pid: u32) {
        self.next.started(work, pid);
    }

    fn is_behind(&self) -> bool {
        self.next.is_behind()
    }

    fn output(&self, work: &Work, stream: Stream, bytes: &[u8]) {
        self.next.output(work, stream, bytes);
        let mut body = self.body.lock();
        // Keep one extra byte to detect truncation.
        let space_left = BODY_MAX + 1 - body.len();
        body.extend(bytes.iter().take(space_left));
    }
}

impl OutputMailer {
    pub(super) fn new(next: Arc<dyn Observer>) -> Self {
        Self {
            next,
            body: Mutex::default(),
        }
    }

    /// Builds the command that sends the mail, if there is anything to send.
    pub(super) fn sender(
        &self,
        mail_with: &[String],
        of: &Command,
        is_success: bool,
    ) -> Result<Option<Command>, String> {
        let set = |name: &str| of.env.get(name).map(String::as_str);
        let user = set("LOGNAME").unwrap_or_default();
        let to = set("MAILTO").unwrap_or(user);
        let mut body = std::mem::take(&mut *self.body.lock());
        if body.is_empty() || to.is_empty() || (of.mail_only_on_failure && is_success) {
            return Ok(None);
        }
        if body.len() > BODY_MAX {
            body.truncate(BODY_MAX);
            body.extend(format!("\n[cut after {BODY_MAX} bytes]\n").bytes());
        }
        let mut argv = [mail_with, &["-i".into()]].concat();
        let from = set("MAILFROM").filter(|from| !from.is_empty());
        if let Some(from) = from {
            argv.extend(["-f".into(), address(from)?]);
        }
        for one in to.split(',') {
            argv.push(address(one.trim())?);
        }
        let host = nix::sys::utsname::uname()
            .map(|u| u.nodename().to_string_lossy().into_owned())
            .unwrap_or_default();
        let host = host.split('.').next().unwrap_or_default();
        let what = match of.argv.as_slice() {
            [_, flag, text] if flag == "-c" => text.clone(),
            argv => argv.join(" "),
        };
        let headers = [
            ("From", from.unwrap_or("root (Cron Daemon)")),
            ("To", to),
            ("Subject", &format!("Cron <{user}@{host}> {what}")),
            ("MIME-Version", "1.0"),
            (
                "Content-Type",
                set("CONTENT_TYPE").unwrap_or("text/plain; charset=UTF-8"),
            ),
            (
                "Content-Transfer-Encoding",
                set("CONTENT_TRANSFER_ENCODING").unwrap_or("8bit"),
            ),
            ("Auto-Submitted", "auto-generated"),
            (
                "X-Punctual-Execution",
                set("PUNCTUAL_EXECUTION_ID").unwrap_or_default(),
            ),
        ];
        let head = headers.map(|(name, value)| {
            format!(
                "{name}: {:.HEADER_MAX$}\n",
                value.replace(char::is_control, " ")
            )
        });
        let stdin = [head.concat().as_bytes(), b"\n", &body].concat();
        Ok(Some(Command {
            argv,
            stdin,
            // The mail may report that the other user could not enter this directory.
            directory: of.directory.clone().filter(|_| of.other_user.is_none()),
            ..of.clone()
        }))
    }
}

fn address(text: &str) -> Result<String, String> {
    let is_plain = text
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "@!:%-._+=".contains(c));
    match is_plain && !text.is_empty() && !text.starts_with('-') {
        true => Ok(text.to_owned()),
        false => Err(format!(
            "{text:?} is not a valid email address; correct MAILTO or MAILFROM"
        )),
    }
}
