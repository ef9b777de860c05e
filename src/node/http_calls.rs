//! The HTTP calls that a node makes: a worker for them, inside the process.
//!
//! Purpose: calling a URL on a schedule needs no program of one's own. Callers: `node::assemble`.
//! Invariants:
//! 1. It is a worker like any other: leases, retries and limits hold for it as they are, and it claims from every queue
//!    what only workers for calls get. It also delivers to [`channels`].
//! 2. It speaks to the API of its own node without a connection and without a token: as [`Origin::Node`], which nobody
//!    outside the process can be. On a node that does not lead, the API passes its calls on.
//! 3. Without work it costs one waiting claim a node, and without a leader nothing.
//! 4. Only the node's own stop ends it for good. After a drain, an error or a panic it starts again.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::Semaphore;

use crate::channels::{self, Sender};
use punctual_api::access::Credential;
use punctual_api::dispatch::Origin;
use punctual_api::http_jobs::{HttpWorker, set_http_worker};
use punctual_api::{Api, call};
use punctual_base::rt::{Runtime, TaskHandle};
use punctual_base::time::Timestamp;
use punctual_base::width;
use punctual_client::worker::http::{self, HttpHandler};
use punctual_client::worker::{
    self, Drain, Handler as _, LeaseCalls, Outcome, Settings, Shutdown, Work, Worker,
};
use punctual_client::{Client, Error, Options, Request, Response, Transport, TransportError};
use punctual_config::ServeConfig;
use punctual_model::channel;
use punctual_raft::Consensus;
use punctual_wire::{
    Channel, Claim, ClaimResult, HttpCall, RenewLeases, ReportLeases, ReportResults, Warning,
};

/// What the client calls this node; nothing looks it up.
const ITSELF: &str = "http://this-node";
/// How long calls under way may take to end when the node stops; then they are given back.
const LAST_CALLS: Duration = Duration::from_secs(5);
/// How long a worker that does nothing may take to sign off.
const LAST_WORDS: Duration = Duration::from_millis(500);
/// How often a claim is sent before the worker says that something is wrong: an election is nothing to talk about.
const QUIET_TRIES: u32 = 10;
/// Between two of them.
const PAUSE: Duration = Duration::from_millis(500);
/// When to begin again after the leader refused a claim: another version may lead then.
const AGAIN: Duration = Duration::from_secs(30);
/// When to begin again after a drain.
const AFTER_DRAIN: Duration = Duration::from_millis(100);

/// The worker of a node, until it is told to end.
pub(super) struct HttpCalls {
    shutdown: Shutdown,
    task: TaskHandle,
    slots: u32,
    making: Arc<Making>,
}

/// Makes the calls.
struct Making {
    handler: HttpHandler,
    sender: Sender,
    /// A place for each call under way.
    places: Semaphore,
    is_running: AtomicBool,
}

impl HttpWorker for Making {
    fn is_running(&self) -> bool {
        self.is_running.load(Ordering::Relaxed)
    }

    fn check(&self, tenant: &str, call: &HttpCall) -> Vec<Warning> {
        self.handler.check(tenant, call)
    }

    fn check_channel(&self, tenant: &str, channel: &Channel) -> Vec<Warning> {
        channels::check(&self.handler, tenant, channel)
    }
}

impl Making {
    async fn call(self: Arc<Self>, work: Work) -> Outcome {
        let _place = self.places.acquire().await;
        match work.lease().kind == channel::KIND {
            true => Box::pin(self.sender.deliver(&self.handler, &work)).await,
            false => self.handler.run(work).await,
        }
    }
}

impl HttpCalls {
    /// Starts it, if the node is to make calls.
    ///
    /// # Errors
    /// When the HTTP library cannot start.
    pub(super) fn start(
        config: &ServeConfig,
        api: &Arc<Api>,
        rt: &Arc<dyn Runtime>,
    ) -> Result<Option<Self>, Error> {
        let wanted = &config.http_calls;
        if !wanted.enabled {
            set_http_worker(api, None);
            return Ok(None);
        }
        let mut handler = HttpHandler::new(places(config))?;
        if let Some(proxy) = &wanted.proxy {
            handler = handler.with_proxy(proxy, wanted.no_proxy.clone())?;
        }
        let console_url = config.console_url.clone();
        let making = Arc::new(Making {
            handler,
            sender: Sender {
                api: Arc::downgrade(api),
                console_url: console_url.unwrap_or_else(|| config.own_api_url()),
            },
            places: Semaphore::new(width::to_usize(wanted.slots.into())),
            is_running: AtomicBool::new(true),
        });
        set_http_worker(api, Some(Arc::clone(&making) as _));
        let mut settings = Settings::for_queues(["*"]);
        settings.slots = wanted.slots;
        settings.drain_timeout = Some(LAST_CALLS);
        http::claim_calls(&mut settings);
        settings
            .kinds
            .get_or_insert_default()
            .push(channel::KIND.to_owned());
        let (node, random) = (config.node_id, Arc::clone(rt));
        // The leader remembers which ids were drained, so each start has a new one.
        let settings = move || Settings {
            worker_id: format!("node-{node}-{:08x}", random.random_u64() >> 32),
            ..settings.clone()
        };
        let (shutdown, drain) = worker::shutdown();
        let task = work(settings, Calls::new(api)?, Arc::clone(&making), drain);
        Ok(Some(Self {
            shutdown,
            task: rt.spawn("http calls", Box::pin(task)),
            slots: config.http_calls.slots,
            making,
        }))
    }

