//! Each check of an ID token, with what it accepts and what it refuses.

use std::time::Duration;

use chronik_fuzz::tokens::Signer;
use serde_json::json;

use super::IdTokenError::*;
use super::*;

const EXPECTED: ExpectedIdToken = ExpectedIdToken {
    issuer: "https://issuer.invalid",
    client_id: "console",
    nonce: "once",
};
/// 2001-09-09T01:46:40Z.
const NOW: u64 = 1_000_000_000;

/// A valid token with changes. A change to `null` removes the field.
fn token(header: Value, changes: &Value) -> String {
    let mut claims = json!({"iss": EXPECTED.issuer, "aud": "console", "nonce": "once", "iat": NOW, "exp": NOW + 60});
    for (name, value) in changes.as_object().unwrap() {
        claims[name] = value.clone();
    }
    Signer::new("one", 1).token_with(header, claims)
}

/// A valid token with more claims, which are given as the text of JSON members.
fn token_with_members(members: &str) -> String {
    let token = token(Value::Null, &json!({}));
    let parts = Vec::from_iter(token.split('.'));
    let payload = String::from_utf8(BASE64.decode(parts[1]).unwrap()).unwrap();
    let payload = BASE64.encode(payload.replacen('{', &format!("{{{members},"), 1));
    [parts[0], &payload, parts[2]].join(".")
}

/// Returns the time of issue.
fn verify(text: &str) -> Result<u64, IdTokenError> {
    let token = IdToken::parse(text)?;
    token.verify(EXPECTED, UNIX_EPOCH + Duration::from_secs(NOW))?;
    token.issued_at()
}

#[track_caller]
fn accepts(changes: Value) {
    assert_eq!(verify(&token(Value::Null, &changes)), Ok(NOW), "{changes}");
}

#[track_caller]
fn refuses(changes: Value, error: IdTokenError) {
    let outcome = verify(&token(Value::Null, &changes));
    assert_eq!(outcome, Err(error), "{changes}");
}

#[test]
fn the_issuer_must_match_letter_for_letter() {
    accepts(json!({}));
    for other in [
        "https://other.invalid",
        "https://issuer.invalid/",
        "https://ISSUER.invalid",
    ] {
        let error = WrongIssuer {
            expected: EXPECTED.issuer.to_owned(),
            found: other.to_owned(),
        };
        refuses(json!({"iss": other}), error);
    }
    refuses(json!({"iss": "no URL"}), Malformed);
    refuses(json!({"iss": [EXPECTED.issuer]}), Malformed);
}

#[test]
fn the_audience_must_include_the_client() {
    accepts(json!({"aud": ["console"]}));
    for (other, found) in [
        (json!("x"), "`x`"),
        (json!(["x", "y"]), "`x`, `y`"),
        (json!([]), ""),
        (Value::Null, ""),
    ] {
        let changes = json!({"aud": other, "azp": "console"});
        refuses(
            changes,
            WrongAudience {
                expected: "console".to_owned(),
                found: found.to_owned(),
            },
        );
    }
    refuses(json!({"aud": ["console", 1], "azp": "console"}), Malformed);
}

#[test]
fn the_authorized_party_must_be_the_client_and_several_audiences_need_one() {
    accepts(json!({"azp": "console"}));
    accepts(json!({"aud": ["x", "console"], "azp": "console"}));
    refuses(json!({"aud": ["x", "console"]}), WrongAuthorizedParty);
    refuses(json!({"azp": "x"}), WrongAuthorizedParty);
    refuses(json!({"azp": ["x"]}), Malformed);
}

#[test]
fn a_token_is_refused_from_the_moment_of_its_expiry() {
    accepts(json!({"exp": NOW as f64 + 0.5}));
    for past in [json!(NOW), json!(NOW - 1), json!(-1)] {
        refuses(json!({"exp": past}), Expired);
    }
}

#[test]
fn the_nonce_must_match() {
    for other in ["", "onc", "once more", "ONCE"] {
        refuses(json!({"nonce": other}), WrongNonce);
    }
    refuses(json!({"nonce": null}), MissingNonce);
    refuses(json!({"nonce": 1}), Malformed);
}

#[test]
fn issuer_subject_and_both_times_are_required() {
    for name in ["iss", "sub", "exp", "iat"] {
        refuses(json!({name: null}), Malformed);
    }
}

#[test]
fn a_time_is_a_number_or_text_in_the_form_of_rfc_3339() {
    accepts(json!({"iat": NOW as f64 + 0.9}));
    accepts(json!({"iat": "2001-09-09T03:46:40.5+02:00", "exp": "2001-09-09T01:46:41Z"}));
    accepts(json!({"updated_at": "2001-01-01T00:00:00.000Z", "auth_time": NOW}));
    refuses(json!({"exp": "2001-09-09T03:46:40+02:00"}), Expired);
    refuses(json!({"iat": -1}), Malformed);
    for name in ["exp", "iat", "auth_time", "updated_at"] {
        for wrong in [json!("2000000000"), json!("2030-01-01"), json!(1e15)] {
            refuses(json!({name: wrong}), Malformed);
        }
    }
}

#[test]
fn a_boolean_may_be_text() {
    for name in ["email_verified", "phone_number_verified"] {
        for right in [json!(true), json!("true"), json!("false")] {
            accepts(json!({name: right}));
        }
        for wrong in [json!("yes"), json!(1)] {
            refuses(json!({name: wrong}), Malformed);
        }
    }
}

#[test]
fn only_standard_claims_must_have_their_types() {
    accepts(
        json!({"amr": ["pwd"], "name#de": "A", "address": {"country": "DE", "floor": 1}, "own": 1}),
    );
    assert_eq!(verify(&token_with_members(r#""email":null"#)), Ok(NOW));
    for wrong in [
        json!({"sub": 1}),
        json!({"email": ["a"]}),
        json!({"name#de": 1}),
        json!({"amr": "pwd"}),
        json!({"address": "here"}),
        json!({"address": {"country": 49}}),
    ] {
        refuses(wrong, Malformed);
    }
}

#[test]
fn a_standard_claim_may_not_appear_twice() {
    assert_eq!(verify(&token_with_members(r#""a":1,"a":2"#)), Ok(NOW));
    for again in [r#""sub":"admin""#, r#""email":"a","email":"b""#] {
        assert_eq!(verify(&token_with_members(again)), Err(Malformed));
    }
}

#[test]
fn the_header_may_name_no_other_type_and_no_extension() {
    let with = |header: Value| verify(&token(header, &json!({})));
    for plain in ["JWT", "jose", "Application/JWT"] {
        assert_eq!(with(json!({"typ": plain})), Ok(NOW));
    }
    for (name, value) in [
        ("typ", json!("at+jwt")),
        ("typ", json!("logout+jwt")),
        ("typ", json!("text/jwt")),
        ("cty", json!("JWT")),
        ("crit", json!([])),
    ] {
        assert_eq!(with(json!({name: value})), Err(UnsupportedHeader(name)));
    }
}

#[test]
fn a_token_has_three_parts_in_base64() {
    let right = token(Value::Null, &json!({}));
    let (unsigned, _) = right.rsplit_once('.').unwrap();
    let [longer, spoilt] = [".AAAA", "!"].map(|end| format!("{right}{end}"));
    for wrong in ["", "..", unsigned, &longer, &spoilt] {
        assert_eq!(verify(wrong), Err(Malformed), "{wrong}");
    }
}
