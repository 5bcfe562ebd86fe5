//! The mistakes that are found, and the reference page.

use std::fmt::Write as _;

use super::*;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/annotations.md");
const CLAIM: Place<'_> = Place::Annotations("PersistentVolumeClaim");

#[test]
fn a_misspelt_key_is_told_the_nearest_right_one() {
    for (wrong, right) in [
        ("backup.kontiki.io/evry", "backup.kontiki.io/every"),
        ("backups.kontiki.io/keep", "backup.kontiki.io/keep"),
        ("backup.kontiki.io/keepDaily", "backup.kontiki.io/keep-daily"),
        ("kontiki.io/every", "backup.kontiki.io/every"),
        ("kontiki.io/fenced", "kontiki.io/fence"),
        ("kontiki.oi/fence", "kontiki.io/fence"),
        ("kontiki.io/share-hosts", "kontiki.io/share-hosts-with"),
    ] {
        assert_eq!(mistake(CLAIM, wrong, ""), Some(format!("is unknown and has no effect: did you mean {right}?")));
    }
    assert!(mistake(Place::Labels, "kontiki.io/colour", "").unwrap().ends_with("or use your own domain"));
}

#[test]
fn a_typo_in_the_word_kontiki_is_found_but_a_similar_domain_is_left_alone() {
    let warning = |key: &str| mistake(CLAIM, key, "1h").filter(|_| mentions_kontiki(key));
    for word in ["kontki", "ontiki", "kontik", "kotniki", "konitki", "kontikki", "contiki"] {
        let why = warning(&format!("backup.{word}.io/every"));
        assert!(why.is_some_and(|why| why.ends_with("did you mean backup.kontiki.io/every?")), "{word}");
    }
    for key in ["contiki.io/board", "kontist.io/acme", "konghq.com/plugins", "wiki.io/fence", "kontki.example.io/acme"]
    {
        assert_eq!(warning(key), None, "{key}");
    }
    assert!(!mentions_kontiki("app.kubernetes.io/name"));
}

#[test]
fn keys_of_other_domains_and_those_that_kontiki_writes_are_no_mistake() {
    for key in ["kontiki", "example.com/kontiki", "notkontiki.io/fence", "kontiki.io.example.com/x", "kontiki.io/proxy"]
    {
        assert_eq!((mistake(CLAIM, key, "?"), mistake(Place::Labels, key, "?")), (None, None), "{key}");
    }
}

#[test]
fn a_misplaced_key_is_told_where_it_belongs() {
    let on = |kind, key| mistake(Place::Annotations(kind), key, "true").unwrap_or_default();
    assert!(on("CronJob", "kontiki.io/fence").ends_with("in spec.jobTemplate.spec.template.metadata.annotations"));
    assert!(on("StatefulSet", "backup.kontiki.io/every").ends_with("or in spec.volumeClaimTemplates"));
    assert!(on("Pod", "backup.kontiki.io/every").ends_with("on the PersistentVolumeClaim or StorageClass"));
    assert_eq!(on("Widget", "kontiki.io/prune"), "");
    assert!(mistake(Place::Labels, "kontiki.io/acme", "true").unwrap().ends_with("make it an annotation"));
}

#[test]
fn values_are_checked_at_their_limits() {
    let cases: [(&str, &[&str], &[&str]); 8] = [
        ("backup.kontiki.io/every", &["off", "1m", " 1d", "1h30m", ""], &["59s", "daily", "0 3 * * *", "-1h"]),
        ("backup.kontiki.io/max-pause", &["1s", "1h"], &["0s", "61m", "off"]),
        ("backup.kontiki.io/keep", &["1", "10000"], &["0", "10001", "7d"]),
        ("backup.kontiki.io/keep-daily", &["0"], &["-1"]),
        ("kontiki.io/acme", &["true", "false", "true "], &["True", "yes", ""]),
        ("kontiki.io/fence", &["true"], &["true "]),
        ("kontiki.io/share-hosts-with", &["blog, shop", "*"], &["Blog", "blog shop"]),
        ("kontiki.io/load-balancer-ips", &["10.0.0.1, fd00::1"], &["10.0.0.0/24"]),
    ];
    for (key, good, bad) in cases {
        let kind = SET_BY_USERS.iter().find(|setting| setting.key == key).unwrap().kinds[0];
        let check = |value| mistake(Place::Annotations(kind), key, value);
        good.iter().for_each(|value| assert_eq!(check(value), None, "{key}={value}"));
        for value in bad {
            assert!(check(value).is_some_and(|why| why.starts_with("has a bad value: give ")), "{key}={value}");
        }
    }
}

/// The text between the page's marks.
fn tables() -> String {
    let mut text = String::from("## Set by you\n\n| annotation | on | value | meaning |\n|---|---|---|---|\n");
    for Setting { key, kinds, value, meaning } in SET_BY_USERS {
        let kinds = if kinds.is_empty() { "any object".to_owned() } else { kinds.join(", ") };
        writeln!(text, "| `{key}` | {kinds} | {} | {meaning} |", value.describe()).unwrap();
    }
    text.push_str("\n## Written by Kontiki\n\n| annotation or label | on | meaning |\n|---|---|---|\n");
    for (keys, objects, meaning) in WRITTEN_BY_KONTIKI {
        writeln!(text, "| `{}` | {objects} | {meaning} |", keys.replace(' ', "`, `")).unwrap();
    }
    text
}

#[test]
fn the_reference_page_has_the_table() {
    let page = std::fs::read_to_string(PAGE).unwrap();
    let (start, end) = (page.find("## Set by you").unwrap(), page.find("<!-- end -->").unwrap());
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        return std::fs::write(PAGE, [&page[..start], &tables(), &page[end..]].concat()).unwrap();
    }
    assert!(page[start..end] == tables(), "docs/reference/annotations.md is out of date: run `make annotations`");
}
