//! Prepares one input of a form, with the hosts, channels or other values that it offers.

use std::collections::BTreeSet;

use punctual_base::excerpt::excerpt;
use punctual_base::ids::ScheduleId;
use punctual_calendar::ZoneData;
use punctual_wire::{Json, Page};

use super::ActionContext;
use crate::actions::{FieldKind, FormField};
use crate::formatting::encoded;
use crate::json_pointers::{at, event_list};

/// ASCII replacements for the accented letters of European languages. They are used to suggest a valid name when a name
/// is rejected.
#[rustfmt::skip]
const SPELLINGS: [(&str, &str); 18] = [
    ("äæ", "ae"), ("öøœ", "oe"), ("ü", "ue"), ("ß", "ss"), ("àáâãåăą", "a"), ("çćč", "c"), ("ďđð", "d"), ("èéêëęě", "e"),
    ("ğ", "g"), ("ìíîïı", "i"), ("ł", "l"), ("ñńň", "n"), ("òóôõő", "o"), ("ř", "r"), ("śšşș", "s"), ("ťț", "t"),
    ("ùúûůű", "u"), ("źżž", "z"),
];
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
/// The page size for reading the queues, channels or hosts that an input offers.
const PAGE_SIZE: &str = "1000";
/// Maximum number of API result pages that are read to suggest hosts. The user can still type any other host's name.
const HOST_PAGES: usize = 10;
/// Maximum number of hosts in a drop-down menu. With more hosts, the user searches for one by typing.
const MENU_MAX: usize = 100;
const CHECKBOXES_MAX: usize = 20;
/// The form offers only the time zones whose names start with one of these regions. Other time zone names are old
/// aliases or fixed offsets.
const REGIONS: [&str; 9] = [
    "Africa/",
    "America/",
    "Antarctica/",
    "Asia/",
    "Atlantic/",
    "Australia/",
    "Europe/",
    "Indian/",
    "Pacific/",
];

/// An entry of a menu, a radio button or a checkbox.
pub(super) struct Choice {
    pub(super) value: String,
    pub(super) label: String,
    pub(super) is_on: bool,
}

impl Choice {
    pub(super) fn new(value: &str, label: &str, is_on: bool) -> Self {
        Self {
            value: value.to_owned(),
            label: label.to_owned(),
            is_on,
        }
    }
}

/// A form field with the values needed to render it.
pub(super) struct FormInput {
    pub(super) field: &'static FormField,
    pub(super) value: String,
    /// The field's value in the stored object.
    pub(super) before: String,
    /// Whether to show the stored value, because it differs from the input's value.
    pub(super) is_news: bool,
    /// Whether the form creates a new object without copying an existing one.
    pub(super) is_new: bool,
    /// Values that the input offers; `None` if it has no such list, or the user may not read it.
    pub(super) suggestions: Option<Vec<String>>,
    pub(super) error: String,
}

impl FormInput {
    fn words(&self) -> impl Iterator<Item = &str> {
        self.value.split([',', ' ']).filter(|word| !word.is_empty())
    }

    fn offers_at_most(&self, max: usize) -> bool {
        self.suggestions
            .as_ref()
            .is_some_and(|all| all.len() <= max)
    }

    /// The checkboxes of an input for notification events or channels. Channels that are already selected come first,
    /// so that saving the form does not reorder them.
    pub(super) fn checkboxes(&self) -> Vec<Choice> {
        let is_on = |name: &str| self.words().any(|word| word == name);
        match self.field.kind {
            FieldKind::Events => EVENTS
                .map(|event| Choice::new(event, &event.replace('_', " "), is_on(event)))
                .into(),
            FieldKind::Channels => {
                let offered = self.suggestions.iter().flatten().map(String::as_str);
                let others = offered.filter(|name| self.has_only_checkboxes() && !is_on(name));
                let chosen = self.words().take(CHECKBOXES_MAX);
                let chosen = chosen.map(|name| Choice::new(name, name, true));
                chosen
                    .chain(others.map(|name| Choice::new(name, name, false)))
                    .collect()
            }
            _ => Vec::new(),
        }
    }

