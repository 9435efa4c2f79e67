//! The sink for the simulator's extra empty turn. Panics on any output, since the previous turn should have sent it.
use detcd_core::watch::{
    DeferredEncoding, ResponseSink, SharedReply, StreamCloseReason, StreamId, UnencodedEvents,
};
use detcd_proto::etcdserverpb::WatchResponse;
use std::sync::Arc;

pub struct PanicSink;

impl ResponseSink for PanicSink {
    fn defer_encoding(&mut self, draft: UnencodedEvents) -> Arc<dyn DeferredEncoding> {
        // Not simulated: any call; a correct hub emits nothing in an empty turn.
        panic!("left for the next input: {draft:?}")
    }

    fn try_send_events(&mut self, _: StreamId, reply: SharedReply) -> Result<(), SharedReply> {
        // Not simulated: any call; a correct hub emits nothing in an empty turn.
        panic!("left for the next input: {reply:?}")
    }

    fn send_control(&mut self, _: StreamId, response: WatchResponse) {
        // Not simulated: any call; a correct hub emits nothing in an empty turn.
        panic!("left for the next input: {response:?}")
    }

    fn close_stream(&mut self, _: StreamId, end: StreamCloseReason) {
        // Not simulated: any call; a correct hub emits nothing in an empty turn.
        panic!("left for the next input: {end:?}")
    }
}
