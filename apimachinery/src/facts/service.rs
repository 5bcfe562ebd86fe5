//! Who may connect to a Service's load balancer.

/// The predecessor of `spec.loadBalancerSourceRanges`.
pub const SOURCE_RANGES_ANNOTATION: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";

/// The source ranges in the field, or else those in the annotation. If there are none, everybody may connect.
pub fn source_ranges<'a>(field: impl IntoIterator<Item = &'a str>, annotation: Option<&'a str>) -> Vec<&'a str> {
    let ranges: Vec<&str> = field.into_iter().map(str::trim).collect();
    match annotation {
        Some(list) if ranges.is_empty() && !list.trim().is_empty() => list.split(',').map(str::trim).collect(),
        _ => ranges,
    }
}
