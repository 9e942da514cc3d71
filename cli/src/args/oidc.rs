//! What `ashlar identity oidc` takes.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum OidcCommand {
    /// Test an OpenID Connect provider and let its users sign in
    ///
    /// Replaces all earlier settings, and keeps the mappings of groups. The users of another issuer get new accounts,
    /// unless you pass --renamed-from. Disabled users stay out in both cases.
    Set(OidcSetArgs),
    /// Show the provider and the roles of its groups
    Show,
    /// Test the provider's address, certificate, keys and client secret from this host
    Check,
    /// Give the members of a group a role, from their next sign-in
    Map(OidcMappingArgs),
    /// Remove a mapping, and sign out all users of the provider
    Unmap(OidcMappingArgs),
    /// Remove the provider and its mappings, and sign out its users
    Remove,
}

#[derive(Debug, Args)]
pub struct OidcSetArgs {
    /// URL of the issuer, below which the provider serves `/.well-known/openid-configuration`
    pub issuer: String,
    /// Former URL of the same provider, whose users keep their accounts and cluster authority
    #[arg(long, value_name = "URL")]
    pub renamed_from: Option<String>,
    /// Id of the client that is registered at the provider
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub client_id: String,
    /// File with the client's secret, or - for standard input
    #[arg(long, value_name = "FILE", required_unless_present = "public_client")]
    pub client_secret_file: Option<PathBuf>,
    /// Use a client that has no secret
    #[arg(long, conflicts_with = "client_secret_file")]
    pub public_client: bool,
    /// PEM file with the CAs of the provider's certificate [default: the CAs of each API's host]
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// Scopes to request besides openid [default: profile, email and groups, where the provider offers them]
    #[arg(long, value_name = "SCOPE,...", value_delimiter = ',', value_parser = scope)]
    pub scopes: Vec<String>,
    /// Claim with the user's name. Without it, the name is the email address or the subject
    #[arg(long, value_name = "CLAIM", default_value = "preferred_username", value_parser = NonEmptyStringValueParser::new())]
    pub user_claim: String,
    /// Claim with the user's groups. Dots select a nested claim
    #[arg(long, value_name = "CLAIM", default_value = "groups", value_parser = NonEmptyStringValueParser::new())]
    pub groups_claim: String,
    /// Name of the provider on the sign-in page
    #[arg(long, value_name = "TEXT", default_value = "single sign-on", value_parser = label)]
    pub label: String,
}

#[derive(Debug, Args)]
pub struct OidcMappingArgs {
    /// Group, exactly as the provider names it
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub group: String,
    /// Role, such as admin, auditor, member or reader
    #[arg(long)]
    pub role: String,
    /// Name or id of the project in which the role applies [default: the whole system]
    #[arg(long)]
    pub project: Option<String>,
}

/// RFC 6749, section 3.3.
fn scope(text: &str) -> Result<String, &'static str> {
    match !text.is_empty() && text.chars().all(|c| c.is_ascii_graphic() && !"\"\\".contains(c)) {
        true => Ok(text.to_owned()),
        false => Err("a scope is one word; separate several with commas"),
    }
}

fn label(text: &str) -> Result<String, &'static str> {
    match (1..=40).contains(&text.trim().chars().count()) && !text.contains(char::is_control) {
        true => Ok(text.trim().to_owned()),
        false => Err("a label has 1 to 40 printable characters"),
    }
}
