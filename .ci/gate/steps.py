"""Every step of `./check`. A new slow suite is one more entry in `heavy_steps` or `requested_steps`."""

import os
from dataclasses import dataclass
from pathlib import Path

from .model import Files, Step, Tier
from .parts import API_DAEMON, GATEWAY, PRODUCT, STORAGE, SUITE_SUPPORT, VOLUME_API
from .split import split
from .stacks import stack_steps

CARGO = ("--locked", "--profile", "ci")
FUZZ_TARGETS = "--features=ashlar-fuzz/targets"

SIMULATOR = Files(packages=("ashlar-chaos",))
SIMULATOR_TESTS = SIMULATOR.plus("chaos/tests/", "chaos/seeds/")
CORES = {
    "ashlar-mds-core": "mds/core/",
    "ashlar-mirror-core": "services/mirror/core/",
    "ashlar-mirror-sim": "chaos/mirror/",
    "ashlar-notify": "monitoring/notify/",
    "ashlar-osd-core": "osd/core/",
    "ashlar-schedule-core": "services/schedule/core/",
    "ashlar-upgrade": "admin/upgrade/",
}
"""The packages whose tests drive models for minutes, with their directories."""
CORE_TESTS = Files((*CORES, "ashlar-sim-disk"), (*CORES.values(), ".config/")).plus(
    "docs/internals/formats.md", "docs/reference/combinations.md"
)
PROCESS_TESTS = PRODUCT | Files(("ashlar-guest", "ashlar-test-kit", "ashlar-powerloss"), ("cli/tests/", ".config/"))
CLUSTER_TESTS = STORAGE | GATEWAY | Files(("ashlar-test-kit", "ashlar-ops"), ("cli/tests/process/support/",))
"""What every slow process test watches."""
OPENSTACK_SUITE = Files(paths=("tests/openstack", "tests/openstack-clients/"))
OPENSTACK = PRODUCT | OPENSTACK_SUITE
RELEASE = PRODUCT.plus("tests/release/", "tests/csi_calls.py", "tests/polling.py")
STORED_DATA = RELEASE.plus("tests/stored/", "tests/isolation")
OLD_BINARIES = (".ci/old-binary", ".ci/releases")
PACKAGING = Files(paths=("packaging/", "integrations/", "tests/installation/", "README.md", "docs/guide/install.md"))
ARM64_TESTS = ("osd/core/tests/", "mds/core/tests/")
NEWCOMER = SUITE_SUPPORT.plus("docs/start/", "tests/proxmox/guest.s", "cli/tests/process/support/receivers.py")
MONITORING = SUITE_SUPPORT.plus("integrations/prometheus/", "integrations/grafana/", "tests/monitoring/")
MIRRORS = Files(("ashlar-mirror",), ("cli/src/commands/protect/mirror/", "cli/tests/process/mirrors"))
KEY_STORES = Files(("ashlar-kms",), ("lib/kms/tests/", "tests/kms/", "cli/tests/process/key_stores.rs"))
BENCHMARKS = Files(("ashlar-benches",))
BENCHMARK_RUNS = BENCHMARKS.plus(".ci/bench")
DASHBOARD = Files(
    paths=(
        "admin/dashboard/",
        "admin/api/openapi.json",
        "tests/dashboard",
        "docs/guide/dashboard.md",
        "docs/guide/sign-in.md",
        "packaging/manual/",
    )
)
CHART = PRODUCT.plus("tests/chart", "tests/isolation", "integrations/kubernetes/")
MANUAL = (PRODUCT | SUITE_SUPPORT).plus("README.md", "docs/")

