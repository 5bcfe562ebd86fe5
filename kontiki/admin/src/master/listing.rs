//! `kontiki master list`.

use anyhow::Result;
use apimachinery::text::printable;
use kontiki_access::{
    connection::Connection,
    culprits::GroupReport,
    master_events::RoleChange,
    output::{OutputArgs, cell, counted},
    store_report::{MemberReport, Role},
    tolerance::Tolerance,
};
use kontiki_host::text::align;
use serde::Serialize;

const CHANGES_PRINTED: usize = 10;

/// Its JSON form is the output of `-o json`.
#[derive(Serialize)]
struct Listing {
    items: Vec<Row>,
    #[serde(flatten)]
    tolerance: Tolerance,
    /// `None` if the Events cannot be listed.
    changes: Option<Vec<RoleChange>>,
}

#[derive(Serialize)]
struct Row {
    name: String,
    role: &'static str,
    zone: Option<String>,
    address: String,
    id: String,
    problem: Option<String>,
}

impl Row {
    fn new(group: &GroupReport, member: &MemberReport) -> Self {
        let MemberReport { name, zone, address, id, .. } = member.clone();
        let role = match member.role {
            Role::Leader => "leader",
            _ if member.tie_breaker && member.voter => "tie-breaker",
            _ if member.tie_breaker => "spare tie-breaker",
            _ if member.voter => "voter",
            _ => "spare",
        };
        Self { name, role, zone, address, id, problem: group.problem(member) }
    }

    fn cells(&self) -> Vec<String> {
        let Self { name, role, zone, address, id, problem } = self;
        let state = problem.as_deref().map_or("ok", |problem| problem.trim_prefix(name.as_str()).trim_start());
        [name, *role, &cell(zone.as_ref()), address, id, state].map(str::to_owned).to_vec()
    }
}

pub(super) async fn run(connection: &Connection, output: OutputArgs) -> Result<String> {
    let group = connection.store_report().await?;
    let members = &group.store.members;
    let tolerance = Tolerance::of(members);
    let changes = if tolerance.may_fail.is_some() { RoleChange::recent(connection).await.ok() } else { None };

    let items = members.iter().map(|member| Row::new(&group, member)).collect();
    output.render(&Listing { items, tolerance, changes }, |listing| listing.text(members))
}

impl Listing {
    fn text(&self, members: &[MemberReport]) -> String {
        let mut rows = vec![["NAME", "ROLE", "ZONE", "ADDRESS", "ID", "STATE"].map(str::to_owned).to_vec()];
        rows.extend(self.items.iter().map(Row::cells));

        let quorum = match self.tolerance.may_fail {
            None => "lost; see `kontiki why`".to_owned(),
            Some(0) => "no voter may fail".to_owned(),
            Some(count) => format!("{} may fail at once", counted(count, "voter")),
        };
        let mut lines = vec![align(&rows), format!("Quorum: {quorum}")];
        lines.extend(Tolerance::about_zones(members).map(|zones| format!("Zones: {}", printable(&zones))));

        match self.changes.as_deref() {
            None => {
                lines.push("Changes: not known; they need a quorum, and `list` on the Events of kube-system".to_owned())
            }
            Some([]) => lines.push("Changes: none in the last hour".to_owned()),
            Some(changes) => {
                let latest = &changes[changes.len().saturating_sub(CHANGES_PRINTED)..];
                lines.push("Changes:".to_owned());
                lines.extend(latest.iter().map(|change| format!("  {}", change.line())));
            }
        }
        lines.join("\n")
    }
}
