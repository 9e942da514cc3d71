//! `ashlar mds list|add|remove|transfer-leader`: the group of metadata nodes.

use crate::args::MdsAddArgs;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table};
use ashlar_deploy::cluster;
use ashlar_deploy::config::ConfigFile as _;
use ashlar_deploy::place::Place;
use ashlar_deploy::setup::mds::{self, AddOptions, Setup};
use ashlar_types::MdsId;
use ashlar_types::control::{ControlRequest, MdsNode};
use serde::Serialize;
use serde_json::Value;

pub async fn list(control: &Control) -> Result<Output, CliError> {
    let nodes = cluster::mds_nodes(control).await?;
    Ok(Output::new(describe(&nodes), nodes.iter().map(node_json).collect::<Vec<_>>()))
}

pub async fn remove(control: &Control, id: MdsId) -> Result<Output, CliError> {
    control.ask(ControlRequest::MdsRemove { node: id }).await?;
    let text = format!("{id} is removed; its process stops by itself, and you can then delete its data directory");
    Ok(Output::new(text, RemovedJson { mds: id.0, removed: true }))
}

pub async fn transfer_leader(control: &Control, id: MdsId) -> Result<Output, CliError> {
    control.ask(ControlRequest::MdsLead { node: id }).await?;
    Ok(Output::new(format!("{id} is the leader"), LeaderJson { mds: id.0, leads: true }))
}

pub async fn add(control: &Control, place: &Place, args: MdsAddArgs) -> Result<Output, CliError> {
    let MdsAddArgs { id, address, data_dir, start } = args;
    let (config, setup) = mds::add(control.client(), place, AddOptions { id, address, data_dir, start }).await?;
    let toml = config.to_toml();
    let text = match setup {
        Setup::Started { unit } => format!("{id} has joined.\nEnabled and running: {unit}."),
        Setup::Saved(folder) => {
            let (file, command) = (folder.config("mds"), folder.start_command("mds"));
            format!("# {id} may join: this is saved as {}; run `{command}`.\n{toml}", file.display())
        }
        Setup::Manual => {
            format!("# {id} may join: save this on its host, and run `ashlar mds --config FILE` there.\n{toml}")
        }
    };
    Ok(Output::new(text, AddedNodeJson { mds: id.0, config: config.to_json(), config_toml: toml }))
}

fn node_json(node: &MdsNode) -> NodeJson {
    NodeJson {
        id: node.id.0,
        address: node.address.clone(),
        votes: node.votes,
        leads: node.leads,
        behind: node.behind,
        heard: node.heard,
    }
}

fn describe(nodes: &[MdsNode]) -> String {
    let mut table = Table::new(&["NODE", "ROLE", "HEARD", "BEHIND", "ADDRESS"]);
    for node in nodes {
        let role = match (node.leads, node.votes) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "learner",
        };
        let heard = if node.heard { "yes" } else { "no" };
        // A new leader does not know how far a silent node has got.
        let behind = if node.heard { node.behind.to_string() } else { "-".to_owned() };
        table.row([node.id.to_string(), role.into(), heard.into(), behind, node.address.clone()]);
    }
    let voters = nodes.iter().filter(|node| node.votes).count();
    let down = nodes.iter().filter(|node| node.votes && !node.heard && !node.leads).count();
    let spare = (voters.saturating_sub(1) / 2).saturating_sub(down);
    let noun = if voters == 1 { "voter" } else { "voters" };
    let outlook = match (down, spare) {
        (0, _) => format!(", so {spare} may fail"),
        (_, 0) => format!(" with {down} down, so the next failure stops the metadata service"),
        _ => format!(" with {down} down, so {spare} more may fail"),
    };
    let mut text = format!("{}\n{voters} {noun}{outlook}.", table.render());
    if voters % 2 == 0 {
        text.push_str(&format!(" A group of {} tolerates as many failures: add a node, or remove one.", voters - 1));
    }
    if nodes.iter().any(|node| !node.votes) {
        text.push_str(
            " A learner becomes a voter once it has caught up and the number of voters stays odd: \
             together with a second learner, or in place of a removed node.",
        );
    }
    text
}

#[derive(Serialize)]
struct RemovedJson {
    mds: u64,
    removed: bool,
}

#[derive(Serialize)]
struct LeaderJson {
    mds: u64,
    leads: bool,
}

#[derive(Serialize)]
struct AddedNodeJson {
    mds: u64,
    config: Value,
    config_toml: String,
}

#[derive(Serialize)]
struct NodeJson {
    id: u64,
    address: String,
    votes: bool,
    leads: bool,
    behind: u64,
    heard: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u64, votes: bool) -> MdsNode {
        MdsNode {
            id: MdsId(id),
            address: format!("h{id}:7400"),
            votes,
            leads: id == 1,
            behind: 0,
            heard: true,
            host: None,
        }
    }

    #[test]
    fn voters_that_are_down_count_as_failed() {
        let mut all = [1, 2, 3, 4, 5].map(|id| node(id, true));
        all[1].heard = false;
        assert!(describe(&all).ends_with("5 voters with 1 down, so 1 more may fail."));
        assert!(describe(&all[..3]).ends_with("3 voters with 1 down, so the next failure stops the metadata service."));
    }

    #[test]
    fn an_even_number_of_voters_is_told() {
        let all = [node(1, true), node(2, true), node(3, true), node(4, true)];
        assert!(describe(&all).contains("4 voters, so 1 may fail. A group of 3 tolerates as many failures"));
        assert!(describe(&all[..3]).ends_with("3 voters, so 1 may fail."));
        let waiting = describe(&[node(1, true), node(2, false)]);
        assert!(waiting.contains("1 voter, so 0 may fail. A learner"), "{waiting}");
    }
}
