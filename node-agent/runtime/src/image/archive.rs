//! Reads image archives: the output of `docker save` or `skopeo copy ... docker-archive:`, and OCI layouts in a tar
//! file, plain or compressed with gzip or zstd.
//!
//! The manifest may come last, so an archive is read by offset. A compressed one is decompressed to disk first.

use std::{
    collections::HashMap,
    fs::{self, File},
    io::{self, Read},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use kontiki_api::image_reference::Reference;
use serde::Deserialize;

use super::{
    Error,
    config::{CONFIG_MAX, Configuration},
    digest::{Digest, DigestReader},
    manifest::{self, DEPTH_MAX, Descriptor, Document, Manifest},
    store::Store,
    tar_reader, unpack,
};

/// Links to links to links ... end here.
const LINKS_MAX: usize = 8;
const FILES_MAX: usize = 100_000;
const FULL_NAME: &str = "io.containerd.image.name";
const REF_NAME: &str = "org.opencontainers.image.ref.name";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerImage {
    config: String,
    repo_tags: Option<Vec<String>>,
    layers: Vec<String>,
}

/// An open archive.
pub(super) struct Archive {
    /// For messages.
    name: String,
    contents: Contents,
    pub(super) images: Vec<Found>,
}

/// An image inside an archive.
pub(super) struct Found {
    pub(super) references: Vec<String>,
    pub(super) configuration: Configuration,
    layers: Vec<Extent>,
}

/// Where a file lies in the archive.
#[derive(Clone, Copy)]
struct Extent {
    offset: u64,
    length: u64,
}

/// Reads one file of the archive.
struct Section<'a>(&'a File, Extent);

impl Read for Section<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Self(file, extent) = self;
        let wanted = buffer.len().min(usize::try_from(extent.length).unwrap_or(usize::MAX));
        let read = file.read_at(&mut buffer[..wanted], extent.offset)?;
        *extent = Extent { offset: extent.offset + read as u64, length: extent.length - read as u64 };
        Ok(read)
    }
}

/// Imports the images of an archive, or `only` one reference; returns all references that it has.
pub(super) fn import(store: &Arc<Store>, path: &Path, only: Option<&str>) -> Result<Vec<String>, Error> {
    let archive = Archive::open(path, &path.display().to_string(), store.temporary().path())?;
    for image in &archive.images {
        let wanted: Vec<_> = image.references.iter().filter(|name| only.is_none_or(|only| only == *name)).collect();
        if wanted.is_empty() {
            continue;
        }
        let (_pins, diffs) = (store.pin(&image.configuration), &image.configuration.layers);
        for (number, extent) in image.layers.iter().enumerate() {
            let unpacked = store.unpack(Section(&archive.contents.file, *extent), &diffs[..=number]);
            unpacked.map_err(|error| failed(&archive.name, &format!("layer {}", diffs[number]), &error))?;
        }
        wanted.iter().try_for_each(|reference| store.commit(reference, &image.configuration))?;
    }
    Ok(archive.references())
}

/// False if the archive has no image with this reference. A compressed one cannot be searched quickly, so it may.
pub(super) fn may_contain(path: &Path, reference: &str) -> bool {
    let plain = File::open(path).ok().filter(|file| !is_compressed(file));
    let images = plain.and_then(|file| Contents::of_plain(file).ok()?.images().ok());
    images.is_none_or(|images| images.iter().flat_map(|image| &image.references).any(|name| name == reference))
}

fn is_compressed(file: &File) -> bool {
    let mut magic = [0; 4];
    file.read_exact_at(&mut magic, 0).is_ok() && unpack::is_compressed(&magic)
}

/// Tells a fault of the node, which may pass, from a fault of the archive.
fn failed(archive: &str, what: &str, error: &io::Error) -> Error {
    use io::ErrorKind::{NotFound, PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull};
    match error.kind() {
        StorageFull | QuotaExceeded | ReadOnlyFilesystem | PermissionDenied | NotFound => {
            Error::Store { what: archive.to_owned(), message: error.to_string() }
        }
        _ => Error::broken(archive, format!("{what}: {error}")),
    }
}

