use std::error::Error;
use std::net::TcpListener;
use std::path::Path;
use std::{fs, thread};

use afterimage_service::blocking::RegisterClient;
use afterimage_service::{ClientResult, Cluster, Fault};
use s3s::service::S3ServiceBuilder;
use s3s_fs::FileSystem;

use crate::http::{Http, PORT};

impl RegisterClient for Http {
    fn write(&mut self, key: &str, value: &str) -> ClientResult<()> {
        let reply = self.call(&format!("PUT /bucket/{key}"), value)?;
        reply.map(drop).ok_or("no bucket".into())
    }

    fn read(&mut self, key: &str) -> ClientResult<Option<String>> {
        self.call(&format!("GET /bucket/{key}"), "")
    }
}

async fn serve(dir: &Path, listener: TcpListener) -> Result<(), Box<dyn Error>> {
    let files = FileSystem::new(dir).map_err(|error| format!("{error:?}"))?;
    let service = S3ServiceBuilder::new(files).build().into_shared();
    let server = hyper::Server::from_tcp(listener)?;
    Ok(server.serve(service.into_make_service()).await?)
}

/// The server syncs nothing, so there are no power cuts.
#[test]
fn a_kill_makes_an_object_unreadable() {
    let outcome = Cluster::new()
        .nodes(1, async |node| {
            serve(node.dir(), TcpListener::bind(("0.0.0.0", PORT))?).await
        })
        .register(Http::of)
        .faults([Fault::Kill])
        .run();
    println!("{outcome}");
    assert_eq!(outcome.expect_violation().rule(), "serves-again");
    assert!(outcome.to_string().contains(".internal.json"));
}

#[test]
fn so_does_the_file_of_that_kill_without_the_simulator() {
    let dir = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut client = Http(listener.local_addr().unwrap().to_string());
    let (runtime, path) = (
        tokio::runtime::Runtime::new().unwrap(),
        dir.path().to_owned(),
    );
    thread::spawn(move || runtime.block_on(serve(&path, listener)).unwrap());
    client.write("k2", "1").unwrap();
    assert_eq!(client.read("k2").unwrap().as_deref(), Some("1"));
    let emptied = dir.path().join(".bucket-YnVja2V0.object-azI.internal.json");
    assert!(emptied.is_file());
    fs::write(emptied, "").unwrap();
    let error = client.read("k2").unwrap_err().to_string();
    assert!(error.contains("500 Internal Server Error"), "{error}");
}
