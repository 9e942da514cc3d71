//! Checks the codes of users who have a second factor, and lets users manage their own.

use super::identity::random;
use super::{Identity, Service};
use crate::core::Fault;
use crate::core::identity::User;
use crate::core::identity::totp::{self, CODE_REQUIRED, Factor, Key, RECOVERY_CODES};
use std::sync::Arc;

impl Identity {
    /// Returns a key for the user's app. Nothing is stored before [`Identity::enable_totp`].
    pub async fn draw_totp_key(&self, user: &User) -> Result<Key, Fault> {
        self.check_can_enable(user).await?;
        Ok(Key(random()?))
    }

    /// Returns the recovery codes. Fails with 401 if the password is wrong.
    pub async fn enable_totp(
        &self,
        user: Arc<User>,
        password: String,
        key: &Key,
        code: &str,
    ) -> Result<Vec<String>, Fault> {
        self.check_can_enable(&user).await?;
        let (id, recovery) = (self.check_password(Some(user), password).await?, draw_recovery_codes()?);
        self.service().change(|draft| totp::enable(draft, &id, key, code, &recovery)).await?;
        tracing::info!(user = id, "a user has turned two-factor authentication on");
        Ok(recovery)
    }

    /// Fails with 401 if the password or the code is wrong.
    pub async fn disable_totp(&self, user: Arc<User>, password: String, code: &str) -> Result<(), Fault> {
        let id = self.confirm(user, password, code).await?;
        self.service().change(|draft| totp::disable(draft, &id)).await?;
        tracing::info!(user = id, "a user has turned two-factor authentication off");
        Ok(())
    }

    /// Replaces all recovery codes. Fails with 401 if the password or the code is wrong.
    pub async fn renew_recovery_codes(
        &self,
        user: Arc<User>,
        password: String,
        code: &str,
    ) -> Result<Vec<String>, Fault> {
        let (id, recovery) = (self.confirm(user, password, code).await?, draw_recovery_codes()?);
        self.service().change(|draft| totp::replace_recovery_codes(draft, &id, &recovery)).await?;
        Ok(recovery)
    }

    async fn check_can_enable(&self, user: &User) -> Result<(), Fault> {
        self.service().read(|state| totp::check_can_enable(state, user)).await?
    }

    /// A session alone must not be enough to weaken its user's protection.
    async fn confirm(&self, user: Arc<User>, password: String, code: &str) -> Result<String, Fault> {
        if !self.has_factor(&user.id).await? {
            return Err(Fault::conflict("Two-factor authentication is off."));
        }
        let id = self.check_password(Some(user), password).await?;
        self.check_code(&id, Some(code)).await?;
        Ok(id)
    }

    pub(super) async fn has_factor(&self, user_id: &str) -> Result<bool, Fault> {
        self.service().read(|state| state.get::<Factor>(user_id).is_some()).await
    }

    /// Completes a sign-in whose password was right, and uses the code up.
    pub(super) async fn check_code(&self, user_id: &str, code: Option<&str>) -> Result<(), Fault> {
        let code = match (self.has_factor(user_id).await?, code) {
            (false, None) => return Ok(()),
            // The token would name a method that has proved nothing.
            (false, Some(_)) => return Err(Fault::unauthorized()),
            (true, None) => {
                return Err(Fault::new(CODE_REQUIRED, "Enter the code of your authenticator app, or a recovery code."));
            }
            (true, Some(code)) => code,
        };
        if self.change_for(user_id, |draft| totp::redeem(draft, user_id, code)).await?.value {
            return Ok(());
        }
        if self.service().look(|state| totp::is_paused(state, user_id, Service::now())) {
            tracing::warn!(
                user = user_id,
                "paused a user's sign-ins after the right password with too many wrong codes"
            );
        }
        Err(Fault::unauthorized())
    }
}

fn draw_recovery_codes() -> Result<Vec<String>, Fault> {
    (0..RECOVERY_CODES).map(|_| random().map(|bytes| totp::grouped(&bytes))).collect()
}
