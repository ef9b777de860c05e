//! Sets up a node with a noisy and a quiet tenant, and times the quiet tenant's jobs, alerts and plans.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use axum::routing::any;
use jepsen::cluster::Cluster;
use jepsen::http::{Api, HttpResponse};
use jepsen::wait::{self, TIMEOUT};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{QUIET, lateness_ms, must};

/// How long each of the quiet tenant's probes may take. A job that finds no free slot is postponed by this much.
const ON_TIME: Duration = Duration::from_secs(5);

pub(super) struct Tenant {
    pub(super) name: &'static str,
    pub(super) token: String,
    pub(super) api: Api,
}

impl Tenant {
    /// Creates the tenant if necessary, and its token with this number.
    pub(super) async fn new(admin: &Api, name: &'static str, number: usize) -> Self {
        must(admin.put(&format!("/v1/tenants/{name}"), &json!({})).await);
        let token = json!({"token": format!("{name}-{number}"), "roles": ["operator", "worker"], "tenants": [name],
                           "collections": [format!("{name}*")], "payloads": true});
        let token = text(&must(admin.post("/v1/tokens", &token).await)["secret"]);
        let api = admin.clone().with_token(Some(token.clone()));
        Self { name, token, api }
    }

    /// Sends a request such as `PUT keys/a` once. A relative path belongs to the tenant.
    pub(super) async fn send(&self, request: &str, body: Value) -> HttpResponse {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let path = match path.starts_with('/') {
            true => path.to_owned(),
            false => format!("/v1/tenants/{}/{path}", self.name),
        };
        let method: Method = method.parse().expect("a method");
        let body = Some(&body).filter(|body| !body.is_null());
        self.api
            .at(0, method, &path, body)
            .await
            .expect("a response")
    }

    pub(super) async fn ok(&self, request: &str, body: Value) -> Value {
        self.send(request, body).await.success().expect(request)
    }

    /// Plans the schedules `s{number}-0` and so on. Returns the plan's path.
    pub(super) async fn plan(&self, number: usize, schedules: usize) -> String {
        let body = plan_request(self.name, number, schedules);
        let plan = self.ok("POST /v1/plans", body).await;
        format!("/v1/plans/{}", text(&plan["plan_hash"]))
    }
}

pub(super) fn plan_request(name: &str, number: usize, schedules: usize) -> Value {
    let manifest = |n| json!({"kind": "Schedule", "name": format!("{name}/s{number}-{n}"), "spec": {"rule": {"every": "30d"}}});
    let manifests: Value = (0..schedules).map(manifest).collect();
    json!({"collection": format!("{name}{number}"), "manifests": manifests})
}

pub(super) fn text(value: &Value) -> String {
    value.as_str().expect("a string").to_owned()
}

pub(super) struct Neighbours {
    pub(super) cluster: Cluster,
    pub(super) admin: Api,
    pub(super) noisy: Tenant,
    pub(super) quiet: Tenant,
    /// The URL of a server whose path `/slow` never responds.
    pub(super) target: String,
    /// The number of requests to `/slow`.
    pub(super) hanging: watch::Receiver<usize>,
    late: RefCell<Vec<String>>,
    _server: JoinSet<std::io::Result<()>>,
}

impl Neighbours {
    /// Starts the node. `settings` continues the section `[http_calls]` of its configuration.
    pub(super) async fn start(settings: &str) -> Self {
        Self::start_with("", settings).await
    }

    /// The same, with top-level settings.
    pub(super) async fn start_with(top_level: &str, settings: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let target = format!("http://{}", listener.local_addr().expect("an address"));
        let (count, hanging) = watch::channel(0_usize);
        let slow = move || {
            count.send_modify(|count| *count += 1);
            std::future::pending::<()>()
        };
        let routes = axum::Router::new()
            .route("/slow", any(slow))
            .route("/", any(|_: String| async {}));
        let mut server = JoinSet::new();
        server.spawn(axum::serve(listener, routes).into_future());
        let settings = format!(
            "{top_level}\n[http_calls]\nallow = ['127.0.0.1']\nprivate_networks = true\n{settings}\n"
        );
        let cluster = Cluster::start(1, &settings).await.expect("a node");
        let admin = cluster.api().expect("a client");
        let noisy = Tenant::new(&admin, "noisy", 0).await;
        let quiet = Tenant::new(&admin, "quiet", 0).await;
        quiet
            .ok(
                "PUT channels/ops",
                json!({"type": "webhook", "url": target}),
            )
            .await;
        let tick = json!({"rule": {"every": "1s"}, "queue": "ticks", "overlap": {"policy": "allow", "max_open": 1_000}});
        quiet.ok("PUT schedules/tick", tick).await;
        Self {
            cluster,
            admin,
            noisy,
            quiet,
            target,
            hanging,
            late: RefCell::default(),
            _server: server,
        }
    }

    /// Runs a job, an alert and a plan of the quiet tenant. Returns the time that the slowest took.
    async fn probe(&self) -> Duration {
        let (quiet, began) = (&self.quiet, Instant::now());
        let job = async {
            let job = quiet
                .ok("POST executions", json!({"http": {"url": self.target}}))
                .await;
            let wait = format!(
                "GET executions/{}?wait_ms=30000",
                text(&job["execution_id"])
            );
            quiet.ok(&wait, Value::Null).await
        };
        let alert = quiet.ok("POST channels/ops:test", Value::Null);
        let (job, alert, _) = tokio::join!(job, alert, quiet.plan(0, 1));
        assert_eq!(job["state"], "succeeded", "{job}");
        assert_eq!(alert["delivered"], true, "{alert}");
        began.elapsed()
    }

    /// Probes the quiet tenant while `fill` runs, and once more when the pool is full.
    pub(super) async fn during<T>(&self, pool: &str, fill: impl Future<Output = T>) -> T {
        let (is_full, began) = (Cell::new(false), Instant::now());
        let probing = async {
            let mut worst = Duration::ZERO;
            while !is_full.get() {
                worst = worst.max(self.probe().await);
            }
            worst.max(self.probe().await)
        };
        let ((held, ()), worst) = tokio::join!(async { (fill.await, is_full.set(true)) }, probing);
        eprintln!(
            "{pool}: took {:.1?}; slowest probe {worst:.1?}",
            began.elapsed()
        );
        if worst >= ON_TIME {
            self.late.borrow_mut().push(format!("{pool}: {worst:.1?}"));
        }
        held
    }

    /// Fails if any probe or scheduled run of the quiet tenant was late.
    pub(super) async fn finish(self) {
        let list = format!("{QUIET}/executions?schedule=tick&page_size=1000");
        let worst = || async {
            let page = must(self.admin.get(&list).await);
            page["items"].as_array()?.iter().map(lateness_ms).max()
        };
        let (worst, _) = wait::until("a scheduled run", TIMEOUT, worst)
            .await
            .expect("a run");
        let late = self.late.take();
        eprintln!("worst lateness {worst} ms");
        assert!(
            worst < 1_000 && late.is_empty(),
            "fired {worst} ms late; late probes: {late:?}"
        );
    }
}
