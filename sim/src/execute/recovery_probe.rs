//! Tests that recovery can be interrupted: recovers a copy of a booting node's disk, cuts the
//! power, and recovers again. `check/recovery_idempotent.rs` compares that with the real recovery.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use afterimage_host::{Event, Host};

use crate::disk::{Fates, SimFs};
use crate::execute::env::SimEnv;
use crate::execute::recorder::Recorder;
use crate::model::member::Error;
use crate::model::mutants::{MutantInfo, wrap};
use crate::model::trace::{Complaint, Contents, TraceEvent};
use crate::rng::Ratio;

/// The power is cut after fewer steps than this. Most opens have fewer file operations, reads
/// included.
const STEPS_MAX: u64 = 40;

pub struct RecoveryProbe {
    /// The copy, from before the open.
    pub disk: SimFs,
    pub mutant: Option<&'static MutantInfo>,
    /// Whether the disk has no unsynced writes. Only then is the recovery interrupted: the cut
    /// could lose such writes, and the result would rightly differ from the real recovery's.
    pub settled: bool,
    /// A random number that decides where the power is cut, and what the cut leaves.
    pub draw: u64,
}

impl RecoveryProbe {
    /// Recovers on the copy, and cuts its power: in the middle if the disk was settled, and at the
    /// end if not. Then recovers again, and returns the event with that result. `recorder` gets the
    /// copy's file operations for the walkthrough. The caller must record the returned event next.
    pub fn reopen(
        self,
        recorder: &mut Recorder,
        recover: impl AsyncFn(Host) -> Result<Contents, Error>,
    ) -> TraceEvent {
        self.disk.record_ops(recorder.has_walkthrough());
        let mut events = Vec::new();
        let contents = self.recover_twice(&mut events, recover);
        events.extend(self.disk.take_ops().into_iter().map(TraceEvent::Disk));
        recorder.add_probe_events(events);
        TraceEvent::Reopened { contents }
    }

    /// `until_cut` gets the file operations of the first recovery, and the power cut.
    fn recover_twice(
        &self,
        until_cut: &mut Vec<TraceEvent>,
        recover: impl AsyncFn(Host) -> Result<Contents, Error>,
    ) -> Result<Contents, Complaint> {
        let RecoveryProbe { disk, draw, .. } = self;
        // The faults that are planned for the node's disk must not hit the copy.
        disk.disarm_crash();
        disk.disarm_fails();
        disk.limit_space(None);
        disk.short_io(Ratio::NEVER);
        let start_recovery = |attempt: u64| {
            let rng_stream = format!("twin {attempt}");
            let env = Arc::new(SimEnv::new(*draw, &rng_stream));
            let host = Host {
                fs: wrap(disk.boot(), self.mutant),
                env: env.clone(),
            };
            (env, recover(host))
        };
        let mut context = Context::from_waker(Waker::noop());
        let steps_before_cut = if self.settled {
            draw % STEPS_MAX
        } else {
            u64::MAX
        };
        // The end of this block drops the first recovery, before the power is cut.
        {
            let (env, first) = start_recovery(1);
            let mut first = pin!(first);
            for _ in 0..steps_before_cut {
                if let Poll::Ready(contents) = first.as_mut().poll(&mut context) {
                    contents.map_err(|e| Complaint::of(&*e).during("first open"))?;
                    break;
                }
                // After this event the recovery only reads, so a later cut would test nothing.
                let mut events = env.take_events().into_iter();
                if events.any(|event| matches!(event, Event::Recovered(_))) {
                    break;
                }
            }
        }
        until_cut.extend(disk.take_ops().into_iter().map(TraceEvent::Disk));
        let report = disk.power_cut(&Fates::Random(*draw));
        until_cut.push(TraceEvent::PowerCut(report));
        let (_, second) = start_recovery(2);
        let mut second = pin!(second);
        loop {
            if let Poll::Ready(contents) = second.as_mut().poll(&mut context) {
                return contents.map_err(|e| Complaint::of(&*e).during("second open"));
            }
        }
    }
}
