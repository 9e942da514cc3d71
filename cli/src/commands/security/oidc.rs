//! `ashlar identity oidc`: the OpenID Connect provider, and the roles of its groups.

use super::identity::{refusal, service};
use crate::args::{OidcCommand, OidcMappingArgs, OidcSetArgs};
use crate::commands::prompt;
use crate::control::Control;
use crate::error::{CliError, reasons};
use crate::output::{self, Output, Table};
use ashlar_display::text::printable;
use ashlar_http_client::https::pem;
use ashlar_volume_api::core::identity::offices::Office;
use ashlar_volume_api::core::identity::provider::{self, Mapping, Settings};
use ashlar_volume_api::core::identity::{ADMIN, Project, Role, Scope, issuers, role_by_name};
use ashlar_volume_api::core::{Draft, Fault, State};
use ashlar_volume_api::oidc::{Client, ProviderError};
use ashlar_volume_api::service::Service;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use std::path::Path;

const SECRET_BYTES_MAX: usize = 1024;

#[derive(Serialize)]
struct ProviderJson {
    issuer: String,
    client_id: String,
    has_client_secret: bool,
    ca_certificates: usize,
    scopes: Vec<String>,
    user_claim: String,
    groups_claim: String,
    label: String,
    domain: Option<String>,
    mappings: Vec<MappingJson>,
}

#[derive(Serialize)]
struct MappingJson {
    group: String,
    role: String,
    project: Option<String>,
}

#[derive(Serialize)]
struct CheckJson {
    issuer: String,
    signing_keys: usize,
    scopes: Vec<String>,
    /// False for a provider that does not let a client test its secret, and for a public client.
    is_secret_confirmed: bool,
}

pub async fn run(control: &Control, command: OidcCommand) -> Result<Output, CliError> {
    let service = service(control);
    match command {
        OidcCommand::Set(args) => {
            let renamed_from = args.renamed_from.as_deref().map(issuer_url);
            let settings = settings(args)?;
            check(&settings).await?;
            set(&service, &settings, renamed_from.as_deref()).await.map_err(refusal)?;
            output::note(
                "At the provider, register each address of the dashboard as a redirect URI: https://HOST:PORT/dashboard/",
            );
            show(&service).await
        }
        OidcCommand::Show => show(&service).await,
        OidcCommand::Check => {
            let settings = service.read_as_operator(|state| provider::required(state).map(|it| it.settings.clone()));
            let checked = check(&settings.await.and_then(|read| read).map_err(refusal)?).await?;
            let (issuer, scopes) = (printable(&checked.issuer), checked.scopes.join(" "));
            Ok(Output::new(format!("{issuer} works from this host. Sign-ins request the scopes: {scopes}"), checked))
        }
        OidcCommand::Map(args) => {
            let map = |draft: &mut Draft<'_>| {
                let mapping = mapping(draft.state(), &args)?;
                check_scope(draft.state(), &mapping)?;
                provider::map(draft, &mapping)
            };
            service.change_as_operator(map).await.map_err(refusal)?;
            show(&service).await
        }
        OidcCommand::Unmap(args) => {
            let unmap =
                |draft: &mut Draft<'_>| mapping(draft.state(), &args).and_then(|it| provider::unmap(draft, &it));
            service.change_as_operator(unmap).await.map_err(refusal)?;
            show(&service).await
        }
        OidcCommand::Remove => {
            let level = service.level().await.map_err(refusal)?;
            let remove = |draft: &mut Draft<'_>| {
                issuers::record(draft, level, None, None)?;
                provider::remove(draft)
            };
            service.change_as_operator(remove).await.map_err(refusal)?;
            Ok(Output::text("The identity provider is removed, and its users are signed out."))
        }
    }
}

async fn set(service: &Service, settings: &Settings, renamed_from: Option<&str>) -> Result<(), Fault> {
    let (level, mut replaced) = (service.level().await?, None);
    let changed = service.change_as_operator(|draft| {
        let state = draft.state();
        let old = provider::current(state).map(|old| old.settings.issuer.clone());
        replaced = old.filter(|old| !issuers::have_same_users(state, old, renamed_from.unwrap_or(&settings.issuer)));
        issuers::record(draft, level, Some(&settings.issuer), renamed_from)?;
        provider::set(draft, settings)
    });
    changed.await?;
    if let Some(old) = replaced {
        output::note(&printable(&format!(
            "The users of this issuer get other accounts than those of {old}, without their cluster authority, and \
             disabled users stay out. If it is the same provider, repeat the command with --renamed-from {old}"
        )));
    }
    Ok(())
}

fn issuer_url(text: &str) -> String {
    text.trim().trim_end_matches('/').to_owned()
}

fn settings(args: OidcSetArgs) -> Result<Settings, CliError> {
    let OidcSetArgs { issuer, client_id, client_secret_file, ca_file, scopes, user_claim, groups_claim, label, .. } =
        args;
    let certificates = ca_file
        .map(|path| pem::certificates(&path).map_err(|error| CliError::Config { reason: reasons(&error), path }));
    Ok(Settings {
        issuer: issuer_url(&issuer),
        client_id,
        client_secret: client_secret_file.as_deref().map(read_secret).transpose()?,
        authorities: certificates.transpose()?.iter().flatten().map(|der| STANDARD.encode(der)).collect(),
        scopes,
        user_claim,
        groups_claim,
        label,
    })
}

