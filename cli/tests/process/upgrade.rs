//! The program of the last release and this one in one cluster, forth and back. `.ci/previous` builds the former and names it in
//! `$ASHLAR_PREVIOUS`.

use crate::production::ByHand;
use crate::restore::{assert_holds, fill};
use ashlar_test_kit::{Nbd, binary, run, skipped, wait_until};
use std::path::{Path, PathBuf};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(90);
const DAEMONS: [&str; 7] = ["mds-1", "osd-1", "mds-2", "gateway", "osd-2", "mds-3", "osd-3"];

impl ByHand {
    /// Restarts a daemon with that program, which also gives the commands from now on. A metadata node gets the lead.
    fn exchange(&mut self, name: &str, program: &Path) {
        let config = std::fs::read_to_string(self.folder.path().join(format!("{name}.toml"))).expect("ours");
        let (kind, id) = name.split_once('-').unwrap_or((name, ""));
        let addresses = |cluster: &ByHand| {
            cluster
                .json(&["osd", "list"])
                .as_array()
                .expect("a list")
                .iter()
                .map(|osd| osd["address"].clone())
                .collect::<Vec<_>>()
        };
        let before = addresses(self);
        self.daemons.kill(name);
        self.program = program.to_owned();
        self.run_daemon(name, kind, &config);
        match kind {
            "mds" => self.until_ok(&["mds", "transfer-leader", id]),
            // It takes another port at each start.
            "osd" => wait_until("it has not registered", PATIENCE, || {
                if addresses(self) == before { Err(name.into()) } else { Ok(()) }
            }),
            _ => {}
        }
        wait_until("not in sync", PATIENCE, || match &self.json(&["status"])["pgs"] {
            pgs if pgs["active"] == pgs["total"] => Ok(()),
            pgs => Err(pgs.to_string()),
        });
    }

    fn until_ok(&self, arguments: &[&str]) {
        wait_until(&arguments.join(" "), PATIENCE, || match run(&mut self.command(arguments)) {
            ran if ran.ok => Ok(()),
            ran => Err(ran.stderr),
        });
    }

    /// What was written before is there; a snapshot is taken, and all of it overwritten.
    fn work(&self, round: &mut u8) {
        for volume in ["v", "coded"] {
            let address = self.attach(volume);
            wait_until("the gateway does not serve", PATIENCE, || {
                Nbd::connect(&address, volume).map(drop).map_err(|error| error.to_string())
            });
            assert_holds(&address, volume, *round);
            self.ok(&["snapshot", "create", &format!("{volume}@{round}")]);
            fill(&address, volume, *round + 1);
        }
        *round += 1;
    }
}

#[test]
fn programs_of_two_levels_work_together_until_the_upgrade_is_finished() {
    let Some(old) = std::env::var_os("ASHLAR_PREVIOUS").map(PathBuf::from).filter(|path| path.exists()) else {
        return skipped("upgrade", "$ASHLAR_PREVIOUS names no program; `./check --only upgrade` builds it");
    };
    let (mut cluster, new, mut round) = (ByHand::start_with(&old, 3), binary(), 0);
    cluster.ok(&["volume", "extend", "v", "--size", "256MiB"]);
    cluster.ok(&["pool", "create", "cold", "--ec", "2+1"]);
    cluster.ok(&["volume", "create", "coded", "--size", "256MiB", "--pool", "cold"]);
    for (daemons, program) in [(&DAEMONS[..4], &new), (&DAEMONS[..4], &old), (&DAEMONS[..6], &new)] {
        for name in daemons {
            cluster.exchange(name, program);
            cluster.work(&mut round);
        }
    }
    // The leader has just started, and knows each daemon's level only from its next heartbeat.
    wait_until("the refusal does not name osd.3", PATIENCE, || {
        let refused = run(&mut cluster.command(&["upgrade", "finish"]));
        assert!(!refused.ok, "{refused:?}");
        if refused.stderr.contains("osd.3 must be restarted") { Ok(()) } else { Err(refused.stderr) }
    });
    cluster.exchange("osd-3", &new);
    cluster.until_ok(&["upgrade", "finish"]);
    cluster.work(&mut round);
    cluster.exchange("osd-1", &new);
    cluster.work(&mut round);
    assert!(cluster.ok(&["audit", "list", "--match", "LevelRaise"]).contains("done"));
    cluster.ok(&["scrub", "--deep", "--wait"]);
    cluster.program = old;
    assert!(run(&mut cluster.command(&["volume", "list"])).stderr.contains("install the newer version"));
}
