//! Decides who may use the queue of an invited host: operators and admins within their scopes, and tokens that name the
//! queue exactly. Other tokens can only read it.
//!
//! Invariant: every command of a request passes [`Api::submit_all`], which checks it here. Workers' claims and reports go to
//! the leader directly, so their handlers ask [`HostGuard`] themselves.

mod reach;
mod waiting_work;

pub use waiting_work::waiting_work;

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{CallerPermissions, Permission, covers};
use crate::Api;
use crate::actions::WriteResult;
use crate::request::Call;
use punctual_base::command_job::{ALL_HOSTS_QUEUE, host_queue};
use punctual_base::ids::{QueueId, QueueNo, ScheduleId, TenantId};
use punctual_model::access::{Token, TokenSpec};
use punctual_model::command::outcome::Refusal;
use punctual_model::command::{Command, Envelope};
use punctual_model::execution::Labels;
use punctual_model::host;
use punctual_state::memory::MemoryState;
use punctual_validate::problem::Error;
use reach::{Denial, Reach};

/// Keeps one token away from the invited hosts that it may not use.
pub struct HostGuard {
    hosts: Arc<BTreeMap<QueueId, TenantId>>,
    token: Arc<Token>,
    /// A derived token can name any queue that its parent covers, so the parent needs the right too.
    parent: Option<Arc<Token>>,
}

fn is_operator(token: &TokenSpec) -> bool {
    token
        .roles
        .iter()
        .any(|role| Permission::Operate.roles().contains(role))
}

fn may_use(token: &TokenSpec, queue: &str) -> bool {
    match &token.queues {
        None => is_operator(token),
        Some(names) => names
            .iter()
            .any(|name| name == queue || (is_operator(token) && covers(name, queue))),
    }
}

impl HostGuard {
    /// Whether there can be an invited host that the caller may not use.
    pub(crate) fn applies_to(rights: &CallerPermissions) -> bool {
        let token = rights.token.as_ref();
        token.is_some_and(|it| !is_operator(&it.spec) || it.spec.queues.is_some())
    }

    /// Returns `None` if there is nothing to check: no host is invited, or the caller may use all.
    #[must_use]
    pub fn of(api: &Api, rights: &CallerPermissions) -> Option<Self> {
        let token = rights.token.as_ref()?;
        let state = api.replica.published();
        if state.invited_hosts.is_empty() || !Self::applies_to(rights) {
            return None;
        }
        // A single sign-on session has its permissions from the configuration, not from its parent.
        let parent = token.spec.parent.as_ref().filter(|id| !id.is_identity());
        let revoked = || {
            let mut powerless = Token::clone(token);
            powerless.spec.queues = Some(Vec::new());
            Arc::new(powerless)
        };
        Some(Self {
            hosts: Arc::clone(&state.invited_hosts),
            token: Arc::clone(token),
            parent: parent.map(|id| state.tokens.get(id).map_or_else(revoked, Arc::clone)),
        })
    }

    /// Whether `queue` belongs to an invited host that the token may not use.
    #[must_use]
    pub fn denies(&self, queue: &QueueId) -> bool {
        let mut tokens = self.parent.iter().chain([&self.token]);
        self.hosts.contains_key(queue) && !tokens.all(|it| may_use(&it.spec, queue.as_str()))
    }

    /// Like [`Self::denies`], for a queue's number.
    #[must_use]
    pub fn denies_work_in(&self, memory: &MemoryState, queue: QueueNo) -> bool {
        memory
            .queue_name(queue)
            .is_some_and(|name| self.denies(name))
    }

    /// Checks that the token may claim from `queues`.
    ///
    /// # Errors
    /// [`Refusal::InvitedHost`].
    pub fn check_claim(&self, queues: &[QueueId]) -> Result<(), Refusal> {
        reject(queues.iter().find(|queue| self.denies(queue)), false)
    }

