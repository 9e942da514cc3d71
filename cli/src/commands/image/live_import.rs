//! `ashlar volume import --live`: makes a volume that reads an NBD export until its job has copied it.

use crate::args::{ImportArgs, JobArgs};
use crate::commands::job;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, note};
use ashlar_client::shell::probe_source;
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_types::source::Import;
use ashlar_types::{JobId, Name, format_bytes};
use ashlar_wire_control::ControlClientError;
use serde::Serialize;
use url::Url;

const NBD_PORT: u16 = 10809;

/// Returns `HOST:PORT` and the name of the export.
fn parse(text: &str) -> Result<(String, String), String> {
    let form = "a live import needs an address of the form nbd://HOST[:PORT][/EXPORT]";
    let url = Url::parse(text.trim())
        .map_err(|_| format!("{form}; serve a file with `qemu-nbd --read-only --persistent --shared=0`"))?;
    match (url.scheme(), url.host_str()) {
        ("nbd", Some(host)) if url.username().is_empty() && url.query().is_none() && url.fragment().is_none() => {
            let export = percent_encoding::percent_decode_str(url.path().strip_prefix('/').unwrap_or_default());
            let export = export.decode_utf8().map_err(|_| "the name of the export is not UTF-8")?;
            Ok((format!("{host}:{}", url.port().unwrap_or(NBD_PORT)), export.into_owned()))
        }
        ("nbd+unix" | "nbds+unix", _) => {
            Err(format!("{form}, because gateways on other hosts cannot reach a Unix socket"))
        }
        ("nbds", _) => Err(format!("{form}; it does not support TLS")),
        _ => Err(form.to_owned()),
    }
}

pub async fn run(control: &Control, args: ImportArgs) -> Result<Output, CliError> {
    let (name, rate) = (args.name, args.rate);
    let (address, export) = parse(&args.file.to_string_lossy()).map_err(|what| CliError::Usage { what })?;
    let unreadable =
        |error| CliError::Precondition { what: format!("cannot import from nbd://{address}/{export}: {error}") };
    let source = probe_source(&address, &export).await.map_err(unreadable)?;
    let (size, place) = (source.size, source.describe());
    let request = match control.volume(name.clone()).await {
        Err(CliError::Control(ControlClientError::Refused(ControlError::NotFound { .. }))) => {
            let (name, sector_size) = (name.clone(), args.sector_size.unwrap_or_default());
            let (pool, encrypt) = (args.pool, args.encrypt);
            ControlRequest::SourceImport(Box::new(Import {
                name,
                pool,
                source,
                rate,
                encrypt,
                sector_size,
                wipe_freed: false,
            }))
        }
        volume => {
            let volume = volume?;
            if args.pool.is_some_and(|pool| pool != volume.pool_name)
                || args.sector_size.is_some_and(|size| size != volume.properties.sector_size)
                || (args.encrypt && !volume.properties.encrypted)
            {
                let what = format!("volume {name} exists already, with another pool, sector size or encryption");
                return Err(CliError::Precondition { what });
            }
            ControlRequest::SourceSet {
                name: name.clone(),
                source: Box::new(source),
                accept_change: args.accept_changed_source,
            }
        }
    };
    let job = job::ask(control, request).await?;
    let (id, is_done) = (job.id, !args.no_wait);
    let usable = format!("volume {name} can be attached now; keep {place} running and unchanged until {id} has ended");
    if is_done {
        note(&usable);
    }
    job::attend(control, job, JobArgs { rate, no_wait: args.no_wait }).await?;
    // The job also ends when its volume is deleted.
    let pool = control.volume(name.clone()).await?.pool_name;
    let done = || {
        format!(
            "volume {name} imported: {} in pool {pool}; stop the server at {address} before you reuse its disk",
            format_bytes(size)
        )
    };
    let text = if is_done { done() } else { usable };
    Ok(Output::new(text, LiveJson { name, pool, size, job: id, done: is_done }))
}

#[derive(Serialize)]
struct LiveJson {
    name: Name,
    pool: Name,
    size: u64,
    job: JobId,
    done: bool,
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn addresses_are_read_as_nbd_clients_read_them() {
        for (text, address, export) in [
            ("nbd://old", "old:10809", ""),
            (" NBD://10.0.0.7:2000/vm%20100\r\n", "10.0.0.7:2000", "vm 100"),
            ("nbd://[fd00::7]//dev/zvol", "[fd00::7]:10809", "/dev/zvol"),
        ] {
            assert_eq!(parse(text), Ok((address.to_owned(), export.to_owned())), "{text}");
        }
        for (text, reason) in [
            ("disk.qcow2", "qemu-nbd"),
            ("nbd+unix:///a?socket=/s", "Unix"),
            ("nbds://h", "TLS"),
            ("rbd:pool/a", "nbd://"),
            ("nbd:///a", "nbd://"),
        ] {
            assert!(parse(text).unwrap_err().contains(reason), "{text}");
        }
    }
}