    /// Tells it to take no more; what is under way goes on for a moment.
    pub(super) fn shutdown(&self) -> Shutdown {
        self.shutdown.clone()
    }

    /// Waits until the last call has ended and was reported.
    pub(super) async fn ended(self) {
        // Without a call there is only a word to say, perhaps without a leader to hear it.
        let free = width::to_u64(self.making.places.available_permits());
        let patience = match free < u64::from(self.slots) {
            true => 2 * LAST_CALLS,
            false => LAST_WORDS,
        };
        let _given_back_by_time = tokio::time::timeout(patience, self.task.ended()).await;
    }
}

/// Where calls of a node may go. One in development is reached from its own machine only, and may call it.
fn places(config: &ServeConfig) -> http::Settings {
    let wanted = &config.http_calls;
    http::Settings {
        per_host: wanted.per_host,
        allowed: wanted.allow.clone(),
        public_only: !wanted.private_networks && !config.dev,
        secrets: wanted.secrets.clone(),
        authorities: None,
    }
}

async fn work(
    settings: impl Fn() -> Settings,
    calls: impl LeaseCalls + Clone,
    making: Arc<Making>,
    drain: Drain,
) {
    loop {
        let own = Arc::clone(&making);
        let run = move |work| Arc::clone(&own).call(work);
        // A request takes a network round trip, so prefetching would gain little.
        let worker = Worker::new(settings(), calls.clone(), run)
            .without_prefetch()
            .health_listen(None);
        making.is_running.store(true, Ordering::Relaxed);
        let ended = AssertUnwindSafe(worker.run(drain.clone()))
            .catch_unwind()
            .await;
        if drain.is_requested() {
            return;
        }
        making.is_running.store(false, Ordering::Relaxed);
        let (cause, pause) = match ended {
            Ok(Ok(_)) => ("an operator drained the worker".to_owned(), AFTER_DRAIN),
            Ok(Err(error)) => (error.to_string(), AGAIN),
            Err(_) => ("it panicked".to_owned(), PAUSE),
        };
        tracing::warn!(
            cause,
            ?pause,
            "the built-in HTTP worker stopped; restarting it after a pause"
        );
        if tokio::time::timeout(pause, drain.requested()).await.is_ok() {
            return;
        }
    }
}

/// The calls of the worker. A claim waits until there is a leader, and is patient with one that begins.
#[derive(Clone)]
struct Calls {
    client: Client,
    consensus: Arc<dyn Consensus>,
}

impl Calls {
    fn new(api: &Arc<Api>) -> Result<Self, Error> {
        let transport = Arc::new(InProcess(Arc::clone(api)));
        Ok(Self {
            client: Client::with_transport(ITSELF.parse()?, transport, Options::default()),
            consensus: Arc::clone(&api.consensus),
        })
    }

    /// Waits until somebody leads.
    async fn led(&self) {
        let mut status = self.consensus.status();
        while status.running && status.leader.is_none() {
            self.consensus.changed(status.revision).await;
            status = self.consensus.status();
        }
    }
}

impl LeaseCalls for Calls {
    fn claim(&self, claim: Claim) -> BoxFuture<'_, Result<ClaimResult, Error>> {
        Box::pin(async move {
            let mut tries = 0;
            loop {
                self.led().await;
                // A claim that is sent again gets the leases of the first.
                let answer = LeaseCalls::claim(&self.client, claim.clone()).await;
                tries += 1;
                match answer {
                    Err(error) if error.is_transient() && tries < QUIET_TRIES => {
                        tokio::time::sleep(PAUSE).await;
                    }
                    answer => return answer,
                }
            }
        })
    }

    fn renew(
        &self,
        body: RenewLeases,
        limit: Duration,
    ) -> BoxFuture<'_, Result<ReportResults, Error>> {
        LeaseCalls::renew(&self.client, body, limit)
    }

    fn report(&self, body: ReportLeases) -> BoxFuture<'_, Result<ReportResults, Error>> {
        LeaseCalls::report(&self.client, body)
    }

    fn drain<'a>(&'a self, worker_id: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        LeaseCalls::drain(&self.client, worker_id)
    }

    fn sign_off<'a>(&'a self, worker_id: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        LeaseCalls::sign_off(&self.client, worker_id)
    }
}

/// Hands requests to the API of this process.
struct InProcess(Arc<Api>);

impl Transport for InProcess {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, TransportError>> {
        Box::pin(async move {
            let target = request.url.strip_prefix(ITSELF).unwrap_or(&request.url);
            let (path, query) = target.split_once('?').unwrap_or((target, ""));
            let headers = request.headers.into_iter();
            let asked = call::Request {
                method: request.method.as_str().to_owned(),
                path: path.to_owned(),
                query: query.to_owned(),
                headers: headers
                    .map(|(name, value)| (name.to_owned(), value))
                    .collect(),
                credential: Credential::Vouched,
                body: Bytes::from(request.body.unwrap_or_default()),
                request_id: "http-calls".to_owned(),
                began: Timestamp::EPOCH,
            };
            let reply = self.0.answer(asked, Origin::Node).await;
            Ok(Response {
                status: reply.status,
                headers: reply
                    .headers
                    .into_iter()
                    .map(|(name, value)| (name.into_owned(), value))
                    .collect(),
                body: reply.body.to_vec(),
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_networks_are_closed_unless_somebody_opens_them() {
        let public_only = |text: &str| {
            let config = ServeConfig::parse(text).expect("a good file");
            places(&config).public_only
        };
        assert!(public_only(""));
        assert!(!public_only("dev = true\n"));
        assert!(!public_only("[http_calls]\nprivate_networks = true\n"));
    }
}
