//! `ashlar_types::erasure`.

use super::{ProtoError, byte, pg_required, pg_to_proto, required};
use crate::proto;
use ashlar_types::erasure::{Code, Coding};
use ashlar_types::{OsdId, PgId};

pub(crate) fn code_to_proto(code: Code) -> Option<proto::Code> {
    Some(proto::Code { data: code.data().into(), parity: code.parity().into() })
}

pub(crate) fn code_from_proto(field: &'static str, code: Option<proto::Code>) -> Result<Code, ProtoError> {
    let proto::Code { data, parity } = required(field, code)?;
    Code::new(byte(field, data)?, byte(field, parity)?).map_err(|_| out_of_range(field, data.max(parity)))
}

pub(super) fn coding_to_proto((pg, coding): (PgId, Coding)) -> proto::Coding {
    let member = |(osd, position): (OsdId, u8)| proto::coding::Member { osd: osd.0, position: position.into() };
    let members = coding.positions.into_iter().map(member).collect();
    proto::Coding {
        pg: Some(pg_to_proto(pg)),
        code: code_to_proto(coding.code),
        members,
        is_salvaged: coding.is_salvaged,
    }
}

pub(super) fn coding_from_proto(coding: proto::Coding) -> Result<(PgId, Coding), ProtoError> {
    let code = code_from_proto("Coding.code", coding.code)?;
    let member = |proto::coding::Member { osd, position }| match u8::try_from(position) {
        Ok(position) if position < code.shards() => Ok((OsdId(osd), position)),
        _ => Err(out_of_range("Coding.Member.position", position)),
    };
    let positions = coding.members.into_iter().map(member).collect::<Result<_, _>>()?;
    Ok((pg_required("Coding.pg", coding.pg)?, Coding { code, positions, is_salvaged: coding.is_salvaged }))
}

fn out_of_range(field: &'static str, value: u32) -> ProtoError {
    ProtoError::Range { field, found: value.into() }
}
