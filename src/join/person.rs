//! Sets up the CLI on an invited person's laptop.

use serde_json::json;

use crate::address::server_list;
use crate::host::{current_token, verify_cluster};
use crate::invitation::Redemption;
use crate::machine::{AUTHORITY, Access, HOST_TOKEN, Machine, PENDING, PERSON_TOKEN};
use punctual_api::invitations::InvitationText;
use punctual_terminal::failure::Failure;
use punctual_terminal::output::Output;

pub(crate) async fn join(
    text: &InvitationText,
    person: &str,
    replaces: bool,
    output: &Output,
) -> Result<(), Failure> {
    if text.fingerprint.is_empty() {
        return Err(Failure::usage(
            "this link works only in a browser, because `punctual init` did not create its cluster; for the CLI, ask an admin for a token",
        ));
    }
    let machine = Machine::of_user()?;
    if [AUTHORITY, HOST_TOKEN]
        .iter()
        .any(|it| machine.path(it).exists())
    {
        return Err(Failure::usage(format!(
            "{} has the settings of a node or a host; set PUNCTUAL_HOME to a separate directory for your own",
            machine.directory.display()
        )));
    }
    let cluster = verify_cluster(&machine, text, output).await?;
    let current = match machine.is_in_other_cluster(&cluster.certificate)? {
        false => current_token(&machine, PERSON_TOKEN, &cluster).await?,
        true if replaces => None,
        true => {
            return Err(Failure::usage(
                "this CLI is set up for another cluster; add --replace to leave that one, or set PUNCTUAL_HOME to a separate directory",
            ));
        }
    };
    let holder = current
        .as_ref()
        .map(|(token, _)| token.parent.as_deref().unwrap_or(&token.token));
    if let Some(other) = holder.filter(|it| *it != person && !replaces) {
        return Err(Failure::usage(format!(
            "this CLI is signed in as {other}; to change that, add --replace"
        )));
    }
    let is_signed_in = holder == Some(person);
    let redemption = Redemption::begin(&machine, &cluster, text)?;
    let has_changed = match redemption.redeem().await {
        Ok(settings) => {
            let line = format!("{}\n", redemption.token);
            if machine.read(PERSON_TOKEN)?.as_ref() != Some(&line) {
                // Revoke the token that this one replaces, so that it does not stay valid unused. Delete the old
                // token's file before saving the new server addresses, so that it is never sent to another cluster.
                if let Some((token, client)) = &current {
                    let _admins_can_revoke_it = client.revoke_token(&token.token).await;
                }
                machine.remove(PERSON_TOKEN)?;
            }
            machine.save_settings(&server_list(&settings.servers)?, &cluster.certificate)?;
            machine.write(PERSON_TOKEN, &line, Access::Private)?;
            true
        }
        // The invitation link no longer works, but the invited person is already signed in. Assume that an earlier run
        // of this command used the link.
        Err(_) if is_signed_in && !replaces => {
            output.note("the link cannot be used, so nothing has changed");
            false
        }
        Err(failure) => return Err(failure),
    };
    machine.remove(PENDING)?;
    output.note(&format!(
        "this CLI is {} signed in as {person}, with the settings in {}; try `punctual status`",
        if has_changed { "now" } else { "already" },
        machine.directory.display()
    ));
    for name in ["PUNCTUAL_SERVER", "PUNCTUAL_TOKEN", "PUNCTUAL_TOKEN_FILE"] {
        if std::env::var_os(name).is_some() {
            output.note(&format!(
                "warning: {name} is set, and overrides these settings; unset it"
            ));
        }
    }
    if output.is_json() {
        let token_file = machine.path(PERSON_TOKEN).display().to_string();
        output.json(&json!({"changed": has_changed, "person": person, "token_file": token_file}));
    }
    Ok(())
}
