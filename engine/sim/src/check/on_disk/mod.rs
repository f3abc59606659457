//! Reads the engine's files from their bytes, without the engine's own decoders.

pub(crate) mod copies;
pub(crate) mod file_sizes;
pub(crate) mod stored;
