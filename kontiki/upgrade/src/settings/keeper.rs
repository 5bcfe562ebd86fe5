//! A service's copy of the shared settings, in `settings/` of its directory, and the rules that combine it with its own flags.
//!
//! A flag is an *edit* until the cluster has had the same value. An edit is in force at once: a master then hands it to the cluster,
//! and a node keeps it for itself. From then on the flag is *absorbed*, and the service follows the cluster.
//! Removing such a flag leaves the setting as it is, so that tidying one master's file turns nothing off.

use std::{
    fs, mem,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result};
use kontiki_access::service_report::Settings;
use kontiki_host::files::{self, Format};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{
    Scope, Setting, Values, changed,
    flags::{Flags, Own, Reader, write_files},
    is_reloaded,
};

/// The directory, within that of the service.
pub const DIR: &str = "settings";
const FILE: &str = "state.json";

/// Settings that the service has not yet been ready with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Candidate {
    values: Values,
    timeout_seconds: u32,
    /// They get one start. If another start finds this set, the first one has failed.
    has_started: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct State {
    format: Format,
    /// The cluster's last settings with which the service has worked.
    accepted: Values,
    /// The values of its own flags that the cluster has had too.
    absorbed: Values,
    /// The absorbed flags that a master no longer has. One that returns unchanged, as with an old `install` line, is no edit.
    removed: Values,
    /// Whether the cluster has adopted its masters' settings.
    is_adopted: bool,
    candidate: Option<Candidate>,
    /// The ID of the last turn that it has taken. It is recorded first, so that no turn is taken twice.
    turn: i64,
    /// Why that turn has failed.
    failure: Option<String>,
}

impl State {
    /// Whether a removed flag returns its setting to the default. It does before the adoption, when each master has its own
    /// settings, and on masters that read no file, to which `kontiki up` gives the whole cluster's flags.
    fn resets_removed(&self, own: &Own) -> bool {
        let reads_no_file = own.flags.get("config").is_some_and(|path| path.concat() == "/dev/null");
        own.scope == Scope::Masters && (!self.is_adopted || reads_no_file)
    }

    /// Remembers the absorbed flags that a master has lost, and takes back those that have returned.
    fn note_removed(&mut self, own: &Own) {
        if own.scope == Scope::Masters && !self.resets_removed(own) {
            let known = mem::take(&mut self.removed).into_iter().chain(mem::take(&mut self.absorbed));
            (self.absorbed, self.removed) = known.partition(|(key, _)| own.values.contains_key(key));
        }
    }

    /// The edits among these flags. A removed flag resets no setting that has changed since.
    fn edits(&self, own: &Own, cluster: &Values) -> Values {
        let mut edits = own.values.clone();
        edits.retain(|key, setting| self.absorbed.get(key) != Some(&*setting));

        let removed =
            self.absorbed.iter().filter(|(key, _)| self.resets_removed(own) && !own.values.contains_key(*key));
        let still_shared = removed.filter(|(key, setting)| cluster.get(*key) == Some(*setting));
        edits.extend(still_shared.map(|(key, _)| (key.clone(), Setting::default())));
        edits
    }

    fn in_force(&self, own: &Own, cluster: &Values) -> Values {
        changed(cluster, &self.edits(own, cluster))
    }

    /// Ends the edits that the cluster has too, and forgets the values that the flags no longer have.
    fn absorb(&mut self, own: &Own, cluster: &Values) {
        let mut shared = self.edits(own, &self.accepted);
        shared.retain(|key, setting| cluster.get(key).unwrap_or(&Setting::default()) == &*setting);
        self.accepted = changed(&self.accepted, &shared);
        self.absorbed.extend(shared);

        let pending = self.edits(own, cluster);
        let is_current =
            |key: &String, last: &Setting| own.values.get(key).map_or(pending.contains_key(key), |it| it == last);
        self.absorbed.retain(|key, last| is_current(key, last));
    }

    fn reject(&mut self, why: &str) {
        if self.candidate.take().is_some() {
            tracing::error!(why, "returning to the last settings that have worked");
            self.failure = Some(why.to_owned());
        }
    }

