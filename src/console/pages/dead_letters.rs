//! Dead letters: what broke, and can it run again?

use askama::Template;
use punctual_api::reply::Reply;
use punctual_wire::{DeadLetterGroup, DeadLetterGroups, Execution};

use super::{List, drawn, list, of_tenant};
use crate::frame::{Button, Frame};
use crate::visitor::{Refused, Visitor};

#[derive(Template)]
#[template(path = "dead_letters.html")]
struct Groups<'a> {
    f: &'a Frame,
    found: DeadLetterGroups,
}

pub(super) async fn groups(visitor: &Visitor, tenant: &str) -> Result<Reply, Refused> {
    let found = visitor
        .get(&of_tenant(tenant, "dead-letters/groups"), &[])
        .await?;
    let f = &Frame::new(visitor, "Dead letters", "Dead letters").await;
    drawn(&Groups { f, found })
}

#[derive(Template)]
#[template(path = "dead_letter_group.html")]
struct Group<'a> {
    f: &'a Frame,
    group: Option<DeadLetterGroup>,
    /// On all of them.
    actions: [Button; 2],
    list: List<(Execution, Button)>,
}

pub(super) async fn group(visitor: &Visitor, tenant: &str, name: &str) -> Result<Reply, Refused> {
    let found: DeadLetterGroups = visitor
        .get(&of_tenant(tenant, "dead-letters/groups"), &[])
        .await?;
    let list: List<Execution> = list(
        visitor,
        &of_tenant(tenant, "dead-letters"),
        &[],
        &[("group", name)],
    )
    .await?;
    let with_button = |it: Execution| {
        let named = [("tenant", tenant), ("execution", it.execution_id.as_str())];
        let button = match it.replayed_as {
            None => visitor.button("replayExecution", &named),
            Some(_) => Button::none(),
        };
        (it, button)
    };
    drawn(&Group {
        f: &Frame::new(visitor, "Dead letters", "Dead letters that failed alike").await,
        actions: [("replay", "Replay all"), ("discard", "Discard all")].map(|(action, verb)| {
            let mut on_all = vec![
                ("/action", action),
                ("/tenant", tenant),
                ("/filter/group", name),
            ];
            if action == "replay" {
                on_all.extend([("offered:/canary", "10"), ("offered:/max_failed", "20")]);
            }
            visitor.button("createOperation", &on_all).named(verb)
        }),
        group: found.items.into_iter().find(|group| group.group == name),
        list: list.map(with_button),
    })
}
