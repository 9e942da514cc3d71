//! The parts of the volume API's records that give something a name.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    #[default]
    Volume,
    Snapshot,
    Backup,
    Group,
    GroupSnapshot,
    VolumeType,
    Project,
    User,
    Role,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Presence {
    #[default]
    Live,
    InBin,
    Deleted,
}

impl Kind {
    pub const ALL: [Kind; 9] = {
        use Kind::*;
        [Volume, Snapshot, Backup, Group, GroupSnapshot, VolumeType, Project, User, Role]
    };

    /// The part of a generated name before the id.
    pub fn word(self) -> &'static str {
        match self {
            Kind::Volume => "volume",
            Kind::Snapshot => "snapshot",
            Kind::Backup => "backup",
            Kind::Group => "group",
            Kind::GroupSnapshot => "group-snapshot",
            Kind::VolumeType => "type",
            Kind::Project => "project",
            Kind::User => "user",
            Kind::Role => "role",
        }
    }

    /// The key prefixes of the records that may name an object, best first.
    pub(super) fn tables(self) -> &'static [(&'static str, Presence)] {
        use Presence::{Deleted, InBin, Live};
        match self {
            Kind::Volume => &[("volume/", Live), ("binned-volume/", InBin), ("former-name/volume-", Deleted)],
            Kind::Snapshot => &[("snapshot/", Live), ("binned-snapshot/", InBin), ("former-name/snapshot-", Deleted)],
            Kind::Backup => &[("backup/", Live), ("former-name/backup-", Deleted)],
            Kind::Group => &[("group/", Live)],
            Kind::GroupSnapshot => &[("group-snapshot/", Live)],
            Kind::VolumeType => &[("volume-type/", Live)],
            Kind::Project => &[("identity-project/", Live), ("project-name/", Live), ("former-name/project-", Deleted)],
            Kind::User => &[("identity-user/", Live), ("former-name/user-", Deleted)],
            Kind::Role => &[("identity-role/", Live)],
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Object {
    pub kind: Kind,
    pub presence: Presence,
    pub id: String,
    pub name: Option<String>,
    pub project_id: Option<String>,
    /// The volume of a snapshot.
    pub volume_id: Option<String>,
    /// `None` stands for the generated name.
    pub cluster_name: Option<String>,
}

impl Object {
    pub fn new(kind: Kind, id: &str, name: Option<&str>) -> Object {
        Object { kind, id: id.to_owned(), name: name.map(str::to_owned), ..Object::default() }
    }

    pub fn generated_name(&self) -> String {
        format!("{}-{}", self.kind.word(), self.id)
    }

    pub fn name_in_cluster(&self) -> String {
        self.cluster_name.clone().unwrap_or_else(|| self.generated_name())
    }
}