PLANTS = "binary_id(ashlar-chaos::plants)"
PARTITIONS = "binary_id(ashlar::partitions)"
UPGRADE = "(binary_id(ashlar::process) & test(/^upgrade::/))"
HEALTH_FAULTS = "(binary_id(ashlar::process) & test(/^health_faults::/))"
TWO_SITES = "(binary_id(ashlar::process) & test(/^mirrors::flapping_link::/))"
STRETCHED = "(binary_id(ashlar::process) & test(/^hosts::sites::/))"
KEY_SERVERS = "(binary_id(ashlar-kms::servers) | binary_id(ashlar::process) & test(/^key_stores::/))"
NOTIFICATIONS = "(binary_id(ashlar::process) & test(/^hosts::notifications::|^notifications::a_problem_and_its_all/))"
LONG_SCENARIO_NAMES = (
    "erasure::an_outdated_member_saves_all_but_what_it_missed",
    "golden::a_thousand_clones",
    "iscsi_fight::who_was_preempted",
    "placement::a_pool_grows_with_its_cluster",
    "placement::a_volume_becomes_local",
)
LONG_SCENARIOS = f"(binary_id(ashlar::process) & test(/^({'|'.join(LONG_SCENARIO_NAMES)})/))"
OWN_STEPS = " | ".join(
    (PLANTS, TWO_SITES, STRETCHED, PARTITIONS, UPGRADE, HEALTH_FAULTS, KEY_SERVERS, NOTIFICATIONS, LONG_SCENARIOS)
)
"""The tests that are too slow for the gate's queue, or need other servers, and have a heavy step each."""
PROCESS = "binary_id(ashlar::process)"
SLOW_PROCESS_NAMES = (
    "admin_api::roles::every_route_admits",
    "api_kills::whoever_is_killed",
    "audit::a_tenants_entry_outlasts_a_flood",
    "iscsi::suite::libiscsis_suite",
    "snapshots::a_volume_of_1024_layers",
    "unattended::all_that_runs_in_the_background",
)
SLOW_PROCESS = f"(binary_id(ashlar::process) & test(/^({'|'.join(SLOW_PROCESS_NAMES)})/))"
OF_CORES = f"({' | '.join(f'package({name})' for name in CORES)})"
SAMPLE_NAMES = [line for line in Path(__file__).with_name("sample.txt").read_text().splitlines() if line[0] != "#"]
SAMPLE = f"({PROCESS} & test(/^({'|'.join(SAMPLE_NAMES)})$/))"

# Whole modules, so that a new test runs on erasure-coded pools unless it is named below.
CODED = (
    "bin|clients|clone_data|clones|crash|damaged|differences|discards|golden|groups|images|iscsi|jobs|migrations",
    "modes|provision|scrub|shrinks|snapshots|unattended|wipe_freed|wipes",
)
# The other tests of this module are about `up` and `down` themselves.
CODED_LIFECYCLE = "lifecycle::(down_keeps_data|everything_killed)"
NOT_CODED = (
    # Their modules have the same names as some that the coded runs select.
    "^csi::",
    # They check the messages of commands and write no block.
    "::mistakes_with_",
    # They kill the only OSD of their cluster.
    "_that_cannot_be_finished_",
    # Each of its two clusters has one OSD.
    "mirrors::migrations::both_sides",
    # They check who may log in, on a cluster of one OSD.
    "iscsi::defaults::",
    # They fill or revert a volume on a cluster of one OSD.
    "bin::(the_default_bin_gives_way|a_revert_and_a_forced_shrink)",
    # It fills a pool with one file, which would have to be `k` times as long.
    "images::what_cannot_be_imported",
    # It creates a pool of three replicas and counts on three OSDs.
    "provision::a_pool_promises",
    # They damage a replica of a block, or have only one. erasure.rs does that with shards.
    "scrub::a_damaged_block",
    "scrub::damage_that_no_copy",
)
CODED_SAMPLE = f"^(crash|discards|clone_data)::|^{CODED_LIFECYCLE}"
ENCRYPTED = "clients|clone_data|crash|differences|discards|iscsi|nbd_protocol|nvme|sectors|shrinks|snapshots|vhost"

SHORT_SEEDS = 20
GATE_SEEDS = 200
SIMULATOR_SLICES = 9
# Enough for the rarest pair of features to meet several times.
TOGETHER_SEEDS = 400
ENDURANCE_MINUTES = 30
SHORT_RUN_MINUTES = 2
# The first build of an earlier commit also compiles the older crates that it locks.
OLD_BUILD_SECONDS = 480
NEXTEST_PART = "--partition=count:"


