//! Passes on what a machine has done in its turn, and follows its logs, its assertions and the probe.

use std::os::unix::process::ExitStatusExt;

use afterimage_guest::{Event, Stream};
use afterimage_host::NodeId;
use afterimage_sim::plan::Milestone;

use super::ProgramRun;
use crate::check::assertions::Heard;
use crate::check::exits::{name_of_mistake, reported_crash};
use crate::check::panics::Panic;
use crate::model::{GapKind, GuestRole, excerpt};

const LINE_CHARS_MAX: usize = 600;
const ASSERTION_CHARS_MAX: usize = 400;
const PROBE_CHARS_MAX: usize = 100;

impl ProgramRun {
    fn is_for_log(&self, id: NodeId, stream: Stream, line: &str) -> bool {
        match (stream, self.guests[id].role) {
            (Stream::Stdout, GuestRole::Client(_) | GuestRole::Final) => {
                !self.guests[id].is_running() || !self.is_for_history(id, line)
            }
            (Stream::Stdout, role) => role != GuestRole::Probe,
            (stream, _) => matches!(stream, Stream::Stderr | Stream::Job(_)),
        }
    }

    pub(super) fn handle_guest_event(&mut self, id: NodeId, mut event: Event) {
        // Some runtimes begin their output with a byte order mark.
        if let Event::Line(_, line) = &mut event
            && let Some(rest) = line.strip_prefix('\u{feff}')
        {
            *line = rest.to_owned();
        }
        // A mask could break a line that is parsed, so those are masked where they are quoted.
        if let Event::Line(stream, line) = &mut event
            && self.is_for_log(id, *stream, line)
        {
            *line = self.cluster.variables.mask(line);
        }
        // The last line of a killed client may be incomplete, so it goes to the log.
        let is_running = self.guests[id].is_running();
        match (event, self.guests[id].role) {
            (Event::Sent(packet), _) => self.send_packet(id, packet),
            (Event::Line(_, line), _) if line.trim().is_empty() => {}
            (Event::Line(Stream::Stdout, line), GuestRole::Client(_) | GuestRole::Final)
                if is_running && self.is_for_history(id, &line) =>
            {
                self.take_client_line(id, &line);
            }
            (Event::Line(stream @ (Stream::Assertions | Stream::AssertionFile), line), _) => {
                self.take_assertion(id, stream, &line);
            }
            (Event::Line(Stream::Stdout, line), GuestRole::Probe) => self.name_leader(id, &line),
            (Event::Line(Stream::Job(number), line), _) => {
                self.world.recorder.add_to_digest(&line);
                let line = self.jobs.note_line(number, excerpt(&line, LINE_CHARS_MAX));
                self.trace_log(id, "log", || line.clone());
                // A node's last words are those of its own program.
                if !self.guests[id].role.is_node() {
                    self.guests[id].log.push(line);
                }
            }
            (Event::JobEnded(number, status), _) => self.job_ended(number, Some(status)),
            (Event::Line(_, line), _) => {
                self.world.recorder.add_to_digest(&line);
                let line = excerpt(&line, LINE_CHARS_MAX);
                self.trace_log(id, "log", || line.clone());
                let crash = reported_crash(&line);
                self.guests[id].log.push(line.clone());
                self.check_for_corruption(id, &line);
                self.check_for_panic(id, &line);
                if let Some((signal, name)) = crash {
                    self.process_crashed(id, signal, &format!("{name}, by its log"));
                }
            }
            (Event::Diagnostic(text), _) => self.check_for_corruption(id, &text),
            (Event::Crashed(name, status), _) => {
                let how = format!("{}, {status}", excerpt(&name, LINE_CHARS_MAX));
                self.process_crashed(id, status.signal().unwrap_or_default(), &how);
            }
            (Event::CaughtCrash(name, signal), _) => {
                let (name, caught) = (excerpt(&name, LINE_CHARS_MAX), name_of_mistake(signal));
                self.process_crashed(id, signal, &format!("{name} has caught {caught}"));
            }
            (Event::Refused(name), _) => {
                let name = excerpt(&name, LINE_CHARS_MAX);
                self.trace_log(id, "refused", || name.clone());
                self.guests[id].log.refused_calls.insert(name);
            }
            (Event::UnwatchedStores, role) => self.gaps.open(GapKind::UnwatchedStores.of(role)),
            (Event::LargeMaps, role) => {
                self.gaps.open_if(role.is_node(), GapKind::LargeMaps);
            }
            (Event::Call(call), _) => {
                self.trace_log(id, "call", || excerpt(&call, LINE_CHARS_MAX));
            }
            (Event::Exited(status), _) => self.guest_exited(id, status),
        }
    }