impl Archive {
    /// Reads which images the archive has. If it is compressed, the path `scratch` is used for a moment.
    pub(super) fn open(path: &Path, name: &str, scratch: &Path) -> Result<Self, Error> {
        let contents = Contents::read(path, scratch)
            .map_err(|error| failed(name, "it cannot be read as a tar archive", &error))?;
        let images = contents.images().map_err(|message| Error::broken(name, message))?;
        if images.is_empty() {
            return Err(Error::broken(name, "it contains no image"));
        }
        Ok(Self { name: name.to_owned(), contents, images })
    }

    pub(super) fn references(&self) -> Vec<String> {
        self.images.iter().flat_map(|image| image.references.clone()).collect()
    }

    /// Checks that every layer is a tar stream with the digest that its image states.
    pub(super) fn verify(&self) -> Result<(), Error> {
        for (extent, diff) in self.images.iter().flat_map(|image| image.layers.iter().zip(&image.configuration.layers))
        {
            let verify = || {
                let mut stream = DigestReader::new(unpack::decompressed(Section(&self.contents.file, *extent))?);
                let mut reader = tar_reader::Reader::new(&mut stream);
                while reader.next_entry()?.is_some() {}
                stream.verify(diff)
            };
            verify().map_err(|error| failed(&self.name, &format!("layer {diff}"), &error))?;
        }
        Ok(())
    }
}

/// The files of an archive.
struct Contents {
    /// Not compressed.
    file: File,
    files: HashMap<PathBuf, Extent>,
    links: HashMap<PathBuf, PathBuf>,
}

impl Contents {
    fn read(path: &Path, scratch: &Path) -> io::Result<Self> {
        let mut file = File::open(path)?;
        if is_compressed(&file) {
            let mut plain = File::create_new(scratch)?;
            fs::remove_file(scratch)?;
            io::copy(&mut unpack::decompressed(file)?, &mut plain)?;
            io::Seek::rewind(&mut plain)?;
            file = plain;
        }
        Self::of_plain(file)
    }

    fn of_plain(file: File) -> io::Result<Self> {
        let (mut files, mut links, length) = (HashMap::new(), HashMap::new(), file.metadata()?.len());
        for (number, entry) in tar::Archive::new(&file).entries_with_seek()?.enumerate() {
            if number == FILES_MAX {
                return Err(tar_reader::invalid(format!("more than {FILES_MAX} files")));
            }
            // The library's own message quotes the header's bytes.
            let entry = entry
                .map_err(|_| tar_reader::invalid("invalid tar header; create the archive with \"docker save\""))?;
            let (path, kind) = (normal(&entry.path()?), entry.header().entry_type());
            let extent = Extent { offset: entry.raw_file_position(), length: entry.size() };
            if extent.offset.saturating_add(extent.length) > length {
                return Err(tar_reader::invalid("it is truncated"));
            } else if kind.is_file() {
                files.insert(path, extent);
            } else if let (true, Some(target)) = (kind.is_symlink() || kind.is_hard_link(), entry.link_name()?) {
                let base = path.parent().filter(|_| kind.is_symlink()).unwrap_or(Path::new(""));
                links.insert(path.clone(), normal(&base.join(target)));
            }
        }
        Ok(Self { file, files, links })
    }

    fn extent(&self, path: &str) -> Result<Extent, String> {
        let mut at = normal(Path::new(path));
        for _ in 0..LINKS_MAX {
            match (self.files.get(&at), self.links.get(&at)) {
                (Some(extent), _) => return Ok(*extent),
                (None, Some(target)) => at.clone_from(target),
                (None, None) => break,
            }
        }
        Err(format!("{path} is missing in it"))
    }

    fn bytes(&self, path: &str) -> Result<Vec<u8>, String> {
        let (extent, mut bytes) = (self.extent(path)?, Vec::new());
        if extent.length > CONFIG_MAX as u64 {
            return Err(format!("{path} is longer than {CONFIG_MAX} bytes"));
        }
        Section(&self.file, extent).read_to_end(&mut bytes).map_err(|error| format!("{path}: {error}"))?;
        Ok(bytes)
    }

    /// A small blob whose content is what its name says. Layers are verified when they are unpacked.
    fn blob(&self, digest: &Digest) -> Result<Vec<u8>, String> {
        let path = blob_path(digest);
        let bytes = self.bytes(&path)?;
        DigestReader::new(bytes.as_slice()).verify(digest).map_err(|error| format!("{path}: {error}"))?;
        Ok(bytes)
    }

