//! What the REST port decides without a controller. The fake one takes no forwarded request.

use chronik_security::credential::{ScramCredential, ScramMechanism};
use chronik_security::secret::Secret;
use chronik_security::user::ClusterUser;
use reqwest::{Method, RequestBuilder};

use super::*;

async fn start(change: impl FnOnce(&mut Config)) -> Cluster {
    Cluster::start_with(1, |config| {
        config.rest_listen = Some("127.0.0.1:0".to_owned());
        change(config);
    })
    .await
}

fn request(gateway: &RunningGateway, method: Method, path: &str) -> RequestBuilder {
    let client = reqwest::Client::builder()
        .tls_backend_preconfigured(chronik_tls::client_config_without_roots());
    client.no_proxy().build().unwrap().request(
        method,
        format!("http://{}{path}", gateway.rest_address.unwrap()),
    )
}

async fn check(request: RequestBuilder, status: u16, part: &str) {
    let response = request.send().await.unwrap();
    let (found, text) = (response.status(), response.text().await.unwrap());
    assert!(found == status && text.contains(part), "{found} {text}");
}

#[tokio::test]
async fn only_pages_of_the_port_itself_get_through() {
    let cluster = start(|config| config.advertised_rest = Some("gateway.test:1".to_owned())).await;
    let post = || request(&cluster.gateway, Method::POST, "/v1/topics");
    check(
        post().header("host", "page.test"),
        403,
        "security.rest-hosts",
    )
    .await;
    check(
        post().header("origin", "http://127.0.0.1:1"),
        403,
        "header Origin",
    )
    .await;
    let own = post()
        .header("host", "gateway.test:1")
        .header("origin", "http://gateway.test:1");
    check(own, 503, "nothing was changed").await;
    check(
        request(&cluster.gateway, Method::GET, "/healthz").header("host", "balancer.test"),
        200,
        "ok",
    )
    .await;
    check(
        request(&cluster.gateway, Method::GET, "/metrics"),
        404,
        "problems/not-found",
    )
    .await;
}

#[tokio::test]
async fn a_refusal_has_the_form_of_the_api_that_was_called() {
    let cluster = start(|config| {
        config.schema_registry.built_in = true;
        config.security.rest_login = true;
    })
    .await;
    let get = |path| request(&cluster.gateway, Method::GET, path);
    for (path, part) in [
        ("/registry/subjects", r#""error_code":403"#),
        ("/registry", "CHRONIK_GATEWAY_SECURITY__REST_HOSTS"),
        ("/registry-of-others", "/problems/"),
    ] {
        check(get(path).header("host", "page.test"), 403, part).await;
    }
    check(get("/registry/subjects"), 401, r#""error_code":401"#).await;
    let response = get("/registry/subjects").send().await.unwrap();
    assert!(response.headers().contains_key("www-authenticate"));
}

#[tokio::test]
async fn a_login_is_required_even_without_users_and_a_denied_user_stays_out() {
    let cluster = start(|config| {
        config.security.rest_login = true;
        config.security.denied_users = vec!["billing".to_owned()];
    })
    .await;
    let get = |path| request(&cluster.gateway, Method::GET, path);
    for path in [
        "/v1/topics/t/records/0/0",
        "/v1/topics",
        "/v1/session/",
        "/openapi.json",
        "/other",
    ] {
        check(get(path), 401, "are required").await;
        check(
            get(path).basic_auth("billing", Some("right")),
            503,
            "no user has a password yet",
        )
        .await;
    }
    let credentials = vec![ScramCredential::from_password(
        ScramMechanism::Sha256,
        &Secret::new("right"),
    )];
    let [_, stored] = ClusterUser {
        name: "billing".to_owned(),
        role: None,
        credentials,
    }
    .to_resources();
    cluster
        .controller
        .change_image(|image| image.resource_configs.set(stored));
    let as_billing = || get("/v1/topics").basic_auth("billing", Some("right"));
    until("the user arrives", async || {
        as_billing().send().await.unwrap().status() != 503
    })
    .await;
    check(
        get("/v1/topics").basic_auth("billing", Some("wrong")),
        401,
        "wrong user name or password",
    )
    .await;
    check(as_billing(), 403, "security.denied-users").await;
}

#[tokio::test]
async fn the_login_page_learns_without_a_login_that_there_is_no_single_sign_on() {
    let cluster = start(|config| config.security.rest_login = true).await;
    let offer = request(&cluster.gateway, Method::GET, "/v1/sso");
    check(offer, 200, r#"{"enabled":false}"#).await;
    let begin = request(&cluster.gateway, Method::POST, "/v1/sso/start");
    check(begin, 401, "are required").await;
}

#[tokio::test]
async fn an_outdated_image_serves_no_records() {
    let Cluster {
        gateway,
        controller,
        folder: _folder,
        ..
    } = start(|config| config.security.image_max_age_ms = 2000).await;
    drop(controller);
    let get = |path| request(&gateway, Method::GET, path);
    until("the image is too old", async || {
        get("/readyz").send().await.unwrap().status() == 503
    })
    .await;
    check(get("/v1/topics/t/records/0/0"), 503, "image-max-age-ms").await;
}

#[tokio::test]
async fn a_folder_replaces_the_three_files_and_no_other() {
    let folder = tempfile::tempdir().unwrap();
    let config = Config {
        console_dir: Some(folder.path().to_owned()),
        ..Config::default()
    };
    assert!(
        config
            .validate()
            .unwrap_err()
            .to_string()
            .contains("index.html is missing")
    );
    for name in ["index.html", "console.js", "console.css", "notes.txt"] {
        std::fs::write(folder.path().join(name), "one").unwrap();
    }
    let cluster = start(|own| own.console_dir = config.console_dir).await;
    let get = |path| request(&cluster.gateway, Method::GET, path);
    let tag = get("/console.js").send().await.unwrap().headers()["etag"].clone();
    check(get("/console.js").header("if-none-match", &tag), 304, "").await;
    std::fs::write(folder.path().join("console.js"), "two").unwrap();
    check(get("/console.js").header("if-none-match", &tag), 200, "two").await;
    check(get("/notes.txt"), 404, "").await;
}

#[tokio::test]
async fn without_a_controller_the_gateway_names_the_caller_and_its_topics() {
    let cluster = start(|_| {}).await;
    let get = |path| request(&cluster.gateway, Method::GET, path);
    let identity = r#""login_required":false,"serves_records":true,"without_controller":true"#;
    check(get("/v1/whoami"), 200, identity).await;
    check(get("/v1/whoami"), 200, r#""role":"administer""#).await;
    let rights = r#"{"topic":"t","write":true,"delete":true,"alter_configs":true}"#;
    check(get("/v1/rights?topic=t"), 200, rights).await;
    check(get("/v1/rights?subject=t-value"), 200, rights).await;
    check(get("/v1/rights"), 200, r#""topic":"_schemas""#).await;
    check(get("/v1/rights?topic=t&subject=t"), 400, "at most one").await;
    check(
        get("/v1/readable-topics"),
        200,
        r#"{"name":"t","partition_count":3}"#,
    )
    .await;
    check(get("/v1/topics"), 503, "no controller took the request").await;
}
