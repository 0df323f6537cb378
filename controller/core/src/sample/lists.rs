//! The lists of topics and groups. Pure.
//!
//! Invariant: the current image decides which topics exist. The sample adds numbers by topic id, so a new topic never
//! shows those of an earlier one with its name.

use chronik_rest_types::{self as dto, GroupSort, PageQuery, TopicSort};
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::id::TopicId;
use chronik_types::topic_config::{DEAD_LETTER_GROUP_ENABLE, is_enabled, is_registry_store};
use tonic::Status;

use super::SampleView;
use super::ranking::{lag_sort_key, paginate_ranked, rate_sort_key};
use super::summary::{GROUP_STATES, GROUP_TYPES};
use crate::offline::OfflinePartitions;
use crate::sample::convert::{is_tiered, topic_retention};
use crate::visible::VisibleResources;

pub(crate) fn list_topics(
    view: &SampleView,
    image: &ClusterImage,
    offline: &OfflinePartitions,
    query: &dto::TopicStatsQuery,
    page: &PageQuery,
) -> Result<dto::TopicStatsList, Status> {
    let (sort, is_found) = (
        query.sort.unwrap_or(TopicSort::Name),
        name_filter(query.search.as_deref()),
    );
    let matching = image.topics.values().filter(|topic| {
        query
            .topic
            .as_deref()
            .is_none_or(|name| name == &*topic.name)
            && query
                .internal
                .is_none_or(|internal| internal == topic.is_internal())
            && (query.holds_schemas).is_none_or(|holds| holds == is_registry_store(&topic.configs))
            && is_found(&topic.name)
    });
    let ranks = matching.map(|topic| {
        let usage = || topic_usage(view, image, topic);
        let number = match sort {
            TopicSort::Name => None,
            TopicSort::Partitions => Some(topic.partitions.len() as u64),
            TopicSort::Size => {
                let usage = usage();
                usage.total_bytes.or(usage.size_bytes)
            }
            TopicSort::RecordsIn => rate_sort_key(usage().rates.records_in_per_second),
            TopicSort::BytesIn => rate_sort_key(usage().rates.bytes_in_per_second),
            TopicSort::BytesOut => rate_sort_key(usage().rates.bytes_out_per_second),
            TopicSort::Lag => (view.sample.topics.get(&topic.topic_id))
                .and_then(|sums| lag_sort_key(sums.lag, sums.is_lag_incomplete)),
        };
        (number, &*topic.name)
    });
    let page = paginate_ranked(ranks.collect(), sort == TopicSort::Name, query.order, page)?;
    let shown = page
        .names
        .iter()
        .filter_map(|name| image.topic_by_name(name));
    Ok(dto::TopicStatsList {
        sampled_at_ms: view.sample.time_ms,
        total_count: page.total_count,
        topics: shown
            .map(|topic| topic_stats(view, image, offline, topic))
            .collect(),
        next_page_token: page.next_page_token,
    })
}

