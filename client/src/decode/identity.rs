//! Reads what identifies an object, and stops there. A server writes it first, and the rest of a pod is twenty times as long.

use std::fmt;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserializer;
use serde::de::{DeserializeSeed, Error as _, IgnoredAny, MapAccess, Visitor};

/// Name, namespace, uid and resource version of an object, whatever else it holds.
pub fn identity(json: &[u8]) -> ObjectMeta {
    let mut found = ObjectMeta::default();
    let reader = Reader { found: &mut found, is_in_metadata: false };
    // An error is the only way to stop serde, so it says nothing about the object.
    reader.deserialize(&mut serde_json::Deserializer::from_slice(json)).ok();
    found
}

struct Reader<'a> {
    found: &'a mut ObjectMeta,
    is_in_metadata: bool,
}

impl<'de> DeserializeSeed<'de> for Reader<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Reader<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let Self { found, is_in_metadata } = self;
        while let Some(key) = map.next_key::<String>()? {
            match (is_in_metadata, key.as_str()) {
                (false, "metadata") => return map.next_value_seed(Reader { found, is_in_metadata: true }),
                (true, "name") => found.name = map.next_value()?,
                (true, "namespace") => found.namespace = map.next_value()?,
                (true, "uid") => found.uid = map.next_value()?,
                (true, "resourceVersion") => found.resource_version = map.next_value()?,
                _ => _ = map.next_value::<IgnoredAny>()?,
            }

            if [&found.name, &found.namespace, &found.uid, &found.resource_version].iter().all(|it| it.is_some()) {
                return Err(A::Error::custom("the rest is not needed"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_found_in_any_order_and_only_in_the_objects_own_metadata() {
        for (json, expected) in [
            (r#"{"metadata":{"resourceVersion":"7","name":"a","namespace":"n","uid":"u", not read"#, "a n u 7"),
            (r#"{"name":"x","spec":{"metadata":{"uid":"x"}},"metadata":{"labels":{"uid":"x"},"name":"a"}}"#, "a - - -"),
            (r#"{"metadata":{"uid":"u","name":"a","resourceVersion":"7"}, not read"#, "a - u 7"),
            ("[]", "- - - -"),
        ] {
            let ObjectMeta { name, namespace, uid, resource_version, .. } = identity(json.as_bytes());
            let found = [name, namespace, uid, resource_version].map(|it| it.unwrap_or_else(|| "-".to_owned()));
            assert_eq!(found.join(" "), expected);
        }
    }
}
