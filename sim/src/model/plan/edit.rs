//! Edits with which `shrink` reduces a plan: settings are reset to their defaults, and numbers are
//! lowered.
//!
//! Each section and each step is one [`Line`] of the plan's text. The edits find its fields by
//! [`Line::visit`], so a new setting or a new kind of step needs no change here.

use super::fields::{self, Bounds, Line, Number, Visit};
use super::words::Word;
use super::{Limits, NodeSetup};
use crate::disk::Keep;
use crate::model::{Action, Plan};

/// A field of a section. `section` is 0 to 3, for `cluster`, `net`, `disk` and `workload`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Setting {
    pub section: usize,
    /// Its text, such as `nodes=5`.
    pub field: String,
}

impl Plan {
    /// The same plan, whose power cuts lose all unsynced changes.
    pub fn with_nothing_kept(&self) -> Plan {
        let mut plan = self.clone();
        for step in &mut plan.steps {
            step.action.set_keep(Some(Keep::default()));
        }
        plan
    }

    /// The settings that differ from their defaults, except those named in `except`.
    pub(crate) fn settings(&self, except: &[&str]) -> Vec<Setting> {
        let sections = [
            fields::changed(&self.cluster),
            fields::changed(&self.net),
            fields::changed(&self.disk),
            fields::changed(&self.workload),
        ];
        let mut settings = Vec::new();
        for (section, fields) in sections.into_iter().enumerate() {
            settings.extend(fields.into_iter().map(|field| Setting { section, field }));
        }
        settings.retain(|setting| !except.contains(&fields::name_of(&setting.field)));
        settings
    }

    /// Resets settings to their defaults.
    pub(crate) fn reset(&mut self, settings: &[Setting]) {
        reset(&mut self.cluster, 0, settings);
        reset(&mut self.net, 1, settings);
        reset(&mut self.disk, 2, settings);
        reset(&mut self.workload, 3, settings);
    }
}

impl NodeSetup {
    /// The variants that lack all settings, all of `limits`, or one key of `limits` or `host`.
    pub(crate) fn simpler(&self) -> Vec<NodeSetup> {
        let limits = [Limits::default()]
            .into_iter()
            .chain(without_each_key(&self.limits));
        let limits = limits.map(|limits| NodeSetup { limits, ..*self });
        let hosts = without_each_key(&self.host).map(|host| NodeSetup { host, ..*self });
        let all = [self.defaults()].into_iter().chain(limits).chain(hosts);
        all.filter(|it| it != self).collect()
    }
}

fn without_each_key<S: Line + Clone + Default>(section: &S) -> impl Iterator<Item = S> {
    fields::changed(section).into_iter().map(|field| {
        let mut simpler = section.clone();
        reset(&mut simpler, 0, &[Setting { section: 0, field }]);
        simpler
    })
}

/// Resets the `settings` of section `number`: prints its other fields, and parses only those back.
fn reset<S: Line + Clone + Default>(section: &mut S, number: usize, settings: &[Setting]) {
    let mut kept = fields::changed(section);
    for setting in settings.iter().filter(|setting| setting.section == number) {
        kept.retain(|field| *field != setting.field);
    }
    let tokens: Vec<&str> = kept.iter().map(String::as_str).collect();
    *section = S::default();
    fields::read(section, &tokens).expect("the fields were just printed");
}

/// A numeric field of a step, and its minimum. A flag or an option counts as 1 if present, else 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Quantity {
    pub value: u64,
    pub min: u64,
}

impl Action {
    /// The numbers of the step, in the order of its text. `keep` and entries are not included.
    pub(crate) fn quantities(&self) -> Vec<Quantity> {
        let mut quantities = Quantities::default();
        self.clone().visit(&mut quantities);
        quantities.found
    }

    /// Sets the field at this `index` of [`Action::quantities`] to `value`.
    pub(crate) fn lower(&mut self, index: usize, value: u64) {
        let mut quantities = Quantities {
            lower: Some((index, value)),
            ..Quantities::default()
        };
        self.visit(&mut quantities);
    }
}

/// Collects the numbers of a line. Can also lower one of them.
#[derive(Default)]
struct Quantities {
    found: Vec<Quantity>,
    /// The index of the number to lower, and its new value.
    lower: Option<(usize, u64)>,
}

impl Quantities {
    /// Adds a number. Returns its new value if it is the one to lower.
    fn add(&mut self, value: u64, min: u64) -> Option<u64> {
        let index = self.found.len();
        self.found.push(Quantity { value, min });
        let (lowered_index, new_value) = self.lower?;
        (lowered_index == index).then_some(new_value)
    }
}

impl Visit for Quantities {
    fn option<T: Word>(&mut self, key: &'static str, value: &mut Option<T>) {
        // Never drop `keep` (the writes that survive a power cut): the run would draw a new one.
        if key != "keep" && self.add(u64::from(value.is_some()), 0) == Some(0) {
            *value = None;
        }
    }
    fn number<N: Number>(&mut self, _: &'static str, value: &mut N, allowed: Bounds) {
        if let Some(lower) = self.add((*value).into(), *allowed.start()) {
            *value = N::try_from(lower).unwrap_or(*value);
        }
    }
    fn bits(&mut self, _: &'static str, value: &mut u64) {
        for bit in 0..u64::BITS {
            if self.add(*value >> bit & 1, 0) == Some(0) {
                *value &= !(1 << bit);
            }
        }
    }
    fn flag(&mut self, _: &'static str, value: &mut bool) {
        if let Some(lower) = self.add(u64::from(*value), 0) {
            *value = lower > 0;
        }
    }
}
