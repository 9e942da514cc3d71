//! Watches this host's installed program, and obeys the orders to restart daemons.

use super::units::{self, Stamp, Survey};
use crate::error::DeployError;
use crate::host_folder::HostFolder;
use crate::progress::note;
use ashlar_trust::Role;
use ashlar_upgrade::core::{Listener, Order, Software};
use ashlar_upgrade::store;
use std::convert::Infallible;
use std::time::{Duration, Instant};
use tokio::sync::watch;

const POLL_PERIOD: Duration = Duration::from_secs(2);
/// While a daemon is outdated, an operator may restart it by hand.
const SURVEY_PERIOD: Duration = Duration::from_secs(5);

pub struct Follower {
    folder: HostFolder,
    report: watch::Sender<Option<Software>>,
    listener: Listener,
    epoch: Instant,
    survey: Survey,
    surveyed: (Instant, Option<Stamp>),
    /// Why the last order has failed.
    failure: Option<String>,
}

impl Follower {
    pub fn new(folder: HostFolder, report: watch::Sender<Option<Software>>) -> Follower {
        let (listener, epoch, survey) = (Listener::default(), Instant::now(), Survey::default());
        let mut follower = Follower { folder, report, listener, epoch, survey, surveyed: (epoch, None), failure: None };
        follower.inspect();
        follower
    }

    pub async fn run(&mut self) -> Result<Infallible, DeployError> {
        let mut roles = [Role::Osd, Role::Mds, Role::Api].into_iter();
        let role = roles.find(|role| self.folder.keyring().path(*role).exists()).unwrap_or(Role::Gateway);
        let (control, host) = super::connect(&self.folder, role)?;
        loop {
            let is_settled = self.survey.outdated.is_empty() && self.surveyed.1.is_some();
            let is_due = !is_settled && self.surveyed.0.elapsed() >= SURVEY_PERIOD;
            if is_due || units::stamp(&self.survey.program) != self.surveyed.1 {
                self.inspect();
            }
            let asked_at = self.epoch.elapsed().as_secs();
            // Below the oldest level that this version serves, the client refuses to read an order.
            let order = match role {
                Role::Mds => store::load_as_node(&control).await?.and_then(|upgrade| Order::of(&upgrade, &host)),
                _ => store::order(&control, &host).await?,
            };
            if let Some(order) = self.listener.on_read(asked_at, self.epoch.elapsed().as_secs(), order) {
                self.failure = self.obey(&order).err();
                self.failure.iter().for_each(|failure| note(&format!("cannot upgrade: {failure}")));
                self.inspect();
            }
            tokio::time::sleep(POLL_PERIOD).await;
        }
    }

    fn obey(&self, order: &Order) -> Result<(), String> {
        let survey = units::survey()?;
        if survey.version != order.version {
            return Err(format!("version {} is installed instead of {}", survey.version, order.version));
        }
        let outdated = survey.select(&order.units);
        if !outdated.is_empty() {
            note(&format!("restarting {} for the upgrade to {}", outdated.join(", "), order.version));
            units::restart(&outdated)?;
        }
        survey.restart_agent()
    }

    fn inspect(&mut self) {
        // Taken first, so that a package that arrives during the survey is not missed.
        let before = units::stamp(&self.survey.program);
        let software = match units::survey() {
            Ok(survey) => {
                let stamp = if survey.program == self.survey.program { before } else { None };
                self.failure.take_if(|_| survey.outdated.is_empty() || stamp != self.surveyed.1);
                (self.survey, self.surveyed) = (survey, (Instant::now(), stamp));
                let Survey { version, outdated, .. } = &self.survey;
                Software { installed: version.clone(), outdated: outdated.clone(), error: self.failure.clone() }
            }
            Err(error) => {
                let outdated = std::mem::take(&mut self.survey).outdated;
                (self.survey.outdated, self.surveyed) = (outdated.clone(), (Instant::now(), None));
                Software { installed: String::new(), outdated, error: Some(error) }
            }
        };
        self.report.send_replace(Some(software));
    }
}
