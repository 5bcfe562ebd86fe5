//! From directives to blocks. What cannot be honoured is left out, with a warning.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use regex::bytes::{Regex, RegexBuilder};

use crate::block::{
    Block, Forward, ForwardPlugin, HostsPlugin, NAME_MAX, Pattern, Rewrite, SERVER_FAILURE, Template, is_in, is_in_any,
    overlap, zones_of,
};
use crate::hosts::{Data, RECORDS_MAX, absolute, reverse};
use crate::syntax::{self, Directive};

/// In the whole ConfigMap; a query may pass them all.
const PLUGINS_MAX: usize = 2000;
const PATTERNS_MAX: usize = 200;
/// Bounds a compiled pattern, and again the states that it keeps while it searches.
const PATTERN_BYTES_MAX: usize = 64 << 10;
/// Of one `forward`, as in CoreDNS.
const SERVERS_MAX: usize = 15;
/// In one list of a plugin.
const ZONES_MAX: usize = 100;
const WARNINGS_MAX: usize = 12;
/// So many characters of a line are quoted.
const QUOTE_MAX: usize = 60;
/// CoreDNS' default for `hosts` and `cache`, and the limit of the latter.
const HOUR: u32 = 3600;
const DNS_PORT: u16 = 53;
const NEEDS_COREDNS: &str = "this needs CoreDNS itself; see --disable coredns";
/// The types of queries that [`crate::Config::route`] is told by name.
const KINDS: &str = "A AAAA ANY CAA CDNSKEY CDS CERT CNAME CSYNC DNAME DNSKEY DS HINFO HTTPS KEY MX NAPTR NS NSEC NSEC3 \
                     NSEC3PARAM NULL OPENPGPKEY PTR RRSIG SIG SMIMEA SOA SRV SSHFP SVCB TLSA TXT";

type Result<T> = std::result::Result<T, String>;

#[derive(Default)]
pub(crate) struct Parser {
    main: Block,
    servers: Vec<Block>,
    zones: BTreeSet<String>,
    /// The entry that is being read.
    key: String,
    /// The zones of all names that the plugins of the present block see. Empty if they may see any.
    seen: Vec<String>,
    /// How many `forward` lines that ask for encryption are understood, and so fail their queries.
    encrypted: usize,
    /// The first entry with such a line that is not understood.
    unprotected: Option<String>,
    plugins: usize,
    patterns: usize,
    warnings: Vec<String>,
    unsaid: usize,
}

impl Parser {
    pub(crate) fn entry(&mut self, key: &str, text: &str) {
        let before = self.encrypted;
        self.read(key, text);
        if self.encrypted - before < text.lines().filter(|line| seems_encrypted(line)).count() {
            self.unprotected.get_or_insert_with(|| key.to_owned());
        }
    }

    fn read(&mut self, key: &str, text: &str) {
        key.clone_into(&mut self.key);
        let is_server = key.ends_with(".server");
        if !is_server && !key.ends_with(".override") {
            return self.warn(format!("data[{key}] is ignored: a key must end with .server or .override"));
        }
        match syntax::read(text) {
            Ok(servers) if is_server => servers.iter().for_each(|server| self.server(server)),
            Ok(plugins) => self.extend_main(&plugins),
            Err((line, why)) => self.warn(format!("data[{key}] is ignored: line {line}: {why}")),
        }
    }

    /// The main block, the others, and the warnings.
    pub(crate) fn finish(mut self) -> (Block, Vec<Block>, Vec<String>) {
        let forwarded = self.main.forwards.iter().map(|plugin| ("forward", plugin.zone.as_str()));
        let listed = self.main.hosts.iter().flat_map(|plugin| plugin.hosts.names()).map(|name| ("hosts", name));
        let taken = forwarded.chain(listed).filter_map(|(plugin, name)| {
            let zone = zones_of(name).find(|zone| self.zones.contains(*zone))?;
            Some(format!("`{plugin}` in the main block gets no query for {name}: move it to the block of {zone}"))
        });
        taken.collect::<BTreeSet<_>>().into_iter().for_each(|warning| self.warn(warning));
        self.warnings.extend((self.unsaid > 0).then(|| format!("{} more parts are ignored", self.unsaid)));
        if let Some(key) = self.unprotected {
            let what = "its queries go to the other servers in the clear";
            self.warnings.insert(
                0,
                format!("data[{key}] has an encrypted `forward` that is ignored, so {what}; {NEEDS_COREDNS}"),
            );
        }
        (self.main, self.servers, self.warnings)
    }

