//! Decides what a session may do if it has the grants of several groups.
//!
//! Handlers know only plain permissions: the same roles in all of some tenants and queues. So each request gets a list
//! of plain permissions, called views, and is handled with the first one that is not denied.
//!
//! Invariant: a view has a role, or sees payloads, only if a grant says so for everything that the request can reach
//! through that view. So "operator of one tenant" and "viewer everywhere" never make "operator everywhere".

use std::cmp::Reverse;
use std::sync::Arc;

use super::{CallerPermissions, Credential, Permission, authorize, covers, is_subset};
use crate::Api;
use crate::request::Call;
use crate::routes::Route;
use punctual_model::access::{Role, Token, TokenGrant, TokenSpec};
use punctual_validate::problem::Error;

/// Names or prefixes. `None` stands for all names.
type Names = Option<Vec<String>>;

fn union<'a>(lists: impl Iterator<Item = &'a Names>) -> Names {
    let mut all = lists.cloned().collect::<Option<Vec<_>>>()?.concat();
    all.sort_unstable();
    all.dedup();
    Some(all)
}

fn lists(names: Option<&[String]>, name: &str) -> bool {
    names.is_none_or(|names| names.iter().any(|wanted| covers(wanted, name)))
}

fn has(grant: &TokenGrant, right: Permission) -> bool {
    grant.roles.iter().any(|role| right.roles().contains(role))
}

/// Whether `outer` applies wherever `inner` does.
fn includes(outer: &TokenGrant, inner: &TokenGrant) -> bool {
    outer.tenants.is_none() && outer.queues.is_none()
        || is_subset(inner.tenants.as_deref(), outer.tenants.as_deref())
            && is_subset(inner.queues.as_deref(), outer.queues.as_deref())
            && is_subset(Some(&inner.collections), Some(&outer.collections))
            && is_subset(Some(&inner.providers), Some(&outer.providers))
}

/// Sorts the grants that reach the most first.
fn breadth(grant: &TokenGrant) -> Reverse<[usize; 2]> {
    Reverse([&grant.tenants, &grant.queues].map(|it| it.as_ref().map_or(usize::MAX, Vec::len)))
}

impl CallerPermissions {
    fn grants(&self) -> &[TokenGrant] {
        self.token.as_ref().map_or(&[], |token| &token.spec.grants)
    }

    /// Whether `test` accepts these permissions, or another grant with which the caller may read the same list.
    pub fn any(&self, test: impl Fn(&Self) -> bool) -> bool {
        test(self) || self.others.iter().any(test)
    }

    /// The permissions with which the caller has `right` in `tenant`. Use them only for that tenant's objects.
    fn in_tenant(&self, right: Permission, tenant: &str) -> Option<Self> {
        let parts = self.parts(right, Some(tenant), false);
        let mut scope = TokenGrant {
            queues: union(parts.iter().map(|part| &part.queues)),
            ..TokenGrant::default()
        };
        // Shared objects, such as hosts, also appear under a tenant's path. They need a grant for all tenants.
        if !self
            .grants()
            .iter()
            .any(|it| has(it, right) && includes(it, &scope))
        {
            scope.tenants = Some(vec![tenant.to_owned()]);
        }
        (!parts.is_empty()).then(|| self.view(right, &scope, &parts))
    }

    /// The grants that have `right`, cut down to `tenant`, widest first.
    fn parts(
        &self,
        right: Permission,
        tenant: Option<&str>,
        for_manifests: bool,
    ) -> Vec<TokenGrant> {
        let mut parts = self.grants().to_vec();
        parts.retain(|it| {
            has(it, right) && tenant.is_none_or(|name| lists(it.tenants.as_deref(), name))
        });
        for part in &mut parts {
            if let Some(tenant) = tenant {
                part.tenants = Some(vec![tenant.to_owned()]);
            }
            if !for_manifests {
                (part.collections, part.providers) = Default::default();
            }
        }
        parts.sort_by_key(breadth);
        parts
    }

