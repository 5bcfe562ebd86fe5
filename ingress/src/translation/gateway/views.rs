//! Views of the parts of the Gateway API's objects that are kept as JSON, so that unknown fields survive a write.

use apimachinery::view::meta::v1::Condition;
use apimachinery::view::{Any, List};

/// The conditions of any status.
pub type Conditions<'a> = List<'a, Condition<'a>>;

apimachinery::view! {
    /// The status of a GatewayClass.
    pub struct ClassStatus, ClassStatusMut {
        "conditions" conditions: Conditions<'a>,
        "supportedFeatures" supported_features: Any<'a>,
    }

    /// The status of a Gateway or a ListenerSet.
    pub struct GatewayStatus, GatewayStatusMut {
        "addresses" addresses: Any<'a>,
        "attachedListenerSets" attached_listener_sets: Any<'a>,
        "conditions" conditions: Conditions<'a>,
        "listeners" listeners: List<'a, ListenerStatus<'a>>,
    }

    /// The status of one listener.
    pub struct ListenerStatus, ListenerStatusMut {
        "name" name: &'a str,
        "conditions" conditions: Conditions<'a>,
    }

    pub(super) struct RouteStatus, RouteStatusMut {
        "parents" parents: List<'a, ParentStatus<'a>>,
    }

    pub(super) struct ParentStatus, ParentStatusMut {
        "parentRef" parent_ref: Any<'a>,
        "controllerName" controller_name: &'a str,
        "conditions" conditions: Conditions<'a>,
    }

    pub(super) struct PolicyStatus, PolicyStatusMut {
        "ancestors" ancestors: List<'a, AncestorStatus<'a>>,
    }

    pub(super) struct AncestorStatus, AncestorStatusMut {
        "ancestorRef" ancestor_ref: Any<'a>,
        "controllerName" controller_name: &'a str,
        "conditions" conditions: Conditions<'a>,
    }

    /// The `method` of a GRPCRoute's match.
    pub(super) struct GrpcMethod, GrpcMethodMut {
        "type" type_: Option<&'a str>,
        "service" service: Option<&'a str>,
        "method" method: Option<&'a str>,
    }
}
