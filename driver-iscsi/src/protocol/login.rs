//! The login phase (6.3): names, proof, operational keys; then a session.
//! L1: nobody reaches a target without the proof that its [`Access`] asks for, whichever stage he begins with.
//! L2: what an initiator says before it is let in takes one segment and [`super::text::TEXT_BYTES_MAX`] of memory, and ends after a number of requests.
//! L3: each request gets one response; after a refusal the connection is closed.

use super::chap::{self, Algorithm, Challenge, Chap, ChapError};
use super::header::{Bhs, padding};
use super::parameters::{Answer, KEYS, Parameters};
use super::refusal::Refusal;
use super::spec::*;
use super::text::{self, Text};
use bytes::{Buf, BytesMut};

/// A login takes three to five requests; with long keys a few more.
const REQUESTS_MAX: u32 = 64;
/// Answers take more room than offers: `a=` gets `a=NotUnderstood`.
const ANSWERS_BYTES_MAX: usize = 32 << 10;
/// 4.2.7.1
const NAME_BYTES_MAX: usize = 223;
/// Who is who. They may come in both stages.
const NAMES: [&str; 4] = ["InitiatorName", "TargetName", "SessionType", "InitiatorAlias"];

/// Who wants to log in, and where.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Names {
    pub initiator: String,
    /// `None`: a discovery session.
    pub target: Option<String>,
}

/// What has to be proved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Access {
    Free,
    Chap(Chap),
}

impl Access {
    /// Whether a session that passed `proved` at its login has shown the credentials that this requires.
    pub fn is_met_by(&self, proved: &Access) -> bool {
        match (self, proved) {
            (Access::Free, _) => true,
            (Access::Chap(_), Access::Free) => false,
            (Access::Chap(required), Access::Chap(proved)) => required.initiator() == proved.initiator(),
        }
    }
}

/// What the shell does next; it also sends what was put into `out`.
#[derive(Debug, PartialEq, Eq)]
pub enum LoginEvent {
    /// More bytes are needed.
    Incomplete,
    Answered,
    /// What does it have to prove? [`Login::on_access`]
    Named(Names),
    /// All is settled: the target is to be opened. [`Login::on_opened`]
    Settled(Settled),
}

/// What the login phase came to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settled {
    pub names: Names,
    pub isid: [u8; 6],
    /// Of the session that it says it belongs to; 0: a new one.
    pub tsih: u16,
    pub cid: u16,
    pub parameters: Parameters,
    pub stat_sn: u32,
    pub cmd_sn: u32,
}

/// Where the proof stands.
#[derive(Debug)]
enum Proof {
    /// Not known yet whether one is needed.
    Unknown,
    Needed(Chap),
    /// `AuthMethod=CHAP` was agreed on.
    Agreed(Chap),
    Challenged(Chap, Algorithm),
    /// Given, or not needed.
    Done {
        method_is_chosen: bool,
    },
}

/// What a server says in all its logins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Manners {
    pub portal_group: u16,
    /// Commands that a session may have under way.
    pub commands_max: u32,
    /// Whether MD5 will do for CHAP.
    pub allows_md5: bool,
}

#[derive(Debug)]
pub struct Login {
    manners: Manners,
    challenge: Challenge,
    /// The request that is being answered, and the first one.
    request: Bhs,
    first: Option<Bhs>,
    requests: u32,
    stage: u8,
    stat_sn: u32,
    text: Text,
    names: Option<Names>,
    proof: Proof,
    parameters: Parameters,
    /// Which of [`KEYS`] were negotiated, bit by bit.
    negotiated: u32,
    /// Which of [`NAMES`] were told in this stage.
    named: u32,
    has_told_portal_group: bool,
    has_told_segment: bool,
    /// Keys of the last response, which waits until the target is open.
    last_answers: Vec<u8>,
    /// Answers that did not fit in one response; each further request fetches some.
    rest: Vec<u8>,
}

