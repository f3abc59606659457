//! Where images come from, and what becomes of bad ones. The container engines are mocks.

use afterimage_prerequisites::require;

use super::REPLAY;
use super::images::{file, node, with_base_image};
use crate::shell::Shell;

impl Shell {
    /// The image is refused with one line. No container engine is on the `PATH`.
    #[track_caller]
    fn refuses_image(&self, image: &str, expected: &str) {
        self.put_cluster(&file(&node(image, "true")), "");
        let text = self.sh(
            &format!("own=$(command -v afterimage); PATH=/nowhere $own {REPLAY}"),
            2,
        );
        let last = text.lines().last().unwrap();
        assert!(
            last.contains(&format!("the image {image}: ")) && last.contains(expected),
            "{text}"
        );
    }

    /// `engine` knows the image `app:1` in `saved.tar` under an ID of its own, and logs its calls.
    fn mock_engine(&self, engine: &str) {
        let script = r#"#!/bin/sh
            PATH=/usr/bin:/bin; echo "$*" >>calls; id=$(sha256sum <saved.tar | cut -c-64)
            case "$*" in
            'image inspect --format {{.Id}} app:1') echo "sha256:$id" ;;
            'save --output '*' app:1') cp saved.tar "$3" ;;
            *' inspect --raw --config docker://app:1') echo "$id" ;;
            *' copy docker://app:1 docker-archive:'*) cp saved.tar "${5#*:}" ;;
            *) echo "No such image" >&2; exit 1 ;;
            esac"#;
        self.put("mock", script);
        self.sh(
            &format!("rm -rf mocks calls; install -D mock mocks/{engine}"),
            0,
        );
    }

    #[track_caller]
    fn with_mocks(&self, line: &str, status: i32) -> String {
        self.sh(
            &format!("own=$(command -v afterimage); PATH=$PWD/mocks $own {line}"),
            status,
        )
    }
}

#[test]
fn no_layer_reaches_a_file_outside_the_cache() {
    let shell = require!(with_base_image());
    shell.sh("mkdir outside; echo mine >outside/file", 0);
    let outside = shell.path("outside").display().to_string();
    let up = "../".repeat(20);
    let links = format!(
        "ln -s {outside} absolute; ln -s {up}{outside} relative; ln -s {outside}/file last"
    );
    shell.add_layer("base", "links", &links, "absolute relative last");
    let entries =
        "mkdir absolute relative; echo bad | tee absolute/a relative/b last dots root >/dev/null
                   touch absolute/.wh.file relative/.wh..wh..opq";
    let names = format!(
        "--transform 's,^dots,{up}{outside}/c,' --transform 's,^root,{outside}/d,' \
         absolute/.wh.file relative/.wh..wh..opq absolute/a relative/b last dots root"
    );
    shell.add_layer("links", "writes", entries, &names);
    let script = format!("echo '>' $(ls {outside}) $(cat /last)");
    assert_eq!(
        shell.printed(&file(&node("writes", &script)), ""),
        ["a b c d bad"]
    );

    let hard = "--transform 's,^first,absolute/file,RS' first second";
    shell.add_layer("links", "hard", "touch first; ln first second", hard);
    shell.refuses_image("hard", "second: No such file");
    shell.add_layer("base", "parent", "touch .wh...", ".wh...");
    shell.refuses_image("parent", "this is no valid whiteout");
    assert_eq!(
        shell.sh("cd outside; stat -c '%n %h' *; cat file", 0),
        "file 1\nmine\n"
    );
    assert_eq!(shell.sh("ls -A cache/afterimage/images | wc -l", 0), "1\n");
}

