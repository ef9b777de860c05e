//! Renders the form of an action, and submits it as an API request.
//!
//! Each input is named after its JSON pointer or query parameter in that request, so the API's errors can be shown next
//! to the right input.

mod channel;
mod copy;
mod input;
mod job_type;
pub(crate) mod new_host;
pub(crate) mod people;
mod preview;
mod redirect;
mod request;
pub(crate) mod rule;
mod selection;
pub(crate) mod size;
pub(crate) mod subscription;

use askama::Template;

use self::input::FormInput;
use self::preview::{DryRunPreview, RulePreview};
use self::rule::RuleControls;
use crate::actions::{Action, FieldKind, FormField, InitialValues};
use crate::formatting::is_local;
use crate::json_pointers::{at, event_list};
use crate::layout::Layout;
use crate::pages::{redirect_to, render};
use crate::session;
use crate::visitor::{ActionEndpoint, PageError, RequestContext};
use punctual_api::reply::Reply;
use punctual_base::excerpt::excerpt;
use punctual_validate::declared;
use punctual_validate::query::parse_query;
use punctual_wire::limits::JSON_DEPTH;
use punctual_wire::{FieldError, Json, Page, Problem};

/// The names of the inputs that control how a form is submitted: the expected revision, the idempotency key, and the
/// request for a preview.
const REVISION: &str = "if-match";
/// The boolean fields that a form's URL can preset.
const FLAGS: [&str; 2] = ["/force", "/resume"];
const KEY: &str = "idempotency-key";
const TRY: &str = "try";
/// If the form field [`TRY`] has this value, the server returns only the preview of the schedule's rule. The page's
/// script sends such requests while the user types.
const ONLY_RULE: &str = "rule";
/// The name prefix of the hidden input that holds a field's stored value as of when the form was rendered.
const BEFORE: &str = "before:";
/// The name prefix of a query parameter that suggests an initial value for a number field.
const OFFERED: &str = "offered:";
/// The page size for searching a schedule's earlier definitions.
const GENERATIONS: &str = "100";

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
        let all = self.all(field.place);
        Some(match field.kind {
            FieldKind::Events => event_list(all),
            FieldKind::Channels => {
                Vec::from_iter(all.map(plain).filter(|name| !name.is_empty())).join(", ")
            }
            _ => plain(first),
        })
    }

    fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let found = self.0.iter().filter(move |(n, _)| n == name);
        found.map(|(_, value)| value.as_str())
    }

    fn is_set(&self, name: &str) -> bool {
        self.all(name).any(|value| !value.trim().is_empty())
    }

    fn set(&mut self, name: &str, value: String) {
        self.0.retain(|(n, _)| n != name);
        self.0.push((name.to_owned(), value));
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

/// Why a form is shown.
enum Outcome {
    /// Nothing has been saved or checked.
    Unchanged,
    Tried(Box<DryRunPreview>),
    Rejected(Box<Problem>),
    /// The channel was saved, but checking or testing it gave this error.
    ChannelFault(String),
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
    /// Whether the schedule's job, such as its command, is hidden because the user may not read it.
    is_job_hidden: bool,
    inputs: Vec<FormInput>,
    /// The chosen type of job, if the form offers that choice.
    job_type: Option<&'a str>,
    revision: String,
    key: &'a str,
    problem: Option<Problem>,
    tried: Option<DryRunPreview>,
    /// Whether the form is for a new object, and has not been submitted yet.
    is_blank: bool,
    /// The controls and the preview of a schedule's rule.
    rule: Option<RuleControls>,
    preview: Option<RulePreview>,
    /// The channels that the tenant's notification settings already alert when this schedule fails.
    tenant_channels: Vec<String>,
    /// Whether a channel in `tenant_channels` would get each alert twice if it were also chosen for
    /// this schedule.
    repeats_alerts: bool,
    may_add_host: bool,
    is_channel: bool,
    /// The name of the notification channel that an earlier submission of this form saved. The form is shown again if
    /// checking that channel failed, with the error in `channel_fault`.
    saved: &'a str,
    channel_fault: Option<String>,
}

impl FormPage<'_> {
    /// Whether `choice` is a channel that the tenant's alerts already notify.
    fn is_covered(&self, input: &FormInput, choice: &str) -> bool {
        input.field.kind == FieldKind::Channels
            && self.tenant_channels.iter().any(|it| it == choice)
    }

    fn has_advanced(&self) -> bool {
        self.inputs.iter().any(|it| it.field.starts_advanced)
    }

    /// Whether the form's "Advanced" section starts expanded. It does if it holds an error, an unsaved value, or a part
    /// of the schedule's command.
    fn opens_advanced(&self) -> bool {
        let inputs = self
            .inputs
            .iter()
            .skip_while(|it| !it.field.starts_advanced);
        inputs.filter(|it| it.field.place != "reason").any(|it| {
            let is_essential = it.field.place.starts_with("/command/");
            !it.error.is_empty() || it.value != it.before || (is_essential && !it.value.is_empty())
        })
    }

    fn needs_host(&self) -> bool {
        self.tried.as_ref().is_some_and(|tried| tried.needs_host)
    }

    /// The position of the host input among the form's inputs, counted from 1. It is part of the
    /// input's HTML id.
    fn host_number(&self) -> usize {
        let mut inputs = self.inputs.iter();
        let place = inputs.position(|it| it.field.kind == FieldKind::Host);
        place.unwrap_or_default() + 1
    }

    fn rule_error(&self) -> Option<String> {
        Some(self.rule.as_ref()?.error()?.detail)
    }

    /// After an edit conflict, returns the schedule's stored rule if saving again would overwrite it. The page shows
    /// this rule separately, because the input that would normally show it can be hidden.
    fn overwritten_rule(&self) -> Option<String> {
        self.problem.as_ref().filter(|it| it.status == 412)?;
        let mut rules = self.inputs.iter().filter(|it| it.field.is_rule());
        let stored = rules.find(|it| it.is_news && !it.before.is_empty())?;
        Some(stored.before.clone())
    }

    fn has_wrong_inputs(&self) -> bool {
        self.rule_error().is_some() || self.inputs.iter().any(|input| !input.error.is_empty())
    }

    /// The errors that belong to none of the form's fields.
    fn elsewhere(&self) -> Vec<&FieldError> {
        let errors = self.problem.iter().flat_map(|problem| &problem.errors);
        errors
            .filter(|error| error.pointer != rule::WHEN)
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

    /// How many runs "Run now" will cancel because they use an earlier definition of the schedule. Returns 0 unless the
    /// form's URL has `outdated=cancel`.
    fn outdated_runs(&self) -> usize {
        let is_asked = self.visitor.param("outdated") == Some("cancel");
        let ids = at(&self.present, "/status/outdated_runs").filter(|_| is_asked);
        ids.and_then(|it| it.parse::<Vec<String>>().ok())
            .map_or(0, |ids| ids.len())
    }

    /// The values for the API request's body that are preset in the form's URL, each with its JSON pointer.
    fn given(&self) -> Vec<(&'a str, &'a str)> {
        let query: &'a [(String, String)] = &self.visitor.query;
        // Limit a JSON pointer's depth, because setting its value recurses once for each level.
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
            let is_new = self.begin.is_null();
            let initial = rule::initial(field.place).filter(|_| is_new && sent.is_none());
            let begin = offered
                .or(initial)
                .map_or_else(|| field.text_of(&self.begin), str::to_owned);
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
                is_new,
                suggestions: None,
                error: String::new(),
            };
            let errors = problem.iter().flat_map(|problem| &problem.errors);
            let errors = errors
                .filter(|error| input.field.has(&error.pointer))
                .map(|error| error.detail.as_str());
            input.error = errors.collect::<Vec<_>>().join("; ");
            input.suggest_name();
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

    async fn draw(
        &self,
        f: &Layout,
        sent: Option<&FormValues>,
        outcome: Outcome,
    ) -> Result<Reply, PageError> {
        let (mut tried, problem, channel_fault) = match outcome {
            Outcome::Unchanged => (None, None, None),
            Outcome::Tried(tried) => (Some(*tried), None, None),
            Outcome::Rejected(problem) => (None, Some(*problem), None),
            Outcome::ChannelFault(fault) => (None, None, Some(fault)),
        };
        let revision =
            at(&self.present, "/revision").and_then(|json| serde_json::from_str(json.text()).ok());
        let mut inputs = self.inputs(sent, problem.as_ref());
        for input in &mut inputs {
            input.suggestions = self.suggestions(input.field).await;
        }
        let rule = self.has_rule().then(|| self.controls(&inputs, sent));
        let mut preview = None;
        if let Some(controls) = &rule {
            let values = inputs.iter();
            let values = values.map(|it| (it.field.place.to_owned(), it.value.clone()));
            let values = FormValues(values.collect());
            let shown = self.preview_rule(&values, controls).await;
            if let Some(tried) = &mut tried {
                tried.warnings.retain(|it| !shown.warnings.contains(it));
            }
            // If the form was rejected, omit a preview that has an error, because each error is already shown at its
            // input.
            preview = Some(shown).filter(|it| it.error.is_empty() || problem.is_none());
        }
        let saved = match channel_fault {
            Some(_) => "/channel",
            None => channel::SAVED,
        };
        let chosen = sent.and_then(|sent| sent.get(job_type::JOB_TYPE));
        let has_choice = inputs.iter().any(|it| it.field.kind == FieldKind::Host);
        let deleted = match self.action.call {
            "deleteSchedule" => self.visitor.try_get(&self.target.path, &[]).await,
            _ => None,
        };
        let (tenant_channels, repeats_alerts) = self.tenant_channels().await.unwrap_or_default();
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
                    .filter(|(place, _)| !FLAGS.contains(place)),
            ),
            inputs,
            outdated_runs: self.outdated_runs(),
            deletion_warning,
            is_job_hidden: has_choice && at(&self.begin, "/view").is_some(),
            job_type: has_choice.then(|| chosen.unwrap_or_else(|| job_type::of(&self.begin))),
            revision: revision.unwrap_or_default(),
            key: self.visitor.name(),
            problem,
            tried,
            is_blank: sent.is_none() && self.begin.is_null(),
            rule,
            preview,
            tenant_channels,
            repeats_alerts,
            may_add_host: self.visitor.may("createInvitation"),
            is_channel: self.is_channel(),
            saved: sent.and_then(|sent| sent.get(saved)).unwrap_or_default(),
            channel_fault,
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
    doing.draw(&f, None, Outcome::Unchanged).await
}

/// Handles a submitted form.
pub(crate) async fn posted(visitor: &RequestContext) -> Result<Reply, PageError> {
    match visitor.path() {
        "/sign-in" => return session::sign_in(visitor).await,
        "/sign-in/link" => return session::link::confirm(visitor).await,
        path if path.starts_with("/people/") => return people::page(visitor).await,
        "/sign-out" => return session::sign_out(visitor).await,
        "/do/subscription" => return subscription::posted(visitor).await,
        "/hosts/new" => return new_host::page(visitor).await,
        "/do/selected" => return selection::posted(visitor).await,
        _ => {}
    }
    Box::pin(submit(visitor)).await
}

/// Handles the submitted form of an action.
async fn submit(visitor: &RequestContext) -> Result<Reply, PageError> {
    let doing = ActionContext::new(visitor).await?;
    let mut sent = FormValues::of(visitor.body());
    doing.check_entered(&sent)?;
    doing.translate_rule(&mut sent);
    doing.keep_own_fields(&mut sent);
    if sent.get(TRY) == Some(ONLY_RULE)
        && let Some(controls) = RuleControls::sent(&sent)
    {
        return render(&doing.preview_rule(&sent, &controls).await);
    }
    let is_trial = sent.get(TRY).is_some();
    let question = match is_trial {
        true => None,
        false => doing.ask_for_host(&sent).await,
    };
    let outcome = match question {
        Some(tried) => Outcome::Tried(Box::new(tried)),
        None => match doing.send(&sent, is_trial).await {
            Ok(reply) if !is_trial => match doing.check_channel(&sent, &reply).await {
                Some(fault) => Outcome::ChannelFault(fault),
                None => return Ok(redirect_to(&doing.next(&sent, &reply))),
            },
            Ok(_) if !doing.action.is_tried => Outcome::Unchanged,
            Ok(reply) => Outcome::Tried(Box::new(DryRunPreview::read(&reply)?)),
            Err(problem) if problem.status == 401 => {
                return Err(PageError::Problem(Box::new(problem)));
            }
            Err(problem) => Outcome::Rejected(Box::new(problem)),
        },
    };
    let f = Layout::new(visitor, "", doing.verb()).await.every(0);
    // Show the form again with the submitted values.
    doing.draw(&f, Some(&sent), outcome).await
}
