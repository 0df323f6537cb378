//! The routes for users.

use serde_json::json;

use super::{PASSWORD, Secured, login};

#[tokio::test]
async fn each_change_of_a_user_counts_from_the_next_request_at_a_follower() {
    let secured = Secured::start(3).await;
    let (name, path) = ("CN=a/b ü", "/v1/users/CN%3Da%2Fb%20%C3%BC");
    let patch = format!("PATCH {path}");
    let status = async |password| {
        secured
            .send("GET /v1/cluster", &login(name, password), "")
            .await
            .status
    };
    secured.create_user(name, "read").await;
    assert_eq!(status(PASSWORD).await, 200);
    let expected = json!({"name": name, "role": "read", "mechanisms": ["SCRAM-SHA-256", "SCRAM-SHA-512"],
            "logins": ["password"]});
    assert_eq!(
        secured.as_user("admin", &format!("GET {path}")).await.body,
        expected
    );
    assert_eq!(
        secured
            .as_user("admin", "GET /v1/users?page_size=1")
            .await
            .body["users"],
        json!([expected])
    );

    secured
        .change(&patch, json!({"password": "second"}), 200)
        .await;
    assert_eq!((status(PASSWORD).await, status("second").await), (401, 200));
    secured.change(&patch, json!({"role": "none"}), 200).await;
    assert_eq!(status("second").await, 403);
    secured
        .change(
            &patch,
            json!({"role": "read", "remove_password": true}),
            200,
        )
        .await;
    assert_eq!(status("second").await, 401);
    secured
        .change(&patch, json!({"password": "third"}), 200)
        .await;
    assert_eq!(status("third").await, 200);
    assert_eq!(
        secured
            .as_user("admin", &format!("DELETE {path}"))
            .await
            .status,
        204
    );
    assert_eq!(status("third").await, 401);
    secured.change(&patch, json!({"role": "read"}), 404).await;
}

#[tokio::test]
async fn a_bad_body_names_its_fault_and_never_a_password() {
    let secured = Secured::start(1).await;
    let too_long = json!({"name": "u", "password": "s3cret".repeat(200)}).to_string();
    for (body, status, part) in [
        (r#""s3cret""#, 422, "an object"),
        (
            r#"{"name": "u", "password": 7654321}"#,
            422,
            "password must be a string",
        ),
        (
            r#"{"name": "u", "s3cret": 1}"#,
            422,
            "known fields are name, role, password",
        ),
        (r#"{"password": "s3cret"}"#, 422, "lacks the field"),
        (r#"{"s3cret": 1, "s3cret": 1}"#, 422, "twice"),
        (r#"{"s3cret": s3cret}"#, 400, "not JSON"),
        (r#"{"name": "u", "role": "s3cret"}"#, 400, "role must be"),
        (r#"{"name": "u", "password": "s3cret\n"}"#, 400, "line end"),
        (r#"{"name": "u", "password": ""}"#, 400, "empty"),
        (r#"{"name": "..", "password": "s3cret"}"#, 400, "URL"),
        (r#"{"name": "u"}"#, 400, "a password or a role"),
        (
            r#"{"name": "a:b", "role": "read", "password": "s3cret"}"#,
            400,
            "cannot log in",
        ),
        (&too_long, 400, "longer"),
        (r#"{"name": "admin", "password": "s3cret"}"#, 409, "exists"),
    ] {
        let reply = secured
            .send("POST /v1/users", &login("admin", PASSWORD), body)
            .await;
        assert!(
            reply.status == status && reply.text.contains(part) && !reply.text.contains("7654321"),
            "{body}: {reply:?}"
        );
    }
    secured
        .as_user("admin", "PATCH /v1/users/admin?password=s3cret")
        .await;
    let log = secured.audited(&["PATCH", "400"]).await;
    assert!(!log.contains("s3cret"), "{log}");
}

#[tokio::test]
async fn a_controller_without_a_majority_authorises_reads_only() {
    let mut secured = Secured::start(3).await;
    let asked = secured.controllers.remove(secured.asked);
    for other in std::mem::replace(&mut secured.controllers, vec![asked]) {
        other.kill().await;
    }
    secured.asked = 0;
    for route in ["DELETE /v1/groups/g", "GET /v1/cluster/backup"] {
        let reply = secured.as_user("admin", route).await;
        assert_eq!(reply.status, 503, "{reply:?}");
        assert!(reply.text.contains("may not have the latest"), "{reply:?}");
    }
    assert_eq!(secured.as_user("admin", "GET /v1/topics").await.status, 200);
}

#[tokio::test]
async fn groups_have_roles_and_acls_and_the_explanation_shows_them() {
    let secured = Secured::start(1).await;
    let get = async |path: &str| secured.as_user("admin", &format!("GET {path}")).await.body;
    let explain = async |who: &str| {
        let question = "operation=read&resource_type=topic&resource_name=t";
        get(&format!("/v1/acls/explain?{question}&principal=User:{who}")).await
    };
    let acl = json!({
        "principal": "Group:staff", "host": "*", "permission": "ALLOW", "operation": "READ",
        "resource_type": "TOPIC", "pattern_type": "LITERAL", "resource_name": "t",
    });
    secured
        .change("POST /v1/acls", json!({"acls": [acl]}), 200)
        .await;
    let ops = secured
        .change(
            "PUT /v1/group-roles/ops",
            json!({"role": "administer"}),
            200,
        )
        .await;
    assert_eq!(get("/v1/group-roles").await, json!({"groups": [ops]}));

    let alone = explain("ann").await;
    assert!(
        alone["allowed"] == false && alone["notes"][0].to_string().contains("staff"),
        "{alone}"
    );
    assert_eq!(explain("ann&groups=other%0Astaff").await["acl"], acl);
    let by_role = explain("ann&groups=ops").await;
    assert!(
        by_role["allowed"] == true && by_role["groups"] == json!([ops]),
        "{by_role}"
    );
    assert_eq!(
        secured
            .as_user("admin", "DELETE /v1/group-roles/ops")
            .await
            .status,
        204
    );
    assert_eq!(explain("ann&groups=ops").await["allowed"], false);

    assert_eq!(explain("admin&source=token").await["allowed"], false);
    secured
        .change(
            "PATCH /v1/users/admin",
            json!({"logins": ["password", "token"]}),
            200,
        )
        .await;
    assert_eq!(explain("admin&source=token").await["allowed"], true);
}
