//! Warnings for overlapping paths in one volume.

use super::BEFORE_MAX;
use crate::validation::quoted;
use crate::value::{Node, Struct};
use crate::warnings::Warnings;

const SOURCES: [(&str, &str, &str); 3] =
    [("configMap", "ConfigMap", "name"), ("secret", "Secret", "secretName"), ("downwardAPI", "DownwardAPI", "")];

/// A file, and in a volume of many sources from which it comes.
struct File<'a> {
    path: &'a str,
    source: String,
}

impl File<'_> {
    fn shown(&self) -> String {
        let path = quoted(self.path);
        if self.source.is_empty() { path } else { format!("{path} ({})", self.source) }
    }

    fn overlaps(&self, other: &Self) -> bool {
        let below = |path: &str, folder: &str| path.strip_prefix(folder).is_some_and(|rest| rest.starts_with('/'));
        self.path == other.path || below(self.path, other.path) || below(other.path, self.path)
    }
}

pub(super) fn warnings(volume: &Node, warnings: &mut Warnings) {
    for (field, kind, name) in SOURCES {
        if let Some(source) = volume.get(field) {
            check(volume, &named(kind, source.str_at(name)), &items(source, ""), warnings);
        }
    }
    let mut files = Vec::new();
    for projection in volume.items_at("projected.sources") {
        if projection.as_struct().is_some_and(Struct::is_empty) {
            warnings.say(format!("volume {} (Projected) has no sources provided", quoted(volume.str_at("name"))));
        }
        for (field, kind, _) in SOURCES {
            if let Some(source) = projection.get(field) {
                files.extend(items(source, &named(kind, source.str_at("name"))));
            }
        }
        for (field, kind) in
            [("serviceAccountToken", "ServiceAccountToken"), ("clusterTrustBundle", "ClusterTrustBundle")]
        {
            if let Some(source) = projection.get(field) {
                files.push(File { path: source.str_at("path"), source: kind.to_owned() });
            }
        }
    }
    check(volume, "Projected", &files, warnings);
}

fn named(kind: &str, name: &str) -> String {
    if name.is_empty() { kind.to_owned() } else { format!("{kind} {}", quoted(name)) }
}

fn items<'a>(holder: &'a Node, source: &str) -> Vec<File<'a>> {
    let paths = holder.items_at("items").iter().map(|item| item.str_at("path").trim_end_matches('/'));
    paths.map(|path| File { path, source: source.to_owned() }).collect()
}

/// Each file is told of the first one that it collides with.
fn check(volume: &Node, source: &str, files: &[File<'_>], warnings: &mut Warnings) {
    for (index, file) in files.iter().enumerate().filter(|(_, file)| !file.path.is_empty()) {
        if let Some(other) = files[..index.min(BEFORE_MAX)].iter().find(|other| file.overlaps(other)) {
            let (name, file, other) = (quoted(volume.str_at("name")), file.shown(), other.shown());
            warnings.say(format!("volume {name} ({source}): overlapping paths: {file} with {other}"));
        }
    }
}
