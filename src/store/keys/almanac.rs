//! Keys of calendars and zone data, all in `meta`.

use super::named;
use punctual_base::ids::TenantNo;

/// Zone data that was activated.
pub const ZONES: &[u8] = b"Z";
/// First byte of a calendar.
pub const CALENDAR: u8 = b'N';

/// A calendar with its latest definitions.
#[must_use]
pub fn calendar(tenant: TenantNo, name: &str) -> Vec<u8> {
    named(CALENDAR, tenant, name)
}

/// How many schedules name a calendar.
#[must_use]
pub fn calendar_use(tenant: TenantNo, name: &str) -> Vec<u8> {
    named(b'n', tenant, name)
}
