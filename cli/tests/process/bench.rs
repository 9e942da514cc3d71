//! `ashlar bench` measures with volumes of its own, and leaves nothing behind.

use ashlar_test_kit::{Cluster, wait_until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::process::Stdio;
use std::time::Duration;

const SHORT: [&str; 7] = ["bench", "--seconds", "1", "--size", "16MiB", "--jobs", "2"];

fn volumes(cluster: &Cluster) -> Vec<Value> {
    let listed = cluster.json(&["volume", "list"]);
    listed.as_array().unwrap_or_else(|| panic!("{listed}")).iter().map(|volume| volume["name"].clone()).collect()
}

#[test]
fn it_measures_the_cluster_and_the_network_over_tls_and_needs_force_beside_other_clients() {
    let cluster = Cluster::up(&[]);
    cluster.ok(&["data-path", "tls", "on"]);
    cluster.ok(&["volume", "create", "db", "--size", "8MiB"]);
    cluster.attach(&["db"]);
    cluster.refuses(&SHORT, "volume db is attached");
    let report = cluster.json(&[&SHORT[..], &["--force"]].concat());
    let tests = report["tests"].as_array().unwrap();
    assert_eq!((tests.len(), &report["size"]), (6, &Value::from(16 << 20)), "{report}");
    for test in tests {
        for figures in [&test["cluster"], &test["network"]] {
            assert!(
                figures["requests"].as_u64() > Some(0) && figures["mean_microseconds"].as_f64() > Some(0.0),
                "{test}"
            );
        }
        assert!(test["limit"]["part"].is_string(), "{test}");
    }
    let written = tests.iter().filter(|test| test["operation"] == "write").map(|test| &test["cluster"]["requests"]);
    let written: u64 = written.map(|count| count.as_u64().unwrap()).sum();
    let counted = cluster.json(&["perf"])["cluster"]["write"]["count"].as_u64().unwrap();
    assert!(counted >= written, "the OSDs have seen {counted} of {written} writes");
    assert_eq!(volumes(&cluster), ["db"]);
}

#[test]
fn it_deletes_its_volumes_when_it_is_refused_or_interrupted() {
    let cluster = Cluster::up(&[]);
    cluster.refuses(&["bench", "--size", "1MiB", "--jobs", "1"], "at least 4MiB");
    cluster.refuses(&["bench", "--pool", "absent"], "absent");
    cluster.refuses(&["bench", "--size", "1TiB"], "give a smaller --size");
    assert_eq!(volumes(&cluster), Vec::<Value>::new());

    let running =
        cluster.command(&["bench", "--seconds", "600", "--size", "8MiB"]).stderr(Stdio::piped()).spawn().unwrap();
    wait_until("no volume appears", Duration::from_secs(60), || {
        volumes(&cluster).pop().map(drop).ok_or_else(String::new)
    });
    kill_process(Pid::from_child(&running), Signal::INT).unwrap();
    let ended = running.wait_with_output().unwrap();
    assert!(!ended.status.success() && String::from_utf8_lossy(&ended.stderr).contains("interrupted"), "{ended:?}");
    assert_eq!(volumes(&cluster), Vec::<Value>::new());
}
