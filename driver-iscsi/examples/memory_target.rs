//! A target over a disk in memory, for test suites and measurements:
//! `memory_target [--port N] [--size BYTES] [--second-port N] [--chap NAME%SECRET] [--mutual NAME%SECRET] [--md5] [--read-only]`
//! Serves until it is interrupted. `--second-port`: another path to the same disk, through another target port group.

use ashlar_driver_iscsi::scsi::{self, Identity, KeepError, Naa, PortGroup, Reservations, TargetPort};
use ashlar_driver_iscsi::{
    Access, Chap, Credentials, Names, Opened, Refusal, Server, Settings, TargetEntry, Targets, TargetsFuture,
};
use ashlar_memory_disk::{Completing, MemoryDevice};
use std::error::Error;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};

const TARGET: &str = "iqn.2026-01.com.example:memory";
const NAA: Naa = Naa([0x60, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);

struct OneDisk {
    device: Arc<MemoryDevice>,
    access: Access,
    ports: Vec<u16>,
    kept: Mutex<Reservations>,
}

impl Targets for OneDisk {
    fn list<'a>(&'a self, _: &'a str) -> TargetsFuture<'a, Vec<TargetEntry>> {
        Box::pin(async { vec![TargetEntry { name: TARGET.to_owned(), portals: Vec::new() }] })
    }

    fn access<'a>(&'a self, names: &'a Names) -> TargetsFuture<'a, Result<Access, Refusal>> {
        let access = match names.target.as_deref() {
            None => Ok(Access::Free),
            Some(TARGET) => Ok(self.access.clone()),
            Some(_) => Err(Refusal::NotFound),
        };
        Box::pin(async { access })
    }

    fn open<'a>(&'a self, target: &'a str) -> TargetsFuture<'a, Result<Opened, Refusal>> {
        let group = |(port, access)| PortGroup { id: port, access, ports: vec![TargetPort(port)] };
        let states = [scsi::Access::ActiveOptimized, scsi::Access::ActiveNonOptimized];
        let identity = Identity {
            naa: NAA,
            serial: "memory".to_owned(),
            target_name: target.to_owned(),
            groups: self.ports.iter().copied().zip(states).map(group).collect(),
        };
        let reservations = self.kept.lock().expect("nobody panics with it").clone();
        Box::pin(async { Ok(Opened { device: self.device.clone(), identity, reservations, tenure: None }) })
    }

    fn keep<'a>(
        &'a self,
        _: &'a str,
        _: Option<u64>,
        reservations: Reservations,
    ) -> TargetsFuture<'a, Result<(), KeepError>> {
        let mut kept = self.kept.lock().expect("nobody panics with it");
        let result = if reservations.revision == kept.revision + 1 {
            *kept = reservations;
            Ok(())
        } else {
            Err(KeepError::Stale(Box::new(kept.clone())))
        };
        Box::pin(async { result })
    }
}

fn credentials(text: &str) -> Result<Credentials, Box<dyn Error>> {
    let (name, secret) = text.split_once('%').ok_or("NAME%SECRET")?;
    Ok(Credentials { name: name.to_owned(), secret: secret.as_bytes().to_vec() })
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let (mut port, mut second, mut size, mut read_only) = (3260, None, 256 << 20, false);
    let (mut chap, mut mutual) = (None, None);
    let mut settings = Settings::default();
    let mut arguments = std::env::args().skip(1);
    while let Some(option) = arguments.next() {
        let mut value = || arguments.next().ok_or(format!("{option} needs a value"));
        match option.as_str() {
            "--port" => port = value()?.parse()?,
            "--second-port" => second = Some(value()?.parse()?),
            "--size" => size = value()?.parse()?,
            "--chap" => chap = Some(credentials(&value()?)?),
            "--mutual" => mutual = Some(credentials(&value()?)?),
            "--md5" => settings.allows_md5 = true,
            "--read-only" => read_only = true,
            _ => return Err(format!("unknown option {option}").into()),
        }
    }
    let ports = [Some(port), second].into_iter().flatten();
    let ports: Vec<(u16, u16)> = (1..).zip(ports).collect();
    let targets = OneDisk {
        device: MemoryDevice::new(size, read_only, Completing::AtOnce),
        access: chap.map_or(Ok(Access::Free), |chap| Chap::new(chap, mutual).map(Access::Chap))?,
        ports: ports.iter().map(|(group, _)| *group).collect(),
        kept: Mutex::default(),
    };
    let server = Server::new(Arc::new(targets), settings);
    for (group, port) in ports {
        let address = server.listen(SocketAddr::from((Ipv4Addr::LOCALHOST, port)), group).await?;
        println!("iscsi://{address}/{TARGET}/0");
    }
    tokio::signal::ctrl_c().await?;
    server.shutdown().await;
    Ok(())
}
