//! The former paths of the gRPC clients, which are in [`crate::grpc::clients`].
macro_rules! former_paths {
    ($($package:ident { $($module:ident::$client:ident),* })*) => {$(
        pub mod $package {$(
            pub mod $module {
                pub use crate::grpc::clients::$client;
            }
        )*}
    )*};
}

former_paths! {
    etcdserverpb {
        auth_client::AuthClient, cluster_client::ClusterClient, kv_client::KvClient, lease_client::LeaseClient,
        maintenance_client::MaintenanceClient, watch_client::WatchClient
    }
    healthpb { health_client::HealthClient }
    v3electionpb { election_client::ElectionClient }
    v3lockpb { lock_client::LockClient }
}
