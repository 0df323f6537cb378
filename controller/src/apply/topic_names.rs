//! Finds out whether the name of a new topic is taken. Names that differ only in '.' and '_' collide: Kafka refuses
//! them, because their metrics would have the same names.
//!
//! Invariant: the existing names are read at most once, however many new ones are checked.

use std::cell::OnceCell;
use std::collections::HashMap;
use std::sync::Arc;

use chronik_types::cluster_image::ClusterImage;

use crate::command::TopicRefusal;

/// For one request or command, during which the image's topics do not change. Both maps are by `collision_key`.
#[derive(Default)]
pub struct TopicNames {
    existing: OnceCell<HashMap<String, Arc<str>>>,
    added: HashMap<String, Arc<str>>,
}

impl TopicNames {
    pub fn check(&self, image: &ClusterImage, name: &str) -> Result<(), TopicRefusal> {
        if image.topic_by_name(name).is_some() {
            return Err(TopicRefusal::NameExists);
        }
        let key = collision_key(name);
        let mut other = self.added.get(&key);
        if other.is_none() && key.contains('_') {
            let names = image
                .topic_ids
                .keys()
                .filter(|name| name.contains(['.', '_']));
            let by_key = names.map(|name| (collision_key(name), name.clone()));
            other = self.existing.get_or_init(|| by_key.collect()).get(&key);
        }
        match other {
            None => Ok(()),
            Some(other) if **other == *name => Err(TopicRefusal::NameExists),
            Some(other) => Err(TopicRefusal::NameCollides(other.to_string())),
        }
    }

    /// Takes a name that the image does not have yet.
    pub fn add(&mut self, name: &str) {
        self.added.insert(collision_key(name), name.into());
    }
}

pub(super) fn collision_key(name: &str) -> String {
    name.replace('.', "_")
}
