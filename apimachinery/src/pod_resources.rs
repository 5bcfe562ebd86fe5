//! A pod's effective resource requests and limits, taking init containers and sidecars into account.

/// The most that a pod needs at any moment: all containers that run beside each other once it is initialized, or an init container
/// beside the sidecars before it, whatever is more (KEP-753). Of each init container `init` also says whether it is a sidecar.
pub fn at_most<T: Clone + Default>(
    init: impl IntoIterator<Item = (bool, T)>,
    containers: impl IntoIterator<Item = T>,
    add: impl Fn(&mut T, &T),
    raise: impl Fn(&mut T, &T),
) -> T {
    let (mut beside, mut initializing) = (T::default(), T::default());
    for (is_sidecar, own) in init {
        let mut together = beside.clone();
        add(&mut together, &own);
        raise(&mut initializing, &together);
        if is_sidecar {
            beside = together;
        }
    }
    containers.into_iter().for_each(|own| add(&mut beside, &own));
    raise(&mut beside, &initializing);
    beside
}

/// A pod's quality-of-service class, which decides how soon it is killed when its node runs out of resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Qos {
    /// Every request equals its limit.
    Guaranteed,
    /// Something is requested or limited.
    Burstable,
    /// Nothing is requested or limited.
    BestEffort,
}

impl Qos {
    /// The class for the (request, limit) pairs of CPU and memory: of each container, or of the pod if it has its own.
    /// `T::default()` stands for zero or absent; a missing request is first defaulted to its limit.
    pub fn of<T: Default + PartialEq>(pairs: impl IntoIterator<Item = (T, T)>) -> Self {
        let (none, mut any, mut fixed) = (T::default(), false, true);
        for (request, limit) in pairs {
            any |= request != none || limit != none;
            fixed &= limit != none && request == limit;
        }
        match (any, fixed) {
            (false, _) => Self::BestEffort,
            (true, true) => Self::Guaranteed,
            (true, false) => Self::Burstable,
        }
    }

    /// As in `status.qosClass`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Guaranteed => "Guaranteed",
            Self::Burstable => "Burstable",
            Self::BestEffort => "BestEffort",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_class_follows_from_requests_and_limits() {
        assert_eq!(Qos::of([(0, 0), (0, 0)]), Qos::BestEffort);
        assert_eq!(Qos::of([(1, 1), (2, 2)]), Qos::Guaranteed);
        assert_eq!(Qos::of([(1, 1), (0, 0)]), Qos::Burstable);
        assert_eq!(Qos::of([(0, 1), (2, 2)]), Qos::Burstable, "a request of zero is not a missing one");
    }

    #[test]
    fn a_pod_needs_what_it_needs_at_its_hungriest() {
        let (sidecar, init) = (|own| (true, own), |own| (false, own));
        for (before, expected) in [
            (vec![], 2),
            (vec![init(3)], 3),
            (vec![init(1), init(1)], 2),
            (vec![sidecar(1)], 3),
            (vec![sidecar(1), init(3)], 4),
            (vec![init(3), sidecar(1)], 3),
            (vec![sidecar(1), init(3), sidecar(2)], 5),
        ] {
            let add = |all: &mut u64, more: &u64| *all += more;
            let raise = |all: &mut u64, other: &u64| *all = (*all).max(*other);
            assert_eq!(at_most(before.clone(), [1, 1], add, raise), expected, "{before:?}");
        }
    }
}
