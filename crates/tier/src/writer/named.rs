//! Compares a listing with the objects that a manifest names, while it holds only one of the manifest's pages.
//!
//! Invariant: a key is looked up in the page that covers its offset, so the result does not depend on the order of the
//! listing. A page that cannot be read is an error, and never makes an object unnamed.

use super::read_page;
use crate::Bucket;
use crate::bucket::Result;
use crate::layout::{INDEX, PAGE, Place, SEGMENT};
use crate::manifest::{Manifest, Segment};

/// Lives for one listing. Each call gets the manifest, whose pages and segments must stay the same meanwhile.
pub(crate) struct NamedObjects {
    bucket: Bucket,
    place: Place,
    /// For each page, and last for the manifest's own segments: which objects were found. `None` until it was read.
    found: Vec<Option<Vec<bool>>>,
    /// The position in `found` of the page that was read last, and its objects in the order of their keys.
    current: Option<usize>,
    objects: Vec<NamedObject>,
}

pub(crate) struct NamedObject {
    pub key: String,
    /// Known only for a segment.
    pub size_bytes: Option<u64>,
}

impl NamedObjects {
    pub fn new(bucket: &Bucket, place: Place, manifest: &Manifest) -> NamedObjects {
        NamedObjects {
            bucket: bucket.clone(),
            place,
            found: vec![None; manifest.pages.len() + 1],
            current: None,
            objects: Vec::new(),
        }
    }

    /// The object with this key, if the manifest names it.
    pub async fn find(&mut self, manifest: &Manifest, key: &str) -> Result<Option<&NamedObject>> {
        let Some(offset) = self.place.offset_of(key) else {
            return Ok(None);
        };
        let page = manifest
            .pages
            .partition_point(|page| page.end_offset <= offset);
        let (objects, found) = self.read(manifest, page).await?;
        let at = objects.binary_search_by(|one| one.key.as_str().cmp(key));
        Ok(at.ok().map(|at| {
            found[at] = true;
            &objects[at]
        }))
    }

    /// Fails unless all pages can be read. Those that were read before are skipped.
    pub async fn check_pages(&mut self, manifest: &Manifest) -> Result<()> {
        for page in 0..self.found.len() {
            if self.found[page].is_none() {
                self.read(manifest, page).await?;
            }
        }
        Ok(())
    }

    /// The keys that the manifest names, and that `find` was not called with.
    pub async fn missing(&mut self, manifest: &Manifest) -> Result<Vec<String>> {
        let mut keys = Vec::new();
        for page in 0..self.found.len() {
            let found = self.found[page].as_ref();
            if found.is_none_or(|found| found.contains(&false)) {
                let (objects, found) = self.read(manifest, page).await?;
                let missing = objects
                    .iter()
                    .zip(found)
                    .filter(|(_, is_found)| !**is_found);
                keys.extend(missing.map(|(one, _)| one.key.clone()));
            }
        }
        Ok(keys)
    }

    async fn read(
        &mut self,
        manifest: &Manifest,
        at: usize,
    ) -> Result<(&[NamedObject], &mut [bool])> {
        if self.current != Some(at) {
            let page = manifest.pages.get(at);
            self.objects = match page {
                Some(page) => self.objects_of(
                    Some(page),
                    &read_page(&self.bucket, self.place, page).await?,
                ),
                None => self.objects_of(None, &manifest.segments),
            };
            self.current = Some(at);
        }
        let found = self.found[at].get_or_insert_default();
        found.resize(self.objects.len(), false);
        Ok((&self.objects, found))
    }

    fn objects_of(&self, page: Option<&Segment>, segments: &[Segment]) -> Vec<NamedObject> {
        let object = |part: &Segment, ending, size_bytes| NamedObject {
            key: self.place.key(&part.name, ending),
            size_bytes,
        };
        let mut all = Vec::from_iter(page.map(|page| object(page, PAGE, None)));
        for segment in segments {
            all.push(object(segment, SEGMENT, Some(segment.size_bytes)));
            if segment.crc32c.is_none() {
                all.push(object(segment, INDEX, None));
            }
        }
        all.sort_unstable_by(|one, other| one.key.cmp(&other.key));
        all
    }
}
