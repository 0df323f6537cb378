//! What only earlier releases have left in the folders of brokers and gateways.

use chronik_types::cluster_level::ClusterLevel;
use chronik_types::legacy::LEVEL_1;

/// The level of a folder whose file `cluster-id` names none.
pub(crate) const UNRECORDED_LEVEL: ClusterLevel = LEVEL_1;
/// The image file of the preview's gateways.
pub(crate) const PREVIEW_IMAGE_FILE: &str = "cluster-image.bin";

/// The checksum and the encoded image in that file.
pub(crate) fn split_preview_image(bytes: &[u8]) -> Result<(u32, &[u8]), String> {
    let (crc, body) = bytes.split_first_chunk().ok_or("it has no checksum")?;
    Ok((u32::from_be_bytes(*crc), body))
}
