//! PERSISTENT RESERVE IN (SPC-4, 6.15): tells of registrations and of the reservation.

use super::task::Plan;
use super::unit::Call;
use super::{InitiatorPort, Reservations, Response};

pub(super) fn reserve_in(call: &Call<'_>) -> Result<Plan, Response> {
    let state = call.unit.state();
    let reservations = state.reservations();
    let data = match call.cdb.0[1] & 0x1f {
        0x00 => {
            reservations.listed(reservations.registrations.iter().flat_map(|each| each.key.to_be_bytes()).collect())
        }
        0x01 => reservations.listed(reservations.reservation()),
        0x02 => reservations.capabilities(),
        _ => reservations.listed(reservations.full_status()),
    };
    Ok(Plan::ready(data, u32::from(call.cdb.u16(7))))
}

impl Reservations {
    /// PRGENERATION and ADDITIONAL LENGTH stand before it.
    fn listed(&self, list: Vec<u8>) -> Vec<u8> {
        let length = u32::try_from(list.len()).expect("as many as REGISTRATIONS_MAX");
        [&self.generation.to_be_bytes()[..], &length.to_be_bytes(), &list].concat()
    }

    fn reservation(&self) -> Vec<u8> {
        let Some(reservation) = &self.reservation else { return Vec::new() };
        let holder = self.registration(&reservation.holder).filter(|_| !reservation.kind.is_held_by_all());
        let mut data = holder.map_or(0, |holder| holder.key).to_be_bytes().to_vec();
        data.extend_from_slice(&[0, 0, 0, 0, 0, reservation.kind as u8, 0, 0]);
        data
    }

    /// REPORT CAPABILITIES: RESERVE beside them (CRH), registration at all ports (ATP_C), reservations that outlive a loss of power (PTPL_C), all six types.
    fn capabilities(&self) -> Vec<u8> {
        const TMV: u8 = 0x80;
        vec![0, 8, 0x10 | 0x04 | 0x01, TMV | u8::from(self.aptpl), 0xea, 0x01, 0, 0]
    }

    fn full_status(&self) -> Vec<u8> {
        let mut data = Vec::new();
        for registration in &self.registrations {
            let id = registration.nexus.initiator.transport_id();
            let kind =
                self.reservation.as_ref().filter(|_| self.holds(&registration.nexus)).map(|held| held.kind as u8);
            data.extend_from_slice(&registration.key.to_be_bytes());
            data.extend_from_slice(&[0, 0, 0, 0, u8::from(kind.is_some()), kind.unwrap_or(0), 0, 0, 0, 0]);
            data.extend_from_slice(&registration.nexus.port.0.to_be_bytes());
            data.extend_from_slice(&u32::try_from(id.len()).expect("a name is short").to_be_bytes());
            data.extend_from_slice(&id);
        }
        data
    }
}

impl InitiatorPort {
    /// SPC-4, 7.6.4.5: the name with the ISID, ended by a zero, its length a multiple of 4 and at least 20.
    pub(super) fn transport_id(&self) -> Vec<u8> {
        let isid = data_encoding::HEXLOWER.encode(&self.isid);
        let mut name = format!("{},i,0x{isid}\0", self.name).into_bytes();
        name.resize(name.len().next_multiple_of(4).max(20), 0);
        let [high, low] = u16::try_from(name.len()).expect("a name is short").to_be_bytes();
        [&[0x45, 0, high, low][..], &name].concat()
    }
}
