//! Clients of the gRPC services, for `etcdctl`, discovery and tests.
use crate::protocol::codec::{Codec, ErasedCodec, decode_response, erase};
use bytes::Bytes;
use detcd_proto::{detcdpb::*, etcdserverpb::*, healthpb::*, v3electionpb::*, v3lockpb::*};
use http::uri::PathAndQuery;
use std::error::Error;
use tonic::{
    IntoRequest, IntoStreamingRequest, Response, Status, Streaming,
    body::Body,
    client::{Grpc, GrpcService},
    codec::CompressionEncoding,
};

/// Defines a client for each service, with a function for each method.
macro_rules! clients {
    ($($client:ident $service:literal {
        $($kind:ident $name:ident $method:literal $request:ident => $response:ident;)*
    })*) => {
        $(
            #[derive(Clone, Debug)]
            pub struct $client<T>(Grpc<T>);

            impl<T> $client<T>
            where
                T: GrpcService<Body>,
                T::ResponseBody: hyper::body::Body<Data = Bytes> + Send + 'static,
                <T::ResponseBody as hyper::body::Body>::Error: Into<Box<dyn Error + Send + Sync>> + Send,
            {
                pub fn new(channel: T) -> Self {
                    Self(Grpc::new(channel))
                }

                pub fn send_compressed(self, encoding: CompressionEncoding) -> Self {
                    Self(self.0.send_compressed(encoding))
                }

                pub fn accept_compressed(self, encoding: CompressionEncoding) -> Self {
                    Self(self.0.accept_compressed(encoding))
                }

                /// Limits the size of a response, in bytes. The default is 4 MiB.
                pub fn max_decoding_message_size(self, bytes_max: usize) -> Self {
                    Self(self.0.max_decoding_message_size(bytes_max))
                }

                $(pub async fn $name(
                    &mut self,
                    request: request_type!($kind $request),
                ) -> Result<Response<response_type!($kind $response)>, Status> {
                    ready(&mut self.0).await?;
                    let path = PathAndQuery::from_static(concat!("/", $service, "/", $method));
                    call!($kind self.0, request, path)
                })*
            }
        )*

        #[cfg(test)]
        const METHODS: &[&str] = &[$($(
            concat!("/", $service, "/", $method, " ", stringify!($kind $name $request $response)),
        )*)*];
    };
}

macro_rules! request_type {
    (streaming $message:ident) => { impl IntoStreamingRequest<Message = $message> };
    ($kind:ident $message:ident) => { impl IntoRequest<$message> };
}

macro_rules! call {
    (unary $client:expr, $request:ident, $path:ident) => {
        decode_response($client.unary($request.into_request().map(erase), $path, ErasedCodec).await?)
    };
    (server_streaming $client:expr, $request:ident, $path:ident) => {
        $client.server_streaming($request.into_request(), $path, Codec::default()).await
    };
    (streaming $client:expr, $request:ident, $path:ident) => {
        $client.streaming($request.into_streaming_request(), $path, Codec::default()).await
    };
}

macro_rules! response_type {
    (unary $message:ident) => { $message };
    ($kind:ident $message:ident) => { Streaming<$message> };
}

async fn ready<T: GrpcService<Body>>(client: &mut Grpc<T>) -> Result<(), Status> {
    client.ready().await.map_err(|error| Status::unknown(format!("Service was not ready: {}", error.into())))
}

