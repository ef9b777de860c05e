//! Renders the list of notification channels, with their destinations and delivery status.

use askama::Template;
use punctual_api::reply::Reply;
use punctual_wire::{Channel, ChannelStatus};

use super::cross_tenant::{self, TenantRows};
use super::{PagedList, render};
use crate::form::subscription::SubscriptionForm;
use crate::layout::{Button, Layout};
use crate::navigation::Link;
use crate::visitor::{PageError, RequestContext};

#[derive(Template)]
#[template(path = "channels.html")]
struct ChannelListPage<'a> {
    f: &'a Layout,
    list: PagedList<TenantRows<ChannelRow>>,
    create: Button,
    subscription: Option<SubscriptionForm>,
    new: Vec<Link>,
}

struct ChannelRow {
    name: String,
    kind: String,
    /// The email recipients, or the URL's host. The rest of a URL is hidden, because it often contains a secret.
    destination: String,
    state: &'static str,
    status: ChannelStatus,
    test: Button,
    mute: Button,
    delete: Button,
}

fn row(visitor: &RequestContext, tenant: &str, channel: Channel) -> ChannelRow {
    let name = channel.channel.unwrap_or_default();
    let status = channel.status.unwrap_or_default();
    let url = channel.url.unwrap_or_default();
    let host = url.split(['/', '?']).nth(2).unwrap_or(&url).to_owned();
    let named = [("tenant", tenant), ("channel", name.as_str())];
    ChannelRow {
        kind: channel.kind.unwrap_or_default(),
        destination: channel.to.map_or(host, |to| to.join(", ")),
        state: match (status.failing_since, status.delivered_at) {
            (Some(_), _) => "failing",
            (None, Some(_)) => "ok",
            (None, None) => "unused",
        },
        test: visitor.button("testChannel", &named),
        mute: match status.muted_until {
            Some(_) => visitor.button("unmuteChannel", &named),
            None => visitor.button("muteChannel", &named),
        },
        delete: visitor.button("deleteChannel", &named),
        status,
        name,
    }
}

pub(super) async fn all(visitor: &RequestContext, tenant: &str) -> Result<Reply, PageError> {
    let (list, _) = cross_tenant::list::<Channel>(visitor, tenant, "channels", &[]).await?;
    let names = list
        .items
        .iter()
        .flat_map(|part| &part.items)
        .filter_map(|it| it.channel.clone())
        .collect();
    let subscription = SubscriptionForm::read(visitor, tenant, names).await;
    let rows = |part: TenantRows<Channel>| TenantRows {
        items: part
            .items
            .into_iter()
            .map(|it| row(visitor, &part.tenant, it))
            .collect(),
        tenant: part.tenant,
        more: part.more,
    };
    // Disable refreshing: refreshed pages are cached across users, but the buttons depend on the user.
    let f = &Layout::new(visitor, "Channels", "Channels").await.every(0);
    render(&ChannelListPage {
        f,
        subscription,
        create: match tenant {
            "" => Button::none(),
            _ => visitor.button("putChannel", &[("tenant", tenant)]),
        },
        new: cross_tenant::in_each_tenant(visitor, f, "putChannel"),
        list: list.map(rows),
    })
}