    fn warn(&mut self, warning: String) {
        if self.warnings.len() < WARNINGS_MAX {
            self.warnings.push(warning);
        } else {
            self.unsaid += 1;
        }
    }

    fn ignore(&mut self, directive: &Directive, why: &str) {
        self.warn_of(directive, &format!("is ignored: {why}"));
    }

    fn warn_of(&mut self, directive: &Directive, what: &str) {
        let quote: String = directive.words.join(" ").chars().take(QUOTE_MAX).collect();
        self.warn(format!("data[{}], line {}: `{quote}` {what}", self.key, directive.line));
    }

    /// Reads the lines of a block, each of which may fail alone.
    fn each(&mut self, lines: &[Directive], mut read: impl FnMut(&mut Self, &Directive) -> Result<()>) {
        for line in lines {
            if let Err(why) = read(self, line) {
                self.ignore(line, &why);
            }
        }
    }

    fn extend_main(&mut self, plugins: &[Directive]) {
        let mut main = std::mem::take(&mut self.main);
        self.each(plugins, |this, plugin| this.plugin(&mut main, plugin));
        self.main = main;
    }

    fn server(&mut self, server: &Directive) {
        if server.block.is_empty() {
            return self.ignore(server, "write ZONE { PLUGINS }, or end the key with .override");
        }
        let names = server.words.iter().flat_map(|word| word.split(',')).filter(|word| !word.is_empty());
        let zones = match names.map(server_zone).collect::<Result<Vec<_>>>() {
            Ok(zones) if zones.is_empty() => return self.ignore(server, "it names no zone"),
            Ok(zones) if zones.iter().any(|zone| zone == ".") => return self.extend_main(&server.block),
            Ok(zones) => zones,
            Err(why) => return self.ignore(server, &why),
        };
        if let Some(zone) = zones.iter().find(|zone| self.zones.contains(*zone)) {
            return self.ignore(server, &format!("{zone} has a block already; merge the two"));
        }
        self.zones.extend(zones.iter().cloned());
        if !server.block.iter().any(|plugin| plugin.words.first().is_some_and(|word| word == "rewrite")) {
            self.seen.clone_from(&zones);
        }
        let mut block = Block::of_zones(zones);
        self.each(&server.block, |this, plugin| this.plugin(&mut block, plugin));
        self.seen.clear();
        self.servers.push(block);
    }

    fn plugin(&mut self, block: &mut Block, plugin: &Directive) -> Result<()> {
        self.plugins += 1;
        if self.plugins > PLUGINS_MAX {
            return Err(format!("only the first {PLUGINS_MAX} plugins count"));
        }
        match plugin.words().as_slice() {
            ["forward", servers @ ..] if servers.first().is_some_and(|first| is_encrypted(first)) => {
                self.add_forward(block, ".", servers, plugin)?;
            }
            ["forward", zone, servers @ ..] if !servers.is_empty() => self.add_forward(block, zone, servers, plugin)?,
            ["forward", ..] => return Err("write forward ZONE ADDRESS...".to_owned()),
            ["hosts", first, ..] if first.parse::<IpAddr>().is_ok() => {
                return Err("write hosts { ADDRESS NAME... }, with braces".to_owned());
            }
            ["hosts", words @ ..] => {
                let mut hosts = self.hosts(words, plugin)?;
                // The main block has the cluster's names too, which a forgotten line must not end.
                hosts.scope.fallthrough.extend((block.zones.is_empty() && words.len() < 2).then(|| ".".to_owned()));
                block.hosts.push(hosts);
            }
            ["rewrite", words @ ..] => block.rewrites.push(self.rewrite(words, &plugin.block)?),
            ["template", class, kind, zones @ ..] if matches!(*class, "IN" | "ANY") => {
                block.templates.push(self.template(kind, zones, &plugin.block)?);
            }
            ["template", ..] => return Err("write template IN TYPE [ZONE...]".to_owned()),
            ["cache", words @ ..] => {
                block.cache_seconds = match words {
                    [] => HOUR,
                    [text] => text.parse().ok().filter(|it| *it <= HOUR).ok_or("write at most 3600 seconds")?,
                    _ => return Err("write cache [SECONDS], and give each zone a block of its own".to_owned()),
                };
                self.each(&plugin.block, |_, _| Err(NEEDS_COREDNS.to_owned()));
            }
            ["kubernetes", ..] => block.is_in_cluster = true,
            // The server does this in any case: it counts failures, survives loops, follows changes and rotates addresses.
            ["errors" | "loop" | "reload", ..] | ["loadbalance"] | ["loadbalance", "round_robin"] => {}
            ["prometheus", ..] => return Err("the metrics of DNS are among those of the kubelet".to_owned()),
            _ => return Err(format!("if it is spelt correctly, {NEEDS_COREDNS}")),
        }
        Ok(())
    }

