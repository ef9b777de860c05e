//! Decides when a certificate is close enough to its expiry to need attention. Log warnings, problem reports and
//! metrics all use this decision.

use punctual_base::time::{Millis, Timestamp};
use punctual_problems::deadlines::NOTICE;

/// The first and last moments at which a certificate is valid.
#[derive(Clone, Copy, Debug)]
pub struct Validity {
    pub starts_at: Timestamp,
    pub ends_at: Timestamp,
}

impl Validity {
    /// How long before the certificate expires the warnings begin: [`NOTICE`], or a quarter of the lifetime of a
    /// short-lived certificate. Tools such as certbot renew when a third of the lifetime is left, so an earlier warning
    /// would be a false alarm before each renewal.
    fn notice(self) -> Millis {
        let life = self.ends_at.since(self.starts_at);
        match Millis(life.0 / 3) < NOTICE {
            true => Millis(life.0 / 4),
            false => NOTICE,
        }
    }
}

/// The earliest expiry among the certificates that have expired or will soon.
#[must_use]
pub fn near_expiry(certificates: &[Validity], now: Timestamp) -> Option<Timestamp> {
    let is_near = |it: &&Validity| it.ends_at < now.plus(it.notice());
    let near = certificates.iter().filter(is_near);
    near.map(|it| it.ends_at).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn day(number: u64) -> Timestamp {
        Timestamp::EPOCH.plus(Millis::days(number))
    }

    fn valid(first_day: u64, last_day: u64) -> Validity {
        Validity {
            starts_at: day(first_day),
            ends_at: day(last_day),
        }
    }

    #[test]
    fn the_notice_is_two_weeks_or_a_quarter_of_a_short_life() {
        for (life, first_day) in [(6, 5), (30, 23), (42, 29), (45, 32), (90, 77)] {
            let found = [0, first_day - 1, first_day, 500]
                .map(|today| near_expiry(&[valid(0, life)], day(today)));
            let end = Some(day(life));
            assert_eq!(found, [None, None, end, end], "{life} days");
        }
    }

    #[test]
    fn a_fresh_short_lived_certificate_does_not_hide_an_old_one() {
        let both = [valid(80, 86), valid(0, 90)];
        assert_eq!(near_expiry(&both, day(80)), Some(day(90)));
    }
}
