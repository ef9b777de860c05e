//! Runs the node's built-in worker for HTTP jobs, so that users need no worker of their own to request a URL on a
//! schedule. It also delivers notifications to [`channels`].
//!
//! Invariants:
//! 1. It is an ordinary worker, to which leases, retries and limits apply. It claims only these kinds of job, from all
//!    queues.
//! 2. It uses its node's API in-process and without a token, as [`RequestOrigin::Node`], which no external request can be. On
//!    a follower, the API forwards its requests to the leader.
//! 3. When idle, it costs one waiting claim per node. Without a leader, it sends no claims.
//! 4. It stops permanently only when the node stops. After a drain, an error or a panic, it restarts.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::Semaphore;

use punctual_api::access::Credential;
use punctual_api::dispatch::RequestOrigin;
use punctual_api::http_jobs::{HttpWorker, set_http_worker};
use punctual_api::{Api, request};
use punctual_base::rt::{Runtime, TaskHandle};
use punctual_base::time::Timestamp;
use punctual_base::width;
use punctual_channels::{self as channels, NotificationSender};
use punctual_client::worker::http::{self, HttpHandler};
use punctual_client::worker::{
    self, Drain, Handler as _, LeaseCalls, Outcome, Settings, Shutdown, Work, Worker,
};
use punctual_client::{Client, Error, Options, Request, Response, Transport, TransportError};
use punctual_config::ServeConfig;
use punctual_model::channel;
use punctual_raft::Consensus;
use punctual_wire::{
    Channel, Claim, ClaimResult, HttpCall, RenewLeases, ReportLeases, ReportResults, Warning, v1,
};

/// Placeholder URL for the in-process client. It is never resolved.
const IN_PROCESS_URL: &str = "http://this-node";
/// How long running jobs may take to finish when the node stops. After that, their leases are released.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the built-in worker may take to deregister at shutdown, if it has no running jobs.
const SIGN_OFF_TIMEOUT: Duration = Duration::from_millis(500);
/// How many times a request for jobs is tried before an error is reported, so that an ordinary election causes no
/// warnings.
const QUIET_TRIES: u32 = 10;
/// Pause before a failed request for jobs is retried.
const PAUSE: Duration = Duration::from_millis(500);
/// Delay before the built-in worker restarts after the leader rejected its request for jobs. By then, the leader may
/// run another version.
const RESTART_DELAY: Duration = Duration::from_secs(30);
/// Delay before the built-in worker restarts after an operator has drained it.
const AFTER_DRAIN: Duration = Duration::from_millis(100);

/// A handle to the node's built-in HTTP worker.
pub(super) struct BuiltInHttpWorker {
    shutdown: Shutdown,
    task: TaskHandle,
    slots: u32,
    making: Arc<HttpJobRunner>,
}

/// Executes HTTP jobs and notifications.
struct HttpJobRunner {
    handler: HttpHandler,
    sender: NotificationSender,
    /// Each running job holds one permit.
    places: Semaphore,
    is_running: AtomicBool,
}

impl HttpWorker for HttpJobRunner {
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

impl HttpJobRunner {
    async fn call(self: Arc<Self>, work: Work) -> Outcome {
        let _place = self.places.acquire().await;
        match work.lease().kind == channel::KIND {
            true => Box::pin(self.sender.deliver(&self.handler, &work)).await,
            false if work.lease().cause == punctual_wire::Cause::Notification => {
                let outcome = self.handler.run(work).await;
                self.sender.count(&outcome);
                outcome
            }
            false => self.handler.run(work).await,
        }
    }
}

impl BuiltInHttpWorker {
    /// Starts the worker, unless `http_calls.enabled` is false.
    ///
    /// # Errors
    /// If the HTTP client cannot be created.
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
        let making = Arc::new(HttpJobRunner {
            handler,
            sender: NotificationSender {
                api: Arc::downgrade(api),
                console_url: console_url.unwrap_or_else(|| config.own_api_url()),
            },
            places: Semaphore::new(width::to_usize(wanted.slots.into())),
            is_running: AtomicBool::new(true),
        });
        set_http_worker(api, Some(Arc::clone(&making) as _));
        let mut settings = Settings::for_queues(["*"]);
        settings.slots = wanted.slots;
        settings.drain_timeout = Some(DRAIN_TIMEOUT);
        http::claim_calls(&mut settings);
        settings
            .kinds
            .get_or_insert_default()
            .push(channel::KIND.to_owned());
        let (node, random) = (config.node_id, Arc::clone(rt));
        // Use a new worker id for each start, because the leader gives no more jobs to an id that was drained.
        let settings = move || Settings {
            worker_id: format!("node-{node}-{:08x}", random.random_u64() >> 32),
            ..settings.clone()
        };
        let (shutdown, drain) = worker::shutdown();
        let task = work(
            settings,
            LeaderAwareClient::new(api)?,
            Arc::clone(&making),
            drain,
        );
        Ok(Some(Self {
            shutdown,
            task: rt.spawn("http calls", Box::pin(task)),
            slots: config.http_calls.slots,
            making,
        }))
    }

