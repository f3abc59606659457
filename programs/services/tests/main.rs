//! Other projects' services on tokio, unchanged, in `afterimage-service`.

mod http;
mod reductstore;
mod s3s_fs;
