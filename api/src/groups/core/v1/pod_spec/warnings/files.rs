//! Warnings for overlapping paths in one volume.

use apimachinery::{
    validation::quoted,
    value::Struct,
    view::{
        Any, View as _,
        core::v1::{ConfigMapVolumeSource, Volume},
    },
};

use super::BEFORE_MAX;
use crate::warnings::Warnings;

/// The kind of a source, and its name if it has one.
type Source<'a> = (&'static str, &'a str);

/// A file, and in a volume of many sources from which it comes.
struct File<'a> {
    path: &'a str,
    source: Option<Source<'a>>,
}

impl File<'_> {
    fn shown(&self) -> String {
        let path = quoted(self.path);
        match self.source {
            Some(source) => format!("{path} ({})", named(source)),
            None => path,
        }
    }

    fn overlaps(&self, other: &Self) -> bool {
        let below = |path: &str, folder: &str| path.strip_prefix(folder).is_some_and(|rest| rest.starts_with('/'));
        self.path == other.path || below(self.path, other.path) || below(other.path, self.path)
    }
}

pub(super) fn warnings(volume: Volume<'_>, warnings: &mut Warnings) {
    for (source, holder) in [
        (("ConfigMap", volume.config_map().name()), *volume.config_map()),
        (("Secret", volume.secret().secret_name()), *volume.secret()),
        (("DownwardAPI", ""), *volume.downward_api()),
    ] {
        let files: Vec<_> = items(holder, None).collect();
        check(volume, source, &files, warnings);
    }
    let mut files = Vec::new();
    for projection in volume.projected().sources() {
        if projection.as_struct().is_some_and(Struct::is_empty) {
            warnings.say(format!("volume {} (Projected) has no sources provided", quoted(volume.name())));
        }
        files.extend(items(*projection.config_map(), Some(("ConfigMap", projection.config_map().name()))));
        files.extend(items(*projection.secret(), Some(("Secret", projection.secret().name()))));
        files.extend(items(*projection.downward_api(), Some(("DownwardAPI", ""))));
        if let Some(token) = projection.service_account_token().present() {
            files.push(File { path: token.path(), source: Some(("ServiceAccountToken", "")) });
        }
        if let Some(bundle) = projection.cluster_trust_bundle().present() {
            files.push(File { path: bundle.path(), source: Some(("ClusterTrustBundle", "")) });
        }
    }
    check(volume, ("Projected", ""), &files, warnings);
}

fn named((kind, name): Source<'_>) -> String {
    if name.is_empty() { kind.to_owned() } else { format!("{kind} {}", quoted(name)) }
}

/// The files of any source that has `items`.
fn items<'a>(holder: Any<'a>, source: Option<Source<'a>>) -> impl Iterator<Item = File<'a>> {
    let items = ConfigMapVolumeSource::like(holder).items();
    items.iter().map(move |item| File { path: item.path().trim_end_matches('/'), source })
}

/// Each file is told of the first one that it collides with.
fn check(volume: Volume<'_>, source: Source<'_>, files: &[File<'_>], warnings: &mut Warnings) {
    for (index, file) in files.iter().enumerate().filter(|(_, file)| !file.path.is_empty()) {
        if let Some(other) = files[..index.min(BEFORE_MAX)].iter().find(|other| file.overlaps(other)) {
            let (name, file, other) = (quoted(volume.name()), file.shown(), other.shown());
            warnings.say(format!("volume {name} ({}): overlapping paths: {file} with {other}", named(source)));
        }
    }
}
