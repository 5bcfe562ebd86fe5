use super::*;

/// Where `NAME TYPE` goes, in a few words.
fn said(config: &Config, query: &str) -> String {
    let (name, kind) = query.split_once(' ').unwrap();
    let route = config.route(&format!("{name}."), kind);
    let mut words = Vec::from_iter(route.rewritten);
    if let Some(Answer { code, records }) = route.answer {
        words.push(format!("code {code}"));
        words.extend(records.into_iter().map(|(ttl, data)| match data {
            Data::Address(address) => format!("{ttl}:{address}"),
            Data::Alias(name) | Data::Pointer(name) => format!("{ttl}:{name}"),
        }));
        return words.join(" ");
    }
    words.extend(route.is_in_cluster.then(|| "cluster".to_owned()));
    if let Some(forward) = route.forward {
        words.extend(forward.servers.iter().map(ToString::to_string));
        let flags = [(forward.has_node_resolvers, "node"), (forward.is_tcp, "tcp"), (forward.is_sequential, "ordered")];
        words.extend(flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, word)| word.to_owned()));
        words.push(format!("{}s", route.cache_seconds));
    }
    words.join(" ")
}

fn check(entries: &[(&str, &str)], cases: &[(&str, &str)]) {
    let (config, warnings) = Config::parse(entries.iter().copied());
    assert_eq!(warnings, [""; 0]);
    for (query, expected) in cases {
        assert_eq!(said(&config, query), *expected, "{query}");
    }
}

#[test]
fn the_closest_zone_is_forwarded() {
    let servers = "# two sites\ncorp.test:53, dns://Lab.test.,\n 2.0.192.in-addr.arpa {\n errors\n cache 60\n\
                   forward . 192.0.2.1 [2001:db8::1]:5353 {\n policy sequential\n force_tcp\n except www.corp.test\n }\n}\n\
                   dev.corp.test { forward . /etc/resolv.conf }";
    let corp = "192.0.2.1:53 [2001:db8::1]:5353 tcp ordered 60s";
    check(
        &[("a.server", servers), ("b.override", "forward home.test 192.0.2.9 # the router\r\n"), ("c.server", "#")],
        &[
            ("corp.test A", corp),
            ("a.b.lab.test MX", corp),
            ("7.2.0.192.in-addr.arpa PTR", corp),
            ("www.corp.test A", ""),
            ("a.dev.corp.test A", "node 0s"),
            ("nas.home.test A", "cluster 192.0.2.9:53 30s"),
            ("xcorp.test A", "cluster node 30s"),
            ("myhome.test A", "cluster node 30s"),
        ],
    );
    check(&[("a.server", ".:53 {\n forward . 192.0.2.9\n cache 5\n}")], &[("a.test A", "cluster 192.0.2.9:53 5s")]);
}

#[test]
fn hosts_answer_fall_through_or_fail() {
    let servers = "home.test {\n hosts {\n 192.0.2.7 NAS.home.test files.home.test\n 2001:db8::7 nas.home.test\n }\n}\n\
                   lab.test {\n hosts {\n 192.0.2.8 a.lab.test\n ttl 60\n fallthrough\n }\n forward . 192.0.2.1\n}";
    let reverse = format!("9{}.8.b.d.0.1.0.0.2.ip6.arpa PTR", ".0".repeat(23));
    check(
        &[("a.server", servers), ("b.override", "hosts {\n 192.0.2.9 git.test\n 2001:db8::9 git.test\n}")],
        &[
            ("nas.home.test A", "code 0 3600:192.0.2.7"),
            ("nas.home.test AAAA", "code 0 3600:2001:db8::7"),
            ("files.home.test AAAA", "code 0"),
            ("other.home.test A", "code 2"),
            ("a.lab.test A", "code 0 60:192.0.2.8"),
            ("b.lab.test A", "192.0.2.1:53 0s"),
            ("9.2.0.192.in-addr.arpa PTR", "code 0 3600:git.test."),
            (&reverse, "code 0 3600:git.test."),
            ("web.a.svc.cluster.local A", "cluster node 30s"),
        ],
    );
}

