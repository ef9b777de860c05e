//! Generates the OpenAPI 3.1 document from the route table and the types of `wire`.
//!
//! Invariant: every endpoint is in the document, because the router uses the same table.

pub(crate) mod fields;
mod schemas;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use utoipa::ToSchema as _;
use utoipa::openapi::extensions::Extensions;
use utoipa::openapi::path::{
    HttpMethod, OperationBuilder, Parameter, ParameterBuilder, ParameterIn, PathItem, PathsBuilder,
};
use utoipa::openapi::request_body::RequestBodyBuilder;
use utoipa::openapi::response::ResponseBuilder;
use utoipa::openapi::schema::{ArrayBuilder, ObjectBuilder, SchemaFormat, SchemaType, Type};
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityRequirement, SecurityScheme};
use utoipa::openapi::server::ServerBuilder;
use utoipa::openapi::{
    ComponentsBuilder, ContentBuilder, InfoBuilder, KnownFormat, OpenApiBuilder, Ref, RefOr,
    Required, Schema,
};

use crate::openapi::schemas::SchemaUsage;
use punctual_api::Api;
use punctual_api::access::Permission;
use punctual_api::reply::PROBLEM;
use punctual_api::routes::{BodySchema, QueryParam, RepeatWith, Route, Routes, ServedBy};
use punctual_validate::defaults;
use punctual_validate::problem::Code;
use punctual_wire::Problem;

const ABOUT: &str = "Requests and responses are UTF-8 JSON with snake_case names. Unknown request fields are rejected with their \
 location; clients must ignore unknown response fields. In a request, `null` or a missing field means the default. Timestamps are \
 RFC 3339: requests can use any offset, and responses use UTC with milliseconds. Durations are text such as `1h30m`; integer \
 fields in milliseconds end in `_ms`. Errors are RFC 9457 problems with a `code` from the fixed list below. Any node accepts any \
 request.\n\n\
 An operation's `x-repeat.with` says what makes it safe to repeat: `nothing`, the `request_id` in its body, or `key`. For `key`, \
 send `Idempotency-Key` and `X-Write-Epoch`. A request that you gave up on can still arrive after your later ones. So raise the \
 epoch whenever a write may have been sent and got no response, whatever ended it, including your own timeout or cancellation, \
 and after status 408 or 5xx. Once a write with the new epoch has arrived, the server rejects the abandoned one. \
 `x-repeat.early` says whether you may repeat a request before it times out: `hedged` allows a copy beside the original, `poll` \
 a repeat in its place, `other` a repeat only if the node is silent, and `secret` none.";

const WRITE_EPOCH: &str = "32 random hexadecimal digits that identify your client, a dot, and a number that starts at 0. Add 1 to \
 the number whenever a write gets no response, for any reason, or status 408 or 5xx. After a write with the higher number, the \
 server rejects lower ones with 409 `stale_epoch`. If you still want such a write, send it again with the current number.";

const KEY_WITH_EPOCH: &str = "Makes a repeat of this request safe, together with `X-Write-Epoch`. Use a new key for each write, and \
 the same key in all of its attempts.";

/// Name of the security scheme.
const BEARER: &str = "bearer";

fn bearer() -> SecurityRequirement {
    SecurityRequirement::new(BEARER, std::iter::empty::<String>())
}

/// Builds the OpenAPI document as JSON text.
#[must_use]
pub fn document(routes: &Routes, version: &str) -> String {
    let mut schemas = BTreeMap::new();
    let mut paths: BTreeMap<&str, PathItem> = BTreeMap::new();
    add_schema::<Problem>(&mut schemas);
    // No route references `ProviderSpec`; it appears only inside manifests.
    add_schema::<punctual_wire::ProviderSpec>(&mut schemas);
    for route in routes.iter() {
        for used in uses(route) {
            let mut found = Vec::new();
            (used.collect)(&mut found);
            schemas.extend(found);
        }
        let operation = operation(route);
        let item = paths.entry(route.pattern).or_default();
        let slot = match method(route.method) {
            HttpMethod::Get => &mut item.get,
            HttpMethod::Put => &mut item.put,
            HttpMethod::Delete => &mut item.delete,
            HttpMethod::Patch => &mut item.patch,
            _ => &mut item.post,
        };
        *slot = Some(operation);
    }
    let mut builder = PathsBuilder::new();
    for (path, item) in paths {
        builder = builder.path(path, item);
    }
    let components = schemas
        .into_iter()
        .fold(ComponentsBuilder::new(), |c, (name, schema)| {
            c.schema(name, schema)
        })
        .security_scheme(
            BEARER,
            SecurityScheme::Http(
                HttpBuilder::new()
                    .scheme(HttpAuthScheme::Bearer)
                    .description(Some("An API token: `Authorization: Bearer punctual_…`."))
                    .build(),
            ),
        )
        .build();
    let info = InfoBuilder::new()
        .title("Punctual")
        .version(version)
        .description(Some(ABOUT))
        .build();
    let server = ServerBuilder::new()
        .url("/")
        .description(Some("The node that served this document."))
        .build();
    let document = OpenApiBuilder::new()
        .info(info)
        .servers(Some([server]))
        // The empty requirement is for development nodes and `insecure_no_auth`, which need no token.
        .security(Some([bearer(), SecurityRequirement::default()]))
        .paths(builder.build())
        .components(Some(components))
        .build();
    finished(&document, &schema_uses(routes))
}

