//! Chooses among the events of a holiday file by their name, category or description.

use std::collections::BTreeSet;

use super::shorten;

/// The texts that describe an event. A row of a date list has only a name.
#[derive(Default)]
pub(super) struct Labels {
    pub(super) name: String,
    pub(super) category: String,
    pub(super) description: String,
}

impl Labels {
    pub(super) fn title(&self) -> String {
        match self.name.as_str() {
            "" => "without a name".into(),
            name => shorten(name),
        }
    }

    fn fields(&self) -> [(&str, &str); 3] {
        [
            ("name", &self.name),
            ("category", &self.category),
            ("description", &self.description),
        ]
    }

    /// Formats the event's name, category and description on one line, in the `FIELD=TEXT` syntax of filters.
    pub(super) fn summary(&self) -> String {
        let others = self
            .fields()
            .into_iter()
            .skip(1)
            .filter(|(_, text)| !text.is_empty());
        others.fold(self.title(), |line, (field, text)| {
            format!("{line}  {field}={}", shorten(text))
        })
    }

    fn matches(&self, filter: &str) -> bool {
        let (fields, filter) = (self.fields(), filter.to_lowercase());
        let named = fields.iter().find_map(|(field, text)| {
            let wanted = filter.strip_prefix(*field)?.strip_prefix('=')?;
            Some(text.to_lowercase().contains(wanted))
        });
        named.unwrap_or_else(|| {
            fields
                .iter()
                .any(|(_, text)| text.to_lowercase().contains(&filter))
        })
    }
}

/// How an event changes the calendar.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    Exclude,
    Include,
    Skip,
}

impl Action {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Exclude => "holiday",
            Self::Include => "workday",
            Self::Skip => "skipped",
        }
    }
}

/// The user's filters for a holiday file. Each is `TEXT` or `FIELD=TEXT`, and matches part of an event's name, category
/// or description, ignoring case.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filters {
    /// Filters that select the events that are holidays. If there are none, all events are holidays.
    pub only: Vec<String>,
    /// The events to leave out, even if another filter matches.
    pub skip: Vec<String>,
    /// The events that are working days, even if `only` matches.
    pub workdays: Vec<String>,
}

/// Applies filters, and remembers which of them have matched.
#[derive(Default)]
pub(super) struct EventSelector {
    filters: Filters,
    matched: BTreeSet<String>,
}

impl EventSelector {
    pub(super) const fn new(filters: Filters) -> Self {
        Self {
            filters,
            matched: BTreeSet::new(),
        }
    }

    pub(super) fn action(&mut self, labels: &Labels) -> Action {
        let Filters {
            only,
            skip,
            workdays,
        } = &self.filters;
        let [is_chosen, is_skipped, is_workday] = [only, skip, workdays].map(|filters| {
            let matching: Vec<_> = filters.iter().filter(|it| labels.matches(it)).collect();
            self.matched.extend(matching.iter().copied().cloned());
            !matching.is_empty()
        });
        match (is_skipped, is_workday) {
            (false, true) => Action::Include,
            (false, false) if is_chosen || only.is_empty() => Action::Exclude,
            _ => Action::Skip,
        }
    }

    /// Rejects a filter that matched nothing, because a typing mistake would otherwise change the holidays unnoticed.
    pub(super) fn check(&self) -> Result<(), String> {
        let Filters {
            only,
            skip,
            workdays,
        } = &self.filters;
        let all = || only.iter().chain(skip).chain(workdays);
        // Only a filter without text matches an event without labels.
        if let Some(filter) = all().find(|it| Labels::default().matches(it.trim())) {
            return Err(format!(
                "the filter {filter:?} is empty; add the text to look for"
            ));
        }
        match all().find(|it| !self.matched.contains(*it)) {
            Some(filter) => Err(format!(
                "no event matches {filter:?}; use --dry-run without this filter to list the events"
            )),
            None => Ok(()),
        }
    }
}
