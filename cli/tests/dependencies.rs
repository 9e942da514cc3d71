//! The direction of dependencies (docs/architecture.md): cores never see shells, front ends know nothing of the cluster, and only
//! the top may depend on everything. A new edge is a decision: add it here in its own commit, and say why.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

/// What each package may depend on, of this workspace. `dev` edges are for tests only.
const ALLOWED: &[(&str, &[&str], &[&str])] = &[
    ("ashlar-types", &[], &[]),
    // Both daemons that store data keep a reserve file on their host.
    ("ashlar-host-space", &["ashlar-types"], &[]),
    ("ashlar-spare-cores", &["ashlar-types"], &[]),
    ("ashlar-wire", &["ashlar-types"], &[]),
    ("ashlar-trust", &["ashlar-system", "ashlar-types"], &[]),
    ("ashlar-wire-control", &["ashlar-trust", "ashlar-types"], &[]),
    // Every crate that changes the cluster shares these procedures, so they depend on nothing above the protocol.
    ("ashlar-ops", &["ashlar-trust", "ashlar-types", "ashlar-wire-control"], &[]),
    // Both APIs, schedules and mirrors run their background work through this.
    ("ashlar-runner", &["ashlar-types", "ashlar-wire-control"], &[]),
    // The command line and the dashboard show the same names and sentences.
    ("ashlar-display", &["ashlar-types", "ashlar-wire-control"], &[]),
    ("ashlar-health", &["ashlar-schedule-types", "ashlar-trust", "ashlar-types", "ashlar-wire-control"], &[]),
    // Every daemon serves metrics and reports to the metadata service.
    ("ashlar-metrics", &["ashlar-types", "ashlar-wire-control"], &[]),
    // Sends the health report with tenants' names in it, and keeps one small file on the API's host.
    (
        "ashlar-notify",
        &[
            "ashlar-display",
            "ashlar-health",
            "ashlar-http-client",
            "ashlar-runner",
            "ashlar-system",
            "ashlar-trust",
            "ashlar-types",
            "ashlar-wire-control",
        ],
        &[],
    ),
    // A simulated disk for crash tests drives the store through the same interface as the simulator does.
    ("ashlar-osd-core", &["ashlar-types", "ashlar-wire"], &["ashlar-sim-disk"]),
    (
        "ashlar-osd",
        &[
            "ashlar-host-space",
            "ashlar-metrics",
            "ashlar-osd-core",
            "ashlar-spare-cores",
            "ashlar-trust",
            "ashlar-types",
            "ashlar-wire",
            "ashlar-wire-control",
        ],
        &["ashlar-client"],
    ),
    ("ashlar-mds-core", &["ashlar-types", "ashlar-wire"], &[]),
    (
        "ashlar-mds",
        &[
            "ashlar-health",
            "ashlar-host-space",
            "ashlar-kms",
            "ashlar-mds-core",
            "ashlar-metrics",
            "ashlar-schedule-types",
            "ashlar-seal",
            "ashlar-trust",
            "ashlar-types",
            "ashlar-wire",
            "ashlar-wire-control",
        ],
        &["ashlar-powerloss"],
    ),
    // A clone's parent can be an NBD export, and the protocol's messages are defined once, in its front end.
    (
        "ashlar-client",
        &[
            "ashlar-driver-nbd",
            "ashlar-spare-cores",
            "ashlar-trust",
            "ashlar-types",
            "ashlar-wire",
            "ashlar-wire-control",
        ],
        &[],
    ),
    ("ashlar-driver-nbd", &["ashlar-types"], &["ashlar-memory-disk"]),
    ("ashlar-driver-iscsi", &["ashlar-types"], &["ashlar-memory-disk"]),
    ("ashlar-driver-nvme", &["ashlar-types"], &["ashlar-memory-disk"]),
    ("ashlar-driver-ublk", &["ashlar-types"], &[]),
    // Its cost is measured beside that of NBD.
    ("ashlar-driver-vhost", &["ashlar-types"], &["ashlar-driver-nbd", "ashlar-guest", "ashlar-memory-disk"]),
    // Connects the front ends to the cluster. Its tests run a metadata node in their own process.
    (
        "ashlar-gateway",
        &[
            "ashlar-client",
            "ashlar-driver-iscsi",
            "ashlar-driver-nbd",
            "ashlar-driver-nvme",
            "ashlar-driver-ublk",
            "ashlar-driver-vhost",
            "ashlar-metrics",
            "ashlar-ops",
            "ashlar-system",
            "ashlar-trust",
            "ashlar-types",
            "ashlar-wire-control",
        ],
        &["ashlar-mds"],
    ),
    // Keeps its peers in records. Its tests run metadata nodes in their own process.
    ("ashlar-mirror-link", &["ashlar-trust", "ashlar-types", "ashlar-wire-control"], &["ashlar-mds"]),
    ("ashlar-mirror-core", &["ashlar-types"], &[]),
    // The shell of the mirroring protocol reads and writes volumes as any client does. The health model says how much a pool can store.
    (
        "ashlar-mirror",
        &[
            "ashlar-client",
            "ashlar-health",
            "ashlar-mirror-core",
            "ashlar-mirror-link",
            "ashlar-ops",
            "ashlar-runner",
            "ashlar-types",
            "ashlar-wire-control",
        ],
        &[],
    ),
    ("ashlar-images", &["ashlar-client", "ashlar-types"], &[]),
    // Asks the metadata service as any client does; its tests have the service's state machine in their own process.
    // The free space of its pools is the figure of `ashlar df`.
    (
        "ashlar-volume-api",
        &[
            "ashlar-backup",
            "ashlar-client",
            "ashlar-health",
            "ashlar-http-client",
            "ashlar-images",
            "ashlar-mirror-core",
            "ashlar-ops",
            "ashlar-runner",
            "ashlar-trust",
            "ashlar-types",
            "ashlar-wire-control",
        ],
        &["ashlar-mds-core"],
    ),
    // Changes tenants' volumes through the volume API, and reads the gateways' reports of their clients.
    (
        "ashlar-admin-api",
        &[
            "ashlar-backup",
            "ashlar-display",
            "ashlar-gateway",
            "ashlar-health",
            "ashlar-metrics",
            "ashlar-mirror",
            "ashlar-mirror-core",
            "ashlar-mirror-link",
            "ashlar-notify",
            "ashlar-ops",
            "ashlar-protect",
            "ashlar-runner",
            "ashlar-schedule-core",
            "ashlar-schedule-types",
            "ashlar-system",
            "ashlar-trust",
            "ashlar-types",
            "ashlar-upgrade",
            "ashlar-volume-api",
            "ashlar-wire-control",
        ],
        &[],
    ),
    ("ashlar-http-client", &[], &[]),
    // Metadata nodes encrypt their backups as repositories do, and must not link the backup engine.
    ("ashlar-seal", &["ashlar-system"], &[]),
    // Metadata nodes and the command line both use the stores of master keys.
    ("ashlar-kms", &["ashlar-http-client", "ashlar-seal", "ashlar-system", "ashlar-types"], &[]),
    // One backup engine serves the volume API, schedules and the command line.
    (
        "ashlar-backup",
        &[
            "ashlar-client",
            "ashlar-http-client",
            "ashlar-ops",
            "ashlar-seal",
            "ashlar-system",
            "ashlar-trust",
            "ashlar-types",
            "ashlar-wire-control",
        ],
        &["ashlar-memory-disk"],
    ),
    // Health checks and metadata nodes read schedules, and must not link the client or the backup engine.
    ("ashlar-schedule-types", &["ashlar-types"], &[]),
    // Uses only the parts of the control protocol that do no I/O: unpacking replies, and paging through records.
    ("ashlar-schedule-core", &["ashlar-schedule-types", "ashlar-types", "ashlar-wire-control"], &["ashlar-mds-core"]),
    (
        "ashlar-schedule",
        &[
            "ashlar-backup",
            "ashlar-client",
            "ashlar-health",
            "ashlar-runner",
            "ashlar-schedule-core",
            "ashlar-schedule-types",
            "ashlar-trust",
            "ashlar-types",
            "ashlar-wire-control",
        ],
        &[],
    ),
    // The command line and the dashboard share these procedures, each of which joins several services.
    (
        "ashlar-protect",
        &[
            "ashlar-backup",
            "ashlar-health",
            "ashlar-mirror",
            "ashlar-mirror-core",
            "ashlar-mirror-link",
            "ashlar-ops",
            "ashlar-schedule",
            "ashlar-schedule-core",
            "ashlar-schedule-types",
            "ashlar-trust",
            "ashlar-types",
            "ashlar-wire-control",
        ],
        &[],
    ),
    // The command line, the dashboard and the agents share the rolling upgrade.
    ("ashlar-upgrade", &["ashlar-health", "ashlar-trust", "ashlar-types", "ashlar-wire-control"], &[]),
    // Tenants know the volume API only by its HTTP interface.
    ("ashlar-tenant", &["ashlar-http-client", "ashlar-types"], &[]),
    ("ashlar-csi", &["ashlar-system", "ashlar-tenant", "ashlar-types"], &[]),
    // Every package that reads a secret or replaces a file does so through this.
    ("ashlar-system", &[], &[]),
    // Hosts both APIs, mirrors and schedules in one process.
    (
        "ashlar-api-daemon",
        &[
            "ashlar-admin-api",
            "ashlar-driver-nbd",
            "ashlar-gateway",
            "ashlar-http-client",
            "ashlar-metrics",
            "ashlar-mirror",
            "ashlar-mirror-link",
            "ashlar-notify",
            "ashlar-ops",
            "ashlar-protect",
            "ashlar-schedule",
            "ashlar-system",
            "ashlar-trust",
            "ashlar-types",
            "ashlar-volume-api",
            "ashlar-wire-control",
        ],
        &[],
    ),
    // Reads every daemon's configuration, and prepares disks and data directories. As root, it creates ublk devices.
    (
        "ashlar-deploy",
        &[
            "ashlar-admin-api",
            "ashlar-api-daemon",
            "ashlar-csi",
            "ashlar-driver-ublk",
            "ashlar-gateway",
            "ashlar-health",
            "ashlar-host-space",
            "ashlar-http-client",
            "ashlar-mds",
            "ashlar-mirror-link",
            "ashlar-ops",
            "ashlar-osd",
            "ashlar-osd-core",
            "ashlar-runner",
            "ashlar-system",
            "ashlar-trust",
            "ashlar-types",
            "ashlar-upgrade",
            "ashlar-volume-api",
            "ashlar-wire-control",
        ],
        &[],
    ),
    // Judges a real cluster with the simulator's linearizability checker, and talks to the agents that deployment runs.
    (
        "ashlar-checker",
        &[
            "ashlar-deploy",
            "ashlar-driver-nbd",
            "ashlar-history",
            "ashlar-trust",
            "ashlar-types",
            "ashlar-wire-control",
        ],
        &["ashlar-osd-core"],
    ),
    ("ashlar-sim-disk", &["ashlar-osd-core", "ashlar-types"], &[]),
    ("ashlar-history", &["ashlar-types"], &[]),
    ("ashlar-mirror-sim", &["ashlar-mds-core", "ashlar-mirror-core", "ashlar-types"], &[]),
    ("ashlar-memory-disk", &["ashlar-types"], &[]),
    ("ashlar-guest", &[], &[]),
    // Its iSCSI initiator uses the headers that the front end defines.
    ("ashlar-test-kit", &["ashlar-driver-iscsi", "ashlar-types"], &[]),
    ("ashlar-powerloss", &["ashlar-sim-disk", "ashlar-types"], &[]),
    (FEATURES, &[], &[]),
];

