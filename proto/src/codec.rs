//! The codec of all gRPC calls: prost's, but it leaves large messages to `splice` and `gather`, and reserves the size
//! of others before it encodes them. A buffer that grows as it fills would copy the records once more.

use std::marker::PhantomData;

use bytes::{Buf, BufMut};
use prost::Message;
use tonic::Status;
use tonic::codec::{self, BufferSettings, DecodeBuf, EncodeBuf};

use crate::{gather, splice};

/// The first size of a call's buffer; tonic's default.
const BUFFER_BYTES: usize = 8 * 1024;

pub struct Codec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for Codec<T, U> {
    fn default() -> Self {
        Codec(PhantomData)
    }
}

impl<T: Message + 'static, U: Message + Default + 'static> codec::Codec for Codec<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = MessageEncoder<T>;
    type Decoder = MessageDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        MessageEncoder(PhantomData)
    }

    fn decoder(&mut self) -> Self::Decoder {
        MessageDecoder(PhantomData)
    }
}

pub struct MessageEncoder<T>(PhantomData<T>);

impl<T: Message> codec::Encoder for MessageEncoder<T> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, message: T, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        let size = message.encoded_len();
        if splice::stash_if_large(&message, size) {
            buffer.put_slice(&splice::PLACEHOLDER);
            return Ok(());
        }
        buffer.reserve(size);
        // A slice takes a byte with one store, where the buffer makes a call. `encode` would compute the size again.
        // SAFETY: `encode_raw` only writes initialised bytes, and reads none.
        let mut space = unsafe { buffer.chunk_mut()[..size].as_uninit_slice_mut() };
        message.encode_raw(&mut space);
        assert!(space.is_empty(), "a message is smaller than {size} bytes");
        // SAFETY: all these bytes were just written.
        unsafe { buffer.advance_mut(size) };
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, splice::YIELD_BYTES)
    }
}

pub struct MessageDecoder<U>(PhantomData<U>);

impl<U: Message + Default> codec::Decoder for MessageDecoder<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        // One type for both, so that each message's decoder is compiled once.
        let encoded = gather::take_gathered()
            .unwrap_or_else(|| buffer.copy_to_bytes(buffer.remaining()).into());
        U::decode(encoded)
            .map(Some)
            .map_err(|error| Status::internal(error.to_string()))
    }
}
