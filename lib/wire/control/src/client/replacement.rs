//! A host's part in a CA replacement. Any process with credentials does it for their whole directory, so that unused
//! roles take part too. Every step can be repeated, also by several processes at once.

use super::enrol::{Question, aside};
use super::{ControlClient, ControlClientError, DEADLINE};
use crate::proto;
use ashlar_trust::replacement::{Phase, Replacement, Report, Succession};
use ashlar_trust::{Authority, Credentials, Key, Role, directory, unix_now, witness};
use ashlar_types::BoxFuture;
use ashlar_types::control::ControlError;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

const IDLE_PERIOD: Duration = Duration::from_secs(5);
const BUSY_PERIOD: Duration = Duration::from_secs(1);
/// Short, because every command ends with this request.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

type Outcome<T> = Result<T, ControlClientError>;

impl ControlClient {
    /// Has a metadata node create a new CA. The key stays on that node's host. Requires the role admin.
    pub async fn create_authority(&self) -> Outcome<Succession> {
        decode(&self.enrol(Question::CreateAuthority, DEADLINE).await?.replacement)
    }

    /// Brings the credentials in this client's directory to the current phase of a CA replacement, and reports that.
    /// Returns the replacement if it is unfinished, without its lists of hosts.
    pub fn follow_replacement(&self) -> BoxFuture<'_, Outcome<Option<Replacement>>> {
        Box::pin(async move {
            let Some(own) = self.credentials() else { return Ok(None) };
            let settled_on = if own.trusted().len() == 1 { own.authority().0.to_vec() } else { Vec::new() };
            let query = Question::Follow(proto::FollowRequest { settled_on, report: Vec::new() });
            // The caller's other requests report an outage or a refused certificate.
            let answer = self.enrol(query, QUERY_TIMEOUT).await.unwrap_or_default();
            if answer.replacement.is_empty() {
                return Ok(None);
            }
            let replacement: Replacement = decode(&answer.replacement)?;
            // With a restored backup of the metadata or of the credentials, the record can be about other CAs.
            let is_current = own.authority() == replacement.new_ca() || !replacement.is_finished();
            if !replacement.involves(own.authority()) || !is_current {
                return Ok(None);
            }
            let (report, outcome) = self.update_directory(own, &replacement).await?;
            if replacement.is_finished() {
                return outcome.map(|()| None);
            }
            // From the second phase on, the leader accepts a report only with a new certificate.
            if replacement.phase == Phase::Trust || own.authority() == replacement.new_ca() {
                let report = serde_json::to_vec(&report).expect("our own structures have a JSON form");
                let question = Question::Follow(proto::FollowRequest { settled_on: Vec::new(), report });
                self.enrol(question, DEADLINE).await?;
            }
            outcome.map(|()| Some(replacement))
        })
    }

    /// Repeats [`ControlClient::follow_replacement`] for as long as it is polled.
    pub async fn keep_following_replacements(self) {
        let mut logged = None;
        loop {
            let period = match self.follow_replacement().await {
                Ok(Some(replacement)) => {
                    if logged.replace(replacement.phase) != Some(replacement.phase) {
                        tracing::info!(phase = replacement.phase.describe(), "the cluster's CA is being replaced");
                    }
                    BUSY_PERIOD
                }
                Ok(None) => IDLE_PERIOD,
                Err(error) => {
                    tracing::warn!(%error, "cannot update this host's credentials for the CA replacement; retrying");
                    IDLE_PERIOD
                }
            };
            tokio::time::sleep(period).await;
        }
    }

    /// Returns the report and the first error. A file that fails does not hold up the others.
    async fn update_directory(&self, own: &Credentials, replacement: &Replacement) -> Outcome<(Report, Outcome<()>)> {
        let (mut files, mut outcome) = (Vec::new(), Ok(()));
        let (mut present, mut behind) = (BTreeSet::from([own.identity().role]), BTreeSet::new());
        for (role, path) in directory::siblings(own.path())? {
            present.insert(role);
            match Credentials::load(&path) {
                Ok(file) => files.extend(replacement.involves(file.authority()).then_some(file)),
                Err(error) => {
                    behind.insert(role);
                    outcome = outcome.and(Err(error.into()));
                }
            }
        }
        // After the last phase, only these credentials show that an interrupted pass must be repeated.
        files.push(own.clone());

        let has_ca = Authority::path_beside(own.path()).exists();
        if has_ca && let Err(error) = self.fetch_key(&files, replacement).await {
            behind.insert(Role::Mds);
            outcome = outcome.and(Err(error));
        }
        for file in &files {
            let updated = self.update_file(file, replacement).await;
            if !matches!(updated, Ok(true)) {
                behind.insert(file.identity().role);
            }
            outcome = outcome.and(updated.map(drop));
        }
        let serves_https = present.contains(&Role::Api) && directory::ca_file(own.path()).exists();
        let (own, new) = (own.clone(), replacement.new_ca());
        let may_promote = has_ca && replacement.phase >= Phase::Reissue && behind.is_empty();
        aside(move || {
            if may_promote && let Some(authority) = Authority::find(own.path(), new)? {
                authority.promote(own.path())?;
            }
            if serves_https { directory::write_ca_file(&own) } else { Ok(()) }
        })
        .await?;
        // A host with the CA's key issues a missing file when it needs one.
        let roles = Role::ALL.into_iter().filter(|role| (has_ca || present.contains(role)) && !behind.contains(role));
        Ok((Report { authority: new, phase: replacement.phase, roles: roles.collect(), serves_https }, outcome))
    }

    /// Gets the new CA's key for a metadata host, from any node that has it.
    async fn fetch_key(&self, files: &[Credentials], replacement: &Replacement) -> Outcome<()> {
        let node = files.iter().find(|file| file.identity().role == Role::Mds && replacement.stolen.is_none());
        let Some(path) = node.map(|node| node.path().to_owned()) else { return Ok(()) };
        if Authority::find(&path, replacement.new_ca())?.is_some() {
            return Ok(());
        }
        let client = self.connect_as(Credentials::load_renewed(&path)?)?;
        let answer = match client.enrol(Question::FetchAuthority, DEADLINE).await {
            Err(ControlClientError::Unreachable { .. }) => {
                Err(invalid("no running metadata node has the new CA's key"))
            }
            answer => answer,
        }?;
        let authority = Authority::from_pem(Path::new("the new CA"), &answer.authority_pem.unwrap_or_default())?;
        if authority.fingerprint() != replacement.new_ca() {
            return Err(invalid("a metadata node sent the key of another CA"));
        }
        Ok(aside(move || authority.save_as_successor(&path)).await?)
    }

    /// Returns whether the replacement need not wait for this file any longer.
    async fn update_file(&self, file: &Credentials, replacement: &Replacement) -> Outcome<bool> {
        let follow = || {
            let (file, replacement) = (file.clone(), replacement.clone());
            aside(move || file.follow(&replacement))
        };
        if follow().await? {
            return Ok(true);
        }
        // Without the new key, expired credentials can only be replaced by joining again.
        let role = file.identity().role;
        let needs_ca_key = role == Role::Mds && !witness::is_marked(file.path());
        if role != Role::Mds && file.check_time(unix_now()).is_err() {
            return Ok(true);
        }
        // A metadata node could not start with a certificate whose CA's key it lacks.
        if needs_ca_key || replacement.stolen.is_some() {
            return Ok(false);
        }
        let key = Key::generate()?;
        let issued = self.connect_as(file.clone())?.request_certificate(&key, role).await?;
        if issued.authority == replacement.certificates.new {
            let (file, old) = (file.clone(), replacement.old_ca());
            aside(move || file.replace_certificate(old, &key, &issued)).await?;
        }
        Ok(follow().await?)
    }

    fn connect_as(&self, credentials: Credentials) -> Outcome<ControlClient> {
        ControlClient::with_credentials(self.nodes.addresses(), Some(credentials))
    }
}

fn decode<T: serde::de::DeserializeOwned>(json: &[u8]) -> Outcome<T> {
    serde_json::from_slice(json).map_err(|error| invalid(&format!("cannot decode the CA replacement: {error}")))
}

fn invalid(reason: &str) -> ControlClientError {
    ControlError::Invalid(reason.to_owned()).into()
}
