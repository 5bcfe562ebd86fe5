//! The typed changes of one resource, from a [`Source`].
//!
//! Objects are decoded one by one. One that cannot be read is reported and skipped; the watch goes on after it.

use apimachinery::stored::StoredObject;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;

use crate::{HttpSource, Resource, Selection, Source, SourceEvent, decode};

/// What a consumer learns.
#[derive(Debug)]
pub enum Change<K> {
    /// Everything that exists now; what is missing from it is gone.
    Reset(Vec<K>),
    /// Created or changed.
    Applied(K),
    /// Gone, with its last state; if that cannot be read, with a placeholder that has only its identity.
    Deleted(K),
}

/// A kind that can be followed.
pub trait Watched: k8s_openapi::Resource + DeserializeOwned + Send + 'static {}

impl<K: k8s_openapi::Resource + DeserializeOwned + Send + 'static> Watched for K {}

/// Feeds `changes` with all objects of a kind until its receiver is dropped. One that cannot be read is missing from a `Reset`.
pub async fn follow<K: Watched>(source: impl Source, changes: mpsc::Sender<Change<K>>) {
    feed(source, all::<K>(), decode, changes).await;
}

/// As [`follow`], for the objects with these fields. One that cannot be read is in a `Reset` as a placeholder, so that it is not
/// taken for deleted.
pub async fn follow_with_placeholders<K: Watched>(
    source: impl Source,
    fields: String,
    changes: mpsc::Sender<Change<K>>,
) {
    feed(source, all::<K>().with_fields(fields), decode_or_placeholder, changes).await;
}

/// [`follow_with_placeholders`] for pods. It is boxed so that it is compiled here, like the [decoders](crate::decoders).
#[inline(never)]
pub fn follow_pods(source: HttpSource, fields: String, changes: mpsc::Sender<Change<Pod>>) -> BoxFuture<'static, ()> {
    Box::pin(follow_with_placeholders(source, fields, changes))
}

fn all<K: Watched>() -> Selection {
    Selection::all(Resource::new(K::GROUP, K::VERSION, K::URL_PATH_SEGMENT))
}

async fn feed<K: Watched>(
    source: impl Source,
    selection: Selection,
    listed: fn(&StoredObject) -> Option<K>,
    changes: mpsc::Sender<Change<K>>,
) {
    let mut events = source.list_and_watch(selection).take_until(Box::pin(changes.closed()));
    while let Some(event) = events.next().await {
        let change = match event {
            SourceEvent::Reset(objects, _) => {
                Some(Change::Reset(objects.into_iter().filter_map(|it| listed(&it)).collect()))
            }
            SourceEvent::Applied(object) => decode(&object).map(Change::Applied),
            SourceEvent::Deleted(object, _) => decode_or_placeholder(&object).map(Change::Deleted),
            SourceEvent::Bookmark(_) => None,
        };
        if let Some(change) = change
            && changes.send(change).await.is_err()
        {
            return;
        }
    }
}

/// The typed form; a failure has been reported.
fn decode<K: Watched>(object: &StoredObject) -> Option<K> {
    decode::decode_as(K::API_VERSION, K::KIND, &object.json_with_revision()).ok()
}

