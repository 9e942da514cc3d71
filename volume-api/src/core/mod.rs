//! What the API knows and decides, without I/O: no clock, no randomness, no network; time and ids are handed in.
//! A change is computed from a [`State`] into a [`Draft`], which takes effect whole and only on that very state, or is computed anew.
//! So a quota is counted, never kept: nothing can drift, and two requests at the same moment can't both take the last place.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod access_rule;
pub mod attachment;
pub mod backup;
pub mod caller;
pub mod compute;
pub mod connection;
pub mod draft;
pub mod fault;
pub mod group;
pub mod group_snapshot;
pub mod group_type;
pub mod identity;
pub mod image;
pub mod image_cache;
pub mod image_volume;
pub mod listing;
pub mod manage;
pub mod message;
pub mod metadata;
pub mod microversion;
pub mod named_type;
pub mod names;
pub mod notification;
pub mod qos;
pub mod quota;
pub mod replication;
pub mod report;
pub mod scheduler;
pub mod secret;
pub mod service;
pub mod snapshot;
pub mod state;
pub mod status;
pub mod task;
pub mod time;
pub mod transfer;
pub mod volume;
pub mod volume_type;

pub use caller::Caller;
pub use draft::Draft;
pub use fault::Fault;
pub use microversion::Microversion;
pub use snapshot::Snapshot;
pub use state::{Document, State};
pub use time::Time;
pub use volume::Volume;

/// The kinds of documents that an instance keeps in memory.
fn register(state: &mut State) {
    state.knows::<crate::service::Instance>();
    state.knows::<task::Task>();
    state.knows::<Volume>();
    state.knows::<Snapshot>();
    state.knows::<report::Binned<Volume>>();
    state.knows::<report::Binned<Snapshot>>();
    state.knows::<report::Binned<volume_type::VolumeType>>();
    state.knows::<ashlar_types::owner::Report>();
    state.knows::<transfer::Transfer>();
    state.knows::<attachment::Attachment>();
    state.knows::<ashlar_types::iscsi::IscsiTarget>();
    state.knows::<ashlar_types::iscsi::IscsiGateway>();
    state.knows::<attachment::NvmePort>();
    state.knows::<backup::Backup>();
    state.knows::<volume_type::VolumeType>();
    state.knows::<volume_type::DefaultType>();
    state.knows::<message::Message>();
    state.knows::<group_type::GroupType>();
    state.knows::<group::Group>();
    state.knows::<group_snapshot::GroupSnapshot>();
    state.knows::<replication::Replication>();
    state.knows::<service::Setting>();
    state.knows::<qos::QosSpecs>();
    state.knows::<quota::QuotaSet>();
    state.knows::<quota::QuotaClass>();
    state.knows::<secret::Secret>();
    state.knows::<volume::keyring::Keyring>();
    state.knows::<image_cache::Entry>();
    state.knows::<notification::Outbox>();
    state.knows::<notification::Batch>();
    state.knows::<names::FormerName>();
    state.knows::<names::ProjectName>();
    identity::register(state);
}