    pub(super) fn has_only_checkboxes(&self) -> bool {
        self.field.kind == FieldKind::Channels && self.offers_at_most(CHECKBOXES_MAX)
    }

    /// The value to show in the input's text box. It omits the notification events and channels that are shown as
    /// checkboxes instead.
    pub(super) fn text(&self) -> String {
        match self.field.kind {
            FieldKind::Events => event_list(self.words().filter(|word| !EVENTS.contains(word))),
            FieldKind::Channels => String::new(),
            FieldKind::Time => crate::zones::for_input(&self.value),
            _ => self.value.clone(),
        }
    }

    pub(super) fn label(&self) -> &'static str {
        match self.field.kind {
            FieldKind::Channels => "Add a channel",
            FieldKind::Events => "Other events",
            _ => self.field.label,
        }
    }

    /// The entries of the input's drop-down menu, including its current value. Empty if the input has no menu.
    pub(super) fn menu(&self) -> Vec<Choice> {
        let entry = |value: &str, label: &str| Choice::new(value, label, value == self.value);
        let known = self.suggestions.iter().flatten().map(String::as_str);
        let mut names: BTreeSet<&str> = known.collect();
        let unset = match self.field.kind {
            FieldKind::Host if names.is_empty() || !self.offers_at_most(MENU_MAX) => {
                return Vec::new();
            }
            FieldKind::Host if self.is_new => entry("", "Choose a host…"),
            FieldKind::Host => entry("", "Any worker of the queue"),
            FieldKind::Zone if self.value.is_empty() => entry("", "Not set (UTC)"),
            FieldKind::Zone => entry("UTC", "UTC"),
            FieldKind::Boolean => return self.menu_of(&["true", "false"]),
            FieldKind::Choice(words) => return self.menu_of(words),
            _ => return Vec::new(),
        };
        names.insert(self.value.as_str());
        names.remove(unset.value.as_str());
        let names = names.into_iter().map(|name| entry(name, name));
        [unset].into_iter().chain(names).collect()
    }

    fn menu_of(&self, words: &[&str]) -> Vec<Choice> {
        let unset = match self.field.place {
            "/type" | "/action" => "Choose…",
            _ => "Default",
        };
        let entry =
            |word: &&str| Choice::new(word, &crate::words::option(word), *word == self.value);
        let first = Choice::new("", unset, false);
        [first].into_iter().chain(words.iter().map(entry)).collect()
    }

    /// If the name of a schedule or channel was rejected, such as "Nightly report", fills in a valid name instead. The
    /// user confirms it by saving again.
    pub(super) fn suggest_name(&mut self) {
        let is_name = ["/schedule_id", "/channel"].contains(&self.field.place);
        if !is_name || self.error.is_empty() {
            return;
        }
        if let Some(name) = valid_name(&self.value).filter(|it| *it != self.value) {
            self.error = format!(
                "“{}” is not a valid name; save again to use {name}",
                excerpt(&self.value)
            );
            self.value = name;
        }
    }

    pub(super) fn is_time(&self) -> bool {
        self.field.kind == FieldKind::Time
    }

    pub(super) fn has_lines(&self) -> bool {
        matches!(
            self.field.kind,
            FieldKind::Lines | FieldKind::Json | FieldKind::Pairs(_)
        )
    }
}

