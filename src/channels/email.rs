//! Sends a message as a plain-text email over SMTP.
//!
//! Invariants:
//! 1. The server's address passes the same checks as for HTTP jobs, and its certificate must match the host name.
//! 2. With STARTTLS, nothing is sent unless the upgrade succeeds.
//! 3. A password is never sent unencrypted.
//! 4. Recipients that the server accepts get the email, even if it rejects others.

use std::net::SocketAddr;

use lettre::Address;
use lettre::message::Mailbox;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::transport::smtp::Error;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{AsyncSmtpConnection, TlsParameters};
use lettre::transport::smtp::commands::{Data, Mail, Rcpt};
use lettre::transport::smtp::extension::{ClientId, MailBodyParameter, MailParameter};
use serde_json::json;

use super::message::NotificationMessage;
use super::{TIMEOUT, invalid};
use punctual_base::address::without_brackets;
use punctual_client::worker::Outcome;
use punctual_client::worker::http::Delivery;
use punctual_validate::convert::channel::{MailServer, SmtpEncryption};
use punctual_wire::Channel;

/// Maximum number of log bytes in an email.
const LOG_MAX: usize = 16 << 10;

/// Sends one email. Its message id, `id`, is the same in every attempt, so that mail clients can drop a duplicate.
///
/// For an alert, `reached` lists the recipients who have the email. They are left out, and new ones are added.
pub(super) async fn send(
    delivery: &Delivery<'_>,
    channel: &Channel,
    message: &NotificationMessage,
    id: &str,
    reached: Option<&mut Vec<String>>,
) -> Result<Outcome, Outcome> {
    let server = MailServer::parse(channel.url.as_deref().unwrap_or_default());
    let server = server.map_err(|why| invalid(format!("url {why}")))?;
    let login = channel.username.clone().zip(channel.password.clone());
    if login.is_some() && server.encryption == SmtpEncryption::None {
        return Err(invalid(
            "the password would be sent unencrypted; use smtp:// or smtps:// in the URL".to_owned(),
        ));
    }
    let credentials = login.map(Credentials::from);
    let email = compose(channel, message, id).map_err(invalid)?;
    let mut recipients = email.envelope().to().to_vec();
    recipients.retain(|to| {
        reached
            .as_ref()
            .is_none_or(|all| !all.contains(&to.to_string()))
    });
    let sending = async {
        let (addresses, _slot) = delivery.resolve(&server.host, server.port).await?;
        let sent = transmit(
            &server,
            &addresses,
            credentials.as_ref(),
            &email,
            &recipients,
        )
        .await;
        sent.map_err(|error| failure(&error))
    };
    let limit = TIMEOUT.to_duration();
    let late = |_| {
        Outcome::fail(
            "Timeout",
            format!("the mail server did not respond within {limit:?}"),
        )
    };
    let receipt = tokio::time::timeout(limit, sending).await.map_err(late)??;
    let is_delivered = reached.is_some_and(|all| {
        all.extend(receipt.accepted.iter().map(ToString::to_string));
        !all.is_empty()
    });
    Ok(receipt.outcome(delivery, is_delivered))
}

fn compose(
    channel: &Channel,
    message: &NotificationMessage,
    id: &str,
) -> Result<lettre::Message, String> {
    let mailbox = |text: &str| {
        text.parse::<Mailbox>()
            .map_err(|why| format!("an address is invalid: {why}"))
    };
    let from = mailbox(channel.from.as_deref().unwrap_or_default())?;
    // RFC 3834: this keeps out-of-office replies away.
    let automatic = HeaderName::new_from_ascii_str("Auto-Submitted");
    let mut builder = lettre::Message::builder()
        .message_id(Some(format!("<{id}@punctual>")))
        .from(from)
        .subject(format!("[Punctual] {}", message.title))
        .raw_header(HeaderValue::new(automatic, "auto-generated".to_owned()))
        .header(ContentType::TEXT_PLAIN);
    for to in channel.to.iter().flatten() {
        builder = builder.to(mailbox(to)?);
    }
    let body = format!(
        "{}\n\nOpen in Punctual: {}\n",
        message.plain(LOG_MAX),
        message.link
    );
    builder
        .body(body)
        .map_err(|why| format!("the email cannot be composed: {why}"))
}

/// The mail server's responses to one email.
#[derive(Default)]
struct SmtpResponses {
    /// The mail server's response to the email's content. `None` if it rejected every recipient.
    response: Option<String>,
    accepted: Vec<Address>,
    rejected: Vec<(Address, Error)>,
}

