//! Times and retention.

use crate::world::policy;
use ashlar_schedule_types::{Action, Retention, Schedule, ScheduleId, Target, Timing, Zone};

fn at(time: &str) -> u64 {
    time.parse::<jiff::Timestamp>().unwrap().as_second() as u64
}

fn runs(cron: &str, zone: &str, after: &str) -> [String; 3] {
    runs_of(&Timing::cron(cron), zone, after)
}

fn runs_of(timing: &Timing, zone: &str, after: &str) -> [String; 3] {
    let (zone, mut now) = (Zone::named(zone).unwrap(), at(after));
    [(); 3].map(|()| {
        now = timing.next(&zone, now, now).unwrap();
        zone.format(now)[5..].replace(":00 ", " ")
    })
}

#[test]
fn a_fixed_time_runs_once_when_the_clocks_change() {
    let spring = |cron| runs(cron, "Europe/Berlin", "2027-03-28T00:10Z");
    assert_eq!(spring("30 2 * * *"), ["03-28 03:00 CEST", "03-29 02:30 CEST", "03-30 02:30 CEST"]);
    assert_eq!(spring("0,30 2,3 * * *"), ["03-28 03:00 CEST", "03-28 03:30 CEST", "03-29 02:00 CEST"]);
    assert_eq!(spring("30 * * * *"), ["03-28 01:30 CET", "03-28 03:30 CEST", "03-28 04:30 CEST"]);
    let autumn = |cron| runs(cron, "Europe/Berlin", "2027-10-30T23:50Z");
    assert_eq!(autumn("30 2,14 * * *"), ["10-31 02:30 CEST", "10-31 14:30 CET", "11-01 02:30 CET"]);
    assert_eq!(autumn("@hourly"), ["10-31 02:00 CEST", "10-31 02:00 CET", "10-31 03:00 CET"]);
    // A late run during the repeated hour does not plan the same time again.
    assert_eq!(runs("30 2 * * *", "Europe/Berlin", "2027-10-31T01:10Z")[0], "11-01 02:30 CET");
    assert_eq!(runs("@daily", "America/Havana", "2027-03-13T12:00Z")[0], "03-14 01:00 CDT");
}

#[test]
fn days_follow_the_rules_of_cron() {
    let days = |cron| runs(cron, "UTC", "2027-01-02T00:00Z").map(|run| run[..5].to_owned());
    assert_eq!(days("0 0 13 * fri"), ["01-08", "01-13", "01-15"]);
    assert_eq!(days("0 0 31 * *"), ["01-31", "03-31", "05-31"]);
    assert_eq!(days("0 0 L * *"), ["01-31", "02-28", "03-31"]);
    assert_eq!(days("0 0 29 2 *"), ["02-29"; 3]);
    assert_eq!(days("0 0 * * SAT-SUN"), ["01-03", "01-09", "01-10"]);
    for sunday in ["0 0 * * 0", "0 0 * * 7", "@weekly"] {
        assert_eq!(days(sunday), ["01-03", "01-10", "01-17"]);
    }
}

#[test]
fn a_day_field_that_begins_with_a_star_makes_both_apply_unless_the_schedule_is_older() {
    let days = |timing: &Timing| runs_of(timing, "UTC", "2027-01-02T00:00Z").map(|run| run[..5].to_owned());
    for (typed, expected) in [
        ("0 0 */2 * MON", ["01-11", "01-25", "02-01"]),
        ("0 0 1-7 * */7", ["01-03", "02-07", "03-07"]),
        ("0 0 1-31/2 * MON", ["01-03", "01-04", "01-05"]),
        ("0 0 */10 * *", ["01-11", "01-21", "01-31"]),
        ("0 0 * * */3", ["01-03", "01-06", "01-09"]),
    ] {
        let timing = Timing::cron(typed);
        assert_eq!(days(&timing), expected, "{typed}");
        assert_eq!(timing.to_string(), typed);
    }
    let stored = Timing::Cron("0 0 */2 * MON".into());
    assert_eq!(days(&stored), ["01-03", "01-04", "01-05"]);
    assert_eq!(stored.to_string(), "0 0 */2 * MON on days that match either day field");
}

