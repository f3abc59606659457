use std::error::Error;
use std::sync::Arc;

use afterimage_service::blocking::SetClient;
use afterimage_service::{ClientResult, Cluster, Fault};
use reductstore::api::create_axum_app;
use reductstore::cfg::Cfg;
use reductstore::core::env::StdEnvGetter;
use tokio::net::TcpListener;

use crate::http::{Http, PORT};

const ENTRY: &str = "/api/v1/b/bucket/entry";

impl SetClient for Http {
    /// Each value is the time of its record too.
    fn add(&mut self, value: &str) -> ClientResult<()> {
        let reply = self.call(&format!("POST {ENTRY}?ts={value}"), value)?;
        reply.map(drop).ok_or("no bucket".into())
    }

    fn read(&mut self) -> ClientResult<Vec<String>> {
        let Some(query) = self.call(&format!("GET {ENTRY}/q"), "")? else {
            return Ok(Vec::new());
        };
        let id = query.trim_matches(|c: char| !c.is_ascii_digit());
        let next = || self.call(&format!("GET {ENTRY}?q={id}"), "").transpose();
        std::iter::from_fn(next).collect()
    }
}

async fn serve() -> Result<(), Box<dyn Error>> {
    let components = Cfg::from_env(StdEnvGetter::default()).build().await?;
    let app = create_axum_app(&"/".to_owned(), &Vec::new(), Arc::new(components));
    Ok(axum::serve(TcpListener::bind(("0.0.0.0", PORT)).await?, app).await?)
}

fn with_faults(faults: impl IntoIterator<Item = Fault>) -> Cluster<'static> {
    let cluster = Cluster::new().nodes(1, |_| serve()).set(Http::of);
    cluster.env("RS_BUCKET_1_NAME", "bucket").faults(faults)
}

#[test]
fn records_survive_pauses() {
    with_faults([Fault::Pause]).seeds(1).run().assert();
}

#[test]
fn a_kill_loses_a_record() {
    let outcome = with_faults([Fault::Kill]).run();
    println!("{outcome}");
    assert_eq!(outcome.expect_violation().rule(), "elements-kept");
}