/// Normalises the schemas and adds the list of error codes, for the docs page and for client generators.
fn finished(document: &utoipa::openapi::OpenApi, uses: &SchemaUsage) -> String {
    let mut value = serde_json::to_value(document).unwrap_or_default();
    if let Some(all) = value.pointer_mut("/components/schemas")
        && let Some(all) = all.as_object_mut()
    {
        schemas::normalize(all, uses);
    }
    let codes: Vec<serde_json::Value> = Code::ALL
        .iter()
        .map(|code| {
            serde_json::json!({
                "code": code.as_str(), "status": code.status(), "title": code.title(),
                "retryable": code.retryable(),
            })
        })
        .collect();
    if let Some(map) = value.as_object_mut() {
        map.insert("x-problem-codes".to_owned(), codes.into());
    }
    value.to_string()
}

fn schema_uses(routes: &Routes) -> SchemaUsage {
    let mut uses = SchemaUsage::default();
    uses.responses.insert(Problem::name().into_owned());
    uses.requests
        .insert(punctual_wire::ProviderSpec::name().into_owned());
    for route in routes.iter() {
        let answers = route
            .responses
            .iter()
            .filter_map(|(_, _, used)| used.as_ref());
        uses.responses.extend(answers.map(|used| used.name.clone()));
        uses.requests.extend(body_name(route));
        if let Some((used, _)) = route.body.as_ref().filter(|_| route.method == "PATCH") {
            uses.patched.insert(used.name.clone());
        }
    }
    uses
}

/// Name of the schema of a route's body.
fn body_name(route: &Route) -> Option<String> {
    let (used, _) = route.body.as_ref()?;
    Some(match route.method {
        "PATCH" => schemas::patch_of(&used.name),
        _ => used.name.clone(),
    })
}

fn add_schema<T: utoipa::ToSchema>(schemas: &mut BTreeMap<String, RefOr<Schema>>) {
    schemas.insert(T::name().into_owned(), T::schema());
    let mut found = Vec::new();
    T::schemas(&mut found);
    schemas.extend(found);
}

fn uses(route: &Route) -> impl Iterator<Item = &BodySchema> {
    let body = route.body.iter().map(|(used, _)| used);
    body.chain(
        route
            .responses
            .iter()
            .filter_map(|(_, _, used)| used.as_ref()),
    )
}

fn method(name: &str) -> HttpMethod {
    match name {
        "PUT" => HttpMethod::Put,
        "POST" => HttpMethod::Post,
        "DELETE" => HttpMethod::Delete,
        "PATCH" => HttpMethod::Patch,
        _ => HttpMethod::Get,
    }
}

fn operation(route: &Route) -> utoipa::openapi::path::Operation {
    let mut builder = OperationBuilder::new()
        .operation_id(Some(route.id))
        .tag(route.tag)
        .summary(Some(route.summary))
        .description(Some(description(route)))
        .extensions(Some(Extensions::from_iter([(
            "x-repeat",
            serde_json::json!(route.repeat),
        )])));
    if route.right() == Permission::Open {
        builder = builder.security(SecurityRequirement::default());
    }
    for name in route.path_names() {
        builder = builder.parameter(path_parameter(name));
    }
    for param in &route.params {
        builder = builder.parameter(query_parameter(*param));
    }
    for (name, about) in headers(route) {
        builder = builder.parameter(header_parameter(name, about));
    }
    if route.repeat.with == RepeatWith::Key {
        let key = (!route.keyed).then_some(("Idempotency-Key", KEY_WITH_EPOCH));
        for (name, about) in key.into_iter().chain([("X-Write-Epoch", WRITE_EPOCH)]) {
            // Punctual's client libraries set these headers themselves. `x-automatic` tells `clients/generate` not to
            // generate method arguments for them.
            let automatic = Extensions::from_iter([("x-automatic", serde_json::json!(true))]);
            builder = builder.parameter(header_parameter(name, about).extensions(Some(automatic)));
        }
    }
    if let Some(((_, is_required), name)) = route.body.as_ref().zip(body_name(route)) {
        let schema = Ref::from_schema_name(name);
        let content = ContentBuilder::new().schema(Some(schema)).build();
        let required = if *is_required {
            Required::True
        } else {
            Required::False
        };
        let body = RequestBodyBuilder::new()
            .content(punctual_api::reply::JSON, content)
            .required(Some(required))
            .build();
        builder = builder.request_body(Some(body));
    }
    for (status, about, used) in &route.responses {
        let mut response = ResponseBuilder::new().description(*about);
        if let Some(used) = used {
            let content = ContentBuilder::new().schema(Some(reference(used))).build();
            response = response.content(punctual_api::reply::JSON, content);
        } else if !route.media.is_empty() {
            let kind = match route.media == punctual_api::reply::JSON {
                true => Type::Object,
                false => Type::String,
            };
            let bare = ObjectBuilder::new().schema_type(kind);
            let content = ContentBuilder::new().schema(Some(bare)).build();
            response = response.content(route.media, content);
        }
        builder = builder.response(status.to_string(), response.build());
    }
    let problem = Ref::from_schema_name(Problem::name());
    let content = ContentBuilder::new().schema(Some(problem)).build();
    let response = ResponseBuilder::new()
        .description("An error; `code` identifies it.")
        .content(PROBLEM, content)
        .build();
    builder.response("default", response).build()
}

