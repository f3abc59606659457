//! Carries out the orders of a test's script.

use afterimage_host::NodeId;
use afterimage_sim::execute::world::{self, Duty, Members};

use super::ProgramRun;
use crate::model::{SCRIPT_VERB, ScriptOrder};
use crate::run::script::{Script, failure};
use crate::run::stage::Stage;

impl ProgramRun {
    pub(super) fn is_script(&self, id: NodeId) -> bool {
        (self.script.as_ref()).is_some_and(|script| script.machine == id)
    }

    fn script_mut(&mut self) -> &mut Script {
        self.script.as_mut().expect("the cluster has a script")
    }

    pub(super) fn take_script_line(&mut self, id: NodeId, line: &str) {
        self.world.recorder.add_to_digest(&line);
        match serde_json::from_str(line) {
            Ok(order) => self.follow_order(id, order),
            Err(why) => {
                self.refuse_setup(&format!("the script has given a bad order: {why}"), &[id]);
            }
        }
        self.after_step();
    }

    fn follow_order(&mut self, id: NodeId, order: ScriptOrder) {
        let id_of = |number: u8| NodeId(number.into());
        let (now_us, script) = (self.world.now_us, self.script_mut());
        match order {
            ScriptOrder::Kill { .. } | ScriptOrder::CutPower { .. } => {
                script.first_stop_us.get_or_insert(now_us);
            }
            ScriptOrder::Restart { .. } => _ = script.first_restart_us.get_or_insert(now_us),
            _ => {}
        }
        match order {
            ScriptOrder::Ask => {}
            ScriptOrder::Kill { node } => {
                self.note_script_fault(id, SCRIPT_VERB, format!("The script kills n{node}."));
                self.world.machine(id_of(node)).duty = Duty::Spare;
                self.stop_if_running(id_of(node));
            }
            ScriptOrder::CutPower { node } => {
                // An explanation has its own sentence for a power cut.
                let text = format!("The script cuts the power of n{node}.");
                self.note_script_fault(id, "log", text);
                self.world.machine(id_of(node)).duty = Duty::Spare;
                let seed = self.world.plan.seed;
                let fates = self.script_mut().next_fates(seed);
                world::lose_power(self, id_of(node), fates);
            }
            ScriptOrder::Restart { node } => {
                self.note_script_fault(id, SCRIPT_VERB, format!("The script restarts n{node}."));
                self.stop_if_running(id_of(node));
                self.world.machine(id_of(node)).duty = Duty::Active;
                // A check after this restart shows nothing about the restarts of the plan.
                let first_restart_us = self.guests[id_of(node)].first_restart_us;
                self.start_guest(id_of(node));
                self.guests[id_of(node)].first_restart_us = first_restart_us;
                self.script_mut().awaited = Some(id_of(node));
                return;
            }
            ScriptOrder::Partition { one, other } => {
                let text = format!(
                    "The script cuts {} off from {}.",
                    names(&one),
                    names(&other)
                );
                self.note_script_fault(id, SCRIPT_VERB, text);
                let [one, other] =
                    [one, other].map(|side| Vec::from_iter(side.into_iter().map(id_of)));
                self.cut_for_script(&one, &other);
            }
            ScriptOrder::Disconnect { node } => {
                let text = format!("The script cuts itself off from n{node}.");
                self.note_script_fault(id, SCRIPT_VERB, text);
                self.cut_for_script(&[id], &[id_of(node)]);
            }
            ScriptOrder::Heal => {
                let text = || "The script heals its partitions.".to_owned();
                self.trace_log(id, SCRIPT_VERB, text);
                let script = self.script.as_mut().expect("it has given the order");
                script.heal(&mut self.world.net);
            }
            ScriptOrder::Succeed => return self.end_script(id),
            ScriptOrder::Fail { place, message } => {
                let violation = failure(&place, &message);
                self.trace_log(id, "failed", || violation.detail.clone());
                return self.violate_quoting(violation, &[id]);
            }
        }
        self.answer_script();
    }

    fn note_script_fault(&mut self, id: NodeId, verb: &'static str, text: String) {
        self.script_mut().has_caused_faults = true;
        self.trace_log(id, verb, || text);
    }

    fn cut_for_script(&mut self, one: &[NodeId], other: &[NodeId]) {
        let script = self.script.as_mut().expect("it has given the order");
        script.cut(&mut self.world.net, one, other);
    }

    fn answer_script(&mut self) {
        let id = self.script_mut().machine;
        let answer = format!("{}\n", self.world.is_healed());
        (self.guests[id].machine).write_input(self.world.now_us, &answer);
    }

    /// Nothing would check a later fault, so it must not count as tested.
    fn end_script(&mut self, id: NodeId) {
        self.trace_log(id, "log", || "(the script has returned)".to_owned());
        self.script_mut().has_returned = true;
        self.kill_guest(id);
        if self.stage == Stage::Faults && !self.world.is_healed() {
            self.end_faults();
        }
    }

    pub(super) fn review_script(&mut self) {
        let now_us = self.world.now_us;
        let is_up = |node: &mut NodeId| self.startup.is_up(&self.guests[*node], now_us);
        if let Some(script) = &mut self.script
            && script.awaited.take_if(is_up).is_some()
        {
            self.answer_script();
        }
    }
}

fn names(nodes: &[u8]) -> String {
    Vec::from_iter(nodes.iter().map(|number| format!("n{number}"))).join(",")
}
