//! Arguments of `ashlar key`, `volume encrypt` and `volume rekey`.

use super::JobArgs;
use ashlar_types::Name;
use ashlar_types::encryption::{KeyStore, KmipStore, VaultStore};
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// Show the versions of the master key, and what to back up
    Status,
    /// Check that a backup of the master key opens the key of every encrypted volume
    ///
    /// Versions in Vault or a KMIP server are tested there, with this host's copies of their credential files.
    Check(KeyCheckArgs),
    /// Create a new version of the master key, and rewrap the keys of all volumes; no data moves
    ///
    /// The new version is kept where the newest one is, unless you name another store. The paths are those of the
    /// metadata hosts.
    Rotate {
        /// Keep the new version in the key file of the metadata hosts
        #[arg(long, conflicts_with = "store")]
        file: bool,
        #[command(flatten)]
        store: KeyStoreArgs,
        /// Return without waiting for the keys to be rewrapped
        #[arg(long)]
        no_wait: bool,
    },
    /// Change the address or the credentials of the server that holds versions of the master key
    #[command(mut_group("store", |group| group.required(true)))]
    Relocate(KeyStoreArgs),
    /// Destroy a version of the master key and all older ones, which completes erasures
    ///
    /// Metadata backups from before the last rotation can then open no encrypted volume.
    Destroy {
        /// Newest version to destroy
        version: u32,
        /// Destroy it even if the newest version or the rewrapped keys have no backup
        #[arg(long)]
        without_backup: bool,
        /// Record it as destroyed, because its server or a metadata node is gone for good
        #[arg(long)]
        assume_destroyed: bool,
        /// Also destroy this master key, which a metadata restore has forgotten and `key status` lists; may be repeated
        #[arg(long, value_name = "NAME")]
        forgotten: Vec<String>,
    },
    /// List the deleted and replaced keys of volumes, and what still holds those volumes' data
    ///
    /// The command searches one backup repository, by default the one in the volume API's configuration.
    Erasures(super::backup::RepositoryArgs),
}

#[derive(Debug, Args)]
pub struct KeyCheckArgs {
    /// Copy of the key file; not needed if all versions in use are in Vault or a KMIP server
    pub file: Option<PathBuf>,
    /// Check the keys in this metadata backup, without a cluster [default: the cluster's keys]
    #[arg(long, value_name = "FILE")]
    pub metadata: Option<PathBuf>,
    /// File with the passphrase of that backup [default: $ASHLAR_METADATA_PASSPHRASE]
    #[arg(long, value_name = "FILE", requires = "metadata")]
    pub passphrase_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("store"))]
pub struct KeyStoreArgs {
    #[arg(help = "Vault or OpenBao server, such as https://vault.example.com:8200")]
    #[arg(long, value_name = "URL", group = "store", requires = "token_file")]
    vault: Option<String>,
    /// File with the Vault token, which is read for each request
    #[arg(long, value_name = "FILE", requires = "vault", value_parser = absolute)]
    token_file: Option<PathBuf>,
    /// Mount path of Vault's transit engine [default: transit]
    #[arg(long, value_name = "PATH", requires = "vault")]
    mount: Option<String>,
    /// Vault namespace
    #[arg(long, requires = "vault")]
    namespace: Option<String>,
    /// KMIP server
    #[arg(long, value_name = "HOST:PORT", group = "store", requires_all = ["certificate_file", "key_file", "ca_file"])]
    kmip: Option<String>,
    /// Client certificate for the KMIP server, in PEM
    #[arg(long, value_name = "FILE", requires = "kmip", value_parser = absolute)]
    certificate_file: Option<PathBuf>,
    /// Private key of that certificate, in PEM
    #[arg(long, value_name = "FILE", requires = "kmip", value_parser = absolute)]
    key_file: Option<PathBuf>,
    /// CA of the server's certificate, in PEM [default for Vault: the host's CAs]
    #[arg(long, value_name = "FILE", requires = "store", value_parser = absolute)]
    ca_file: Option<PathBuf>,
}

impl KeyStoreArgs {
    /// `None` if no server is named.
    pub fn server(self) -> Option<KeyStore> {
        let KeyStoreArgs { vault, token_file, mount, namespace, kmip, certificate_file, key_file, ca_file } = self;
        if let Some((url, token_file)) = vault.zip(token_file) {
            let mount = mount.unwrap_or_else(|| "transit".to_owned());
            return Some(KeyStore::Vault(VaultStore { url, mount, namespace, token_file, ca_file }));
        }
        let (certificate_file, key_file) = certificate_file.zip(key_file)?;
        Some(KeyStore::Kmip(KmipStore { address: kmip?, certificate_file, key_file, ca_file: ca_file? }))
    }
}

/// The metadata nodes read these files, and do not share this command's directory.
fn absolute(text: &str) -> std::io::Result<PathBuf> {
    std::path::absolute(text)
}

#[derive(Debug, Args)]
pub struct NewKeyArgs {
    /// Volume name
    #[arg(value_parser = super::name)]
    pub name: Name,
    #[command(flatten)]
    pub job: JobArgs,
}
