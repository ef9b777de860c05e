//! Renders the form of an action, and submits it as an API request.
//!
//! Each input is named after its JSON pointer or query parameter in that request, so the API's errors can be shown next
//! to the right input.

mod copy;
mod job_type;
pub(crate) mod new_host;
mod outdated_runs;
mod redirect;
mod request;
mod selection;
pub(crate) mod size;
pub(crate) mod subscription;

use std::collections::BTreeSet;

use askama::Template;

use crate::actions::{Action, FieldKind, FormField, InitialValues};
use crate::formatting::{encoded, is_local};
use crate::json_pointers::{at, event_list};
use crate::layout::Layout;
use crate::pages::{redirect_to, render};
use crate::session;
use crate::visitor::{ActionEndpoint, PageError, RequestContext, read};
use punctual_api::reply::Reply;
use punctual_base::excerpt::excerpt;
use punctual_validate::declared;
use punctual_validate::query::parse_query;
use punctual_wire::limits::JSON_DEPTH;
use punctual_wire::v1::{Operation, Schedule};
use punctual_wire::{FieldError, Json, NextOccurrence, Page, Problem, Warning};

/// The names of the inputs that control how a form is submitted: the expected revision, the idempotency key, and the
/// request for a preview.
const REVISION: &str = "if-match";
const KEY: &str = "idempotency-key";
const TRY: &str = "try";
/// The name prefix of the hidden input that holds a field's stored value as of when the form was rendered.
const BEFORE: &str = "before:";
/// The name prefix of a query parameter that suggests an initial value for a number field.
const OFFERED: &str = "offered:";
/// The page size for searching a schedule's earlier definitions.
const GENERATIONS: &str = "100";

/// The notification events that have a checkbox.
const EVENTS: [&str; 8] = [
    "problem",
    "failed",
    "recovered",
    "attempt_failed",
    "dead_lettered",
    "skipped",
    "paused_itself",
    "succeeded",
];
/// Maximum number of queues, channels or hosts that an input suggests.
const SUGGESTIONS: &str = "1000";

/// The names and values of a submitted form.
pub(crate) struct FormValues(Vec<(String, String)>);

impl FormValues {
    pub(crate) fn of(body: &[u8]) -> Self {
        let text = std::str::from_utf8(body).unwrap_or_default();
        Self(parse_query(text).unwrap_or_default())
    }

    /// The submitted text of a field.
    fn text(&self, field: &FormField) -> Option<String> {
        let first = self.get(field.place)?;
        let all = self.0.iter().filter(|(name, _)| name == field.place);
        Some(match field.kind {
            FieldKind::Events => event_list(all.map(|(_, value)| value.as_str())),
            _ => plain(first),
        })
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let found = self.0.iter().find(|(n, _)| n == name);
        found.map(|(_, value)| value.as_str())
    }
}

impl FormField {
    /// Whether the field is one of the ways to say when a schedule runs, such as a cron expression or an interval.
    fn is_rule(&self) -> bool {
        self.place.starts_with("/rule/") && self.place != "/rule/time_zone"
    }

