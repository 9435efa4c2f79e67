//! Sets. Each element is a key, so an addition is a plain put, and one range reads the whole set at one revision.

use detcd_jepsen_like::history::{Outcome, Request, Response};

use super::super::checkers::{Completion, Observations};
use super::{Client, Workload, prefix_range};

pub async fn work(mut client: Client, observations: Observations) {
    while !client.context.is_stopped() {
        client.pause().await;
        if client.rng.percent(60) {
            let (element, history, set) = observations.sets.element();
            let open = history.call(client.number, "add", &element.to_string());
            let key = format!("{}{set}/{element}", Workload::Set.prefix());
            history.ret(
                open,
                match client.send(Request::put(key, "")).await {
                    Some(Outcome::Ok(_)) => Completion::Ok(element.to_string()),
                    Some(Outcome::Unknown(_)) => Completion::Unknown,
                    Some(Outcome::Failed(_)) | None => Completion::Failed,
                },
            );
        } else if let Some(set) = observations.sets.newest() {
            let prefix = format!("{}{}/", Workload::Set.prefix(), set.number);
            let open = set.history.call(client.number, "read", "nil");
            set.history.ret(
                open,
                match client.send(prefix_range(&prefix)).await {
                    Some(Outcome::Ok(Response::Range(range))) => {
                        let element = |key: &[u8]| String::from_utf8_lossy(&key[prefix.len()..]).into_owned();
                        let elements: Vec<String> = range.kvs.iter().map(|kv| element(&kv.key)).collect();
                        Completion::Ok(format!("#{{{}}}", elements.join(" ")))
                    }
                    _ => Completion::Failed,
                },
            );
        }
    }
}