fn description(route: &Route) -> String {
    let who = match route.access {
        ServedBy::Local => "Served by the node that receives the request.",
        ServedBy::Read => "Served by any node; linearizable by default.",
        ServedBy::Leader => "Served by the leader; other nodes forward the request.",
    };
    let full = route.handler.cost.adds_work().then_some(&Code::DiskReserve);
    let codes: BTreeSet<String> = route
        .problems
        .iter()
        .chain(full)
        .map(|code| format!("`{}` ({})", code.as_str(), code.status()))
        .collect();
    let roles: Vec<&str> = route
        .right()
        .roles()
        .iter()
        .map(|role| role.as_str())
        .collect();
    let who = match (route.right(), roles.as_slice()) {
        (Permission::Open, _) => format!("{who} No token needed."),
        (_, []) => format!("{who} Any token is accepted."),
        (_, roles) => format!("{who} Requires the role {}.", roles.join(" or ")),
    };
    match codes.is_empty() {
        true => who,
        false => {
            let list = codes.into_iter().collect::<Vec<_>>().join(", ");
            format!("{who} Errors specific to this endpoint: {list}.")
        }
    }
}

fn headers(route: &Route) -> Vec<(&'static str, &'static str)> {
    let mut out = Vec::new();
    if route.keyed {
        out.push((
            "Idempotency-Key",
            "A request repeated with the same key within 24 hours returns the first result (`Idempotency-Replayed: true`). Keys \
             are scoped to tenant, method and path; bodies are compared as canonical JSON.",
        ));
    }
    out.extend(route.prefer.map(|about| ("Prefer", about)));
    if route.conditional {
        out.push((
            "If-Match",
            "The request fails with 412 unless the object has this ETag. `*` matches any object that exists.",
        ));
        if matches!(route.method, "PUT") {
            out.push((
                "If-None-Match",
                "`*`: proceed only if the object does not exist; otherwise 412.",
            ));
        }
    }
    out
}

fn header_parameter(name: &str, about: &str) -> ParameterBuilder {
    ParameterBuilder::new()
        .name(name)
        .parameter_in(ParameterIn::Header)
        .required(Required::False)
        .description(Some(about))
        .schema(Some(text(name)))
}

fn path_parameter(name: &str) -> Parameter {
    ParameterBuilder::new()
        .name(name)
        .parameter_in(ParameterIn::Path)
        .required(Required::True)
        .schema(Some(text(name)))
        .build()
}

/// The string schema of a header or path parameter, with its pattern if it has one.
fn text(name: &str) -> ObjectBuilder {
    ObjectBuilder::new()
        .schema_type(Type::String)
        .pattern(fields::pattern(name))
}

fn query_parameter(param: QueryParam) -> Parameter {
    let kind = match param.kind {
        "integer" => Type::Integer,
        "boolean" => Type::Boolean,
        _ => Type::String,
    };
    let mut schema = ObjectBuilder::new().schema_type(SchemaType::Type(kind));
    if param.kind == "instant" {
        schema = schema.format(Some(SchemaFormat::KnownFormat(KnownFormat::DateTime)));
    }
    if let Some((_, words)) = fields::CHOICES.iter().find(|(name, _)| *name == param.name) {
        schema = schema.enum_values(Some(words.iter().copied()));
    }
    if let Some((_, row, default)) = defaults::PARAMS
        .iter()
        .find(|(name, ..)| *name == param.name)
    {
        schema = schema
            .minimum(Some(row.min))
            .maximum(Some(row.max))
            .default(default.map(Into::into));
    }
    ParameterBuilder::new()
        .name(param.name)
        .parameter_in(ParameterIn::Query)
        .required(Required::False)
        .description(Some(param.about))
        .schema(Some(schema))
        .build()
}

fn reference(used: &BodySchema) -> RefOr<Schema> {
    let item = Ref::from_schema_name(used.name.as_str());
    if !used.page {
        return RefOr::Ref(item);
    }
    let cursor = ObjectBuilder::new()
        .schema_type(SchemaType::from_iter([Type::String, Type::Null]))
        .description(Some(
            "Pass this as `cursor` to get the next page; `null` on the last page.",
        ));
    RefOr::T(Schema::Object(
        ObjectBuilder::new()
            .property("items", ArrayBuilder::new().items(item))
            .property("next_cursor", cursor)
            .required("items")
            .required("next_cursor")
            .build(),
    ))
}

/// This node's OpenAPI document, which is built on first use.
pub(crate) fn of_node(api: &Api) -> &Bytes {
    let build = || Bytes::from(document(api.routes(), api.config.version));
    api.document.get_or_init(build)
}
