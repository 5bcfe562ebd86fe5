//! What an operator chose for HelmCharts.

/// How the Jobs of HelmCharts run.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The image of a chart that names none. It needs `sh`, `cat`, `cut`, `sed` and `helm`.
    pub job_image: String,
    /// The namespaces whose charts run as `cluster-admin`; `*` is all. The others get `edit` in their own namespace.
    pub admin_namespaces: Vec<String>,
}
