#![doc = include_str!("../README.md")]
#![warn(missing_docs)]

cfg_select! {
    all(
        target_os = "linux",
        target_env = "gnu",
        target_pointer_width = "64",
        target_endian = "little",
        any(target_arch = "x86_64", target_arch = "aarch64"),
        not(target_feature = "crt-static"),
    ) => {
        pub use linux::mount::{Mount, mount};
        #[cfg(target_arch = "x86_64")]
        pub use linux::threads::ExploreThreads;
        #[cfg(feature = "turmoil")]
        pub use linux::turmoil::HostDisk;
    }
    _ => {
        compile_error!(
            "afterimage-libc needs Linux with a dynamically linked glibc, on x86-64 or AArch64. \
             List it under [target.'cfg(all(target_os = \"linux\", target_env = \"gnu\"))'.\
             dev-dependencies]. `afterimage_disk::std_fs` works on every Unix."
        );
    }
}

#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod linux;
