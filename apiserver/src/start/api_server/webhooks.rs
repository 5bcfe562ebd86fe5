//! Turns on the authentication and authorization webhooks of a server, for the time before it listens.

use super::ApiServer;
use crate::{
    access::authentication::webhook::TokenWebhook,
    access::authorization::webhook::{AccessWebhook, WebhookOrder},
    config::file::ConfigError,
    remote::service_dialer::reviewer::ReviewWebhookOptions,
};

impl ApiServer {
    /// Asks this webhook about the bearer tokens of other issuers. A webhook that is down is no error.
    ///
    /// # Errors
    /// If its kubeconfig is wrong, or there is one already.
    pub fn set_authentication_webhook(&self, options: &ReviewWebhookOptions) -> Result<(), ConfigError> {
        let (server, mut registry) = (&self.0, self.0.registry.write());
        if server.authenticator.webhook.get().is_some() {
            return Err(ConfigError("there is an authentication webhook already".to_owned()));
        }
        let webhook = TokenWebhook::new(&server.services, options, &mut registry)?;
        server.authenticator.webhook.get_or_init(|| webhook);
        Ok(())
    }

    /// Asks this webhook about requests, except those of `system:masters`, nodes and [components](Self::add_component).
    ///
    /// # Errors
    /// If its kubeconfig is wrong, or there is one already.
    pub fn set_authorization_webhook(
        &self,
        options: &ReviewWebhookOptions,
        order: WebhookOrder,
    ) -> Result<(), ConfigError> {
        let (server, mut registry) = (&self.0, self.0.registry.write());
        if server.authorizer.webhook.get().is_some() {
            return Err(ConfigError("there is an authorization webhook already".to_owned()));
        }
        let webhook = AccessWebhook::new(&server.services, options, order, &mut registry)?;
        server.authorizer.webhook.get_or_init(|| webhook);
        Ok(())
    }

    /// Names a user of the control plane. RBAC alone decides its requests, and they wait for no audit webhook.
    pub fn add_component(&self, user: &'static str) {
        self.0.authorizer.components.write().insert(user);
    }
}
