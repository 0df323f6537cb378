//! Checks that all controllers hold the same state. Each controller responds to reads from its own copy, so only copies
//! of the same revision are compared.

use std::time::Duration;

use reqwest::Method;
use serde_json::Value;

use crate::rest::Rest;
use crate::wait::{holds, wait_for, within};

/// Time limit of one request.
const ASK_DEADLINE: Duration = Duration::from_secs(5);
/// REST paths that show the cluster image; the first one has the revision. Each topic is read in addition.
const VIEWS: [&str; 7] = [
    "/v1/cluster",
    "/v1/cluster/settings",
    "/v1/controllers",
    "/v1/brokers",
    "/v1/gateways",
    "/v1/topics",
    "/v1/partitions",
];

/// Waits until the controllers of this client are at the same revision, then compares their state.
///
/// # Errors
/// The first difference, or that the controllers did not reach the same revision in time.
pub fn controllers_agree(rest: &Rest, deadline: Duration) -> Result<(), String> {
    agree_by(rest, deadline, Value::eq)
}

/// The same for controllers of two releases, of which one may show more fields.
pub fn mixed_controllers_agree(rest: &Rest, deadline: Duration) -> Result<(), String> {
    agree_by(rest, deadline, are_common_fields_equal)
}

/// Waits until these controllers and gateways have the newest revision that one of the controllers has now.
pub fn wait_until_spread(controllers: &Rest, gateways: &Rest, deadline: Duration) {
    let (controllers, gateways) = (controllers.each(deadline), gateways.each(deadline));
    let mut wanted = None;
    wait_for("all services to have the newest image", deadline, || {
        let mut revisions = Vec::new();
        for controller in &controllers {
            revisions.extend(controller.get(VIEWS[0])?["revision"].as_f64());
        }
        let wanted = *wanted.get_or_insert(revisions.iter().copied().fold(0.0, f64::max));
        for gateway in &gateways {
            revisions.push(gateway.metric("chronik_gateway_image_revision")?);
        }
        holds(
            revisions.iter().all(|revision| *revision >= wanted),
            format!("revisions {revisions:?} of {wanted}"),
        )
    });
}

fn are_common_fields_equal(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Object(one), Value::Object(other)) => one
            .iter()
            .filter_map(|(name, one)| Some((one, other.get(name)?)))
            .all(|(one, other)| are_common_fields_equal(one, other)),
        (Value::Array(one), Value::Array(other)) if one.len() == other.len() => one
            .iter()
            .zip(other)
            .all(|(one, other)| are_common_fields_equal(one, other)),
        _ => one == other,
    }
}

fn agree_by(
    rest: &Rest,
    deadline: Duration,
    are_equal: fn(&Value, &Value) -> bool,
) -> Result<(), String> {
    let controllers = rest.each(ASK_DEADLINE);
    if controllers.len() < 2 {
        return Ok(());
    }
    let copies = within(deadline, || {
        let copies = controllers.iter().map(copy_of);
        let copies = copies.collect::<Result<Vec<_>, _>>()?;
        let revisions: Vec<&Value> = copies.iter().map(|copy| revision(copy)).collect();
        match revisions.windows(2).all(|two| two[0] == two[1]) {
            true => Ok(copies),
            false => Err(format!(
                "the controllers are at different revisions: {revisions:?}"
            )),
        }
    })?;
    let differing = |two: &[Vec<Value>]| {
        let mut views = two[0].iter().zip(&two[1]);
        let (one, other) = views.find(|(one, other)| !are_equal(one, other))?;
        Some(format!(
            "controllers at the same revision differ: {one} and {other}"
        ))
    };
    match copies.windows(2).find_map(differing) {
        None => Ok(()),
        Some(difference) => Err(difference),
    }
}

fn revision(copy: &[Value]) -> &Value {
    &copy[0]["revision"]
}

/// The state of one controller. Fails if its revision changes while it is read.
fn copy_of(rest: &Rest) -> Result<Vec<Value>, String> {
    let address = &rest.addresses()[0];
    let get = |path: &str| match rest.ask_one(address, &Method::GET, path, None) {
        Some(response) if response.status == 200 => Ok(stored_part(response.body)),
        other => Err(format!("GET {path} at {address}: {other:?}")),
    };
    let mut copy = VIEWS.into_iter().map(get).collect::<Result<Vec<_>, _>>()?;
    let topics = get("/v1/topics")?;
    let names = topics["topics"].as_array().into_iter().flatten();
    for topic in names.filter_map(|topic| topic["name"].as_str()) {
        copy.push(get(&format!("/v1/topics/{topic}"))?);
    }
    match get(VIEWS[0])?["revision"] == *revision(&copy) {
        true => Ok(copy),
        false => Err(format!(
            "{address} moved on from revision {}",
            revision(&copy)
        )),
    }
}

/// Removes what a controller learns by asking other services at that moment.
fn stored_part(mut view: Value) -> Value {
    if let Some(fields) = view.as_object_mut() {
        fields.remove("offline_partition_count");
    }
    for (list, field) in [
        ("brokers", "leader_count"),
        ("brokers", "version"),
        ("controllers", "is_up"),
        ("gateways", "broker_addresses"),
        ("gateways", "rest_url"),
        ("partitions", "catch_ups"),
        ("partitions", "offline"),
        ("topics", "offline_count"),
    ] {
        for item in view
            .get_mut(list)
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
        {
            item[field] = Value::Null;
        }
    }
    view
}