    /// The keys of the flags that have no effect, because the cluster's value has changed since.
    fn overridden(&self) -> Vec<String> {
        let differs =
            |key: &&String| self.absorbed.get(*key) != Some(self.accepted.get(*key).unwrap_or(&Setting::default()));
        self.absorbed.keys().filter(differs).cloned().collect()
    }
}

/// The keys of the flags that have no effect on the service with this directory.
pub fn overridden(service_dir: &Path) -> Vec<String> {
    Keeper::new(service_dir).load().map_or_default(|state| state.overridden())
}

/// The value of a flag that the service with this directory takes from its cluster.
pub fn inherited(service_dir: &Path, key: &str) -> Option<String> {
    let keeper = Keeper::new(service_dir);
    let mut state = keeper.load().ok()?;
    state.accepted.retain(|key, setting| state.absorbed.get(key) != Some(&*setting));
    Own::default().flags_for(&state.accepted, &keeper.dir).ok()?.remove(key)?.pop()
}

#[derive(Debug, Default)]
struct Memory {
    state: State,
    own: Own,
    /// The settings and the flags that this process runs with.
    running: Values,
    flags: Flags,
}

/// What a service reports about its settings and its turns.
pub(crate) struct Standing {
    pub(crate) turn: i64,
    pub(crate) failure: Option<String>,
    pub(crate) edited: Vec<String>,
    pub(crate) overridden: Vec<String>,
}

/// Keeps the settings of one service.
#[derive(Debug)]
pub struct Keeper {
    dir: PathBuf,
    memory: Mutex<Memory>,
}

impl Keeper {
    /// It reads nothing before [`Self::start`].
    pub fn new(service_dir: &Path) -> Self {
        Self { dir: service_dir.join(DIR), memory: Mutex::default() }
    }

    fn load(&self) -> Result<State> {
        let remedy =
            || format!("copy the settings of `kontiki config show` to this machine's flags, and remove {FILE}");
        Ok(files::read_json(&self.dir.join(FILE)).with_context(remedy)?.unwrap_or_default())
    }

    /// Changes the state in memory even if the disk is full.
    fn update(&self, memory: &mut Memory, change: impl FnOnce(&mut State, &Own)) -> Result<()> {
        let before = memory.state.clone();
        change(&mut memory.state, &memory.own);
        if memory.state == before { Ok(()) } else { self.save(&memory.state) }
    }

    fn save(&self, state: &State) -> Result<()> {
        files::private_folder(&self.dir)?;
        files::write_json(&self.dir.join(FILE), state)
    }

    /// Records the cluster's settings for a service that has not run yet.
    pub fn inherit(&self, own: &Own, cluster: Values) -> Result<()> {
        let mut state = State { accepted: cluster.clone(), ..State::default() };
        state.absorb(own, &cluster);
        self.save(&state)
    }

    /// The state on the disk, for a process with these flags.
    fn recall(&self, own: Own) -> Result<Memory> {
        let mut memory = Memory { state: self.load()?, own, ..Memory::default() };
        for (key, last) in memory.state.absorbed.iter().filter(|(_, last)| !last.files.is_empty()) {
            if let Some(unread) = memory.own.values.get_mut(key).filter(|setting| !setting.words.is_empty()) {
                tracing::warn!(key, "cannot read the file of this setting, so the cluster's copy is used");
                unread.clone_from(last);
                memory.own.flags.remove(key);
            }
        }
        Ok(memory)
    }

    /// The flags of a start with the last settings that have worked. It writes their files to `dir`, and changes nothing else.
    pub fn preview(&self, own: Own, dir: &Path) -> Result<Flags> {
        let Memory { mut state, own, .. } = self.recall(own)?;
        state.note_removed(&own);
        let values = state.in_force(&own, &state.accepted);
        write_files(&values, dir)?;
        own.flags_for(&values, dir)
    }