    /// One that asks for encryption is kept without servers. If it were left out, others would get its queries in the clear.
    fn add_forward(&mut self, block: &mut Block, zone: &str, servers: &[&str], directive: &Directive) -> Result<()> {
        let (zone, mut except) = (name(zone)?, Vec::new());
        if !self.seen.is_empty() && !self.seen.iter().any(|own| overlap(own, &zone)) {
            return Err("its zone is outside the block's: write forward . ADDRESS...".to_owned());
        }
        let narrowest = match self.seen.as_slice() {
            [only] if is_in(only, &zone) => only,
            _ => &zone,
        };
        let shadow = block.forwards.iter().position(|earlier| earlier.takes_all_of(narrowest));
        let mut forward = None;
        if servers.iter().any(|server| is_encrypted(server)) {
            let why = "only plain DNS is spoken, and they are not sent in the clear";
            self.warn_of(directive, &format!("makes its queries fail with SERVFAIL: {why}; {NEEDS_COREDNS}"));
        } else {
            forward = Some(Forward { is_for_zones: !block.zones.is_empty() || zone != ".", ..plain(servers)? });
            if let Some(earlier) = shadow.map(|at| &block.forwards[at].zone) {
                return Err(format!(
                    "an earlier `forward {earlier}` takes all its queries: merge them, or put this first"
                ));
            }
        }
        self.each(&directive.block, |_, option| {
            match (option.words().as_slice(), &mut forward) {
                (["except", zones @ ..], _) => add_zones(&mut except, zones)?,
                (_, None) => {}
                (["force_tcp"], Some(forward)) => forward.is_tcp = true,
                (["policy", "sequential"], Some(forward)) => forward.is_sequential = true,
                _ => return Err("the options are except, force_tcp and policy sequential".to_owned()),
            }
            Ok(())
        });
        self.encrypted += usize::from(forward.is_none());
        let at = shadow.unwrap_or(block.forwards.len());
        block.forwards.insert(at, ForwardPlugin { zone, except, forward: forward.map(Arc::new) });
        Ok(())
    }

    fn hosts(&mut self, words: &[&str], directive: &Directive) -> Result<HostsPlugin> {
        let mut plugin = HostsPlugin { ttl: HOUR, ..HostsPlugin::default() };
        if let [file, zones @ ..] = words {
            add_zones(&mut plugin.scope.zones, zones)?;
            if file.contains('/') {
                let (key, line) = (&self.key, directive.line);
                self.warn(format!("data[{key}], line {line}: no file is read: write its lines between the braces"));
            }
        }
        self.each(&directive.block, |this, line| {
            match line.words().as_slice() {
                ["fallthrough", zones @ ..] => add_fallthrough(&mut plugin.scope.fallthrough, zones)?,
                ["ttl", text] => plugin.ttl = text.parse::<u16>().map_err(|_| "write at most 65535 seconds")?.into(),
                ["reload", _] => {}
                [address, names @ ..] if !names.is_empty() => {
                    let address = address.parse().map_err(|_| "write an IP address, and then its names")?;
                    for host in names.iter().map(|text| name(text)).collect::<Result<Vec<_>>>()? {
                        if !plugin.hosts.insert(&host, address) {
                            return Err(format!("a name has at most {RECORDS_MAX} addresses"));
                        }
                        // In a reverse zone, the line gives the address its names.
                        let reverse = reverse(address);
                        let has = |zones: &[String]| {
                            zones.is_empty() || is_in_any(&host, zones) || is_in_any(&reverse, zones)
                        };
                        if !has(&this.seen) || !has(&plugin.scope.zones) {
                            let fix = "add its zone, or move it to `hosts` in an override";
                            this.warn_of(line, &format!("has no effect for {host}, which is outside the zones: {fix}"));
                        }
                    }
                }
                _ => return Err("write ADDRESS NAME..., ttl or fallthrough".to_owned()),
            }
            Ok(())
        });
        Ok(plugin)
    }

