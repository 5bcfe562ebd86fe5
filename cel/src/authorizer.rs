//! How the `authorizer` variable reaches the API server's authorizer.

/// Decides access. [`Activation::authorizer`](crate::Activation::authorizer) supplies it.
pub trait Authorizer {
    /// Decides one check.
    fn check(&self, check: &Check) -> Decision;
}

/// One question for an [`Authorizer`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Check {
    /// The namespace and name of the service account to check; `None` for the user of the request.
    pub service_account: Option<(String, String)>,
    /// The verb.
    pub verb: String,
    /// The path of a non-resource request. If it is set, the fields below are empty.
    pub path: Option<String>,
    /// The API group.
    pub group: String,
    /// The resource.
    pub resource: String,
    /// The subresource.
    pub subresource: String,
    /// The namespace.
    pub namespace: String,
    /// The object's name.
    pub name: String,
    /// The field selector, as written.
    pub field_selector: String,
    /// The label selector, as written.
    pub label_selector: String,
}

/// The result of a [`Check`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// Whether access is allowed.
    pub allowed: bool,
    /// The authorizer's reason.
    pub reason: String,
    /// The authorizer's error, if it failed.
    pub error: Option<String>,
}
