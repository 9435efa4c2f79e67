//! Sends requests to pods, for the pods themselves and for the jobs.
use crate::{Member, Network, Pods, Reply, Request, State, Status, UrlTemplate};
use futures_util::future::join_all;

const POLL_TIMEOUT_MS: u64 = 2_000;

pub struct Client<N> {
    pub urls: UrlTemplate,
    pub network: N,
}

impl<N: Network> Client<N> {
    /// Omits the pods that do not respond.
    pub async fn poll(&self, ordinals: Vec<u8>, request: Request) -> Pods {
        let call = |ordinal| async move {
            Some((ordinal, self.call(ordinal, request, &[], POLL_TIMEOUT_MS).await.ok()?))
        };
        join_all(ordinals.into_iter().map(call)).await.into_iter().flatten().collect()
    }

    pub async fn call(
        &self,
        ordinal: u8,
        request: Request,
        payload: &[u8],
        wait_ms: u64,
    ) -> Result<Status, String> {
        let line = serde_json::to_vec(&request).expect("a request has plain fields");
        match self
            .network
            .post(&self.urls.url(ordinal), [&line[..], b"\n", payload].concat().into(), wait_ms)
            .await?
        {
            Reply::Json(json) => serde_json::from_slice(&json).map_err(|error| error.to_string()),
            Reply::Unmanaged(members) => Ok(Status {
                state: State::Unmanaged { members: self.members(&members) },
                ..Status::default()
            }),
        }
    }

    pub(crate) fn members(&self, members: &[detcd_core::Member]) -> Vec<Member> {
        let member = |member: &detcd_core::Member| Member {
            id: member.id.0,
            ordinal: self.urls.ordinal(&member.peer_urls),
            is_learner: member.is_learner,
        };
        members.iter().map(member).collect()
    }
}
