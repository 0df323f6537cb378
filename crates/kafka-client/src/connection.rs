//! One connection to a broker of the source: TLS, versions, the login, and one request at a time.
//!
//! Invariant: a connection is dropped after a call that has failed or was cancelled, because a part of the response may
//! still arrive.

pub(super) mod sasl;

use std::collections::HashMap;
use std::fmt::Display;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use chronik_service::memory::{MemoryPool, PoolReservation};
use chronik_tls::MaybeTlsStream;
use kafka_wire::{
    ApiVersionsRequest, OutboundFrameLimits, RequestResponsePair, ResponseHeader, encode_request,
    response_header_version_for,
};
use kafka_wire_core::{ApiVersion, DecodeLimits, Decoder, KafkaDecode};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::credentials::{LoadedCredentials, SourceAccount, SourceLogin};
use crate::{Error, SourceErrorCode};

/// Includes the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A large response may take long on a slow link, so the limit is for each step of this size.
const STEP_BYTES: usize = 64 * 1024;
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest batch that a log accepts.
const FRAME_BYTES_MAX: usize = 100 << 20;
/// Brokers allow one re-authentication a second. The upper end bounds what a source claims.
const RENEWAL_AFTER: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(24 * 3600);
const PROTOCOL_HINT: &str = "check the port, and whether it needs TLS or a login";

pub(crate) struct SourceConnection {
    pub address: String,
    /// Each response takes its memory from this pool until its last byte is dropped.
    pub memory: Option<MemoryPool>,
    client_id: &'static str,
    stream: MaybeTlsStream,
    versions: HashMap<i16, RangeInclusive<i16>>,
    correlation_id: i32,
    /// When to log in again (KIP-368), if the source limits the session.
    renewal: Option<(Instant, Arc<SourceAccount>)>,
}

struct ResponseFrame {
    bytes: Vec<u8>,
    _memory: Option<PoolReservation>,
}

impl AsRef<[u8]> for ResponseFrame {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl SourceConnection {
    pub async fn open(
        address: &str,
        client_id: &'static str,
        account: Option<Arc<SourceAccount>>,
    ) -> Result<SourceConnection, Error> {
        let mut loaded = match &account {
            Some(account) => account.load().await?,
            None => LoadedCredentials::default(),
        };
        let unapplied_keys = std::mem::take(&mut loaded.unapplied_keys);
        let mut opened = Self::open_with(address, client_id, loaded, account).await;
        if let Err(Error::Connection { cause, .. } | Error::Login { cause, .. }) = &mut opened
            && !unapplied_keys.is_empty()
        {
            cause.push_str("; Chronik does not apply these lines of properties-file: ");
            cause.push_str(&unapplied_keys.join(", "));
        }
        opened
    }

    async fn open_with(
        address: &str,
        client_id: &'static str,
        LoadedCredentials { tls, login, .. }: LoadedCredentials,
        account: Option<Arc<SourceAccount>>,
    ) -> Result<SourceConnection, Error> {
        let connect = async {
            let socket = TcpStream::connect(address).await?;
            socket.set_nodelay(true)?;
            let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
            match tls {
                Some(tls) => chronik_tls::connect(tls, host, socket)
                    .await
                    .map_err(io::Error::other),
                None => Ok(MaybeTlsStream::Plain(socket)),
            }
        };
        let mut connection = SourceConnection {
            address: address.to_owned(),
            memory: None,
            client_id,
            stream: with_timeout(CONNECT_TIMEOUT, connect)
                .await
                .map_err(|error| connection_error(address, &error))?,
            versions: HashMap::new(),
            correlation_id: 0,
            renewal: None,
        };
        let response = connection
            .call_with_version(0, &ApiVersionsRequest::default())
            .await?;
        SourceErrorCode::check(response.error_code)?;
        for api in response.api_keys {
            connection
                .versions
                .insert(api.api_key, api.min_version..=api.max_version);
        }
        if let (Some(login), Some(account)) = (login, account) {
            connection.log_in(login, account).await?;
        }
        Ok(connection)
    }

    async fn log_in(
        &mut self,
        login: SourceLogin,
        account: Arc<SourceAccount>,
    ) -> Result<(), Error> {
        let lifetime = sasl::log_in(self, login, &account.tokens).await?;
        self.renewal = lifetime.map(|lifetime| {
            let after = (lifetime / 4 * 3).clamp(*RENEWAL_AFTER.start(), *RENEWAL_AFTER.end());
            (Instant::now() + after, account)
        });
        Ok(())
    }

    async fn reauthenticate(&mut self, account: Arc<SourceAccount>) -> Result<(), Error> {
        match account.load().await?.login {
            Some(login) => self.log_in(login, account).await,
            None => Ok(()),
        }
    }

