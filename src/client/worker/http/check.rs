//! Checks an HTTP job or notification when it is saved, and warns if a worker could not send it.
//!
//! Invariants:
//! 1. Nothing is sent, and no host name is resolved.
//! 2. A warning names a field and a missing secret, but quotes nothing else from the request.

use super::HttpHandler;
use super::placeholders::SecretExpander;
use super::request::url_of;
use punctual_wire::{HttpCall, Warning};

impl HttpHandler {
    /// Warnings about a tenant's request that this worker would reject, or could not complete. Each `detail` starts with the
    /// name of a field.
    #[must_use]
    pub fn check(&self, tenant: &str, call: &HttpCall) -> Vec<Warning> {
        self.check_with(tenant, call, self.expander(tenant, call))
    }

    pub(super) fn check_with(
        &self,
        tenant: &str,
        call: &HttpCall,
        mut filler: SecretExpander<'_>,
    ) -> Vec<Warning> {
        let mut warnings = Vec::new();
        let mut warn = |code: &str, detail: String| {
            let code = code.to_owned();
            warnings.push(Warning { code, detail });
        };
        match url_of(call).map(|url| self.address_policy.check_in_advance(tenant, &url)) {
            Ok(Ok(())) => {}
            Ok(Err(why)) => warn("undeliverable", format!("url: cannot be delivered: {why}")),
            Err(_) => warn(
                "undeliverable",
                "url: the request cannot be sent, because the host or port is invalid".into(),
            ),
        }
        if let Err(why) = self.address_policy.check_host_header(tenant, call) {
            warn(
                "undeliverable",
                format!("headers: cannot be delivered: {why}"),
            );
        }
        let mut texts = call.request_headers();
        let header = texts.find_map(|(_, text)| filler.header(text).err());
        let sign = call
            .sign
            .as_deref()
            .and_then(|name| filler.value(name).err());
        let url = filler.url(call.url.as_deref().unwrap_or_default()).err();
        for (field, why) in [("url", url), ("headers", header), ("sign", sign)] {
            if let Some(why) = why {
                warn(
                    "secret_missing",
                    format!("{field}: cannot be delivered: {why}"),
                );
            }
        }
        if let Some(Err(why)) = call.body.as_ref().map(|body| filler.body(body, "")) {
            warn("undeliverable", format!("body: cannot be delivered: {why}"));
        }
        for detail in filler.warnings() {
            warn("secret_missing", detail);
        }
        warnings
    }
}
