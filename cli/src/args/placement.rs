//! Where copies are: how far apart, how evenly, why, and what would become of them.

use super::{name, osd, pg, size};
use ashlar_types::layout::{FailureDomain, OsdChange, Supposition};
use ashlar_types::{Name, OsdId, PgId};
use clap::{Args, Subcommand, ValueEnum};

/// Ten times what its size calls for.
const WEIGHT_MAX: i64 = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum FailureDomainArg {
    /// Different OSDs, which may share a host
    Osd,
    /// Different hosts
    Host,
    /// Different racks
    Rack,
    /// Different zones
    Zone,
}

impl From<FailureDomainArg> for FailureDomain {
    fn from(arg: FailureDomainArg) -> FailureDomain {
        match arg {
            FailureDomainArg::Osd => FailureDomain::Osd,
            FailureDomainArg::Host => FailureDomain::Host,
            FailureDomainArg::Rack => FailureDomain::Rack,
            FailureDomainArg::Zone => FailureDomain::Zone,
        }
    }
}

#[derive(Debug, Args)]
pub struct BalanceArgs {
    #[command(subcommand)]
    pub command: Option<BalanceCommand>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Subcommand)]
pub enum BalanceCommand {
    /// Show active and pending moves, and how evenly the OSDs are filled
    #[default]
    Status,
    /// Pause rebalancing; recovery and drains continue
    Pause,
    /// Resume rebalancing
    Resume,
}

#[derive(Debug, Subcommand)]
pub enum ExplainCommand {
    /// Explain a placement group's current and planned members
    Pg {
        /// Placement group, such as pg.1.0
        #[arg(value_parser = pg)]
        pg: PgId,
    },
    /// Show an OSD's current and planned share of the data
    Osd {
        /// OSD ID, such as osd.3 or 3
        #[arg(value_parser = osd)]
        id: OsdId,
    },
    /// Show which OSDs store a volume
    Volume {
        /// Volume name
        #[arg(value_parser = name)]
        name: Name,
    },
}

/// What is supposed; each may be given several times.
#[derive(Debug, Args)]
#[group(id = "supposed", required = true, multiple = true)]
#[group(args = ["add_osd", "lose", "lose_host", "lose_disk", "lose_cache", "out", "in_again", "weight"])]
pub struct WhatIfArgs {
    /// Assume a new OSD; rack=R, zone=Z and class=C are optional; may be repeated
    #[arg(long, value_name = "host=H,size=SIZE", value_parser = new_osd)]
    pub add_osd: Vec<Supposition>,
    /// Assume that a zone or a host is lost, with its OSDs and metadata nodes; may be repeated
    #[arg(long, value_name = "ZONE|host=HOST", value_parser = lost)]
    lose: Vec<Lost>,
    /// Alternative spelling of --lose host=HOST
    #[arg(long, value_name = "HOST")]
    pub lose_host: Vec<String>,
    /// Assume that the drive of an OSD's disk is lost, with all its OSDs; may be repeated
    #[arg(long, value_name = "ID", value_parser = osd)]
    pub lose_disk: Vec<OsdId>,
    /// Assume that the drive of an OSD's cache is lost, with all its OSDs; may be repeated
    #[arg(long, value_name = "ID", value_parser = osd)]
    pub lose_cache: Vec<OsdId>,
    /// Assume that an OSD is marked out; may be repeated
    #[arg(long, value_name = "ID", value_parser = osd)]
    pub out: Vec<OsdId>,
    /// Assume that an OSD is marked in; may be repeated
    #[arg(long = "in", value_name = "ID", value_parser = osd)]
    pub in_again: Vec<OsdId>,
    /// Assume an OSD weight, in percent of its capacity-based share; may be repeated
    #[arg(long, value_name = "ID=PERCENT", value_parser = weight)]
    pub weight: Vec<Supposition>,
}

#[derive(Clone, Debug)]
enum Lost {
    Host(String),
    Zone(String),
}

impl WhatIfArgs {
    pub fn lost_zones(&self) -> Vec<&str> {
        self.lose
            .iter()
            .filter_map(|lost| if let Lost::Zone(zone) = lost { Some(zone.as_str()) } else { None })
            .collect()
    }

    pub fn lost_hosts(&self) -> Vec<String> {
        let hosts = self.lose.iter().filter_map(|lost| if let Lost::Host(host) = lost { Some(host) } else { None });
        hosts.chain(&self.lose_host).cloned().collect()
    }

    /// Leaves out lost drives and zones, whose OSDs only the cluster knows.
    pub fn suppositions(&self) -> Vec<Supposition> {
        let set = |out| move |osd| Supposition::Change(osd, OsdChange::Out(out));
        let mut all = self.add_osd.clone();
        all.extend(self.lost_hosts().into_iter().map(Supposition::LoseHost));
        all.extend(self.out.iter().copied().map(set(true)));
        all.extend(self.in_again.iter().copied().map(set(false)));
        all.extend_from_slice(&self.weight);
        all
    }
}