    /// The flags that the service is to run with. This needs no master.
    pub fn start(&self, own: Own) -> Result<Flags> {
        let memory = &mut *self.memory.lock();
        *memory = self.recall(own)?;
        log_failure(self.update(memory, State::note_removed));
        let recorded = self.update(memory, |state, _| match &mut state.candidate {
            Some(candidate) if !candidate.has_started => candidate.has_started = true,
            _ => state.reject("it ended before it was ready with the new settings; its log has the details"),
        });
        log_failure(recorded);

        let Memory { state, own, .. } = &*memory;
        for key in state.overridden().iter().filter(|key| state.absorbed.get(*key) == own.values.get(*key)) {
            tracing::warn!(key, "this flag has no effect, because the cluster's setting has changed since: remove it");
        }
        for key in state.removed.keys().filter(|key| state.accepted.contains_key(*key)) {
            tracing::info!(key, "the flag is gone, but the cluster keeps this setting until `kontiki config unset`");
        }
        let running = state.in_force(own, state.candidate.as_ref().map_or(&state.accepted, |it| &it.values));
        let flags = own.flags_for(&running, &self.dir)?;
        if flags != own.flags {
            write_files(&running, &self.dir)?;
        }
        memory.running = running;
        memory.flags.clone_from(&flags);
        Settings::new(flags.clone()).record();
        Ok(flags)
    }

    /// The settings that this process runs with.
    pub fn running(&self) -> Values {
        self.memory.lock().running.clone()
    }

    /// The service's own flags.
    pub fn own(&self) -> Own {
        self.memory.lock().own.clone()
    }

    /// What the service's own flags would change of these settings.
    pub fn edits(&self, cluster: &Values) -> Values {
        let Memory { state, own, .. } = &*self.memory.lock();
        state.edits(own, cluster)
    }

    /// The service's own files that it reloads, and that have changed since it last read them.
    pub fn changed_files(&self, read: Reader) -> Values {
        let own = self.own();
        let reread = |(key, paths): (&String, &Vec<String>)| {
            let setting = Setting::of_file(key, read(key, Path::new(paths.first()?)).ok()?);
            (own.values.get(key) != Some(&setting)).then(|| (key.clone(), setting))
        };
        own.flags.iter().filter(|(key, _)| is_reloaded(key)).filter_map(reread).collect()
    }

    /// Makes those files edits.
    pub fn edit_files(&self, files: Values) {
        let Memory { own, running, flags, .. } = &mut *self.memory.lock();
        for (key, setting) in files {
            if flags.get(&key) == own.flags.get(&key) {
                running.insert(key.clone(), setting.clone());
            }
            own.values.insert(key, setting);
        }
    }

    /// Takes note of the cluster's settings. False if the service needs a turn to apply them.
    pub fn follow(&self, cluster: &Values) -> bool {
        self.take_note(cluster, true)
    }

    /// The settings that this master offers to a cluster that has adopted none yet.
    pub fn offer(&self) -> Values {
        // Otherwise its flags would still be edits if it missed the adoption, and would undo later changes.
        let running = self.running();
        self.take_note(&running, false);
        running
    }

    fn take_note(&self, cluster: &Values, is_adopted: bool) -> bool {
        let memory = &mut *self.memory.lock();
        log_failure(self.update(memory, |state, own| {
            state.is_adopted = is_adopted;
            state.absorb(own, cluster);
        }));

        let is_current = memory.state.in_force(&memory.own, cluster) == memory.running;
        if is_current && memory.state.accepted != *cluster {
            log_failure(self.accept(memory, cluster.clone()));
        }
        is_current
    }