    /// Plain permissions for `scope`, with the roles and the payload access that the caller has in all of `parts`.
    fn view(&self, right: Permission, scope: &TokenGrant, parts: &[TokenGrant]) -> Self {
        let everywhere = |test: &dyn Fn(&TokenGrant) -> bool| {
            let is_granted = |part| {
                self.grants()
                    .iter()
                    .any(|it| test(it) && includes(it, part))
            };
            parts.iter().all(is_granted)
        };
        let held = |(role, right)| everywhere(&|it| has(it, right)).then_some(role);
        let ranks = [
            (Role::Admin, Permission::Administer),
            (Role::Operator, Permission::Operate),
            (Role::Producer, Permission::Produce),
            (Role::Viewer, Permission::Read),
        ];
        let roles = [
            ranks.into_iter().find_map(held),
            held((Role::Worker, Permission::Work)),
        ];
        let token = self.token.as_deref().cloned().map(|token| Token {
            spec: TokenSpec {
                roles: roles.into_iter().flatten().collect(),
                tenants: scope.tenants.clone(),
                queues: scope.queues.clone(),
                sees_payloads: everywhere(&|it| {
                    it.sees_payloads && (has(it, right) || has(it, Permission::Read))
                }),
                collections: scope.collections.clone(),
                providers: scope.providers.clone(),
                ..token.spec
            },
            ..token
        });
        Self {
            actor: self.actor.clone(),
            token: token.map(Arc::new),
            share: self.share.clone(),
            others: Vec::new(),
        }
    }

    /// The views that may use `route`, in the order in which to try them.
    fn views(&self, route: &Route, tenant: Option<&str>, queue: Option<&str>) -> Vec<Self> {
        let right = route.right().max(Permission::Read);
        let is_allowed = |view: &Self| authorize(view, route, tenant, queue).is_ok();
        let alone = |part: &TokenGrant| self.view(right, part, std::slice::from_ref(part));
        let parts = self.parts(right, tenant, route.takes_grants).into_iter();
        let (mut views, parts): (Vec<_>, Vec<_>) = parts
            .map(|it| (alone(&it), it))
            .filter(|(view, _)| is_allowed(view))
            .unzip();
        let is_read = route.method == "GET";
        let joint = match (tenant, parts.first()) {
            (Some(tenant), _) => self.in_tenant(right, tenant),
            // One grant must allow a whole plan.
            (None, Some(widest)) if is_read || !route.takes_grants => {
                let mut scope = widest.clone();
                if !route.takes_grants {
                    let alike = parts
                        .iter()
                        .filter(|it| is_subset(widest.queues.as_deref(), it.queues.as_deref()));
                    scope.tenants = union(alike.map(|it| &it.tenants));
                }
                let others = if is_read { views.clone() } else { Vec::new() };
                Some(Self {
                    others,
                    ..self.view(right, &scope, &parts)
                })
            }
            _ => None,
        };
        views.splice(..0, joint.filter(is_allowed));
        // One object is shown with its payload if any grant allows that.
        let is_object = |name| matches!(name, "execution" | "schedule" | "plan" | "resource");
        if is_read && route.path_names().any(is_object) {
            views.sort_by_key(|view| !view.sees_payloads());
        }
        views.dedup();
        views
    }

    /// The views with which to handle a request. Empty for a token that has no grants of groups.
    pub(crate) fn views_for(&self, route: &Route, call: &Call) -> Vec<Self> {
        if self.grants().is_empty() {
            return Vec::new();
        }
        let [tenant, queue] = ["tenant", "queue"].map(|it| call.path.get(it).map(String::as_str));
        self.views(route, tenant, queue)
    }

    /// Checks that the token, or one of its grants, may use `route` with this tenant and queue.
    pub(super) fn check(
        &self,
        route: &Route,
        tenant: Option<&str>,
        queue: Option<&str>,
    ) -> Result<(), Error> {
        let plain = authorize(self, route, tenant, queue);
        if plain.is_ok() || !self.views(route, tenant, queue).is_empty() {
            return Ok(());
        }
        // A caller who can read the tenant is told which role is missing, not that the tenant does not exist.
        let reader = tenant.and_then(|name| self.in_tenant(Permission::Read, name));
        reader
            .map_or(Ok(()), |it| authorize(&it, route, tenant, queue))
            .and(plain)
    }
}

impl Api {
    /// Whether the roles and the scope of `credential` allow the route with the id `call`, in `tenant` if one is given.
    #[must_use]
    pub fn may_use(&self, credential: Credential, call: &str, tenant: Option<&str>) -> bool {
        let route = self.routes.iter().find(|route| route.id == call);
        self.rights_by(credential)
            .zip(route)
            .is_some_and(|(rights, route)| {
                let tenant = tenant.filter(|_| !route.is_cluster_wide());
                rights.check(route, tenant, None).is_ok()
            })
    }
}