    /// Stops a worker that uses one invited host's token from posing as another invited host. For example, if web1's
    /// worker sends the label `host=web2`, this changes it to `host=web2,web2`. The worker still matches the same jobs,
    /// but a label with a list of values does not identify a host. The label is not changed for a worker with any other
    /// kind of token, because an application's worker may really run on web2.
    pub fn disown_host_label(&self, labels: &mut Labels) {
        let Some(name) = host::name_in(labels) else {
            return;
        };
        // `self.hosts` is keyed by the name of each host's queue. A host's token has that name too, so looking up the
        // token's id shows whether the token belongs to a host.
        let mut ids = self.token.spec.parent.iter().chain([&self.token.id]);
        let own_tenant = ids.find_map(|id| self.hosts.get(id.as_str()));
        let named = self.hosts.get_key_value(host_queue(name).as_str());
        if named.is_some_and(|(queue, tenant)| own_tenant == Some(tenant) && self.denies(queue)) {
            let list = format!("{name},{name}");
            labels.insert(host::LABEL.to_owned(), list);
        }
    }

    /// Checks that the token may add or change jobs in `queue`. `None` stands for all queues.
    fn check_queue(&self, tenant: &TenantId, queue: Option<&QueueId>) -> Result<(), Refusal> {
        let denied = match queue.filter(|queue| queue.as_str() != ALL_HOSTS_QUEUE) {
            Some(queue) => self.denies(queue).then_some(queue),
            None => self.hosts.iter().find_map(|(queue, served)| {
                (served == tenant && self.denies(queue)).then_some(queue)
            }),
        };
        reject(denied, queue.is_none())
    }

    /// Checks that the token may change a stored schedule.
    ///
    /// # Errors
    /// `queue_not_allowed`, and any storage fault.
    pub fn check_schedule(
        &self,
        api: &Api,
        call: &Call,
        (tenant, id): (TenantId, ScheduleId),
    ) -> Result<(), Error> {
        let reach = Reach {
            guard: self,
            api,
            call,
        };
        Ok(Denial::split(reach.schedule(&tenant, &id))??)
    }

    /// Checks a command. Returns `Ok(Err(_))` if the token may not submit it.
    ///
    /// # Errors
    /// Any storage fault.
    pub fn check(
        &self,
        api: &Api,
        call: &Call,
        command: &Command,
    ) -> Result<Result<(), Refusal>, Error> {
        let reach = Reach {
            guard: self,
            api,
            call,
        };
        Ok(Denial::split(reach.command(command))?)
    }
}

fn reject(denied: Option<&QueueId>, is_unfiltered: bool) -> Result<(), Refusal> {
    denied.cloned().map_or(Ok(()), |queue| {
        Err(Refusal::InvitedHost {
            queue,
            is_unfiltered,
        })
    })
}

impl Api {
    /// Submits the commands that `guard` allows, and rejects the others.
    pub(crate) async fn submit_guarded(
        self: &Arc<Self>,
        call: &Call,
        guard: HostGuard,
        commands: Vec<Envelope>,
    ) -> Result<Vec<Result<WriteResult, Refusal>>, Error> {
        let is_bulk = commands
            .iter()
            .any(|it| matches!(it.command, Command::Operation(_)));
        let sort = move |api: &Api, call: &Call| {
            let (mut verdicts, mut allowed) = (Vec::new(), Vec::new());
            for envelope in commands {
                let verdict = guard.check(api, call, &envelope.command)?;
                allowed.extend(verdict.is_ok().then_some(envelope));
                verdicts.push(verdict);
            }
            Ok::<_, Error>((verdicts, allowed))
        };
        let (verdicts, allowed) = match is_bulk.then(|| call.clone()) {
            // The check of a bulk operation reads all of the tenant's chains.
            Some(call) => self.long_read(move |api| sort(api, &call)).await?,
            None => sort(self, call)?,
        };
        let mut results = match allowed.is_empty() {
            true => Vec::new(),
            false => self.submit_allowed(call, allowed).await?,
        }
        .into_iter();
        let result = |verdict: Result<(), Refusal>| {
            verdict.and_then(|()| results.next().unwrap_or(Err(Refusal::Superseded)))
        };
        Ok(verdicts.into_iter().map(result).collect())
    }
}