impl Login {
    pub fn new(manners: Manners, challenge: Challenge) -> Login {
        Login {
            manners,
            challenge,
            request: Bhs::new(LOGIN_REQUEST, 0),
            first: None,
            requests: 0,
            stage: SECURITY_NEGOTIATION,
            stat_sn: 0,
            text: Text::default(),
            names: None,
            proof: Proof::Unknown,
            parameters: Parameters::default(),
            negotiated: 0,
            named: 0,
            has_told_portal_group: false,
            has_told_segment: false,
            last_answers: Vec::new(),
            rest: Vec::new(),
        }
    }

    /// Takes a request from the front of `input`.
    pub fn on_bytes(&mut self, input: &mut BytesMut, out: &mut Vec<u8>) -> Result<LoginEvent, Refusal> {
        let Some(header) = input.first_chunk::<BHS_BYTES>() else { return Ok(LoginEvent::Incomplete) };
        self.request = Bhs(*header);
        self.check()?;
        let length = self.request.data_bytes();
        if input.len() < BHS_BYTES + length + padding(length) {
            return Ok(LoginEvent::Incomplete);
        }
        input.advance(BHS_BYTES);
        let data = input.split_to(length + padding(length));
        if self.first.is_none() {
            self.first = Some(self.request);
            self.stage = self.current_stage();
            self.stat_sn = self.request.u32(28); // `ExpStatSN`: any beginning is right
        }
        // One that neither says more nor wants to go on is seldom needed.
        self.requests += if self.request.is_final() || self.request.flags() & CONTINUE != 0 { 1 } else { 4 };
        if self.requests > REQUESTS_MAX {
            return Err(Refusal::InitiatorError("too many login requests"));
        }
        self.text.push(&data[..length])?;
        if self.request.flags() & CONTINUE != 0 {
            self.respond(0, &[], out);
            return Ok(LoginEvent::Answered);
        }
        if self.names.is_none() {
            let names = self.identify()?;
            self.names = Some(names.clone());
            return Ok(LoginEvent::Named(names));
        }
        self.negotiate(out)
    }

    /// Whether a login request has come: what comes before is no login.
    pub fn has_begun(&self) -> bool {
        self.first.is_some()
    }

    /// The session that it says it belongs to; 0: a new one.
    pub fn tsih(&self) -> u16 {
        self.request.u16(14)
    }

    fn current_stage(&self) -> u8 {
        self.request.flags() >> 2 & 3
    }

    fn next_stage(&self) -> u8 {
        self.request.flags() & 3
    }

    /// What must be right in each header (11.12).
    fn check(&self) -> Result<(), Refusal> {
        let (request, current) = (&self.request, self.current_stage());
        if request.opcode() != LOGIN_REQUEST {
            return Err(Refusal::NotALogin);
        }
        if request.0[3] > 0 {
            return Err(Refusal::Version); // `Version-min`: we know 0
        }
        if request.ahs_bytes() > 0 || request.data_bytes() > LOGIN_SEGMENT_BYTES_MAX {
            return Err(Refusal::InitiatorError("a login request that is too long"));
        }
        if request.is_final() && request.flags() & CONTINUE != 0 {
            return Err(Refusal::InitiatorError("a stage transition in the middle of continued text"));
        }
        let is_stage = match &self.first {
            None => matches!(current, SECURITY_NEGOTIATION | LOGIN_OPERATIONAL_NEGOTIATION),
            Some(_) => current == self.stage,
        };
        let leads_on = matches!(self.next_stage(), LOGIN_OPERATIONAL_NEGOTIATION | FULL_FEATURE_PHASE)
            && self.next_stage() > current;
        if !is_stage || request.is_final() && !leads_on {
            return Err(Refusal::InitiatorError("a login stage out of sequence"));
        }
        // ISID, TSIH, InitiatorTaskTag and CID.
        if self.first.is_some_and(|first| first.0[8..22] != request.0[8..22]) {
            return Err(Refusal::InitiatorError("a name or session identifier changed during login"));
        }
        Ok(())
    }