    /// Records settings that work, and deletes the files of earlier ones.
    fn accept(&self, memory: &mut Memory, values: Values) -> Result<()> {
        self.update(memory, |state, _| {
            state.accepted = values;
            state.candidate = None;
            state.failure = None;
        })?;
        for entry in fs::read_dir(&self.dir)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if name != FILE && memory.running.values().all(|setting| !setting.files.contains_key(&name)) {
                fs::remove_file(self.dir.join(name))?;
            }
        }
        Ok(())
    }

    /// Applies the cluster's settings in this service's turn. True if that takes a restart.
    pub(crate) fn apply(&self, cluster: &Values, timeout_seconds: u32) -> Result<bool> {
        let memory = &mut *self.memory.lock();
        let next = memory.state.in_force(&memory.own, cluster);
        let is_applied =
            |(key, setting): (&String, &Setting)| is_reloaded(key) || memory.running.get(key) == Some(setting);
        if memory.own.flags_for(&next, &self.dir)? == memory.flags && next.iter().all(is_applied) {
            write_files(&next, &self.dir)?;
            memory.running = next;
            return self.accept(memory, cluster.clone()).map(|()| false);
        }

        let candidate = Candidate { values: cluster.clone(), timeout_seconds, has_started: false };
        self.update(memory, |state, _| state.candidate = Some(candidate)).map(|()| true)
    }

    /// How long this process may take to become ready, if it runs with settings that are on trial.
    pub(crate) fn trial(&self) -> Option<Duration> {
        let memory = self.memory.lock();
        let candidate = memory.state.candidate.as_ref().filter(|candidate| candidate.has_started)?;
        Some(Duration::from_secs(candidate.timeout_seconds.into()))
    }

    /// The service has become ready with the settings on trial.
    pub(crate) fn pass_trial(&self) {
        let memory = &mut *self.memory.lock();
        if let Some(Candidate { values, .. }) = memory.state.candidate.clone() {
            log_failure(self.accept(memory, values));
        }
    }

    /// Records that the service takes this turn.
    pub(crate) fn begin_turn(&self, id: i64) -> Result<()> {
        self.update(&mut self.memory.lock(), |state, _| {
            state.turn = id;
            state.failure = None;
        })
    }

    /// Records that its turn has failed, and gives up the settings on trial. False if the disk does not have that.
    pub(crate) fn fail_turn(&self, why: &str) -> bool {
        let recorded = self.update(&mut self.memory.lock(), |state, _| {
            state.reject(why);
            state.failure = Some(why.to_owned());
        });
        let is_recorded = recorded.is_ok();
        log_failure(recorded);
        is_recorded
    }

    pub(crate) fn standing(&self) -> Standing {
        let Memory { state, own, .. } = &*self.memory.lock();
        let edited = Vec::from_iter(state.edits(own, &state.accepted).into_keys());
        Standing { turn: state.turn, failure: state.failure.clone(), edited, overridden: state.overridden() }
    }
}