fn read_secret(path: &Path) -> Result<String, CliError> {
    if path == Path::new("-") {
        return prompt::secret("client secret", "Enter the client secret:");
    }
    let failed = |source| CliError::File { action: "read the client secret", path: path.to_owned(), source };
    let secret = ashlar_system::secret::read(path).map_err(failed)?;
    if secret.len() > SECRET_BYTES_MAX || secret.contains(char::is_control) {
        let reason = format!("must hold only the client secret, as one line of 1 to {SECRET_BYTES_MAX} bytes");
        return Err(CliError::Config { path: path.to_owned(), reason });
    }
    Ok(secret)
}

async fn check(settings: &Settings) -> Result<CheckJson, CliError> {
    let failed = |error: ProviderError| CliError::Precondition { what: printable(&reasons(&error)) };
    let client = Client::discover(settings).await.map_err(failed)?;
    let signing_keys = client.keys().await.map_err(failed)?.len();
    client.check_credentials().await.map_err(failed)?;
    let has_secret = settings.client_secret.is_some();
    let is_secret_confirmed = has_secret && client.rejects_wrong_secrets().await;
    if has_secret && !is_secret_confirmed {
        output::note("warning: this provider does not tell a wrong client secret before a sign-in, so try one now");
    }
    let scopes = client.scopes().into_iter().map(str::to_owned).collect();
    Ok(CheckJson { issuer: settings.issuer.clone(), signing_keys, scopes, is_secret_confirmed })
}

fn mapping(state: &State, args: &OidcMappingArgs) -> Result<Mapping, Fault> {
    provider::required(state)?;
    let role = role_by_name(state, &args.role).ok_or_else(|| {
        let mut names: Vec<&str> = state.all::<Role>().map(|role| role.name.as_str()).collect();
        names.sort_unstable();
        Fault::new(404, format!("there is no role {:?}; the roles are {}", args.role, names.join(", ")))
    })?;
    let scope = match &args.project {
        None => Scope::System,
        Some(name) => match &Vec::from_iter(state.all::<Project>().filter(|it| it.name == *name || it.id == *name))[..]
        {
            [project] => Scope::Project(project.id.clone()),
            [] => return Err(Fault::new(404, format!("there is no project {name:?}"))),
            _ => return Err(Fault::new(404, format!("several domains have a project {name:?}; specify it by id"))),
        },
    };
    Ok(Mapping { group: args.group.clone(), role_id: role.id.clone(), scope })
}

/// A forgotten `--project` would give a tenant's group nothing, or a view of all projects.
fn check_scope(state: &State, mapping: &Mapping) -> Result<(), Fault> {
    let role = state.find::<Role>(&mapping.role_id)?;
    let is_for_system = role.name == ADMIN || Office::ALL.iter().any(|office| office.name() == role.id);
    match is_for_system || mapping.scope != Scope::System {
        true => Ok(()),
        false => {
            Err(Fault::bad_request(format!("the role {} applies in a project; name it with --project", role.name)))
        }
    }
}

async fn show(service: &Service) -> Result<Output, CliError> {
    let shown = service.read_as_operator(describe).await.and_then(|read| read).map_err(refusal)?;
    let kind = if shown.has_client_secret { "with a secret" } else { "public" };
    let facts = [
        format!("issuer  {}", shown.issuer),
        format!("client  {} ({kind})", shown.client_id),
        format!("claims  {} for the name, {} for the groups", shown.user_claim, shown.groups_claim),
        format!("users   in the domain {}", shown.domain.as_deref().unwrap_or("that was deleted; run `set` again")),
    ];
    let mut table = Table::new(&["GROUP", "ROLE", "PROJECT"]);
    for MappingJson { group, role, project } in &shown.mappings {
        table.row([group.as_str(), role, project.as_deref().unwrap_or("(all)")].map(printable));
    }
    let none = "No group has a role yet, so nobody can sign in this way. Use `ashlar identity oidc map`.";
    let mappings = if shown.mappings.is_empty() { none.to_owned() } else { table.render() };
    Ok(Output::new(format!("{}\n\n{mappings}", facts.map(|fact| printable(&fact)).join("\n")), shown))
}

fn describe(state: &State) -> Result<ProviderJson, Fault> {
    let current = provider::required(state)?;
    let mappings = current.mappings(state).map(|mapping| {
        let project = match &mapping.scope {
            Scope::Project(id) => Some(state.find::<Project>(id)?.name.clone()),
            _ => None,
        };
        Ok(MappingJson {
            group: mapping.group.clone(),
            role: state.find::<Role>(&mapping.role_id)?.name.clone(),
            project,
        })
    });
    let Settings { issuer, client_id, client_secret, authorities, scopes, user_claim, groups_claim, label } =
        current.settings.clone();
    Ok(ProviderJson {
        issuer,
        client_id,
        has_client_secret: client_secret.is_some(),
        ca_certificates: authorities.len(),
        scopes,
        user_claim,
        groups_claim,
        label,
        domain: provider::domain(state).map(|domain| domain.name.clone()),
        mappings: mappings.collect::<Result<_, Fault>>()?,
    })
}