    /// Whether an error at `pointer` is about this field.
    fn has(&self, pointer: &str) -> bool {
        let pointer = pointer.strip_prefix("query:").unwrap_or(pointer);
        let inside = pointer.strip_prefix(self.place);
        inside.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

/// A form field with the values needed to render it.
struct FormInput {
    field: &'static FormField,
    value: String,
    /// The field's value in the stored object.
    before: String,
    /// Whether to show the stored value, because it differs from the input's value.
    is_news: bool,
    /// Values that the input offers. It accepts others too.
    suggestions: Option<Vec<String>>,
    error: String,
}

impl FormInput {
    /// Each event's checkbox, and whether it is checked.
    fn checkboxes(&self) -> [(&'static str, bool); EVENTS.len()] {
        EVENTS.map(|event| (event, self.value.split(", ").any(|word| word == event)))
    }

    fn is_events(&self) -> bool {
        self.field.kind == FieldKind::Events
    }

    /// The text input's value, without the events that have a checkbox.
    fn text(&self) -> String {
        match self.is_events() {
            true => event_list(self.value.split(", ").filter(|word| !EVENTS.contains(word))),
            false => self.value.clone(),
        }
    }

    fn choices(&self) -> &'static [&'static str] {
        match self.field.kind {
            FieldKind::Choice(words) => words,
            FieldKind::Boolean => &["true", "false"],
            _ => &[],
        }
    }

    /// The entries of a menu of hosts, including the current value. Empty if no host is known, so that a name can be typed.
    fn hosts(&self) -> BTreeSet<String> {
        let known = self
            .suggestions
            .iter()
            .flatten()
            .filter(|_| self.field.kind == FieldKind::Host);
        let mut hosts: BTreeSet<_> = known.map(|name| name.to_ascii_lowercase()).collect();
        if !hosts.is_empty() && !self.value.is_empty() {
            hosts.insert(self.value.clone());
        }
        hosts
    }

    fn has_lines(&self) -> bool {
        matches!(
            self.field.kind,
            FieldKind::Lines | FieldKind::Json | FieldKind::Pairs(_)
        )
    }
}

/// The result of a dry run: a schedule's next times, or the items that a bulk operation would affect.
#[derive(Default)]
struct DryRunPreview {
    upcoming: Vec<NextOccurrence>,
    /// For a schedule that runs after other schedules, a description of when it would run.
    after: Option<String>,
    warnings: Vec<Warning>,
    operation: Option<Operation>,
}

impl DryRunPreview {
    fn read(reply: &Reply) -> Result<Self, PageError> {
        if let Ok(operation) = read::<Operation>(reply) {
            let warnings = at(&read::<Json>(reply)?, "/warnings").and_then(|it| it.parse().ok());
            return Ok(Self {
                operation: Some(operation),
                warnings: warnings.unwrap_or_default(),
                ..Self::default()
            });
        }
        let schedule: Schedule = read(reply)?;
        let status = schedule.status.unwrap_or_default();
        Ok(Self {
            after: schedule
                .after_schedules
                .map(|parents| crate::words::after(&parents, schedule.run_if)),
            upcoming: status.upcoming,
            warnings: status.warnings,
            operation: None,
        })
    }
}

#[derive(Template)]
#[template(path = "action.html")]
struct FormPage<'a> {
    f: &'a Layout,
    action: &'static Action,
    verb: &'static str,
    about: &'static str,
    /// The name of the object that the action applies to.
    object: &'a str,
    back: &'a str,
    given: Vec<(&'a str, &'a str)>,
    /// The number of runs that are cancelled before the action.
    outdated_runs: usize,
    deletion_warning: Option<String>,
    inputs: Vec<FormInput>,
    /// The chosen type of job, if the form offers that choice.
    job_type: Option<&'a str>,
    revision: String,
    key: &'a str,
    problem: Option<Problem>,
    tried: Option<DryRunPreview>,
}

impl FormPage<'_> {
    fn has_advanced(&self) -> bool {
        self.inputs.iter().any(|it| it.field.starts_advanced)
    }

    /// Whether "Advanced" is open, because it holds an error, an unsaved value, or the schedule's rule or program.
    fn opens_advanced(&self) -> bool {
        let inputs = self
            .inputs
            .iter()
            .skip_while(|it| !it.field.starts_advanced);
        inputs.filter(|it| it.field.place != "reason").any(|it| {
            let is_essential = it.field.is_rule()
                || ["/after_schedules", "/command/argv"].contains(&it.field.place);
            !it.error.is_empty() || it.value != it.before || (is_essential && !it.value.is_empty())
        })
    }

    /// Whether the form shows the preview of a schedule, so that its confirm button will save that schedule.
    fn saves(&self) -> bool {
        let is_known = |tried: &DryRunPreview| tried.operation.is_none();
        self.action.is_tried && self.tried.as_ref().is_some_and(is_known)
    }