    /// The names, which "the initiator MUST provide [..] in the first login request".
    fn identify(&self) -> Result<Names, Refusal> {
        let pairs = self.text.pairs()?;
        let find = |key| pairs.iter().find(|(name, _)| *name == key).map(|(_, value)| *value);
        let name = |key| match find(key) {
            None | Some("") => Err(Refusal::MissingParameter),
            Some(name) if name.len() > NAME_BYTES_MAX => Err(Refusal::InitiatorError("a name that is too long")),
            Some(name) => Ok(name.to_ascii_lowercase()), // 4.2.7.2: names are the same whatever the case of their letters
        };
        let initiator = name("InitiatorName")?;
        let target = match find("SessionType") {
            Some("Discovery") => None,
            Some("Normal") | None => Some(name("TargetName")?),
            Some(_) => return Err(Refusal::SessionType),
        };
        Ok(Names { initiator, target })
    }

    /// The answer to [`LoginEvent::Named`].
    pub fn on_access(&mut self, access: Access, out: &mut Vec<u8>) -> Result<LoginEvent, Refusal> {
        assert!(matches!(self.proof, Proof::Unknown), "the shell is asked once");
        self.proof = match access {
            Access::Free => Proof::Done { method_is_chosen: false },
            Access::Chap(chap) => Proof::Needed(chap),
        };
        self.negotiate(out)
    }

    fn negotiate(&mut self, out: &mut Vec<u8>) -> Result<LoginEvent, Refusal> {
        if !self.rest.is_empty() {
            return Ok(self.send_rest(out));
        }
        let text = std::mem::take(&mut self.text);
        let pairs = text.pairs()?;
        let mut answers = Vec::new();
        if !std::mem::replace(&mut self.has_told_portal_group, true) && !self.is_discovery() {
            text::put(&mut answers, "TargetPortalGroupTag", &self.manners.portal_group.to_string());
        }
        let pairs = self.without_names(pairs)?;
        if self.stage == SECURITY_NEGOTIATION {
            self.on_security(&pairs, &mut answers)?;
        } else {
            self.on_operational(&pairs, &mut answers)?;
        }
        if answers.len() > ANSWERS_BYTES_MAX {
            return Err(Refusal::InitiatorError("too many keys"));
        }
        if answers.len() > LOGIN_SEGMENT_BYTES_MAX {
            self.rest = answers;
            return Ok(self.send_rest(out));
        }
        match self.proof {
            // Nothing was offered, and it wants to go on (L1).
            Proof::Needed(_) if self.request.is_final() => return Err(Refusal::NotAuthenticated(ChapError::NoMethod)),
            Proof::Done { .. } if self.request.is_final() => {}
            _ => {
                self.respond(0, &answers, out);
                return Ok(LoginEvent::Answered);
            }
        }
        if self.next_stage() == FULL_FEATURE_PHASE {
            self.last_answers = answers;
            return Ok(LoginEvent::Settled(self.settled()));
        }
        self.respond(FINAL | self.next_stage(), &answers, out);
        (self.stage, self.named) = (self.next_stage(), 0);
        Ok(LoginEvent::Answered)
    }

    /// The stage does not change with any of these; the initiator asks again when it has all (11.13.3).
    fn send_rest(&mut self, out: &mut Vec<u8>) -> LoginEvent {
        let later = self.rest.split_off(self.rest.len().min(LOGIN_SEGMENT_BYTES_MAX));
        let answers = std::mem::replace(&mut self.rest, later);
        self.respond(if self.rest.is_empty() { 0 } else { CONTINUE }, &answers, out);
        LoginEvent::Answered
    }

    fn is_discovery(&self) -> bool {
        self.names.as_ref().is_some_and(|names| names.target.is_none())
    }

