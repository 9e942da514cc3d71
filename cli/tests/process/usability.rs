//! The command line as people use it: colour, progress bars, completion, space reports and generated documentation.

use ashlar_test_kit::{Cluster, MIB, binary, freeze, missing, run, run_ok, signal, wait_until, words};
use rustix::process::Signal;
use serde_json::json;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Runs a shell command in a pseudo-terminal and returns everything that it wrote. `$ASHLAR` is the binary.
fn on_terminal(cluster: &Cluster, line: &str) -> String {
    let mut script = Command::new("script");
    script.args(["--quiet", "--command", line, "/dev/null"]).current_dir(cluster.dir()).env_clear();
    run_ok(script.env("TERM", "xterm").env("ASHLAR", binary()).env("ASHLAR_CLUSTER", cluster.dir()))
}

fn complete(cluster: &Cluster, line: &str) -> Vec<String> {
    let ran = cluster.run(&words(&format!("complete -- ashlar {line}")));
    assert!(ran.ok && ran.stderr.is_empty(), "{line}: {ran:?}");
    ran.stdout.lines().filter_map(|line| line.split('\t').next()).map(str::to_owned).collect()
}

#[test]
fn the_command_reference_is_current() {
    let page = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/cli.md"))
        .expect("readable");
    let generated = Cluster::nothing().ok(&["generate", "reference"]);
    assert!(page == generated, "run `ashlar generate reference > docs/reference/cli.md`");
}

#[test]
fn the_manual_pages_format_without_warnings() {
    if missing("the_manual_pages_format_without_warnings", &["groff"]) {
        return;
    }
    let cluster = Cluster::nothing();
    let pages = cluster.dir().join("man1");
    run_ok(cluster.command(&["generate", "man"]).arg(&pages));
    assert!(pages.join("ashlar-snapshot-group-create.1").exists() && !pages.join("ashlar-generate.1").exists());
    for page in std::fs::read_dir(pages).expect("created") {
        let ran = run(Command::new("groff").args(words("-man -ww -Tascii -P-cbou")).arg(page.expect("listed").path()));
        assert!(ran.ok && ran.stderr.is_empty() && ran.stdout.contains("EXAMPLES"), "{ran:?}");
    }
}

#[test]
fn the_exit_status_tells_failures_from_usage_errors() {
    let cluster = Cluster::nothing();
    for (line, status, text) in [
        ("--version", 0, " (commit "),
        ("--help", 0, "\nMonitoring:\n"),
        ("help volume ls", 0, "Examples:"),
        ("df", 1, "ashlar: "),
        ("volume", 2, "Examples:"),
        ("volume craete", 2, "try 'create'"),
    ] {
        let ran = cluster.run(&words(line));
        assert_eq!(ran.status, format!("exit status: {status}"), "{line}");
        assert!(if ran.ok { &ran.stdout } else { &ran.stderr }.contains(text), "{line}: {ran:?}");
    }
}

#[test]
fn colour_and_progress_appear_only_on_a_terminal() {
    if missing("colour_and_progress_appear_only_on_a_terminal", &["script"]) {
        return;
    }
    let cluster = Cluster::up(&["--osds", "1"]);
    for line in ["--help", "status", "pool ls", "volume show absent"] {
        assert!(on_terminal(&cluster, &format!("\"$ASHLAR\" {line}")).contains("\x1b[0m"), "{line}");
        for plain in [format!("NO_COLOR=1 \"$ASHLAR\" {line}"), format!("\"$ASHLAR\" {line} 2>&1 | cat")] {
            let text = on_terminal(&cluster, &plain);
            assert!(!text.is_empty() && !text.contains('\x1b'), "{plain}: {text:?}");
        }
    }
    std::fs::write(cluster.dir().join("image"), vec![7; 1 << 20]).expect("written");
    for (line, bar) in [
        ("volume import image v$N", "importing v1 ["),
        ("volume export v1 copy$N", "exporting v1 ["),
        ("scrub --wait", "scrubbing ["),
    ] {
        let drawn = on_terminal(&cluster, &format!("N=1; \"$ASHLAR\" {line}"));
        assert!(drawn.contains(bar), "{drawn:?}");
        assert_eq!(on_terminal(&cluster, &format!("N=2; \"$ASHLAR\" {line} 2>&1 >/dev/null | cat")), "");
    }
}