pub(crate) fn list_groups(
    view: &SampleView,
    image: &ClusterImage,
    query: &dto::GroupQuery,
    page: &PageQuery,
    visible: &VisibleResources,
) -> Result<dto::Groups, Status> {
    let SampleView { sample, rates } = view;
    let group_type = parse_choice("group_type", query.group_type.as_deref(), &GROUP_TYPES)?;
    let state = parse_choice("state", query.state.as_deref(), &GROUP_STATES)?;
    let (sort, is_found) = (
        query.sort.unwrap_or(GroupSort::Name),
        name_filter(query.search.as_deref()),
    );
    let is_requested = |id: TopicId| {
        image.topic(id).is_some_and(|topic| {
            query
                .topic
                .as_deref()
                .is_none_or(|name| name == &*topic.name)
        })
    };
    let is_hidden = |id: TopicId| {
        image
            .topic(id)
            .is_some_and(|topic| !visible.includes_topic(&topic.name))
    };
    let counts = |id: TopicId| is_requested(id) && !is_hidden(id);
    let consumed = |id: &str| rates.group_rate(id).filter(|_| visible.is_unrestricted());
    let selected = sample.groups.iter().filter(|(id, group)| {
        group_type.is_none_or(|selected| selected == group.group_type)
            && state.is_none_or(|selected| selected == group.state)
            && (query.topic.is_none() || group.topics.keys().copied().any(counts))
            && is_found(id)
            && visible.includes_group(id)
    });
    let ranks = selected.map(|(id, group)| {
        let number = match sort {
            GroupSort::Name => None,
            GroupSort::Members => group.member_count,
            GroupSort::Lag => lag_sort_key(group.lag(counts), group.is_lag_incomplete(counts)),
            GroupSort::Consumed => rate_sort_key(consumed(id)),
        };
        (number, &**id)
    });
    let page = paginate_ranked(ranks.collect(), sort == GroupSort::Name, query.order, page)?;
    let shown = page.names.into_iter().map(|id| {
        let group = &sample.groups[id];
        let topics = group.topics.keys().filter_map(|id| image.topic(*id));
        let topics = topics.filter(|topic| visible.includes_topic(&topic.name));
        let mut topics: Vec<String> = topics.map(|topic| topic.name.to_string()).collect();
        topics.sort_unstable();
        dto::GroupSummary {
            group_id: id.to_owned(),
            group_type: group.group_type.clone(),
            state: group.state.clone(),
            member_count: group.member_count,
            coordinator: group.coordinator.map(|broker| broker.0),
            topics,
            lag: group.lag(counts),
            lag_incomplete: group.is_lag_incomplete(counts)
                || group
                    .topics
                    .keys()
                    .any(|id| is_requested(*id) && is_hidden(*id)),
            skipped_offsets: group.skipped_offsets(counts),
            consumed_per_second: consumed(id),
        }
    });
    Ok(dto::Groups {
        sampled_at_ms: sample.time_ms,
        complete: sample.has_all_groups,
        total_count: page.total_count,
        groups: shown.collect(),
        next_page_token: page.next_page_token,
    })
}

fn name_filter(text: Option<&str>) -> impl Fn(&str) -> bool {
    let text = text.map(str::to_lowercase);
    move |name| {
        text.as_ref()
            .is_none_or(|text| name.to_lowercase().contains(text))
    }
}

fn parse_choice(
    parameter: &str,
    value: Option<&str>,
    known: &[&'static str],
) -> Result<Option<&'static str>, Status> {
    let find = |value| {
        let found = known
            .iter()
            .copied()
            .find(|one| one.eq_ignore_ascii_case(value));
        found.ok_or_else(|| {
            Status::invalid_argument(format!("{parameter} must be one of {}", known.join(", ")))
        })
    };
    value.map(find).transpose()
}

fn topic_stats(
    view: &SampleView,
    image: &ClusterImage,
    offline: &OfflinePartitions,
    topic: &Topic,
) -> dto::TopicStats {
    let partitions = || topic.partitions.iter();
    dto::TopicStats {
        name: topic.name.to_string(),
        topic_id: topic.topic_id.to_string(),
        internal: topic.is_internal(),
        tiered: is_tiered(image, topic),
        mirror: image
            .write_blocking_mirror(topic.topic_id)
            .map(str::to_owned),
        retention: Some(topic_retention(image, topic)),
        holds_schemas: is_registry_store(&topic.configs),
        takes_dead_letters: is_enabled(&topic.configs, DEAD_LETTER_GROUP_ENABLE),
        partition_count: topic.partitions.len(),
        replication_factor: topic
            .partitions
            .first()
            .map_or(0, |one| one.target_replicas().len()),
        under_replicated_count: partitions().filter(|one| one.is_under_replicated()).count(),
        leaderless_count: partitions()
            .filter(|one| {
                !one.leader
                    .is_some_and(|leader| image.is_broker_live(leader))
            })
            .count(),
        offline_count: Some(offline.count_in_topic(image, topic)),
        usage: topic_usage(view, image, topic),
    }
}

fn topic_usage(
    SampleView { sample, rates }: &SampleView,
    image: &ClusterImage,
    topic: &Topic,
) -> dto::TopicUsage {
    let id = topic.topic_id;
    let usage = sample.topics.get(&id).map(|sums| dto::TopicUsage {
        rates: rates.topic_rates(id),
        size_bytes: sums.size_bytes,
        total_bytes: if is_tiered(image, topic) {
            sums.total_bytes
        } else {
            sums.size_bytes
        },
        disk_bytes: sums.disk_bytes,
        offset_count: sums.offset_count,
        group_count: sample.has_all_groups.then_some(sums.group_count),
        lag: sums.lag,
        lag_incomplete: sums.is_lag_incomplete || !sample.has_all_groups,
    });
    usage.unwrap_or_default()
}