/// A placeholder has nothing but the name, namespace, uid and resource version.
fn decode_or_placeholder<K: Watched>(object: &StoredObject) -> Option<K> {
    decode(object).or_else(|| {
        let metadata = decode::identity(&object.json_with_revision());
        crate::decoders::from_value(&serde_json::json!({ "metadata": metadata })).ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::VecDeque;
    use std::sync::{Arc, Mutex};
    use std::time::Duration;

    use http::{Request, Response};
    use k8s_openapi::api::core::v1::{Node, Service};
    use kube::client::Body;

    /// An API that answers each request with the next canned response and keeps the query strings.
    fn scripted(answers: &[(u16, &str)]) -> (HttpSource, Arc<Mutex<Vec<String>>>) {
        let asked = Arc::new(Mutex::new(Vec::new()));
        let log = asked.clone();
        let answers: VecDeque<(u16, String)> = answers.iter().map(|(code, text)| (*code, (*text).to_owned())).collect();
        let answers = Arc::new(Mutex::new(answers));
        let service = tower::service_fn(move |request: Request<Body>| {
            log.lock().unwrap().push(request.uri().query().unwrap_or_default().to_owned());
            let next = answers.lock().unwrap().pop_front();
            async move {
                match next {
                    Some((code, text)) => {
                        Ok(Response::builder().status(code).body(Body::from(text.into_bytes())).unwrap())
                    }
                    None => std::future::pending::<Result<_, std::io::Error>>().await,
                }
            }
        });
        (HttpSource::new(kube::Client::new(service, "default")), asked)
    }

    const LIST: &str = r#"{"kind":"NodeList","apiVersion":"v1","metadata":{"resourceVersion":"5"},"items":[{"metadata":{"name":"a","resourceVersion":"5"}}]}"#;
    const ADDED: &str =
        r#"{"type":"ADDED","object":{"kind":"Node","apiVersion":"v1","metadata":{"name":"b","resourceVersion":"7"}}}"#;
    const GONE: &str =
        r#"{"kind":"Status","apiVersion":"v1","status":"Failure","message":"too old","reason":"Expired","code":410}"#;

    #[tokio::test]
    async fn resumes_where_it_stopped_and_lists_again_when_too_old() {
        let (client, asked) =
            scripted(&[(200, LIST), (200, &format!("{ADDED}\n")), (500, "oops"), (410, GONE), (200, LIST)]);
        let (sender, mut changes) = mpsc::channel(16);
        let task = tokio::task::spawn(follow_with_placeholders::<Node>(client, "metadata.name=a".to_owned(), sender));
        assert!(matches!(changes.recv().await, Some(Change::Reset(nodes)) if nodes.len() == 1));
        assert!(
            matches!(changes.recv().await, Some(Change::Applied(node)) if node.metadata.name.as_deref() == Some("b"))
        );
        assert!(matches!(changes.recv().await, Some(Change::Reset(_))));
        task.abort();
        let asked = asked.lock().unwrap();
        assert!(asked[1].contains("resourceVersion=5") && asked[1].contains("metadata.name"), "{asked:?}");
        assert!(asked[2].contains("resourceVersion=7") && asked[3].contains("resourceVersion=7"), "{asked:?}");
    }

    fn event(kind: &str, name: &str, revision: u32, rest: &str) -> String {
        let metadata = format!(r#"{{"name":"{name}","namespace":"a","uid":"{name}","resourceVersion":"{revision}"}}"#);
        format!(r#"{{"type":"{kind}","object":{{"metadata":{metadata},{rest}}}}}"#) + "\n"
    }

    #[tokio::test]
    async fn a_watch_goes_on_past_odd_and_unreadable_objects() {
        let (odd, unreadable) = (r#""status":{"conditions":[{"lastTransitionTime":null}]}"#, r#""spec":{"ports":1}"#);
        let events = [
            event("ADDED", "odd", 6, odd),
            event("ADDED", "bad", 7, unreadable),
            event("ADDED", "good", 8, r#""spec":{}"#),
            event("DELETED", "bad", 9, unreadable),
            event("ADDED", "last", 10, unreadable),
        ];
        let metadata = r#""metadata":{"name":"listed","resourceVersion":"5"}"#;
        let list = format!(r#"{{{metadata},"items":[{{{metadata},{odd}}},{{{metadata},{unreadable}}}]}}"#);
        let (client, asked) = scripted(&[(200, &list), (200, &events.concat()), (410, GONE), (200, &list)]);
        let (sender, mut changes) = mpsc::channel(16);
        let task = tokio::task::spawn(follow::<Service>(client, sender));
        let mut seen = Vec::new();
        while seen.len() < 5 {
            seen.push(match tokio::time::timeout(Duration::from_secs(60), changes.recv()).await.unwrap().unwrap() {
                Change::Reset(services) => services.len().to_string(),
                Change::Applied(service) => format!("+{}", service.metadata.name.unwrap()),
                Change::Deleted(service) => format!("-{}", service.metadata.name.unwrap()),
            });
        }
        task.abort();
        assert_eq!(seen, ["1", "+odd", "+good", "-bad", "1"]);
        assert!(asked.lock().unwrap()[2].contains("resourceVersion=10"));
        assert!(decode::metrics_text().contains("kontiki_unreadable_objects_total{kind=\"Service\"} 4\n"));
    }

    #[tokio::test]
    async fn an_unreadable_pod_stays_in_the_list_as_a_placeholder() {
        let list = r#"{"metadata":{"resourceVersion":"5"},"items":[{"metadata":{"name":"a","uid":"u","resourceVersion":"5"},"spec":{"containers":1}}]}"#;
        let (client, _) = scripted(&[(200, list)]);
        let (sender, mut changes) = mpsc::channel(16);
        let task = tokio::task::spawn(follow_with_placeholders::<Pod>(client, String::new(), sender));
        let Some(Change::Reset(pods)) = changes.recv().await else { panic!("a list comes first") };
        task.abort();
        assert!(matches!(pods.as_slice(), [pod] if pod.spec.is_none() && pod.metadata.uid.as_deref() == Some("u")));
    }
}
