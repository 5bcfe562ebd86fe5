//! `kontiki history` shows the revisions of an object.

use chaos_tests::Cluster;

pub(crate) fn the_history_of_a_deleted_object_shows_who_changed_what(cluster: &Cluster) {
    let kubectl = cluster.kubectl("kubectl");
    kubectl.ok("create configmap paint --from-literal=colour=blue");
    kubectl.ok(r#"patch configmap paint -p {"data":{"colour":"red"}}"#);
    kubectl.ok("delete configmap paint");

    let history = cluster.kontiki("history", &["configmap/paint"]);

    for part in ["by kubectl-patch", "-   colour: blue", "+   colour: red", ": deleted"] {
        assert!(history.contains(part), "{part}:\n{history}");
    }
}
