//! Makes requests safe to repeat, as the server's route table prescribes. `docs/reference/http-api.md` has the protocol.

use super::{Method, Response};

mod table;

/// The ways in which a request may be repeated early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A copy is harmless, even if both arrive.
    Hedged,
    /// A claim or a long poll. It is cheap to repeat, but a copy would compete with the original.
    Poll,
    /// It may be slow or concern one node, so it is abandoned only if that node is silent.
    Other,
    /// It issues a secret, which a repeat cannot always fetch again. It is never abandoned.
    Secret,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Repeat {
    /// Whether the request needs an idempotency key and a write epoch.
    pub(super) has_key: bool,
    pub(super) kind: Kind,
}

impl Repeat {
    pub(super) fn of(method: Method, target: &str) -> Self {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut rows = table::REPEATS.iter();
        let (has_key, kind) =
            match rows.find(|row| row.0 == method.as_str() && matches(row.1, path)) {
                Some(row) => (row.2, row.3),
                // A route of a newer server gets the defaults of the route table.
                None if method == Method::Get => (false, Kind::Hedged),
                None => (true, Kind::Other),
            };
        let is_poll = kind == Kind::Hedged && query.contains("wait_ms=");
        let kind = if is_poll { Kind::Poll } else { kind };
        Self { has_key, kind }
    }
}

fn matches(pattern: &str, path: &str) -> bool {
    let mut parts = path.split('/');
    let fits = |wanted: &str| {
        parts
            .next()
            .is_some_and(|part| match wanted.strip_prefix('*') {
                Some(action) => part.ends_with(action),
                None => part == wanted,
            })
    };
    pattern.split('/').all(fits) && parts.next().is_none()
}

/// Whether the server rejected a write because it has already seen a later `X-Write-Epoch` from this client. It will
/// also reject any delayed duplicate of that request.
pub(super) fn is_stale(response: &Response) -> bool {
    response.status == 409 && mentions(response, "\"stale_epoch\"")
}

/// Whether the server rejected a write, or an item of a batch, for a reason other than `stale_epoch`. Such a rejection
/// is not final if the request was sent twice: the server keeps no record of it, so the other copy could still succeed.
pub(super) fn is_rejection(response: &Response) -> bool {
    !is_stale(response) && (response.status >= 300 || mentions(response, "\"problem\":{"))
}

pub(super) fn mentions(response: &Response, text: &str) -> bool {
    String::from_utf8_lossy(&response.body).contains(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_route_decides_how_a_request_is_repeated() {
        use Method::{Delete, Get, Post, Put};
        for (method, target, has_key, kind) in [
            (Get, "/v1/tokens", false, Kind::Hedged),
            (Post, "/v1/tenants/a/executions?x=/", true, Kind::Hedged),
            (Post, "/v1/leases:report", false, Kind::Hedged),
            (Post, "/v1/leases:revoke", true, Kind::Other),
            (Post, "/v1/queues/q/leases:claim", false, Kind::Poll),
            (Get, "/v1/events?wait_ms=9", false, Kind::Poll),
            (Get, "/v1/cluster/backup", false, Kind::Other),
            (Get, "/v1/tenants/a/schedules/backup", false, Kind::Hedged),
            (Delete, "/v1/queues/executions", true, Kind::Other),
            (Put, "/v1/unknown", true, Kind::Other),
            (Post, "/v1/tokens/t:rotate", true, Kind::Secret),
        ] {
            assert_eq!(
                Repeat::of(method, target),
                Repeat { has_key, kind },
                "{target}"
            );
        }
    }
}
