//! The encoding of a PG's fences.

use crate::error::FrameError;
use crate::field::{Field, Reader};
use ashlar_types::view::{Fences, Floor, Lineage};
use bytes::BytesMut;

const CLOSED: u8 = 1;
const HAS_LINEAGE: u8 = 2;
/// Larger floors travel without their lineages, so that a pool at its limits still fits a frame
/// (docs/decisions/023-volumes-that-are-gone.md).
const WITH_LINEAGES_BYTES_MAX: usize = 3_300_000;

impl Field for Floor {
    const MIN_BYTES: usize = 17;

    fn put(&self, out: &mut BytesMut) {
        self.stack_revision.put(out);
        self.oldest_attachment.put(out);
        self.generations.put(out);
        (u8::from(self.closed) * CLOSED + u8::from(self.lineage.is_some()) * HAS_LINEAGE).put(out);
        if let Some(lineage) = &self.lineage {
            lineage.0.to_vec().put(out);
        }
    }

    fn get(from: &mut Reader<'_>) -> Result<Floor, FrameError> {
        let (stack_revision, oldest_attachment, generations) =
            (Field::get(from)?, Field::get(from)?, Field::get(from)?);
        let flags = u8::get(from)?;
        if flags & !(CLOSED | HAS_LINEAGE) != 0 {
            return Err(from.bad_tag("floor flags", flags));
        }
        let lineage = if flags & HAS_LINEAGE == 0 { None } else { Some(Lineage(Vec::get(from)?.into())) };
        Ok(Floor { stack_revision, oldest_attachment, generations, closed: flags & CLOSED != 0, lineage })
    }
}

impl Field for Fences {
    const MIN_BYTES: usize = 12;

    fn put(&self, out: &mut BytesMut) {
        let start = out.len();
        self.floors.put(out);
        if out.len() - start > WITH_LINEAGES_BYTES_MAX {
            out.truncate(start);
            self.clone().without_lineages().floors.put(out);
        }
        self.gone.put(out);
        self.retired.put(out);
    }

    fn get(from: &mut Reader<'_>) -> Result<Fences, FrameError> {
        Ok(Fences { floors: Field::get(from)?, gone: Field::get(from)?, retired: Field::get(from)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Kind;
    use crate::tests::sample::{Rng, Sample};
    use ashlar_types::VolumeId;

    impl Sample for Floor {
        fn sample(rng: &mut Rng) -> Floor {
            Floor {
                stack_revision: Sample::sample(rng),
                oldest_attachment: Sample::sample(rng),
                generations: Sample::sample(rng),
                closed: Sample::sample(rng),
                lineage: Option::<Vec<u8>>::sample(rng).map(|bytes| Lineage(bytes.into())),
            }
        }
    }

    impl Sample for Fences {
        fn sample(rng: &mut Rng) -> Fences {
            Fences { floors: Sample::sample(rng), gone: Sample::sample(rng), retired: Sample::sample(rng) }
        }
    }

    fn bytes_of(field: &impl Field) -> BytesMut {
        let mut out = BytesMut::new();
        field.put(&mut out);
        out
    }

    #[test]
    fn a_lineage_follows_the_flags() {
        let floor = Floor { lineage: Some(Lineage([7, 8, 9].into())), ..Floor::default() };
        assert_eq!(bytes_of(&floor)[16..], [2, 3, 0, 0, 0, 7, 8, 9]);
        assert_eq!(bytes_of(&Floor::default()).len(), Floor::MIN_BYTES);
        assert_eq!(bytes_of(&Fences::default()).len(), Fences::MIN_BYTES);
    }

    #[test]
    fn lineages_are_left_out_only_if_they_could_overflow_a_frame() {
        for (bytes, is_kept) in [(30, true), (90, false)] {
            let floor = Floor { lineage: Some(Lineage(vec![1; bytes].into())), ..Floor::default() };
            let floors = (0..40_000).map(|id| (VolumeId(id), floor.clone())).collect();
            let sent = Fences { floors, ..Fences::default() };
            let received = Fences::get(&mut Reader::new(Kind::Decide, &bytes_of(&sent))).expect("valid");
            assert!(received == if is_kept { sent } else { sent.without_lineages() });
        }
    }
}
