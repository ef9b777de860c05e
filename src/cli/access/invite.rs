//! Implements `punctual invite person`. The invitations for machines are in the crate `join`.

use clap::{Args, Subcommand};

use super::port_forward;
use super::token::{ScopeArgs, role};
use crate::failure::Failure;
use crate::flags::rules_and_times::format_time;
use crate::output::Output;
use crate::suggestion;
use punctual_client::{Answer, Call, Client, Error, Method};
use punctual_wire::{CreateInvitation, NewInvitation, Role};

/// The subcommands of `punctual invite`.
#[derive(Debug, Subcommand)]
pub(crate) enum InviteCommand {
    /// Print a sign-in link for a person. It signs in either one browser, for 30 days, or the CLI on one laptop.
    Person(Box<PersonArgs>),
    #[command(flatten)]
    Other(punctual_join::InviteCommand),
}

/// The arguments of `punctual invite person`.
#[derive(Debug, Args)]
pub(crate) struct PersonArgs {
    /// The person's name, shown in the audit log. To make a new link for somebody who was invited before, give only the
    /// name.
    name: String,
    /// Role: viewer, producer, worker, operator or admin. Repeatable.
    #[arg(long = "role", value_name = "ROLE", value_parser = role)]
    roles: Vec<Role>,
    #[command(flatten)]
    scope: ScopeArgs,
}

pub(crate) async fn run(
    verb: InviteCommand,
    client: &Client,
    output: &Output,
) -> Result<(), Failure> {
    let PersonArgs { name, roles, scope } = match verb {
        InviteCommand::Person(args) => *args,
        InviteCommand::Other(verb) => return punctual_join::invite(verb, client, output).await,
    };
    let person = scope.request(Some(name.clone()), roles);
    let lacks_payloads = person.roles.is_some() && person.payloads.is_none();
    let mut body = CreateInvitation::default();
    (body.purpose, body.person) = ("person".into(), Some(person));
    let call = Call::new(Method::Post, "/v1/invitations").json(&body)?;
    let created: Answer<NewInvitation> = client.call(call).await.map_err(with_argument_names)?;
    output.response(&created, |it| {
        if lacks_payloads {
            let revoke = suggestion::in_cluster(&format!("token revoke {name}"));
            output.note(&format!(
                "warning: without --payloads, {name} cannot read commands and logs, or add channels; to allow that, run `{revoke}` and invite again"
            ));
        }
        let link = it.link.as_deref().unwrap_or(&it.secret);
        let or_join = if port_forward::is_for_pod(link) { "" } else { " or with `punctual join`" };
        output.note(&format!(
            "Send this link to {name} alone. It works once, until {}, in a browser{or_join}:",
            format_time(it.invitation.expires_at)
        ));
        port_forward::print_link(link, output);
    });
    Ok(())
}

/// Rewrites a server error to name the command's arguments instead of the request's fields. The CLI
/// cannot check `--role` itself, because only the server knows whether the person is new.
fn with_argument_names(mut error: Error) -> Error {
    if let Error::Problem(problem) = &mut error {
        for (field, name) in [("/person/roles", "--role"), ("/person/token", "NAME")] {
            problem.detail = problem.detail.replace(field, name);
            for place in problem.errors.iter_mut().filter(|it| it.pointer == field) {
                place.pointer = name.to_owned();
            }
        }
    }
    error
}