    fn has_wrong_inputs(&self) -> bool {
        self.inputs.iter().any(|input| !input.error.is_empty())
    }

    /// The errors that belong to none of the form's fields.
    fn elsewhere(&self) -> Vec<&FieldError> {
        let errors = self.problem.iter().flat_map(|problem| &problem.errors);
        errors
            .filter(|error| {
                self.inputs
                    .iter()
                    .all(|input| !input.field.has(&error.pointer))
            })
            .collect()
    }
}

/// The action and target object that a URL names.
struct ActionContext<'a> {
    visitor: &'a RequestContext,
    action: &'static Action,
    target: ActionEndpoint,
    /// `present` is the object as it is currently stored, and `begin` holds the form's initial values.
    present: Json,
    begin: Json,
}

impl<'a> ActionContext<'a> {
    async fn new(visitor: &'a RequestContext) -> Result<Self, PageError> {
        let call = visitor.path().strip_prefix("/do/").unwrap_or_default();
        let action = Action::named(call).ok_or_else(PageError::no_page)?;
        let named = |name: &str| match (call, name) {
            // A new channel's name comes from the form.
            ("putChannel", "channel") => {
                let sent = FormValues::of(visitor.body());
                Some(excerpt(&plain(sent.get("/channel").unwrap_or_default())).into_owned())
            }
            _ => visitor.param(name).map(str::to_owned),
        };
        let target = visitor
            .endpoint(call, named)
            .ok_or_else(PageError::no_page)?;
        if !visitor.may(call) {
            let detail = "Your token's roles or scope do not allow this action.";
            return Err(PageError::new(403, "Permission denied", detail));
        }
        let reader = match action.source {
            // With the parameter `schedule`, the new schedule is a copy of that one.
            _ if call == "createSchedule" => visitor.endpoint("getSchedule", named),
            InitialValues::Nothing => None,
            InitialValues::Present(reader) => visitor.endpoint(reader, named),
            InitialValues::Generation => visitor.endpoint("getSchedule", named),
        };
        let mut present: Json = match &reader {
            None => Json::default(),
            Some(reader) => visitor.get(&reader.path, &[]).await?,
        };
        if action.source == InitialValues::Present("getSchedule") {
            present = job_type::with_command(&present).unwrap_or(present);
        } else if call == "createSchedule" {
            present = copy::of(&present).unwrap_or_default();
        }
        let begin = match (action.source, &reader) {
            (InitialValues::Generation, Some(reader)) => earlier(visitor, &reader.path).await?,
            _ => present.clone(),
        };
        Ok(Self {
            visitor,
            action,
            target,
            present,
            begin,
        })
    }

