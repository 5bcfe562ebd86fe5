//! One cut of `kontiki chaos`. All of them, and bugs planted under them, are in `tests/slow`.

use chaos_tests::{Cluster, chaos::is_whole, command::run};

use crate::program;

#[test]
fn users_do_not_notice_a_leader_that_hears_the_other_masters_and_is_not_heard() {
    let cluster = Cluster::up(program(), &["--workers", "1"]);
    let cut = ["--faults", "cut-masters-out", "--victim", "leader"];
    let said = run(cluster.chaos(&["run", "--seed", "1", "--for", "15s", "--interval", "100ms"]).args(cut));

    eprintln!("{}", said.out);
    assert!(said.success, "{}", said.all());
    for shown in [", the leader\n", "all clients preferred it; ", "; first write after ", "a new Service works after "]
    {
        assert!(said.out.contains(shown), "{shown}: {}", said.all());
    }
    is_whole(&cluster);
}
