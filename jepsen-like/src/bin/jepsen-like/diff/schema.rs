//! Descriptors of etcd's messages and services. Responses are compared by descriptor, so that no field is forgotten.

use bytes::Bytes;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, MethodDescriptor, Value};
use protox::Compiler;
use protox::file::{File, FileResolver};

use crate::etcd::path;

macro_rules! proto_files {
    ($($name:literal)*) => {
        &[$(($name, include_str!(concat!("../../../../../proto/proto/", $name)))),*]
    };
}

/// The .proto files of the client API, by import path.
const FILES: &[(&str, &str)] = proto_files![
    "authpb/auth.proto"
    "mvccpb/kv.proto"
    "etcdserverpb/rpc.proto"
    "v3lockpb/v3lock.proto"
    "v3electionpb/v3election.proto"
    "grpc/health/v1/health.proto"
];

struct Embedded;

impl FileResolver for Embedded {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        let found = FILES.iter().find(|(file, _)| *file == name);
        let (name, source) = found.ok_or_else(|| protox::Error::file_not_found(name))?;
        File::from_source(name, source)
    }
}

#[derive(Clone)]
pub struct Schema {
    pool: DescriptorPool,
}

impl Schema {
    pub fn new() -> Schema {
        let mut compiler = Compiler::with_file_resolver(Embedded);
        compiler.include_imports(true);
        for (name, _) in FILES {
            compiler.open_file(name).expect("the project's own .proto files compile");
        }
        Schema { pool: compiler.descriptor_pool() }
    }

    /// The method behind a path like `/etcdserverpb.KV/Range`, if there is one.
    pub fn method(&self, path: &str) -> Option<MethodDescriptor> {
        let (service, method) = path.strip_prefix('/')?.split_once('/')?;
        self.pool.get_service_by_name(service)?.methods().find(|candidate| candidate.name() == method)
    }

    pub fn watch_response(&self) -> MessageDescriptor {
        self.method(path::WATCH).expect("rpc.proto has the Watch service").output()
    }

    #[cfg(test)]
    pub fn paths(&self) -> Vec<String> {
        let methods = self.pool.services().flat_map(|service| service.methods().collect::<Vec<_>>());
        methods.map(|m| format!("/{}/{}", m.parent_service().full_name(), m.name())).collect()
    }

    pub fn decode(&self, kind: MessageDescriptor, bytes: Bytes) -> Result<DynamicMessage, String> {
        DynamicMessage::decode(kind, bytes).map_err(|error| error.to_string())
    }
}

/// Returns only fields that are set, since access through `get_field_by_name_mut` would set them.
pub fn field_mut<'m>(message: &'m mut DynamicMessage, name: &str) -> Option<&'m mut Value> {
    if message.has_field_by_name(name) { message.get_field_by_name_mut(name) } else { None }
}

/// Visits the scalar values of a message, at any depth.
pub fn each_value(message: &mut DynamicMessage, visit: &mut dyn FnMut(&mut Value)) {
    fn descend(value: &mut Value, visit: &mut dyn FnMut(&mut Value)) {
        match value {
            Value::Message(message) => each_value(message, visit),
            Value::List(values) => values.iter_mut().for_each(|value| descend(value, visit)),
            value => visit(value),
        }
    }
    message.fields_mut().for_each(|(_, value)| descend(value, visit));
}