#[test]
fn names_are_rewritten() {
    let rules = r"rewrite name id.test dex.auth.svc.cluster.local
        rewrite name exact git.test git.a.svc.cluster.local answer auto
        rewrite continue name prefix old. new.
        rewrite name suffix .corp.test .a.svc.cluster.local
        rewrite name substring lab.test home.test
        rewrite stop {
            name regex (.*)\.(\w+)\.apps\.test {1}.{2}.svc.cluster.local
            answer name (.*)\.svc\.cluster\.local {1}.apps.test
        }";
    check(
        &[("a.override", rules), ("b.server", "shop.test {\n rewrite name regex .* proxy.b.svc.cluster.local\n}")],
        &[
            ("id.test A", "dex.auth.svc.cluster.local. cluster node 30s"),
            ("x.id.test A", "cluster node 30s"),
            ("git.test A", "git.a.svc.cluster.local. cluster node 30s"),
            ("old.corp.test A", "new.a.svc.cluster.local. cluster node 30s"),
            ("a.lab.test A", "a.home.test. cluster node 30s"),
            ("web.shop.apps.test A", "web.shop.svc.cluster.local. cluster node 30s"),
            ("www.shop.test A", "proxy.b.svc.cluster.local. cluster"),
        ],
    );
}

#[test]
fn templates_answer_for_whole_zones() {
    let rules = r#"template IN A apps.test {
            match "^[\w\-_]+\.apps\.test\.$"
            answer "{{ .Name }} 60 IN A 192.0.2.7" "{{.Name}} 60 in {{ .Type }} 192.0.2.8"
            fallthrough
        }
        template ANY ANY www.test { answer "{{ .Name }} IN CNAME web.a.svc.cluster.local" }
        template IN ANY ads.test { rcode NXDOMAIN }
        template IN A strict.test { match ^a\. }
        template ANY AAAA { rcode NOERROR }"#;
    check(
        &[("a.override", rules)],
        &[
            ("a.apps.test A", "code 0 60:192.0.2.7 60:192.0.2.8"),
            ("a.b.apps.test A", "cluster node 30s"),
            ("a.apps.test MX", "cluster node 30s"),
            ("www.test AAAA", "code 0 3600:web.a.svc.cluster.local."),
            ("x.ads.test TXT", "code 3"),
            ("b.strict.test A", "code 2"),
            ("example.test AAAA", "code 0"),
        ],
    );
}

#[test]
fn what_is_not_honoured_gets_one_warning_and_changes_nothing() {
    for (key, text, expected) in [
        ("Corefile", ". {\n}", "data[Corefile] is ignored: a key must end with"),
        ("a.override", "\nlog", "data[a.override], line 2: `log` is ignored: if it is spelt correctly, this needs"),
        ("a.override", "template IN a.test { rcode NXDOMAIN }", "with a type such as A"),
        ("a.override", "forward . dns.test", "a server is an IP address"),
        ("a.override", "forward . /etc/resolv.conf {\n max_concurrent 9\n}", "line 2: `max_concurrent 9`"),
        ("a.override", "rewrite type AAAA A", "only `rewrite name`"),
        ("a.override", "rewrite name a.test b.test answer value a b", "only `answer auto`"),
        ("a.override", "rewrite name regex ( b.test", "unclosed group"),
        ("a.override", "rewrite name regex (a{999}){999} b.test", "size limit"),
        ("a.override", "template IN A {\n answer \"{{ .Name }} 9 IN A {{ .Group.a }}\"\n}", "an answer is"),
        ("a.override", "hosts /etc/coredns/more", "no file is read"),
        ("a.override", "hosts {\n 192.0.2.1 *.test\n}", "use template"),
        ("a.override", "cache 9999", "at most 3600"),
        ("a.override", "template IN A {\n answer \"a\n}", "a closing quote"),
        ("a.server", "a.test {\n forward . 192.0.2.1\n", "line 3: a closing brace"),
        ("a.server", "a.test:53{\n forward . 192.0.2.1\n}", "needs a space"),
        ("a.server", "a { b { c { d { e } } } }", "too deeply"),
        ("a.server", "forward . 192.0.2.1", "end the key with .override"),
        ("a.server", "a.test:5353 { errors }", "port 53"),
        ("a.server", "192.0.2.0/24 { errors }", "in-addr.arpa"),
        ("a.server", "b.test { errors }\nb.test { errors }", "merge the two"),
    ] {
        let (config, warnings) = Config::parse([(key, text)].into_iter());
        assert!(matches!(&warnings[..], [only] if only.contains(expected)), "{text}: {warnings:?}");
        assert_eq!(said(&config, "a.test A"), "cluster node 30s", "{text}");
    }
}

#[test]
fn rules_warnings_and_rewritten_names_are_bounded() {
    let rules = "rewrite continue name substring a. a.a.\n".repeat(3000);
    let (config, warnings) = Config::parse([("a.override", rules.as_str())].into_iter());
    assert_eq!((warnings.len(), warnings[12].as_str()), (13, "988 more parts are ignored"));
    assert_eq!(config.route("a.", "A").rewritten.unwrap().len(), 256);
}

