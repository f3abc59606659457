//! Finds out which kinds of fault in a plan had an effect, for the report at the end of a run. The
//! run counts effects under other names (`crash` as `power-cut`): see `Action::effect_names`.

use std::collections::BTreeMap;

use crate::model::{Action, Plan};

impl Plan {
    /// Each kind of fault in the plan, and whether it had an effect in a run that `observed` these
    /// effects. The steps of a plan for one store are not included.
    pub fn kinds(&self, observed: &BTreeMap<&'static str, u64>) -> BTreeMap<&'static str, bool> {
        let (net, disk) = (&self.net, &self.disk);
        let rates = [
            ("net-loss", net.loss),
            ("net-duplicate", net.duplicate),
            ("net-reorder", net.reorder),
            ("net-corrupt", net.corrupt),
            ("disk-short", disk.short),
            ("disk-stall", disk.stall),
        ];
        let mut kinds = BTreeMap::new();
        for (name, _) in rates.into_iter().filter(|(_, rate)| !rate.is_never()) {
            kinds.insert(name, observed.contains_key(name));
        }
        if net.bandwidth > 0 {
            kinds.insert("net-queue", observed.contains_key("net-queue"));
        }
        for step in &self.steps {
            let names = step.action.effect_names();
            if !names.is_empty() {
                let had_effect = names.iter().any(|name| observed.contains_key(name));
                // The effects do not say which of the two steps has cut the power.
                let kind = match step.action {
                    Action::CrashOnAck { .. } => "crash",
                    _ => step.action.name(),
                };
                *kinds.entry(kind).or_default() |= had_effect;
            }
        }
        kinds
    }
}

#[cfg(test)]
mod tests {
    use crate::model::Plan;

    #[test]
    fn a_kind_had_an_effect_if_it_was_observed() {
        let plan = "plan 1\nscenario raft-3\nnet loss=1/9 corrupt=1/9\n\
                    s1 kill n1\ns2 crash n2\ns3 evict n1\ns4 fail n1\ns5 partition leader";
        let plan: Plan = plan.parse().unwrap();
        let observed = [("kill", 2), ("disk-eio", 1), ("net-loss", 7), ("other", 1)];
        let expected = [
            ("crash", false),
            ("fail", true),
            ("kill", true),
            ("net-corrupt", false),
            ("net-loss", true),
            ("partition", false),
        ];
        assert_eq!(plan.kinds(&observed.into()), expected.into());
    }

    #[test]
    fn only_faults_are_listed() {
        let plan = "plan 1\nscenario raft-3\ns1 lose n1 kind=append\ns2 await n1 until=leads\n\
                    s3 mend 1\ns4 heal";
        let plan: Plan = plan.parse().unwrap();
        assert_eq!(
            plan.kinds(&[("net-loss", 2)].into()),
            [("lose", true)].into()
        );
        assert_eq!(plan.kinds(&[("kill", 2)].into()), [("lose", false)].into());
    }
}
