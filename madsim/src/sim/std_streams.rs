//! Tells log messages from writes to real files. The kernel counts a thread's writes, but does not
//! say where they go. So a run that has written is repeated on a thread that can't write to standard
//! output and standard error, and the writes that remain went elsewhere.

/// Makes the kernel refuse this thread's writes to both streams, for the rest of the thread's life.
/// The error is `EBADF`, which std's `Stdout` and `Stderr` take for success.
#[cfg(target_os = "linux")]
pub(super) fn mute() -> Result<(), seccompiler::Error> {
    use seccompiler::{
        BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
        SeccompRule,
    };

    let to_stream = |descriptor: libc::c_int| {
        let is_it = SeccompCondition::new(
            0,
            SeccompCmpArgLen::Dword,
            SeccompCmpOp::Eq,
            descriptor as u64,
        )?;
        SeccompRule::new(vec![is_it])
    };
    let rules = vec![
        to_stream(libc::STDOUT_FILENO)?,
        to_stream(libc::STDERR_FILENO)?,
    ];
    let filter = SeccompFilter::new(
        [libc::SYS_write, libc::SYS_writev]
            .map(|call| (call, rules.clone()))
            .into(),
        /* other calls */ SeccompAction::Allow,
        SeccompAction::Errno(libc::EBADF as u32),
        std::env::consts::ARCH.try_into()?,
    )?;
    seccompiler::apply_filter(&BpfProgram::try_from(filter)?)
}

/// Only Linux counts a thread's writes, so no run is repeated.
#[cfg(not(target_os = "linux"))]
pub(super) fn mute() -> Result<(), std::convert::Infallible> {
    Ok(())
}