    /// "The InitiatorName MUST NOT be redeclared" (13.5), but libiscsi, which is QEMU's initiator, says who it is in each stage. It must stay the same.
    fn without_names<'a>(&mut self, mut pairs: Vec<(&'a str, &'a str)>) -> Result<Vec<(&'a str, &'a str)>, Refusal> {
        let named = places(&NAMES, &pairs);
        if self.named & named != 0 {
            return Err(Refusal::InitiatorError("a repeated name key"));
        }
        self.named |= named;
        let names = self.names.as_ref().ok_or(Refusal::MissingParameter)?;
        let is_same = |(key, value): &(&str, &str)| match *key {
            "InitiatorName" => value.eq_ignore_ascii_case(&names.initiator),
            "TargetName" => names.target.as_ref().is_none_or(|target| value.eq_ignore_ascii_case(target)),
            "SessionType" => (*value == "Discovery") == names.target.is_none(),
            _ => true,
        };
        if !pairs.iter().all(is_same) {
            return Err(Refusal::InitiatorError("a name or session identifier changed during login"));
        }
        // What answers a declaration of ours wants no answer. As offers these words are like any other that makes no sense.
        let is_answer = |key: &str, value: &str| {
            matches!(key, "TargetPortalGroupTag" | "MaxRecvDataSegmentLength")
                && matches!(value, "NotUnderstood" | "Irrelevant" | "Reject")
        };
        pairs.retain(|(key, value)| !NAMES.contains(key) && !is_answer(key, value));
        Ok(pairs)
    }

    fn on_security(&mut self, pairs: &[(&str, &str)], answers: &mut Vec<u8>) -> Result<(), Refusal> {
        for (key, value) in pairs {
            match *key {
                "AuthMethod" => text::put(answers, key, self.on_method(value)?),
                "CHAP_A" => self.on_algorithms(value, answers)?,
                "CHAP_N" => self.on_proof(pairs, answers)?,
                "CHAP_R" | "CHAP_I" | "CHAP_C" if pairs.iter().any(|(key, _)| *key == "CHAP_N") => {}
                "CHAP_R" | "CHAP_I" | "CHAP_C" => return Err(Refusal::InitiatorError("CHAP without a name")),
                key if KEYS.contains(&key) => text::put(answers, key, "Reject"), // not in this stage
                key => text::put(answers, key, "NotUnderstood"),
            }
        }
        Ok(())
    }

    fn on_method(&mut self, offer: &str) -> Result<&'static str, Refusal> {
        let offers = |method| offer.split(',').any(|offered| offered == method);
        match std::mem::replace(&mut self.proof, Proof::Unknown) {
            Proof::Needed(chap) if offers("CHAP") => {
                self.proof = Proof::Agreed(chap);
                Ok("CHAP")
            }
            Proof::Done { method_is_chosen: false } if offers("None") => {
                self.proof = Proof::Done { method_is_chosen: true };
                Ok("None")
            }
            Proof::Needed(_) => Err(Refusal::NotAuthenticated(ChapError::NoMethod)),
            // We could not check what it proves, and may choose only what was offered (6.2.1).
            Proof::Done { method_is_chosen: false } => Err(Refusal::NotAuthenticated(ChapError::NothingToProve)),
            _ => Err(Refusal::InitiatorError("a second AuthMethod")),
        }
    }

    fn on_algorithms(&mut self, offer: &str, answers: &mut Vec<u8>) -> Result<(), Refusal> {
        let Proof::Agreed(chap) = std::mem::replace(&mut self.proof, Proof::Unknown) else {
            return Err(Refusal::InitiatorError("CHAP_A out of sequence"));
        };
        let algorithm =
            Algorithm::choose(offer, self.manners.allows_md5).ok_or(Refusal::NotAuthenticated(ChapError::NoMethod))?;
        self.proof = Proof::Challenged(chap, algorithm);
        text::put(answers, "CHAP_A", &(algorithm as u8).to_string());
        text::put(answers, "CHAP_I", &self.challenge.id.to_string());
        text::put(answers, "CHAP_C", &text::hex(&self.challenge.bytes));
        Ok(())
    }

    fn on_proof(&mut self, pairs: &[(&str, &str)], answers: &mut Vec<u8>) -> Result<(), Refusal> {
        let Proof::Challenged(chap, algorithm) = std::mem::replace(&mut self.proof, Proof::Unknown) else {
            return Err(Refusal::InitiatorError("CHAP_N out of sequence"));
        };
        let find = |key: &str| pairs.iter().find(|(name, _)| *name == key).map(|(_, value)| (*value).to_owned());
        let ours = chap::verify(&chap, algorithm, &self.challenge, find).map_err(Refusal::NotAuthenticated)?;
        if let Some((name, response)) = ours {
            text::put(answers, "CHAP_N", &name);
            text::put(answers, "CHAP_R", &response);
        }
        self.proof = Proof::Done { method_is_chosen: true };
        Ok(())
    }

    fn on_operational(&mut self, pairs: &[(&str, &str)], answers: &mut Vec<u8>) -> Result<(), Refusal> {
        if !matches!(self.proof, Proof::Done { .. }) {
            return Err(Refusal::NotAuthenticated(ChapError::NoMethod)); // L1
        }
        let is_last = |key: &str| key == "FirstBurstLength"; // see `KEYS`
        let ordered = pairs.iter().filter(|(key, _)| !is_last(key)).chain(pairs.iter().filter(|(key, _)| is_last(key)));
        let negotiated = places(&KEYS, pairs);
        if self.negotiated & negotiated != 0 {
            return Err(Refusal::InitiatorError("a key that was negotiated before"));
        }
        self.negotiated |= negotiated;
        for (key, value) in ordered {
            if matches!(*key, "AuthMethod" | "SendTargets") {
                text::put(answers, key, "Reject"); // not in this stage
                continue;
            }
            match self.parameters.on_offer(key, value, self.is_discovery()) {
                Answer::Value(value) => text::put(answers, key, &value),
                Answer::Nothing => {}
                Answer::Invalid => return Err(Refusal::InitiatorError("an invalid length")),
            }
        }
        if !std::mem::replace(&mut self.has_told_segment, true) {
            text::put(answers, "MaxRecvDataSegmentLength", &SEGMENT_BYTES_MAX.to_string());
        }
        Ok(())
    }

    fn settled(&self) -> Settled {
        let mut parameters = self.parameters;
        // 13.14: it "MUST NOT exceed MaxBurstLength", also where only that was negotiated.
        parameters.first_burst_bytes = parameters.first_burst_bytes.min(parameters.max_burst_bytes);
        Settled {
            names: self.names.clone().expect("nothing is settled with somebody unnamed"),
            isid: std::array::from_fn(|n| self.request.0[8 + n]),
            tsih: self.tsih(),
            cid: self.request.u16(20),
            parameters,
            stat_sn: self.stat_sn.wrapping_add(1),
            cmd_sn: self.request.cmd_sn(),
        }
    }

    /// The answer to [`LoginEvent::Settled`]: the session has begun, under this handle.
    pub fn on_opened(&mut self, tsih: u16, out: &mut Vec<u8>) {
        self.request = self.request.with(14, &tsih.to_be_bytes());
        let answers = std::mem::take(&mut self.last_answers);
        self.respond(FINAL | FULL_FEATURE_PHASE, &answers, out);
    }

    fn respond(&mut self, transition: u8, answers: &[u8], out: &mut Vec<u8>) {
        let expected = self.request.cmd_sn();
        let header = Bhs::new(LOGIN_RESPONSE, transition | self.current_stage() << 2)
            .with_u32(24, self.stat_sn)
            .with_u32(28, expected)
            .with_u32(32, expected.wrapping_add(self.manners.commands_max - 1));
        self.stat_sn = self.stat_sn.wrapping_add(1);
        self.send(header, answers, out);
    }

    /// The last that the initiator hears.
    pub fn refuse(&self, refusal: &Refusal, out: &mut Vec<u8>) {
        let header = Bhs::new(LOGIN_RESPONSE, self.current_stage() << 2).with(36, &refusal.status().to_be_bytes());
        let mut answers = Vec::new();
        if let Refusal::Moved { address, .. } = refusal {
            text::put(&mut answers, "TargetAddress", address);
        }
        self.send(header, &answers, out);
    }

    fn send(&self, header: Bhs, answers: &[u8], out: &mut Vec<u8>) {
        let length = u32::try_from(answers.len()).expect("at most a segment");
        let header = header.with_u32(4, length).with(8, &self.request.0[8..20]); // ISID, TSIH, InitiatorTaskTag
        out.extend_from_slice(&header.0);
        out.extend_from_slice(answers);
        out.resize(out.len() + padding(answers.len()), 0);
    }
}

/// Which of these keys there are among the pairs, bit by bit.
fn places(keys: &[&str], pairs: &[(&str, &str)]) -> u32 {
    let places = pairs.iter().filter_map(|(key, _)| keys.iter().position(|known| known == key));
    places.fold(0, |places, place| places | 1 << place)
}
