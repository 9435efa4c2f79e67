//! A client and the member's transport for it. It counts the usage that `top` must show.
use crate::api::rig::{Node, varied};
use detcd_core::ClientError;
use detcd_driver::{
    Caller,
    load::{CallGuard, Connection, Method},
};
use detcd_proto::detcdpb::Usage;
use futures_util::{FutureExt as _, future::select};
use std::{cell::RefCell, future::poll_fn, net::SocketAddr, pin::pin, rc::Rc};

pub struct Client {
    pub node: Node,
    /// An IP address, `unix`, or the name in a certificate.
    pub name: String,
    pub usage: RefCell<Usage>,
    pub caller: Caller,
    connections: RefCell<Vec<Option<Rc<Connection>>>>,
}

impl Client {
    pub fn new(node: &Node, name: &str, connections: usize) -> Client {
        let connections = RefCell::new(vec![None; connections]);
        Client {
            node: node.clone(),
            name: name.into(),
            usage: RefCell::default(),
            caller: Caller::default(),
            connections,
        }
    }

    pub fn disconnect(&self) {
        self.connections.borrow_mut().fill(None);
    }

    /// The connection of the next call. Calls use the connections in turn.
    fn connection(&self) -> Rc<Connection> {
        let mut connections = self.connections.borrow_mut();
        let at = self.usage.borrow().calls as usize % connections.len();
        connections[at].take_if(|connection| connection.terminated().now_or_never().is_some());
        let connect = || {
            let address = self.name.parse().ok().map(|ip| SocketAddr::new(ip, at as u16));
            let name = (address.is_none() && self.name != "unix").then(|| self.name.as_str().into());
            Rc::new(
                self.node.accept(varied("accept.address", address), varied("accept.certificate_name", name)),
            )
        };
        connections[at].get_or_insert_with(connect).clone()
    }

    /// Begins a call, and returns the node that charges requests to it.
    pub fn begin(&self, method: &'static str) -> Result<(Node, CallGuard), ClientError> {
        let connection = self.connection();
        varied("begin_call.connection", connection.address());
        let (caller, method) =
            (varied("begin_call.caller", &self.caller), varied("begin_call.method", method));
        self.usage.borrow_mut().calls += 1;
        let guard = self
            .node
            .begin_call(&connection, caller, Method::new(method))
            .inspect_err(|error| self.count_error(error))?;
        Ok((self.node.with_caller(caller.clone().with_call(guard.call().clone())), guard))
    }

    pub fn transfer(&self, guard: &CallGuard, bytes_in: u64, bytes_out: u64) {
        guard.call().count_received(bytes_in);
        guard.call().count_sent(bytes_out);
        let mut usage = self.usage.borrow_mut();
        usage.bytes_in += bytes_in;
        usage.bytes_out += bytes_out;
    }

    /// Runs a call until it returns, or an admin ends the call or its connection.
    pub async fn call<T>(
        &self,
        method: &'static str,
        serve: impl AsyncFnOnce(Node) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let connection = self.connection();
        let (node, guard) = self.begin(method)?;
        self.transfer(&guard, 30, 20);
        let closed = pin!(connection.terminated().map(|()| ClientError::Terminated));
        let ended =
            select(poll_fn(|cx| guard.poll_terminated(cx)), closed).map(|first| Err(first.factor_first().0));
        let result = select(ended, Box::pin(serve(node))).await.factor_first().0;
        result.inspect_err(|error| self.count_error(error))
    }

    fn count_error(&self, error: &ClientError) {
        self.usage.borrow_mut().refused += u64::from(*error == ClientError::Throttled);
    }
}