impl SmtpResponses {
    /// Converts the mail server's responses to a job outcome. The channel's status shows any rejected recipient.
    /// If the email `is_delivered` to others, only a temporary rejection, such as greylisting, fails the attempt.
    fn outcome(&self, delivery: &Delivery<'_>, is_delivered: bool) -> Outcome {
        let Some((_, cause)) = self.rejected.first() else {
            let output = delivery.hide(self.response.as_deref().unwrap_or_default());
            return Outcome::success_with(&json!({"output": output}));
        };
        let names: Vec<_> = self.rejected.iter().map(|(to, _)| to.to_string()).collect();
        let others = match is_delivered || self.response.is_some() {
            true => ", but accepted the email for the other recipients",
            false => "",
        };
        let text = format!(
            "the mail server rejected {}{others}: {cause}",
            names.join(", ")
        );
        match self.rejected.iter().all(|(_, error)| error.is_permanent()) {
            true if is_delivered => {
                Outcome::success_with(&json!({"rejected": delivery.hide(&text).lines().next()}))
            }
            true => Outcome::fail_for_good("Smtp", text),
            false => Outcome::fail("Smtp", text),
        }
    }
}

/// The name in `EHLO` is the sender's domain. Some relays reject `[127.0.0.1]`, and a container has no public host name.
fn greeting(email: &lettre::Message) -> ClientId {
    let domain = email
        .envelope()
        .from()
        .map(Address::domain)
        .filter(|domain| domain.is_ascii());
    domain.map_or_else(ClientId::default, |domain| {
        ClientId::Domain(domain.to_owned())
    })
}

async fn transmit(
    server: &MailServer,
    addresses: &[SocketAddr],
    credentials: Option<&Credentials>,
    email: &lettre::Message,
    recipients: &[Address],
) -> Result<SmtpResponses, Error> {
    let tls = || TlsParameters::new(without_brackets(&server.host).to_owned());
    let from_start = (server.encryption == SmtpEncryption::Tls)
        .then(tls)
        .transpose()?;
    // Give each of the mail server's IP addresses a third of the timeout, so that there is time to try the next one.
    let (hello, patience) = (greeting(email), Some(TIMEOUT.to_duration() / 3));
    let mut connection =
        AsyncSmtpConnection::connect_tokio1(addresses, patience, &hello, from_start, None).await?;
    if server.encryption == SmtpEncryption::StartTls {
        connection.starttls(tls()?, &hello).await?;
    }
    if let Some(credentials) = credentials {
        connection.auth(DEFAULT_MECHANISMS, credentials).await?;
    }
    let receipt = submit(&mut connection, email, recipients).await?;
    // The transaction is over, so a failed `QUIT` must not cause a retry.
    let _delivered_anyway =
        tokio::time::timeout(TIMEOUT.to_duration() / 15, connection.quit()).await;
    Ok(receipt)
}

/// Runs the mail transaction. lettre's own `send` would abort it at the first rejected recipient.
async fn submit(
    connection: &mut AsyncSmtpConnection,
    email: &lettre::Message,
    recipients: &[Address],
) -> Result<SmtpResponses, Error> {
    let (envelope, content) = (email.envelope(), email.formatted());
    let mut options = Vec::new();
    if envelope
        .to()
        .iter()
        .chain(envelope.from())
        .any(|address| !address.to_string().is_ascii())
    {
        options.push(MailParameter::SmtpUtfEight);
    }
    if !content.is_ascii() {
        options.push(MailParameter::Body(MailBodyParameter::EightBitMime));
    }
    connection
        .command(Mail::new(envelope.from().cloned(), options))
        .await?;
    let mut receipt = SmtpResponses::default();
    for to in recipients {
        match connection.command(Rcpt::new(to.clone(), Vec::new())).await {
            Ok(_) => receipt.accepted.push(to.clone()),
            Err(error) if error.status().is_some() => receipt.rejected.push((to.clone(), error)),
            Err(error) => return Err(error),
        }
    }
    if !receipt.accepted.is_empty() {
        connection.command(Data).await?;
        let response = connection.message(&content).await?;
        receipt.response = Some(response.first_line().unwrap_or_default().to_owned());
    }
    Ok(receipt)
}

fn failure(error: &Error) -> Outcome {
    let text = format!("mail server: {error}");
    match error.is_permanent() {
        true => Outcome::fail_for_good("Smtp", text),
        false => Outcome::fail("Smtp", text),
    }
}
