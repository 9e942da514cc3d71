//! A node's iSCSI session, opened with nothing but the publish context.

use ashlar_csi::Connection;
use ashlar_driver_iscsi::protocol::Bhs;
use ashlar_driver_iscsi::protocol::spec::{DATA_IN, SCSI_RESPONSE};
use ashlar_test_kit::iscsi::{
    READ_10, STAY_IN_SECURITY_STAGE, Session, TO_FULL_FEATURE_PHASE, TO_OPERATIONAL_STAGE, WRITE_10, transfer,
};
use ashlar_test_kit::wait_until;
use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use sha2::{Digest, Sha256};
use std::io::{self, Write};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
const CHAP_SHA_256: u8 = 7;
const SECTOR: usize = 512;

pub struct Initiator(Session);

impl Initiator {
    pub fn log_in(connection: &Connection, path: usize) -> io::Result<Initiator> {
        let mut session = Session::connect(&connection.target.portals[path], 1, TIMEOUT)?;
        let mut step = |flags: u8, keys: &str| session.login_step(flags, keys);
        let (user, target) = (&connection.chap_user, &connection.target.name);
        step(STAY_IN_SECURITY_STAGE, &format!("InitiatorName={user}\0TargetName={target}\0AuthMethod=CHAP\0"))?;
        let challenge = step(STAY_IN_SECURITY_STAGE, &format!("CHAP_A={CHAP_SHA_256}\0"))?;
        let response = chap_response(&challenge, &connection.chap_secret);
        step(TO_OPERATIONAL_STAGE, &format!("CHAP_N={user}\0CHAP_R=0x{response}\0"))?;
        step(TO_FULL_FEATURE_PHASE, "")?;
        Ok(Initiator(session))
    }

    /// Logs in again if need be, as initiators do: a gateway ends all sessions when it finds a volume attached anew.
    pub fn open(connection: &Connection) -> Initiator {
        let mut sessions = (0..3).map(|_| Initiator::log_in(connection, 0).unwrap());
        sessions.find_map(|mut session| session.try_read().is_ok().then_some(session)).unwrap()
    }

    /// Sends a write without its last byte. The result sends that, and says whether the write succeeded.
    pub fn begin_write(&mut self, byte: u8) -> impl FnOnce() -> bool {
        let bytes = self.0.encode(transfer(WRITE_10, 0, 1), &[byte; SECTOR], 0);
        let sent = self.0.socket.write_all(&bytes[..bytes.len() - 1]);
        let is_good = |(reply, _): (Bhs, _)| reply.opcode() == SCSI_RESPONSE && reply.u16(2) == 0;
        move || sent.and_then(|()| self.0.socket.write_all(&[byte])).and_then(|()| self.0.receive()).is_ok_and(is_good)
    }

    /// Tries several times, because a unit attention fails one command.
    pub fn can_write(&mut self, byte: u8) -> bool {
        (0..5).any(|_| self.begin_write(byte)())
    }

    pub fn write(&mut self, byte: u8) {
        wait_until("cannot write", TIMEOUT, || self.can_write(byte).then_some(()).ok_or("refused".into()));
    }

    pub fn read(&mut self) -> u8 {
        self.try_read().unwrap()
    }

    fn try_read(&mut self) -> io::Result<u8> {
        let (_, sector) = wait_until("cannot read", TIMEOUT, || {
            match self.0.send(transfer(READ_10, 0, 1), &[], SECTOR as u32).and_then(|()| self.0.receive()) {
                Ok((header, sense)) if header.opcode() != DATA_IN => Err(format!("{sense:x?}")),
                reply => Ok(reply),
            }
        })?;
        assert_eq!(sector, [sector[0]; SECTOR]);
        Ok(sector[0])
    }
}

fn chap_response(keys: &str, secret: &str) -> String {
    let value = |key: &str| keys.split('\0').find_map(|pair| pair.strip_prefix(key)).unwrap();
    let mut input = vec![value("CHAP_I=").parse::<u8>().unwrap()];
    input.extend(secret.bytes());
    input.extend(HEXLOWER_PERMISSIVE.decode(value("CHAP_C=0x").as_bytes()).unwrap());
    HEXLOWER.encode(&Sha256::digest(input))
}