/// A service goes on with the state in its memory.
fn log_failure(recorded: Result<()>) {
    if let Err(error) = recorded {
        tracing::warn!(error = format!("{error:#}"), "cannot record this service's settings");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "disable";

    fn values(word: &str) -> Values {
        changed(
            &Values::new(),
            &[(KEY.to_owned(), Setting::of_words(word.split_terminator(',').map(Into::into).collect()))].into(),
        )
    }

    /// A new process, whose own flag has this value. It returns the value that the process runs with.
    fn start(dir: &Path, scope: Scope, word: &str) -> (Keeper, String) {
        let values = values(word);
        let flags = values.iter().map(|(key, setting)| (key.clone(), setting.words.clone())).collect();
        let keeper = Keeper::new(dir);
        let mut flags = keeper.start(Own { scope, flags, values }).unwrap();
        (keeper, flags.remove(KEY).unwrap_or_default().concat())
    }

    /// A service that was started with `helm` has followed its cluster to `ingress`.
    fn changed_by_the_cluster(dir: &Path, scope: Scope) {
        let (keeper, _) = start(dir, scope, "helm");
        assert!(keeper.follow(&values("helm")) && !keeper.follow(&values("ingress")));
        assert!(keeper.apply(&values("ingress"), 9).unwrap());
        start(dir, scope, "helm").0.pass_trial();
    }

    #[test]
    fn an_unchanged_flag_follows_the_cluster_and_an_edited_one_leads() {
        let dir = tempfile::tempdir().unwrap();
        changed_by_the_cluster(dir.path(), Scope::Masters);
        assert_eq!(overridden(dir.path()), [KEY]);
        assert_eq!(inherited(dir.path(), KEY).unwrap(), "ingress");
        for (word, running) in [("helm", "ingress"), ("", "ingress"), ("gateway", "gateway")] {
            assert_eq!(start(dir.path(), Scope::Masters, word).1, running, "{word}");
        }

        let (keeper, _) = start(dir.path(), Scope::Masters, "gateway");
        assert_eq!(keeper.edits(&values("ingress")), values("gateway"));
        assert!(keeper.follow(&values("gateway")));
        assert_eq!(keeper.edits(&values("ingress")), Values::new(), "so it cannot undo a later change");
    }

    #[test]
    fn a_removed_flag_leaves_the_setting() {
        for scope in [Scope::Masters, Scope::Nodes] {
            let dir = tempfile::tempdir().unwrap();
            assert!(start(dir.path(), scope, "helm").0.follow(&values("helm")));

            let (keeper, word) = start(dir.path(), scope, "");
            assert_eq!(word, "helm");
            assert_eq!(keeper.edits(&values("helm")), Values::new());
        }
    }

    #[test]
    fn an_old_flag_that_returns_undoes_no_change() {
        let dir = tempfile::tempdir().unwrap();
        changed_by_the_cluster(dir.path(), Scope::Masters);
        assert!(start(dir.path(), Scope::Masters, "").0.follow(&values("ingress")));
        assert_eq!(start(dir.path(), Scope::Masters, "helm").1, "ingress");
    }

    #[test]
    fn a_removed_flag_resets_the_setting_before_the_adoption_or_without_a_file() {
        let dir = tempfile::tempdir().unwrap();
        start(dir.path(), Scope::Masters, "helm").0.offer();
        assert_eq!(start(dir.path(), Scope::Masters, "").1, "");

        assert!(start(dir.path(), Scope::Masters, "helm").0.follow(&values("helm")));
        let flags = Flags::from([("config".to_owned(), vec!["/dev/null".to_owned()])]);
        let keeper = Keeper::new(dir.path());
        keeper.start(Own { scope: Scope::Masters, flags, values: Values::new() }).unwrap();
        assert_eq!(keeper.running(), Values::new());
        assert!(keeper.follow(&values("helm")) && keeper.follow(&Values::new()));
        assert_eq!(keeper.edits(&values("helm")), Values::new(), "so it cannot undo a later change");
    }

    #[test]
    fn settings_on_trial_get_one_start() {
        let dir = tempfile::tempdir().unwrap();
        let (keeper, _) = start(dir.path(), Scope::Masters, "");
        assert!(keeper.apply(&values("helm"), 9).unwrap() && keeper.trial().is_none());

        let (keeper, word) = start(dir.path(), Scope::Masters, "");
        assert_eq!((word.as_str(), keeper.trial()), ("helm", Some(Duration::from_secs(9))));
        let (keeper, word) = start(dir.path(), Scope::Masters, "");
        assert_eq!((word.as_str(), keeper.trial()), ("", None));
        assert!(keeper.standing().failure.is_some());
    }

    #[test]
    fn a_file_that_is_reloaded_changes_without_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let key = "audit-policy-file";
        let policy = |text: &str| Values::from([(key.to_owned(), Setting::of_file(key, text.to_owned()))]);
        Keeper::new(dir.path()).inherit(&Own::default(), policy("old")).unwrap();

        let (keeper, _) = start(dir.path(), Scope::Masters, "");
        assert!(!keeper.follow(&policy("new")) && !keeper.apply(&policy("new"), 9).unwrap());
        assert_eq!(fs::read_to_string(dir.path().join(DIR).join(key)).unwrap(), "new");
        assert!(keeper.follow(&policy("new")));
    }

    #[test]
    fn format_38_opens() {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testing/fixtures/format-38");
        let state = Keeper::new(&dir).load().unwrap();
        assert_eq!((state.turn, state.overridden()), (700, vec!["backup-keep".to_owned()]));
        assert!(state.candidate.unwrap().values.contains_key("audit-policy-file"));
    }
}