    fn check_for_panic(&mut self, id: NodeId, line: &str) {
        if let Some(panic) = &mut self.panic {
            if panic.machine == id && panic.follow(line) {
                self.report_panic();
            }
        } else if self.cluster.fails_on_panic {
            self.panic = Panic::begun_by(line, id, self.guests[id].role);
        }
    }

    /// Ends the run if a program has panicked, even if a fault has cut its message short.
    pub(super) fn report_panic(&mut self) {
        if let Some(panic) = self.panic.take() {
            let machine = panic.machine;
            self.violate_quoting(panic.into_violation(), &[machine]);
        }
    }

    /// An assertion or a test command on this machine could have failed just now.
    pub(super) fn note_check(&mut self, id: NodeId) {
        let known_us = self.guests[id].knows_data_of_us(self.world.now_us);
        self.assertions.checked_us = self.assertions.checked_us.max(known_us);
    }

    pub(super) fn take_assertion(&mut self, id: NodeId, stream: Stream, line: &str) {
        self.world.recorder.add_to_digest(&line);
        let (role, is_running) = (self.guests[id].role, self.guests[id].is_running());
        let mask = |text: &str| self.cluster.variables.mask(text);
        let heard = self.assertions.follow(role, line, mask);
        let is_setup_event = matches!(heard, Ok(Heard::SetupComplete));
        self.readiness.hear_sdk(is_setup_event, self.stage);
        self.begin_faults_if_ready();
        match heard {
            Ok(Heard::Other) => {}
            Ok(Heard::SetupComplete) => {
                self.trace_log(id, "log", || "(setup_complete)".to_owned());
            }
            Ok(Heard::Evaluated { name, is_always }) => {
                if is_always {
                    let now_us = self.world.now_us;
                    self.note_check(id);
                    self.guests[id].own_work.note_always(now_us);
                }
                self.trace_log(id, "assert", || name);
                // Without a model, nothing else shows that the programs are at work.
                if self.cluster.model.is_none() && is_running {
                    self.mark_up(id);
                    self.readiness.has_served = true;
                    self.begin_faults_if_ready();
                }
            }
            Ok(Heard::Broken(violation)) => {
                self.trace_log(id, "assert", || {
                    format!("{}: {}", violation.rule, violation.detail)
                });
                self.violate_quoting(violation, &[id]);
            }
            // A kill has cut the line short.
            Err(_) if !is_running && stream == Stream::Assertions => {}
            Err(wrong) => {
                let why = format!("{role} has written a bad assertion ({wrong}): {line}");
                self.give_up(&excerpt(&why, ASSERTION_CHARS_MAX), &[id]);
            }
        }
    }

    fn name_leader(&mut self, probe: NodeId, line: &str) {
        let Some(leader) = self
            .leader_signs
            .follow_probe(line, &self.cluster, &self.guests)
        else {
            return self.trace_log(probe, "log", || excerpt(line, PROBE_CHARS_MAX));
        };
        if !self.world.machine(leader).status.leader && !self.world.machine(leader).is_down() {
            for machine in &mut self.world.machines {
                machine.status.leader = machine.id == leader;
            }
            self.trace_log(leader, "leads", || "according to the probe".to_owned());
            (self.world).reach_milestone(Some(leader), |awaited| awaited == Milestone::Leads);
        }
    }
}