#[test]
fn used_and_provisioned_space_is_listed_even_while_osds_are_down() {
    let cluster = Cluster::up(&["--ec", "2+1"]);
    std::fs::write(cluster.dir().join("image"), vec![7; 1 << 20]).expect("written");
    cluster.ok_line("pool create triple --replicas 3");
    cluster.ok_line("volume create coded --size 64MiB");
    run_ok(cluster.command(&words("volume import image db --size 8MiB --pool triple")).current_dir(cluster.dir()));
    let listed = || cluster.json(&["volume", "ls"]);
    wait_until("the usage is not reported", Duration::from_secs(60), || {
        let volumes = listed();
        if volumes[1]["used"] == 3 * MIB { Ok(()) } else { Err(volumes.to_string()) }
    });
    let (volumes, usage) = (listed(), cluster.json(&["df"]));
    for (index, used, provisioned) in [(0, 0, 96 * MIB), (1, 3 * MIB, 24 * MIB)] {
        for row in [&volumes[index], &usage["pools"][index]] {
            assert_eq!((&row["used"], &row["provisioned"]), (&json!(used), &json!(provisioned)), "{row}");
        }
    }
    assert_eq!(usage["pools"][1]["stored"], MIB);
    assert_eq!(cluster.json(&["status"])["space"]["pools"][1]["stored"], MIB);

    cluster.ok_line("osd kill 2");
    cluster.ok_line("osd kill 3");
    cluster.wait_for("the OSDs are still counted", Duration::from_secs(60), &["df"], |now| {
        now["osds_not_counted"] == json!([2, 3])
    });
    assert_eq!(cluster.json(&["df"])["capacity"], usage["capacity"].as_u64().expect("bytes") / 3);
    assert!(cluster.ok(&["volume", "ls"]).contains(" 24MiB\n"));
}

#[test]
fn names_are_completed_from_the_selected_cluster() {
    let cluster = Cluster::up(&["--osds", "1"]);
    for line in ["volume create db --size 1MiB", "volume create web --size 1MiB", "snapshot create db@monday"] {
        cluster.ok_line(line);
    }
    for (line, expected) in [
        ("vol", &["volume"][..]),
        ("gen", &[]),
        ("status --a", &[]),
        ("volume rm ", &["db", "web"]),
        ("volume create ", &[]),
        ("volume create v --pool=d", &["--pool=default"]),
        ("pool show ", &["default"]),
        ("osd out ", &["osd.1"]),
        ("scrub --osd 1", &["1"]),
        ("host add ", &[]),
        ("volume detach db --gateway g", &["gateway.1"]),
        ("volume attach db@", &["db@monday"]),
        ("volume clone ", &["db@monday"]),
        ("snapshot revert d", &["db@monday"]),
        ("snapshot group create g --volumes db,w", &["db,web"]),
        ("volume import ", &[":files"]),
        ("volume import --res", &["--resume"]),
        ("--api volume show ", &[]),
    ] {
        assert_eq!(complete(&cluster, line), expected, "{line}");
    }
    let osds = cluster.json(&["osd", "list"]);
    let host = osds[0]["host"].as_str().expect("a name").to_owned();
    for line in ["host maintenance enter ", "host revoke ", "what-if --lose-host "] {
        assert!(complete(&cluster, line).contains(&host), "{line}");
    }
    assert_eq!(complete(&Cluster::nothing(), &format!("--cluster {} volume show w", cluster.dir().display())), ["web"]);

    let split_by_bash = r#"eval "$("$0" completion bash)"
        COMP_LINE='ashlar volume attach db@m' COMP_POINT=25 COMP_WORDS=(ashlar volume attach db @ m) COMP_CWORD=5
        _ashlar "$0" @m; echo "${COMPREPLY[@]}""#;
    let reply =
        run_ok(Command::new("bash").args(["-c", split_by_bash]).arg(binary()).env("ASHLAR_CLUSTER", cluster.dir()));
    assert_eq!(reply, "@monday\n");

    let unresponsive = TcpListener::bind("127.0.0.1:0").expect("bound");
    let address = unresponsive.local_addr().expect("bound");
    assert!(complete(&cluster, &format!("volume show --cluster={address} ")).is_empty());
    cluster.ok(&["down"]);
    assert!(complete(&cluster, "volume show ").is_empty());
}

#[test]
fn a_slow_command_says_what_it_waits_for_and_what_an_interruption_leaves() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let ran = cluster.run(&words("volume create v --size 32MiB --provision eager --rate 4MiB --json"));
    assert!(ran.ok && ran.stdout.starts_with('{'), "{ran:?}");
    assert_eq!(ran.stderr.matches("If you interrupt this command, the job continues").count(), 1, "{ran:?}");

    let (osd, mut attempt) = (cluster.pid("osd.1").expect("it runs"), 0);
    // The snapshot is refused at once if the OSD is already known to be down.
    wait_until("the snapshot did not wait", Duration::from_secs(180), || {
        attempt += 1;
        cluster.wait_healthy();
        freeze(osd);
        let ran = cluster.run(&words(&format!("snapshot create v@s{attempt} --thin-snapshots --timeout 5")));
        signal(osd, Signal::CONT);
        ran.stderr.contains("Interrupting this command undoes nothing").then_some(()).ok_or(ran.stderr)
    });
    wait_until("the snapshot is not completed without its command", Duration::from_secs(90), || {
        let state = cluster.json_line(&format!("snapshot show v@s{attempt}"))["state"].clone();
        (state == "available").then_some(()).ok_or(state.to_string())
    });
}