/// The package that unifies features. It is a dev-dependency of all others.
const FEATURES: &str = "ashlar-features";

/// May depend on everything below; but not on each other, except for tests.
const TOP: &[&str] = &["ashlar", "ashlar-chaos", "ashlar-benches", "ashlar-fuzz"];

fn cargo(arguments: &str) -> String {
    let output = Command::new(env!("CARGO"))
        .args(arguments.split(' '))
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .expect("cargo runs, since it runs this test");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

fn workspace_packages() -> Vec<Value> {
    let metadata: Value =
        serde_json::from_str(&cargo("metadata --format-version 1 --no-deps --offline")).expect("JSON");
    metadata["packages"].as_array().expect("packages").clone()
}

#[test]
fn dependencies_point_down_only() {
    let packages = &workspace_packages();
    let allowed: BTreeMap<&str, (&[&str], &[&str])> =
        ALLOWED.iter().map(|(name, normal, dev)| (*name, (*normal, *dev))).collect();
    let ours: Vec<&str> = packages.iter().filter_map(|package| package["name"].as_str()).collect();
    let mut wrong = Vec::new();
    for package in packages {
        let name = package["name"].as_str().expect("a name");
        for dependency in package["dependencies"].as_array().expect("dependencies") {
            let on = dependency["name"].as_str().expect("a name");
            // A package may test itself with another set of features.
            if !ours.contains(&on) || on == name {
                continue;
            }
            let is_dev = dependency["kind"] == "dev";
            let is_allowed = match allowed.get(name) {
                _ if on == FEATURES => is_dev,
                Some((normal, dev)) => normal.contains(&on) || (is_dev && dev.contains(&on)),
                None if TOP.contains(&name) => !TOP.contains(&on) || is_dev,
                None => false,
            };
            if !is_allowed {
                let kind = if is_dev { " (for tests)" } else { "" };
                wrong.push(format!("{name} -> {on}{kind}"));
            }
        }
    }
    assert!(wrong.is_empty(), "edges that are not in {}: {wrong:#?}", file!());
}

#[test]
fn the_product_is_built_without_the_simulator_and_its_planted_bugs() {
    let tree = cargo("tree --offline --package ashlar --edges normal --prefix none --format {p}[{f}]");
    let osd = tree.lines().find(|line| line.starts_with("ashlar-osd-core ")).expect("the product has an OSD");
    assert!(!osd.contains("plants") && !tree.contains("ashlar-chaos "), "{tree}");
}

#[test]
fn packages_are_optimised_fully() {
    let manifest: toml::Table = include_str!("../../Cargo.toml").parse().expect("TOML");
    let packages = |profile: &str| manifest["profile"][profile]["package"].as_table().expect("a table");
    for (package, inherited) in packages("release") {
        let settings = packages("dist").get(package).unwrap_or(inherited);
        let is_enough = settings.get("opt-level").is_none_or(|level| level.as_integer() == Some(3));
        assert!(is_enough, "the profile dist inherits a low level for {package}");
    }
}

/// The third-party crates that a package names, and each feature that it enables in them.
fn third_party_features(package: &Value) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for dependency in package["dependencies"].as_array().expect("dependencies") {
        // No test build enables an optional dependency, such as the fuzzing engine.
        if dependency["path"].is_null() && dependency["optional"] == false {
            let table = if dependency["kind"] == "build" { "build-dependencies" } else { "dependencies" };
            let name = format!("[{table}] {} {}", dependency["name"], dependency["req"]);
            let features = dependency["features"].as_array().expect("features");
            found.extend(features.iter().map(|feature| format!("{name} with {feature}")));
            found.insert(name);
        }
    }
    found
}

#[test]
fn the_tests_of_one_package_build_their_dependencies_as_the_workspace_does() {
    let (unifier, others): (Vec<_>, Vec<_>) =
        workspace_packages().into_iter().partition(|package| package["name"] == FEATURES);
    for package in &others {
        let dependencies = package["dependencies"].as_array().expect("dependencies");
        assert!(dependencies.iter().any(|on| on["name"] == FEATURES), "{} lacks {FEATURES}", package["name"]);
    }
    let used: BTreeSet<String> = others.iter().flat_map(third_party_features).collect();
    let listed = third_party_features(&unifier[0]);
    let wrong: Vec<_> = used.symmetric_difference(&listed).collect();
    assert!(wrong.is_empty(), "missing from .ci/features/Cargo.toml, or used by nothing else: {wrong:#?}");
}
