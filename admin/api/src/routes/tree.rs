//! The tree of snapshots and clones around a volume.

use super::snapshots;
use crate::error::Result;
use crate::http::{Call, Path};
use crate::monitor::catalog::{Catalog, Entry};
use crate::monitor::index::Indexed;
use ashlar_types::VolumeId;
use ashlar_types::control::OriginInfo;
use axum::Json;
use serde::Serialize;
use std::collections::{HashSet, VecDeque};
use utoipa::ToSchema;

const NODES_MAX: usize = 200;
const ANCESTORS_MAX: usize = 32;

#[derive(Default, Serialize, ToSchema)]
pub struct Tree {
    /// Parents come before their children. There are at most 200 nodes.
    nodes: Vec<TreeNode>,
    /// The number of snapshots and clones of the listed volumes that did not fit.
    omitted: usize,
}

#[derive(Serialize, ToSchema)]
struct TreeNode {
    id: String,
    parent: Option<String>,
    kind: NodeKind,
    name: String,
    /// The id of the volume, or of the snapshot's volume.
    volume: Option<String>,
    size: u64,
    taken_at: Option<u64>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum NodeKind {
    Volume,
    Snapshot,
    /// A deleted volume whose clones still need its data.
    Deleted,
}

/// Shows a volume's ancestors, snapshots and clones. The clone of a deleted snapshot is a child of the volume itself.
#[utoipa::path(get, path = "/volumes/{id}/tree", responses((status = 200, body = Tree)))]
pub async fn show_tree(call: Call, Path(id): Path<String>) -> Result<Json<Tree>> {
    let catalog = call.admin.monitor.catalog().await?;
    let builder = Builder { call: &call, catalog: &catalog, tree: Tree::default(), ids: HashSet::new() };
    Ok(Json(builder.build(catalog.find(&call.caller, &id)?)))
}

struct Builder<'a> {
    call: &'a Call,
    catalog: &'a Catalog,
    tree: Tree,
    ids: HashSet<String>,
}

impl<'a> Builder<'a> {
    fn build(mut self, volume: &'a Entry) -> Tree {
        let (caller, catalog) = (&self.call.caller, self.catalog);
        let parent = |entry: &&Entry| catalog.by_number(entry.parent()?).filter(|it| it.is_visible_to(caller));
        let line: Vec<&Entry> = std::iter::successors(Some(volume), parent).take(ANCESTORS_MAX).collect();
        let root = line[line.len() - 1];
        // The parent of an importing volume only stands in for its source.
        let is_importing = root.info.as_ref().is_some_and(|info| catalog.import_of(info).is_some());
        let deleted = origin(root).filter(|origin| origin.deleted && caller.sees_all() && !is_importing);
        let deleted = deleted.map(|origin| (origin.base.volume, self.add_deleted(origin)));
        // The line from the root comes first, so that the volume is in the tree however large that is.
        self.add_volume(root, deleted.as_ref().map(|(_, node)| node.as_str()));
        for pair in line.windows(2).rev() {
            let source = origin(pair[0]).and_then(|origin| origin.snapshot.as_ref());
            self.add_snapshots(pair[1], |id| source.is_some_and(|source| source.as_str() == id));
            self.add_volume(pair[0], Some(&pair[1].id));
        }
        self.add_descendants(line);
        if let Some((volume, node)) = deleted {
            let siblings = self.add_clones(volume, &node);
            self.add_descendants(siblings);
        }
        self.tree
    }

    fn add_descendants(&mut self, volumes: Vec<&'a Entry>) {
        let mut queue = VecDeque::from(volumes);
        while let Some(entry) = queue.pop_front() {
            self.add_snapshots(entry, |_| true);
            if let Some(info) = &entry.info {
                queue.extend(self.add_clones(info.id, &entry.id));
            }
        }
    }

    /// Returns the clones that were added.
    fn add_clones(&mut self, volume: VolumeId, node: &str) -> Vec<&'a Entry> {
        let (caller, catalog) = (&self.call.caller, self.catalog);
        let visible = || catalog.clones_of(volume).filter(|clone| clone.is_visible_to(caller));
        let total = if caller.sees_all() { catalog.clones_of(volume).len() } else { visible().count() };
        let is_listed = |id: &&String| catalog.find(caller, id).is_ok_and(|entry| entry.parent() == Some(volume));
        let listed = if total == 0 { 0 } else { self.ids.iter().filter(is_listed).count() };
        let added: Vec<&Entry> = visible().filter(|clone| !self.ids.contains(&clone.id)).take(self.room()).collect();
        added.iter().for_each(|clone| self.add_volume(clone, Some(node)));
        self.tree.omitted += total.saturating_sub(listed + added.len());
        added
    }

    fn add_volume(&mut self, entry: &Entry, parent: Option<&str>) {
        let source = parent.zip(origin(entry).and_then(|origin| origin.snapshot.as_ref()));
        let source = source.map(|(volume, snapshot)| format!("{volume}@{snapshot}"));
        self.add(TreeNode {
            id: entry.id.clone(),
            parent: source.filter(|id| self.ids.contains(id)).or(parent.map(str::to_owned)),
            kind: NodeKind::Volume,
            name: entry.name().to_owned(),
            volume: Some(entry.id.clone()),
            size: entry.size(),
            taken_at: None,
        });
    }

    fn add_snapshots(&mut self, entry: &Entry, is_wanted: impl Fn(&str) -> bool) {
        for snapshot in snapshots::of_volume(self.call, entry).into_iter().filter(|it| is_wanted(&it.id)) {
            self.add(TreeNode {
                id: format!("{}@{}", entry.id, snapshot.id),
                parent: Some(entry.id.clone()),
                kind: NodeKind::Snapshot,
                name: snapshot.name,
                volume: Some(entry.id.clone()),
                size: snapshot.size,
                taken_at: Some(snapshot.taken_at),
            });
        }
    }

    /// Returns the node's id, which is not a valid volume name: another volume may have the old name by now.
    fn add_deleted(&mut self, origin: &OriginInfo) -> String {
        let id = format!("deleted:{}", origin.base.volume.0);
        self.add(TreeNode {
            id: id.clone(),
            parent: None,
            kind: NodeKind::Deleted,
            name: origin.volume_name.to_string(),
            volume: None,
            size: origin.base.size,
            taken_at: None,
        });
        id
    }

    fn add(&mut self, node: TreeNode) {
        if self.room() == 0 {
            self.tree.omitted += usize::from(!self.ids.contains(&node.id));
        } else if self.ids.insert(node.id.clone()) {
            self.tree.nodes.push(node);
        }
    }

    fn room(&self) -> usize {
        NODES_MAX - self.tree.nodes.len()
    }
}

fn origin(entry: &Entry) -> Option<&OriginInfo> {
    entry.parent().and(entry.info.as_ref()?.origin.as_deref())
}