@dataclass(frozen=True)
class Numbers:
    """How much the randomised steps do."""

    seeds: int = 2000
    first_seed: int = 0
    rounds: int = 1


def all_steps(numbers: Numbers) -> list[Step]:
    endurance = endurance_runs(numbers, Tier.ENDURANCE, "", ENDURANCE_MINUTES)
    return [*gate_steps(numbers), *heavy_steps(numbers), *endurance, arm64_step(), *requested_steps()]


def test_threads(per_core: float) -> str:
    """Most tests wait for daemons and timers, so more of them run at once than there are cores."""
    return f"--test-threads={min(8, max(2, int(per_core * len(os.sched_getaffinity(0)))))}"


def nextest(numbers: Numbers, tests: str, per_core: float = 1, package: str | None = None) -> tuple[str, ...]:
    profile = "long" if numbers.rounds > 1 else "default"
    rounds = f"ASHLAR_TEST_ROUNDS={numbers.rounds}"
    scope = ("--package", package) if package else ()
    return ("env", rounds, ".ci/nextest", *scope, f"--profile={profile}", test_threads(per_core), "-E", tests)


def package_step(numbers: Numbers, package: str, name_filter: str | None, only_unit: bool) -> Step:
    """The edit cycle. Only a filter selects the tests that have a heavy step of their own."""
    command = nextest(numbers, "all()" if name_filter else f"not ({OWN_STEPS})", per_core=2, package=package)
    if only_unit:
        # Cargo refuses `--lib` for a package without a library.
        command += ("--bins",) if package == "ashlar" else ("--lib", "--bins")
    if name_filter:
        command += ("--", name_filter)
    return Step(package, Tier.ON_REQUEST, "the tests of one crate", command, needs_build=False)


def coded_tests(pattern: str) -> str:
    return f"binary_id(ashlar::process) & test(/{pattern}/) & not test(/{'|'.join(NOT_CODED)}/)"


def simulation(name: str, tier: Tier, group: str | None, seeds: range, *options: str) -> list[Step]:
    """A step that runs these seeds, or none if there are none."""
    step = Step(
        name,
        tier,
        " ".join(("the simulator,", f"seeds {seeds.start} to {seeds.stop - 1}", *options)),
        ("ashlar-chaos", "sim", *options, "--first-seed", str(seeds.start), "--seeds", str(len(seeds))),
        {},
        group,
        SIMULATOR,
        # Erasure-coded clusters have more OSDs.
        seconds=round(len(seeds) * (1.0 if "--ec" in options else 0.5)),
        keeps_pass=True,
        is_background=True,
    )
    return [step] if seeds else []


def mirror_simulation(name: str, tier: Tier, about: str, numbers: Numbers, seeds: int, *options: str) -> Step:
    return Step(
        name,
        tier,
        f"the simulator of two clusters, {about}",
        ("ashlar-mirror-sim", *options, "--first-seed", str(numbers.first_seed), "--seeds", str(seeds)),
        group="mirror-simulator",
        inputs=Files(packages=("ashlar-mirror-sim",)),
        seconds=seeds // 30,
        keeps_pass=True,
        is_background=True,
    )


