//! Splits an iCalendar file (RFC 5545) into its components.
//!
//! Invariant: lines are parsed one by one, so a malformed property affects only its own event.

use icalendar::parser;

use super::shorten;

/// Maximum nesting depth of components.
const DEPTH_MAX: usize = 16;
/// The free-text iCalendar properties, whose values are not converted to upper case.
const TEXTS: [&str; 4] = ["SUMMARY", "DESCRIPTION", "CATEGORIES", "UID"];

pub(super) struct Property {
    name: String,
    parameters: Vec<(String, String)>,
    pub(super) value: String,
}

impl Property {
    fn parse(name: &str, rest: &str) -> Self {
        let line = match TEXTS.contains(&name) {
            true => format!("{name}{rest}"),
            false => format!("{name}{}", rest.to_ascii_uppercase()),
        };
        let parsed = parser::Property::try_from(line.as_str()).ok();
        let parsed = parsed.filter(|it| !it.val.as_str().is_empty());
        let parameters = parsed.iter().flat_map(|it| &it.params).filter_map(|it| {
            let value = it.val.as_ref()?.as_str().trim_matches('"');
            Some((it.key.as_str().to_owned(), value.to_owned()))
        });
        // Keep a malformed line's raw text, so that the error is reported when its value is used.
        let malformed = rest.trim_start_matches(':');
        let value = parsed.as_ref().map_or(malformed, |it| it.val.as_str());
        Self {
            name: name.to_owned(),
            parameters: parameters.collect(),
            value: value.trim().to_owned(),
        }
    }

    pub(super) fn parameter(&self, name: &str) -> Option<&str> {
        let found = self.parameters.iter().find(|(key, _)| key == name);
        found.map(|(_, value)| value.as_str())
    }
}

#[derive(Default)]
pub(super) struct Component {
    pub(super) name: String,
    /// The component's properties, sorted by name.
    properties: Vec<Property>,
    /// The `STANDARD` and `DAYLIGHT` parts of a time zone.
    pub(super) observances: Vec<Self>,
}

impl Component {
    fn sorted(mut self) -> Self {
        self.properties.sort_by(|a, b| a.name.cmp(&b.name));
        self
    }

    fn all(&self, name: &'static str) -> impl Iterator<Item = &Property> {
        let first = self
            .properties
            .partition_point(|it| it.name.as_str() < name);
        self.properties
            .iter()
            .skip(first)
            .take_while(move |it| it.name == name)
    }

    pub(super) fn get(&self, name: &'static str) -> Option<&Property> {
        self.all(name).next()
    }

    pub(super) fn values(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.all(name).map(|it| it.value.as_str())
    }

    pub(super) fn value(&self, name: &'static str) -> Option<&str> {
        self.values(name).next()
    }

    /// Splits the comma-separated values of every property called `name`. Yields each value with its property.
    pub(super) fn items(&self, name: &'static str) -> impl Iterator<Item = (&Property, &str)> {
        self.all(name)
            .flat_map(|it| it.value.split(',').map(move |item| (it, item.trim())))
            .filter(|(_, item)| !item.is_empty())
    }
}

/// Returns the calendars, events, time zones and other components in one list.
pub(super) fn components(text: &str) -> Result<Vec<Component>, String> {
    let (mut open, mut closed) = (Vec::<Component>::new(), Vec::new());
    for line in parser::unfold(text).lines().map(punctual_base::text::trim) {
        let (name, rest) = line.split_at(line.find([':', ';']).unwrap_or(0));
        let component_name = || rest.trim_start_matches([':', ' ']).to_ascii_uppercase();
        // Events cannot nest, so these lines also end an event that lacks its END.
        let ends_event = ["BEGIN:VEVENT", "END:VCALENDAR"]
            .iter()
            .any(|it| it.eq_ignore_ascii_case(line));
        closed.extend(
            open.pop_if(|it| ends_event && it.name == "VEVENT")
                .map(Component::sorted),
        );
        match name.trim_end().to_ascii_uppercase().as_str() {
            "" => {}
            "BEGIN" if open.len() == DEPTH_MAX => {
                return Err(format!("is nested deeper than {DEPTH_MAX} levels"));
            }
            "BEGIN" => open.push(Component {
                name: component_name(),
                ..Component::default()
            }),
            "END" => {
                let Some(ended) = open.pop().filter(|it| it.name == component_name()) else {
                    let line = shorten(line);
                    return Err(format!(
                        "the iCalendar file is incomplete: {line:?} does not match the last BEGIN"
                    ));
                };
                match open.last_mut().filter(|it| it.name == "VTIMEZONE") {
                    Some(zone) => zone.observances.push(ended.sorted()),
                    None => closed.push(ended.sorted()),
                }
            }
            name => {
                if let Some(component) = open.last_mut() {
                    component.properties.push(Property::parse(name, rest));
                }
            }
        }
    }
    match open.is_empty() {
        true => Ok(closed),
        false => {
            Err("the iCalendar file is incomplete: a BEGIN has no END; download it again".into())
        }
    }
}
