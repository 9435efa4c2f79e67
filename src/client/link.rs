//! The services behind one connection.

use detcd_runtime_tokio::api::grpc::clients::AuthClient;
use detcd_runtime_tokio::api::grpc::clients::ClusterClient;
use detcd_runtime_tokio::api::grpc::clients::ElectionClient;
use detcd_runtime_tokio::api::grpc::clients::KvClient;
use detcd_runtime_tokio::api::grpc::clients::LeaseClient;
use detcd_runtime_tokio::api::grpc::clients::LoadClient;
use detcd_runtime_tokio::api::grpc::clients::LockClient;
use detcd_runtime_tokio::api::grpc::clients::MaintenanceClient;
use detcd_runtime_tokio::api::grpc::clients::WatchClient;
use tonic::transport::Channel;

/// Makes the gRPC clients of one connection. `response_limit`: the maximum size of a response in bytes.
pub struct Link {
    channel: Channel,
    response_limit: usize,
}

impl Link {
    pub fn new(channel: Channel, response_limit: usize) -> Link {
        Link { channel, response_limit }
    }

    pub fn kv(self) -> KvClient<Channel> {
        KvClient::new(self.channel).max_decoding_message_size(self.response_limit)
    }

    pub fn lease(self) -> LeaseClient<Channel> {
        LeaseClient::new(self.channel).max_decoding_message_size(self.response_limit)
    }

    pub fn watch(self) -> WatchClient<Channel> {
        WatchClient::new(self.channel).max_decoding_message_size(self.response_limit)
    }

    pub fn cluster(self) -> ClusterClient<Channel> {
        ClusterClient::new(self.channel).max_decoding_message_size(self.response_limit)
    }

    pub fn maintenance(self) -> MaintenanceClient<Channel> {
        MaintenanceClient::new(self.channel).max_decoding_message_size(self.response_limit)
    }

    pub fn load(self) -> LoadClient<Channel> {
        LoadClient::new(self.channel).max_decoding_message_size(self.response_limit)
    }

    pub fn lock(self) -> LockClient<Channel> {
        LockClient::new(self.channel).max_decoding_message_size(self.response_limit)
    }

    pub fn election(self) -> ElectionClient<Channel> {
        ElectionClient::new(self.channel).max_decoding_message_size(self.response_limit)
    }

    pub fn auth(self) -> AuthClient<Channel> {
        AuthClient::new(self.channel).max_decoding_message_size(self.response_limit)
    }
}
