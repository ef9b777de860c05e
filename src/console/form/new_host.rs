//! Renders the form that invites a host, and then shows the command to paste there.

use askama::Template;
use punctual_api::reply::Reply;
use punctual_wire::Problem;
use serde_json::{Value, json};

use super::FormValues;
use crate::layout::Layout;
use crate::pages::render;
use crate::visitor::{PageError, RequestContext, read};

#[derive(Template)]
#[template(path = "new_host.html")]
struct NewHostPage<'a> {
    f: &'a Layout,
    host: &'a str,
    tenant: &'a str,
    invitation: Option<String>,
    problem: Option<Box<Problem>>,
}

impl NewHostPage<'_> {
    fn has_jobs(&self) -> bool {
        self.problem
            .as_ref()
            .is_some_and(|it| it.code == "queue_in_use")
    }
}

pub(crate) async fn page(visitor: &RequestContext) -> Result<Reply, PageError> {
    let sent = FormValues::of(visitor.body());
    let host = sent.get("host").unwrap_or_default().trim();
    let tenant = sent
        .get("tenant")
        .or_else(|| visitor.param("tenant"))
        .unwrap_or("default")
        .trim();
    let (mut invitation, mut problem) = (None, None);
    if visitor.method() == "POST" {
        // The consent holds only for the host whose jobs were listed.
        let accepts = sent.get("accept") == Some(format!("{tenant}/{host}").as_str());
        let body = json!({"purpose": "host", "host": host, "tenant": tenant, "accept_existing_jobs": accepts});
        let reply = visitor
            .call("POST", "/v1/invitations", &[], &[], body.to_string().into())
            .await;
        match read::<Value>(&reply) {
            Ok(created) => invitation = created["secret"].as_str().map(str::to_owned),
            Err(PageError::Problem(why)) if visitor.may("createInvitation") => problem = Some(why),
            Err(other) => return Err(other),
        }
    }
    render(&NewHostPage {
        f: &Layout::new(visitor, "Hosts", "Add a host").await.every(0),
        host,
        tenant,
        invitation,
        problem,
    })
}
