//! The built-in image of the running program, `kontiki.io/kontiki:builtin`. The ingress proxy's pods run it.
//!
//! It is made when a pod first asks for it, from the agent's executable and the shared libraries that it needs. So each
//! node runs its own release and architecture, and an upgraded agent replaces the image.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{Arc, OnceLock},
};

use super::{
    Error, Image,
    config::Configuration,
    digest::{Digest, DigestReader},
    platform::architecture,
    store::Store,
};

/// The image's reference.
pub const REFERENCE: &str = "kontiki.io/kontiki:builtin";
/// A label of the nodes that can make the image. Its value is their release.
pub const NODE_LABEL: &str = "kontiki.io/builtin-image";
/// This is the running program even after an upgrade has replaced its file.
const EXECUTABLE: &str = "/proc/self/exe";
const LIBRARIES: &str = "/lib";

/// A file of the image.
#[derive(Debug, PartialEq, Eq)]
struct File {
    source: PathBuf,
    /// The absolute path in the image.
    target: PathBuf,
}

/// Makes the image, and remembers its id.
#[derive(Debug, Default)]
pub(super) struct Program {
    id: OnceLock<String>,
}

impl Program {
    /// The image, if the store has that of this program and not of an earlier one.
    pub(super) fn current(&self, store: &Store) -> Result<Option<Image>, Error> {
        Ok(store.get(REFERENCE)?.filter(|image| Some(&image.id) == self.id.get()))
    }

    /// Puts the image into the store.
    pub(super) fn add(&self, store: &Arc<Store>) -> Result<Option<Image>, Error> {
        if let Some(image) = self.current(store)? {
            return Ok(Some(image));
        }
        let id = add(store, &files().map_err(Error::store(REFERENCE))?)?;
        self.id.get_or_init(|| id);
        store.get(REFERENCE)
    }
}

fn add(store: &Arc<Store>, files: &[File]) -> Result<String, Error> {
    let layer = identity(files).map_err(Error::store(REFERENCE))?;
    let document = serde_json::json!({
        "os": "linux",
        "architecture": architecture(),
        "config": {
            "Entrypoint": ["/kontiki"],
            "Env": ["PATH=/", format!("LD_LIBRARY_PATH={LIBRARIES}")],
            "User": "65532:65532",
            "WorkingDir": "/",
        },
        "rootfs": {"type": "layers", "diff_ids": [layer]},
    });
    let configuration = Configuration::parse(REFERENCE, document.to_string().into_bytes())?;
    let _pins = store.pin(&configuration);
    store.fill(&layer, |root| copy(files, root)).map_err(Error::store(REFERENCE))?;
    store.commit(REFERENCE, &configuration)?;
    Ok(configuration.id.to_string())
}

/// A digest of the files' names and contents. It stands for the layer, which never exists as an archive.
fn identity(files: &[File]) -> io::Result<Digest> {
    let line = |file: &File| {
        let digest = DigestReader::new(fs::File::open(&file.source)?).finish()?;
        Ok(format!("{digest} {}\n", file.target.display()))
    };
    Ok(Digest::of(files.iter().map(line).collect::<io::Result<String>>()?.as_bytes()))
}

/// Copies the files, so that every user can run them. Returns their size.
fn copy(files: &[File], root: &Path) -> io::Result<u64> {
    let mut size = 0;
    for file in files {
        let target = root.join(file.target.trim_prefix("/"));
        fs::create_dir_all(target.parent().unwrap_or(root))?;
        size += io::copy(&mut fs::File::open(&file.source)?, &mut fs::File::create(&target)?)?;
        for path in target.ancestors().take_while(|path| path.starts_with(root)) {
            fs::set_permissions(path, Permissions::from_mode(0o755))?;
        }
    }
    Ok(size)
}

