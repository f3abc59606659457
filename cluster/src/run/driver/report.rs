//! Stops the programs, and makes the outcome of their run.

use std::collections::BTreeMap;

use afterimage_sim::report::{Refusal, RunReport};
use afterimage_sim::verdict::{RuleId, Verdict};

use super::ProgramRun;
use crate::check::history::check;
use crate::model::{
    Conflict, Focus, GapKind, GuestRole, LogFocus, NodeFiles, ProgramFacts, ProgramFinding,
    ProgramTrace, RunGaps, excerpt, millis,
};
use crate::run::adapters::Adapters;
use crate::run::gaps;
use crate::run::halt::{files_of, write_cores};
use crate::run::surroundings::hardware;

const PATH_CHARS_MAX: usize = 200;

impl ProgramRun {
    pub fn report(mut self, focus: Option<&Focus>) -> (RunReport, ProgramFacts) {
        let cores = write_cores(&self.guests);
        let files = self.stop_guests();
        self.report_panic();
        let gaps = self.final_gaps();
        let is_calm = self.is_calm();
        let mut findings = self.findings.take_all(
            self.world.recorder.violation(),
            &self.guests,
            self.majority.as_ref(),
        );
        self.forbid_pass_of_wrong_history();
        let mut facts = ProgramFacts {
            has_written: self.guests.have_written(),
            gaps,
            files,
            cores,
            oldest_losses: self.oldest_losses,
            kept_by_profile: (self.kept_by_profile)
                .map(|path| excerpt(&self.cluster.variables.mask(&path), PATH_CHARS_MAX)),
            wrong_clock: (self.world.machines.iter())
                .map(|machine| (machine.id, machine.clock_ahead_ms))
                .filter(|(_, ahead_ms)| *ahead_ms != 0 && self.world.is_healed())
                .max_by_key(|(_, ahead_ms)| ahead_ms.abs()),
            assertions: self.assertions.points,
            adapters: self.adapters.iter().flat_map(Adapters::ids).count() as u32,
            served: (self.workload.nodes.successes())
                .map(|(id, count)| (format!("n{id}"), count))
                .collect(),
            ..ProgramFacts::default()
        };
        for guest in self.guests.iter() {
            self.world.recorder.add_to_digest(&guest.machine.digest());
            facts.refused_calls.extend(guest.log.refused_calls.clone());
            let dirs = guest
                .machine
                .written_dirs()
                .iter()
                .filter(|_| guest.role.is_node());
            (facts.written_outside)
                .extend(dirs.map(|dir| excerpt(&dir.to_string_lossy(), PATH_CHARS_MAX)));
        }
        facts.history = self
            .world
            .options
            .history
            .then_some(self.workload.history.text);
        let mut conflict = None;
        // The beginning of a history may lack the reads that find its elements.
        if self.findings.are_trustworthy() && !self.halter.is_halted {
            let copies_may_lag = self.cluster.lag_limit_ms.is_some();
            match check(
                self.workload.history.operations,
                self.workload.history.lines,
                &self.workload.answerers,
                copies_may_lag,
            ) {
                // A wrong answer came before whatever has ended the run.
                Ok(Some((finding, ends))) => {
                    conflict = Some((finding.found.rule, ends));
                    findings.insert(0, finding);
                }
                Err(why) if self.world.refusal.is_none() => {
                    self.world.refusal = Some(Refusal::Untestable {
                        why,
                        log: Vec::new(),
                        is_setup: false,
                    });
                }
                Ok(None) | Err(_) => {}
            }
        }
        findings.sort_by_key(|it| {
            let distance = focus.map(|focus| focus.distance(it.found.rule, &it.found.detail));
            (it.exemption.is_some(), distance)
        });
        let first = findings.first().filter(|it| it.exemption.is_none());
        let violation = first.map(|it| it.found.clone());
        if let Some(first) = first.filter(|_| self.world.recorder.has_walkthrough()) {
            point_at(&mut self.trace, first, conflict);
            self.sites.add_named(&self.guests, &mut self.trace);
        }
        (facts.trace, facts.findings) = (self.trace, findings);
        let mut outcome =
            self.world
                .recorder
                .into_report(self.world.plan, self.world.fs_ops, self.world.now_us);
        let refusal = self.world.refusal.filter(|_| violation.is_none());
        outcome.verdict = match &violation {
            Some(found) => Verdict::Fail(found.rule.invariant()),
            None if refusal.is_some() => Verdict::Vacuous,
            None if is_calm => {
                facts.gaps.open(GapKind::NoFaults);
                Verdict::Pass
            }
            None => outcome.verdict,
        };
        // These describe the engine.
        outcome.sometimes.clear();
        outcome.watermarks.clear();
        (outcome.violation, outcome.refusal) = (violation, refusal);
        (outcome, facts)
    }

