//! The gRPC codec. It allocates the needed size once, whereas tonic's codec reserves 8 KiB twice per call and
//! repeatedly copies large responses as they grow.
use bytes::{Buf as _, Bytes};
use prost::Message;
use std::marker::PhantomData;
use tonic::{
    Response, Status,
    codec::{BufferSettings, DecodeBuf, EncodeBuf},
};

/// Initial buffer size in bytes. Most requests and responses fit, with gRPC's five-byte header.
const INITIAL_BUFFER_BYTES: usize = 512;
/// A stream of messages is flushed in chunks of about this many bytes.
const FLUSH_THRESHOLD_BYTES: usize = 32 * 1024;

/// Encodes `T` and decodes `U`.
#[derive(Clone, Copy, Debug)]
pub struct Codec<T, U>(PhantomData<fn(T) -> U>);

impl<T, U> Default for Codec<T, U> {
    fn default() -> Codec<T, U> {
        Codec(PhantomData)
    }
}

fn buffer_settings() -> BufferSettings {
    BufferSettings::new(INITIAL_BUFFER_BYTES, FLUSH_THRESHOLD_BYTES)
}

impl<T, U> tonic::codec::Codec for Codec<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = Encoder<T>;
    type Decoder = Decoder<U>;

    fn encoder(&mut self) -> Encoder<T> {
        Encoder(PhantomData)
    }

    fn decoder(&mut self) -> Decoder<U> {
        Decoder(PhantomData)
    }
}

pub struct Encoder<T>(PhantomData<fn(T)>);

impl<T: Message> tonic::codec::Encoder for Encoder<T> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, item: T, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        item.encode_into(buffer);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffer_settings()
    }
}

pub struct Decoder<U>(PhantomData<fn() -> U>);

impl<U: Message + Default> tonic::codec::Decoder for Decoder<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        decode(buffer.copy_to_bytes(buffer.remaining())).map(Some)
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffer_settings()
    }
}

pub fn decode<U: Message + Default>(message: Bytes) -> Result<U, Status> {
    U::decode(message).map_err(|error| Status::internal(error.to_string()))
}

pub fn decode_response<U: Message + Default>(response: Response<Bytes>) -> Result<Response<U>, Status> {
    let (metadata, message, extensions) = response.into_parts();
    Ok(Response::from_parts(metadata, decode(message)?, extensions))
}

/// A message to send. Unlike [`Message`], it can be encoded as a trait object.
pub trait Outgoing: Send + Sync {
    fn encode_into(&self, buffer: &mut EncodeBuf<'_>);
}

impl<T: Message> Outgoing for T {
    fn encode_into(&self, buffer: &mut EncodeBuf<'_>) {
        buffer.reserve(self.encoded_len());
        self.encode_raw(buffer);
    }
}

pub type AnyMessage = Box<dyn Outgoing>;

pub fn erase(message: impl Message + 'static) -> AnyMessage {
    Box::new(message)
}

/// Encodes any message, and leaves decoding to the caller. With it, tonic's code for unary calls is compiled once, and
/// not for each method.
pub struct ErasedCodec;

impl tonic::codec::Codec for ErasedCodec {
    type Encode = AnyMessage;
    type Decode = Bytes;
    type Encoder = ErasedCodec;
    type Decoder = ErasedCodec;

    fn encoder(&mut self) -> ErasedCodec {
        ErasedCodec
    }

    fn decoder(&mut self) -> ErasedCodec {
        ErasedCodec
    }
}

impl tonic::codec::Encoder for ErasedCodec {
    type Item = AnyMessage;
    type Error = Status;

    fn encode(&mut self, item: AnyMessage, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        (*item).encode_into(buffer);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffer_settings()
    }
}

impl tonic::codec::Decoder for ErasedCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffer_settings()
    }
}
