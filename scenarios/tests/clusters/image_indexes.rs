//! Which image of an OCI layout runs.

use afterimage_prerequisites::require;
use serde_json::{Value, json};

use super::REPLAY;
use super::images::{file, node, with_base_image};
use crate::shell::Shell;

const OCI: &str = "application/vnd.oci.image";

impl Shell {
    /// Stores a blob in the layout `images`, and returns its descriptor.
    fn put_blob(&self, media_type: &str, content: &Value) -> Value {
        self.put("blob", &content.to_string());
        let script = "hex=$(sha256sum blob | cut -c-64); mv blob images/blobs/sha256/$hex; printf sha256:$hex";
        json!({"mediaType": media_type, "digest": self.sh(script, 0)})
    }

    fn blob(&self, descriptor: &Value) -> Value {
        serde_json::from_str(&self.read(&format!("images/{}", path_of(descriptor)))).unwrap()
    }

    /// An image like that of `manifest`, whose variable `WHICH` has this value.
    fn put_image(&self, manifest: &Value, which: &str, platform: Value) -> Value {
        let mut config = self.blob(&manifest["config"]);
        config["config"]["Env"] = json!([format!("WHICH={which}")]);
        let mut manifest = manifest.clone();
        manifest["config"] = self.put_blob(&format!("{OCI}.config.v1+json"), &config);
        let mut descriptor = self.put_blob(&format!("{OCI}.manifest.v1+json"), &manifest);
        descriptor["platform"] = platform;
        descriptor
    }
}

fn path_of(descriptor: &Value) -> String {
    format!(
        "blobs/{}",
        descriptor["digest"].as_str().unwrap().replace(':', "/")
    )
}

#[test]
fn the_first_entry_that_fits_best_runs_under_its_own_name_or_digest() {
    let shell = require!(with_base_image());
    let top: Value = serde_json::from_str(&shell.read("images/index.json")).unwrap();
    let base = shell.blob(&top["manifests"][0]);
    let amd64 = |variant| json!({"os": "linux", "architecture": "amd64", "variant": variant});
    let entries = [
        ("v3", amd64("v3")),
        ("unstated", Value::Null),
        ("first", amd64("")),
        ("second", amd64("v1")),
    ];
    let mut entries =
        Vec::from(entries.map(|(which, platform)| shell.put_image(&base, which, platform)));
    let empty = shell.put_blob("application/vnd.oci.empty.v1+json", &json!({}));
    let artifact = json!({"config": empty, "layers": [empty]});
    let artifact = shell.put_blob(&format!("{OCI}.manifest.v1+json"), &artifact);
    entries.push(artifact.clone());
    let mut index = shell.put_blob(
        &format!("{OCI}.index.v1+json"),
        &json!({"manifests": entries}),
    );
    index["annotations"] = json!({
        "io.containerd.image.name": "docker.io/library/db-workload:latest",
        "org.opencontainers.image.ref.name": "latest",
    });
    let unknown = json!({"mediaType": "application/xml", "digest": "sha512:0"});
    shell.put(
        "images/index.json",
        &json!({"manifests": [unknown, artifact, index]}).to_string(),
    );

    let cluster =
        |image: &str| file(&node(image, "echo '>' $WHICH")).replace("'images'", "'db.tar'");
    let pinned =
        |descriptor: &Value| format!("db-workload:1@{}", descriptor["digest"].as_str().unwrap());
    shell.sh("tar -C images -cf db.tar .", 0);
    for (image, expected) in [
        ("db-workload", "first"),
        ("db.tar", "first"),
        (&pinned(&entries[0]), "v3"),
    ] {
        assert_eq!(shell.printed(&cluster(image), ""), [expected], "{image}");
    }
    shell.put_cluster(&cluster("db"), "");
    let text = shell.sh(
        &format!("own=$(command -v afterimage); PATH=/nowhere $own {REPLAY}"),
        2,
    );
    assert!(
        text.contains("`images` has only docker.io/library/db-workload"),
        "{text}"
    );

    // Docker's containerd store writes both lists, and leaves out the other platforms.
    let saved = shell.blob(&entries[2]);
    let layers = Vec::from_iter(saved["layers"].as_array().unwrap().iter().map(path_of));
    let list = json!([{"Config": path_of(&saved["config"]), "Layers": layers}]);
    shell.put("images/manifest.json", &list.to_string());
    shell.sh(
        &format!(
            "rm images/{}; tar -C images -cf db.tar .",
            path_of(&entries[0])
        ),
        0,
    );
    assert_eq!(shell.printed(&cluster(&pinned(&index)), ""), ["first"]);
}