impl ActionContext<'_> {
    pub(super) async fn suggestions(&self, field: &FormField) -> Option<Vec<String>> {
        let tenant = self.visitor.param("tenant");
        let (call, path, name, pages) = match field.place {
            "/rule/time_zone" => return Some(time_zones()),
            "/duration" => return Some(["1h", "8h", "1d", "7d"].map(str::to_owned).into()),
            "/queue" => ("listQueues", "/v1/queues".to_owned(), "/queue", 1),
            "/command/host" => {
                let path = format!("/v1/tenants/{}/hosts", encoded(tenant?));
                ("listHosts", path, "/host", HOST_PAGES)
            }
            "/notify/channels" => {
                let path = format!("/v1/tenants/{}/channels", encoded(tenant?));
                ("listChannels", path, "/channel", 1)
            }
            _ => return None,
        };
        if !self.visitor.may(call) {
            return None;
        }
        let mut names: Vec<String> = Vec::new();
        let mut cursor: Option<String> = None;
        for _ in 0..pages {
            let mut query = vec![("page_size", PAGE_SIZE)];
            query.extend(cursor.as_deref().map(|cursor| ("cursor", cursor)));
            let page: Page<Json> = self.visitor.try_get(&path, &query).await?;
            let items = page.items.iter();
            names.extend(items.filter_map(|it| at(it, name)?.parse::<String>().ok()));
            cursor = page.next_cursor;
            if cursor.is_none() {
                break;
            }
        }
        match field.kind {
            FieldKind::Host => names.iter_mut().for_each(|it| it.make_ascii_lowercase()),
            FieldKind::Channels => {}
            _ => names.retain(|name| !name.starts_with("sys.")),
        }
        Some(names)
    }
}

/// Joins the words of `text` with hyphens, in lower case. Returns `None` if a letter has no ASCII spelling.
fn valid_name(text: &str) -> Option<String> {
    let mut text = text.to_lowercase();
    for (letters, ascii) in SPELLINGS {
        text = text.replace(|c| letters.contains(c), ascii);
    }
    let words = text.split(|c: char| !c.is_alphanumeric() && !['.', '_'].contains(&c));
    let name = Vec::from_iter(words.filter(|it| !it.is_empty())).join("-");
    let name = name.trim_start_matches(['.', '_', '-']).to_owned();
    ScheduleId::new(&name).is_ok().then_some(name)
}

fn time_zones() -> Vec<String> {
    let zones = ZoneData::bundled();
    let is_offered = |name: &&str| *name == "UTC" || REGIONS.iter().any(|it| name.starts_with(it));
    zones
        .names()
        .filter(is_offered)
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actions::Action;

    fn input(place: &str, value: &str, offered: usize) -> FormInput {
        let fields = Action::named("patchSchedule").unwrap().fields;
        FormInput {
            field: fields.iter().find(|it| it.place == place).unwrap(),
            value: value.to_owned(),
            before: value.to_owned(),
            is_news: false,
            is_new: false,
            suggestions: Some((0..offered).map(|n| format!("n{n}")).collect()),
            error: String::new(),
        }
    }

    fn chosen(all: Vec<Choice>) -> Vec<String> {
        let on = all.into_iter().filter(|it| it.is_on);
        on.map(|it| it.value).collect()
    }

    #[test]
    fn a_suggested_name_is_valid_and_loses_no_letter() {
        for (text, name) in [
            ("Nightly report", Some("nightly-report")),
            ("_DB: dump (v2.1)", Some("db-dump-v2.1")),
            ("Büro Bericht", Some("buero-bericht")),
            ("Été à Łódź", Some("ete-a-lodz")),
            ("Отчёт 1", None),
            ("?!", None),
        ] {
            assert_eq!(valid_name(text).as_deref(), name);
        }
    }

    #[test]
    fn a_list_keeps_its_stored_value_whatever_it_offers() {
        assert_eq!(chosen(input("/command/host", "gone", 3).menu()), ["gone"]);
        assert_eq!(chosen(input("/rule/time_zone", "CET", 3).menu()), ["CET"]);
        assert_eq!(chosen(input("/rule/time_zone", "", 3).menu()), [""]);
        let hosts = input("/command/host", "gone", 5_000);
        assert!(hosts.menu().is_empty() && hosts.text() == "gone");
        for (offered, boxes) in [(3, 4), (1_000, 2)] {
            let all = input("/notify/channels", "n2, gone", offered).checkboxes();
            assert_eq!(all.len(), boxes);
            assert_eq!(chosen(all), ["n2", "gone"]);
        }
    }
}