    /// Such a run is meant to show that the system works at all, so it can pass.
    fn is_calm(&self) -> bool {
        self.world.plan.steps.is_empty()
            && self.world.plan.kinds(&BTreeMap::new()).is_empty()
            && !(self.script.as_ref()).is_some_and(|script| script.has_caused_faults)
    }

    /// Kills all programs. Returns the nodes' files if they are wanted, and if the simulation is sound.
    fn stop_guests(&mut self) -> Vec<NodeFiles> {
        let mut nodes = Vec::new();
        if self.halter.keeps_files() {
            for node in self.world.ids() {
                // The kill brings the stores into maps to the disk, and no waiting fault may hit them.
                let disk = &self.world.machine(node).disk;
                disk.disarm_crash();
                disk.disarm_fails();
                disk.limit_space(None);
                nodes.push((node, self.guests[node].is_running()));
            }
        }
        // A kill also compares the node's real files with its simulated disk.
        for id in self.guests.ids(|_| true) {
            self.kill_guest(id);
            for (stream, line) in self.guests[id].machine.take_last_assertions() {
                self.take_assertion(id, stream, &line);
            }
        }
        if self.halter.is_halted {
            let time = millis(self.world.now_us);
            let why = format!("the run was stopped at {time}, and its history was not checked");
            self.give_up(&why, &[]);
        }
        if !self.findings.are_trustworthy() {
            return Vec::new();
        }
        let files = nodes.into_iter().map(|(node, is_running)| {
            files_of(
                &self.guests[node],
                &hardware(&self.world, node).disk,
                is_running,
            )
        });
        files.collect()
    }

    /// Call this after the machines are stopped, which shows the assertions that they had not flushed.
    fn final_gaps(&self) -> RunGaps {
        let ProgramRun {
            cluster,
            world,
            guests,
            assertions,
            ..
        } = self;
        let mut all = self.gaps.clone();
        if !world.is_finished {
            return all;
        }
        let aims_at_disks = gaps::aims_at_disks(&world.plan)
            || (self.script.as_ref()).is_some_and(|script| script.power_cuts > 0);
        gaps::add_of_disks(&mut all, aims_at_disks, guests);
        self.workload.add_gaps(guests, &mut all);
        gaps::add_of_containers(&mut all, &world.plan, aims_at_disks, cluster, guests);
        let has_tested = self
            .composer
            .as_ref()
            .is_some_and(|composer| composer.has_tested);
        let fault_us = gaps::first_fault_to_check_us(&world.plan, guests, self.readiness.ready_us);
        match &self.script {
            Some(script) => script.add_gaps(&mut all, world, guests, fault_us),
            None => {
                gaps::add_of_checks(&mut all, cluster, guests, assertions, has_tested, fault_us);
            }
        }
        gaps::add_of_assertions(&mut all, guests, assertions);
        all.open_if(self.readiness.is_setup_late, GapKind::LateSetup);
        if cluster.model.is_some() {
            gaps::add_of_writes(&mut all, world, self.workload.early_writes);
        }
        all.open_if(
            self.progress_watch.has_been_stuck,
            GapKind::FaultsEndedEarly,
        );
        gaps::add_of_absent_nodes(&mut all, world, &self.roster);
        let has_probe = cluster.machines.contains(&GuestRole::Probe);
        all.open_if(
            has_probe && self.leader_signs.probed.is_none(),
            GapKind::LeaderUnnamed,
        );
        self.workload.nodes.add_gaps(&mut all);
        self.operator.add_gaps(&mut all);
        if let Some(adapters) = &self.adapters {
            adapters.add_gaps(&mut all);
        }
        if let Some(composer) = &self.composer {
            all.extend(&composer.gaps);
        }
        if guests.first_restart_us().is_some() {
            all.note_restart();
        }
        if let Some(majority) = &self.majority {
            gaps::add_of_outages(&mut all, majority);
        }
        all
    }
}

/// The trace is about what has ended the run, unless the verdict is a wrong answer or an earlier crash.
fn point_at(
    trace: &mut ProgramTrace,
    verdict: &ProgramFinding,
    conflict: Option<(RuleId, Conflict)>,
) {
    if let Some((_, ends)) = conflict.filter(|(rule, _)| *rule == verdict.found.rule) {
        (trace.conflict, trace.quoted, trace.focus) = (ends, Vec::new(), None);
    } else if let Some((role, time_us)) = verdict.crash {
        let lines = verdict.quoted.iter();
        trace.quoted = lines.map(|line| format!("{role} | {line}")).collect();
        trace.focus = Some(LogFocus::Crash { role, time_us });
    }
}
