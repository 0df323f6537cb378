//! Logs in with PLAIN (RFC 4616) or SCRAM (RFC 5802).
//!
//! Invariant: a SCRAM login succeeds only if the source proves that it has the user's credential.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use chronik_security::credential::{ITERATIONS, ScramMechanism};
use chronik_security::secret::Secret;
use kafka_wire::{SaslAuthenticateRequest, SaslHandshakeRequest};

use crate::connection::Connection;
use crate::credentials::Login;
use crate::error::quote;
use crate::{Error, ErrorCode};

/// The server's first message of SCRAM.
pub(crate) struct Challenge {
    text: String,
    nonce: String,
    salt: Vec<u8>,
    iterations: u32,
}

pub(crate) async fn log_in(connection: &mut Connection, login: Login) -> Result<(), Error> {
    handshake(
        connection,
        login.scram.map_or("PLAIN", ScramMechanism::name),
    )
    .await?;
    let Some(mechanism) = login.scram else {
        let message = format!("\0{}\0{}", login.username, login.password.expose());
        return authenticate(connection, message).await.map(drop);
    };
    let nonce = Secret::generate();
    let user = login.username.replace('=', "=3D").replace(',', "=2C");
    let first = format!("n={user},r={}", nonce.expose());
    let challenge = authenticate(connection, format!("n,,{first}")).await?;
    let challenge = Challenge::parse(&challenge, nonce.expose())
        .ok_or_else(|| failed(connection, "the source's SCRAM challenge is invalid"))?;
    let answer =
        tokio::task::spawn_blocking(move || challenge.answer(mechanism, &login.password, &first));
    let (last, expected) = answer
        .await
        .map_err(|_| failed(connection, "the process stops"))?;
    if authenticate(connection, last).await?.split(',').next() != Some(&expected) {
        return Err(failed(
            connection,
            "the source does not prove that it has the user's credential",
        ));
    }
    Ok(())
}

async fn handshake(connection: &mut Connection, mechanism: &str) -> Result<(), Error> {
    let mut request = SaslHandshakeRequest::default();
    request.mechanism = mechanism.into();
    let answer = connection.call(1..=1, &request).await?;
    let offered: Vec<&str> = answer.mechanisms.iter().map(|name| name.as_str()).collect();
    let cause = match ErrorCode::of(answer.error_code) {
        None => return Ok(()),
        Some(_) if offered.is_empty() => "this listener has no SASL; check protocol".to_owned(),
        Some(_) => format!(
            "sasl-mechanism is {mechanism}, but the source offers {}",
            offered.join(", ")
        ),
    };
    Err(failed(connection, &cause))
}

async fn authenticate(connection: &mut Connection, message: String) -> Result<String, Error> {
    let mut request = SaslAuthenticateRequest::default();
    request.auth_bytes = message.into();
    let answer = connection.call(0..=2, &request).await?;
    // The source's own message could repeat what it was sent.
    if let Some(code) = ErrorCode::of(answer.error_code) {
        return Err(failed(
            connection,
            &format!("{code}; check username, password-file and sasl-mechanism"),
        ));
    }
    Ok(String::from_utf8_lossy(&answer.auth_bytes).into_owned())
}

fn failed(connection: &Connection, cause: &str) -> Error {
    Error::Login {
        address: connection.address.clone(),
        cause: quote(cause),
    }
}

impl Challenge {
    /// Too few iterations would make the password easier to guess, and too many would block a thread.
    pub fn parse(text: &str, own_nonce: &str) -> Option<Challenge> {
        let mut parts = text.split(',');
        let mut next = |name| parts.next()?.strip_prefix(name);
        Some(Challenge {
            text: text.to_owned(),
            nonce: next("r=")
                .filter(|nonce| nonce.starts_with(own_nonce))?
                .to_owned(),
            salt: BASE64_STANDARD.decode(next("s=")?).ok()?,
            iterations: next("i=")?
                .parse()
                .ok()
                .filter(|count| ITERATIONS.contains(count))?,
        })
    }

    /// The client's last message, and the answer that the server has to give. Takes milliseconds.
    fn answer(
        &self,
        mechanism: ScramMechanism,
        password: &Secret,
        first: &str,
    ) -> (String, String) {
        let salted = mechanism.salt_password(password, &self.salt, self.iterations);
        let last = format!("c=biws,r={}", self.nonce);
        let signed = format!("{first},{},{last}", self.text);
        let key = mechanism.hmac(&salted, b"Client Key");
        let signature = mechanism.hmac(&mechanism.hash(&key), signed.as_bytes());
        let proof: Vec<u8> = key.iter().zip(signature).map(|(a, b)| a ^ b).collect();
        let verifier = mechanism.hmac(&mechanism.hmac(&salted, b"Server Key"), signed.as_bytes());
        let [proof, verifier] = [proof, verifier].map(|bytes| BASE64_STANDARD.encode(bytes));
        (format!("{last},p={proof}"), format!("v={verifier}"))
    }
}

#[cfg(test)]
mod tests {
    use chronik_security::credential::Credential;

    use super::*;

    #[test]
    fn a_server_accepts_the_proof_and_gives_the_expected_signature() {
        for mechanism in ScramMechanism::ALL {
            let password = Secret::generate();
            let stored = Credential::from_password(mechanism, &password);
            let text = format!("r=abcd,s={},i=4096", BASE64_STANDARD.encode(&stored.salt));
            let (last, expected) = Challenge::parse(&text, "ab").unwrap().answer(
                mechanism,
                &password,
                "n=reader,r=ab",
            );
            let (last, proof) = last.split_once(",p=").unwrap();
            let signed = format!("n=reader,r=ab,{text},{last}");
            let signature =
                stored.check_proof(signed.as_bytes(), &BASE64_STANDARD.decode(proof).unwrap());
            assert_eq!(
                expected,
                format!("v={}", BASE64_STANDARD.encode(signature.unwrap()))
            );
        }
    }

    #[test]
    fn a_foreign_weak_or_endless_challenge_is_refused() {
        for text in [
            "r=xycd,s=AAAA,i=4096",
            "r=abcd,s=AAAA,i=1",
            "r=abcd,s=AAAA,i=4000000000",
            "e=unknown-user",
        ] {
            assert!(Challenge::parse(text, "ab").is_none(), "{text}");
        }
    }
}
