//! Defines the calendar types of earlier releases, so that programs that use them still compile.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::if_some;
use crate::{Instant, Moves, v1};

released! {
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct Calendar: from and into Calendar {
        #[serde(skip_serializing_if = "Option::is_none")]
        pub calendar: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub description: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub exclude_rules: Option<Vec<String>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub include_rules: Option<Vec<String>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub exclude_dates: Option<Vec<String>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub include_dates: Option<Vec<String>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(read_only)]
        pub generation: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub revision: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(read_only)]
        pub status: Option<CalendarStatus> => if_some,
    }
}

released! {
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    pub struct CalendarStatus: from and into CalendarStatus {
        pub updated_at: Instant,
        pub schedules: u64,
        pub replanning: bool,
        pub moves: Option<Moves>,
    }
}
