//! Implements `punctual invite` and `punctual cluster connection`.

use clap::Subcommand;

use punctual_client::{Answer, Call, Client, Error, Method};
use punctual_terminal::failure::Failure;
use punctual_terminal::output::Output;
use punctual_wire::{ClusterConnection, CreateInvitation, Invitation, NewInvitation, Page};

const PATH: &str = "/v1/invitations";

/// The subcommands of `punctual invite`, apart from `person`, which shares its flags with `token create`.
#[derive(Debug, Subcommand)]
pub enum InviteCommand {
    /// Invite a node. The invitation grants full control of the cluster and its hosts.
    Node,
    /// Invite a host, which runs the commands of one tenant.
    Host {
        /// Name of the host, as given to `schedule put --host`.
        name: String,
        /// Invite the host even if existing jobs or schedules would run there.
        #[arg(long)]
        accept_existing_jobs: bool,
    },
    /// List the invitations that have not ended.
    List,
    /// Revoke an invitation. A machine or browser that has already used it keeps its token.
    Revoke {
        /// Id of the invitation, as shown by `invite list`.
        #[arg(value_name = "ID")]
        invitation: String,
    },
}

/// # Errors
/// If a request fails.
pub async fn invite(
    command: InviteCommand,
    client: &Client,
    output: &Output,
) -> Result<(), Failure> {
    let mut body = CreateInvitation::default();
    let grants = match command {
        InviteCommand::List => return list(client, output).await,
        InviteCommand::Revoke { invitation } => return revoke(&invitation, client, output).await,
        InviteCommand::Node => {
            body.purpose = "node".into();
            "FULL CONTROL of the cluster and its hosts".to_owned()
        }
        InviteCommand::Host {
            name,
            accept_existing_jobs,
        } => {
            body.purpose = "host".into();
            (body.host, body.tenant) = (Some(name.clone()), Some(client.tenant().to_owned()));
            body.accept_existing_jobs = Some(accept_existing_jobs);
            format!(
                "the jobs of the host {name} in the tenant {}, in place of any earlier host with that name",
                client.tenant()
            )
        }
    };
    let created: Answer<NewInvitation> = client
        .call(Call::new(Method::Post, PATH).json(&body)?)
        .await?;
    output.note(&format!(
        "{} gives one machine {grants}. Keep it secret.",
        created.value.invitation.id
    ));
    output.note("Within an hour, run `punctual join` on that machine with this invitation:");
    output.response(&created, |it| output.line(&it.secret));
    Ok(())
}

async fn list(client: &Client, output: &Output) -> Result<(), Failure> {
    let (mut items, mut cursor) = (Vec::new(), None::<String>);
    loop {
        let page: Page<Invitation> = client
            .call(Call::new(Method::Get, PATH).query("cursor", cursor))
            .await?
            .value;
        items.extend(page.items);
        cursor = page.next_cursor;
        if cursor.is_none() {
            break;
        }
    }
    if output.is_json() {
        output.json(&serde_json::json!({ "items": items }));
        return Ok(());
    }
    let row = |it: Invitation| {
        let purpose = match it.host.or(it.person) {
            Some(name) => format!("{} {name}", it.purpose),
            None => it.purpose,
        };
        let expires = it.expires_at.map(|at| at.0.to_string()).unwrap_or_default();
        let state = if it.used { "used" } else { "open" };
        vec![
            it.id,
            purpose,
            it.tenant.unwrap_or_default(),
            state.to_owned(),
            it.created_by,
            expires,
        ]
    };
    output.table(
        &["ID", "FOR", "TENANT", "STATE", "CREATED BY", "EXPIRES"],
        &Vec::from_iter(items.into_iter().map(row)),
    );
    Ok(())
}

async fn revoke(id: &str, client: &Client, output: &Output) -> Result<(), Failure> {
    // The endpoint also revokes ordinary tokens.
    if !id.starts_with("invitation-") {
        return Err(Failure::usage(
            "give the invitation's id, which `punctual invite list` shows",
        ));
    }
    output.response(&client.revoke_token(id).await?, |_| {
        output.line(&format!("revoked {id}"))
    });
    Ok(())
}

pub(crate) async fn connection(client: &Client) -> Result<Answer<ClusterConnection>, Error> {
    client
        .call(Call::new(Method::Get, "/v1/cluster/connection"))
        .await
}

/// Prints the servers and the authority. PEM allows text before a certificate, so the output works as a CA file.
///
/// # Errors
/// If the request fails.
pub async fn print_connection(client: &Client, output: &Output) -> Result<(), Failure> {
    output.response(&connection(client).await?, |it| {
        output.line(&format!("PUNCTUAL_SERVER={}", it.servers.join(",")));
        for line in it.certificate.lines() {
            output.line(line);
        }
    });
    Ok(())
}