    fn images(&self) -> Result<Vec<Found>, String> {
        if self.extent("manifest.json").is_ok() {
            let list: Vec<DockerImage> = serde_json::from_slice(&self.bytes("manifest.json")?)
                .map_err(|error| format!("manifest.json: {error}"))?;
            let found = |image: DockerImage| {
                self.found(
                    named(&image.repo_tags.unwrap_or_default())?,
                    self.bytes(&image.config)?,
                    &image.layers,
                    false,
                )
            };
            return list.into_iter().map(found).collect();
        }
        if self.extent("index.json").is_err() {
            return Err("it has neither manifest.json (docker save) nor index.json (OCI layout)".to_owned());
        }
        match Document::parse(&self.bytes("index.json")?)? {
            Document::Index(entries) => entries.iter().map(|descriptor| self.oci_image(descriptor)).collect(),
            Document::Manifest(_) => Err("index.json is not an index".to_owned()),
        }
    }

    fn oci_image(&self, descriptor: &Descriptor) -> Result<Found, String> {
        let annotation = |key: &str| descriptor.annotations.as_ref()?.get(key).cloned();
        // The short annotation is only a tag in some tools; a tag alone names no image.
        let name = annotation(FULL_NAME).or_else(|| annotation(REF_NAME).filter(|name| name.contains([':', '/', '@'])));
        let (manifest, is_listed) = self.manifest(descriptor)?;
        let layers: Vec<_> = manifest.layers.iter().map(|layer| blob_path(&layer.digest)).collect();
        self.found(named(name.as_slice())?, self.blob(&manifest.config.digest)?, &layers, is_listed)
    }

    /// The manifest for this node, through indexes of platforms, and whether an index lists it for this node.
    fn manifest(&self, descriptor: &Descriptor) -> Result<(Manifest, bool), String> {
        let mut entry = descriptor.clone();
        for _ in 0..DEPTH_MAX {
            match Document::parse(&self.blob(&entry.digest)?)? {
                Document::Manifest(manifest) => {
                    return Ok((manifest, entry.platform.is_some_and(|platform| platform.check().is_ok())));
                }
                Document::Index(entries) => entry = manifest::for_this_node(&entries)?.clone(),
            }
        }
        Err("its indexes are nested too deeply".to_owned())
    }

    fn found(
        &self,
        references: Vec<String>,
        config: Vec<u8>,
        layers: &[String],
        is_listed: bool,
    ) -> Result<Found, String> {
        let configuration = Configuration::parse("", config).map_err(|error| match error {
            Error::Broken { message, .. } => message,
            other => other.to_string(),
        })?;
        if !is_listed {
            configuration.platform.check()?;
        }
        if configuration.layers.len() != layers.len() {
            return Err("its manifest and its configuration name different numbers of layers".to_owned());
        }
        let layers = layers.iter().map(|path| self.extent(path)).collect::<Result<_, _>>()?;
        Ok(Found { references, configuration, layers })
    }
}

fn blob_path(digest: &Digest) -> String {
    format!("blobs/sha256/{}", digest.hex())
}

/// The normalized references of an image.
fn named(names: &[String]) -> Result<Vec<String>, String> {
    if names.is_empty() {
        let fix = "save it with a name, as in \"docker save repository:tag\" or \"skopeo copy ... \
                   docker-archive:file.tar:repository:tag\"";
        return Err(format!("it contains an image without a name: {fix}"));
    }
    let reference = |name: &String| match Reference::parse(name).map_err(|error| error.to_string())?.to_string() {
        reference if super::is_built_in(&reference) => {
            Err(format!("{reference} is built in: give the image another name"))
        }
        reference => Ok(reference),
    };
    names.iter().map(reference).collect()
}

/// A path that is relative, without `.` and with `..` applied.
pub(super) fn normal(path: &Path) -> PathBuf {
    let mut clean = PathBuf::new();
    for component in path.components() {
        match component {
            std::path::Component::Normal(name) => clean.push(name),
            std::path::Component::ParentDir => {
                clean.pop();
            }
            std::path::Component::RootDir | std::path::Component::CurDir | std::path::Component::Prefix(_) => {}
        }
    }
    clean
}

#[cfg(test)]
mod tests;