    fn rewrite(&mut self, words: &[&str], block: &[Directive]) -> Result<Rewrite> {
        let words: Vec<&str> = words.iter().copied().chain(block.iter().flat_map(Directive::words)).collect();
        let (is_last, words) = match words.as_slice() {
            [mode @ ("stop" | "continue"), rest @ ..] => (*mode == "stop", rest),
            words => (true, words),
        };
        let (how, from, to, mut rest) = match words {
            ["name", how @ ("exact" | "prefix" | "suffix" | "substring" | "regex"), from, to, rest @ ..] => {
                (*how, *from, *to, rest)
            }
            ["name", from, to, rest @ ..] => ("exact", *from, *to, rest),
            _ => return Err(format!("only `rewrite name` is honoured; {NEEDS_COREDNS}")),
        };
        // A response always has the name that was asked for.
        while let ["answer", "auto", more @ ..] | ["answer", "name", _, _, more @ ..] = rest {
            rest = more;
        }
        if !rest.is_empty() {
            return Err(format!("only `answer auto` and `answer name` may follow; {NEEDS_COREDNS}"));
        }
        if to.contains('$') {
            return Err("write {1} for the first group of a regular expression".to_owned());
        }
        if to.len() > NAME_MAX {
            return Err(format!("a name has at most {NAME_MAX} characters"));
        }
        let (from, to) = match how {
            "exact" => (Pattern::Exact(name(from)?), name(to)?),
            "prefix" => (Pattern::Prefix(absolute(from)), absolute(to)),
            "suffix" => (Pattern::Suffix(absolute(from)), absolute(to)),
            "substring" => (Pattern::Substring(absolute(from)), absolute(to)),
            _ => (Pattern::Regex(self.pattern(from)?), absolute(to)),
        };
        Ok(Rewrite { from, to, is_last })
    }

    /// A template without one of its patterns or answers would say something else, so these fail it whole.
    fn template(&mut self, kind: &str, zones: &[&str], options: &[Directive]) -> Result<Template> {
        let mut template = Template { kind: kind.to_ascii_uppercase(), ..Template::default() };
        if !KINDS.split(' ').any(|known| known == template.kind) {
            return Err("write template IN TYPE [ZONE...], with a type such as A, AAAA or ANY".to_owned());
        }
        add_zones(&mut template.scope.zones, zones)?;
        for option in options {
            match option.words().as_slice() {
                ["match", patterns @ ..] => {
                    for pattern in patterns {
                        template.patterns.push(self.pattern(pattern)?);
                    }
                }
                ["answer", records @ ..] if template.answer.records.len() + records.len() <= RECORDS_MAX => {
                    for text in records {
                        template.answer.records.push(record(text, &template)?);
                    }
                }
                ["answer", ..] => return Err(format!("a template has at most {RECORDS_MAX} answers")),
                ["rcode", "NOERROR"] => template.answer.code = 0,
                ["rcode", "SERVFAIL"] => template.answer.code = SERVER_FAILURE,
                ["rcode", "NXDOMAIN"] => template.answer.code = 3,
                ["rcode", "REFUSED"] => template.answer.code = 5,
                ["rcode", ..] => return Err("rcode is NOERROR, SERVFAIL, NXDOMAIN or REFUSED".to_owned()),
                ["fallthrough", zones @ ..] => add_fallthrough(&mut template.scope.fallthrough, zones)?,
                // The target of an alias is always looked up.
                ["upstream"] => {}
                _ => self.ignore(option, "the options are match, answer, rcode and fallthrough"),
            }
        }
        Ok(template)
    }

    fn pattern(&mut self, text: &str) -> Result<Regex> {
        self.patterns += 1;
        if self.patterns > PATTERNS_MAX {
            return Err(format!("only the first {PATTERNS_MAX} regular expressions count"));
        }
        let mut builder = RegexBuilder::new(text);
        builder.unicode(false).size_limit(PATTERN_BYTES_MAX).dfa_size_limit(PATTERN_BYTES_MAX);
        builder.build().map_err(|error| {
            let text = error.to_string();
            format!("mend its regular expression: {}", text.lines().last().unwrap_or_default())
        })
    }
}

