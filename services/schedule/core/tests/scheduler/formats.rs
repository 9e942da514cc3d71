//! Pins the names under which schedules and their log entries are stored. Never edit these texts; add new ones.

use ashlar_schedule_types::protection::{Entry, Summary};
use ashlar_schedule_types::{Schedule, Target};
use ashlar_types::control::ControlRequest;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

fn assert_stable<T: Serialize + DeserializeOwned>(text: &str) {
    let written = serde_json::to_value(serde_json::from_str::<T>(text).unwrap()).unwrap();
    assert_eq!(written, serde_json::from_str::<Value>(text).unwrap());
}

#[test]
fn stored_names_do_not_change() {
    assert_stable::<Schedule>(
        r#"{"id": 7, "name": "s.east", "target": {"mirrored": {"group": "g", "volumes": [1]}},
        "policy": {"action": "backup", "timing": {"cron": "@daily"}, "zone": "UTC", "paused": true,
            "keep": {"last": 1, "hourly": 2, "daily": 3, "weekly": 4, "monthly": 5}},
        "origin": {"peer": "east", "note": "schedules/1", "received": {"action": "snapshot", "timing": {"every": 60},
            "zone": "UTC", "paused": false, "keep": {"last": 1, "hourly": 0, "daily": 0, "weekly": 0, "monthly": 0}}},
        "progress": {"next_at": 9, "planned_at": 5, "succeeded_at": 2,
            "run": {"started_at": 5, "is_active": false, "retries": 1, "retry_at": 8},
            "last": {"started_at": 5, "finished_at": 6, "created": 1, "unchanged": 2, "skipped": 3, "failed": 1,
                "expired": 4, "failures": [{"subject": "volume v", "reason": "why"}], "file": "h:/f"}}}"#,
    );
    assert_stable::<Vec<Target>>(
        r#"[{"volumes": {"group": null, "members": [{"id": 1, "name": "v"}]}}, {"pool": {"id": 1, "name": "p"}},
        {"label": {"key": "k", "value": "v"}}, {"metadata": {"directory": "/d"}}]"#,
    );
    assert_stable::<Vec<ControlRequest>>(
        r#"[{"ScheduledCreate": {"run": {"s": 7, "t": 5}, "name": "n", "volumes": [1], "taken_at": 6}},
        {"ScheduledExpire": {"schedule": 7, "snapshots": [[1, 2]]}}]"#,
    );
}

#[test]
fn the_names_of_level_6_do_not_change() {
    assert_stable::<Schedule>(
        r#"{"id": 7, "name": "s", "origin": null,
        "target": {"volumes": {"group": null, "members": [{"id": 1, "name": "v", "former": ["u"]}]}},
        "policy": {"action": "backup", "timing": {"every": 60}, "zone": "UTC", "paused": false, "verify": 0,
            "keep": {"last": 1, "hourly": 2, "daily": 3, "weekly": 4, "monthly": 5, "yearly": 6}},
        "progress": {"next_at": 9, "planned_at": 5, "succeeded_at": null, "run": null, "last": null,
            "is_requested": true}}"#,
    );
    assert_stable::<Target>(r#"{"labels": {"all": [{"key": "k", "value": "v"}, {"key": "l", "value": null}]}}"#);
    assert_stable::<Entry>(
        r#"{"snapshot_schedule": {"name": "s"}, "backup_schedule": {"name": "b", "ended_at": 1}, "mirror": {"name": "p"},
        "backup_at": 2, "verified": {"data_at": 3, "checked_at": 4}, "damaged_at": 5, "gone": "repository"}"#,
    );
    assert_stable::<Summary>(
        r#"{"covered": 1, "with_backup": 2, "with_verified_backup": 3, "with_mirror_point": 4, "lost": 5, "reported": 6,
        "losses": [{"subject": "v", "reason": "why"}], "ineffective": {"s": {"subject": "label k", "reason": "why"}}}"#,
    );
}

const TIERING: &str = r#"{"id": 7, "name": "s", "origin": null, "target": {"pools": {"ids": [1, 2]}},
    "policy": {"action": "migration", "timing": {"every": 60}, "zone": "UTC", "paused": false,
        "keep": {"last": 0, "hourly": 0, "daily": 0, "weekly": 0, "monthly": 0},
        "tiering": {"fast": {"id": 1, "name": "p"}, "cheap": {"id": 2, "name": "q"}, "idle_seconds": 600,
            "moves_max": 2, "rate": null}},
    "progress": {"next_at": 9, "planned_at": 5, "succeeded_at": 6, "run": null,
        "timeline": {"read_at": 5, "checkpoints": [{"age": 1, "revision": 2, "next_volume": 3}]},
        "last": {"started_at": 5, "finished_at": 6, "created": 0, "unchanged": 2, "skipped": 3, "failed": 0,
            "expired": 0, "failures": [], "file": null, "moves": {"to_cheap": 1, "to_fast": 2, "waiting": 3}}}}"#;

#[test]
fn the_names_of_tiering_do_not_change() {
    assert_stable::<Schedule>(TIERING);
}
