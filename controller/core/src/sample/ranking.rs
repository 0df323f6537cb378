//! Pages of a list that is sorted by name, or by a number and then by name.
//!
//! Invariants: unknown numbers come last in both orders. A page starts after an item, not at an index, so only an item
//! whose number changes between two pages can be missed or repeated.

use std::cmp::Ordering;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use chronik_rest_types::{PageQuery, SortOrder};
use tonic::Status;

/// An item's number, and its unique name.
pub type RankKey<'a> = (Option<u64>, &'a str);

pub struct RankedPage<'a> {
    pub names: Vec<&'a str>,
    pub total_count: usize,
    pub next_page_token: Option<String>,
}

pub fn paginate_ranked<'a>(
    mut ranks: Vec<RankKey<'a>>,
    is_by_name: bool,
    order: Option<SortOrder>,
    query: &PageQuery,
) -> Result<RankedPage<'a>, Status> {
    let descends = order.map_or(!is_by_name, |order| order == SortOrder::Descending);
    let directed = |order: Ordering| if descends { order.reverse() } else { order };
    let compare = |a: &RankKey<'_>, b: &RankKey<'_>| {
        if is_by_name {
            return directed(a.1.cmp(b.1));
        }
        a.0.is_none()
            .cmp(&b.0.is_none())
            .then(directed(a.0.cmp(&b.0)))
            .then_with(|| a.1.cmp(b.1))
    };
    let total_count = ranks.len();
    if let Some(token) = &query.page_token {
        let (number, name) = parse_token(token).ok_or_else(|| {
            Status::invalid_argument("page_token is not from an answer of this list")
        })?;
        ranks.retain(|rank| compare(rank, &(number, &name)).is_gt());
    }
    ranks.sort_unstable_by(|a, b| compare(a, b));
    let mut next_page_token = None;
    match query.page_size.map(|size| size as usize) {
        Some(0) => return Err(Status::invalid_argument("page_size must be 1 or more")),
        Some(size) if size < ranks.len() => {
            ranks.truncate(size);
            // A group id may have any character, and the token goes into a URL.
            next_page_token =
                Some(URL_SAFE_NO_PAD.encode(serde_json::json!(ranks[size - 1]).to_string()));
        }
        _ => {}
    }
    Ok(RankedPage {
        names: ranks.into_iter().map(|(_, name)| name).collect(),
        total_count,
        next_page_token,
    })
}

/// The bits of floats that are not negative have the same order.
pub fn rate_sort_key(rate: Option<f64>) -> Option<u64> {
    rate.map(f64::to_bits)
}

/// A lag that an outage hides may be the highest of all, so it must not sink below those that are 0.
pub fn lag_sort_key(lag: Option<u64>, is_incomplete: bool) -> Option<u64> {
    lag.or(is_incomplete.then_some(u64::MAX))
}

fn parse_token(token: &str) -> Option<(Option<u64>, String)> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_pages(is_by_name: bool, order: Option<SortOrder>) -> Vec<&'static str> {
        let ranks = vec![
            (Some(9), "b&c"),
            (None, "a"),
            (Some(u64::MAX), "d"),
            (Some(9), ""),
        ];
        let (mut query, mut names) = (
            PageQuery {
                page_size: Some(1),
                page_token: None,
            },
            Vec::new(),
        );
        loop {
            let page = paginate_ranked(ranks.clone(), is_by_name, order, &query).unwrap();
            assert_eq!((page.names.len(), page.total_count), (1, 4));
            names.extend(page.names);
            query.page_token = page.next_page_token;
            if query.page_token.is_none() {
                return names;
            }
        }
    }

    #[test]
    fn pages_follow_each_order_with_unknown_numbers_last() {
        assert_eq!(in_pages(true, None), ["", "a", "b&c", "d"]);
        assert_eq!(
            in_pages(true, Some(SortOrder::Descending)),
            ["d", "b&c", "a", ""]
        );
        assert_eq!(in_pages(false, None), ["d", "", "b&c", "a"]);
        assert_eq!(
            in_pages(false, Some(SortOrder::Ascending)),
            ["", "b&c", "d", "a"]
        );
    }
}