fn new_osd(text: &str) -> Result<Supposition, String> {
    let (mut host, mut rack, mut zone, mut class, mut capacity) = (None, None, None, None, None);
    for part in text.split(',') {
        let (key, value) = part.split_once('=').ok_or_else(|| format!("{part:?} is not KEY=VALUE"))?;
        let is_given_before = match key {
            "host" => host.replace(value.to_owned()).is_some(),
            "rack" => rack.replace(value.to_owned()).is_some(),
            "zone" => zone.replace(value.to_owned()).is_some(),
            "class" => class.replace(name(value).map_err(|error| error.to_string())?).is_some(),
            "size" => capacity.replace(size(value).map_err(|error| error.to_string())?).is_some(),
            _ => return Err(format!("{key:?} is not a valid key; use host, rack, zone, class or size")),
        };
        if is_given_before {
            return Err(format!("{key} is given twice"));
        }
    }
    let host = host.filter(|host| !host.is_empty()).ok_or("host=NAME is required")?;
    let capacity = capacity.ok_or("size=SIZE is required")?;
    Ok(Supposition::Add { host, rack: rack.unwrap_or_default(), zone: zone.unwrap_or_default(), class, capacity })
}

fn lost(text: &str) -> Result<Lost, &'static str> {
    match text.split_once('=').unwrap_or(("zone", text)) {
        ("host", host) => Ok(Lost::Host(host.to_owned())),
        ("zone", zone) if !zone.is_empty() => Ok(Lost::Zone(zone.to_owned())),
        _ => Err("expected a zone or host=HOST, such as host=h3"),
    }
}

fn weight(text: &str) -> Result<Supposition, String> {
    let (id, part) = text.split_once('=').ok_or("expected ID=PERCENT, such as 3=50")?;
    let id = osd(id).map_err(str::to_owned)?;
    let percent = part.parse::<u32>().ok().filter(|percent| i64::from(*percent) <= WEIGHT_MAX);
    let percent = percent.ok_or_else(|| format!("{part:?} is not in the range 0 to {WEIGHT_MAX} percent"))?;
    Ok(Supposition::Change(id, OsdChange::Weight(percent)))
}

/// In percent.
pub fn weight_range() -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(0..=WEIGHT_MAX)
}

#[cfg(test)]
mod tests {
    use super::super::{Command, CommandLine, first_paragraph};
    use super::*;
    use clap::Parser;

    fn parse(line: &str) -> Result<Command, String> {
        let parsed = CommandLine::try_parse_from(line.split(' ')).map(|line| line.command);
        parsed.map_err(|error| first_paragraph(&error.to_string()))
    }

    #[test]
    fn domains_are_written_as_they_are_shown() {
        for arg in FailureDomainArg::value_variants() {
            let written = arg.to_possible_value().expect("none is hidden");
            assert_eq!(written.get_name(), FailureDomain::from(*arg).word());
        }
    }

    #[test]
    fn the_spellings_of_the_manual_are_understood() {
        for line in [
            "ashlar balance",
            "ashlar balance status --json",
            "ashlar balance pause",
            "ashlar balance resume",
            "ashlar explain pg pg.1.7",
            "ashlar explain osd 3",
            "ashlar explain volume disk1 --json",
            "ashlar osd out 3",
            "ashlar osd in osd.3",
            "ashlar osd drain 3 --wait",
            "ashlar osd reweight 3 50",
            "ashlar osd place 3 --rack r1",
            "ashlar osd place 3 --rack r1 --zone z1",
            "ashlar osd remove 3",
            "ashlar osd create --disk /d --rack r1 --zone z1 --weight 50",
            "ashlar pool create p --replicas 3 --failure-domain rack",
            "ashlar pool set p --replicas 3 --min-size 2 --failure-domain host",
        ] {
            assert_eq!(parse(line).err(), None, "{line}");
        }
    }

    #[test]
    fn what_is_supposed_is_taken_apart() {
        let line = "ashlar what-if --add-osd host=h4,rack=r,size=1TiB --lose-host h3 --out 1 --in 2 --weight 3=50";
        let Ok(Command::WhatIf(args)) = parse(line) else { panic!("{line}") };
        let (rack, zone) = ("r".to_owned(), String::new());
        let expected = [
            Supposition::Add { class: None, host: "h4".into(), rack, zone, capacity: 1 << 40 },
            Supposition::LoseHost("h3".into()),
            Supposition::Change(OsdId(1), OsdChange::Out(true)),
            Supposition::Change(OsdId(2), OsdChange::Out(false)),
            Supposition::Change(OsdId(3), OsdChange::Weight(50)),
        ];
        assert_eq!(args.suppositions(), expected);
    }

    #[test]
    fn mistakes_make_one_clear_line() {
        let assert_says = |line: &str, part: &str| {
            let mistake = parse(line).expect_err(line);
            assert!(mistake.contains(part), "{line}: {mistake}");
        };
        assert_says("ashlar what-if", "--lose-host <HOST>");
        assert_says("ashlar what-if --add-osd size=1TiB", "host=NAME is required");
        assert_says("ashlar what-if --add-osd host=h", "size=SIZE is required");
        assert_says("ashlar what-if --add-osd host=h,size=big", "\"big\" is not a size");
        assert_says("ashlar what-if --add-osd host=h,size=1G,host=i", "host is given twice");
        assert_says("ashlar what-if --add-osd host=h,colour=red", "\"colour\" is not a valid key");
        assert_says("ashlar what-if --weight 3", "as 3=50");
        assert_says("ashlar what-if --weight 3=1001", "\"1001\" is not in the range 0 to 1000 percent");
        assert_says("ashlar what-if --out x", "expected an OSD id");
        assert_says("ashlar osd reweight 3 1001", "1001 is not in 0..=1000");
        assert_says("ashlar osd place 3", "--rack <RACK>");
        assert_says("ashlar osd place 3 --rack a,b", "a name takes letters");
        assert_says("ashlar pool set p --failure-domain room", "[possible values: osd, host, rack, zone]");
    }
}