    /// The page's title. A bulk operation is named after its action.
    fn verb(&self) -> &'static str {
        match (self.action.call, self.visitor.param("/action")) {
            ("createOperation", Some(action)) => crate::words::operation(action),
            ("replayExecution", _) if self.visitor.param("/force").is_some() => "Run again",
            ("createSchedule", _) if !self.begin.is_null() => "Copy schedule",
            _ => self.action.verb,
        }
    }

    /// The name of the object that the action applies to.
    fn object(&self) -> &str {
        let names = [
            "name",
            "execution",
            "schedule",
            "batch",
            "host",
            "channel",
            "operation",
            "queue",
            "kind",
            "key",
            "worker",
            "node",
            "plan",
            "resource",
            "tenant",
        ];
        let is_new = self.action.call.starts_with("create")
            || ["submitExecution", "putChannel"].contains(&self.action.call);
        let mut named = names
            .iter()
            .filter(|_| !is_new)
            .filter_map(|name| self.visitor.param(name));
        named.next().unwrap_or_default()
    }

    /// The values for the API request's body that are preset in the form's URL, each with its JSON pointer.
    fn given(&self) -> Vec<(&'a str, &'a str)> {
        let query: &'a [(String, String)] = &self.visitor.query;
        // Setting a pointer recurses once for each of its levels.
        let is_pointer =
            |name: &str| name.starts_with('/') && name.matches('/').count() <= JSON_DEPTH.longest();
        let given = query.iter().filter(|(name, _)| is_pointer(name));
        given
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .collect()
    }

    fn back(&self) -> &str {
        self.visitor
            .param("back")
            .filter(|back| is_local(back))
            .unwrap_or("/")
    }

    /// Builds the form's inputs. `sent` has the submitted values if the form is being shown again.
    fn inputs(&self, sent: Option<&FormValues>, problem: Option<&Problem>) -> Vec<FormInput> {
        let input = |field: &'static FormField| {
            let now = field.text_of(&self.present);
            let offered = self
                .visitor
                .param(&format!("{OFFERED}{}", field.place))
                .filter(|_| field.kind == FieldKind::Number);
            let begin = offered.map_or_else(|| field.text_of(&self.begin), str::to_owned);
            let typed = sent.and_then(|sent| sent.text(field));
            let before = sent
                .and_then(|sent| sent.get(&format!("{BEFORE}{}", field.place)))
                .map(plain);
            // A field that the user did not change shows the currently stored value.
            let value = match (typed, before) {
                (Some(typed), Some(before)) if typed == before => now.clone(),
                (Some(typed), _) => typed,
                (None, _) => begin,
            };
            let is_news = self.action.source != InitialValues::Nothing && value != now;
            let mut input = FormInput {
                field,
                value,
                before: now,
                is_news,
                suggestions: None,
                error: String::new(),
            };
            let errors = problem.iter().flat_map(|problem| &problem.errors);
            let errors = errors
                .filter(|error| input.field.has(&error.pointer))
                .map(|error| error.detail.as_str());
            input.error = errors.collect::<Vec<_>>().join("; ");
            input
        };
        let fields = self.action.fields.iter();
        fields.filter(|it| self.shows(it)).map(input).collect()
    }

    /// "Run now" shows the parts of a command if the user may read them, and otherwise the payload.
    fn shows(&self, field: &FormField) -> bool {
        let has = |place| at(&self.present, place).is_some();
        match field.place {
            _ if self.action.call != "triggerSchedule" => true,
            "/payload" => !has("/command"),
            "/command/shell" | "/command/argv" => has(field.place),
            _ => field.job_type().is_none() || has("/command"),
        }
    }

    async fn suggestions(&self, field: &FormField) -> Option<Vec<String>> {
        let (call, path, name) = match field.place {
            // The page's script adds the browser's time zones.
            "/rule/time_zone" => return Some(vec!["UTC".to_owned()]),
            "/duration" => return Some(["1h", "8h", "1d", "7d"].map(str::to_owned).into()),
            "/queue" => ("listQueues", "/v1/queues".to_owned(), "/queue"),
            "/command/host" => {
                let tenant = encoded(self.visitor.param("tenant")?);
                ("listHosts", format!("/v1/tenants/{tenant}/hosts"), "/host")
            }
            "/notify/channels" => {
                let tenant = encoded(self.visitor.param("tenant")?);
                (
                    "listChannels",
                    format!("/v1/tenants/{tenant}/channels"),
                    "/channel",
                )
            }
            _ => return None,
        };
        if !self.visitor.may(call) {
            return None;
        }
        let page: Page<Json> = self
            .visitor
            .try_get(&path, &[("page_size", SUGGESTIONS)])
            .await?;
        let names = page
            .items
            .iter()
            .filter_map(|it| at(it, name)?.parse::<String>().ok());
        Some(names.filter(|name| !name.starts_with("sys.")).collect())
    }

    async fn draw(
        &self,
        f: &Layout,
        sent: Option<&FormValues>,
        told: Result<Option<DryRunPreview>, Problem>,
    ) -> Result<Reply, PageError> {
        let (tried, problem) = match told {
            Ok(tried) => (tried, None),
            Err(problem) => (None, Some(problem)),
        };
        let revision =
            at(&self.present, "/revision").and_then(|json| serde_json::from_str(json.text()).ok());
        let mut inputs = self.inputs(sent, problem.as_ref());
        for input in &mut inputs {
            input.suggestions = self.suggestions(input.field).await;
        }
        let chosen = sent.and_then(|sent| sent.get(job_type::JOB_TYPE));
        let has_choice = inputs.iter().any(|it| it.field.kind == FieldKind::Host);
        let deleted = match self.action.call {
            "deleteSchedule" => self.visitor.try_get(&self.target.path, &[]).await,
            _ => None,
        };
        let deletion_warning = deleted.as_ref().and_then(declared::deletion_warning);
        render(&FormPage {
            f,
            action: self.action,
            verb: self.verb(),
            about: self.target.about,
            object: self.object(),
            back: self.back(),
            given: Vec::from_iter(
                self.given()
                    .into_iter()
                    .filter(|(place, _)| *place != "/force"),
            ),
            inputs,
            outdated_runs: self.outdated_runs().len(),
            deletion_warning,
            job_type: has_choice.then(|| chosen.unwrap_or_else(|| job_type::of(&self.begin))),
            revision: revision.unwrap_or_default(),
            key: self.visitor.name(),
            problem,
            tried,
        })
    }
}