#[test]
fn a_bad_image_is_refused_with_its_cause() {
    let shell = require!(with_base_image());
    shell.sh(
        "umoci config --image images:base --tag arm --architecture arm64
         skopeo copy -q oci:images:base docker-archive:saved.tar
         head -c 500000 saved.tar >short.tar; yes | head -c 9999 >text.tar; tar -cf other.tar base/etc
         cp saved.tar flipped.tar; printf XX | dd of=flipped.tar bs=1 seek=500000 conv=notrunc
         for copy in missing edited; do skopeo copy -q oci:images:base oci:$copy:x; done
         rm missing/blobs/sha256/$(ls -S missing/blobs/sha256 | head -n 1)
         sed -i s/amd64/amd65/ $(grep -l diff_ids edited/blobs/sha256/*)",
        0,
    );
    shell.add_layer("base", "huge", "truncate -s 9G huge", "--sparse huge");
    let deep = "--transform s,^,$(printf 'd/%.0s' $(seq 30000)), deep";
    shell.add_layer("base", "deep", "touch deep", deep);
    for (image, expected) in [
        ("deep", "a path has more than 4096 bytes"),
        ("arm", "it is for linux/arm64, and only linux/amd64"),
        ("short.tar", "it ends within"),
        ("text.tar", "no tar archive"),
        ("other.tar", "no OCI layout and no archive of `docker save`"),
        ("flipped.tar", "it does not have its digest"),
        ("missing", "cannot read its layer"),
        ("edited", "it does not have its digest"),
        ("huge", "more than 8 GiB"),
        ("images", "it has several images"),
        ("absent.tar", "cannot read it"),
        ("absent", "neither docker nor podman is installed"),
        ("docker://absent", "needs skopeo"),
        ("--help", "no valid name"),
    ] {
        shell.refuses_image(image, expected);
    }
    assert_eq!(shell.sh("ls -A cache/afterimage/images", 0), "");
}

#[test]
fn each_engine_exports_an_image_once_until_it_changes() {
    let shell = require!(with_base_image());
    shell.add_layer("base", "next", "touch next", "next");
    for (engine, transport) in [("docker", ""), ("podman", ""), ("skopeo", "docker://")] {
        shell.mock_engine(engine);
        shell.put_cluster(&file(&node(&format!("{transport}app:1"), "true")), "");
        for (tag, exports) in [("base", 1), ("next", 2)] {
            shell.sh(
                &format!(
                    "rm -f saved.tar; skopeo copy -q oci:images:{tag} docker-archive:saved.tar"
                ),
                0,
            );
            assert!(shell.with_mocks(REPLAY, 0).contains("unpacking"));
            assert!(!shell.with_mocks(REPLAY, 0).contains("unpacking"));
            assert_eq!(shell.read("calls").matches("image.tar").count(), exports);
        }
        shell.put_cluster(&file(&node(&format!("{transport}app:2"), "true")), "");
        assert!(
            shell
                .with_mocks(REPLAY, 2)
                .contains(&format!("{engine} says: No such image"))
        );
        shell.sh("rm -r cache", 0);
    }
}

#[test]
fn an_image_that_is_not_built_yet_is_not_taken_from_a_registry() {
    let shell = require!(with_base_image());
    shell.sh("skopeo copy -q oci:images:base docker-archive:saved.tar", 0);
    shell.mock_engine("skopeo");
    shell.put_cluster(&file(&node("docker://app:1", "true")), "");
    assert!(shell.with_mocks(REPLAY, 0).contains("asking the registry"));

    // The registry's image of that name is in the cache by now.
    shell.sh("rm calls", 0);
    shell.put(
        "compose.yaml",
        "services: { db: { build: ., image: 'app:1' } }",
    );
    shell.with_mocks("compose", 0);
    let text = shell.with_mocks("cluster cluster.toml --seeds 1", 2);
    assert!(text.contains("Build or pull the image first"), "{text}");
    assert!(!shell.path("calls").exists());

    shell.put(
        "compose.yaml",
        "services: { db: { build: ., image: 'docker://app:1' } }",
    );
    shell.refuses("compose --out other.toml", "can't begin with docker://");
}

#[test]
fn a_seed_file_replays_the_image_with_its_digest_and_a_regression_test_takes_the_present_one() {
    let shell = require!(with_base_image());
    // The first version does not start after a kill.
    shell.add_layer(
        "base",
        "old",
        "echo '! [ -e /data/lock ] || exit 9; touch /data/lock' >start",
        "start",
    );
    shell.add_layer("base", "fixed", "echo 'touch /data/lock' >start", "start");
    shell.sh("umoci tag --image images:old app", 0);
    shell.put(
        "toy.toml",
        &format!("faults = ['kill']\n{}", file(&node("app", ". /start"))),
    );
    shell.text("cluster toy.toml --seeds 1 --no-shrink --out seeds", 1);
    shell.sh("rm seeds/*.html; mv seeds/*.toml seeds/a.toml", 0);
    assert!(
        shell
            .read("seeds/a.toml")
            .contains(r#""image app" = "sha256:"#)
    );
    let digest = shell.json("replay seeds/a.toml", 1)["digest"].clone();

    // A colleague has another directory, cache and `PATH`, and knows the image under another name.
    let colleague = Shell::new();
    colleague.sh(
        &format!(
            "cp -r {0}/images {0}/seeds .; umoci tag --image images:fixed app",
            shell.path("").display()
        ),
        0,
    );
    let replay = "replay seeds/a.toml --trust-cluster";
    let text = colleague.with_mocks(&format!("{replay} --json report.json"), 1);
    assert!(
        text.contains("as in the seed file") && !text.contains("may differ"),
        "{text}"
    );
    assert!(
        colleague
            .read("report.json")
            .contains(digest.as_str().unwrap())
    );
    let text = colleague.sh("afterimage regress --trust-cluster || true", 0);
    assert!(
        text.contains("changed since the file was written: image app")
            && text.contains("got no verdict, since the file has no `model`"),
        "{text}"
    );
    colleague.sh("rm -r cache; umoci rm --image images:old", 0);
    // The present image starts again, and nothing checks its data.
    let text = colleague.with_mocks(replay, 3);
    assert!(
        text.contains("may differ") && text.contains("has no `model`"),
        "{text}"
    );
    let text = colleague.with_mocks("replay seeds/a.toml", 2);
    assert!(
        text.contains("--trust-cluster") && text.contains("image=app"),
        "{text}"
    );
}