clients! {
    KvClient "etcdserverpb.KV" {
        unary range "Range" RangeRequest => RangeResponse;
        server_streaming range_stream "RangeStream" RangeRequest => RangeStreamResponse;
        unary put "Put" PutRequest => PutResponse;
        unary delete_range "DeleteRange" DeleteRangeRequest => DeleteRangeResponse;
        unary txn "Txn" TxnRequest => TxnResponse;
        unary compact "Compact" CompactionRequest => CompactionResponse;
    }

    WatchClient "etcdserverpb.Watch" {
        streaming watch "Watch" WatchRequest => WatchResponse;
    }

    LeaseClient "etcdserverpb.Lease" {
        unary lease_grant "LeaseGrant" LeaseGrantRequest => LeaseGrantResponse;
        unary lease_revoke "LeaseRevoke" LeaseRevokeRequest => LeaseRevokeResponse;
        streaming lease_keep_alive "LeaseKeepAlive" LeaseKeepAliveRequest => LeaseKeepAliveResponse;
        unary lease_time_to_live "LeaseTimeToLive" LeaseTimeToLiveRequest => LeaseTimeToLiveResponse;
        unary lease_leases "LeaseLeases" LeaseLeasesRequest => LeaseLeasesResponse;
    }

    ClusterClient "etcdserverpb.Cluster" {
        unary member_add "MemberAdd" MemberAddRequest => MemberAddResponse;
        unary member_remove "MemberRemove" MemberRemoveRequest => MemberRemoveResponse;
        unary member_update "MemberUpdate" MemberUpdateRequest => MemberUpdateResponse;
        unary member_list "MemberList" MemberListRequest => MemberListResponse;
        unary member_promote "MemberPromote" MemberPromoteRequest => MemberPromoteResponse;
    }

    MaintenanceClient "etcdserverpb.Maintenance" {
        unary alarm "Alarm" AlarmRequest => AlarmResponse;
        unary status "Status" StatusRequest => StatusResponse;
        unary defragment "Defragment" DefragmentRequest => DefragmentResponse;
        unary hash "Hash" HashRequest => HashResponse;
        unary hash_kv "HashKV" HashKvRequest => HashKvResponse;
        server_streaming snapshot "Snapshot" SnapshotRequest => SnapshotResponse;
        unary move_leader "MoveLeader" MoveLeaderRequest => MoveLeaderResponse;
        unary downgrade "Downgrade" DowngradeRequest => DowngradeResponse;
    }

    AuthClient "etcdserverpb.Auth" {
        unary auth_enable "AuthEnable" AuthEnableRequest => AuthEnableResponse;
        unary auth_disable "AuthDisable" AuthDisableRequest => AuthDisableResponse;
        unary auth_status "AuthStatus" AuthStatusRequest => AuthStatusResponse;
        unary authenticate "Authenticate" AuthenticateRequest => AuthenticateResponse;
        unary user_add "UserAdd" AuthUserAddRequest => AuthUserAddResponse;
        unary user_get "UserGet" AuthUserGetRequest => AuthUserGetResponse;
        unary user_list "UserList" AuthUserListRequest => AuthUserListResponse;
        unary user_delete "UserDelete" AuthUserDeleteRequest => AuthUserDeleteResponse;
        unary user_change_password "UserChangePassword" AuthUserChangePasswordRequest => AuthUserChangePasswordResponse;
        unary user_grant_role "UserGrantRole" AuthUserGrantRoleRequest => AuthUserGrantRoleResponse;
        unary user_revoke_role "UserRevokeRole" AuthUserRevokeRoleRequest => AuthUserRevokeRoleResponse;
        unary role_add "RoleAdd" AuthRoleAddRequest => AuthRoleAddResponse;
        unary role_get "RoleGet" AuthRoleGetRequest => AuthRoleGetResponse;
        unary role_list "RoleList" AuthRoleListRequest => AuthRoleListResponse;
        unary role_delete "RoleDelete" AuthRoleDeleteRequest => AuthRoleDeleteResponse;
        unary role_grant_permission "RoleGrantPermission" AuthRoleGrantPermissionRequest => AuthRoleGrantPermissionResponse;
        unary role_revoke_permission "RoleRevokePermission" AuthRoleRevokePermissionRequest => AuthRoleRevokePermissionResponse;
    }

    LockClient "v3lockpb.Lock" {
        unary lock "Lock" LockRequest => LockResponse;
        unary unlock "Unlock" UnlockRequest => UnlockResponse;
    }

    ElectionClient "v3electionpb.Election" {
        unary campaign "Campaign" CampaignRequest => CampaignResponse;
        unary proclaim "Proclaim" ProclaimRequest => ProclaimResponse;
        unary leader "Leader" LeaderRequest => LeaderResponse;
        server_streaming observe "Observe" LeaderRequest => LeaderResponse;
        unary resign "Resign" ResignRequest => ResignResponse;
    }

    LoadClient "detcdpb.Load" {
        unary top "Top" TopRequest => TopResponse;
        unary terminate "Terminate" TerminateRequest => TerminateResponse;
    }

    HealthClient "grpc.health.v1.Health" {
        unary check "Check" HealthCheckRequest => HealthCheckResponse;
        server_streaming watch "Watch" HealthCheckRequest => HealthCheckResponse;
        unary list "List" HealthListRequest => HealthListResponse;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::descriptors;

    #[test]
    fn the_clients_have_the_methods_and_messages_of_the_descriptors() {
        // Compare paths exactly, but names without case and underscores, in which Rust and protobuf differ.
        let normalized = |row: &str| {
            let (path, names) = row.split_once(' ').unwrap();
            let names = names.split_whitespace().map(|name| name.replace('_', "").to_lowercase());
            (path.to_string(), names.collect::<Vec<_>>())
        };
        let declared = descriptors::methods().map(|method| {
            let kind = match (method.is_client_streaming(), method.is_server_streaming()) {
                (false, false) => "unary",
                (false, true) => "server_streaming",
                (true, _) => "streaming",
            };
            let (path, input, output) = (descriptors::path(&method), method.input(), method.output());
            normalized(&format!("{path} {kind} {} {} {}", method.name(), input.name(), output.name()))
        });
        let mut declared: Vec<_> = declared.collect();
        let mut listed: Vec<_> = METHODS.iter().map(|row| normalized(row)).collect();
        declared.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, declared);
    }
}