/// Trims submitted text, and converts the browser's CR LF line endings.
fn plain(text: &str) -> String {
    text.replace("\r\n", "\n").trim().to_owned()
}

/// Reads the earlier schedule definition that the parameter `generation` names.
async fn earlier(visitor: &RequestContext, schedule: &str) -> Result<Json, PageError> {
    let wanted = visitor.param("generation");
    let path = format!("{schedule}/generations");
    // Read raw JSON, so that every field of the definition is restored.
    let page: Page<Json> = visitor
        .get(&path, &[("view", "full"), ("page_size", GENERATIONS)])
        .await?;
    let found = page
        .items
        .into_iter()
        .find(|item| at(item, "/generation").is_some_and(|number| Some(number.text()) == wanted));
    found
        .and_then(|item| at(&item, "/schedule"))
        .ok_or_else(|| PageError::new(404, "Version not found", "That version is no longer kept."))
}

/// Renders an action's form.
pub(crate) async fn page(visitor: &RequestContext) -> Result<Reply, PageError> {
    let doing = ActionContext::new(visitor).await?;
    let f = Layout::new(visitor, "", doing.verb()).await.every(0);
    doing.draw(&f, None, Ok(None)).await
}

/// Handles a submitted form.
pub(crate) async fn posted(visitor: &RequestContext) -> Result<Reply, PageError> {
    match visitor.path() {
        "/sign-in" => return session::sign_in(visitor).await,
        "/sign-out" => return session::sign_out(visitor).await,
        "/do/subscription" => return subscription::posted(visitor).await,
        "/hosts/new" => return new_host::page(visitor).await,
        "/do/selected" => return selection::posted(visitor).await,
        _ => {}
    }
    let doing = ActionContext::new(visitor).await?;
    let sent = FormValues::of(visitor.body());
    doing.check_entered(&sent)?;
    let is_trial = sent.get(TRY).is_some();
    let told = match doing.send(&sent, is_trial).await {
        Ok(reply) if !is_trial => return Ok(redirect_to(&doing.next(&reply))),
        Ok(_) if !doing.action.is_tried => Ok(None),
        Ok(reply) => Ok(Some(DryRunPreview::read(&reply)?)),
        Err(problem) if problem.status == 401 => return Err(PageError::Problem(Box::new(problem))),
        Err(problem) => Err(problem),
    };
    let f = Layout::new(visitor, "", doing.verb()).await.every(0);
    // Show the form again with the submitted values.
    doing.draw(&f, Some(&sent), told).await
}
