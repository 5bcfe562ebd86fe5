//! Answers one query: from `coredns-custom`, the cluster's zone, the nodes' names, the cache, or other servers.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

use corefile::{Data, Forward, Route};
use hickory_proto::op::{Edns, Message, MessageType, Metadata, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{CNAME, PTR};
use hickory_proto::rr::{Name, RData, Record, RecordType};

use super::cache::{Cache, Failure, Key, Response};
use super::upstream::{DATAGRAM_MAX, Transport, Upstream};
use super::zone::{Answer, TTL, Zone};
use crate::services::DNS_PORT;

/// Aliases and rewrites that lead to each other.
const ALIASES_MAX: usize = 8;

/// Who knows, and whom to ask.
pub(super) struct Resolver {
    zone: Zone,
    upstream: Upstream,
    cache: Cache,
}

/// What is sent back.
pub(super) enum Reply {
    /// Made here.
    Own(Box<Message>),
    /// As another server said it.
    Passed(Vec<u8>),
}

/// How far one gets without waiting.
pub(super) enum Begun {
    Reply(Reply),
    Ask(Box<Lookup>, Box<Key>),
    /// It was no question.
    Nothing,
}

/// A query on its way.
pub(super) struct Lookup {
    answer: Box<Message>,
    kind: RecordType,
    /// The name that is looked up, and the one that the client sees in its place. They differ after a rewrite.
    name: Name,
    owner: Name,
    /// Whether the client understands the flag AD.
    is_told_of_dnssec: bool,
}

impl Reply {
    pub(super) fn code(&self) -> ResponseCode {
        match self {
            Self::Own(message) => message.metadata.response_code,
            Self::Passed(bytes) => bytes.get(3).map_or(ResponseCode::FormErr, |flags| u16::from(flags & 15).into()),
        }
    }
}

impl Resolver {
    pub(super) fn new(zone: Zone, upstream: Upstream) -> Arc<Self> {
        Arc::new(Self { zone, upstream, cache: Cache::default() })
    }

    pub(super) fn begin(&self, question: &[u8]) -> Begun {
        let Ok(question) = Message::from_vec(question) else {
            // Its number is enough to refuse it, unless it is an answer itself.
            let Some([high, low, 0..=0x7f]) = question.first_chunk() else { return Begun::Nothing };
            let refusal = Message::error_msg(u16::from_be_bytes([*high, *low]), OpCode::Query, ResponseCode::FormErr);
            return Begun::Reply(Reply::Own(refusal.into()));
        };
        if question.metadata.message_type != MessageType::Query {
            return Begun::Nothing;
        }
        let answer = reply(&question);
        match question.queries.as_slice() {
            _ if question.metadata.op_code != OpCode::Query => end(answer, ResponseCode::NotImp),
            [query] => {
                let is_told_of_dnssec = question.metadata.authentic_data || is_dnssec_ok(&question);
                let (name, owner) = (query.name.clone(), query.name.clone());
                self.look_up(Lookup { answer, kind: query.query_type, name, owner, is_told_of_dnssec }, query)
            }
            _ => end(answer, ResponseCode::FormErr),
        }
    }

    fn look_up(&self, mut lookup: Lookup, query: &Query) -> Begun {
        for _ in 0..ALIASES_MAX {
            let mut route = self.zone.custom().0.config.read().route(&text(&lookup.name), lookup.kind.into());
            if let Some(rewritten) = &route.rewritten {
                let Ok(name) = Name::from_ascii(rewritten) else { break };
                lookup.name = name;
            }
            let mut alias_ttl = TTL;
            let found = match route.answer.take() {
                Some(own) if own.code != 0 => return end(lookup.answer, own.code.into()),
                Some(own) => {
                    alias_ttl = own.records.first().map_or(TTL, |(ttl, _)| *ttl);
                    lookup.found(own.records)
                }
                None if route.is_in_cluster => self.find_in_cluster(&lookup),
                None => Answer::Elsewhere,
            };
            match found {
                Answer::Records { answers, further } => {
                    lookup.add_answers(answers);
                    lookup.answer.add_additionals(further);
                    return end(lookup.answer, ResponseCode::NoError);
                }
                Answer::Alias(target) => {
                    let owner = std::mem::replace(&mut lookup.owner, target.clone());
                    lookup.name = target.clone();
                    lookup.answer.add_answer(Record::from_rdata(owner, alias_ttl, RData::CNAME(CNAME(target))));
                    if lookup.kind == RecordType::CNAME {
                        return end(lookup.answer, ResponseCode::NoError);
                    }
                }
                Answer::NoData => return self.deny(lookup.answer, ResponseCode::NoError),
                Answer::NxDomain => return self.deny(lookup.answer, ResponseCode::NXDomain),
                Answer::Unknown => break,
                Answer::Elsewhere => {
                    let Route { forward: Some(forward), rewritten, cache_seconds, .. } = route else { break };
                    match (self.leads_back(&forward), rewritten) {
                        (true, Some(_)) => {}
                        (true, None) => break,
                        (false, _) => return self.ask(lookup, query, forward, cache_seconds),
                    }
                }
            }
        }
        end(lookup.answer, ResponseCode::ServFail)
    }

    /// No node can take the name of a Service.
    fn find_in_cluster(&self, lookup: &Lookup) -> Answer {
        match self.zone.find(&lookup.name, lookup.kind) {
            Answer::Elsewhere => {
                let found = self.zone.custom().find_node(&text(&lookup.name), lookup.kind.into());
                match found {
                    Some(all) => lookup.found(all.into_iter().map(|data| (TTL, data)).collect()),
                    None => self.zone.find_endpoint_pointer(&lookup.name, lookup.kind),
                }
            }
            found => found,
        }
    }

    /// Whether the servers are cluster DNS itself. In CoreDNS' pod, that includes the loopback address.
    fn leads_back(&self, forward: &Forward) -> bool {
        let is_own = |server: &SocketAddr| {
            server.port() == DNS_PORT && (server.ip().is_loopback() || self.zone.servers().contains(&server.ip()))
        };
        !forward.has_node_resolvers && forward.servers.iter().all(is_own)
    }

    fn deny(&self, mut answer: Box<Message>, code: ResponseCode) -> Begun {
        answer.add_authorities(self.zone.authority());
        end(answer, code)
    }

    fn ask(&self, lookup: Lookup, query: &Query, forward: Arc<Forward>, seconds_max: u32) -> Begun {
        let key = Key {
            name: lookup.name.to_lowercase(),
            kind: lookup.kind,
            class: query.query_class,
            is_dnssec_ok: is_dnssec_ok(&lookup.answer),
            is_checking_disabled: lookup.answer.metadata.checking_disabled,
            forward,
            seconds_max,
        };
        let now = Instant::now();
        match self.cache.get(&key, now) {
            Some(response) => Begun::Reply(lookup.finish(response.message(now))),
            None => Begun::Ask(lookup.into(), key.into()),
        }
    }

    /// Asks others. What they do not say is a failure, never a "no".
    pub(super) async fn go_on(
        &self,
        lookup: Box<Lookup>,
        key: Box<Key>,
        question: &[u8],
        transport: Transport,
    ) -> Reply {
        let own = self.zone.servers();
        match self.cache.fill(&key, self.fetch(&key, transport, &own)).await {
            Ok(response) => lookup.finish(response.message(Instant::now())),
            // The client may get along with the server. Nobody else sees what it is told.
            Err(Failure::Misunderstanding) if lookup.is_as_asked() => {
                let passed = self.upstream.ask(question, transport, &key.forward, &own).await;
                passed.map_or_else(|_| lookup.finish(None), Reply::Passed)
            }
            Err(_) => lookup.finish(None),
        }
    }

    async fn fetch(&self, key: &Key, transport: Transport, own: &[IpAddr]) -> Result<Response, Failure> {
        let query = query(key).ok_or(Failure::Silence)?;
        let question = query.to_vec().map_err(|_| Failure::Misunderstanding)?;
        let ask = |transport| self.upstream.ask(&question, transport, &key.forward, own);
        let mut bytes = ask(transport).await.map_err(|_| Failure::Silence)?;
        // The flag TC: what follows the header may be cut anywhere.
        if bytes.get(2).is_some_and(|flags| flags & 2 != 0)
            && let Ok(whole) = ask(Transport::Tcp).await
        {
            bytes = whole;
        }
        let is_understood = |message: &Message| {
            let metadata = &message.metadata;
            (metadata.id, metadata.message_type) == (query.metadata.id, MessageType::Response)
                && metadata.response_code != ResponseCode::FormErr
                && message.queries == query.queries
        };
        let message = Message::from_vec(&bytes).ok().filter(is_understood).ok_or(Failure::Misunderstanding)?;
        Ok(Response::new(bytes, &message, key, Instant::now()))
    }
}

impl Lookup {
    fn is_as_asked(&self) -> bool {
        self.answer.answers.is_empty() && self.name == self.owner
    }

    /// Records from the configuration. Without any, the name still exists.
    fn found(&self, records: Vec<(u32, Data)>) -> Answer {
        let mut answers = Vec::new();
        for (ttl, data) in records {
            let data = match data {
                Data::Address(address) => Ok(address.into()),
                Data::Pointer(name) => Name::from_ascii(name).map(|name| RData::PTR(PTR(name))),
                Data::Alias(name) => return Name::from_ascii(name).map_or(Answer::Unknown, Answer::Alias),
            };
            answers.extend(data.ok().map(|data| Record::from_rdata(self.name.clone(), ttl, data)));
        }
        Answer::Records { answers, further: Vec::new() }
    }

    fn add_answers(&mut self, mut records: Vec<Record>) {
        records.iter_mut().filter(|it| it.name == self.name).for_each(|it| it.name = self.owner.clone());
        // Clients take the first as a rule, so each gets another one. Aliases stay before what they lead to.
        let last = records.last().map(Record::record_type).filter(|kind| *kind != RecordType::CNAME);
        let first = records.iter().rposition(|it| Some(it.record_type()) != last).map_or(0, |before| before + 1);
        let turn = usize::from(self.answer.metadata.id) % (records.len() - first).max(1);
        records[first..].rotate_left(turn);
        self.answer.add_answers(records);
    }

    /// With another server's response, or with a failure.
    fn finish(mut self, response: Option<Message>) -> Reply {
        let Some(response) = response else {
            self.answer.metadata.response_code = ResponseCode::ServFail;
            return Reply::Own(self.answer);
        };
        let (is_as_asked, theirs) = (self.is_as_asked(), response.metadata);
        let own = &mut self.answer.metadata;
        (own.response_code, own.truncation) = (theirs.response_code, theirs.truncation);
        own.authoritative = theirs.authoritative || !is_as_asked;
        own.authentic_data = theirs.authentic_data && is_as_asked && self.is_told_of_dnssec;
        self.add_answers(response.answers);
        self.answer.add_authorities(response.authorities).add_additionals(response.additionals);
        Reply::Own(self.answer)
    }
}

/// A query that has nothing of the client's but the key: neither its ID nor its options.
fn query(key: &Key) -> Option<Message> {
    let id = ring::rand::generate(&ring::rand::SystemRandom::new()).ok()?.expose();
    let mut message = Message::new(u16::from_be_bytes(id), MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.metadata.authentic_data = true;
    message.metadata.checking_disabled = key.is_checking_disabled;
    let mut query = Query::query(key.name.clone(), key.kind);
    query.set_query_class(key.class);
    message.add_query(query).set_edns(edns(key.is_dnssec_ok));
    Some(message)
}

fn text(name: &Name) -> String {
    name.to_ascii().to_ascii_lowercase()
}

fn edns(is_dnssec_ok: bool) -> Edns {
    let mut edns = Edns::new();
    edns.set_max_payload(DATAGRAM_MAX).set_dnssec_ok(is_dnssec_ok);
    edns
}

fn is_dnssec_ok(message: &Message) -> bool {
    message.edns.as_ref().is_some_and(|edns| edns.flags().dnssec_ok)
}

/// An answer without anything in it yet.
pub(super) fn reply(question: &Message) -> Box<Message> {
    let mut answer = Message::response(question.metadata.id, question.metadata.op_code);
    answer.metadata = Metadata::response_from_request(&question.metadata);
    answer.metadata.authoritative = true;
    answer.metadata.recursion_available = true;
    answer.add_queries(question.queries.iter().cloned());
    if question.edns.is_some() {
        answer.set_edns(edns(is_dnssec_ok(question)));
    }
    answer.into()
}

fn end(mut answer: Box<Message>, code: ResponseCode) -> Begun {
    answer.metadata.response_code = code;
    Begun::Reply(Reply::Own(answer))
}