    /// Returns a handle that drains the worker: it claims no more jobs, and running ones get a short time to finish.
    pub(super) fn shutdown(&self) -> Shutdown {
        self.shutdown.clone()
    }

    /// Waits, for a limited time, until all running jobs have finished and been reported.
    pub(super) async fn ended(self) {
        // An idle worker only needs to deregister. Wait only briefly for that, because there may be no leader.
        let free = width::to_u64(self.making.places.available_permits());
        let patience = match free < u64::from(self.slots) {
            true => 2 * DRAIN_TIMEOUT,
            false => SIGN_OFF_TIMEOUT,
        };
        let _given_back_by_time = tokio::time::timeout(patience, self.task.ended()).await;
    }
}

/// Builds the settings that restrict the destinations of HTTP jobs. A development node may contact private addresses,
/// because only its own machine can reach it.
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
    making: Arc<HttpJobRunner>,
    drain: Drain,
) {
    loop {
        let own = Arc::clone(&making);
        let run = move |work| Arc::clone(&own).call(work);
        // Do not claim jobs ahead of free slots. Each HTTP job takes a network round trip anyway, so that would gain
        // little.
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
            Ok(Err(error)) => (error.to_string(), RESTART_DELAY),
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

/// The worker's API client. Its claims wait until there is a leader, and are retried while a new leader starts.
#[derive(Clone)]
struct LeaderAwareClient {
    client: Client,
    consensus: Arc<dyn Consensus>,
}

impl LeaderAwareClient {
    fn new(api: &Arc<Api>) -> Result<Self, Error> {
        let transport = Arc::new(InProcessTransport(Arc::clone(api)));
        Ok(Self {
            client: Client::with_transport(IN_PROCESS_URL.parse()?, transport, Options::default()),
            consensus: Arc::clone(&api.consensus),
        })
    }

    async fn wait_for_leader(&self) {
        let mut status = self.consensus.status();
        while status.running && status.leader.is_none() {
            self.consensus.changed(status.revision).await;
            status = self.consensus.status();
        }
    }
}

impl LeaseCalls for LeaderAwareClient {
    fn claim(&self, claim: Claim) -> BoxFuture<'_, Result<ClaimResult, Error>> {
        Box::pin(async move { Ok(self.claim_v1(claim.into()).await?.into()) })
    }

    fn claim_v1(&self, claim: v1::Claim) -> BoxFuture<'_, Result<v1::ClaimResult, Error>> {
        Box::pin(async move {
            let mut tries = 0;
            loop {
                self.wait_for_leader().await;
                // Retrying is safe: a repeated claim returns the leases that the first one was granted.
                let answer = self.client.claim_v1(claim.clone()).await;
                tries += 1;
                match answer {
                    Err(error) if error.is_transient() && tries < QUIET_TRIES => {
                        tokio::time::sleep(PAUSE).await;
                    }
                    answer => {
                        let mut result = answer?;
                        // This client does not implement the requests that send job logs.
                        result.accepts_logs = false;
                        return Ok(result);
                    }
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
struct InProcessTransport(Arc<Api>);

impl Transport for InProcessTransport {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, TransportError>> {
        Box::pin(async move {
            let target = request
                .url
                .strip_prefix(IN_PROCESS_URL)
                .unwrap_or(&request.url);
            let (path, query) = target.split_once('?').unwrap_or((target, ""));
            let headers = request.headers.into_iter();
            let asked = request::Request {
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
            let reply = self.0.respond(asked, RequestOrigin::Node).await;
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
