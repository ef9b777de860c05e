//! Builds the keys of calendars and time zone data, all in the `meta` column family.

use super::named;
use punctual_base::ids::TenantNo;

/// Key of the activated time zone data.
pub const ZONES: &[u8] = b"Z";
/// First byte of a calendar's key.
pub const CALENDAR: u8 = b'N';

/// Key of a calendar and its latest definitions.
#[must_use]
pub fn calendar(tenant: TenantNo, name: &str) -> Vec<u8> {
    named(CALENDAR, tenant, name)
}

/// Key of the number of schedules that use a calendar.
#[must_use]
pub fn calendar_use(tenant: TenantNo, name: &str) -> Vec<u8> {
    named(b'n', tenant, name)
}
