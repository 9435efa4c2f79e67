//! Sends requests to pods, for the pods themselves and for `etcdutl pods`.
use detcd_driver::startup::BootstrapRole;
use detcd_pods::{Member, Pods, Request, State, Status, UrlTemplate};
use detcd_runtime_tokio::peer::{self, Dialer};
use std::time::Duration;
use tokio::task::JoinSet;

const POLL_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub struct Client {
    pub urls: UrlTemplate,
    pub dialer: Dialer,
}

impl Client {
    /// Omits the pods that do not respond.
    pub async fn poll(&self, ordinals: impl Iterator<Item = u8>, request: Request) -> Pods {
        let call = |ordinal| {
            let client = self.clone();
            async move { Some((ordinal, client.call(ordinal, request, &[], POLL_TIMEOUT).await.ok()?)) }
        };
        ordinals.map(call).collect::<JoinSet<_>>().join_all().await.into_iter().flatten().collect()
    }

    pub async fn call(
        &self,
        ordinal: u8,
        request: Request,
        payload: &[u8],
        wait_max: Duration,
    ) -> Result<Status, String> {
        let (url, line) =
            (self.urls.url(ordinal), serde_json::to_vec(&request).expect("a request has plain fields"));
        let body = [&line[..], b"\n", payload].concat().into();
        if let Some(json) = peer::pods::call(&url, body, &self.dialer, wait_max).await? {
            return serde_json::from_slice(&json).map_err(|error| error.to_string());
        }
        let remote =
            peer::member_list(&url, BootstrapRole::Founder, &self.dialer).await.ok_or("no member list")?;
        let state = State::Unmanaged { members: self.members(&remote.members) };
        Ok(Status { state, generation: 0, wanted_generation: 0, waits_for: None })
    }

    pub fn members(&self, members: &[detcd_core::Member]) -> Vec<Member> {
        let member = |member: &detcd_core::Member| Member {
            id: member.id.0,
            ordinal: self.urls.ordinal(&member.peer_urls),
            is_learner: member.is_learner,
        };
        members.iter().map(member).collect()
    }
}