/// Every protocol but plain DNS counts, such as `tls://` and `https://`.
fn is_encrypted(server: &str) -> bool {
    server.split_once("://").is_some_and(|(protocol, _)| protocol != "dns")
}

/// Judges a line of text that may not be valid.
fn seems_encrypted(line: &str) -> bool {
    let line = line.split('#').next().unwrap_or_default().to_ascii_lowercase();
    let servers = line.split_once("forward").map_or("", |(_, rest)| rest);
    ["tls:", "https:", "quic:", "grpc:"].iter().any(|protocol| servers.contains(protocol))
}

fn plain(servers: &[&str]) -> Result<Forward> {
    if servers.len() > SERVERS_MAX {
        return Err(format!("name at most {SERVERS_MAX} servers"));
    }
    let mut forward = Forward::default();
    for server in servers {
        let text = server.trim_prefix("dns://");
        match text.parse().or_else(|_| text.parse().map(|address: IpAddr| SocketAddr::new(address, DNS_PORT))) {
            Ok(address) => forward.servers.push(address),
            Err(_) if text == "/etc/resolv.conf" => forward.has_node_resolvers = true,
            Err(_) => return Err("a server is an IP address with an optional port, or /etc/resolv.conf".to_owned()),
        }
    }
    Ok(forward)
}

/// `NAME TTL IN TYPE DATA`, where the name is the one that was asked for.
fn record(text: &str, template: &Template) -> Result<(u32, Data)> {
    let unknown =
        || format!("an answer is \"{{{{ .Name }}}} TTL IN A|AAAA|CNAME VALUE\"; beyond that, {NEEDS_COREDNS}");
    let text = text.replace("{{ ", "{{").replace(" }}", "}}").replace("{{.Type}}", &template.kind);
    let words: Vec<&str> = text.split_whitespace().filter(|word| !word.eq_ignore_ascii_case("IN")).collect();
    let (owner, ttl, kind, value) = match words[..] {
        [owner, ttl, kind, value] => (owner, ttl.parse().map_err(|_| unknown())?, kind, value),
        [owner, kind, value] => (owner, HOUR, kind, value),
        _ => return Err(unknown()),
    };
    let zones = &template.scope.zones;
    if owner != "{{.Name}}" && !name(owner).is_ok_and(|owner| zones.is_empty() || is_in_any(&owner, zones)) {
        return Err(unknown());
    }
    match (kind.to_ascii_uppercase().as_str(), value.parse()) {
        ("A", Ok(address @ IpAddr::V4(_))) | ("AAAA", Ok(address @ IpAddr::V6(_))) => Ok((ttl, Data::Address(address))),
        ("CNAME", _) => Ok((ttl, Data::Alias(name(value).map_err(|_| unknown())?))),
        _ => Err(unknown()),
    }
}

fn server_zone(text: &str) -> Result<String> {
    let text = text.trim_prefix("dns://");
    match text.trim_suffix(":53") {
        other if other.contains(':') => Err(format!("only plain DNS at port 53 is served; {NEEDS_COREDNS}")),
        range if range.contains('/') => Err("write a range as its zone, such as 168.192.in-addr.arpa".to_owned()),
        zone => name(zone),
    }
}

fn add_zones(list: &mut Vec<String>, zones: &[&str]) -> Result<()> {
    if list.len() + zones.len() > ZONES_MAX {
        return Err(format!("name at most {ZONES_MAX} zones"));
    }
    list.extend(zones.iter().map(|zone| name(zone)).collect::<Result<Vec<_>>>()?);
    Ok(())
}

fn add_fallthrough(list: &mut Vec<String>, zones: &[&str]) -> Result<()> {
    add_zones(list, if zones.is_empty() { &["."] } else { zones })
}

fn name(text: &str) -> Result<String> {
    let name = absolute(text);
    let is_label = |label: &str| {
        (1..=63).contains(&label.len()) && label.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
    };
    if text == "." || (name.len() <= NAME_MAX && name.split_terminator('.').all(is_label)) {
        Ok(name)
    } else if text.starts_with('*') {
        Err("a zone includes the names below it; for all of them at one address, use template".to_owned())
    } else {
        Err(format!("{:?} is no DNS name", text.chars().take(QUOTE_MAX).collect::<String>()))
    }
}