    /// The highest of the `acceptable` versions that the broker supports.
    pub fn negotiate_version<R: RequestResponsePair>(
        &self,
        mut acceptable: RangeInclusive<i16>,
    ) -> Result<i16, Error> {
        let offered = self.versions.get(&R::API_KEY.value());
        offered
            .and_then(|offered| acceptable.rfind(|version| offered.contains(version)))
            .ok_or(Error::Unsupported {
                api: R::NAME.trim_end_matches("Request"),
            })
    }

    /// Logs in again first, if the session is near its end.
    pub async fn call<R: RequestResponsePair>(
        &mut self,
        versions: RangeInclusive<i16>,
        request: &R,
    ) -> Result<R::Response, Error> {
        if let Some((_, account)) = self.renewal.take_if(|(at, _)| *at <= Instant::now()) {
            Box::pin(self.reauthenticate(account)).await?;
        }
        self.call_without_reauth(versions, request).await
    }

    /// For the requests of a login.
    pub async fn call_without_reauth<R: RequestResponsePair>(
        &mut self,
        versions: RangeInclusive<i16>,
        request: &R,
    ) -> Result<R::Response, Error> {
        self.call_with_version(self.negotiate_version::<R>(versions)?, request)
            .await
    }

    async fn call_with_version<R: RequestResponsePair>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, Error> {
        self.correlation_id = self.correlation_id.checked_add(1).unwrap_or(1);
        let (id, mut out) = (self.correlation_id, BytesMut::new());
        let limits = OutboundFrameLimits::new(FRAME_BYTES_MAX);
        encode_request(
            &mut out,
            id,
            Some(self.client_id.into()),
            request,
            ApiVersion::new(version),
            limits,
        )
        .map_err(|_| Error::Unsupported { api: R::NAME })?;
        let frame = self.exchange(&out).await;
        decode_response::<R>(
            frame.map_err(|error| connection_error(&self.address, &error))?,
            version,
            id,
        )
    }

    async fn exchange(&mut self, request: &[u8]) -> io::Result<Bytes> {
        let stream = &mut self.stream;
        let send = async {
            stream.write_all(request).await?;
            stream.flush().await?;
            stream.read_u32().await
        };
        let size = with_timeout(STEP_TIMEOUT, send).await? as usize;
        if size > FRAME_BYTES_MAX {
            let cause = format!(
                "its answer is not in the Kafka protocol, or has more than 100 MiB; {PROTOCOL_HINT}"
            );
            return Err(io::Error::other(cause));
        }
        let _memory = match &self.memory {
            Some(pool) if size > STEP_BYTES => Some(pool.reserve(size).await),
            _ => None,
        };
        let (mut bytes, mut rest) = (Vec::with_capacity(size), stream.take(size as u64));
        while bytes.len() < size {
            let goal = size.min(bytes.len() + STEP_BYTES);
            let step = async {
                while bytes.len() < goal {
                    if rest.read_buf(&mut bytes).await? == 0 {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                }
                Ok(())
            };
            with_timeout(STEP_TIMEOUT, step).await?;
        }
        Ok(Bytes::from_owner(ResponseFrame { bytes, _memory }))
    }
}

/// Decodes a frame after its length.
pub(crate) fn decode_response<R: RequestResponsePair>(
    frame: Bytes,
    version: i16,
    correlation_id: i32,
) -> Result<R::Response, Error> {
    let version = ApiVersion::new(version);
    let mut limits = DecodeLimits::default();
    limits.max_bytes_bytes = FRAME_BYTES_MAX;
    limits.max_string_bytes = 64 * 1024;
    let mut decoder = Decoder::new(frame, limits).map_err(malformed)?;
    let header_version =
        ApiVersion::new(response_header_version_for::<R>(version).map_err(malformed)?);
    let header = ResponseHeader::decode(&mut decoder, header_version).map_err(malformed)?;
    if header.correlation_id != correlation_id {
        return Err(malformed("it belongs to another request"));
    }
    R::Response::decode(&mut decoder, version).map_err(malformed)
}

fn malformed(cause: impl Display) -> Error {
    Error::Malformed(cause.to_string())
}

async fn with_timeout<T>(
    limit: Duration,
    step: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let late = |_| Err(io::Error::other(format!("no answer within {limit:?}")));
    timeout(limit, step).await.unwrap_or_else(late)
}

fn connection_error(address: &str, error: &io::Error) -> Error {
    let cause = match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
            format!("the source closed it; if that goes on, {PROTOCOL_HINT}")
        }
        _ => chronik_tls::explain_tls_error(error).unwrap_or_else(|| error.to_string()),
    };
    Error::Connection {
        address: address.to_owned(),
        cause,
    }
}
