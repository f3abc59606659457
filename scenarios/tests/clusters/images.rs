//! Programs from container images, which umoci builds from Debian's static BusyBox.

use afterimage_prerequisites::{program, require};

use super::{REPLAY, toy};
use crate::shell::Shell;

/// A directory with the OCI layout `images`, whose image `base` has BusyBox and the user `app`.
pub fn with_base_image() -> Result<Shell, String> {
    let shell = toy()?;
    for name in ["umoci", "skopeo", "busybox"] {
        program(name)?;
    }
    if shell.script("ldd $(command -v busybox)").status.success() {
        return Err("a static busybox".to_owned());
    }
    shell.sh(
        "mkdir -p base/bin base/etc base/tmp; cp $(command -v busybox) base/bin
         for name in $(busybox --list); do [ $name = busybox ] || ln -s busybox base/bin/$name; done
         printf 'root:x:0:0::/root:/bin/sh\napp:x:70:71::/home/app:/bin/sh\n' >base/etc/passwd
         echo staff:x:50: >base/etc/group
         umoci init --layout images; umoci new --image images:base
         umoci insert --rootless --image images:base base /",
        0,
    );
    Ok(shell)
}

/// A node of the image that runs this script, and then stays up.
pub fn node(image: &str, script: &str) -> String {
    let program = format!("image = '{image}'\nhealth = ['true']\n");
    format!("[[node]]\n{program}command = '''{script}; exec sleep 9999'''\n")
}

pub fn file(tables: &str) -> String {
    format!("version = 1\nimages = ['images']\nstart_limit = '5s'\nrecovery_limit = '5s'\n{tables}")
}

impl Shell {
    /// Adds a layer that the script makes in an empty directory. `tar` has the arguments for its entries.
    pub fn add_layer(&self, from: &str, tag: &str, script: &str, tar: &str) {
        self.sh(
            &format!(
                "rm -rf layer; mkdir layer; cd layer; {script}
                 tar -cPf ../layer.tar {tar}; cd ..
                 umoci raw add-layer --image images:{from} --tag {tag} layer.tar"
            ),
            0,
        );
    }

    /// The lines that the programs print after `>`, in a run that comes to its end.
    #[track_caller]
    pub fn printed(&self, file: &str, steps: &str) -> Vec<String> {
        self.put_cluster(file, steps);
        let trace = self.runs_to_its_end(&format!("{REPLAY} --trace"));
        let lines = trace.lines().filter(|line| line.contains(" log "));
        lines
            .filter_map(|line| Some(line.split_once('>')?.1.trim().to_owned()))
            .collect()
    }
}

#[test]
fn layers_follow_the_specification_in_each_format_and_give_one_run() {
    let shell = require!(with_base_image());
    let lower = "mkdir -p t/gone t/opaque/old t/merged t/to-file; ln -s /t/merged t/link
                 touch t/gone/a t/opaque/old/a t/merged/a t/merged/b t/to-file/a t/to-dir t/again";
    shell.add_layer("base", "one", lower, "t");
    let upper = "mkdir -p t/opaque/old t/merged t/to-dir t/link; echo new >t/again; ln t/again t/hard
                 touch t/.wh.gone t/.wh.again t/opaque/.wh..wh..opq t/opaque/old/b t/merged/.wh.a t/to-file t/link/c";
    // The whiteouts come after the entries of their own layer, which they must spare.
    let order = "t/again t/hard t/opaque/old t/to-dir t/to-file t/link/c t/.wh.gone t/.wh.again \
                 t/opaque/.wh..wh..opq t/merged/.wh.a";
    shell.add_layer("one", "two", upper, order);
    shell.sh(
        "skopeo copy -q oci:images:two docker-archive:saved.tar:two:1; gzip -k saved.tar
         skopeo copy -q oci:images:two oci-archive:oci.tar
         skopeo copy -q --dest-compress-format zstd docker-archive:saved.tar oci:zstd:x",
        0,
    );
    let script = "cd /t; echo '>' $(find . -type f | sort) $(cat hard); echo '>' $(ls -iU) $(stat -c '%s %h %Y' . again)";
    let mut runs = Vec::new();
    for image in ["two", "saved.tar", "saved.tar.gz", "oci.tar", "zstd"] {
        // Another cache has other inodes.
        shell.sh("rm -rf cache", 0);
        let lines = shell.printed(&file(&node(image, script)), "");
        let files = "./again ./hard ./merged/b ./merged/c ./opaque/old/b ./to-file new";
        assert_eq!(lines[0], files, "{image}");
        runs.push((
            lines,
            shell.json(REPLAY, 0)["digest"].as_str().unwrap().to_owned(),
        ));
    }
    assert!(runs.iter().all(|run| *run == runs[0]), "{runs:?}");
}

