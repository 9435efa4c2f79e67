//! Reflection over the client API, for code that treats all calls and messages alike.
use prost_reflect::{DescriptorPool, MethodDescriptor};
use std::sync::LazyLock;

static DESCRIPTOR_POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(include_bytes!("../generated/client_api.bin").as_slice())
        .expect("codegen wrote a valid descriptor set")
});

pub fn methods() -> impl Iterator<Item = MethodDescriptor> {
    DESCRIPTOR_POOL.services().flat_map(|service| service.methods().collect::<Vec<_>>())
}

/// The name of a method, without its service.
pub fn static_name(method: &MethodDescriptor) -> &'static str {
    static METHODS: LazyLock<Vec<MethodDescriptor>> = LazyLock::new(|| methods().collect());
    METHODS.iter().find(|known| *known == method).map_or("", MethodDescriptor::name)
}

/// The path of a call, such as `/etcdserverpb.KV/Put`.
pub fn path(method: &MethodDescriptor) -> String {
    format!("/{}/{}", method.parent_service().full_name(), method.name())
}

/// Looks up a method. `service` includes the package.
pub fn method(service: &str, method: &str) -> Option<MethodDescriptor> {
    DESCRIPTOR_POOL.get_service_by_name(service)?.methods().find(|found| found.name() == method)
}
