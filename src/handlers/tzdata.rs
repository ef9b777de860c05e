//! Handles the endpoints that show and update the time zone data.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};

use super::{moved_times, written_reply};
use punctual_api::Api;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_base::ids::Revision;
use punctual_base::rule::ZoneRelease;
use punctual_base::width;
use punctual_calendar::ZoneData;
use punctual_model::command::schedules::PutZones;
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, limits};

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET", "/v1/tzdata", "getTzdata", handler!(get, Small))
            .summary("calendars", "Shows which time zone data is active.").reads().scoped()
            .response::<wire::Tzdata>(200, "The active release."),
        Route::new("PUT", "/v1/tzdata", "putTzdata", handler!(put, Small))
            .summary("calendars", "Activates time zone data on all nodes, and recomputes the times of schedules. A dry run lists the times that \
                would change.")
            .writes().param("cursor", "string", moved_times::CURSOR)
            .request::<wire::PutTzdata>()
            .response::<wire::Tzdata>(200, "The object was updated, or already had this content. The `X-Outcome` header says which.")
            .errors(&[Code::Contended, Code::InvalidCursor]),
    ]
}

fn shown(api: &Api, call: &Call, moves: Option<wire::Moves>) -> (wire::Tzdata, Revision) {
    let reader = api.state(call);
    let (zones, active) = (
        api.compiler.zones(&reader.calendar_data),
        reader.calendar_data.zones.active.as_ref(),
    );
    let revision = active.map(|v| v.revision).unwrap_or_default();
    let shown = wire::Tzdata {
        release: zones.release().to_owned(),
        zones: width::to_u64(zones.names().count()),
        activated_at: active.map(|v| v.since.into()),
        bundled: ZoneData::bundled().release().to_owned(),
        replanning: revision > reader.cluster.replanned,
        moves,
    };
    (shown, revision)
}

fn check_name(issues: &mut ValidationErrors, at: &FieldPath<'_>, name: &str) {
    issues.length(at, name.len(), &limits::NAME_CHARACTERS);
    if !name
        .bytes()
        .all(|b| b.is_ascii_alphanumeric() || b"/_+-.".contains(&b))
    {
        issues.add(
            at,
            "invalid",
            "write the name with letters, digits and / _ + - . only",
        );
    }
}

/// Validates the uploaded zone files, and merges them with the active data into a new release.
fn release(body: &wire::PutTzdata, active: &ZoneData) -> Result<ZoneRelease, Error> {
    let (mut issues, root) = (ValidationErrors::default(), FieldPath::Root);
    let zones = root.key("zones");
    check_name(&mut issues, &root.key("release"), &body.release);
    issues.length(&zones, body.zones.len(), &limits::ZONES);
    let mut files = Vec::new();
    for (name, text) in &body.zones {
        let at = zones.key(name);
        check_name(&mut issues, &at, name);
        match BASE64_STANDARD.decode(text) {
            Ok(bytes) => {
                issues.length(&at, bytes.len(), &limits::ZONE_FILE_BYTES);
                files.push((name.clone(), bytes));
            }
            Err(_) => issues.add(
                &at,
                "invalid",
                "is not base64: encode the TZif file, without line breaks",
            ),
        }
    }
    std::mem::take(&mut issues).finish()?;
    let release = active.updated(&body.release, &files);
    match &release {
        Ok(all) => issues.length(
            &zones,
            all.zones.iter().map(|(_, names)| names.len()).sum(),
            &limits::ZONES,
        ),
        Err(error) => {
            let detail = format!(
                "is not a TZif file ({}); send the output of zic",
                error.detail
            );
            issues.add(&zones.key(&error.name), "time_zone_unreadable", detail);
        }
    }
    issues.finish_with(release.ok())
}

async fn put(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let (body, query): (wire::PutTzdata, _) = (call.body()?, moved_times::query(&call)?);
    let purpose = api.write_context(&call, None)?;
    let _turn = api.locks.hold("tzdata".to_owned()).await;
    let calendars = Arc::clone(&api.state(&call).calendar_data);
    let seen = calendars
        .zones
        .active
        .as_ref()
        .map(|v| v.revision)
        .unwrap_or_default();
    let release = api.long_read(move |api| release(&body, &api.compiler.zones(&calendars)));
    let command = PutZones {
        release: Arc::new(release.await?),
        seen,
    };
    let done = api.submit_or_fail(&call, &purpose, command.into()).await?;
    let moves = moved_times::of_dry_run(&api, &call, query, None).await?;
    written_reply(&done, &shown(&api, &call, moves))
}

async fn get(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    Reply::json(200, &shown(&api, &call, None).0)
}
