//! The folder `credentials` of a host or of `ashlar up`: `ROLE.pem` for each role, and with the role mds the CA's key.

use crate::error::DeployError;
use crate::progress::note;
use ashlar_trust::{Authority, Credentials, Identity, Role};
use ashlar_types::{ClusterId, Name};
use ashlar_wire_control::ControlClient;
use std::path::{Path, PathBuf};

#[derive(Clone, Debug)]
pub struct Keyring(PathBuf);

impl Keyring {
    pub fn below(folder: &Path) -> Keyring {
        Keyring(folder.join("credentials"))
    }

    /// The one that a command has its credentials from. `None`: it speaks plaintext.
    pub fn of(control: &ControlClient) -> Option<Keyring> {
        let file = std::path::absolute(control.credentials()?.path()).ok()?;
        file.parent().map(|folder| Keyring(folder.to_owned()))
    }

    pub fn directory(&self) -> &Path {
        &self.0
    }

    pub fn path(&self, role: Role) -> PathBuf {
        self.0.join(format!("{role}.pem"))
    }

    pub fn authority(&self) -> PathBuf {
        Authority::path_beside(&self.path(Role::Mds))
    }

    pub fn is_of_witness(&self) -> bool {
        ashlar_trust::witness::is_marked(&self.path(Role::Mds))
    }

    pub fn roles(&self) -> impl Iterator<Item = Role> {
        Role::ALL.into_iter().filter(|role| self.path(*role).exists())
    }

    /// For a command that `role` may give. With any other the cluster itself says which role is missing.
    pub fn for_command(&self, role: Role) -> PathBuf {
        let mut paths = [Role::Admin, role, Role::Api].into_iter().chain(Role::ALL).map(|role| self.path(role));
        paths.find(|path| path.exists()).unwrap_or_else(|| self.path(role))
    }

    /// Issues credentials of these roles, with a new CA unless the cluster's CA is here already.
    pub fn create(&self, cluster: ClusterId, name: &Name, roles: &[Role], lifetime: u64) -> Result<(), DeployError> {
        let authority = match self.certified(cluster) {
            Some((authority, _)) => {
                note(&format!("keeping the CA in {}", self.authority().display()));
                authority
            }
            None => {
                let authority = Authority::generate(cluster)?;
                authority.save(&self.authority())?;
                authority
            }
        };
        for role in roles {
            authority.issue(&Identity::new(cluster, *role, name.clone()), lifetime, &self.path(*role))?;
        }
        Ok(())
    }

    /// Refuses credentials that [`Keyring::create`] would replace with those of a new CA.
    pub fn check_reusable(&self, cluster: ClusterId) -> Result<(), DeployError> {
        let Some(role) = self.roles().next().filter(|_| self.certified(cluster).is_none()) else { return Ok(()) };
        let found = Credentials::load(&self.path(role))?.identity().cluster;
        let reason = format!(
            "holds credentials of cluster {found}, which a new CA would replace; restore that cluster's missing files \
             (docs/guide/security.md), or move this directory away"
        );
        Err(DeployError::Config { path: self.0.clone(), reason })
    }

    /// Refuses to mix the credentials of two clusters, which could overwrite the only copy of a CA's key.
    pub fn check_cluster(&self, cluster: ClusterId) -> Result<(), DeployError> {
        let mut clusters =
            self.roles().filter_map(|role| Some(Credentials::load(&self.path(role)).ok()?.identity().cluster));
        let Some(found) = clusters.find(|found| *found != cluster) else { return Ok(()) };
        let reason =
            format!("holds credentials of cluster {found}; move this directory away to join cluster {cluster}");
        Err(DeployError::Config { path: self.0.clone(), reason })
    }

    /// Issues the missing ones among these credentials again, if the cluster's CA is here.
    pub fn reissue_missing(&self, cluster: ClusterId, roles: &[Role]) -> Result<(), DeployError> {
        for &role in roles.iter().filter(|role| !self.path(**role).exists()) {
            let Some((authority, other)) = self.certified(cluster) else { break };
            authority.issue_like(&other, &Identity { role, ..other.identity() }, &self.path(role))?;
            note(&format!("{} was missing, and has been reissued by the cluster's CA", self.path(role).display()));
        }
        Ok(())
    }

    /// The CA, with credentials that prove it to be that of `cluster`.
    fn certified(&self, cluster: ClusterId) -> Option<(Authority, Credentials)> {
        let all = self.roles().filter_map(|role| Credentials::load(&self.path(role)).ok());
        all.filter(|own| own.identity().cluster == cluster)
            .find_map(|own| Some((Authority::find(own.path(), own.authority()).ok()??, own)))
    }

    /// Credentials of this role and name; made if they are missing and the CA's key is here.
    pub fn provide(&self, role: Role, name: &str) -> Result<PathBuf, DeployError> {
        let name = holder_name(name)?;
        let usual = self.path(role);
        if usual.exists() && Credentials::load(&usual)?.identity().name == name {
            return Ok(usual);
        }
        if !self.authority().exists() {
            let way = format!("create a token with `ashlar host add {name} --roles {role}` and join with it");
            return Err(DeployError::Precondition {
                what: format!("{} has no certificate for {role}:{name}; {way}", self.0.display()),
            });
        }
        let path = self.0.join(format!("{role}-{name}.pem"));
        let node = Credentials::load(&self.path(Role::Mds))?;
        if !Credentials::load(&path).is_ok_and(|present| present.authority() == node.authority()) {
            let own = node.identity();
            let identity =
                if own.name == name { Identity { role, ..own } } else { Identity::new(own.cluster, role, name) };
            let authority = Authority::find(node.path(), node.authority())?;
            authority.map_or_else(|| Authority::load(&self.authority()), Ok)?.issue_like(&node, &identity, &path)?;
        }
        Ok(path)
    }
}

pub fn holder_name(text: &str) -> Result<Name, DeployError> {
    Name::new(text).map_err(|error| DeployError::Usage { what: format!("invalid name for a certificate: {error}") })
}
