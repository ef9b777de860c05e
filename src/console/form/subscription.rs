//! Shows and saves the switch that makes a tenant's channels follow its problems.

use askama::Template;
use punctual_api::reply::Reply;
use punctual_wire::Notify;

use super::FormValues;
use crate::formatting::encoded;
use crate::pages::redirect_to;
use crate::visitor::{PageError, RequestContext, read};

/// The switch's event, followed by those of its options.
const EVENTS: [&str; 5] = [
    "problems",
    "cluster_problems",
    "daily_reminder",
    "recommended",
    "daily_digest",
];

#[derive(Template)]
#[template(path = "subscription.html")]
pub(crate) struct SubscriptionForm {
    tenant: String,
    events: Vec<String>,
    /// Each channel's name, and whether it is checked.
    channels: Vec<(String, bool)>,
    may_save: bool,
    may_follow_cluster: bool,
}

fn path(tenant: &str) -> String {
    format!("/v1/tenants/{}/notify", encoded(tenant))
}

impl SubscriptionForm {
    /// Reads the tenant's settings. `listed` are the channels to offer besides the subscribed ones.
    pub(crate) async fn read(
        visitor: &RequestContext,
        tenant: &str,
        listed: Vec<String>,
    ) -> Option<Self> {
        if tenant.is_empty()
            || listed.is_empty()
            || !visitor.may_in("getTenantNotify", Some(tenant))
        {
            return None;
        }
        let stored: Notify = visitor.try_get(&path(tenant), &[]).await?;
        let mut channels: Vec<_> = stored
            .channels()
            .map(|name| (name.to_owned(), true))
            .collect();
        for name in listed {
            if stored.channels().all(|it| it != name) {
                channels.push((name, channels.is_empty()));
            }
        }
        Some(Self {
            tenant: tenant.to_owned(),
            events: stored.events().unwrap_or_default(),
            channels,
            may_save: visitor.may_in("putTenantNotify", Some(tenant)),
            may_follow_cluster: !visitor.is_scoped(),
        })
    }

    fn has(&self, event: &str) -> bool {
        self.events.iter().any(|it| it == event)
    }

    fn other_events(&self) -> Vec<&String> {
        self.events
            .iter()
            .filter(|it| !EVENTS.contains(&it.as_str()))
            .collect()
    }
}

pub(super) async fn posted(visitor: &RequestContext) -> Result<Reply, PageError> {
    let tenant = visitor.param("tenant").ok_or_else(PageError::no_page)?;
    let stored: Notify = visitor.get(&path(tenant), &[]).await?;
    let body =
        serde_json::to_vec(&changed(stored, &FormValues::of(visitor.body()))?).unwrap_or_default();
    read::<Notify>(
        &visitor
            .call("PUT", &path(tenant), &[], &[], body.into())
            .await,
    )?;
    Ok(redirect_to(&format!(
        "/t/{}/channels?done=subscription",
        encoded(tenant)
    )))
}

/// Applies the form to the stored settings, and keeps those that it does not show.
fn changed(stored: Notify, sent: &FormValues) -> Result<Notify, PageError> {
    let all = |wanted: &str| -> Vec<String> {
        let named = sent.0.iter().filter(|(name, _)| name == wanted);
        named.map(|(_, value)| value.clone()).collect()
    };
    let mut events = all("on");
    if events.iter().all(|it| it != EVENTS[0]) {
        events.retain(|it| !EVENTS.contains(&it.as_str()));
    }
    if events.is_empty() {
        return Ok(Notify::default());
    } else if all("channel").is_empty() {
        return Err(PageError::new(
            422,
            "No channel is selected",
            "Go back and select at least one channel to notify.",
        ));
    }
    let has_others = events.iter().any(|it| !EVENTS.contains(&it.as_str()));
    let after_failures = stored.after_failures().filter(|_| has_others);
    let notify = Notify {
        on: Some(events),
        ..stored
    }
    .with_channels(all("channel"));
    Ok(match after_failures {
        Some(count) => notify.with_after_failures(count),
        None => notify,
    })
}