#[test]
fn the_configuration_of_an_image_applies_unless_the_file_changes_it() {
    let shell = require!(with_base_image());
    let show = r#"mkdir bin; printf '#!/bin/sh\necho ">" "$@" $A $(id -u):$(id -g) $HOME $PWD $(hostname)\nexec sleep 9999\n' >bin/show; chmod +x bin/show"#;
    shell.add_layer("base", "app", show, "bin");
    shell.sh(
        "umoci config --image images:app --config.entrypoint show --config.entrypoint entry \
         --config.cmd cmd --config.env A=image --config.user app --config.workingdir /new/dir --config.volume /v",
        0,
    );
    for (keys, expected) in [
        ("", "entry cmd image 70:71 /home/app /new/dir n1"),
        (
            "command = ['own', '{data}']\nuser = 0",
            "entry own /v image 0:0 /root /new/dir n1",
        ),
        (
            "command = 'name=x data=y; show ${name}${data}'",
            "xy image 70:71 /home/app /new/dir n1",
        ),
        (
            "entrypoint = ['']\ncommand = ['show']\nuser = ''\nworkdir = ''",
            "image 70:71 /home/app /new/dir n1",
        ),
        (
            "entrypoint = ['show']\nuser = '9:staff'",
            "image 9:50 / /new/dir n1",
        ),
        (
            "command = 'show {name}'\nenv.A = 'file'\nworkdir = '/'\nhostname = 'db{id}'",
            "db1 file 70:71 /home/app / db1",
        ),
    ] {
        let table = format!("[[node]]\nimage = 'app'\nhealth = 'true'\n{keys}");
        assert_eq!(shell.printed(&file(&table), ""), [expected]);
    }
    let drops = "chown -R app /data; su app -c 'echo \">\" $(id -u) $(stat -c %u /data); su root -c true || echo \"> no way back\"'";
    assert_eq!(
        shell.printed(&file(&node("base", drops)), ""),
        ["70 70", "no way back"]
    );
    for (keys, expected) in [
        (
            "image = 'app'\nuser = 'nobody'",
            "its /etc/passwd has no user nobody",
        ),
        (
            "image = 'app'\nentrypoint = ['ruby']",
            "it has no executable `ruby`",
        ),
        ("image = 'base'", "it has no entrypoint and no command"),
        (
            "image = 'app'\ndata = '/proc/x'",
            "/proc/x can't be a data directory",
        ),
        ("command = 'true'\nuser = 'app'", "`user` needs an `image`"),
    ] {
        shell.put_cluster(&file(&format!("[[node]]\n{keys}")), "");
        let text = shell.sh(&format!("afterimage {REPLAY}"), 2);
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn an_entrypoint_can_change_its_user_with_setpriv_or_chroot() {
    let shell = require!(with_base_image());
    require!(program("setpriv"));
    let layer = "mkdir host; for tool in setpriv chroot; do
          path=$(PATH=$PATH:/usr/sbin command -v $tool); cp $path host
          cp --parents -L $(ldd $path | grep -o '/[^ ]*') .
        done";
    shell.add_layer("base", "tools", layer, "*");
    let show = "sh -c 'echo \">\" $(id -u):$(id -g)'";
    let script = format!(
        "/host/setpriv --reuid 70 --regid 50 --clear-groups --pdeathsig keep {show}
         /host/chroot --userspec 70:71 --groups '' / {show}"
    );
    assert_eq!(
        shell.printed(&file(&node("tools", &script)), ""),
        ["70:50", "70:71"]
    );
}

#[test]
fn a_variable_that_diverts_the_assertions_is_a_blind_gap() {
    let shell = require!(with_base_image());
    let tables = node("base", "true") + "env.ANTITHESIS_OUTPUT_DIR = '/tmp'";
    shell.replays(&file(&tables), "", 3, &["assertions are not read"]);
}

#[test]
fn faults_hit_each_volume_and_the_summary_names_what_else_was_written() {
    let shell = require!(with_base_image());
    let layer = "mkdir -p a b/inner opt/old; echo seed >b/inner/seed; touch opt/old/x";
    shell.add_layer("base", "app", layer, "a b opt");
    shell.sh(
        "umoci config --image images:app --config.volume /a --config.volume /b",
        0,
    );
    let script = "echo '>' $(find /a /b /c /opt /var -type f | sort) $(cat /b/inner/seed)
        touch /a/synced /c/first; mv /c/first /b/moved; sync
        rm -r /opt/old; mkdir -p /opt/old /var/log/app; touch /opt/old/y /var/log/app/out; sync /opt/old /var/log/app; touch /a/lost /b/lost /c/lost";
    let tables = file(&(node("app", script) + "data = '/c'"));
    let after_cut = "/a/synced /b/inner/seed /b/moved /opt/old/y /var/log/app/out seed";
    let cut = "s1 @300 crash n1 keep=none down=50";
    assert_eq!(
        shell.printed(&tables, cut),
        ["/b/inner/seed /opt/old/x seed", after_cut]
    );
    shell.prints(
        REPLAY,
        3,
        &["no other fault of a disk reaches the nodes' files in /opt/old, /var "],
    );
    assert!(
        shell.printed(&tables, super::KILL)[1]
            .starts_with("/a/lost /a/synced /b/inner/seed /b/lost /b/moved /c/lost")
    );

    // What the image has put into a volume is durable, although this node never syncs.
    let reader = file(&node("app", "echo '>' $(cat /b/inner/seed)"));
    assert_eq!(shell.printed(&reader, cut), ["seed", "seed"]);

    shell.put("toy.toml", &format!("faults = []\n{tables}"));
    let report = shell.json("cluster toy.toml --seeds 1", 3);
    assert_eq!(report["programs"]["written_outside"]["/var"], 1, "{report}");
    shell.put_cluster(&file(&node("app", "touch /a/only")), "");
    assert!(!shell.text(REPLAY, 0).contains("outside"));
}

#[test]
fn a_mount_is_a_copy_that_hides_what_the_image_has() {
    let shell = require!(with_base_image());
    shell.add_layer(
        "base",
        "app",
        "mkdir -p conf/sub; ln -s conf link; touch conf/old conf/sub/old",
        "conf link",
    );
    shell.sh(
        "mkdir -p mine/sub; echo host >mine/sub/new; echo one >1.conf",
        0,
    );
    let script = "echo '>' $(find /conf -type f) $(cat /conf/sub/new /data/own); echo changed >/conf/sub/new";
    let mounts = "mounts = { '/link' = 'mine', '/data/own' = '{id}.conf' }";
    let lines = shell.printed(&file(&(node("app", script) + mounts)), super::KILL);
    assert_eq!(
        lines,
        ["/conf/sub/new host one", "/conf/sub/new changed one"]
    );
    assert_eq!(shell.read("mine/sub/new"), "host\n");
    shell.sh("truncate -s 65M mine/large", 0);
    shell.refuses(REPLAY, "cannot mount mine at /link: the limit is 64 MiB");
}

#[test]
fn a_link_in_a_mount_leads_into_the_image_and_a_volume_keeps_its_modes() {
    let shell = require!(with_base_image());
    let layer = "mkdir -p data/own; touch data/plain data/tool; chmod 750 data/own; chmod 640 data/plain; chmod 755 data/tool";
    shell.add_layer("base", "app", layer, "data");
    shell.sh(
        "mkdir links; ln -s /etc/group links/group; ln -s /bin/busybox links/sh",
        0,
    );
    let script =
        "echo \">\" $(cat /links/group; cd /data; stat -c %a own plain tool); exec sleep 9999";
    let table = format!(
        "[[node]]\nimage = 'app'\nhealth = ['true']\nmounts.'/links' = 'links'\ncommand = ['/links/sh', '-c', '{script}']"
    );
    assert_eq!(
        shell.printed(&file(&table), super::KILL),
        ["staff:x:50: 750 640 755"; 2]
    );
}

#[test]
fn an_image_keeps_its_files_while_the_node_runs_another() {
    let shell = require!(with_base_image());
    shell.add_layer("base", "v2", "touch new", "new");
    let script = "echo '>' $(cat /scratch); echo kept >/scratch";
    let tool = "[[action]]\nname = 'tool'\nimage = 'v2'\nsteps = ['stop', { command = 'touch /scratch', on = 'target' }, 'start']\n";
    shell.put_cluster(
        &file(&(node("base", script) + tool)),
        "s1 @100 act n1 name=tool",
    );
    shell.sh("sed -i 's/plan 1/plan 4/' a.plan", 0);
    shell.prints(&format!("{REPLAY} --trace"), 3, &["> kept"]);
}

#[test]
fn an_upgrade_and_an_action_can_have_images_of_their_own() {
    let shell = require!(with_base_image());
    for version in ["v1", "v2", "tool"] {
        shell.add_layer(
            "base",
            version,
            &format!("echo {version} >version"),
            "version",
        );
    }
    let script = "echo '>' $(cat /version /data/kept /scratch); cp /version /data/kept; cp /version /scratch";
    let action = |name, keys| {
        format!(
            "[[action]]\nname = '{name}'\ncommand = 'echo \">\" {name} $(cat /version)'\n{keys}\n"
        )
    };
    let tables = node("v1", script)
        + "upgrade = { image = 'v2' }\n"
        + &action("same", "")
        + &action("other", "image = 'tool'");
    let steps = "s1 @100 act any name=same\ns2 @200 act any name=other\ns3 @500 upgrade n1";
    shell.put_cluster(&file(&tables), steps);
    shell.sh("sed -i 's/plan 1/plan 4/' a.plan", 0);
    let trace = shell.runs_to_its_end(&format!("{REPLAY} --trace"));
    for line in ["> v1\n", "> same v1\n", "> other tool\n", "> v2 v1\n"] {
        assert!(trace.contains(line), "{line}: {trace}");
    }
}