fn files() -> io::Result<Vec<File>> {
    let mut files = vec![File { source: EXECUTABLE.into(), target: "/kontiki".into() }];
    if has_loader()? {
        // As ldd does it: the loader lists the libraries, and does not start the program.
        let listed = Command::new(EXECUTABLE).env("LD_TRACE_LOADED_OBJECTS", "1").stdin(Stdio::null()).output()?;
        if !listed.status.success() {
            return Err(io::Error::other("the loader does not list the program's libraries: use a static build"));
        }
        files.extend(libraries(&String::from_utf8_lossy(&listed.stdout))?);
    }
    Ok(files)
}

/// Whether the program is linked dynamically: the kernel then gives it the address of its loader.
fn has_loader() -> io::Result<bool> {
    const AT_BASE: usize = 7;
    let bytes = fs::read("/proc/self/auxv")?;
    let words: Vec<usize> = bytes.as_chunks().0.iter().map(|word| usize::from_ne_bytes(*word)).collect();
    Ok(words.chunks(2).any(|entry| matches!(entry, [AT_BASE, address] if *address != 0)))
}

/// The files in the loader's list. The loader itself keeps its path, which the executable names.
fn libraries(list: &str) -> io::Result<Vec<File>> {
    let mut files = Vec::new();
    for line in list.lines() {
        let line = line.rsplit_once(" (0x").map_or(line, |(line, _)| line).trim();
        let (name, source) = line.split_once(" => ").unwrap_or((line, line));
        if source == "not found" {
            return Err(io::Error::other(format!("the library {name} is missing on this machine: install it")));
        }
        // The kernel's own library has no file.
        if source.starts_with('/') {
            files.push(File { source: source.into(), target: Path::new(LIBRARIES).join(name) });
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(source: impl Into<PathBuf>, target: &str) -> File {
        File { source: source.into(), target: target.into() }
    }

    #[test]
    fn libraries_get_the_names_that_the_program_asks_for() {
        let list = "\tlinux-vdso.so.1 (0x7f18)\n\tlibc.so.6 => /opt/my libs/libc-2.28.so (0x7f19)\n\
                    \t/lib64/ld.so.2 (0x7f20)\n\t/lib/ld.so.1 => /usr/lib/ld.so.1 (0x7f21)\n";
        let expected = [
            file("/opt/my libs/libc-2.28.so", "/lib/libc.so.6"),
            file("/lib64/ld.so.2", "/lib64/ld.so.2"),
            file("/usr/lib/ld.so.1", "/lib/ld.so.1"),
        ];
        assert_eq!(libraries(list).unwrap(), expected);
        assert!(libraries("\tlibm.so.6 => not found\n").unwrap_err().to_string().contains("libm.so.6 is missing"));
    }

    #[test]
    fn this_program_has_libraries_unless_it_is_static() {
        let has_libc = files().unwrap().iter().any(|file| file.target == Path::new("/lib/libc.so.6"));
        assert_eq!(has_libc, cfg!(not(target_feature = "crt-static")));
    }

    #[test]
    fn another_program_replaces_the_image_and_leaves_the_old_files_to_running_containers() {
        let dir = tempfile::tempdir().unwrap();
        let (store, source) = (Store::open(&dir.path().join("store")).unwrap(), dir.path().join("program"));
        let made = |content: &str| {
            fs::write(&source, content).unwrap();
            fs::set_permissions(&source, Permissions::from_mode(0o700)).unwrap();
            add(&store, &[file(&source, "/bin/kontiki")]).unwrap();
            store.get(REFERENCE).unwrap().unwrap()
        };
        let (old, again, new) = (made("old"), made("old"), made("new"));
        assert_eq!(old, again);
        for (image, content) in [(&old, "old"), (&new, "new")] {
            let program = image.layers[0].join("bin/kontiki");
            assert_eq!(fs::read_to_string(&program).unwrap(), content);
            assert_eq!(fs::metadata(program).unwrap().permissions().mode() & 0o777, 0o755);
        }
        assert_eq!(Program::default().current(&store).unwrap(), None, "a restarted agent checks its program first");
    }
}
