//! Stands in for the programs that controller-runtime's envtest starts. See docs/decisions/0140.

use std::{
    env, fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};

pub mod etcd;
pub mod kube_apiserver;

/// Started under one of these names, the binary runs its command of that name.
pub const PROGRAMS: [&str; 2] = ["etcd", "kube-apiserver"];

/// `kontiki envtest`: fills `dir` with links to this binary and to kubectl, and returns its absolute path.
pub fn link_assets(dir: &Path) -> Result<PathBuf> {
    let own = env::current_exe()?;
    let mut links = Vec::from(PROGRAMS.map(|name| (own.clone(), dir.join(name))));
    for (_, link) in &links {
        ensure!(
            link.is_symlink() || !link.exists(),
            "{} exists and is no link: name an empty directory",
            link.display()
        );
    }
    if !dir.join("kubectl").exists() {
        let path = env::var_os("PATH").unwrap_or_default();
        let kubectl =
            env::split_paths(&path).map(|dir| dir.join("kubectl")).find(|it| it.is_absolute() && it.is_file());
        links.extend(kubectl.map(|kubectl| (kubectl, dir.join("kubectl"))));
    }
    let unwritable = || format!("cannot write to {}: name a directory of your own", dir.display());
    fs::create_dir_all(dir).with_context(unwritable)?;
    for (target, link) in links {
        // Tests of another package may be starting the program just now.
        let draft = link.with_extension(std::process::id().to_string());
        symlink(target, &draft).and_then(|()| fs::rename(draft, link)).with_context(unwritable)?;
    }
    Ok(dir.canonicalize()?)
}
