//! The Container Device Interface: files that say what a container needs in order to use a device.
//!
//! They are read at each start of a container that has such a device, so nothing is cached or watched.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use apimachinery::codec::yaml;
use linux::files::paths_in;
use serde::Deserialize;

use super::{ContainerSpec, Device, Hook, Mount, Propagation};

const FILE_MIB_MAX: u64 = 10;

/// Where specifications are. A device in a later directory replaces that in an earlier one.
pub const DIRECTORIES: [&str; 2] = ["/etc/cdi", "/var/run/cdi"];
/// The annotations that list CDI devices begin with this.
pub const ANNOTATION: &str = "cdi.k8s.io/";
const FILES_MAX: usize = 4096;
const STAGES: [&str; 6] = ["prestart", "createRuntime", "createContainer", "startContainer", "poststart", "poststop"];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Specification {
    kind: String,
    devices: Vec<NamedDevice>,
    /// For a container that has any of the devices.
    #[serde(default)]
    container_edits: ContainerEdits,
    #[serde(skip)]
    file: PathBuf,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct NamedDevice {
    name: String,
    #[serde(default)]
    container_edits: ContainerEdits,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct ContainerEdits {
    env: Vec<String>,
    device_nodes: Vec<DeviceNode>,
    mounts: Vec<BindMount>,
    hooks: Vec<Hook>,
    additional_gids: Vec<u32>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct DeviceNode {
    path: String,
    host_path: String,
    #[serde(rename = "type")]
    kind: String,
    major: u32,
    minor: u32,
    file_mode: Option<u32>,
    permissions: String,
    uid: Option<u32>,
    gid: Option<u32>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct BindMount {
    host_path: String,
    container_path: String,
    #[serde(rename = "type")]
    kind: String,
    options: Vec<String>,
}

/// What devices add to a container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Edits {
    /// They replace the container's variables.
    pub env: Vec<(String, String)>,
    /// With `noexec`, `nodev` and `nosuid`. They replace the container's mounts at their paths.
    pub mounts: Vec<(Mount, Vec<String>)>,
    /// Device files.
    pub devices: Vec<Device>,
    /// OCI hooks.
    pub hooks: Vec<Hook>,
    /// Supplementary groups.
    pub groups: Vec<u32>,
}

impl Edits {
    /// Adds the devices with these names, which read `vendor.com/class=name`. It blocks.
    pub fn add_named(&mut self, directories: &[PathBuf], names: &[String]) -> Result<(), String> {
        if names.is_empty() {
            return Ok(());
        }
        let mut problems = Vec::new();
        let layers: Vec<_> = directories.iter().map(|directory| read_all(directory, &mut problems)).collect();
        let (mut seen, mut files) = (BTreeSet::new(), BTreeSet::new());
        for name in names.iter().filter(|name| seen.insert(*name)) {
            let (specification, device) = match layers.iter().rev().map(|all| find(all, name)).find(|it| !it.is_empty())
            {
                Some(found) if found.len() == 1 => found[0],
                Some(found) => {
                    let (one, other) = (found[0].0.file.display(), found[1].0.file.display());
                    return Err(format!("the CDI device {name} is in both {one} and {other}: remove one"));
                }
                None => return Err(unresolvable(name, directories, &problems)),
            };
            let file = &specification.file;
            let common = files.insert(file).then_some(&specification.container_edits);
            for edits in common.into_iter().chain([&device.container_edits]) {
                self.add(edits).map_err(|problem| format!("the CDI device {name} in {}: {problem}", file.display()))?;
            }
        }
        Ok(())
    }

    /// Adds the node's device at `source`, or all below this directory. `permissions` has some of `rwm`. It blocks.
    pub fn add_device(&mut self, source: &str, path: &str, permissions: &str) -> Result<(), String> {
        let path = if path.is_empty() { source } else { path };
        let (path, host_path, permissions) = (path.to_owned(), source.to_owned(), permissions.to_owned());
        self.devices.extend(DeviceNode { path, host_path, permissions, ..DeviceNode::default() }.devices()?);
        Ok(())
    }

    /// Changes a container accordingly.
    pub fn apply(self, spec: &mut ContainerSpec) {
        spec.env.extend(self.env);
        for (mount, flags) in self.mounts {
            spec.mounts.retain(|other| other.target != mount.target);
            spec.mount_options.insert(mount.target.clone(), flags);
            spec.mounts.push(mount);
        }
        spec.security.supplemental_groups.extend(self.groups);
        spec.devices.extend(self.devices);
        spec.hooks.extend(self.hooks);
    }

    fn add(&mut self, edits: &ContainerEdits) -> Result<(), String> {
        for line in &edits.env {
            let (name, value) = line.split_once('=').ok_or_else(|| format!("{line:?} is not NAME=value"))?;
            self.env.push((name.to_owned(), value.to_owned()));
        }
        for node in &edits.device_nodes {
            self.devices.extend(node.devices()?);
        }
        for mount in &edits.mounts {
            self.mounts.push(mount.mount()?);
        }
        for hook in &edits.hooks {
            if !STAGES.contains(&hook.stage.as_str()) {
                return Err(format!("the hookName {:?} is none of {}", hook.stage, STAGES.join(", ")));
            }
            absolute(&hook.path)?;
            self.hooks.push(hook.clone());
        }
        self.groups.extend(edits.additional_gids.iter().filter(|group| **group != 0));
        Ok(())
    }
}

impl DeviceNode {
    fn devices(&self) -> Result<Vec<Device>, String> {
        let path = absolute(&self.path)?;
        let access = match self.permissions.as_str() {
            "" => "rwm",
            "none" => "",
            letters if letters.chars().all(|letter| "rwm".contains(letter)) => letters,
            other => return Err(format!("{}: the permissions {other:?} are not some of rwm", self.path)),
        };
        let found = match self.kind.as_str() {
            "b" | "c" | "u" if self.major != 0 => {
                let (block, major, minor) = (self.kind == "b", self.major, self.minor);
                let path = path.to_owned();
                vec![Device {
                    path,
                    block,
                    major,
                    minor,
                    mode: 0o666,
                    user: None,
                    group: None,
                    read: true,
                    write: true,
                }]
            }
            "" | "b" | "c" | "u" => {
                let source = if self.host_path.is_empty() { &self.path } else { &self.host_path };
                let found = Device::of_node(absolute(source)?, path).map_err(|error| format!("{source}: {error}"))?;
                if found.is_empty() {
                    return Err(format!("{source} is not a device"));
                }
                found
            }
            other => return Err(format!("{}: the type {other:?} is not supported: use b or c", self.path)),
        };
        let stated = |device: Device| Device {
            mode: self.file_mode.map_or(device.mode, |mode| mode & 0o777),
            user: self.uid,
            group: self.gid.or(device.group),
            read: access.contains('r'),
            write: access.contains('w'),
            ..device
        };
        Ok(found.into_iter().map(stated).collect())
    }
}

impl BindMount {
    fn mount(&self) -> Result<(Mount, Vec<String>), String> {
        let at = &self.container_path;
        if !["", "bind", "none"].contains(&self.kind.as_str()) {
            return Err(format!("mount {at}: the type {:?} is not supported: use a bind mount", self.kind));
        }
        let (mut mount, mut flags) = (Mount::new(absolute(&self.host_path)?, absolute(at)?, false), Vec::new());
        for option in &self.options {
            match option.as_str() {
                "ro" => mount.read_only = true,
                "rro" => (mount.read_only, mount.recursive_read_only) = (true, true),
                "noexec" | "nodev" | "nosuid" => flags.push(option.clone()),
                "slave" | "rslave" => mount.propagation = Propagation::HostToContainer,
                "shared" | "rshared" => mount.propagation = Propagation::Bidirectional,
                "bind" | "rbind" | "rw" | "private" | "rprivate" | "exec" | "dev" | "suid" | "relatime" => {}
                other => return Err(format!("mount {at}: the option {other:?} is not supported: remove it")),
            }
        }
        Ok((mount, flags))
    }
}

fn absolute(path: &str) -> Result<&Path, String> {
    Some(Path::new(path)).filter(|path| path.is_absolute()).ok_or_else(|| format!("{path:?} is not an absolute path"))
}

fn find<'a>(all: &'a [Specification], name: &str) -> Vec<(&'a Specification, &'a NamedDevice)> {
    let (kind, name) = name.split_once('=').unwrap_or((name, ""));
    let of_kind = all.iter().filter(|specification| specification.kind == kind);
    of_kind.filter_map(|one| Some((one, one.devices.iter().find(|device| device.name == name)?))).collect()
}

/// A file that cannot be read may be the one that has the device.
fn unresolvable(name: &str, directories: &[PathBuf], problems: &[String]) -> String {
    let places: Vec<_> = directories.iter().map(|directory| directory.display().to_string()).collect();
    let places = places.join(" or ");
    let skipped: Vec<&str> = problems.iter().take(3).map(String::as_str).collect();
    let fix = if skipped.is_empty() { "generate one with the vendor's tool".to_owned() } else { skipped.join("; ") };
    format!("no specification in {places} has the CDI device {name}: {fix}")
}

/// The specifications in a directory, by file name. A bad one stops no other.
fn read_all(directory: &Path, problems: &mut Vec<String>) -> Vec<Specification> {
    let typed = paths_in(directory).filter_map(|file| match file.extension()?.to_str()? {
        "json" => Some((file, true)),
        "yaml" => Some((file, false)),
        _ => None,
    });
    let files: BTreeMap<PathBuf, bool> = typed.filter(|(file, _)| file.is_file()).collect();
    if files.len() > FILES_MAX {
        problems.push(format!("only {FILES_MAX} files in {} are read: remove some", directory.display()));
    }
    let mut all = Vec::new();
    for (file, is_json) in files.into_iter().take(FILES_MAX) {
        match read(&file, is_json) {
            Ok(specification) => all.push(Specification { file, ..specification }),
            Err(problem) => {
                let problem: String = problem.lines().next().unwrap_or_default().chars().take(300).collect();
                problems.push(format!("{} is skipped ({problem})", file.display()));
            }
        }
    }
    all
}

fn read(file: &Path, is_json: bool) -> Result<Specification, String> {
    let text = fs::File::open(file).and_then(|file| apimachinery::text::read(file, FILE_MIB_MAX));
    let text = text.map_err(|error| error.to_string())?;
    match is_json {
        true => serde_json::from_str(&text).map_err(|error| error.to_string()),
        false => yaml::file::read(&text).map_err(|error| error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GPU: &str = "---
cdiVersion: 0.7.0
kind: example.com/gpu
devices:
  - name: '0'
    containerEdits:
      deviceNodes: [{path: /dev/gpu0, hostPath: /dev/null, permissions: r}]
      additionalGids: [0, 44]
  - name: '1'
    containerEdits:
      deviceNodes: [{path: /dev/gpu1, type: c, major: 195, minor: 1, fileMode: 8624}]
containerEdits:
  env: [VISIBLE=void]
  mounts: [{hostPath: /lib/a.so, containerPath: /lib/a.so, options: [ro, nosuid, nodev, rbind, rprivate]}]
  hooks: [{hookName: createContainer, path: /bin/hook, args: [hook, update-ldcache]}]
";

    fn edits(files: &[(&str, &str)], names: &[&str]) -> Result<Edits, String> {
        let dir = tempfile::tempdir().unwrap();
        let directories = ["etc", "run"].map(|name| dir.path().join(name));
        for (name, text) in files {
            let file = dir.path().join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        let (mut edits, names) = (Edits::default(), Vec::from_iter(names.iter().map(ToString::to_string)));
        edits.add_named(&directories, &names).map(|()| edits)
    }

    fn with(edits: &str) -> String {
        format!(r#"{{"kind":"example.com/gpu","devices":[{{"name":"0","containerEdits":{edits}}}]}}"#)
    }

    #[test]
    fn common_edits_apply_once_and_numbers_come_from_the_node() {
        let names = ["example.com/gpu=0", "example.com/gpu=1", "example.com/gpu=0"];
        let found = edits(&[("etc/gpu.yaml", GPU), ("etc/broken.json", "{")], &names).unwrap();
        let devices: Vec<_> = found.devices.iter().map(|it| (it.major, it.minor, it.mode, it.write)).collect();
        assert_eq!(devices, [(1, 3, 0o666, false), (195, 1, 0o660, true)]);
        assert_eq!((found.env.len(), found.hooks.len(), found.groups), (1, 1, vec![44]));
        let flags = vec!["nosuid".to_owned(), "nodev".to_owned()];
        assert_eq!(found.mounts, [(Mount::new("/lib/a.so", "/lib/a.so", true), flags)]);
    }

    #[test]
    fn the_later_directory_wins_and_one_directory_must_not_contradict_itself() {
        let (new, names) = (with(r#"{"env":["NEW=a=b"]}"#), ["example.com/gpu=0"]);
        let found = edits(&[("etc/gpu.yaml", GPU), ("run/gpu.json", &new)], &names).unwrap();
        assert_eq!(found.env, [("NEW".to_owned(), "a=b".to_owned())]);
        assert!(edits(&[("etc/gpu.yaml", GPU), ("etc/gpu.json", &new)], &names).unwrap_err().contains("remove one"));
    }

    #[test]
    fn what_cannot_be_applied_is_named() {
        for (text, expected) in [
            (r#"{"intelRdt":{}}"#, "intelRdt"),
            (r#"{"env":["A"]}"#, "NAME=value"),
            (r#"{"hooks":[{"hookName":"later","path":"/a"}]}"#, "hookName"),
            (r#"{"hooks":[{"hookName":"poststop","path":"a"}]}"#, "absolute"),
            (r#"{"deviceNodes":[{"path":"/proc/version"}]}"#, "not a device"),
            (r#"{"mounts":[{"hostPath":"tmpfs","containerPath":"/a","type":"tmpfs"}]}"#, "bind mount"),
        ] {
            let problem = edits(&[("run/gpu.json", &with(text))], &["example.com/gpu=0"]).unwrap_err();
            assert!(problem.contains(expected) && problem.contains("gpu.json"), "{problem}");
        }
        assert!(edits(&[], &["gpu"]).unwrap_err().contains("has the CDI device gpu"));
    }
}
