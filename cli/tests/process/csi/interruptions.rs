//! The plugin is killed in the middle of its calls.

use super::cloud::Cloud;
use super::initiator::Initiator;
use super::plugin::*;
use super::proxy::{self, Held};
use ashlar_csi::Result;
use ashlar_test_kit::kill;
use std::collections::BTreeSet;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;
use tonic::Code;

struct Stage {
    cloud: Cloud,
    proxy: String,
    /// A change, or `None` when the call has ended.
    events: Receiver<Option<Held>>,
    sender: Sender<Option<Held>>,
}

impl Stage {
    fn new() -> Stage {
        let (cloud, (sender, events)) = (Cloud::up("1"), channel());
        Stage { proxy: proxy::start(cloud.address.clone(), sender.clone()), cloud, events, sender }
    }

    /// Makes the call on a new plugin, and kills that at the first change that `kills` accepts, which is returned.
    fn attempt<T: Send>(
        &self,
        call: impl FnOnce(&Plugin) -> Result<T> + Send,
        mut kills: impl FnMut(&Plugin, &Held) -> bool,
    ) -> (Result<T>, Option<Held>) {
        let plugin = self.cloud.plugin_through(&self.proxy);
        let sender = &self.sender;
        std::thread::scope(|scope| {
            let caller = scope.spawn(|| {
                let result = call(&plugin);
                sender.send(None).unwrap();
                result
            });
            let mut last = None;
            while let Some(change) = self.events.recv_timeout(Duration::from_secs(120)).unwrap() {
                if kills(&plugin, &change) {
                    kill(plugin.process.id().try_into().unwrap());
                    last = Some(change);
                } else {
                    change.deliver();
                }
            }
            (caller.join().unwrap(), last)
        })
    }

    /// Repeats the call to its end. Each distinct change takes effect once without the plugin living to see it.
    fn killed_at_each_change<T: Send>(&self, call: impl Fn(&Plugin) -> Result<T> + Sync) -> T {
        let mut seen = BTreeSet::new();
        for _ in 0..20 {
            match self.attempt(&call, |_, change| seen.insert(kind(change))) {
                (_, Some(change)) => change.deliver(),
                (result, None) => {
                    assert!(!seen.is_empty());
                    return result.unwrap();
                }
            }
        }
        panic!("the call makes no progress: {seen:?}");
    }
}

/// The request without its ids, which differ if a call starts over.
fn kind(change: &Held) -> String {
    format!("{} {}", change.line, change.body).replace(|c: char| c.is_ascii_hexdigit(), "")
}

#[test]
fn a_kill_at_each_change_leaks_nothing() {
    let stage = Stage::new();
    let id = stage.killed_at_each_change(|p| p.create(claim("a"))).volume_id;
    let connection = stage.killed_at_each_change(|p| p.publish(&id, NODE_A));
    assert_eq!(stage.killed_at_each_change(|p| p.expand(&id, range(2 * GIB, 0))), 2 * GIB);
    let mut node = Initiator::open(&connection);
    node.write(1);
    let snapshot = stage.killed_at_each_change(|p| p.snapshot("s", &id)).snapshot_id;
    let clone = stage.killed_at_each_change(|p| p.create(from_volume("b", &id))).volume_id;
    let group = stage.killed_at_each_change(|p| p.snapshot_group("g", &[&id, &clone]));
    assert_eq!(["volumes", "attachments", "snapshots", "groups"].map(|kinds| stage.cloud.count(kinds)), [2, 1, 3, 1]);
    stage.killed_at_each_change(|p| p.delete_group(&group));
    stage.killed_at_each_change(|p| p.delete_snapshot(&snapshot));
    stage.killed_at_each_change(|p| p.unpublish(&id, NODE_A));
    assert!(!node.can_write(2));
    stage.killed_at_each_change(|p| p.delete(&id));
    stage.killed_at_each_change(|p| p.delete(&clone));
    stage.cloud.assert_empty();
}

#[test]
fn delayed_requests_and_abandoned_calls_are_cleaned_up() {
    let stage = Stage::new();
    let is_locked = |plugin: &Plugin, _: &Held| code(plugin.create(claim("a"))) == Code::Aborted;
    let [first, second] = [(); 2].map(|()| stage.attempt(|p| p.create(claim("a")), is_locked).1.unwrap());
    let id = stage.cloud.plugin().volume(claim("a"));
    first.deliver();
    assert_eq!(stage.cloud.count("volumes"), 2);
    assert_eq!(stage.cloud.plugin().volume(claim("a")), id);
    assert_eq!(stage.cloud.count("volumes"), 1);
    second.deliver();
    let joining = stage.attempt(|p| p.snapshot_group("g", &[&id]), |_, change| change.body.contains("add_volumes"));
    joining.1.unwrap().deliver();
    stage.attempt(|p| p.publish(&id, NODE_A), |_, _| true).1.unwrap().deliver();
    let plugin = stage.cloud.plugin();
    assert_eq!(code(plugin.publish(&id, NODE_B)), Code::FailedPrecondition);
    plugin.unpublish(&id, NODE_A).unwrap();
    plugin.delete(&id).unwrap();
    stage.cloud.assert_empty();
}