#[test]
fn slips_that_would_have_no_effect_or_end_the_clusters_names_get_a_warning() {
    for (key, text, words) in [
        ("a.override", "hosts 192.0.2.7 nas.test", "with braces"),
        ("a.override", "rewrite name regex (.*).a $1.b", "write {1}"),
        ("a.override", "template IN A { rcode NXDOMAIN }", "do not resolve"),
        ("a.server", "local { forward . 192.0.2.1 }", "do not resolve"),
        ("a.server", "corp.test { forward crop.test 192.0.2.1 }", "outside the block"),
        ("a.server", "corp.test { hosts { 192.0.2.7 nas.corp.test nas } }", "no effect for nas., which is outside"),
        ("a.override", "hosts inline corp.test { 192.0.2.7 nas.test }", "no effect for nas.test."),
        ("a.override", "forward . 192.0.2.1\nforward corp.test 192.0.2.2", "an earlier `forward .` takes all"),
        ("a.server", "a.test { forward a.test 192.0.2.1\nforward . 192.0.2.2 }", "an earlier `forward a.test.`"),
        ("a.server", ". { forward x.a.test 192.0.2.1 }\na.test { errors }", "move it to the block of a.test."),
        ("a.server", ". { hosts { 192.0.2.1 x.a.test } }\na.test { errors }", "`hosts` in the main block gets no"),
    ] {
        let warnings = Config::parse([(key, text)].into_iter()).1;
        assert!(matches!(&warnings[..], [one] if one.contains(words)), "{text}: {warnings:?}");
    }
}

#[test]
fn rules_that_some_query_reaches_get_no_warning() {
    let servers = "2.0.192.in-addr.arpa { hosts { 192.0.2.7 nas.test } }
        a.test { hosts { 192.0.2.8 b.test \n fallthrough } \n rewrite name a.test b.test }";
    let forwards =
        "forward x.corp.test 192.0.2.1 \n forward . 192.0.2.2 { except y.corp.test } \n forward corp.test 192.0.2.3";
    check(
        &[("a.server", servers), ("b.override", forwards)],
        &[
            ("7.2.0.192.in-addr.arpa PTR", "code 0 3600:nas.test."),
            ("a.test A", "b.test. code 0 3600:192.0.2.8"),
            ("y.corp.test A", "cluster 192.0.2.3:53 30s"),
        ],
    );
    let (config, _) = Config::parse([("a.override", forwards)].into_iter());
    let is_for_zones = |name| config.route(name, "A").forward.unwrap().is_for_zones;
    assert!(is_for_zones("x.corp.test.") && !is_for_zones("example.test."));
}

#[test]
fn queries_that_are_to_be_encrypted_go_to_nobody() {
    for (text, other) in [
        ("forward . tls://192.0.2.1 {\n tls_servername dns.test\n except b.test\n}", "cluster node 30s"),
        ("forward a.test 192.0.2.1 dns.test https://192.0.2.2", "cluster node 30s"),
        ("forward . 192.0.2.1\nforward a.test tls://192.0.2.2", "cluster 192.0.2.1:53 30s"),
        ("forward b.test 192.0.2.1\nforward tls://192.0.2.2", "cluster 192.0.2.1:53 30s"),
    ] {
        let (config, warnings) = Config::parse([("a.override", text)].into_iter());
        let names_the_fix = |warning: &String| warning.contains("SERVFAIL") && warning.ends_with("--disable coredns");
        assert!(matches!(&warnings[..], [only] if names_the_fix(only)), "{text}: {warnings:?}");
        assert_eq!([said(&config, "a.test A"), said(&config, "b.test A")], ["cluster", other], "{text}");
    }
}

#[test]
fn an_encrypted_forward_that_is_not_understood_is_reported_first() {
    let many = format!("{}forward a.test tls:/192.0.2.1", "log\n".repeat(20));
    for (key, text) in [
        ("a.server", "a.test {\n forward . tls://192.0.2.1 {\n}"),
        ("a.override", "a.test {\n forward . tls://192.0.2.1\n}"),
        ("a.server", "forward a.test TLS://192.0.2.1"),
        ("a.server", "a.test:853 {\n forward . tls://192.0.2.1\n}"),
        ("a", "forward . tls://192.0.2.1"),
        ("a.override", many.as_str()),
    ] {
        let warnings = Config::parse([(key, text)].into_iter()).1;
        assert!(warnings[0].contains("go to the other servers in the clear"), "{text}: {warnings:?}");
    }
    assert_eq!(Config::parse([("a.override", "# forward . tls://192.0.2.1")].into_iter()).1, [""; 0]);
}