#[test]
fn an_invalid_expression_names_its_mistake() {
    for (cron, expected) in [
        ("", "and has 0"),
        ("0 0 2 * * *", "and has 6"),
        ("60 * * * *", "\"60\" is not a valid minute"),
        ("*/0 * * * *", "valid minute"),
        ("0 22-3 * * *", "valid hour"),
        ("0 0 0 * *", "valid day"),
        ("0 0 * MON *", "valid month"),
        ("0 0 * * 99999999999999999999", "valid weekday"),
        ("0 0 30 2 *", "never run"),
        ("@reboot", "use @hourly"),
        ("0 0 * * \u{1b}", "printable"),
    ] {
        let error = Timing::Cron(cron.into()).next(&Zone::default(), 0, 0).expect_err(cron).to_string();
        assert!(error.contains(expected), "{error}");
    }
    for zone in ["", "Mars/Olympus", "../UTC", "localtime", "Etc/Unknown"] {
        assert!(Zone::named(zone).is_err(), "{zone}");
    }
}

/// A peer can send any expression, and a panic would end the API.
#[test]
fn odd_expressions_are_refused_or_lead_to_a_later_time() {
    let parts = ["", "*", "0", "1", "7", "59", "255", "65535", "L", "W", "#", "?", "+", "SUN"];
    let now = at("2027-01-01T00:00Z");
    for (position, joint) in (0..5).flat_map(|position| ["", "-", "/", ",", "#"].map(|joint| (position, joint))) {
        for field in parts.iter().flat_map(|left| parts.map(|right| format!("{left}{joint}{right}"))) {
            let mut fields = ["*"; 5];
            fields[position] = &field;
            let next = Timing::Cron(fields.join(" ")).next(&Zone::default(), now, now);
            assert!(next.ok().is_none_or(|next| next > now && next % 60 == 0), "{fields:?}");
        }
    }
}

#[test]
fn retention_keeps_the_newest_copy_of_each_local_period() {
    let zone = Zone::named("Asia/Kolkata").unwrap();
    let keep = Retention { last: 2, hourly: 3, daily: 2, weekly: 3, monthly: 3, yearly: 0, lock: None };
    // Expiring after every run must leave what one decision over all runs would.
    let mut copies = Vec::new();
    for time in (at("2026-10-01T00:00+05:30")..=at("2027-01-06T10:20+05:30")).step_by(1200) {
        copies.insert(0, time);
        let mut keeps = keep.keeps(&zone, copies.clone()).into_iter();
        copies.retain(|_| keeps.next().unwrap());
    }
    let kept: Vec<String> = copies.iter().map(|time| zone.format(*time)[5..16].to_owned()).collect();
    let today = ["10:20", "10:00", "09:40", "08:40"].map(|time| format!("01-06 {time}"));
    let earlier = ["01-05", "01-03", "12-31", "12-27", "11-30"].map(|day| format!("{day} 23:40"));
    assert_eq!(kept, [&today[..], &earlier[..]].concat());
}

#[test]
fn a_metadata_schedule_recognises_only_its_own_files() {
    let target = Target::Metadata { directory: "/b".into() };
    let own = Schedule::new(ScheduleId(1), "a-b".parse().unwrap(), target, policy(Action::Backup, 1), 0).unwrap();
    let file = own.file_name(86_401);
    assert_eq!(file, "a-b-19700102T000001Z-0000000000000001.mds");
    assert_eq!([own.run_of_file(&file), own.run_of_file(&format!("{file}.kept"))], [Some(86_401), None]);
    assert_eq!(Schedule { id: ScheduleId(2), ..own }.run_of_file(&file), None);
}
