//! Borrows the state machine from the node and runs it, so that nothing else waits for it.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use afterimage_engine::node::Loan;
use tracing::{Level, error};

use super::Workers;
use super::open::Starting;
use crate::activity::Doing;
use crate::core::Turn;
use crate::machine::Machine;
use crate::{Error, Index, lock, rt};

/// How long the state machine runs before its answers are sent, unless one call takes longer.
const LOAN_TIME: Duration = Duration::from_millis(1);

impl Workers {
    /// Runs the state machine while it has work, unless another thread does.
    pub(super) async fn run_machine(&self) -> Result<(), Error> {
        let (mut lent, mut took) = (None, Duration::ZERO);
        while lent.is_some() || self.due.machine.load(Relaxed) {
            let is_running = !self.stop.is_cancelled();
            let exchanged = self.with_core(|core| {
                if let Some((loan, turn)) = lent.take() {
                    core.take_machine_back(loan, turn, took)?;
                    Starting::end_if_restored(&self.starting, &self.shared, &core.node);
                }
                if is_running {
                    lent = core.lend_machine()?;
                }
                Ok(())
            });
            if let Err(error) = exchanged.await {
                if let Some((loan, _)) = lent {
                    *lock(&self.loan) = Some(loan);
                }
                return Err(error);
            }
            if let Some((loan, turn)) = &mut lent {
                let began = rt::now();
                match turn {
                    Turn::Log => self.run_loan(loan, began).await?,
                    Turn::Reads | Turn::StaleReads => self.run_queries(loan, *turn, began).await?,
                }
                took = began.elapsed();
                self.shared.telemetry.machine.record(took);
            } else if !is_running {
                break;
            }
        }
        Ok(())
    }

    /// The loan has the answers. After a failure it is dropped, so nobody gets them.
    async fn run_loan(&self, loan: &mut Loan<Machine>, began: rt::Instant) -> Result<(), Error> {
        while self.watch(loan, Loan::step).await? && began.elapsed() < LOAN_TIME {}
        if loan
            .machine_mut()
            .is_commit_due(self.shared.config.commit_every)
            && let Some(checkpoint) = loan.checkpoint()
        {
            self.watch(loan, |loan| loan.machine_mut().commit(checkpoint))
                .await?;
        }
        Ok(())
    }

    async fn run_queries(
        &self,
        loan: &mut Loan<Machine>,
        turn: Turn,
        began: rt::Instant,
    ) -> Result<(), Error> {
        loop {
            let Some(mut caller) = lock(&self.queries).next(turn) else {
                return Ok(());
            };
            let query = |loan: &mut Loan<Machine>| caller.run_query(loan.machine_mut());
            let answer = self.watch(loan, query).await?;
            lock(&self.queries).finish(turn, caller, answer);
            if began.elapsed() >= LOAN_TIME {
                return Ok(());
            }
        }
    }

    /// Runs code of the user's, which may hang, fail or panic. `Machine` says which call that is.
    async fn watch<T>(
        &self,
        loan: &mut Loan<Machine>,
        step: impl FnOnce(&mut Loan<Machine>) -> T,
    ) -> Result<T, Error> {
        let activity = &self.shared.activities.machine;
        activity.begin(Doing::Loading);
        let result = rt::compute(|| rt::catch_panic(|| step(loan))).await;
        let doing = activity
            .end()
            .filter(|_| result.is_err() || loan.machine_mut().has_apply_failed());
        let (why, error) = match (result, loan.machine_mut().check()) {
            (Ok(value), Ok(())) => return Ok(value),
            (Err(panic), _) => (
                format!("the state machine has panicked: {panic:?}"),
                Error::Panicked,
            ),
            (_, Err(error)) => (error.to_string(), error),
        };
        if let Some(Doing::Apply(index)) = doing {
            self.name_entry(index, &why);
        }
        Err(error)
    }

    fn name_entry(&self, index: Index, why: &str) {
        self.shared.failed_entry.get_or_init(|| index);
        let text = format!(
            "entry {index} can't be applied: {why}. If each member stops here, fix the program, or \
             use `recover --skip {index}`; `entry DIR {index} --to FILE` saves the command"
        );
        if tracing::enabled!(Level::ERROR) {
            error!(node = self.shared.config.id.0, "{text}");
        } else {
            // `Error::Panicked` has no field for it, and the panic's own message has gone there too.
            eprintln!("{text}");
        }
    }
}