def seed_ranges(numbers: Numbers) -> tuple[range, range]:
    """The seeds of the full tier, for replicated and for erasure-coded pools. The gate runs the first of each."""
    first = numbers.first_seed
    return range(first, first + numbers.seeds), range(first, first + numbers.seeds // 20 + 1)


def gate_steps(numbers: Numbers) -> list[Step]:
    seeds, coded_seeds = seed_ranges(numbers)
    short, gate = Tier.SHORT, Tier.GATE
    return [
        Step("install", Tier.SETUP, "packages and tools", (".ci/install",), needs_build=False),
        Step("build", Tier.SETUP, "the binaries and the tests", (".ci/nextest", "--build")),
        Step("format", short, "rustfmt", ("cargo", "fmt", "--all", "--", "--check"), needs_build=False),
        Step(
            "core-tests",
            short,
            "the unit, model and crash tests of the cores",
            nextest(numbers, OF_CORES),
            inputs=CORE_TESTS,
            keeps_pass=True,
        ),
        Step(
            "tests",
            short,
            "the tests of the other packages, and one process test of each feature",
            nextest(numbers, f"{SAMPLE} | not (package(ashlar-chaos) | {OF_CORES} | {PROCESS} | {OWN_STEPS})", 2),
        ),
        *simulation("simulator-sample", short, "simulator", seeds[:SHORT_SEEDS]),
        Step("shellcheck", gate, "lints of shell scripts", (".ci/lint", "shell"), needs_build=False),
        Step("python", gate, "ruff and mypy", (".ci/lint", "python"), needs_build=False),
        Step("perlcritic", gate, "lints of Perl", (".ci/lint", "perl"), needs_build=False),
        Step(
            "typescript",
            gate,
            "tsc, eslint and the dashboard's bundle",
            ("tests/dashboard", "lint"),
            inputs=DASHBOARD,
            needs_build=False,
        ),
        Step(
            "dependencies",
            gate,
            "the licences and the duplicate crates in the packages",
            ("python3", "-B", ".ci/gate/dependencies.py"),
            needs_build=False,
        ),
        Step("alert-rules", gate, "promtool and the runbook", ("tests/monitoring/run", "rules"), needs_build=False),
        Step("manual-links", gate, "the links in the manual", ("tests/manual/run", "links"), needs_build=False),
        Step("manual-site", gate, "the manual as a site", ("tests/manual/run", "site"), needs_build=False),
        Step(
            "driver",
            gate,
            "the tests of ./check itself",
            ("python3", "-B", "-m", "unittest", "discover", "-s", ".ci/gate", "-t", ".ci"),
            needs_build=False,
        ),
        Step(
            "clippy",
            gate,
            "lints of Rust, including the fuzz targets",
            ("cargo", "clippy", *CARGO, "--workspace", "--all-targets", FUZZ_TARGETS, "--", "-D", "warnings"),
            is_background=True,
            needs_build=False,
        ),
        Step(
            "process-tests",
            gate,
            "the other process tests",
            nextest(numbers, f"{PROCESS} & not ({SAMPLE} | {SLOW_PROCESS} | {OWN_STEPS})", per_core=2),
        ),
        Step(
            "slow-process-tests",
            gate,
            "libiscsi's suite, and the process tests that take minutes each",
            nextest(numbers, SLOW_PROCESS, per_core=2),
            inputs=PROCESS_TESTS,
            keeps_pass=True,
        ),
        Step(
            "coded-sample",
            gate,
            "a few process tests on a 2+1 pool",
            nextest(numbers, coded_tests(CODED_SAMPLE), per_core=1.5),
            {"ASHLAR_TEST_EC": "2+1"},
            inputs=PROCESS_TESTS,
        ),
        Step("manual-commands", gate, "the manual's commands", ("tests/manual/run", "commands"), inputs=MANUAL),
        Step("chart", gate, "the Helm chart", ("tests/chart",), inputs=CHART),
        Step("flows", gate, "OpenStack's clients", ("tests/openstack", "--only", "flows"), inputs=OPENSTACK),
        Step(
            "simulator-tests",
            gate,
            "kept seeds, drills and the simulator's own tests",
            nextest(numbers, f"package(ashlar-chaos) & not {PLANTS}"),
            inputs=SIMULATOR_TESTS,
            keeps_pass=True,
            is_background=True,
        ),
        *simulation("simulator-0", gate, "simulator", seeds[SHORT_SEEDS:GATE_SEEDS]),
        *simulation("simulator-ec-0", gate, "simulator", coded_seeds[: GATE_SEEDS // 20], "--ec"),
        *simulation("sites-sample", gate, None, seeds[: GATE_SEEDS // 10], "--aim", "sites"),
        mirror_simulation("mirror-sample", gate, "500 seeds", numbers, 500),
        mirror_simulation("mirror-plants", gate, "with each planted bug", numbers, 5000, "--find-plants"),
        Step(
            "instructions",
            gate,
            "instruction counts against their record",
            ("ashlar-instructions",),
            inputs=BENCHMARKS,
            keeps_pass=True,
            is_background=True,
        ),
    ]


def simulator_slices(numbers: Numbers) -> list[Step]:
    """The seeds beyond the gate's, in slices that are short enough to fit into its budget."""
    seeds, coded_seeds = seed_ranges(numbers)
    rest = seeds[GATE_SEEDS:]
    steps = simulation("simulator-ec-1", Tier.HEAVY, "simulator", coded_seeds[GATE_SEEDS // 20 :], "--ec")
    together = range(seeds.start, seeds.start + TOGETHER_SEEDS)
    steps += simulation("together", Tier.HEAVY, "pairs", together, "--aim", "together", "--pairs")
    for index in range(SIMULATOR_SLICES):
        start, stop = (len(rest) * edge // SIMULATOR_SLICES for edge in (index, index + 1))
        steps += simulation(f"simulator-{index + 1}", Tier.HEAVY, "simulator", rest[start:stop])
    return steps


def coded_slices(numbers: Numbers) -> list[Step]:
    tests = coded_tests(f"({'|'.join(CODED)})::|^{CODED_LIFECYCLE}")
    suites = (
        (
            Step(
                f"coded-{code}",
                Tier.HEAVY,
                f"process tests on a {code} pool",
                nextest(numbers, tests, per_core),
                {"ASHLAR_TEST_EC": code},
                group="coded",
                inputs=PROCESS_TESTS,
                watches=CLUSTER_TESTS.plus("cli/tests/process/", "services/images/src/"),
                seconds=150,
            ),
            parts,
        )
        for code, parts, per_core in (("2+1", 2, 1.5), ("4+2", 3, 1))
    )
    return [step for suite, parts in suites for step in split(suite, parts, NEXTEST_PART)]


def encrypted_step(numbers: Numbers) -> Step:
    return Step(
        "encrypted",
        Tier.HEAVY,
        "the front ends' process tests on encrypted volumes",
        nextest(numbers, f"binary_id(ashlar::process) & test(/^({ENCRYPTED})::/)", per_core=1.5),
        {"ASHLAR_TEST_ENCRYPT": "1"},
        inputs=PROCESS_TESTS,
        watches=CLUSTER_TESTS.plus("cli/tests/process/"),
        seconds=150,
    )


def observability_steps(numbers: Numbers) -> list[Step]:
    return [
        Step(
            "health-faults",
            Tier.HEAVY,
            "health names the cause of each injected fault, and its advice helps",
            nextest(numbers, HEALTH_FAULTS),
            inputs=PROCESS_TESTS,
            watches=CLUSTER_TESTS.plus("cli/tests/process/health_faults", "cli/src/commands/monitoring/health"),
            seconds=240,
        ),
        Step(
            "notifications",
            Tier.HEAVY,
            "problems, dead hosts and a lost quorum each give one message and one all-clear",
            nextest(numbers, NOTIFICATIONS),
            inputs=PROCESS_TESTS,
            watches=(CLUSTER_TESTS | API_DAEMON | Files(("ashlar-notify", "ashlar-health"))).plus(
                "cli/tests/process/notifications", "cli/tests/process/hosts/notifications"
            ),
            seconds=130,
        ),
        Step(
            "prometheus",
            Tier.HEAVY,
            "alerts and boards with a real Prometheus and Alertmanager",
            ("tests/monitoring/run", "live"),
            inputs=PRODUCT | MONITORING,
            watches=STORAGE | GATEWAY | VOLUME_API | MONITORING,
            seconds=310,
        ),
        *split(
            Step(
                "browser",
                Tier.HEAVY,
                "the dashboard in headless Chromium",
                ("tests/dashboard", "browser"),
                inputs=PRODUCT | DASHBOARD,
                watches=DASHBOARD | Files(("ashlar-admin-api",)) | API_DAEMON,
                seconds=300,
                first_seconds=60,
            ),
            4,
            "--shard=",
        ),
    ]


def release_steps() -> list[Step]:
    live = Step(
        "release-0.4.0",
        Tier.HEAVY,
        "the interface of 0.4.0, the live upgrade from it and the rollback",
        ("tests/release/run",),
        group="release",
        inputs=STORED_DATA.plus(*OLD_BINARIES),
        seconds=330,
        first_seconds=OLD_BUILD_SECONDS,
        is_urgent=True,
    )
    captured = Step(
        "stored-data",
        Tier.HEAVY,
        "the clusters that were captured from each release open whole",
        ("tests/stored/run",),
        group="release",
        inputs=STORED_DATA,
        seconds=240,
        is_urgent=True,
    )
    return [*split(live, 2), *split(captured, 2)]


def checker_step(numbers: Numbers, tier: Tier, scenario: str, suffix: str, minutes: int, about: str) -> Step:
    return Step(
        f"checker-{scenario}{suffix}",
        tier,
        about,
        ("tests/checker/run", scenario, "--minutes", str(minutes), "--seed", str(numbers.first_seed)),
        inputs=(RELEASE | PACKAGING).plus(".ci/packages", "tests/checker/", "docs/guide/checking.md"),
        watches=Files(paths=("chaos/checker/", "admin/deploy/src/faults", "tests/checker/")),
        seconds=(minutes + 5) * 60,
        first_seconds=150,
    )


def endurance_runs(numbers: Numbers, tier: Tier, suffix: str, minutes: int) -> list[Step]:
    soak = Step(
        f"soak{suffix}",
        tier,
        f"{minutes} minutes of churn, schedules, mirrors and faults lose no data and leak no space",
        ("tests/soak/run", "--minutes", str(minutes), "--seed", str(numbers.first_seed)),
        inputs=RELEASE.plus("tests/soak/"),
        # The rest is for its last round and its checks, which a long run also has after its warm-up.
        seconds=(minutes + (10 if tier is Tier.ENDURANCE else 5)) * 60,
    )
    about = f"{minutes} minutes of `chaos run` with all faults"
    return [
        soak,
        checker_step(numbers, tier, "hosts", suffix, minutes, f"{about} on three systemd hosts"),
        checker_step(numbers, tier, "sites", suffix, minutes, f"{about} on two sites"),
    ]


def arm64_step() -> Step:
    return Step(
        "arm64",
        Tier.ENDURANCE,
        "the cross build, its packages, the cores' tests and clusters that change their architecture, under emulation",
        ("tests/arm64/run",),
        inputs=(PRODUCT | PACKAGING).plus(".ci/packages", "tests/arm64/", "tests/machine/", *ARM64_TESTS),
        seconds=2400,
        first_seconds=1200,
    )


def heavy_steps(numbers: Numbers) -> list[Step]:
    heavy = Tier.HEAVY
    return [
        *release_steps(),
        Step(
            "upgrade",
            heavy,
            "a rolling upgrade from the last release, and back",
            (".ci/previous", *nextest(numbers, UPGRADE)),
            inputs=PROCESS_TESTS.plus(".ci/previous", *OLD_BINARIES),
            watches=(PRODUCT | CLUSTER_TESTS).plus(".ci/previous", *OLD_BINARIES, "cli/tests/process/upgrade.rs"),
            seconds=60,
            first_seconds=OLD_BUILD_SECONDS,
        ),
        Step(
            "plants",
            heavy,
            "the simulator finds each planted bug",
            nextest(numbers, PLANTS),
            inputs=SIMULATOR_TESTS,
            seconds=60,
            keeps_pass=True,
            is_background=True,
            is_urgent=True,
        ),
        *simulator_slices(numbers),
        mirror_simulation("mirror-seeds", heavy, "5,000 seeds or more", numbers, max(5000, numbers.seeds)),
        *coded_slices(numbers),
        encrypted_step(numbers),
        Step(
            "long-scenarios",
            heavy,
            "the process tests that take about a minute each",
            nextest(numbers, LONG_SCENARIOS, per_core=1.5),
            inputs=PROCESS_TESTS,
            watches=CLUSTER_TESTS.plus(*(f"cli/tests/process/{it.partition(':')[0]}" for it in LONG_SCENARIO_NAMES)),
            seconds=120,
        ),
        Step(
            "partitions",
            heavy,
            "hosts in network namespaces are cut off and lost",
            nextest(numbers, PARTITIONS),
            inputs=PROCESS_TESTS,
            watches=CLUSTER_TESTS.plus("cli/tests/partitions"),
            seconds=125,
        ),
        *split(
            Step(
                "stretched",
                heavy,
                "a stretched pool loses each site, the link and the witness",
                nextest(numbers, STRETCHED),
                inputs=PROCESS_TESTS.plus("docs/guide/sites.md"),
                watches=CLUSTER_TESTS.plus("cli/tests/process/hosts/sites"),
                seconds=240,
            ),
            3,
            NEXTEST_PART,
        ),
        Step(
            "two-sites",
            heavy,
            "a mirror between network namespaces, over a flapping link",
            nextest(numbers, TWO_SITES),
            inputs=PROCESS_TESTS,
            watches=CLUSTER_TESTS | API_DAEMON | MIRRORS,
            seconds=240,
        ),
        Step(
            "key-stores",
            heavy,
            "master keys in a real Vault and a real KMIP server",
            ("tests/kms/run", *nextest(numbers, f"package(ashlar-kms) | {KEY_SERVERS}")),
            inputs=PROCESS_TESTS | KEY_STORES,
            watches=CLUSTER_TESTS | KEY_STORES,
            seconds=90,
            first_seconds=60,
        ),
        Step(
            "object-lock",
            heavy,
            "locked backups in a real S3 server survive the cluster's credentials",
            ("tests/object-lock/run",),
            inputs=RELEASE.plus("tests/object-lock/"),
            watches=Files(paths=("services/backup/src/", "cli/src/commands/protect/backup", "tests/object-lock/")),
            seconds=90,
            first_seconds=30,
        ),
        *endurance_runs(numbers, heavy, "-short", SHORT_RUN_MINUTES),
        checker_step(numbers, heavy, "undo", "", 1, "a freeze and a cut end although checker and agent are killed"),
        *observability_steps(numbers),
        *stack_steps(),
        *(
            Step(
                name,
                heavy,
                about,
                ("tests/openstack", "--only", name),
                inputs=OPENSTACK,
                watches=VOLUME_API | OPENSTACK_SUITE,
                seconds=seconds,
            )
            for name, about, seconds in (
                ("tempest", "OpenStack's API tests", 130),
                ("schemathesis", "requests generated from the OpenAPI document", 135),
            )
        ),
        Step(
            "packages",
            heavy,
            "install, upgrade, reboot and purge in systemd containers",
            ("tests/installation/run",),
            inputs=(RELEASE | PACKAGING).plus(".ci/packages", "CHANGELOG.md", "docs/"),
            watches=RELEASE | PACKAGING,
            seconds=300,
            first_seconds=150,
        ),
        *split(
            Step(
                "upgrade-hosts",
                heavy,
                "`upgrade start` from the last release on hosts and on two sites, under writes through all front ends",
                ("tests/installation/upgrade",),
                inputs=(RELEASE | PACKAGING).plus(".ci/packages", *OLD_BINARIES, "docs/guide/upgrade.md"),
                watches=(RELEASE | PACKAGING).plus("docs/guide/upgrade.md"),
                seconds=420,
                first_seconds=OLD_BUILD_SECONDS,
            ),
            2,
        ),
        Step(
            "newcomer",
            heavy,
            "the commands of docs/start on three systemd hosts, with a guest and a disk that fails",
            ("tests/installation/newcomer",),
            inputs=RELEASE | PACKAGING | NEWCOMER,
            watches=PACKAGING | NEWCOMER | Files(paths=("cli/src/", "admin/deploy/src/")),
            seconds=300,
            first_seconds=240,
        ),
        Step(
            "repositories",
            heavy,
            "the RPM, the SBOMs, and hosts that install and upgrade from signed apt and dnf repositories",
            ("tests/installation/repositories",),
            inputs=(RELEASE | PACKAGING).plus(".ci/packages", *OLD_BINARIES, "docs/guide/upgrade.md"),
            watches=PACKAGING,
            seconds=400,
            first_seconds=OLD_BUILD_SECONDS,
        ),
        Step(
            "ceph-import",
            heavy,
            "RBD images are imported from a real Ceph cluster, one of them under writes",
            ("tests/manual/run", "ceph"),
            inputs=MANUAL,
            watches=Files(
                ("ashlar-images",), ("docs/guide/ceph.md", "cli/src/transfer/", "cli/src/commands/image/import/")
            )
            | GATEWAY
            | SUITE_SUPPORT,
            seconds=120,
            first_seconds=60,
        ),
        Step(
            "benchmarks",
            heavy,
            "a short run of the benchmarks that checks their data",
            (".ci/bench", "--smoke"),
            inputs=PRODUCT | BENCHMARK_RUNS,
            watches=BENCHMARK_RUNS | STORAGE | GATEWAY,
            seconds=100,
            first_seconds=200,
        ),
        Step(
            "rotating-disks",
            heavy,
            "a catch-up and a deep scrub of an aged volume on the HDD model drop no member",
            (".ci/bench", "hdd"),
            inputs=PRODUCT | BENCHMARK_RUNS,
            watches=BENCHMARK_RUNS | STORAGE,
            seconds=180,
            first_seconds=200,
        ),
        Step(
            "code-size",
            heavy,
            "the machine code of each crate against its record",
            ("python3", "-B", ".ci/code_size.py"),
            inputs=(PRODUCT | BENCHMARKS).plus("chaos/", ".ci/code_size.py", ".ci/code-size.json"),
            seconds=10,
        ),
        Step(
            "documentation",
            heavy,
            "rustdoc and the examples in it",
            (".ci/rustdoc",),
            inputs=(PRODUCT | BENCHMARKS).plus("chaos/", "tests/fuzz/src/", ".ci/rustdoc"),
            seconds=90,
            first_seconds=90,
        ),
    ]


def requested_steps() -> list[Step]:
    many_seeds = "binary_id(ashlar-osd-core::store) & test(over_many_seeds)"
    scripts = (
        (
            "store-seeds",
            "the store's tests with many seeds",
            (*nextest(Numbers(rounds=2), many_seeds), "--run-ignored=only"),
        ),
        ("libvirt-xml", "the XML in the docs against libvirt's schema", ("tests/libvirt-xml",)),
        ("fuse-fsx", "fsx on ext4 on nbdfuse, under faults", ("tests/fuse-fsx",)),
        ("slow-shares", "weights and reservations on a slow disk", ("tests/slow-shares",)),
        ("stretched-figures", "latency, traffic and failover between two distant sites", ("benches/stretched/run",)),
        ("guest-attach", "a Linux guest in each way to attach", ("tests/guest-attach",)),
        ("guest-instant", "a Linux guest boots from a backup", ("tests/guest-instant",)),
        ("guest-paths", "a Linux host with two iSCSI paths", ("tests/guest-paths",)),
        ("client-suites", "the OpenStack clients' own tests", ("tests/openstack", "--only", "suites")),
        ("keystone", "OpenStack's clients with a real Keystone", ("tests/openstack", "--keystone")),
    )
    steps = [Step(name, Tier.ON_REQUEST, about, command) for name, about, command in scripts]
    own_builds = (
        ("packages-dist", "the release packages on Debian 12 and 13", ("tests/installation/run", "--dist")),
        ("cargo-install", "cargo install --git on Debian 13", ("tests/installation/cargo-install",)),
    )
    steps += [Step(name, Tier.ON_REQUEST, about, command, needs_build=False) for name, about, command in own_builds]
    aims = ("cluster", "splits", "shares", "lost-blocks", "flash", "moving-snapshots", "new-keys", "sites")
    for aim in (*aims, "slow-nodes", "last-standing", "together"):
        steps += simulation(f"aim-{aim}", Tier.ON_REQUEST, "aims", range(2000), "--aim", aim)
    for aim in ("stripes", "isolate-primary", "joiner", "power-loss", "lost-blocks", "lost-shards"):
        steps += simulation(f"aim-ec-{aim}", Tier.ON_REQUEST, "aims", range(2000), "--ec", "--aim", aim)
    return steps
