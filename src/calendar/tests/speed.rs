//! Checks that no rule hangs. The limit applies to CPU time, which other programs do not affect.

use std::time::Duration;

use nix::time::ClockId;

use super::*;

#[test]
fn nothing_hangs() {
    let cpu_time = || Duration::from(ClockId::CLOCK_THREAD_CPUTIME_ID.now().unwrap());
    let start = cpu_time();
    for text in [
        "0 0 30 2 *",
        "0 0 31 2,4,6,9,11 *",
        "* * * 30 2 *",
        "0 0 0 29 2 */7 2100",
        "0 0 L-30 2 *",
        "0 0 30W 2 *",
    ] {
        let errors = compile(&cron(text, "Europe/Berlin")).unwrap_err();
        assert_eq!(errors[0].code, "no_future_occurrence", "{text}");
    }
    let every = compiled("* * * * * *", "Europe/Berlin");
    let all = every.count(Timestamp::MIN, Timestamp::MAX, u64::MAX);
    // At both ends of the range, the local day starts one hour before the UTC day.
    assert_eq!((all.n, all.at_least), (84_006 * 86_400, false));
    let long = "1,".repeat(5_000);
    assert_eq!(
        compile(&cron(&long, "UTC")).unwrap_err()[0].code,
        "rule_too_long"
    );
    let huge = "\u{2603}".repeat(10_000);
    assert_eq!(
        compile(&cron(&huge, "UTC")).unwrap_err()[0].code,
        "rule_too_long"
    );
    let took = cpu_time() - start;
    assert!(took < Duration::from_secs(10), "{took:?}");
}
