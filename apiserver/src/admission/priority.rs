//! Priority: sets a pod's priority from its class, and allows at most one global default class.

use api::groups::scheduling::v1::priority_class::SYSTEM;
use apimachinery::{
    Object,
    view::{View as _, core::v1::Pod, scheduling::v1::PriorityClass},
};

use super::{Change, Operation};
use crate::{error::Result, registry::storage::object_of};

const GROUP: &str = "scheduling.k8s.io";
const CLASSES: &str = "priorityclasses";
const PREEMPTS: &str = "PreemptLowerPriority";

pub(super) async fn admit(change: &Change<'_>, object: &mut Object) -> Result<()> {
    if change.is("", "pods") && change.storage.resources().get(GROUP, CLASSES).is_some() {
        return match (change.operation, change.old) {
            (Operation::Create, _) => create(change, object).await,
            (_, Some(old)) => {
                // Who writes a pod without its priority means the one it has.
                let before = Pod::of(old).spec();
                let mut pod = Pod::edit(object);
                if let Some(priority) = before.priority() {
                    pod.spec().priority().set_default(priority);
                }
                if let Some(policy) = before.preemption_policy() {
                    pod.spec().preemption_policy().set_default(policy);
                }
                Ok(())
            }
            (_, None) => Ok(()),
        };
    }
    Ok(())
}

/// What a pod gets from its class.
struct Class {
    name: String,
    value: i64,
    preemption: String,
}

impl Class {
    fn read(class: PriorityClass<'_>) -> Self {
        let preemption = class.preemption_policy().unwrap_or(PREEMPTS).to_owned();
        Self { name: class.metadata().name().to_owned(), value: class.value(), preemption }
    }

    /// One of the system's, which a young cluster has before it is written down.
    fn of_system(name: &str) -> Option<Self> {
        let (name, value) = SYSTEM.iter().find(|(known, _)| *known == name)?;
        Some(Self { name: (*name).to_owned(), value: *value, preemption: PREEMPTS.to_owned() })
    }
}

async fn create(change: &Change<'_>, pod: &mut Object) -> Result<()> {
    let spec = Pod::of(&*pod).spec();
    let asked = spec.priority_class_name();
    let class = if asked.is_empty() {
        let nobodys = || Class { name: String::new(), value: 0, preemption: PREEMPTS.to_owned() };
        everybodys(change)?.unwrap_or_else(nobodys)
    } else if let Some(stored) = change.find(GROUP, CLASSES, "", asked).await? {
        Class::read(PriorityClass::of(&object_of(&stored, PriorityClass::TYPE)?))
    } else {
        let class = Class::of_system(asked);
        class.ok_or_else(|| change.forbidden(pod.name(), &format!("no PriorityClass with name {asked} was found")))?
    };
    let computed = "priority admission controller computed";
    if let Some(own) = spec.priority().filter(|own| *own != class.value) {
        let value = class.value;
        let why = format!(
            "the integer value of priority ({own}) must not be provided in pod spec; {computed} {value} from the given PriorityClass name"
        );
        return Err(change.forbidden(pod.name(), &why));
    }
    if let Some(own) = spec.preemption_policy().filter(|own| *own != class.preemption) {
        let policy = &class.preemption;
        let why = format!(
            "the string value of PreemptionPolicy ({own}) must not be provided in pod spec; {computed} {policy} from the given PriorityClass name"
        );
        return Err(change.forbidden(pod.name(), &why));
    }
    let mut pod = Pod::edit(pod);
    if !class.name.is_empty() {
        pod.spec().priority_class_name().set(class.name);
    }
    pod.spec().priority().set(class.value);
    pod.spec().preemption_policy().set(class.preemption);
    Ok(())
}

/// The class of pods that name none: of several the one with the lowest value.
fn everybodys(change: &Change<'_>) -> Result<Option<Class>> {
    let mut found: Option<Class> = None;
    for stored in change.storage.lookup_all(GROUP, CLASSES, "")? {
        // This runs for most new pods, and most classes lack the field.
        if std::str::from_utf8(stored.json()).is_ok_and(|json| !json.contains("\"globalDefault\"")) {
            continue;
        }
        let class = object_of(&stored, PriorityClass::TYPE)?;
        let class = PriorityClass::of(&class);
        if class.global_default() && found.as_ref().is_none_or(|found| class.value() < found.value) {
            found = Some(Class::read(class));
        }
    }
    Ok(found)
}

/// Refuses a second class that is everybody's.
pub(super) fn validate(change: &Change<'_>, class: &Object) -> Result<()> {
    if !change.is(GROUP, CLASSES) || !PriorityClass::like(class).global_default() {
        return Ok(());
    }
    let Some(Class { name: other, .. }) = everybodys(change)? else { return Ok(()) };
    if change.operation == Operation::Update && other == class.name() {
        return Ok(());
    }
    let why = format!("PriorityClass {other} has already been marked as default. Only one default can exist");
    Err(change.forbidden(class.name(), &why))
}
