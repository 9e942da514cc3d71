//! The file that `ashlar osd survey` writes.

use crate::state::FormatError;
use crate::state::format::{contents, open, seal};
use ashlar_types::survey::Survey;
use ashlar_types::view::Lineage;

const SURVEY_MAGIC: [u8; 2] = *b"AV";
const SURVEY_VERSION: u16 = 3;

/// The fields that version 2 lacks follow the survey: each floor's lineage, and each PG's prepared merges.
pub fn encode_survey(survey: &Survey) -> Vec<u8> {
    let floors = survey.pgs.values().flat_map(|copy| copy.fences.floors.values());
    let lineages: Vec<Option<&[u8]>> = floors.map(|floor| floor.lineage.as_ref().map(|lineage| &*lineage.0)).collect();
    let merging: Vec<_> = survey.pgs.values().map(|copy| &copy.merging).collect();
    seal(SURVEY_MAGIC, SURVEY_VERSION, &(survey, lineages, merging))
}

pub fn decode_survey(bytes: &[u8]) -> Result<Survey, FormatError> {
    match open("survey", SURVEY_MAGIC, SURVEY_VERSION, bytes)? {
        (SURVEY_VERSION, payload) => {
            let (mut survey, lineages, merging): (Survey, Vec<Option<Vec<u8>>>, Vec<_>) = contents("survey", payload)?;
            survey.pgs.values_mut().zip(merging).for_each(|(copy, merging)| copy.merging = merging);
            let floors = survey.pgs.values_mut().flat_map(|copy| copy.fences.floors.values_mut());
            floors.zip(lineages).for_each(|(floor, bytes)| floor.lineage = bytes.map(|bytes| Lineage(bytes.into())));
            Ok(survey)
        }
        (2, payload) => {
            let (cluster, osd, is_damaged, pgs) = contents("survey", payload)?;
            Ok(Survey { cluster, osd, is_damaged, pgs, mark: Default::default() })
        }
        // X3: version 1 rules no position out.
        _ => Err(FormatError::Outdated { what: "survey" }),
    }
}
